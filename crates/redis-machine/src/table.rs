//! The commands that the front answers itself. The store has a table of the others.

mod cluster;
mod place;
pub mod syntax;

use std::sync::LazyLock;

use electrode_store::batch::Condition;
use electrode_store::command::{Access, Categories, Command, Flags, Group, counted_keys};
use electrode_store::{commands, level};

pub use cluster::routing_tips;
pub use place::{AtPrimary, Here, Place};

/// Answered at once, whatever the state of the group.
const HERE: Flags = Flags::NOSCRIPT.union(Flags::LOADING).union(Flags::STALE);
const BEFORE_LOGIN: Flags = HERE.union(Flags::NO_AUTH).union(Flags::FAST);
const LOGS_IN: Flags = BEFORE_LOGIN.union(Flags::READS_SETTINGS);
const AT_ANY_TIME: Flags = Flags::WHILE_SUBSCRIBED.union(Flags::UNQUEUED);
const SUBSCRIBES: Flags = Flags::SUBSCRIBES.union(Flags::WHILE_SUBSCRIBED);
const UNSUBSCRIBES: Flags = Flags::UNSUBSCRIBES.union(Flags::WHILE_SUBSCRIBED);

const fn here(handler: Here, command: Command) -> (Command, Place) {
    (command, Place::Here(handler))
}

const fn primary(handler: AtPrimary, command: Command) -> (Command, Place) {
    (command, Place::Primary(handler))
}

const fn connection(
    name: &'static str,
    arity: i32,
    since: &'static str,
    summary: &'static str,
) -> Command {
    Command::new(name, arity, Group::Connection, since, summary).with(HERE)
}

const fn server(
    name: &'static str,
    arity: i32,
    since: &'static str,
    summary: &'static str,
) -> Command {
    Command::new(name, arity, Group::Server, since, summary).with(HERE)
}

const fn admin(
    name: &'static str,
    arity: i32,
    since: &'static str,
    summary: &'static str,
) -> Command {
    server(name, arity, since, summary).with(Flags::ADMIN)
}

const fn transaction(name: &'static str, since: &'static str, summary: &'static str) -> Command {
    Command::new(name, 1, Group::Transactions, since, summary).with(HERE)
}

const fn listening(name: &'static str, arity: i32, summary: &'static str) -> Command {
    Command::new(name, arity, Group::PubSub, "2.0.0", summary).with(HERE)
}

const fn sharded(name: &'static str, arity: i32, summary: &'static str) -> Command {
    Command::new(name, arity, Group::PubSub, "7.0.0", summary).with(HERE.union(Flags::SHARDED))
}

/// A script, whose keys follow their number.
const fn script(name: &'static str, since: &'static str, summary: &'static str) -> Command {
    Command::new(name, -3, Group::Scripting, since, summary)
        .with(Flags::NOSCRIPT)
        .keys_by(|words| counted_keys(words, 2))
}

const fn scripts(name: &'static str, arity: i32, summary: &'static str) -> Command {
    Command::new(name, arity, Group::Scripting, "2.6.0", summary).with(HERE)
}

const fn functions(name: &'static str, arity: i32, summary: &'static str) -> Command {
    Command::new(name, arity, Group::Scripting, "7.0.0", summary)
        .with(Flags::NOSCRIPT)
        .since_level(level::SETTINGS)
}

const HELP: Command = server("help", 2, "5.0.0", "Lists the subcommands.");
const SCRIPTING_HELP: Command = HELP.in_categories(Categories::SCRIPTING);
const CONNECTION_HELP: Command = HELP.in_categories(Categories::CONNECTION);

