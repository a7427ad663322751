//! The group as a page for a browser. It loads itself again every two seconds, and needs no script.

use std::fmt::Write as _;

use crate::history::History;
use crate::query::{Answer, Health};
use crate::report::{ClusterReport, StatusReport};

const HEAD: &str = r#"<!doctype html>
<html lang="en">
<meta charset="utf-8">
<meta http-equiv="refresh" content="2">
<meta name="viewport" content="width=device-width">
<style>
  :root { color-scheme: light dark; font: 16px/1.5 system-ui, sans-serif; }
  body { max-width: 70rem; margin: 2rem auto; padding: 0 1rem; }
  h2 { font-size: 1.1rem; }
  h1 { font-size: 1.4rem; margin-bottom: .2rem; }
  .said { display: inline-block; padding: .3rem .8rem; border-radius: .4rem; color: #fff; background: #b3261e; }
  .said.good { background: #1b7f3b; }
  .said.weak { background: #8a5a00; }
  .wide { overflow-x: auto; }
  table { border-collapse: collapse; width: 100%; margin: 1.2rem 0; }
  th, td { text-align: left; padding: .45rem .8rem .45rem 0; border-bottom: 1px solid #8884; vertical-align: top; }
  th { font-weight: 600; font-size: .85rem; opacity: .75; }
  .number { text-align: right; font-variant-numeric: tabular-nums; }
  .bad { color: #b3261e; font-weight: 600; }
  @media (prefers-color-scheme: dark) { .bad { color: #ff8a80; } }
  figure { margin: 1.2rem 0; }
  figcaption { font-weight: 600; font-size: .85rem; }
  svg { width: 100%; height: 6rem; border-bottom: 1px solid #8884; }
  path { fill: none; stroke: #1b7f3b; stroke-width: 2; vector-effect: non-scaling-stroke; }
  path.line1 { stroke: #2f6fde; }
  small { display: block; opacity: .75; max-width: 34rem; }
</style>
"#;

const COLUMNS: &str = "<tr><th>Replica<th>Role<th>Status<th class=number>View<th class=number>Commit\
                       <th class=number>Behind<th class=number>State<th class=number>Sessions<th>Fast path\n";

/// Renders the answers of all replicas.
pub(crate) fn render(
    answers: &[Answer],
    cluster: Option<&ClusterReport>,
    history: &History,
) -> String {
    let health = Health::of(answers);
    let (class, title) = match (health.serves(), health.is_whole()) {
        (true, true) => ("said good", "works"),
        (true, false) => ("said weak", "is degraded"),
        (false, _) => ("said", "can't serve"),
    };
    let said = escaped(&health.to_string());
    let mut page = format!(
        "{HEAD}<title>Electrode: the group {title}</title>\n<h1>Electrode</h1>\n\
         <p class=\"{class}\">{said}</p>\n<div class=wide><table>\n{COLUMNS}"
    );
    for answer in answers {
        let (index, address) = (answer.index, escaped(&answer.address));
        let _ = write!(page, "<tr><td>{index} <small>{address}</small>");
        match &answer.report {
            Ok(report) => row(report, health.behind(report), &mut page),
            Err(why) => {
                let why = escaped(why);
                let _ = write!(page, "<td>–<td colspan=7 class=bad>unreachable: {why}");
            }
        }
        page.push('\n');
    }
    page.push_str("</table></div>\n");
    cluster.inspect(|cluster| groups(cluster, answers, &mut page));
    history.render(&mut page);
    page.push_str(
        "<p>This replica's <a href=\"/metrics\">metrics</a> and <a href=\"/status.json\">status</a></p>\n</html>\n",
    );
    page
}

/// The groups of the cluster. Only the primary's answer has the problem.
fn groups(cluster: &ClusterReport, answers: &[Answer], page: &mut String) {
    let reports = answers
        .iter()
        .filter_map(|it| it.report.as_ref().ok()?.cluster.as_ref());
    let _ = writeln!(page, "<h2>Cluster {}</h2>", escaped(&cluster.name));
    for problem in reports.flat_map(|it| it.problem.iter().chain(&it.difference)) {
        let _ = writeln!(page, "<p class=bad>{}</p>", escaped(problem));
    }
    page.push_str(
        "<div class=wide><table>\n<tr><th>Shard<th class=number>Slots<th>Primary<th>Status\n",
    );
    for group in &cluster.shards {
        let is_own = group.shard == cluster.shard;
        let class = if group.status == "serving" {
            ""
        } else {
            " class=bad"
        };
        let _ = writeln!(
            page,
            "<tr><td>{}{}<td class=number>{}<td>{}<td{class}>{}{}",
            group.shard,
            small(is_own.then_some("this group")),
            group.slots,
            escaped(group.primary.as_deref().unwrap_or("–")),
            group.status,
            small(cluster.moving.as_deref().filter(|_| is_own)),
        );
    }
    page.push_str("</table></div>\n");
}

fn row(report: &StatusReport, behind: u64, page: &mut String) {
    let StatusReport {
        role,
        status,
        view,
        commit,
        sessions,
        ..
    } = report;
    let class = if status == "normal" { "" } else { " class=bad" };
    let reason = small(report.reason.as_deref());
    let mib = report.state_bytes.div_ceil(1 << 20);
    let whole = report
        .accelerated
        .whole_requests()
        .map(|which| format!("answers {which}"));
    let (mode, why) = (
        report.accelerated.mode(),
        small(report.accelerated.why.as_deref().or(whole.as_deref())),
    );
    let _ = write!(
        page,
        "<td>{role}<td{class}>{status}{reason}<td class=number>{view}<td class=number>{commit}\
         <td class=number>{behind}<td class=number>{mib} MiB<td class=number>{sessions}<td>{mode}{why}"
    );
}

fn small(text: Option<&str>) -> String {
    text.map_or_else(String::new, |text| {
        format!("<small>{}</small>", escaped(text))
    })
}

/// A text that means nothing to a browser.
fn escaped(text: &str) -> String {
    text.replace('&', "&amp;")
        .replace('<', "&lt;")
        .replace('>', "&gt;")
        .replace('"', "&quot;")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_replica_has_a_row_and_no_text_becomes_markup() {
        let report = StatusReport {
            status: "recovering".into(),
            reason: Some("<script> & \"more\"".into()),
            commit: 4711,
            ..StatusReport::default()
        };
        let answers = [
            Answer::new(0, "a:1", Ok(report)),
            Answer::new(1, "b:1", Err("no answer in 300 ms".into())),
        ];
        let page = render(&answers, None, &History::default());
        for part in [
            "the group can't serve",
            "<td class=number>4711<",
            "&lt;script&gt; &amp; &quot;more&quot;",
            "unreachable: no answer in 300 ms",
        ] {
            assert!(page.contains(part), "{part} is missing in\n{page}");
        }
        assert!(!page.contains("<script"));
    }
}
