//! The commands that `init` prints for a new group.

use std::fmt::Write as _;
use std::path::Path;

use electrode::Config;

use super::{CERTIFICATE, RESP_PORT, TLS, USERS};
use crate::output::quoted;

/// `file` is the configuration file of `config`.
pub(super) fn of(file: &Path, config: &Config) -> String {
    let name = Path::new(file.file_name().unwrap_or_default());
    let mut flags = format!("--resp-users {USERS}");
    let mut trust = String::new();
    if cfg!(feature = "tls") {
        flags += &format!(" --resp-tls {TLS}");
        trust = format!(" --tls --cacert {CERTIFICATE}");
    }
    if name != "config.txt" {
        flags += &format!(" --config {}", quoted(name));
    }
    let mut text =
        "Copy these files into a directory on each machine, and start its replica there:\n\n"
            .to_owned();
    for (index, replica) in config.replicas.iter().enumerate() {
        let host = &replica.host;
        let earlier = &config.replicas[..index];
        let is_local = host == "localhost" || host.starts_with("127.") || host == "::1";
        let port = usize::from(RESP_PORT)
            + earlier
                .iter()
                .filter(|other| is_local || other.host == *host)
                .count();
        let any = if host.contains(':') {
            "[::]"
        } else {
            "0.0.0.0"
        };
        let _ = writeln!(
            text,
            "  electrode replica --index {index} --resp {any}:{port} {flags}  # at {host}"
        );
    }
    let first = &config.replicas[0].host;
    text + &format!(
        "\nThe group serves once all of them run. The password of the user `app` is in {USERS}, after the `>`:\n\n  \
         redis-cli -h {first}{trust} --user app --askpass ping\n"
    )
}
