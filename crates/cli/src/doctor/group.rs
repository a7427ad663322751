//! Asks a running group whether its ports are closed, and whether it is fit for production.

use std::time::Duration;

use electrode_config::{ResolveError, Resolver};
use electrode_replica::query::{Answer, ask_group};

use super::finding::{Finding, Verdict};
use super::production;
use crate::admin_request::Group;
use crate::cluster::covered;

const SUBJECT: &str = "native port";
const TIMEOUT: Duration = Duration::from_millis(500);

pub(super) fn examine(group: &Group<'_>) -> Vec<Finding> {
    examine_shards(group)
        .unwrap_or_else(|error| vec![Finding::note(SUBJECT, format!("not checked: {error:#}"))])
}

/// The findings of the first shard, and those in which another one departs from it.
fn examine_shards(group: &Group<'_>) -> anyhow::Result<Vec<Finding>> {
    let (shards, mut findings) = (covered(&group.load()?), Vec::<Finding>::new());
    for (name, config) in &shards {
        let resolver = Resolver::new(config)?;
        let answers = ask_group(
            &resolver.addresses(),
            group.key().unwrap_or_default().as_ref(),
            TIMEOUT,
        )?;
        let found = [
            resolver.failures().iter().map(unresolved_name).collect(),
            vec![native_port(&answers)],
            production::examine(&answers, (group, config), shards.len()),
        ]
        .concat();
        for mut finding in found {
            let is_first = findings
                .iter()
                .all(|known| known.subject != finding.subject);
            if is_first {
                findings.push(finding);
            } else if finding.verdict != Verdict::Ok && !findings.contains(&finding) {
                findings.retain(|known| {
                    known.subject != finding.subject || known.verdict != Verdict::Ok
                });
                finding.detail.insert_str(0, name);
                findings.push(finding);
            }
        }
    }
    Ok(findings)
}

fn unresolved_name(failure: &ResolveError) -> Finding {
    let detail = format!("{failure}. A new group serves only once all names resolve");
    Finding::note("names", detail).remedy(crate::member::NAME_REMEDY)
}

fn native_port(answers: &[Answer]) -> Finding {
    let reports: Vec<_> = answers
        .iter()
        .filter_map(|it| it.report.as_ref().ok())
        .collect();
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
    match reports
        .iter()
        .filter(|report| !report.encryption.is_empty())
        .count()
    {
        0 => Finding::note(SUBJECT, "not checked: no replica reports it"),
        count => Finding::ok(
            SUBJECT,
            format!("bypasses no Redis users at the {count} replicas that report it"),
        ),
    }
}
