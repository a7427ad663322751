//! COMMAND and HELP: what this server can do.

use electrode_store::answer::Answer;
use electrode_store::command::{Access, Command, Flags, Group, Keys};
use electrode_store::commands::matches;

use super::Connection;
use super::cluster::text;
use crate::service::Service;
use electrode_redis_machine::acl::category as category_of;
use electrode_redis_machine::table::syntax::{self, Argument};
use electrode_redis_machine::table::{self, AtPrimary, Place};

impl Connection {
    pub(super) fn command(
        &mut self,
        service: &Service,
        sub: Option<&'static str>,
        words: &[&[u8]],
    ) {
        let named = words.get(2..).unwrap_or_default();
        match sub {
            Some("count") => self.say(&Answer::Integer(i64::from(count(table::all())))),
            Some("list") => match named_by(named) {
                Some(names) => self.say_texts(names.iter()),
                None => self.say(&Answer::Error("ERR syntax error")),
            },
            Some("getkeys") => self.keys_of(named, false),
            Some("getkeysandflags") => self.keys_of(named, true),
            Some("docs") => {
                let commands: Vec<_> = if named.is_empty() {
                    table::all().collect()
                } else {
                    named.iter().filter_map(|name| table::find(name)).collect()
                };
                self.say(&Answer::Map(count(commands.iter())));
                for command in commands {
                    self.docs(command, command.name);
                }
            }
            Some("info") if !named.is_empty() => {
                self.say(&Answer::Array(count(named.iter())));
                for name in named {
                    match table::find(name) {
                        Some(command) => self.info_of(service, command, command.name),
                        None => self.say(&Answer::NullArray),
                    }
                }
            }
            _ => {
                self.say(&Answer::Array(count(table::all())));
                for command in table::all() {
                    self.info_of(service, command, command.name);
                }
            }
        }
    }

    /// Lists a command's subcommands, each with its arguments and its summary.
    pub(super) fn help(&mut self, command: &Command) {
        let title = command.name.to_uppercase();
        self.say_array(1 + 2 * command.subcommands.len());
        self.say(&Answer::Status(&format!(
            "{title} <subcommand> [<arg> [value] [opt] ...]. Subcommands are:"
        )));
        for sub in command.subcommands {
            let usage = syntax::usage(&format!("{}|{}", command.name, sub.name));
            let call = format!("{} {usage}", sub.name.to_uppercase());
            let summary = format!("    {}", sub.summary);
            self.say_all([call.trim_end(), &summary].map(Answer::Status));
        }
    }

    fn keys_of(&mut self, words: &[&[u8]], with_flags: bool) {
        let error = match table::find(words[0]) {
            None => "ERR Invalid command specified",
            Some(command) if !command.accepts(words.len()) => {
                "ERR Invalid number of arguments specified for command"
            }
            Some(command) => match &command.keys(words)[..] {
                // A script may have none.
                [] if command.group == Group::Scripting => return self.say(&Answer::Array(0)),
                [] => "ERR The command has no key arguments",
                keys => {
                    self.say(&Answer::Array(count(keys.iter())));
                    for (at, key) in keys.iter().enumerate() {
                        if with_flags {
                            self.say_all([Answer::Array(2), Answer::Bulk(key)]);
                            self.key_flags(command.access(words, at));
                        } else {
                            self.say(&Answer::Bulk(key));
                        }
                    }
                    return;
                }
            },
        };
        self.say(&Answer::Error(error));
    }

