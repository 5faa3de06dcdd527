//! Draws SVG charts of latency over time and, for several runs, over throughput.

use std::path::{Path, PathBuf};

use plotters::backend::SVGBackend;
use plotters::chart::ChartBuilder;
use plotters::coord::combinators::IntoLogRange as _;
use plotters::drawing::{DrawingAreaErrorKind, IntoDrawingArea as _};
use plotters::element::PathElement;
use plotters::series::LineSeries;
use plotters::style::{BLACK, BLUE, Color as _, RED, RGBColor, WHITE};

use super::metrics::LoadMetrics;
use crate::exit::{Failure, file_failure};

const SIZE: (u32, u32) = (800, 420);
/// The lower end of the latency axis, in milliseconds.
const LEAST_MS: f64 = 0.1;

/// A line of a chart.
struct Line {
    name: &'static str,
    colour: RGBColor,
    points: Vec<(f64, f64)>,
}

fn lines(median: Vec<(f64, f64)>, p99: Vec<(f64, f64)>) -> [Line; 2] {
    [
        Line {
            name: "median",
            colour: BLUE,
            points: median,
        },
        Line {
            name: "p99",
            colour: RED,
            points: p99,
        },
    ]
}

/// Writes a chart per run, plus a summary chart if there are several. Returns the paths.
///
/// # Errors
/// If the folder or a file cannot be written.
pub fn write(folder: &Path, scenario: &str, runs: &[LoadMetrics]) -> Result<Vec<PathBuf>, Failure> {
    std::fs::create_dir_all(folder).map_err(|error| file_failure("create", folder, &error))?;
    let mut written = Vec::new();
    for (number, run) in (1..).zip(runs) {
        let over_time = |value: fn(&super::metrics::Second) -> f64| {
            let seconds = (0_u32..).zip(&run.seconds);
            seconds
                .map(|(at, second)| (f64::from(at), value(second)))
                .collect()
        };
        let lines = lines(
            over_time(|second| second.median_ms),
            over_time(|second| second.p99_ms),
        );
        let path = folder.join(format!("{scenario}-{number}.svg"));
        let title = format!(
            "{scenario}, {:.0} responses per second",
            run.answered_a_second
        );
        draw(&path, &title, "seconds", &lines)?;
        written.push(path);
    }
    if runs.len() > 1 {
        let over_load = |value: fn(&LoadMetrics) -> f64| {
            let points = runs.iter().map(|run| (run.answered_a_second, value(run)));
            points.collect()
        };
        let lines = lines(over_load(|run| run.median_ms), over_load(|run| run.p99_ms));
        let path = folder.join(format!("{scenario}-load.svg"));
        draw(&path, scenario, "responses per second", &lines)?;
        written.push(path);
    }
    Ok(written)
}

fn draw(path: &Path, title: &str, below: &str, lines: &[Line]) -> Result<(), Failure> {
    drawn(path, title, below, lines).map_err(|error| {
        Failure::pre_check(format!(
            "cannot write the chart {}: {error}",
            path.display()
        ))
    })
}

fn drawn(
    path: &Path,
    title: &str,
    below: &str,
    lines: &[Line],
) -> Result<(), DrawingAreaErrorKind<std::io::Error>> {
    let points = || lines.iter().flat_map(|line| &line.points);
    let right = points().map(|(x, _)| *x).fold(1.0, f64::max);
    let top = points().map(|(_, y)| *y).fold(1.0, f64::max);
    let area = SVGBackend::new(path, SIZE).into_drawing_area();
    area.fill(&WHITE)?;
    let mut chart = ChartBuilder::on(&area)
        .caption(title, ("sans-serif", 18))
        .margin(12)
        .x_label_area_size(40)
        .y_label_area_size(60)
        .build_cartesian_2d(0.0..right, (LEAST_MS..top * 1.5).log_scale())?;
    chart
        .configure_mesh()
        .x_desc(below)
        .y_desc("latency from scheduled time (ms)")
        .draw()?;
    for line in lines {
        let colour = line.colour;
        let shown = line.points.iter().map(|(x, y)| (*x, y.max(LEAST_MS)));
        chart
            .draw_series(LineSeries::new(shown, colour.stroke_width(2)))?
            .label(line.name)
            .legend(move |(x, y)| PathElement::new(vec![(x, y), (x + 16, y)], colour));
    }
    chart
        .configure_series_labels()
        .border_style(BLACK)
        .background_style(WHITE)
        .draw()?;
    area.present()
}
