//! The group as a page for a browser. It loads itself again every two seconds, and needs no script.

mod charts;
mod headline;
mod unit;

use std::fmt::Write as _;
use std::time::SystemTime;

use crate::history::{History, Load};
use crate::query::{Answer, Health};
use crate::report::{ShardReport, StatusReport};
use crate::shards::Replies;
use headline::{Condition, Headline};
use unit::Unit;

const HEAD: &str = r#"<!doctype html>
<html lang="en">
<meta charset="utf-8">
<meta http-equiv="refresh" content="2">
<meta name="viewport" content="width=device-width">
<style>
  :root { color-scheme: light dark; font: 15px/1.45 system-ui, sans-serif; --bad: #b3261e; --weak: #8a5a00; --line0: #1b7f3b; --line1: #2f6fde; }
  @media (prefers-color-scheme: dark) { :root { --bad: #ff8a80; --weak: #ffc861; --line0: #5fd186; --line1: #82b1ff; } }
  body { max-width: 72rem; margin: 1rem auto; padding: 0 1rem; }
  h1 { font-size: 1.4rem; margin: 0; }
  h2 { font-size: 1.1rem; margin: 1.4rem 0 .4rem; }
  header { padding: .8rem 1rem; border-radius: .5rem; color: #fff; background: #b3261e; }
  header.good { background: #1b7f3b; }
  header.weak { background: #8a5a00; }
  header p { margin: .2rem 0 0; overflow-wrap: anywhere; }
  .wide { overflow-x: auto; }
  table { border-collapse: collapse; width: 100%; }
  th, td { text-align: left; padding: .35rem .9rem .35rem 0; border-bottom: 1px solid #8884; vertical-align: top; }
  th { font-weight: 600; font-size: .85rem; opacity: .75; }
  tfoot { font-weight: 600; }
  .number { text-align: right; font-variant-numeric: tabular-nums; white-space: nowrap; }
  td.bad { color: var(--bad); font-weight: 600; }
  td.weak { color: var(--weak); font-weight: 600; }
  small { display: block; clear: right; font-weight: 400; opacity: .8; max-width: 24rem; }
  .charts { display: grid; grid-template-columns: repeat(auto-fill, minmax(19rem, 1fr)); gap: .8rem; margin-top: .8rem; }
  figure { margin: 0; padding: .6rem .8rem; border: 1px solid #8884; border-radius: .5rem; }
  figcaption { font-weight: 600; }
  figcaption strong { float: right; font-size: 1.4rem; line-height: 1.1; font-variant-numeric: tabular-nums; }
  svg { display: block; width: 100%; margin-top: .4rem; }
  text { font-size: 11px; fill: currentColor; opacity: .75; }
  path { fill: none; stroke: currentColor; stroke-width: 2; stroke-linecap: round; stroke-linejoin: round; }
  .grid { stroke: #8886; stroke-width: 1; }
  .limit { stroke: var(--bad); stroke-width: 1; stroke-dasharray: 4 4; }
  .line0 { color: var(--line0); }
  .line1 { color: var(--line1); }
</style>
"#;

const REPLICA_COLUMNS: &str = "<tr><th>Replica<th>Role<th>Status<th class=number>Commands/s<th class=number>Clients\
    <th class=number>Process memory<th class=number>Free disk<th class=number>Commit<th>Fast path\n";

const SHARD_COLUMNS: &str = "<tr><th>Shard<th class=number>Slots<th>Primary<th>Status<th class=number>Commands/s\
    <th class=number>Latency<th class=number>Clients<th class=number>Keys<th class=number>Memory for data\
    <th class=number>Free disk<th class=number>Archive's age\n";

/// A group of the cluster.
struct Shard<'a> {
    report: &'a ShardReport,
    headline: Headline,
    load: Load,
}

impl<'a> Shard<'a> {
    /// There are no answers if its replicas couldn't be asked.
    fn new(report: &'a ShardReport, answers: &[Answer]) -> Shard<'a> {
        Shard {
            report,
            headline: Headline::of_shard(&report.status, answers),
            load: Load::of(answers),
        }
    }
}

/// Renders the page of the replica with the report `own`, from the replies of its group and of the other shards.
pub(crate) fn render(
    own: &StatusReport,
    answers: &[Answer],
    others: &Replies,
    history: &History,
) -> String {
    let mut page = HEAD.to_owned();
    if let Some(cluster) = &own.cluster {
        let answers_of = |shard: u16| match shard == cluster.shard {
            true => answers,
            false => others.get(&shard).map_or(&[][..], Vec::as_slice),
        };
        let shards: Vec<Shard<'_>> = (cluster.shards.iter())
            .map(|report| Shard::new(report, answers_of(report.shard)))
            .collect();
        header(&Headline::of_cluster(cluster, &shards, answers), &mut page);
        let _ = writeln!(page, "<h2>Cluster {}</h2>", escaped(&cluster.name));
        shard_table(&shards, &mut page);
        let clusters = (cluster.shards.iter())
            .filter_map(|shard| newest(answers_of(shard.shard))?.cluster.as_ref());
        for (shard, moving) in clusters.filter_map(|it| Some((it.shard, it.moving.as_ref()?))) {
            let _ = writeln!(page, "<p>Shard {shard} {}.</p>", escaped(moving));
        }
        let _ = writeln!(page, "<h2>Shard {}</h2>", cluster.shard);
    } else {
        header(&Headline::of_group(answers), &mut page);
    }
    let _ = writeln!(
        page,
        "<p>Group {}, with durability {}. The data are of {}.</p>",
        escaped(own.group.as_deref().unwrap_or("without an ID yet")),
        escaped(&own.durability),
        humantime::format_rfc3339_seconds(SystemTime::now())
    );
    charts::render(history, Load::of(answers), &mut page);
    replica_table(answers, &mut page);
    let _ = writeln!(
        page,
        "<p>This page comes from replica {}, which runs Electrode {}. It also has <a href=\"/metrics\">metrics</a> and \
         its <a href=\"/status.json\">status as JSON</a>.</p>\n</html>",
        own.index,
        escaped(&own.version)
    );
    page
}

fn newest(answers: &[Answer]) -> Option<&StatusReport> {
    crate::history::reports(answers).max_by_key(|report| report.commit)
}

fn class(condition: Condition) -> &'static str {
    match condition {
        Condition::Good => "good",
        Condition::NeedsAttention => "weak",
        Condition::Full | Condition::Down => "bad",
    }
}

fn header(headline: &Headline, page: &mut String) {
    let (title, class) = (&headline.title, class(headline.condition));
    let _ = writeln!(
        page,
        "<title>{title} – Electrode</title>\n<header class={class}><h1>{title}</h1>"
    );
    for detail in &headline.details {
        page.push_str("<p>");
        for (number, text) in escaped(detail).split('`').enumerate() {
            let _ = match number % 2 {
                0 => write!(page, "{text}"),
                _ => write!(page, "<code>{text}</code>"),
            };
        }
        page.push_str("</p>\n");
    }
    page.push_str("</header>\n");
}

fn shard_table(shards: &[Shard<'_>], page: &mut String) {
    let _ = write!(page, "<div class=wide><table id=shards>\n{SHARD_COLUMNS}");
    for shard in shards {
        let (report, condition) = (shard.report, shard.headline.condition);
        let status = match condition {
            _ if report.status == "joining" => "joining",
            Condition::Good => "serving",
            Condition::NeedsAttention => "needs attention",
            Condition::Full => "full",
            Condition::Down => "not serving",
        };
        let _ = write!(
            page,
            "<tr><td>{}<td class=number>{}<td>{}<td class={}>{status}",
            report.shard,
            report.slots,
            escaped(report.primary.as_deref().unwrap_or("–")),
            class(condition),
        );
        load_cells(&shard.load, page);
    }
    let sum = |take: fn(&Load) -> Option<f64>| {
        let values = shards.iter().filter_map(|shard| take(&shard.load));
        values.reduce(|one, other| one + other)
    };
    let slots: usize = shards.iter().map(|shard| shard.report.slots).sum();
    let _ = write!(page, "<tfoot><tr><td>Total<td class=number>{slots}<td><td>");
    let total = Load {
        commands: sum(|load| load.commands),
        clients: sum(|load| load.clients),
        keys: sum(|load| load.keys),
        data_bytes: sum(|load| load.data_bytes),
        ..Load::default()
    };
    load_cells(&total, page);
    page.push_str("</table></div>\n");
}

fn load_cells(load: &Load, page: &mut String) {
    let limit =
        (load.data_limit_bytes).map(|limit| format!("of {}", Unit::Bytes.show(Some(limit))));
    for cell in [
        Unit::PerSecond.show(load.commands),
        Unit::Microseconds.show(load.request_us),
        Unit::Count.show(load.clients),
        Unit::Count.show(load.keys),
        Unit::Bytes.show(load.data_bytes) + &small(limit.as_deref()),
        Unit::Bytes.show(load.disk_free_bytes),
        Unit::Milliseconds.show(load.archive_age_ms),
    ] {
        let _ = write!(page, "<td class=number>{cell}");
    }
    page.push('\n');
}

fn replica_table(answers: &[Answer], page: &mut String) {
    let health = Health::of(answers);
    let _ = write!(
        page,
        "<h2>Replicas</h2>\n<div class=wide><table id=replicas>\n{REPLICA_COLUMNS}"
    );
    for answer in answers {
        let (index, address) = (answer.index, escaped(&answer.address));
        let _ = write!(page, "<tr><td>{index} <small>{address}</small>");
        match &answer.report {
            Ok(report) => replica_cells(report, health.behind(report), page),
            Err(why) => {
                let why = escaped(why);
                let _ = write!(page, "<td>–<td colspan=7 class=bad>unreachable: {why}");
            }
        }
        page.push('\n');
    }
    page.push_str("</table></div>\n");
}

fn replica_cells(report: &StatusReport, behind: u64, page: &mut String) {
    let role = match report.standing.as_str() {
        "learner" => "learner",
        _ => &report.role,
    };
    let _ = write!(
        page,
        "<td>{}{}<td{}>{}{}",
        escaped(role),
        small(Some(&format!("in view {}", report.view))),
        if report.is_ready() { "" } else { " class=bad" },
        escaped(&report.status),
        small(report.reason.as_deref()),
    );
    let usage = report.usage.clone().unwrap_or_default();
    let show = |unit: Unit, value: Option<u64>| unit.show(value.map(|value| value as f64));
    // A Redis server has a session of its own, which would only confuse its users.
    let native = (usage.clients.is_none()).then(|| format!("{} sessions", report.sessions));
    let state = format!("state: {}", show(Unit::Bytes, Some(report.state_bytes)));
    let state = match usage.available_bytes {
        Some(bytes) => format!("of {}; {state}", show(Unit::Bytes, Some(bytes))),
        None => state,
    };
    let disk = match usage.disk_size_bytes {
        None if report.durability == "memory" => Some("memory mode".to_owned()),
        size => size.map(|_| format!("of {}", show(Unit::Bytes, size))),
    };
    let behind = (behind > 0).then(|| format!("{behind} behind"));
    for (cell, note) in [
        (show(Unit::PerSecond, usage.commands_per_second), None),
        (show(Unit::Count, usage.clients), native),
        (show(Unit::Bytes, usage.resident_bytes), Some(state)),
        (show(Unit::Bytes, usage.disk_free_bytes), disk),
        (show(Unit::Count, Some(report.commit)), behind),
    ] {
        let _ = write!(page, "<td class=number>{cell}{}", small(note.as_deref()));
    }
    let accelerated = &report.accelerated;
    let whole = (accelerated.whole_requests()).map(|which| format!("answers {which}"));
    let why = small(accelerated.why.as_deref().or(whole.as_deref()));
    let _ = write!(page, "<td>{}{why}", accelerated.mode());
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
    use std::time::{Duration, Instant};

    use super::*;
    use crate::report::UsageReport;

    #[track_caller]
    fn assert_shows(answers: &[Answer], history: &History, parts: &[&str]) {
        let page = render(&StatusReport::default(), answers, &Replies::new(), history);
        for part in parts {
            assert!(page.contains(part), "{part} is missing in\n{page}");
        }
        assert!(!page.contains("<script"));
    }

    #[test]
    fn each_replica_has_a_row_and_no_text_becomes_markup() {
        let report = StatusReport {
            status: "<script>".into(),
            role: "<script>".into(),
            lost_writes: Some("<script>".into()),
            reason: Some("<script> & \"more\"".into()),
            commit: 4711,
            ..StatusReport::default()
        };
        let answers = [
            Answer::new(0, "a:1", Ok(report)),
            Answer::new(1, "b:1", Err("no answer in 300 ms".into())),
        ];
        let parts = [
            "<h1>The group is not serving",
            "The data are of 20",
            "<td class=number>4,711<",
            "&lt;script&gt; &amp; &quot;more&quot;",
            "unreachable: no answer in 300 ms",
        ];
        assert_shows(&answers, &History::default(), &parts);
    }

    #[test]
    fn a_chart_has_its_value_its_axes_and_its_limit() {
        let usage = UsageReport {
            keys: Some(7),
            data_bytes: Some(100 << 20),
            data_limit_bytes: Some(400 << 20),
            ..UsageReport::default()
        };
        let report = StatusReport {
            usage: Some(usage),
            ..StatusReport::default()
        };
        let answers = [Answer::new(0, "a:1", Ok(report))];
        let (mut history, begun) = (History::default(), Instant::now());
        history.add(begun, &answers);
        history.add(begun + Duration::from_secs(150), &answers);
        let parts = [
            "Memory for data<strong>100 MiB</strong><small>25% of their limit, 400 MiB",
            ">200 MiB</text>",
            ">−5 min</text>",
            "<path class=limit d=\"M58 8.0H334\"/><path class=line0 d=\"M196.0 71.0h0L334.0 71.0\"/>",
        ];
        assert_shows(&answers, &history, &parts);
    }
}
