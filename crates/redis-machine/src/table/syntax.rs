//! The commands' arguments, for COMMAND DOCS and HELP. Nothing is checked against them.
//!
//! A line of `syntax.txt` has names of commands, a colon, and their arguments:
//!
//! | form | meaning |
//! | --- | --- |
//! | `name`, `#name`, `%name` | a string, an integer, a double; `key`, `source` and `destination` are keys |
//! | `WORD`, `*`, `=`, `~` | that very word |
//! | `[a b]`, `<a b>` | an optional group, a required one; `\|` separates its alternatives |
//! | `a...` | it may be repeated |

const LINES: &str = include_str!("syntax.txt");

/// An argument, or a group of them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Argument {
    /// Its name; for a fixed word, that word.
    pub name: &'static str,
    /// Its type, as COMMAND DOCS names it.
    pub kind: &'static str,
    /// Whether it may be absent.
    pub is_optional: bool,
    /// Whether it may be repeated.
    pub is_repeated: bool,
    /// The members of a `block`, or the alternatives of a `oneof`.
    pub parts: Vec<Argument>,
}

/// The type of a fixed word.
pub const WORD: &str = "pure-token";

/// The arguments of a command, or of `command|subcommand`.
#[must_use]
pub fn of(name: &str) -> Vec<Argument> {
    sequence(&mut line_of(name))
}

/// The same as a text for people.
#[must_use]
pub fn usage(name: &str) -> String {
    line_of(name).replace(['#', '%'], "")
}

fn line_of(name: &str) -> &'static str {
    let row = rows().find(|(names, _)| names.split(' ').any(|it| it == name));
    row.map_or("", |(_, text)| text)
}

fn rows() -> impl Iterator<Item = (&'static str, &'static str)> {
    LINES.lines().filter_map(|line| line.split_once(": "))
}

fn eat(text: &mut &'static str, start: &str) -> bool {
    text.strip_prefix(start).map(|rest| *text = rest).is_some()
}

fn argument(name: &'static str, kind: &'static str, parts: Vec<Argument>) -> Argument {
    Argument {
        name,
        kind,
        is_optional: false,
        is_repeated: false,
        parts,
    }
}

/// Takes arguments up to the end of an alternative.
fn sequence(text: &mut &'static str) -> Vec<Argument> {
    let mut arguments = Vec::new();
    while !text.is_empty() && !text.starts_with(['|', ']', '>']) {
        let is_optional = eat(text, "[");
        let mut next = if is_optional || eat(text, "<") {
            group(text)
        } else {
            word(text)
        };
        next.is_optional |= is_optional;
        next.is_repeated |= eat(text, "...");
        arguments.push(next);
        eat(text, " ");
    }
    arguments
}

/// Takes a group's content and its closing bracket.
fn group(text: &mut &'static str) -> Argument {
    let joined = |kind, mut parts: Vec<Argument>| match parts.len() {
        1 => parts.remove(0),
        _ => argument(parts[0].name, kind, parts),
    };
    let mut alternatives = vec![joined("block", sequence(text))];
    while eat(text, "|") {
        alternatives.push(joined("block", sequence(text)));
    }
    *text = &text[1..];
    joined("oneof", alternatives)
}

fn word(text: &mut &'static str) -> Argument {
    let end = text.find([' ', '|', ']', '>', '.']).unwrap_or(text.len());
    let (word, rest) = text.split_at(end);
    *text = rest;
    let (name, kind) = match word.split_at(1) {
        ("#", name) => (name, "integer"),
        ("%", name) => (name, "double"),
        _ if ["key", "source", "destination"].contains(&word) => (word, "key"),
        _ if word.starts_with(|first: char| first.is_ascii_lowercase()) => (word, "string"),
        _ => (word, WORD),
    };
    argument(name, kind, Vec::new())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::table::find;

    /// The fewest words of an argument, and whether it can have more.
    fn words(argument: &Argument) -> (usize, bool) {
        let parts: Vec<_> = argument.parts.iter().map(words).collect();
        let counts = parts.iter().map(|it| it.0);
        let least = match argument.kind {
            "block" => counts.sum(),
            "oneof" => counts.min().unwrap(),
            _ => 1,
        };
        let differs = |it: &(usize, bool)| it.1 || argument.kind == "oneof" && it.0 != least;
        let varies = argument.is_optional || argument.is_repeated || parts.iter().any(differs);
        (if argument.is_optional { 0 } else { least }, varies)
    }

    #[test]
    fn each_line_agrees_with_the_arity_of_its_commands() {
        assert_eq!(rows().count(), LINES.lines().count());
        for (names, mut text) in rows() {
            let (least, varies) = words(&argument("", "block", sequence(&mut text)));
            assert_eq!(text, "", "{names}");
            for name in names.split(' ') {
                let mut path = name.split('|');
                let command = find(path.next().unwrap().as_bytes()).expect(name);
                let sub = path.next().map(|sub| {
                    command
                        .subcommands
                        .iter()
                        .find(|it| it.name == sub)
                        .expect(name)
                });
                let least = i32::try_from(least + name.split('|').count()).unwrap();
                assert_eq!(
                    sub.unwrap_or(command).arity,
                    if varies { -least } else { least },
                    "{name}"
                );
            }
        }
    }
}
