//! argh's help text as data, for the command line, the manual pages and the completions.
//!
//! All of them come from the text that users see, so they can't differ from it.

use argh::{EarlyExit, FromArgs};

/// The column at which argh starts descriptions.
const COLUMN: usize = 20;

/// A longer usage line omits the optional flags.
const LONGEST_USAGE: usize = 200;

/// The help of one command.
#[derive(Debug, Default)]
pub(crate) struct Help {
    /// The command with its arguments, as on the usage line.
    pub(crate) usage: String,
    pub(crate) description: String,
    pub(crate) positionals: Vec<Entry>,
    pub(crate) options: Vec<Flag>,
    pub(crate) commands: Vec<Entry>,
    pub(crate) examples: Vec<String>,
    pub(crate) notes: Vec<String>,
    pub(crate) error_codes: Vec<Entry>,
}

/// A name with its description.
#[derive(Debug, PartialEq)]
pub(crate) struct Entry {
    pub(crate) name: String,
    pub(crate) description: String,
}

/// An option or a switch.
#[derive(Debug, PartialEq)]
pub(crate) struct Flag {
    /// The names with their dashes: `-n` if there is a short one, and `--name`.
    pub(crate) names: Vec<String>,
    /// The name of the value; none for a switch.
    pub(crate) value: Option<String>,
    pub(crate) description: String,
}

impl Help {
    /// The help of `program` for these arguments, which are none or a command's name.
    pub(crate) fn of<T: FromArgs>(program: &str, command: &[&str]) -> Help {
        match T::from_args(&[program], &[command, &["--help"]].concat()) {
            Err(EarlyExit {
                output,
                status: Ok(()),
            }) => Help::read(&output),
            _ => Help::default(),
        }
    }

    fn read(text: &str) -> Help {
        let mut help = Help::default();
        let (usage, rest) = text.split_once("\n\n").unwrap_or((text, ""));
        help.usage = usage.trim_start_matches("Usage: ").to_owned();
        let mut options = Vec::new();
        let mut section = "";
        for line in rest.lines().filter(|line| !line.is_empty()) {
            // Only headings and the description aren't indented.
            if !line.starts_with(' ') && line.ends_with(':') {
                section = line;
                continue;
            }
            match section {
                "Positional Arguments:" => add(&mut help.positionals, line),
                "Options:" => add(&mut options, line),
                "Commands:" => add(&mut help.commands, line),
                "Examples:" => help.examples.push(line.trim().to_owned()),
                "Notes:" => help.notes.push(line.trim().to_owned()),
                "Error codes:" => {
                    let (code, meaning) = line.trim().split_once(' ').unwrap_or((line, ""));
                    help.error_codes.push(Entry::new(code, meaning));
                }
                _ => extend(&mut help.description, line),
            }
        }
        // argh knows help by other names than this command line does.
        options.retain(|option| !option.name.starts_with("--help,"));
        options.push(Entry::new("-h, --help", "print this help"));
        options.push(Entry::new("-V, --version", "print the version"));
        help.options = options
            .into_iter()
            .map(|option| Flag::new(option, &help.usage))
            .collect();
        help
    }
}

impl Entry {
    fn new(name: &str, description: &str) -> Entry {
        Entry {
            name: name.to_owned(),
            description: description.to_owned(),
        }
    }
}

impl Flag {
    /// Finds the value in the usage line, which has `--name <value>` or `-n <value>`.
    fn new(option: Entry, usage: &str) -> Flag {
        let names: Vec<String> = option.name.split(", ").map(str::to_owned).collect();
        let words: Vec<&str> = usage.split(' ').collect();
        let value = words.windows(2).find_map(|pair| {
            let name = pair[0].trim_start_matches('[');
            let value = pair[1].strip_prefix('<')?;
            let (value, _) = value.split_once(['>', '.'])?;
            names
                .iter()
                .any(|each| each == name)
                .then(|| value.to_owned())
        });
        Flag {
            names,
            value,
            description: option.description,
        }
    }

    /// The name with two dashes.
    pub(crate) fn long(&self) -> &str {
        self.names.last().map_or("", String::as_str)
    }
}

