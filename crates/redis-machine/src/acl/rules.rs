//! One rule of an ACL file, applied to a user.

use electrode_store::command::{Access, Categories};
use sha2::{Digest, Sha256};

use super::{Commands, User};
use crate::table;

/// The commands of Redis 8.8 and Valkey 9.2 that don't exist here. ACL files forbid many of them.
const ABSENT: &str = "bgrewriteaof bgsave debug failover \
    lastsave lolwut migrate pfdebug pfselftest \
    replicaof restore-asking save shutdown slaveof \
    arcount ardel ardelrange arget argetrange argrep arinfo arinsert arlastitems arlen armget armset arnext arop arring \
    arscan arseek arset hotkeys trimslots xcfgset xidmprecord \
    phdel phget phgetall phmget phmset phpathcount phpathdel phpathexists phpathscan phprefixes phscan phset \
    vadd vcard vdim vemb vgetattr vinfo vismember vlinks vrandmember vrange vrem vsetattr vsim";

/// Their categories that have no command here, with those of their modules.
const ABSENT_CATEGORIES: &str =
    "array bloom cms cuckoo json pathhash search tdigest timeseries topk";

/// Their subcommands, besides `help`, that the table of commands doesn't declare.
const UNDECLARED: &[(&str, &str)] = &[
    ("acl", "delrole digest getrole roles save setrole"),
    ("client", "import-source pause unpause"),
    ("config", "info rewrite"),
    ("latency", "doctor graph"),
    ("memory", "doctor malloc-stats purge stats usage"),
    ("module", "load loadex unload"),
    ("object", "encoding freq idletime refcount"),
    ("script", "debug"),
    ("xgroup", "create createconsumer delconsumer destroy setid"),
    ("xinfo", "consumers groups stream"),
];

pub(super) const NO_SELECTORS: &str = "selectors aren't supported; make a user for each";

fn add<T: PartialEq>(known: &mut Vec<T>, new: T) {
    if !known.contains(&new) {
        known.push(new);
    }
}

/// The rules of ACL SETUSER as they are sent to the group. No password leaves the process that got it,
/// not even one that lacks its `>`.
///
/// # Errors
/// The name or a rule is wrong.
pub fn prepared(name: &[u8], rules: &[&[u8]]) -> Result<Vec<Vec<u8>>, String> {
    let rules: Vec<_> = rules.iter().map(|rule| hashed(rule)).collect();
    // Only the group knows which passwords the user has.
    let checked = rules.iter().filter(|rule| !rule.starts_with(b"!"));
    let checked: Vec<&[u8]> = checked.map(Vec::as_slice).collect();
    super::Users::default().changed(name, &checked)?;
    Ok(rules)
}

/// The same rule, with a password replaced by its hash.
pub(crate) fn hashed(rule: &[u8]) -> Vec<u8> {
    let (sign, password) = match rule {
        [b'>', password @ ..] => ('#', password),
        [b'<', password @ ..] => ('!', password),
        _ => return rule.to_vec(),
    };
    format!("{sign}{}", hex::encode(Sha256::digest(password))).into_bytes()
}

impl User {
    /// Applies a rule, or says what is wrong with it. An error never quotes a password.
    pub(super) fn apply(&mut self, rule: &str) -> Result<(), String> {
        match rule.to_ascii_lowercase().as_str() {
            "on" => self.on = true,
            "off" => self.on = false,
            "nopass" => (self.no_password, self.passwords) = (true, Vec::new()),
            "resetpass" => (self.no_password, self.passwords) = (false, Vec::new()),
            "allkeys" => self.allow_keys("*", Access::Both),
            "resetkeys" => self.keys.clear(),
            "allcommands" => self.rule(true, Commands::All),
            "nocommands" => self.rule(false, Commands::All),
            "allchannels" => add(&mut self.channels, "*".to_owned()),
            "resetchannels" => self.channels.clear(),
            "reset" => *self = User::named(&self.name),
            "sanitize-payload" | "skip-sanitize-payload" | "clearselectors" | "alldbs" => {}
            limit if limit == "resetdbs" || limit.starts_with("db=") => {
                return Err(format!(
                    "`{rule}`: a user can't be limited to some databases. Remove the rule if the user may use all, or limit its keys"
                ));
            }
            _ => return self.apply_value(rule),
        }
        Ok(())
    }

