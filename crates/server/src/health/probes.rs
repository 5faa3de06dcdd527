//! The health listener's four probes.
//!
//! - `/livez`: the process responds. A restart would not fix any fault that `/readyz` reports.
//! - `/readyz`: the node is healthy, whether or not its centre serves or a session is open.
//! - `/serving`: people can log in at this node now (R19).
//! - `/landing`: the node can say when people can log in, even if it has no leader.

use consensus::Line;
use consensus::runtime::clock::ClockVerdict;
use domain::{CentreName, LineId, Rejection, SessionId, UnixMs};
use http::StatusCode;
use proto::health::LAG_MAX;

use crate::config::certificates;
use crate::edge::Edge;
use crate::edge::monitor::changeover::TimedService;
use crate::edge::monitor::halt::{self, Halt};
use crate::edge::monitor::service::{OutageCause, Service};
use crate::edge::monitor::views;
use crate::identity::Listener;
use crate::transport::plain_http::{self, TEXT};

/// Why people cannot log in at a node.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum NotServingReason {
    /// The node's clock differs from its peers', or has not been compared yet.
    #[error(
        "this node's clock differs from its peers' or has not been compared yet; check time synchronisation"
    )]
    ClockOff,
    /// A write to the log has hung.
    #[error("{}", proto::health::DISK_HUNG)]
    DiskHung,
    /// The node cannot reach the line's leader.
    #[error("this node cannot reach a leader; run tidemark status")]
    NoLeader,
    /// A certificate in the node's own chain has expired.
    #[error("this node's certificate expired at {0}")]
    CertificateExpired(UnixMs),
    /// The time recorded in a line's state is this many seconds ahead of the machine's clock.
    #[error(
        "CLOCK_AHEAD: the line's clock is {0} s ahead of this machine's; run tidemark clock repair"
    )]
    ClockAhead(u64),
    /// The node is behind the leader, and has made no progress for this many seconds.
    #[error("this node is behind and has made no progress for {0} s")]
    Stalled(u64),
    /// The node is this many entries behind.
    #[error("this node is catching up, {0} entries behind")]
    CatchingUp(u64),
    /// The node has not applied the cluster's first entry.
    #[error("this node has not joined the cluster yet")]
    NotJoined,
    /// A promotion in progress has frozen this node, so it accepts no entries.
    #[error("this node is frozen for a promotion")]
    Frozen,
    /// Operators have removed this node, so it gets no more entries.
    #[error("this node was removed from the cluster")]
    Removed,
    /// The named centre was promoted without this node.
    #[error("{0} was promoted, and this node is not part of its main line")]
    Superseded(CentreName),
    /// This node's centre is a witnessed primary that has lost the secondary, and may not degrade.
    #[error("the primary has lost the secondary, and may not continue alone; run tidemark status")]
    Halted,
    /// The node runs a leased branch, and gets no renewal.
    #[error("the branch has no lease here, so the primary may have resumed; run tidemark status")]
    NoLease,
    /// The named centre serves logins instead.
    #[error("{0} serves")]
    Elsewhere(CentreName),
    /// Logins are moving between the centres, so this centre has not started serving yet or has
    /// just stopped.
    #[error("the session is changing over")]
    Changing,
    /// The named session should be open now, but no reachable node serves it.
    #[error("session {0} is due, but no reachable node serves it; run tidemark status")]
    Down(SessionId),
    /// No session is open.
    #[error("no session is open")]
    Closed,
}