/// The commands, by name.
const COMMANDS: &[(Command, Place)] = &[
    here(
        Here::Acl,
        server("acl", -2, "6.0.0", "Manages the group's users.")
            .with(Flags::READS_SETTINGS)
            .with_subcommands(&[
                server(
                    "cat",
                    -2,
                    "6.0.0",
                    "Lists the categories, or the commands of one.",
                ),
                admin(
                    "deluser",
                    -3,
                    "6.0.0",
                    "Removes users, and closes their connections.",
                ),
                admin(
                    "dryrun",
                    -4,
                    "7.0.0",
                    "Returns whether a user may run a command.",
                ),
                server("genpass", -2, "6.0.0", "Returns a random password."),
                admin(
                    "getuser",
                    3,
                    "6.0.0",
                    "Returns a user's rules and password hashes.",
                ),
                HELP,
                admin("list", 2, "6.0.0", "Lists the rules of the users."),
                admin(
                    "load",
                    2,
                    "6.0.0",
                    "Replaces all users by those of this replica's file.",
                ),
                admin(
                    "log",
                    -2,
                    "6.0.0",
                    "Lists the commands and logins that this replica has refused.",
                ),
                admin(
                    "setuser",
                    -3,
                    "6.0.0",
                    "Creates a user, or changes its rules.",
                ),
                admin("users", 2, "6.0.0", "Lists the names of the users."),
                server("whoami", 2, "6.0.0", "Returns the connection's user."),
            ]),
    ),
    here(Here::Asking, cluster::ASKING),
    here(
        Here::Auth,
        connection("auth", -2, "1.0.0", "Authenticates the connection.").with(LOGS_IN),
    ),
    here(
        Here::Client,
        connection("client", -2, "2.4.0", "Manages client connections.").with_subcommands(&[
            connection(
                "caching",
                3,
                "6.0.0",
                "Sets whether the next command's keys are tracked.",
            ),
            connection(
                "getredir",
                2,
                "6.0.0",
                "Returns the connection that gets this one's invalidations.",
            ),
            connection(
                "capa",
                -3,
                "7.4.0",
                "Notes the client's capabilities. No replica redirects a client.",
            ),
            connection("kill", -3, "2.4.0", "Closes connections to this replica.")
                .with(Flags::ADMIN),
            connection(
                "tracking",
                -3,
                "6.0.0",
                "Asks for invalidations of cached keys.",
            ),
            connection(
                "trackinginfo",
                2,
                "6.2.0",
                "Describes the connection's tracking.",
            ),
            connection(
                "unblock",
                -3,
                "5.0.0",
                "Unblocks a connection to this replica.",
            )
            .with(Flags::ADMIN),
            connection("getname", 2, "2.6.9", "Returns the connection's name."),
            CONNECTION_HELP,
            connection("id", 2, "5.0.0", "Returns the connection's ID."),
            connection("info", 2, "6.2.0", "Describes the connection."),
            connection(
                "list",
                -2,
                "2.4.0",
                "Describes the connections to this replica.",
            )
            .with(Flags::ADMIN),
            connection(
                "no-evict",
                3,
                "7.0.0",
                "Does nothing: no client is evicted.",
            )
            .with(Flags::ADMIN),
            connection(
                "no-touch",
                3,
                "7.2.0",
                "Chooses whether the connection's reads protect keys from eviction.",
            ),
            connection("reply", 3, "3.2.0", "Chooses which commands are answered."),
            connection(
                "setinfo",
                4,
                "7.2.0",
                "Sets the name or version of the client's library.",
            ),
            connection("setname", 3, "2.6.9", "Names the connection."),
        ]),
    ),
    here(Here::Cluster, cluster::CLUSTER),
    here(
        Here::Command,
        server("command", -1, "2.8.13", "Describes the commands.")
            .in_categories(Categories::CONNECTION)
            .with_subcommands(&[
                server("count", 2, "2.8.13", "Returns how many commands there are.")
                    .in_categories(Categories::CONNECTION),
                server(
                    "docs",
                    -2,
                    "7.0.0",
                    "Returns the documentation of commands.",
                )
                .in_categories(Categories::CONNECTION),
                server(
                    "getkeys",
                    -3,
                    "2.8.13",
                    "Finds the keys of a command with its arguments.",
                )
                .in_categories(Categories::CONNECTION),
                server(
                    "getkeysandflags",
                    -3,
                    "7.0.0",
                    "Finds those keys, and what the command does with each.",
                )
                .in_categories(Categories::CONNECTION),
                CONNECTION_HELP,
                server(
                    "info",
                    -2,
                    "2.8.13",
                    "Returns the arity, flags and keys of commands.",
                )
                .in_categories(Categories::CONNECTION),
                server("list", -2, "7.0.0", "Lists the names of the commands.")
                    .in_categories(Categories::CONNECTION),
            ]),
    ),
    here(
        Here::CommandLog,
        server(
            "commandlog",
            -2,
            "8.1.0",
            "Manages this replica's slow log, as SLOWLOG does.",
        )
        .with_subcommands(&[
            admin("get", 4, "8.1.0", "Returns the latest slow commands."),
            HELP,
            admin("len", 3, "8.1.0", "Returns the length of the slow log."),
            admin("reset", 3, "8.1.0", "Empties the slow log."),
        ]),
    ),
    here(
        Here::Config,
        server("config", -2, "2.0.0", "Returns and changes settings.")
            .with(Flags::ADMIN.union(Flags::READS_SETTINGS))
            .with_subcommands(&[
                admin(
                    "get",
                    -3,
                    "2.0.0",
                    "Returns the settings whose names match.",
                ),
                HELP,
                admin(
                    "set",
                    -4,
                    "2.0.0",
                    "Changes the group's settings, or this replica's slow log.",
                ),
                admin("resetstat", 2, "2.0.0", "Resets this replica's statistics."),
            ]),
    ),
    here(
        Here::Discard,
        transaction("discard", "2.0.0", "Discards the commands since MULTI.")
            .with(Flags::FAST)
            .with(Flags::UNQUEUED),
    ),
    here(
        Here::Echo,
        connection("echo", 2, "1.0.0", "Returns its argument.").with(Flags::FAST),
    ),
    primary(
        AtPrimary::Eval {
            by_digest: false,
            only_reads: false,
        },
        script("eval", "2.6.0", "Runs a script in Lua."),
    ),
    primary(
        AtPrimary::Eval {
            by_digest: false,
            only_reads: true,
        },
        script("eval_ro", "7.0.0", "Runs a read-only script.").needs(Access::Read),
    ),
    primary(
        AtPrimary::Eval {
            by_digest: true,
            only_reads: false,
        },
        script("evalsha", "2.6.0", "Runs a cached script."),
    ),
    primary(
        AtPrimary::Eval {
            by_digest: true,
            only_reads: true,
        },
        script("evalsha_ro", "7.0.0", "Runs a cached read-only script.").needs(Access::Read),
    ),
    here(
        Here::Exec,
        Command::new(
            "exec",
            -1,
            Group::Transactions,
            "1.2.0",
            "Executes the commands since MULTI in one step, perhaps under conditions.",
        )
        .with(HERE.union(Flags::UNQUEUED))
        .keys_by(|words| Condition::keys(words))
        .needs(Access::Read),
    ),
    primary(
        AtPrimary::Call { only_reads: false },
        script("fcall", "7.0.0", "Calls a function.").since_level(level::SETTINGS),
    ),
    primary(
        AtPrimary::Call { only_reads: true },
        script("fcall_ro", "7.0.0", "Calls a read-only function.")
            .since_level(level::SETTINGS)
            .needs(Access::Read),
    ),
    primary(
        AtPrimary::Function,
        functions("function", -2, "Manages the libraries of functions.").with_subcommands(&[
            functions("delete", 3, "Removes a library.").with(Flags::WRITE),
            functions("dump", 2, "Returns all libraries as a payload."),
            functions("flush", -2, "Removes all libraries.").with(Flags::WRITE),
            SCRIPTING_HELP,
            functions(
                "kill",
                2,
                "Returns NOTBUSY: a function ends by its time limit.",
            ),
            functions("list", -2, "Lists the libraries and their functions."),
            functions("load", -3, "Adds or replaces a library.").with(Flags::WRITE),
            functions("restore", -3, "Loads the libraries of a payload.").with(Flags::WRITE),
            functions("stats", 2, "Counts the libraries and functions."),
        ]),
    ),
    here(
        Here::Hello,
        connection(
            "hello",
            -1,
            "6.0.0",
            "Selects the protocol version, and may authenticate.",
        )
        .with(LOGS_IN),
    ),
    here(
        Here::Info,
        server("info", -1, "1.0.0", "Describes this replica.").in_categories(Categories::DANGEROUS),
    ),
    here(
        Here::Latency,
        server(
            "latency",
            -2,
            "2.8.13",
            "Reads the latency monitor, which is off.",
        )
        .with_subcommands(&[
            HELP,
            admin(
                "histogram",
                -2,
                "7.0.0",
                "Returns how long commands took to execute.",
            ),
            admin("history", 3, "2.8.13", "Returns an empty list."),
            admin("latest", 2, "2.8.13", "Returns an empty list."),
            admin("reset", -2, "2.8.13", "Returns 0."),
        ]),
    ),
    here(
        Here::Module,
        server(
            "module",
            -2,
            "4.0.0",
            "Lists the modules, of which there are none.",
        )
        .with_subcommands(&[HELP, admin("list", 2, "4.0.0", "Returns an empty list.")]),
    ),
    here(
        Here::Monitor,
        admin(
            "monitor",
            1,
            "1.0.0",
            "Shows the commands that arrive at this replica.",
        ),
    ),
    here(
        Here::Multi,
        transaction("multi", "1.2.0", "Starts a transaction.")
            .with(Flags::FAST)
            .with(Flags::UNQUEUED),
    ),
    here(
        Here::Ping,
        connection("ping", -1, "1.0.0", "Returns PONG, or its argument.")
            .with(Flags::FAST)
            .with(Flags::WHILE_SUBSCRIBED),
    ),
    here(
        Here::Subscribe,
        listening(
            "psubscribe",
            -2,
            "Subscribes to the channels that match a pattern.",
        )
        .with(SUBSCRIBES.union(Flags::PATTERNS)),
    ),
    here(
        Here::Sync,
        server(
            "psync",
            -3,
            "2.8.0",
            "Sends a snapshot and then every change, to a Redis that follows the group.",
        )
        .with(Flags::ADMIN.union(Flags::NO_MULTI)),
    ),
    here(
        Here::PubSub,
        Command::new(
            "pubsub",
            -2,
            Group::PubSub,
            "2.8.0",
            "Describes the group's subscriptions.",
        )
        .with(HERE)
        .with_subcommands(&[
            listening("channels", -2, "Returns the channels with subscribers."),
            HELP,
            listening("numpat", 2, "Returns how many patterns have subscribers."),
            listening("numsub", -2, "Returns how many subscribers channels have."),
            sharded(
                "shardchannels",
                -2,
                "Returns the shard channels with subscribers.",
            ),
            sharded(
                "shardnumsub",
                -2,
                "Returns how many subscribers shard channels have.",
            ),
        ]),
    ),
    here(
        Here::Unsubscribe,
        listening("punsubscribe", -1, "Unsubscribes from patterns.")
            .with(UNSUBSCRIBES.union(Flags::PATTERNS)),
    ),
    here(
        Here::Quit,
        connection("quit", -1, "1.0.0", "Closes the connection.")
            .with(BEFORE_LOGIN)
            .with(AT_ANY_TIME),
    ),
    here(
        Here::ReadOnly,
        connection(
            "readonly",
            1,
            "3.0.0",
            "Lets the connection read this replica's state, which may lag.",
        )
        .with(Flags::FAST),
    ),
    here(
        Here::ReadWrite,
        connection(
            "readwrite",
            1,
            "3.0.0",
            "Makes the connection's reads linearizable again.",
        )
        .with(Flags::FAST),
    ),
    here(
        Here::ReplConf,
        admin(
            "replconf",
            -1,
            "3.0.0",
            "Accepts the options that come before SYNC and PSYNC, and the acknowledgements of a follower.",
        ),
    ),
    here(
        Here::Reset,
        connection("reset", 1, "6.2.0", "Resets the connection.")
            .with(BEFORE_LOGIN)
            .with(AT_ANY_TIME),
    ),
    here(
        Here::Role,
        server(
            "role",
            1,
            "2.8.12",
            "Returns whether this replica is the master.",
        )
        .in_categories(Categories::ADMIN.union(Categories::DANGEROUS))
        .with(Flags::FAST),
    ),
    primary(
        AtPrimary::Script,
        scripts("script", -2, "Manages the script cache.").with_subcommands(&[
            scripts("exists", -3, "Returns which scripts are cached."),
            SCRIPTING_HELP,
            scripts(
                "kill",
                2,
                "Returns NOTBUSY: a script ends by its time limit.",
            ),
            scripts("flush", -2, "Empties the script cache."),
            scripts("load", 3, "Caches a script, and returns its SHA-1."),
            scripts("show", 3, "Returns the text of a cached script."),
        ]),
    ),
    here(
        Here::Select,
        connection("select", 2, "1.0.0", "Chooses the database, 0 to 15.").with(Flags::FAST),
    ),
    here(
        Here::Sentinel,
        server(
            "sentinel",
            -2,
            "2.8.4",
            "Directs Redis Sentinel clients to the master.",
        )
        .with(Flags::NO_AUTH)
        .with_subcommands(&[
            server(
                "ckquorum",
                3,
                "2.8.4",
                "Returns whether this replica has a quorum.",
            ),
            server(
                "get-master-addr-by-name",
                3,
                "2.8.4",
                "Returns the master's address.",
            ),
            server("master", 3, "2.8.4", "Describes the master."),
            server("masters", 2, "2.8.4", "Describes the master, in a list."),
            server(
                "myid",
                2,
                "6.2.0",
                "Returns this replica's ID as a Sentinel.",
            ),
            server(
                "replicas",
                3,
                "5.0.0",
                "Describes the backups that report the role of a replica.",
            ),
            server(
                "sentinels",
                3,
                "2.8.4",
                "Describes the other replicas as Sentinels.",
            ),
            server(
                "slaves",
                3,
                "2.8.0",
                "Does the same as `sentinel replicas`.",
            ),
        ]),
    ),
    here(
        Here::SlowLog,
        server("slowlog", -2, "2.2.12", "Manages this replica's slow log.").with_subcommands(&[
            admin("get", -2, "2.2.12", "Returns the latest slow commands."),
            HELP,
            admin("len", 2, "2.2.12", "Returns the length of the slow log."),
            admin("reset", 2, "2.2.12", "Empties the slow log."),
        ]),
    ),
    here(
        Here::Subscribe,
        sharded("ssubscribe", -2, "Subscribes to shard channels.").with(SUBSCRIBES),
    ),
    here(
        Here::Subscribe,
        listening("subscribe", -2, "Subscribes to channels.").with(SUBSCRIBES),
    ),
    here(
        Here::Unsubscribe,
        sharded("sunsubscribe", -1, "Unsubscribes from shard channels.").with(UNSUBSCRIBES),
    ),
    here(
        Here::Sync,
        server(
            "sync",
            1,
            "1.0.0",
            "Sends one snapshot as an RDB file, and closes the connection.",
        )
        .with(Flags::ADMIN.union(Flags::NO_MULTI)),
    ),
    here(
        Here::Time,
        Command::new(
            "time",
            1,
            Group::Server,
            "2.6.0",
            "Returns the time of this replica's machine.",
        )
        .with(Flags::FAST.union(Flags::LOADING).union(Flags::STALE)),
    ),
    here(
        Here::Unsubscribe,
        listening("unsubscribe", -1, "Unsubscribes from channels.").with(UNSUBSCRIBES),
    ),
    here(
        Here::Unwatch,
        transaction("unwatch", "2.2.0", "Unwatches all keys.").with(Flags::FAST),
    ),
    here(
        Here::Wait,
        Command::new(
            "wait",
            3,
            Group::Generic,
            "3.0.0",
            "Returns how many backups have every acknowledged write.",
        )
        .with(HERE)
        .in_categories(Categories::CONNECTION)
        .not_in(Categories::KEYSPACE),
    ),
    here(
        Here::WaitAof,
        Command::new(
            "waitaof",
            4,
            Group::Generic,
            "7.2.0",
            "Waits until a majority's disks have every acknowledged write.",
        )
        .with(HERE)
        .in_categories(Categories::CONNECTION)
        .not_in(Categories::KEYSPACE),
    ),
];

