//! Listings of what released programs rely on, in `testing/compat`. A listing may only grow.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::process::Command;

/// Compares what exists now with the listing in `file`. With `write`, new lines are added to it.
///
/// # Errors
/// A listed line is gone, or there are new lines and `write` is false. `update` is the command that
/// adds them, for the message.
pub fn check(
    file: &Path,
    present: &BTreeSet<String>,
    write: bool,
    update: &str,
) -> Result<(), String> {
    let name = file.display();
    let text = fs::read_to_string(file).map_err(|error| format!("{name}: {error}"))?;
    let listed: BTreeSet<String> = text.lines().map(str::to_owned).collect();
    let gone = lines(listed.difference(present));
    if !gone.is_empty() {
        return Err(format!(
            "{name}: released programs may rely on these; restore them, deprecated if need be:\n{gone}"
        ));
    }
    let new = lines(present.difference(&listed));
    if new.is_empty() {
        Ok(())
    } else if write {
        fs::write(file, lines(present.iter())).map_err(|error| format!("{name}: {error}"))
    } else {
        Err(format!(
            "{name} lacks these; if every later release can keep them, run `{update}`:\n{new}"
        ))
    }
}

/// Whether tests are asked to update what they compare with: `GOLDEN=write`.
#[must_use]
pub fn is_updating() -> bool {
    std::env::var("GOLDEN").is_ok_and(|golden| golden == "write")
}

/// [`check`] for a test.
///
/// # Panics
/// With the error of [`check`].
#[track_caller]
pub fn assert_only_grows(file: &Path, present: &BTreeSet<String>) {
    let update = "GOLDEN=write cargo xtask test _lost";
    if let Err(error) = check(file, present, is_updating(), update) {
        panic!("{error}");
    }
}

/// The help of a command and of each of its subcommands, with their names.
///
/// # Panics
/// The command prints no help.
#[must_use]
pub fn helps(binary: &Path) -> Vec<(String, String)> {
    let name = binary.file_name().unwrap_or_default().display().to_string();
    let help = |words: &[&str]| {
        let output = Command::new(binary).args(words).arg("--help").output();
        let output = output.ok().filter(|output| output.status.success());
        let output = output.unwrap_or_else(|| panic!("{name} {words:?} --help"));
        String::from_utf8_lossy(&output.stdout).into_owned()
    };
    let all = help(&[]);
    let commands = all.lines().skip_while(|line| *line != "Commands:").skip(1);
    let commands = commands.take_while(|line| !line.is_empty());
    let commands = commands.filter_map(|line| line.strip_prefix("  ")?.split(' ').next());
    let commands = commands.filter(|command| !command.is_empty());
    let each = commands.map(|command| (format!("{name} {command}"), help(&[command])));
    [(name.clone(), all.clone())]
        .into_iter()
        .chain(each)
        .collect()
}

/// The commands of these [`helps`], and their flags. A flag that takes a value ends in `=`.
#[must_use]
pub fn flags(helps: &[(String, String)]) -> BTreeSet<String> {
    let mut flags = BTreeSet::new();
    for (command, help) in helps {
        flags.insert(command.clone());
        let usage = help.lines().next().unwrap_or_default().split(' ');
        let options = help.lines().filter(|line| line.starts_with("  -"));
        for line in options.filter(|line| !line.starts_with("  --help")) {
            let words = line.split_whitespace().take(2);
            let names: Vec<_> = words.take_while(|word| word.starts_with('-')).collect();
            let names: Vec<_> = names
                .iter()
                .map(|name| name.trim_end_matches(','))
                .collect();
            // The usage line has `[--switch]`, but `[--option <value>]`. A shortened one leaves that to the list.
            let is_switch = match usage.clone().any(|word| word == "[OPTIONS]") {
                true => !line.contains(" <value>"),
                false => usage.clone().any(|word| word == format!("[{}]", names[0])),
            };
            let value = if is_switch { "" } else { "=" };
            flags.extend(names.iter().map(|name| format!("{command} {name}{value}")));
        }
    }
    flags
}

fn lines<'l>(lines: impl Iterator<Item = &'l String>) -> String {
    lines.map(|line| format!("{line}\n")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_listing_grows_when_asked_to_and_never_shrinks() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("flags.txt");
        fs::write(&file, "--a\n").unwrap();
        let check = |present: &[&str], write| {
            let present = present.iter().map(|&line| line.to_owned()).collect();
            check(&file, &present, write, "update")
        };
        assert_eq!(check(&["--a"], false), Ok(()));
        assert!(
            check(&["--a", "--b"], false)
                .unwrap_err()
                .ends_with("`update`:\n--b\n")
        );
        assert_eq!(check(&["--a", "--b"], true), Ok(()));
        assert!(
            check(&["--b", "--c"], true)
                .unwrap_err()
                .ends_with(":\n--a\n")
        );
        assert_eq!(fs::read_to_string(&file).unwrap(), "--a\n--b\n");
    }
}
