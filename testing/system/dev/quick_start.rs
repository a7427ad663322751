//! The page "Quick start", run as it is printed, except for its ports and process ID.

use super::*;

const PAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/quick-start.md");

/// The code blocks of a language.
fn blocks<'a>(page: &'a str, language: &str) -> Vec<&'a str> {
    let blocks = page.split("```").skip(1).step_by(2);
    blocks
        .filter_map(|block| block.strip_prefix(language)?.strip_prefix('\n'))
        .collect()
}

/// The lines of a text, without what differs between runs: numbers and padding.
fn shapes(text: &str) -> Vec<String> {
    let shape = |line: &str| {
        let line = line.replace(|it: char| it.is_ascii_digit(), "");
        Vec::from_iter(line.split_whitespace()).join(" ")
    };
    text.lines().map(shape).collect()
}

/// Whether the output has every line that the page shows.
fn shows(output: &str, shown: &str) -> bool {
    let output = shapes(output);
    let has = |line: &String| line == "..." || output.contains(line);
    shapes(shown).iter().all(has)
}

/// The primary's process ID in what `dev` prints first.
fn primary(banner: &str) -> &str {
    let words = banner.split_whitespace();
    words.skip_while(|word| *word != "primary").nth(1).unwrap()
}

#[test]
fn the_commands_print_what_the_page_shows() {
    if !require_tool("redis-cli") {
        return;
    }
    let page = fs::read_to_string(PAGE).unwrap();
    let clone = tempfile::tempdir().unwrap();
    let binary = clone.path().join("target/release/electrode");
    fs::create_dir_all(binary.parent().unwrap()).unwrap();
    std::os::unix::fs::symlink(ELECTRODE, &binary).unwrap();

    let first = blocks(&page, "sh")[0];
    let arguments = first.strip_prefix("cargo run --release -- dev").unwrap();
    let mut command = Command::new(binary);
    command.current_dir(clone.path());
    let mut dev = Dev::spawn(command, &Vec::from_iter(arguments.split_whitespace())).ready();

    let printed = blocks(&page, "text");
    let port = |address: &str| format!("--no-raw -p {}", address.rsplit(':').next().unwrap());
    let own = [
        ("-p 6379".to_owned(), port(&dev.line("Redis")[1])),
        ("-p 6382".to_owned(), port(&dev.line("2")[3])),
        (
            format!("kill -9 {}", primary(printed[0])),
            format!("kill -9 {}", primary(&dev.output())),
        ),
    ];
    let mut setup = format!("cd '{}'", clone.path().display());
    let session = blocks(&page, "console").concat();
    for step in session.split("$ ").skip(1) {
        let (line, shown) = step.split_once('\n').unwrap();
        if line.starts_with("export ") {
            setup = format!("{setup} && {line}");
            continue;
        }
        // The page's own ports and process ID may belong to another program.
        let replaced = own.iter().find(|(from, _)| line.contains(from.as_str()));
        assert!(
            replaced.is_some() || line.starts_with("electrode "),
            "{line}"
        );
        let line = replaced.map_or(line.to_owned(), |(from, to)| line.replace(from, to));
        wait_until(step, || {
            shell(&format!("{setup} && {line}")).is_some_and(|output| shows(&output, shown))
        });
    }
    for shown in printed {
        wait_until(shown, || shows(&dev.output(), shown));
    }
    assert_eq!(dev.stop(Signal::SIGINT), Some(0));
    assert!(clone.path().join("electrode-dev/config.txt").exists());
}
