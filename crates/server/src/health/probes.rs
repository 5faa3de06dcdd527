//! The health listener's three probes.
//!
//! - `/livez`: the process responds. A restart would not fix any fault that `/readyz` reports.
//! - `/readyz`: the node is healthy, whether or not its centre serves or a session is open.
//! - `/serving`: people can log in at this node now (R19).

use std::sync::Arc;

use consensus::Line;
use consensus::clockwatch::ClockVerdict;
use http::StatusCode;

use super::certificates;
use crate::edge::{Edge, Unserved};
use crate::transport::plain_http::{Page, TEXT};

/// The page of the health listener.
#[must_use]
pub fn page(edge: &Edge) -> Page {
    let edge = edge.clone();
    Page {
        paths: &["/serving", "/readyz", "/livez"],
        kind: TEXT,
        text: Arc::new(move |path| {
            let result = match path {
                "/serving" => match edge.people() {
                    Ok(session) => Ok(format!("serving: session {session} is open\n")),
                    Err(why) => Err(format!("not serving: {why}\n")),
                },
                "/readyz" => match readiness(&edge) {
                    Ok(()) => Ok("ready\n".to_owned()),
                    Err(why) => Err(format!("not ready: {why}\n")),
                },
                _ => Ok("alive\n".to_owned()),
            };
            match result {
                Ok(text) => (StatusCode::OK, text),
                Err(text) => (StatusCode::SERVICE_UNAVAILABLE, text),
            }
        }),
    }
}

/// Whether the node could serve if a session were open at its centre.
///
/// # Errors
/// The first fault found.
pub fn readiness(edge: &Edge) -> Result<(), Unserved> {
    let line = edge.serving_line();
    check_node(edge, &line)?;
    if line.state().primary().is_none() {
        return Err(Unserved::NotJoined);
    }
    match edge.progress().lag(edge.node().id(), &line) {
        Some(lag) if lag.is_far_behind() => Err(Unserved::CatchingUp(lag.entries)),
        Some(_) | None => Ok(()),
    }
}

/// Checks for the faults that fail both `/readyz` and `/serving`. `line` is the serving line.
pub(crate) fn check_node(edge: &Edge, line: &Line) -> Result<(), Unserved> {
    let node = edge.node();
    let clock = node.clock_verdict();
    // Causes come before their effects: a wrong clock makes a certificate look expired, and an
    // expired certificate keeps the node from comparing clocks.
    if matches!(clock, ClockVerdict::Off { .. }) {
        return Err(Unserved::ClockOff);
    }
    if let Some(at) = certificates::chain_expired_at(&node.facts().certificates, node.base_time()) {
        return Err(Unserved::CertificateExpired(at));
    }
    if !clock.is_good() {
        return Err(Unserved::ClockOff);
    }
    if !edge.answers(line) {
        return Err(match edge.superseded() {
            Some(promoted) => Unserved::Superseded(promoted),
            None if node.standing().releasable().is_some() => Unserved::Frozen,
            None => Unserved::NoLeader,
        });
    }
    let lines = std::iter::once(node.main()).chain(node.branch());
    if let Some(ms) = lines.filter_map(|one| node.line_clock_ahead_ms(&one)).max() {
        return Err(Unserved::ClockAhead(ms.div_ceil(1_000)));
    }
    match edge.progress().lag(node.id(), line) {
        Some(lag) if lag.is_stalled() => Err(Unserved::Stalled(lag.duration().as_secs())),
        Some(_) | None => Ok(()),
    }
}
