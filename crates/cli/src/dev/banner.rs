//! What `dev` prints when its group is ready.

use std::env;
use std::path::PathBuf;

use electrode_local::Group;

use super::REPLICAS;
use super::forward::Ports;
use crate::output::quoted;

/// `groups` are the groups with their primaries.
pub(super) fn text(
    groups: &[(&Group, usize)],
    is_cluster: bool,
    (resp, http): (&Ports, &Ports),
    kept: bool,
) -> String {
    let (group, primary) = groups[0];
    let (what, column, follow) = match (is_cluster, groups.len()) {
        (false, _) => ("Three replicas are".to_owned(), "", ""),
        (true, count) => (
            format!("A cluster of {count} × 3 replicas is"),
            "shard  ",
            "-c ",
        ),
    };
    let namespace = group.client.namespace();
    let path = match namespace {
        Some(_) => "on the fast path",
        None => "in user space (as root, --accelerate uses the fast path)",
    };
    let config = group.config();
    let mut lines = vec![
        format!("{what} running {path}.\n"),
        format!("  Redis        127.0.0.1:{}", resp.group()),
        format!("  Status page  http://127.0.0.1:{}/", http.group()),
        format!(
            "  Data, logs   {}{}\n",
            config.parent().unwrap_or(&config).display(),
            if kept { "" } else { " (temporary)" }
        ),
        format!("  {column}replica  role     pid      Redis            status page"),
    ];
    let pid = |replica| group.pid(replica).unwrap_or_default();
    for at in 0..groups.len() * REPLICAS {
        let (shard, replica) = (at / REPLICAS, at % REPLICAS);
        let (group, primary) = groups[shard];
        let shard = if is_cluster {
            format!("{shard:<7}")
        } else {
            String::new()
        };
        lines.push(format!(
            "  {shard}{replica:<8} {:<8} {:<8} 127.0.0.1:{:<6} http://127.0.0.1:{}/",
            if replica == primary {
                "primary"
            } else {
                "backup"
            },
            group.pid(replica).unwrap_or_default(),
            resp.of(at),
            http.of(at)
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
            Some(_) => format!("  redis-cli {follow}-p {} set greeting hello", resp.group()),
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