/// Every command of the front and of the store. The front's come first.
pub fn all() -> impl Iterator<Item = &'static Command> {
    COMMANDS.iter().map(|row| &row.0).chain(commands::COMMANDS)
}

/// Finds a command by its name, in any case.
pub fn find(name: &[u8]) -> Option<&'static Command> {
    locate(name).map(|(command, _)| command)
}

/// Finds a command by its name, in any case, and where it is executed.
#[must_use]
pub fn locate(name: &[u8]) -> Option<(&'static Command, Place)> {
    static BY_NAME: LazyLock<commands::ByName<(&Command, Place)>> = LazyLock::new(|| {
        let of_store = commands::COMMANDS
            .iter()
            .map(|command| match command.group {
                Group::Transactions => (command, Place::Here(Here::Watch)),
                _ => (command, Place::Store),
            });
        let all = COMMANDS.iter().map(|(command, place)| (command, *place));
        all.chain(of_store)
            .map(|row| (row.0.name.as_bytes(), row))
            .collect()
    });
    BY_NAME.get(name)
}

/// Where a call is executed, given the place of its command. The connection answers some subcommands of others.
#[must_use]
#[inline]
pub fn place_of_call(command: &Command, place: Place, words: &[&[u8]]) -> Place {
    let is = |name: &[u8]| words.get(1).is_some_and(|it| it.eq_ignore_ascii_case(name));
    match place {
        Place::Store if command.name == "memory" && is(b"stats") => Place::Here(Here::MemoryStats),
        _ if !command.subcommands.is_empty() && is(b"help") => Place::Here(Here::Help),
        _ => place,
    }
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};
    use std::fmt::Write as _;

    use super::*;

    /// The reference page, from the tables.
    fn page() -> String {
        let mut groups: BTreeMap<Group, Vec<&Command>> = BTreeMap::new();
        for command in all() {
            groups.entry(command.group).or_default().push(command);
        }
        let mut page = "# Redis commands

Generated from the tables in the source. [redis.md](../redis.md) lists the differences from Redis.
"
        .to_owned();
        for (group, mut commands) in groups {
            commands.sort_by_key(|command| command.name);
            let title = group.name().replace('-', " ");
            write!(
                page,
                "\n## {title}\n\n| command | what it does |\n| --- | --- |\n"
            )
            .unwrap();
            for command in commands {
                let name = command.name.to_uppercase();
                writeln!(page, "| {name} | {} |", command.summary).unwrap();
                for part in command.subcommands {
                    let part_name = part.name.to_uppercase();
                    writeln!(page, "| {name} {part_name} | {} |", part.summary).unwrap();
                }
            }
        }
        page
    }

    #[test]
    fn the_reference_has_every_command() {
        let path = concat!(
            env!("CARGO_MANIFEST_DIR"),
            "/../../docs/reference/redis-commands.md"
        );
        if std::env::var("GOLDEN").is_ok_and(|golden| golden == "write") {
            std::fs::write(path, page()).unwrap();
        }
        let written = std::fs::read_to_string(path).unwrap();
        assert!(written == page(), "GOLDEN=write regenerates it");
    }

    #[test]
    fn no_command_is_declared_twice() {
        let names: Vec<_> = all().map(|command| command.name).collect();
        assert_eq!(names.iter().collect::<BTreeSet<_>>().len(), names.len());
    }
}