/// The routes of the health listener.
pub fn page(edge: &Edge) -> axum::Router {
    let edge = edge.clone();
    let paths = &["/serving", "/landing", "/readyz", "/livez"];
    plain_http::router(paths, TEXT, move |path| {
        let result = match path {
            "/serving" => match open_session(&edge) {
                Ok(session) => Ok(format!("serving: session {session} is open\n")),
                Err(why) => Err(format!("not serving: {}\n", for_cluster(&edge, why))),
            },
            "/landing" => match landing(&edge) {
                Ok(()) => Ok("the landing page is available\n".to_owned()),
                Err(why) => Err(format!("no landing page: {why}\n")),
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
    })
}

/// Refines `why` with the status of the other nodes. The local state shows only which centre should
/// serve, but that centre may be down or may have closed the session.
fn for_cluster(edge: &Edge, why: NotServingReason) -> NotServingReason {
    if !matches!(
        why,
        NotServingReason::Elsewhere(_) | NotServingReason::Changing | NotServingReason::Closed
    ) {
        return why;
    }
    match Service::current(edge) {
        Service::Served(session) if !edge.router().is_here(&session.centre) => {
            NotServingReason::Elsewhere(session.centre)
        }
        Service::Served(_) | Service::Changing(_) => NotServingReason::Changing,
        Service::Down(session, _) => NotServingReason::Down(session.id),
        Service::Closed(_) => NotServingReason::Closed,
    }
}

/// Returns the session that people can log in to at this node.
///
/// # Errors
/// The reason that logins are not possible.
pub fn open_session(edge: &Edge) -> Result<SessionId, NotServingReason> {
    let router = edge.router();
    let line = router.serving_line();
    check_node(edge, &line)?;
    let state = line.state();
    match state.open_session(edge.now(&state)) {
        Ok(plan) => match router.check_serves_here(&state) {
            Ok(()) if !line.lease().is_held() => Err(NotServingReason::Changing),
            Ok(()) => Ok(plan.session.id.clone()),
            Err(Rejection::CentreNotServing { serving }) => {
                Err(NotServingReason::Elsewhere(serving))
            }
            Err(_) => Err(NotServingReason::Changing),
        },
        Err(Rejection::CentreNotServing { serving }) if !router.is_here(&serving) => {
            Err(NotServingReason::Elsewhere(serving))
        }
        Err(Rejection::CentreSwitching { .. } | Rejection::CentreNotServing { .. }) => {
            Err(NotServingReason::Changing)
        }
        Err(_) => Err(NotServingReason::Closed),
    }
}

/// Whether a gRPC channel that knows all nodes should send its calls to this listener: the node
/// serves logins, or knows that no centre does, and can say when one will.
///
/// During a change-over or a takeover this is false everywhere, so the channel holds its calls. A
/// node that cannot see the serving centre must not take them, because that centre may be working.
#[must_use]
pub fn takes_calls(edge: &Edge, listener: Listener) -> bool {
    if open_session(edge).is_ok() {
        return true;
    }
    let now = TimedService::current(edge);
    match &now.service {
        Service::Closed(_) if listener == Listener::Front => landing(edge).is_ok(),
        Service::Closed(_) => readiness(edge).is_ok(),
        // A secondary that is cut off may have opened its session without the primary.
        Service::Down(due, OutageCause::Unopened) if !is_reachable(edge, &due.centre) => false,
        Service::Down(_, OutageCause::Unopened | OutageCause::AwaitsRollover(_)) => {
            !now.is_opening(edge) && readiness(edge).is_ok()
        }
        Service::Served(_) | Service::Changing(_) | Service::Down(..) => false,
    }
}

/// Whether most of the centre's nodes have reported lately.
fn is_reachable(edge: &Edge, centre: &CentreName) -> bool {
    let mut nodes = views::nodes(edge);
    nodes.retain(|node| node.centre == *centre);
    nodes.iter().filter(|node| node.is_reachable()).count() > nodes.len() / 2
}

/// Checks that the node can show the landing page. That needs no leader, but a right clock and the
/// timetable of the present main line.
fn landing(edge: &Edge) -> Result<(), NotServingReason> {
    if let Some(promoted) = edge.router().superseded() {
        return Err(NotServingReason::Superseded(promoted));
    }
    if edge.node().main().state().primary().is_none() {
        return Err(NotServingReason::NotJoined);
    }
    match readiness(edge) {
        Err(
            NotServingReason::NoLeader
            | NotServingReason::NoLease
            | NotServingReason::Halted
            | NotServingReason::Frozen
            | NotServingReason::Stalled(_)
            | NotServingReason::CatchingUp(_),
        ) => Ok(()),
        other => other,
    }
}

/// Whether the node could serve if a session were open at its centre.
///
/// # Errors
/// The first fault found.
pub fn readiness(edge: &Edge) -> Result<(), NotServingReason> {
    let line = edge.router().serving_line();
    check_node(edge, &line)?;
    if line.state().primary().is_none() {
        return Err(NotServingReason::NotJoined);
    }
    match edge.progress().lag(edge.node().id(), &line) {
        Some(lag) if lag.entries > LAG_MAX => Err(NotServingReason::CatchingUp(lag.entries)),
        Some(_) | None => Ok(()),
    }
}

/// Checks for the faults that fail both `/readyz` and `/serving`. `line` is the line that serves
/// logins.
fn check_node(edge: &Edge, line: &Line) -> Result<(), NotServingReason> {
    let node = edge.node();
    if node.is_disk_hung() {
        return Err(NotServingReason::DiskHung);
    }
    let clock = node.clock_verdict();
    // Report causes before their effects: a wrong clock makes a certificate look expired, and an
    // expired certificate stops the node from comparing clocks.
    if matches!(clock, ClockVerdict::Off { .. }) {
        return Err(NotServingReason::ClockOff);
    }
    if let Some(at) =
        certificates::chain_expired_at(&node.monitor().facts().certificates, node.base_time())
    {
        return Err(NotServingReason::CertificateExpired(at));
    }
    if !clock.is_good() {
        return Err(NotServingReason::ClockOff);
    }
    if line.reference().line == LineId::Main {
        check_witnessed_primary(edge, line)?;
    }
    if edge.router().is_removed() {
        return Err(NotServingReason::Removed);
    }
    if !edge.router().has_leader(line) {
        return Err(match edge.router().superseded() {
            Some(promoted) => NotServingReason::Superseded(promoted),
            None if node.failover().standing().releasable().is_some() => NotServingReason::Frozen,
            None => NotServingReason::NoLeader,
        });
    }
    if line.lease().is_lost() {
        return Err(NotServingReason::NoLease);
    }
    let lines = std::iter::once(node.main()).chain(edge.router().pausing_branch());
    if let Some(ms) = lines.filter_map(|one| node.line_clock_ahead_ms(&one)).max() {
        return Err(NotServingReason::ClockAhead(ms.div_ceil(1_000)));
    }
    match edge.progress().lag(node.id(), line) {
        Some(lag) if lag.is_stalled() => Err(NotServingReason::Stalled(lag.duration().as_secs())),
        Some(_) | None => Ok(()),
    }
}

/// Such a primary keeps its leader when it is cut off. A load balancer must still leave it, because
/// the secondary may have been promoted.
fn check_witnessed_primary(edge: &Edge, main: &Line) -> Result<(), NotServingReason> {
    if let Some(promoted) = halt::replaced_by(edge) {
        return Err(NotServingReason::Superseded(promoted));
    }
    let is_at_primary = (main.state().primary()).is_some_and(|at| edge.router().is_here(&at.name));
    match is_at_primary && Halt::current(edge).is_some() {
        true => Err(NotServingReason::Halted),
        false => Ok(()),
    }
}
