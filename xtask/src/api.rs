//! The public API of the two libraries, as listings in `testing/compat` that may only grow.
//!
//! The listings come from rustdoc's HTML, which the gate builds anyway; its JSON needs a nightly
//! compiler. A line is one thing that a program can rely on: an item, a field, a variant, a method,
//! or a trait that a type implements. Where an addition breaks programs, one line has the whole set:
//! the variants of an exhaustive enum, and the items that a trait requires.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use anyhow::{Context, Result, anyhow};
use argh::FromArgs;
use electrode_testkit::listing;

use crate::cargo::{root, target};
use crate::checks;

const LIBRARIES: [&str; 2] = ["bpf_asm", "electrode"];

/// add new public items to the listings in testing/compat; a listed item that is gone is an error
#[derive(FromArgs, Debug)]
#[argh(subcommand, name = "api")]
pub(crate) struct Api {
    /// read this output of `cargo doc` instead, for example that of a release
    #[argh(option)]
    doc: Option<std::path::PathBuf>,
}

pub(crate) fn update(arguments: &Api) -> Result<()> {
    if let Some(doc) = &arguments.doc {
        return compare(doc, true);
    }
    checks::documentation()?;
    compare(&target()?.join("doc"), true)
}

/// Compares the documentation that was just built with the listings.
pub(crate) fn check() -> Result<()> {
    compare(&target()?.join("doc"), false)
}

fn compare(doc: &Path, write: bool) -> Result<()> {
    for library in LIBRARIES {
        let mut lines = BTreeSet::new();
        module(&doc.join(library), library, &mut lines)?;
        let file = root().join(format!("testing/compat/api-{library}.txt"));
        listing::check(&file, &lines, write, "cargo xtask api").map_err(|why| anyhow!(why))?;
    }
    Ok(())
}

/// Adds the items that a module's page links to. Pages of removed items may still be on disk.
fn module(directory: &Path, path: &str, lines: &mut BTreeSet<String>) -> Result<()> {
    let read = |name: &str| {
        let file = directory.join(name);
        fs::read_to_string(&file).with_context(|| file.display().to_string())
    };
    for entry in read("index.html")?.split("<dt").skip(1) {
        let entry = until(entry, "</dt>");
        if let Some(name) = between(entry, " id=\"reexport.", "\"") {
            lines.insert(format!("{path}::{name}"));
        } else if let Some(link) = between(entry, "href=\"", "\"") {
            if let Some(name) = link.strip_suffix("/index.html") {
                module(&directory.join(name), &format!("{path}::{name}"), lines)?;
            } else if let [kind, name, "html"] = link.split('.').collect::<Vec<_>>()[..] {
                let facts = item(kind, &read(link)?).into_iter();
                lines.insert(format!("{path}::{name}"));
                lines.extend(facts.map(|fact| format!("{path}::{name}: {fact}")));
            }
        }
    }
    Ok(())
}

/// What programs can rely on in the page of an item.
fn item(kind: &str, page: &str) -> Vec<String> {
    let declaration = between(page, "<pre class=\"rust item-decl\">", "</pre>");
    let declaration = text(declaration.unwrap_or_default());
    let mut facts = vec![match kind {
        // A macro's rules may grow, and a constant's value may be corrected.
        "macro" => kind.to_owned(),
        "constant" => until(&declaration, " = ").to_owned(),
        "derive" | "struct" | "enum" | "trait" | "union" => until(&declaration, " {").to_owned(),
        _ => declaration.clone(),
    }];
    let mut required = Vec::new();
    for section in page.split("<h2 id=\"").skip(1) {
        let (id, h3, h4) = (
            until(section, "\""),
            "<h3 class=\"code-header\">",
            "<h4 class=\"code-header\">",
        );
        let all = |start, end| {
            section
                .split(start)
                .skip(1)
                .map(move |rest| text(until(rest, end)))
        };
        match id {
            "fields" => facts.extend(all("field\">§</a><code>", "</code>")),
            // An alias's page doesn't say whether its enum may grow. The enum's own page does.
            "variants" if kind == "type" => {}
            "variants" => {
                let variants: Vec<_> = section.split(h3).skip(1).map(variant).collect();
                match declaration.contains("#[non_exhaustive]") {
                    true => facts.extend(variants),
                    false => facts.push(format!("exactly {}", variants.join(" | "))),
                }
            }
            "implementations" => {
                for block in section.split(h3).skip(1) {
                    let header = text(until(block, "</h3>"));
                    let items = block
                        .split(h4)
                        .skip(1)
                        .map(|rest| text(until(rest, "</h4>")));
                    facts.extend(items.map(|item| format!("{header}: {}", until(&item, " = "))));
                }
            }
            "trait-implementations" | "foreign-impls" => facts.extend(all(h3, "</h3>")),
            "synthetic-implementations" => {
                let is_threads = |it: &String| it.contains(" Send for") || it.contains(" Sync for");
                facts.extend(all(h3, "</h3>").filter(is_threads));
            }
            _ if id.starts_with("required-") => required.extend(all(h4, "</h4>")),
            _ if id.starts_with("provided-") => facts.extend(all(h4, "</h4>")),
            _ => {}
        }
    }
    if kind == "trait" {
        facts.push(format!("requires exactly [{}]", required.join("; ")));
    }
    facts
        .iter()
        .map(|fact| without_parameter_names(fact))
        .collect()
}

