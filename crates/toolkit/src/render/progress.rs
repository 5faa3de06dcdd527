//! Progress bars on stderr. They are drawn only on a terminal, and erased when dropped.

use indicatif::{ProgressBar, ProgressStyle};

/// Counts bytes of a stream whose length is unknown.
pub fn bytes(label: &str) -> ProgressBar {
    let template = "{msg} {bytes} ({bytes_per_sec}, {elapsed})";
    styled(ProgressBar::no_length(), label, template)
}

/// Counts up to `total` items.
pub fn items(label: &str, total: usize) -> ProgressBar {
    let template = "{msg} {wide_bar} {pos}/{len} ({eta} left)";
    styled(ProgressBar::new(total as u64), label, template)
}

fn styled(bar: ProgressBar, label: &str, template: &str) -> ProgressBar {
    let style = ProgressStyle::with_template(template);
    bar.with_style(style.unwrap_or_else(|_| ProgressStyle::default_bar()))
        .with_message(label.to_owned())
}
