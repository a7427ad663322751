//! Asks a running group whether its ports are closed.

use std::path::Path;
use std::time::Duration;

use electrode_config::Config;
use electrode_replica::query::ask_group;

use super::finding::Finding;
use crate::member::known_addresses;

const SUBJECT: &str = "native port";
const TIMEOUT: Duration = Duration::from_millis(500);

pub(super) fn examine(config: &Path) -> Finding {
    let ask = || {
        anyhow::Ok(ask_group(
            &known_addresses(&Config::load(config)?)?,
            TIMEOUT,
        )?)
    };
    let reports: Vec<_> = match ask() {
        Ok(answers) => answers
            .into_iter()
            .filter_map(|it| it.report.ok())
            .collect(),
        Err(error) => return Finding::note(SUBJECT, format!("not checked: {error:#}")),
    };
    let open = reports.iter().filter(|report| report.bypasses_users);
    let open: Vec<String> = open.map(|report| report.index.to_string()).collect();
    if !open.is_empty() {
        let detail = format!(
            "anyone can bypass the Redis users at replica {}",
            open.join(", ")
        );
        return Finding::note(SUBJECT, detail)
            .remedy("start with a group key and --require-client-key");
    }
    // Earlier releases don't tell.
    match reports
        .iter()
        .filter(|report| !report.encryption.is_empty())
        .count()
    {
        0 => Finding::note(SUBJECT, "not checked: no replica of 0.3.0 or later answers"),
        count => Finding::ok(
            SUBJECT,
            format!("bypasses no Redis users at the {count} replicas that tell"),
        ),
    }
}