/// A variant with its named fields.
fn variant(html: &str) -> String {
    let fields = html.split("sub-variant-field\">").skip(1);
    let fields = fields.filter_map(|field| between(field, "<code>", "</code>"));
    let fields: String = fields.map(|field| format!(" .{}", text(field))).collect();
    text(until(html, "</h3>")) + &fields
}

/// The names of parameters are no part of a function's type: `fn f(a: u8)` becomes `fn f(u8)`.
fn without_parameter_names(signature: &str) -> String {
    let mut result = String::new();
    let mut open = Vec::new();
    let mut rest = signature;
    while let Some(next) = rest.chars().next() {
        rest = &rest[next.len_utf8()..];
        match next {
            '(' | '<' | '[' => open.push(next),
            '>' if result.ends_with('-') => {}
            ')' | '>' | ']' => drop(open.pop()),
            _ => {}
        }
        result.push(next);
        if open.last() == Some(&'(') && (next == '(' || result.ends_with(", ")) {
            let after = rest.trim_start_matches(|it: char| it.is_alphanumeric() || it == '_');
            rest = after.strip_prefix(": ").unwrap_or(rest);
        }
    }
    result
}

/// HTML as one line of text, the same however rustdoc wraps it.
fn text(html: &str) -> String {
    let html = html.replace("<div", " <div");
    let parts = html.split('<');
    let plain: String = parts
        .map(|part| part.split_once('>').map_or(part, |it| it.1))
        .collect();
    let plain = plain.replace('ⓘ', "");
    let mut line = plain.split_whitespace().collect::<Vec<_>>().join(" ");
    let entities = [
        ("&lt;", "<"),
        ("&gt;", ">"),
        ("&#39;", "'"),
        ("&quot;", "\""),
        ("&amp;", "&"),
    ];
    for (from, to) in entities.into_iter().chain([("( ", "("), (", )", ")")]) {
        line = line.replace(from, to);
    }
    line.trim_end_matches([',', ';']).to_owned()
}

fn until<'t>(text: &'t str, end: &str) -> &'t str {
    text.split_once(end).map_or(text, |(before, _)| before)
}

fn between<'t>(text: &'t str, start: &str, end: &str) -> Option<&'t str> {
    text.split_once(start).map(|(_, rest)| until(rest, end))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The listing of a crate with this source, by the real rustdoc.
    fn listing_of(source: &str) -> BTreeSet<String> {
        let directory = tempfile::tempdir().unwrap();
        fs::write(directory.path().join("a.rs"), source).unwrap();
        let mut rustdoc = std::process::Command::new("rustdoc");
        rustdoc
            .current_dir(&directory)
            .args(["--edition=2024", "a.rs"]);
        assert!(rustdoc.status().unwrap().success());
        let mut lines = BTreeSet::new();
        module(&directory.path().join("doc/a"), "a", &mut lines).unwrap();
        lines
    }

    #[test]
    fn exactly_the_changes_that_break_programs_lose_a_line() {
        let before = listing_of(
            "pub mod safe {
                #[non_exhaustive] pub enum Open { A }
                pub trait Machine { fn a(&self); }
                pub fn renamed(a: u8, b: &str) {}
            }
            pub enum Closed { A }
            #[non_exhaustive] pub enum Fields { A { a: u8 } }
            pub trait Requires { fn a(&self); }
            pub struct Field { pub a: u8 }
            #[derive(Clone)] pub struct Derives;
            pub struct Threads(u8);
            pub struct Method; impl Method { pub fn a(&self) -> u8 { 0 } }
            pub fn removed() {}",
        );
        let after = listing_of(
            "pub mod safe {
                #[non_exhaustive] pub enum Open { A, B }
                pub trait Machine { fn a(&self); fn b(&self) {} }
                #[deprecated] pub fn renamed(a_name_that_is_long_enough: u8, to_make_rustdoc_wrap_the_whole_line: &str) {}
                pub fn added() {}
            }
            pub enum Closed { A, B }
            #[non_exhaustive] pub enum Fields { A { a: u16 } }
            pub trait Requires { fn a(&self); fn b(&self); }
            pub struct Field { pub a: u16 }
            pub struct Derives;
            pub struct Threads(std::rc::Rc<u8>);
            pub struct Method; impl Method { pub fn a(&self) -> u16 { 0 } }",
        );
        let lost = before.difference(&after).map(|line| until(line, ": "));
        assert_eq!(
            Vec::from_iter(lost.collect::<BTreeSet<_>>()).join(" "),
            "a::Closed a::Derives a::Field a::Fields a::Method a::Requires a::Threads a::removed"
        );
    }
}
