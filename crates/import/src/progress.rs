//! The progress bar of commands that copy data. It shows only on a terminal.

use indicatif::{ProgressBar, ProgressStyle};

/// A bar for so many bytes, after a word for what is done with them.
#[must_use]
pub fn bar(action: &'static str, bytes: u64) -> ProgressBar {
    let template =
        "{msg} {bar:30} {binary_bytes} of {binary_total_bytes}, {binary_bytes_per_sec}, {eta} left";
    let style = ProgressStyle::with_template(template).expect("a template that indicatif reads");
    let bar = ProgressBar::new(bytes)
        .with_style(style)
        .with_message(action);
    bar.with_finish(indicatif::ProgressFinish::AndClear)
}

/// The style for bytes whose total isn't known.
pub(crate) fn without_total() -> ProgressStyle {
    let style = ProgressStyle::with_template("{msg} {binary_bytes}, {binary_bytes_per_sec}");
    style.expect("a template that indicatif reads")
}