/// The help to print. If its usage line is too long to read, the optional flags leave it, and the list of options
/// shows which ones take a value.
pub(super) fn with_short_usage(text: String) -> String {
    let (usage, rest) = text.split_once('\n').unwrap_or_default();
    if usage.len() <= LONGEST_USAGE {
        return text;
    }
    // No flag's brackets contain others.
    let mut pieces = usage.split(" [-");
    let mut short = pieces.next().unwrap_or_default().to_owned() + " [OPTIONS]";
    short.extend(pieces.filter_map(|piece| Some(piece.split_once(']')?.1)));
    let options = Help::read(&text).options;
    for line in rest.lines() {
        let takes_value = |flag: &&Flag| {
            let after = line.strip_prefix(&format!("  {}", flag.names.join(", ")));
            flag.value.is_some() && after.is_some_and(|it| it.is_empty() || it.starts_with(' '))
        };
        let Some(flag) = options.iter().find(takes_value) else {
            short += &format!("\n{line}");
            continue;
        };
        let name = format!("  {}", flag.names.join(", "));
        let (description, name) = (line[name.len()..].trim(), name + " <value>");
        short += &match description {
            "" => format!("\n{name}"),
            _ if name.len() < COLUMN => format!("\n{name:COLUMN$}{description}"),
            _ => format!("\n{name}\n{:COLUMN$}{description}", ""),
        };
    }
    short
}

/// Adds a line of a list: a new entry, or more of the last entry's description.
fn add(entries: &mut Vec<Entry>, line: &str) {
    let (name, description) = match line.split_at_checked(COLUMN) {
        Some((name, description)) if name.ends_with(' ') => (name.trim(), description),
        _ => (line.trim(), ""),
    };
    match entries.last_mut() {
        Some(last) if name.is_empty() => extend(&mut last.description, description),
        _ => entries.push(Entry::new(name, description)),
    }
}

fn extend(text: &mut String, line: &str) {
    if !text.is_empty() {
        text.push(' ');
    }
    text.push_str(line.trim());
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Go somewhere. This takes
    /// as long as it takes.
    #[derive(FromArgs, Debug)]
    #[argh(
        example = "{command_name} --name x north",
        note = "Or stay.",
        error_code(1, "there is no way")
    )]
    #[expect(dead_code, reason = "only the help is of interest")]
    struct Go {
        /// a name that is so long that its description needs more than one line of the help text
        #[argh(option, short = 'n')]
        name: String,
        /// how often
        #[argh(option, default = "1")]
        how_often_we_shall_go: u8,
        /// in a hurry
        #[argh(switch)]
        fast: bool,
        /// where
        #[argh(positional)]
        places: Vec<String>,
    }

    #[test]
    fn a_long_usage_line_keeps_only_what_is_required() {
        let many = " [--a <a>]".repeat(20);
        let text = format!(
            "Usage: go{many} --name <name> [--fast] [--] [<places...>]\n\nOptions:\n  \
             --a               first\n  --name            second\n  --fast            third"
        );
        let expected = "Usage: go [OPTIONS] --name <name> [<places...>]\n\nOptions:\n  \
                        --a <value>       first\n  --name <value>    second\n  --fast            third";
        assert_eq!(with_short_usage(text), expected);
        assert_eq!(with_short_usage(expected.into()), expected);
    }

    #[test]
    fn everything_in_the_help_text_is_found() {
        let help = Help::of::<Go>("go", &[]);
        assert!(help.usage.starts_with("go "), "{}", help.usage);
        let description = "Go somewhere. This takes as long as it takes.";
        assert_eq!(help.description, description);
        assert_eq!(help.positionals, [Entry::new("places", "where")]);
        assert_eq!(help.examples, ["go --name x north"]);
        assert_eq!(help.notes, ["Or stay."]);
        assert_eq!(help.error_codes, [Entry::new("1", "there is no way")]);
        let name = "a name that is so long that its description needs more than one line of the \
                    help text";
        let options: Vec<(String, Option<&str>, &str)> = help
            .options
            .iter()
            .map(|option| {
                let value = option.value.as_deref();
                (option.names.join(" "), value, option.description.as_str())
            })
            .collect();
        let expected = [
            ("-n --name", Some("name"), name),
            (
                "--how-often-we-shall-go",
                Some("how-often-we-shall-go"),
                "how often",
            ),
            ("--fast", None, "in a hurry"),
            ("-h --help", None, "print this help"),
            ("-V --version", None, "print the version"),
        ];
        assert_eq!(
            options,
            expected.map(|(names, value, description)| (names.to_owned(), value, description))
        );
    }
}
