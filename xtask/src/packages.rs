//! The packages of a release: `electrode`, and all packages that it depends on. The others are for
//! this repository only.

use std::collections::BTreeSet;

use anyhow::Result;
use serde_json::Value;

use crate::cargo::run;
use crate::tidy::metadata;

/// The package that other people's programs depend on.
const LIBRARY: &str = "electrode";

/// What a published package has to say about itself, by its name in cargo's metadata.
const FIELDS: &[&str] = &[
    "description",
    "license",
    "readme",
    "keywords",
    "categories",
    "rust_version",
];

/// The registry refuses a package that has more keywords or more categories.
const MAX_WORDS: usize = 5;

/// Checks that exactly the packages of a release can be published, and that they are described.
pub(crate) fn check(metadata: &Value, findings: &mut Vec<String>) {
    let needed = needed(metadata);
    for package in array(&metadata["packages"]) {
        let name = package["name"].as_str().unwrap_or_default();
        match (needed.contains(name), is_published(package)) {
            (true, false) => findings.push(format!(
                "{name}: `{LIBRARY}` depends on it; take `publish = false` out of its Cargo.toml"
            )),
            (false, true) => findings.push(format!(
                "{name}: `{LIBRARY}` doesn't depend on it; add `publish = false` to its Cargo.toml"
            )),
            (true, true) => check_fields(name, package, findings),
            (false, false) => {}
        }
    }
}

fn check_fields(name: &str, package: &Value, findings: &mut Vec<String>) {
    for field in FIELDS {
        let value = &package[*field];
        let words = array(value).len();
        if value.as_str().unwrap_or_default().is_empty() && words == 0 {
            let field = field.replace('_', "-");
            findings.push(format!("{name}: no `{field}` in its Cargo.toml"));
        }
        if words > MAX_WORDS {
            findings.push(format!("{name}: {words} {field}, at most {MAX_WORDS}"));
        }
    }
}

/// Packs every published package. This finds missing files, and dependencies without a version. It
/// builds nothing. It needs no network, if the workspace's dependencies have been downloaded.
pub(crate) fn pack() -> Result<()> {
    let metadata = metadata()?;
    let mut arguments = vec![
        "package",
        "--quiet",
        "--no-verify",
        "--allow-dirty",
        "--offline",
        // With lock files, cargo asks for the registry of packages that depend on each other.
        "--exclude-lockfile",
    ];
    for package in array(&metadata["packages"]) {
        if is_published(package) {
            let name = package["name"].as_str().unwrap_or_default();
            arguments.extend(["--package", name]);
        }
    }
    run(&arguments)
}

/// The library, and the workspace's packages that it depends on, directly or not.
fn needed(metadata: &Value) -> BTreeSet<&str> {
    let packages = array(&metadata["packages"]);
    let mut needed = BTreeSet::new();
    let mut found = vec![LIBRARY];
    while let Some(name) = found.pop() {
        let Some(package) = packages.iter().find(|package| package["name"] == name) else {
            continue;
        };
        if needed.insert(name) {
            let dependencies = array(&package["dependencies"]).iter();
            let shipped = dependencies.filter(|dependency| dependency["kind"] != "dev");
            found.extend(shipped.filter_map(|dependency| dependency["name"].as_str()));
        }
    }
    needed
}

/// In cargo's metadata, `publish = false` is an empty list of registries.
fn is_published(package: &Value) -> bool {
    package["publish"]
        .as_array()
        .is_none_or(|to| !to.is_empty())
}

fn array(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_vendored_bpf_asm_has_the_dependencies_of_the_workspace() {
        let versions = |manifest: &str| -> Vec<(String, String)> {
            let text = std::fs::read_to_string(crate::cargo::root().join(manifest)).unwrap();
            let lines = text
                .lines()
                .skip_while(|line| !line.ends_with("dependencies]"));
            let pairs = lines.filter_map(|line| {
                let (name, rest) = line.split_once(" = ")?;
                let rest = rest.trim_start_matches("{ version = ").strip_prefix('"')?;
                Some((name.to_owned(), rest.split_once('"')?.0.to_owned()))
            });
            pairs.collect()
        };
        // A package's own line comes before the workspace's.
        let ours = [
            "bpf-asm/Cargo.toml",
            "bpf-asm/macros/Cargo.toml",
            "Cargo.toml",
        ]
        .map(versions)
        .concat();
        let vendored = [
            "bpf-asm/template/vendored.toml.txt",
            "bpf-asm/template/vendored-macros.toml.txt",
        ]
        .map(versions)
        .concat();
        assert!(vendored.len() > 8, "{vendored:?}");
        for dependency in &vendored {
            assert_eq!(
                ours.iter().find(|it| it.0 == dependency.0),
                Some(dependency)
            );
        }
    }
    use serde_json::json;

    /// A described package that depends on another one.
    fn package(name: &str, on: &str) -> Value {
        json!({
            "name": name, "description": "Words", "license": "MIT",
            "readme": "README.md", "keywords": ["a"], "categories": ["b"], "rust_version": "1.100",
            "publish": null, "dependencies": [{ "name": on, "kind": null }],
        })
    }

    fn findings(packages: &[Value]) -> Vec<String> {
        let mut findings = Vec::new();
        check(&json!({ "packages": packages }), &mut findings);
        findings
    }

    #[test]
    fn a_missing_field_is_found_with_its_package() {
        let library = package("electrode", "electrode-vr");
        let core = package("electrode-vr", "serde");
        assert!(findings(&[library.clone(), core.clone()]).is_empty());
        for field in FIELDS {
            let mut core = core.clone();
            core[*field] = if core[*field].is_array() {
                json!([])
            } else {
                Value::Null
            };
            let found = findings(&[library.clone(), core]);
            let field = field.replace('_', "-");
            assert_eq!(
                found,
                [format!("electrode-vr: no `{field}` in its Cargo.toml")]
            );
        }
        let mut core = core.clone();
        core["keywords"] = json!(["a", "b", "c", "d", "e", "f"]);
        assert_eq!(
            findings(&[library, core]),
            ["electrode-vr: 6 keywords, at most 5"]
        );
    }

    #[test]
    fn exactly_the_packages_of_a_release_are_published() {
        let library = package("electrode", "electrode-vr");
        let mut core = package("electrode-vr", "serde");
        core["publish"] = json!([]);
        let found = findings(&[library.clone(), core]);
        assert!(
            found[0].starts_with("electrode-vr: `electrode` depends on it"),
            "{found:?}"
        );

        let mut tool = package("xtask", "electrode");
        let found = findings(&[library.clone(), tool.clone()]);
        assert!(
            found[0].starts_with("xtask: `electrode` doesn't depend on it"),
            "{found:?}"
        );
        tool["publish"] = json!([]);
        assert!(findings(&[library, tool]).is_empty());
    }
}