    /// A command as COMMAND INFO has it: name, arity, flags, keys, categories, tips, key
    /// specifications and subcommands.
    fn info_of(&mut self, service: &Service, command: &Command, name: &str) {
        self.say_all([
            Answer::Array(10),
            Answer::Bulk(name.as_bytes()),
            Answer::Integer(command.arity.into()),
        ]);
        let mut flags = command.flags;
        if let Some((
            _,
            Place::Primary(AtPrimary::Eval { only_reads, .. } | AtPrimary::Call { only_reads }),
        )) = table::locate(name.as_bytes())
        {
            flags.set(Flags::READONLY, only_reads);
        }
        let flags = (flags & Flags::OF_REDIS).iter_names().map(|(name, _)| name);
        self.words_set(flags.map(|name| name.to_ascii_lowercase()).collect());
        let place = |place: usize| i64::try_from(place).unwrap_or(i64::MAX);
        let in_cluster = service.is_in_cluster;
        let channels = Flags::FIRST_IS_CHANNEL | Flags::SUBSCRIBES | Flags::UNSUBSCRIBES;
        // Clients route a shard channel as they do a key.
        let keys = match in_cluster
            && command.flags.contains(Flags::SHARDED)
            && command.flags.intersects(channels)
        {
            true if command.flags.contains(Flags::FIRST_IS_CHANNEL) => [1, 1, 1],
            true => [1, -1, 1],
            false if command.flags.contains(Flags::CURSOR_HAS_SLOT) => [1, 1, 1],
            false => [
                place(command.keys.first),
                command.keys.last.into(),
                place(command.keys.step),
            ],
        };
        self.say_all(keys.map(Answer::Integer));
        let categories = command.categories();
        let categories = categories.iter_names().map(|(name, _)| name);
        self.words_set(
            categories
                .map(|name| format!("@{}", name.to_ascii_lowercase()))
                .collect(),
        );
        let tips = in_cluster.then(|| table::routing_tips(name));
        self.say_texts(tips.into_iter().flatten());
        self.key_specifications(command);
        self.say(&Answer::Array(count(command.subcommands.iter())));
        for sub in command.subcommands {
            self.info_of(service, sub, &format!("{name}|{}", sub.name));
        }
    }

    /// What a command does with a key, in the words of Redis's key specifications.
    fn key_flags(&mut self, access: Access) {
        let flags: &[&str] = match access {
            Access::Nothing => &["RO"],
            Access::Read => &["RO", "access"],
            Access::Write => &["RW", "update"],
            Access::Both => &["RW", "access", "update"],
        };
        self.words_set(flags.iter().map(|flag| (*flag).to_owned()).collect());
    }

    /// One for the keys at fixed places, or two if the first is used in another way. Keys whose places depend on the
    /// words are `unknown`, so clients ask COMMAND GETKEYS.
    fn key_specifications(&mut self, command: &Command) {
        let Keys {
            first, last, step, ..
        } = command.keys;
        let [first, step] = [first, step].map(|number| i64::try_from(number).unwrap_or(i64::MAX));
        let last = if last < 0 {
            i64::from(last)
        } else {
            i64::from(last) - first
        };
        let [of_first, of_others] = [0, 1].map(|key| command.most_access(key));
        let mut all = match (first, last) {
            (0, _) => vec![],
            _ if last == 0 || of_first == of_others => vec![(of_first, Some((first, last)))],
            _ => {
                let rest = (first + step, if last < 0 { last } else { last - step });
                vec![(of_first, Some((first, 0))), (of_others, Some(rest))]
            }
        };
        if command.flags.contains(Flags::MOVABLEKEYS) {
            all.push((
                if first == 0 {
                    of_first.and(of_others)
                } else {
                    of_others
                },
                None,
            ));
        }

        self.say(&Answer::Set(count(all.iter())));
        for (access, places) in all {
            self.say_all([Answer::Map(3), text("flags")]);
            self.key_flags(access);
            let steps = match places {
                Some((index, last)) => [
                    ("index", vec![("index", index)]),
                    (
                        "range",
                        vec![("lastkey", last), ("keystep", step), ("limit", 0)],
                    ),
                ],
                None => [("unknown", vec![]), ("unknown", vec![])],
            };
            for (name, (kind, fields)) in ["begin_search", "find_keys"].into_iter().zip(steps) {
                self.say_all([
                    text(name),
                    Answer::Map(2),
                    text("type"),
                    text(kind),
                    text("spec"),
                ]);
                self.say(&Answer::Map(count(fields.iter())));
                self.say_all(
                    fields
                        .into_iter()
                        .flat_map(|(name, number)| [text(name), Answer::Integer(number)]),
                );
            }
        }
    }

