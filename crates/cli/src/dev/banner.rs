//! What `dev` prints when its group is ready.

use std::env;
use std::path::{Path, PathBuf};

use electrode_local::Group;

use super::forward::Ports;

pub(super) fn text(
    group: &Group,
    primary: usize,
    resp: &Ports,
    http: &Ports,
    kept: bool,
) -> String {
    let namespace = group.client.namespace();
    let path = match namespace {
        Some(_) => "on the fast path",
        None => "in user space (as root, --accelerate uses the fast path)",
    };
    let config = group.config();
    let mut lines = vec![
        format!("Three replicas are running {path}.\n"),
        format!("  Redis        127.0.0.1:{}", resp.group()),
        format!("  Status page  http://127.0.0.1:{}/", http.group()),
        format!(
            "  Data, logs   {}{}\n",
            config.parent().unwrap_or(&config).display(),
            if kept { "" } else { " (temporary)" }
        ),
        "  replica  role     pid      Redis            status page".to_owned(),
    ];
    let pid = |replica| group.pid(replica).unwrap_or_default();
    for replica in 0..group.size() {
        lines.push(format!(
            "  {replica:<8} {:<8} {:<8} 127.0.0.1:{:<6} http://127.0.0.1:{}/",
            if replica == primary {
                "primary"
            } else {
                "backup"
            },
            pid(replica),
            resp.of(replica),
            http.of(replica)
        ));
    }
    // The other terminal is that of the user who ran sudo.
    let sudo = env::var_os("SUDO_USER").map_or("", |_| "sudo ");
    let binary = &group.launch(0).binary;
    let electrode = match namespace {
        Some(namespace) => format!("{sudo}ip netns exec {namespace} {}", quoted(binary)),
        None if in_path("electrode").as_ref() == Some(binary) => "electrode".to_owned(),
        None => quoted(binary),
    };
    let config = quoted(&config);
    lines.extend([
        "\nIn another terminal, write a key, look at the group, and kill its primary:\n".to_owned(),
        match in_path("redis-cli") {
            Some(_) => format!("  redis-cli -p {} set greeting hello", resp.group()),
            None => format!("  {electrode} client --config {config} put greeting hello"),
        },
        format!("  {electrode} status --config {config}"),
        format!("  {sudo}kill -9 {}", pid(primary)),
        "\nCtrl-C stops the group.".to_owned(),
    ]);
    lines.join("\n")
}

/// The file that a shell would run for this command.
fn in_path(command: &str) -> Option<PathBuf> {
    let path = env::var_os("PATH")?;
    env::split_paths(&path).find_map(|directory| directory.join(command).canonicalize().ok())
}

/// A path as one word of a shell.
fn quoted(path: &Path) -> String {
    let text = path.to_string_lossy();
    let is_safe = |letter: char| letter.is_ascii_alphanumeric() || "/._-".contains(letter);
    if text.chars().all(is_safe) {
        return text.into_owned();
    }
    format!("'{}'", text.replace('\'', r"'\''"))
}
