//! The page's charts: for each number its present value, and its last minutes with axes.

use std::fmt::Write as _;

use super::unit::Unit;
use crate::history::{History, Load, Moment, SPAN};

/// The edges of the plot in a picture of 340 by 112. The labels of the axes are outside.
const LEFT: f64 = 58.0;
const RIGHT: f64 = 334.0;
const TOP: f64 = 8.0;
const BOTTOM: f64 = 92.0;

type Line = fn(&Moment) -> Option<f64>;

struct Chart {
    title: &'static str,
    unit: Unit,
    /// The first line gives the present value.
    lines: &'static [Line],
    limit: Option<f64>,
    note: String,
}

/// Draws the charts of the numbers that this group has. `load` is the present one.
pub(super) fn render(history: &History, load: Load, page: &mut String) {
    let last = history.moments.back().map(|(_, moment)| *moment);
    let now = Moment {
        load,
        ..last.unwrap_or_default()
    };
    page.push_str("<div class=charts>\n");
    for chart in charts(&now) {
        chart.draw(history, &now, page);
    }
    page.push_str("</div>\n");
}

fn charts(now: &Moment) -> Vec<Chart> {
    let chart = |title, unit, lines: &'static [Line], note: &str| Chart {
        title,
        unit,
        lines,
        limit: None,
        note: note.to_owned(),
    };
    let (load, mut charts) = (now.load, Vec::new());
    if load.clients.is_some() {
        charts.extend([
            chart(
                "Commands per second",
                Unit::PerSecond,
                &[|moment| moment.load.commands],
                "Redis commands, at all replicas",
            ),
            chart(
                "Latency",
                Unit::Microseconds,
                &[|moment| moment.load.request_us],
                "mean, from arrival to reply",
            ),
            chart(
                "Clients",
                Unit::Count,
                &[|moment| moment.load.clients],
                "Redis connections, at all replicas",
            ),
        ]);
    }
    if load.keys.is_some() {
        let note = match load.data_bytes.zip(load.data_limit_bytes) {
            Some((bytes, limit)) => format!(
                "{:.0}% of their limit, {}",
                100.0 * bytes / limit,
                Unit::Bytes.show(Some(limit))
            ),
            None => "no limit is set".to_owned(),
        };
        charts.extend([
            chart(
                "Keys",
                Unit::Count,
                &[|moment| moment.load.keys],
                "in all databases",
            ),
            Chart {
                limit: load.data_limit_bytes,
                ..chart(
                    "Memory for data",
                    Unit::Bytes,
                    &[|moment| moment.load.data_bytes],
                    &note,
                )
            },
        ]);
    }
    if load.disk_free_bytes.is_some() {
        charts.push(chart(
            "Free disk space",
            Unit::Bytes,
            &[|moment| moment.load.disk_free_bytes],
            "at the replica that has the least",
        ));
    }
    let p50 = Unit::Microseconds.show(now.commit_p50_us);
    charts.extend([
        chart(
            "Age of the archive",
            Unit::Milliseconds,
            &[|moment| moment.load.archive_age_ms],
            match load.archive_age_ms {
                Some(_) => "it may lack writes that are newer",
                None => "no archive has caught up yet",
            },
        ),
        chart(
            "Log entries per second",
            Unit::PerSecond,
            &[|moment| moment.entries],
            "an entry can hold many commands",
        ),
        chart(
            "Commit latency",
            Unit::Microseconds,
            &[|moment| moment.commit_p99_us, |moment| moment.commit_p50_us],
            &format!("<b class=line0>99th percentile</b>; the <b class=line1>median</b> is {p50}"),
        ),
    ]);
    charts
}

impl Chart {
    fn draw(&self, history: &History, now: &Moment, page: &mut String) {
        let Chart {
            title, unit, note, ..
        } = self;
        let values = (self.lines.iter())
            .flat_map(|line| history.moments.iter().filter_map(move |(_, it)| line(it)));
        let end = unit.axis_end(values.chain(self.limit).fold(0.0, f64::max));
        let y = |value: f64| BOTTOM - (BOTTOM - TOP) * value / end;
        let _ = write!(
            page,
            "<figure><figcaption>{title}<strong>{}</strong><small>{note}</small></figcaption>\
             <svg viewBox=\"0 0 340 112\" role=img aria-label=\"{title}, in the last five minutes\">",
            unit.show(self.lines[0](now))
        );
        for value in [0.0, end / 2.0, end] {
            let label = match value > 0.0 {
                true => unit.show_as(value, end),
                false => "0".to_owned(),
            };
            let y = y(value);
            let _ = write!(
                page,
                "<path class=grid d=\"M{LEFT} {y}H{RIGHT}\"/><text x={} y={} text-anchor=end>{label}</text>",
                LEFT - 6.0,
                y + 4.0
            );
        }
        let minutes = SPAN.as_secs() / 60;
        for ago in 0..=minutes {
            let x = RIGHT - (RIGHT - LEFT) * ago as f64 / minutes as f64;
            let (anchor, label) = match ago {
                0 => ("end", "now".to_owned()),
                _ => ("middle", format!("−{ago} min")),
            };
            let _ = write!(
                page,
                "<path class=grid d=\"M{x:.1} {BOTTOM}v4\"/><text x={x:.1} y=108 text-anchor={anchor}>{label}</text>"
            );
        }
        if let Some(limit) = self.limit {
            let y = y(limit);
            let _ = write!(page, "<path class=limit d=\"M{LEFT} {y:.1}H{RIGHT}\"/>");
        }
        for (number, line) in self.lines.iter().enumerate() {
            let path = path(history, |moment| line(moment).map(y));
            let _ = write!(page, "<path class=line{number} d=\"{path}\"/>");
        }
        page.push_str("</svg></figure>\n");
    }
}

/// A line through the moments, with the newest at the right. Moments without a height are gaps.
fn path(history: &History, height: impl Fn(&Moment) -> Option<f64>) -> String {
    let (mut path, mut draws) = (String::new(), false);
    let Some((newest, _)) = history.moments.back() else {
        return path;
    };
    for (time, moment) in &history.moments {
        let x = RIGHT - (RIGHT - LEFT) * (*newest - *time).div_duration_f64(SPAN);
        let y = height(moment);
        // With `h0` a moment between two gaps shows as a dot.
        let _ = match y {
            Some(y) if draws => write!(path, "L{x:.1} {y:.1}"),
            Some(y) => write!(path, "M{x:.1} {y:.1}h0"),
            None => Ok(()),
        };
        draws = y.is_some();
    }
    path
}
