//! Lays out the report's two SVG figures on one time axis. Their size does not grow with the data.

use std::collections::BTreeMap;

use domain::UnixMs;

use crate::run::{Probe, Sample};
use crate::verify::contents::LocalTime;
use crate::verify::timeline::Timeline;

/// The plot area, in the figures' coordinates. `evidence.html` draws the frame around it.
const LEFT: u64 = 70;
const WIDTH: u64 = 620;
/// The y coordinate of 0.1 ms, and the height of each of the five decades above it.
const LATENCY_BASE: f64 = 135.0;
const DECADE: f64 = 25.0;
/// The width of the time slot that one point and one bar summarise.
const SLOT: u64 = 10;
/// The height of a full availability bar.
const BAR: u64 = 24;
/// The least distance between two event markers.
const MARKER_GAP: u64 = 17;
/// Tick intervals in seconds.
const INTERVALS: [u64; 15] = [
    1, 2, 5, 10, 15, 30, 60, 120, 300, 600, 900, 1_800, 3_600, 7_200, 21_600,
];

/// A centre's state during a span of time.
pub(super) struct Span {
    pub(super) x: u64,
    pub(super) y: u64,
    pub(super) width: u64,
    pub(super) class: &'static str,
    /// Empty if it does not fit.
    pub(super) label: &'static str,
}

/// An event's number, which may be drawn beside its true position so that numbers do not overlap.
pub(super) struct Marker {
    pub(super) number: usize,
    pub(super) x: u64,
    pub(super) label_x: u64,
}

/// The calls of one time slot.
pub(super) struct Bar {
    pub(super) x: u64,
    pub(super) failed_height: u64,
}

/// The coordinates of everything that the figures show.
pub(super) struct Chart {
    pub(super) ticks: Vec<(u64, String)>,
    pub(super) spans: Vec<Span>,
    pub(super) markers: Vec<Marker>,
    /// The slowest successful call of each slot.
    pub(super) logins: Vec<(u64, String)>,
    pub(super) checks: Vec<(u64, String)>,
    pub(super) bars: Vec<Bar>,
}

impl Chart {
    pub(super) fn new(timeline: &Timeline, samples: &[Sample], time: &LocalTime) -> Self {
        let length = timeline.end.since(timeline.start).max(1);
        let x =
            |at: UnixMs| LEFT + at.since(timeline.start).min(length).saturating_mul(WIDTH) / length;
        let slot = |sample: &Sample| x(sample.at) / SLOT * SLOT;

        let mut intervals = INTERVALS.into_iter().map(|seconds| seconds * 1_000);
        let interval = intervals.find(|ms| length / ms < 8).unwrap_or(length / 6);
        let first = timeline.start.0.div_ceil(interval);
        let ticks = (first..=timeline.end.0 / interval).map(|count| UnixMs(count * interval));
        let pattern = if length > 86_400_000 {
            "%m-%d %H:%M"
        } else {
            "%H:%M:%S"
        };

        let slowest = |probe: Probe| {
            let mut slots = BTreeMap::new();
            for sample in samples
                .iter()
                .filter(|sample| sample.probe == probe && sample.error.is_none())
            {
                let slowest: &mut u64 = slots.entry(slot(sample)).or_default();
                *slowest = sample.latency_us.max(*slowest);
            }
            slots
                .into_iter()
                .map(|(x, us)| (x + SLOT / 2, latency_y(us)))
                .collect()
        };
        let mut calls: BTreeMap<u64, (u64, u64)> = BTreeMap::new();
        for sample in samples {
            let (all, failed) = calls.entry(slot(sample)).or_default();
            *all += 1;
            *failed += u64::from(sample.error.is_some());
        }
        let bars = calls.into_iter().map(|(x, (all, failed))| Bar {
            x,
            failed_height: (failed * BAR).div_ceil(all),
        });
        Self {
            ticks: ticks.map(|at| (x(at), time.format(at, pattern))).collect(),
            spans: spans(timeline, x),
            markers: markers(timeline, x),
            logins: slowest(Probe::Login),
            checks: slowest(Probe::TokenCheck),
            bars: bars.collect(),
        }
    }
}

/// A logarithmic scale from 0.1 ms to 10 s.
fn latency_y(us: u64) -> String {
    let decades = (us.clamp(100, 10_000_000) as f64 / 100.0).log10();
    format!("{:.1}", LATENCY_BASE - decades * DECADE)
}

fn spans(timeline: &Timeline, x: impl Fn(UnixMs) -> u64) -> Vec<Span> {
    let mut spans = Vec::new();
    for (lane, y) in timeline.lanes.iter().zip([34, 70]) {
        let ends = lane.states.iter().skip(1).map(|(at, _)| *at);
        for ((start, state), end) in lane.states.iter().zip(ends.chain([timeline.end])) {
            let (class, label) = state.names();
            let width = x(end).saturating_sub(x(*start)).max(1);
            let fits = label.len() as u64 * 6 + 6 <= width;
            let label = if fits { label } else { "" };
            spans.push(Span {
                x: x(*start),
                y,
                width,
                class,
                label,
            });
        }
    }
    spans
}

fn markers(timeline: &Timeline, x: impl Fn(UnixMs) -> u64) -> Vec<Marker> {
    let fitting = timeline.milestones.iter().zip(1..).take(super::EVENTS_MAX);
    let mut markers = Vec::new();
    let mut free = 0;
    for (milestone, number) in fitting {
        let label_x = x(milestone.at).max(free);
        free = label_x + MARKER_GAP;
        markers.push(Marker {
            number,
            x: x(milestone.at),
            label_x,
        });
    }
    // Push back those that ran over the right edge.
    let mut limit = LEFT + WIDTH;
    for marker in markers.iter_mut().rev() {
        marker.label_x = marker.label_x.min(limit);
        limit = marker.label_x.saturating_sub(MARKER_GAP);
    }
    markers
}