    fn apply_value(&mut self, rule: &str) -> Result<(), String> {
        let unknown = || format!("the rule `{rule}` isn't known");
        let (first, value) = rule.split_at_checked(1).ok_or_else(unknown)?;
        match first {
            ">" | "#" => {
                add(&mut self.passwords, password(first == "#", value)?);
                self.no_password = false;
            }
            "<" | "!" => {
                let removed = password(first == "!", value)?;
                if !self.passwords.contains(&removed) {
                    return Err("it removes a password that the user doesn't have".to_owned());
                }
                self.passwords.retain(|password| *password != removed);
            }
            "~" => self.allow_keys(value, Access::Both),
            "%" => {
                let (flags, pattern) = value.split_once('~').ok_or_else(unknown)?;
                let flags = flags.to_ascii_lowercase();
                if flags.is_empty() || flags.contains(|flag| !matches!(flag, 'r' | 'w')) {
                    return Err(format!("`{rule}`: expected %R~, %W~ or %RW~ and a pattern"));
                }
                let (read, write) = (flags.contains('r'), flags.contains('w'));
                self.allow_keys(pattern, Access::of(read, write));
            }
            "&" => add(&mut self.channels, value.to_owned()),
            "+" | "-" => {
                let allowed = first == "+";
                let commands = commands(&value.to_ascii_lowercase(), allowed);
                let commands = commands.map_err(|why| format!("`{rule}`: {why}"))?;
                self.rule(allowed, commands);
            }
            "(" => return Err(NO_SELECTORS.to_owned()),
            _ => return Err(unknown()),
        }
        Ok(())
    }

    /// Adds a rule for commands, in place of those that it overrides entirely.
    fn rule(&mut self, allowed: bool, commands: Commands) {
        (self.commands).retain(|(_, known)| commands != Commands::All && *known != commands);
        self.commands.push((allowed, commands));
    }

    /// Permissions for the same pattern add up.
    fn allow_keys(&mut self, pattern: &str, access: Access) {
        match self.keys.iter_mut().find(|(known, _)| known == pattern) {
            Some((_, known)) => *known = known.and(access),
            None => self.keys.push((pattern.to_owned(), access)),
        }
    }
}

/// The commands that follow `+` or `-`. A misspelt name is an error: it would forbid nothing.
fn commands(text: &str, allowed: bool) -> Result<Commands, String> {
    let among = |list: &str, word: &str| list.split(' ').any(|listed| listed == word);
    match text.strip_prefix('@') {
        Some("all") => return Ok(Commands::All),
        Some(name) if among(ABSENT_CATEGORIES, name) => {
            return Ok(Commands::Named(text.to_owned(), None));
        }
        Some(name) => {
            let known = category(name).map(Commands::Category);
            return known.ok_or_else(|| "no such category; ACL CAT lists them".to_owned());
        }
        None => {}
    }
    let (name, argument) = match text.split_once('|') {
        Some((name, argument)) => (name, Some(argument)),
        None => (text, None),
    };
    let command = table::find(name.as_bytes());
    // The commands of modules have names such as `json.get`.
    let is_of_module = name.split_once('.').is_some_and(|(module, rest)| {
        !module.is_empty() && !rest.is_empty() && table::find(module.as_bytes()).is_none()
    });
    if command.is_none() && !among(ABSENT, name) && !is_of_module {
        return Err(format!("Redis 8.8 and Valkey 9.2 have no command `{name}`"));
    }
    // Earlier releases lack these, so stored users may name any subcommand of theirs.
    let checked = command.filter(|_| {
        !among(
            "asking cluster clusterscan commandlog fcall fcall_ro function readonly readwrite",
            name,
        )
    });
    if let (Some(command), Some(argument)) = (checked, argument) {
        let undeclared = UNDECLARED.iter().find(|(parent, _)| *parent == name);
        let is_known = match undeclared {
            Some((_, names)) if argument == "help" || among(names, argument) => true,
            // Any other command can be allowed for one first argument, as in `+select|0`.
            None if command.subcommands.is_empty() => {
                allowed && !argument.is_empty() && !argument.contains('|')
            }
            _ => command.subcommands.iter().any(|it| it.name == argument),
        };
        if !is_known {
            return Err(format!("`{name}` has no subcommand `{argument}`"));
        }
    }
    Ok(Commands::Named(
        name.to_owned(),
        argument.map(str::to_owned),
    ))
}

/// A category of commands by its name, in any case.
#[must_use]
pub fn category(name: &str) -> Option<Categories> {
    Categories::from_name(&name.to_ascii_uppercase())
}

/// The SHA-256 of a password, from the password or from its hexadecimal digits.
fn password(is_hash: bool, text: &str) -> Result<[u8; 32], &'static str> {
    if !is_hash {
        return Ok(Sha256::digest(text).into());
    }
    let wrong = "after # or ! a password's SHA-256 is expected: 64 hexadecimal digits";
    if text.len() != 64 || !text.bytes().all(|digit| digit.is_ascii_hexdigit()) {
        return Err(wrong);
    }
    let mut bytes = [0; 32];
    for (byte, at) in bytes.iter_mut().zip((0..).step_by(2)) {
        *byte = u8::from_str_radix(&text[at..at + 2], 16).map_err(|_| wrong)?;
    }
    Ok(bytes)
}
