//! Summarises alternating rounds as the median ratio and its range, in a table and a plot.
//!
//! A `.rounds` file has a title line, then one line per round with tidemark's value and the
//! baseline's. The title may end in a target, such as `| >= 1.5`.

use std::fmt::Write as _;
use std::path::{Path, PathBuf};

/// The plot's logarithmic axis. Ratios beyond it are drawn at its end.
const AXIS: (f64, f64) = (0.125, 16.0);
const AXIS_LEFT: f64 = 430.0;
const AXIS_WIDTH: f64 = 370.0;
const ROW_HEIGHT: usize = 26;

struct Comparison {
    title: String,
    /// `>=` or `<=`, and the bound.
    target: Option<(String, f64)>,
    ours: Vec<f64>,
    baseline: Vec<f64>,
    ratios: Vec<f64>,
}

fn median(values: &[f64]) -> f64 {
    let mut sorted = values.to_vec();
    sorted.sort_by(f64::total_cmp);
    f64::midpoint(sorted[(sorted.len() - 1) / 2], sorted[sorted.len() / 2])
}

impl Comparison {
    fn read(file: &Path) -> Self {
        let text = std::fs::read_to_string(file).unwrap();
        let mut lines = text.lines();
        let heading = lines.next().unwrap();
        let (title, target) = heading.split_once(" | ").unwrap_or((heading, ""));
        let number = |text: &str| -> f64 {
            let parsed = text.parse();
            parsed.unwrap_or_else(|_| panic!("{}: {text:?} is not a number", file.display()))
        };
        let pairs = lines.map(|line| line.split_once(' ').unwrap_or((line, "")));
        let (ours, baseline): (Vec<f64>, Vec<f64>) = pairs
            .map(|(ours, base)| (number(ours), number(base)))
            .unzip();
        assert!(!ours.is_empty(), "{} has no round", file.display());
        let target = target.split_once(' ');
        Self {
            title: title.to_owned(),
            target: target.map(|(relation, bound)| (relation.to_owned(), number(bound))),
            ratios: ours
                .iter()
                .zip(&baseline)
                .map(|(ours, base)| ours / base)
                .collect(),
            ours,
            baseline,
        }
    }

    fn range(&self) -> (f64, f64) {
        let ratios = || self.ratios.iter().copied();
        (
            ratios().fold(f64::MAX, f64::min),
            ratios().fold(0.0, f64::max),
        )
    }

    fn misses_target(&self) -> bool {
        let ratio = median(&self.ratios);
        self.target
            .as_ref()
            .is_some_and(|(relation, bound)| match relation.as_str() {
                ">=" => ratio < *bound,
                _ => ratio > *bound,
            })
    }
}

/// Prints one line for each comparison.
pub(crate) fn print(files: &[PathBuf]) {
    println!(
        "{:<62} {:>9} {:>9} {:>7} {:>16} {:>6}  TARGET",
        "MEDIANS", "TIDEMARK", "BASELINE", "RATIO", "RANGE", "ROUNDS"
    );
    for one in files.iter().map(|file| Comparison::read(file)) {
        let (low, high) = one.range();
        let verdict = if one.misses_target() { "missed" } else { "met" };
        let target = one.target.as_ref();
        let target = target.map(|(relation, bound)| format!("{relation} {bound} {verdict}"));
        println!(
            "{:<62} {:>9.2} {:>9.2} {:>7.2} {:>16} {:>6}  {}",
            one.title,
            median(&one.ours),
            median(&one.baseline),
            median(&one.ratios),
            format!("{low:.2} to {high:.2}"),
            one.ratios.len(),
            target.unwrap_or_default(),
        );
    }
}

fn position(ratio: f64) -> f64 {
    let share = (ratio.clamp(AXIS.0, AXIS.1) / AXIS.0).ln() / (AXIS.1 / AXIS.0).ln();
    AXIS_LEFT + share * AXIS_WIDTH
}

/// Returns an SVG with each median as a dot, its range as a bar and its target as a tick.
pub(crate) fn plot(files: &[PathBuf]) -> String {
    let bottom = (files.len() + 1) * ROW_HEIGHT;
    let mut svg = format!(
        "<svg xmlns='http://www.w3.org/2000/svg' width='870' height='{}' font-family='sans-serif' \
         font-size='13'>\n<rect width='100%' height='100%' fill='white'/>\n\
         <text x='10' y='{}'>Ratio to the baseline. Dot: median. Bar: range. Tick: target. \
         Orange: target missed.</text>\n",
        bottom + 50,
        bottom + 40
    );
    for ratio in [0.125, 0.25, 0.5, 1.0, 2.0, 4.0, 8.0, 16.0] {
        let (x, colour) = (position(ratio), if ratio == 1.0 { "#777" } else { "#ddd" });
        let label = bottom + 14;
        writeln!(
            svg,
            "<path d='M{x:.0} 10V{bottom}' stroke='{colour}'/>\
             <text x='{x:.0}' y='{label}' text-anchor='middle'>{ratio}</text>"
        )
        .unwrap();
    }
    for (row, one) in (1..).zip(files.iter().map(|file| Comparison::read(file))) {
        let (y, ratio, (low, high)) = (row * ROW_HEIGHT, median(&one.ratios), one.range());
        let colour = if one.misses_target() {
            "#d55e00"
        } else {
            "#0072b2"
        };
        let (x, low, high, text) = (position(ratio), position(low), position(high), y + 4);
        writeln!(
            svg,
            "<text x='10' y='{text}'>{}</text><text x='860' y='{text}' text-anchor='end'>{ratio:.2}\
             </text><path d='M{low:.0} {y}H{high:.0}' stroke='{colour}' stroke-width='3'/>\
             <circle cx='{x:.0}' cy='{y}' r='5' fill='{colour}'/>",
            one.title
        )
        .unwrap();
        if let Some((_, bound)) = one.target {
            let (x, top) = (position(bound), y - 9);
            writeln!(svg, "<path d='M{x:.0} {top}v18' stroke='black'/>").unwrap();
        }
    }
    svg + "</svg>"
}