    fn words_set(&mut self, words: Vec<String>) {
        self.say(&Answer::Set(count(words.iter())));
        self.say_all(words.iter().map(|word| Answer::Status(word)));
    }

    /// The field `arguments` of a map, if there are some.
    fn arguments(&mut self, arguments: &[Argument]) {
        if arguments.is_empty() {
            return;
        }

        self.say_all([text("arguments"), Answer::Array(count(arguments.iter()))]);
        for argument in arguments {
            let flags = [
                (argument.is_optional, "optional"),
                (argument.is_repeated, "multiple"),
            ];
            let flags: Vec<_> = flags
                .iter()
                .filter(|it| it.0)
                .map(|it| it.1.to_owned())
                .collect();
            let is_word = argument.kind == syntax::WORD;
            let more = [is_word, !flags.is_empty(), !argument.parts.is_empty()];
            self.say_all([
                Answer::Map(2 + count(more.iter().filter(|it| **it))),
                text("name"),
                Answer::Bulk(argument.name.to_ascii_lowercase().as_bytes()),
                text("type"),
                text(argument.kind),
            ]);
            if is_word {
                self.say_all([text("token"), text(argument.name)]);
            }
            if !flags.is_empty() {
                self.say(&text("flags"));
                self.words_set(flags);
            }
            self.arguments(&argument.parts);
        }
    }

    /// A command's name and what COMMAND DOCS says about it.
    fn docs(&mut self, command: &Command, name: &str) {
        let (subs, arguments) = (command.subcommands, syntax::of(name));
        self.say_all([
            Answer::Bulk(name.as_bytes()),
            Answer::Map(3 + u32::from(!arguments.is_empty()) + u32::from(!subs.is_empty())),
            text("summary"),
            text(command.summary),
            text("since"),
            text(command.since),
            text("group"),
            text(command.group.name()),
        ]);
        self.arguments(&arguments);
        if !subs.is_empty() {
            self.say_all([text("subcommands"), Answer::Map(count(subs.iter()))]);
            for sub in subs {
                self.docs(sub, &format!("{name}|{}", sub.name));
            }
        }
    }
}

/// The names of all commands and their parts that this filter of COMMAND LIST lets through; `None`: it
/// is none.
fn named_by(filter: &[&[u8]]) -> Option<Vec<String>> {
    let (kind, wanted) = match filter {
        [] => (Vec::new(), &b""[..]),
        [by, kind, wanted] if by.eq_ignore_ascii_case(b"filterby") => {
            (kind.to_ascii_lowercase(), *wanted)
        }
        _ => return None,
    };
    let category = String::from_utf8_lossy(wanted).to_ascii_lowercase();
    let category = category_of(&category);
    let lets_through: &dyn Fn(&Command, &str) -> bool = match &kind[..] {
        b"" => &|_, _| true,
        b"aclcat" => &|command, _| category.is_some_and(|it| command.categories().contains(it)),
        b"pattern" => &|_, name| matches(wanted, name.as_bytes()),
        b"module" => &|_, _| false,
        _ => return None,
    };
    let mut names = Vec::new();
    for command in table::all() {
        let parts = command.subcommands.iter();
        let parts = parts.map(|part| (part, format!("{}|{}", command.name, part.name)));
        let all = std::iter::once((command, command.name.to_owned())).chain(parts);
        let found = all.filter(|(command, name)| lets_through(command, name));
        names.extend(found.map(|(_, name)| name));
    }
    Some(names)
}

fn count(items: impl Iterator) -> u32 {
    u32::try_from(items.count()).expect("lists of names are short")
}
