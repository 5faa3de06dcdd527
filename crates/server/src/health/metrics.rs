//! `GET /metrics`: this node's metrics in the OpenMetrics text format.
//!
//! Gauges are computed at each scrape. Labels never name a person or a participant.

use std::time::Duration;

use consensus::Line;
use consensus::cluster::monitor::clock_check::STATUS_AGE_MAX;
use consensus::cluster::monitor::facts::{CertificateExpiry, VERSION};
use consensus::runtime::clock::ClockVerdict;
use domain::topology::witness::WitnessMode;
use domain::{LineId, UnixMs, drill};
use http::StatusCode;
use prometheus_client::encoding::{EncodeLabelSet, text};
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::info::Info;
use prometheus_client::registry::Registry;

use super::assessment::{self, Assess};
use super::{probes, rules};
use crate::config::certificates;
use crate::edge::Edge;
use crate::edge::monitor::halt;
use crate::edge::monitor::logouts::backlogs;
use crate::edge::monitor::views::{self, current_branch_plan};
use crate::edge::monitor::witness::{Obstacle, WitnessView, awaits_reinstatement};
use crate::transport::plain_http;
use crate::transport::rpc_metrics::RpcMetrics;

const KIND: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";
#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct LineLabel {
    line: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct NodeLabel {
    node: u64,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct CertificateLabel {
    certificate: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ModeLabel {
    mode: String,
}

/// The routes of the metrics listener.
pub(crate) fn page(edge: &Edge, rpc_metrics: &RpcMetrics, assess: Assess) -> axum::Router {
    let (edge, rpc_metrics) = (edge.clone(), rpc_metrics.clone());
    plain_http::router(&["/metrics"], KIND, move |_| {
        let mut text = String::new();
        match text::encode(&mut text, &registry(&edge, &rpc_metrics, assess)) {
            Ok(()) => (StatusCode::OK, text),
            Err(error) => (StatusCode::INTERNAL_SERVER_ERROR, format!("{error}\n")),
        }
    })
}

fn gauge(metrics: &mut Registry, name: &str, help: &str, value: i64) {
    let gauge: Gauge = Gauge::default();
    gauge.set(value);
    metrics.register(name, help, gauge);
}

fn signed(value: u64) -> i64 {
    i64::try_from(value).unwrap_or(i64::MAX)
}

pub(crate) fn registry(edge: &Edge, rpc_metrics: &RpcMetrics, assess: Assess) -> Registry {
    let mut metrics = Registry::with_prefix("tidemark");
    let node = edge.node();
    let state = node.main().state();
    let centres = node.centres();
    let centre = centres
        .of_node(node.id())
        .map_or_else(String::new, |centre| centre.name.to_string());
    let build = Info::new([
        ("version", VERSION.to_owned()),
        ("node", node.id().to_string()),
        ("centre", centre),
    ]);
    metrics.register("node", "This node's id, centre and version", build);
    gauge(
        &mut metrics,
        "serving",
        "1 if people can log in at this node now",
        i64::from(probes::open_session(edge).is_ok()),
    );
    gauge(
        &mut metrics,
        "clock_good",
        "1 if this node's clock agrees with its peers'",
        i64::from(node.clock_verdict().is_good()),
    );
    let assessed = assess(edge);
    // Omit this gauge if a promotion has replaced this node's main line. The node cannot tell
    // whether the new primary is serving.
    let is_replaced = edge.router().superseded().is_some() || halt::replaced_by(edge).is_some();
    if !is_replaced {
        let is_down = assessed
            .findings
            .iter()
            .any(|one| one.is(proto::health::Code::ServiceDown));
        let help = "1 while the service should be open and no reachable node serves it";
        gauge(&mut metrics, "service_down", help, i64::from(is_down));
    }
    let is_outdated = is_replaced || edge.router().is_removed();
    let help = "1 if this node was removed, or a promotion has replaced its main line";
    gauge(&mut metrics, "outdated", help, i64::from(is_outdated));
    let primary: Family<[(&'static str, String); 1], Gauge> = Family::default();
    if let Some(centre) = state.primary().filter(|_| !is_outdated) {
        let label = [("centre", centre.name.to_string())];
        primary.get_or_create(&label).set(1);
    }
    metrics.register("primary", "The primary centre", primary);
    assessment::register(&mut metrics, &assessed);
    faults(&mut metrics, edge);
    let (now, plan) = (edge.now(&state), current_branch_plan(&state));
    protection(&mut metrics, edge, &state, now);
    witness(&mut metrics, edge, &state);
    backups(&mut metrics, edge, &state, now);
    gauge(
        &mut metrics,
        "rollover_overdue",
        "1 while a closed branch is past the time of its automatic rollover",
        i64::from(plan.is_some_and(|plan| rules::is_rollover_overdue(plan, &state, now))),
    );
    drills(&mut metrics, edge, &state, now);
    restore_drills(&mut metrics, edge, &state, now);
    revocation_lists(&mut metrics, edge);
    logouts(&mut metrics, edge);
    lines(&mut metrics, edge);
    peers(&mut metrics, edge);
    machine(&mut metrics, edge);
    edge.parts().outbox.stats().register(&mut metrics);
    gauge(
        &mut metrics,
        "notices_waiting",
        "Notices on the main line that have not been mailed yet",
        i64::try_from(state.outbox().len()).unwrap_or(i64::MAX),
    );
    metrics.register(
        "passwords_hashed",
        "Password hashes computed, for verification and for new passwords",
        ConstCounter::new(edge.parts().pool.hashed()),
    );
    rpc_metrics.register(&mut metrics);
    edge.revocation_fetches().register(&mut metrics);
    let uncovered = crate::edge::card::uncovered_issuers(edge).len();
    gauge(
        &mut metrics,
        "revocation_uncovered_issuers",
        "Issuers of presented smartcards that no revocation list covers",
        i64::try_from(uncovered).unwrap_or(i64::MAX),
    );
    metrics
}

fn faults(metrics: &mut Registry, edge: &Edge) {
    let node = edge.node();
    let is_ready = probes::readiness(edge).is_ok();
    let help = "1 if /readyz returns 200";
    gauge(metrics, "ready", help, i64::from(is_ready));
    let is_frozen = node.failover().standing().releasable().is_some();
    let help = "1 while this node is frozen for a promotion";
    gauge(metrics, "frozen", help, i64::from(is_frozen));
    let wrapping = edge.keys().wrapping();
    let is_failing = wrapping.is_some_and(|wrapping| !wrapping.problem.is_empty());
    let help = "1 while this node cannot unwrap its key file";
    gauge(metrics, "key_unwrap_failing", help, i64::from(is_failing));
    let held = node.clock_step_held_ms().unwrap_or(0).div_ceil(1_000);
    let help = "A forward step of the machine's clock that this node ignores for now";
    gauge(metrics, "clock_step_held_seconds", help, signed(held));
    if let ClockVerdict::Good { ahead_ms } | ClockVerdict::Off { ahead_ms } = node.clock_verdict() {
        let help = "How far this machine's clock is ahead of its peers'; absent until compared";
        gauge(metrics, "clock_offset_milliseconds", help, ahead_ms);
    }
}

/// Registers the replication mode, and how often and how long replication has degraded.
fn protection(metrics: &mut Registry, edge: &Edge, state: &domain::State, now: UnixMs) {
    let protection = state.header().protection;
    gauge(
        metrics,
        "protection_degraded",
        "1 while replication is degraded to asynchronous",
        i64::from(edge.node().monitor().degraded_since().is_some()),
    );
    metrics.register(
        "protection_degradations",
        "Times that replication degraded to asynchronous",
        ConstCounter::new(protection.degraded_count),
    );
    metrics.register(
        "protection_degraded_seconds",
        "Total time with degraded replication, including the current period",
        ConstCounter::new(Duration::from_millis(protection.degraded_ms_at(now)).as_secs_f64()),
    );
    let mode: Family<ModeLabel, Gauge> = Family::default();
    let name = state.policy().protection.name().to_owned();
    mode.get_or_create(&ModeLabel { mode: name }).set(1);
    metrics.register("protection_mode", "The configured replication mode", mode);
}

/// Registers the witness's mode and faults. Without a witness, there are no faults.
fn witness(metrics: &mut Registry, edge: &Edge, state: &domain::State) {
    let nodes = views::nodes(edge);
    let view = WitnessView::new(edge, state, &nodes);
    let mode: Family<ModeLabel, Gauge> = Family::default();
    let name = view
        .as_ref()
        .map_or("none", |view| view.mode.name())
        .to_owned();
    mode.get_or_create(&ModeLabel { mode: name }).set(1);
    metrics.register("witness_mode", "The witness's mode, or none", mode);
    let is_unusable = view.as_ref().is_some_and(|view| view.record.is_none());
    let help = "1 while this node cannot use the witness";
    gauge(metrics, "witness_unusable", help, i64::from(is_unusable));
    let is_overridden = state.witness().is_some_and(|witness| witness.is_overridden);
    let help = "1 from an override until both the witness and the secondary know of it";
    gauge(
        metrics,
        "witness_overridden",
        help,
        i64::from(is_overridden),
    );
    let automatic = view.filter(|view| view.mode == WitnessMode::Automatic);
    let obstacle = automatic.and_then(|view| view.obstacle());
    let is_off = obstacle.is_some_and(|found| !found.is_planned() && found != Obstacle::Unknown);
    let help = "1 while automatic mode would not promote, except around a drill or switchover";
    gauge(metrics, "automatic_promotion_off", help, i64::from(is_off));
    let is_promoted = awaits_reinstatement(state);
    let help = "1 from an automatic promotion until the old primary is reinstated";
    gauge(
        metrics,
        "promoted_automatically",
        help,
        i64::from(is_promoted),
    );
}

/// Registers the drill metrics, such as the time since a drill last passed. A cluster with one
/// centre cannot fail over, so it has none.
fn drills(metrics: &mut Registry, edge: &Edge, state: &domain::State, now: UnixMs) {
    let has_secondary = state
        .centres()
        .is_some_and(|centres| centres.secondary.is_some());
    if !has_secondary {
        return;
    }
    let is_running = state.header().shadow.is_some();
    let help = "1 during a shadow drill";
    gauge(metrics, "shadow_drill_running", help, i64::from(is_running));
    let interval_ms = state.policy().drill_interval_ms.unwrap_or(0);
    let help = "The policy's longest time between two passed drills; 0 if it sets none";
    gauge(
        metrics,
        "drill_interval_seconds",
        help,
        signed(interval_ms / 1_000),
    );
    let last = drill::last_failover_pass(state);
    let help = "1 if a drill has passed";
    gauge(metrics, "drill_passed", help, i64::from(last.is_some()));
    if let Some(since) = last.or_else(|| edge.node().audit().backups().began) {
        let help = "Time since the last passed drill, or without one, since the first audit record";
        gauge(
            metrics,
            "drill_age_seconds",
            help,
            signed(now.since(since) / 1_000),
        );
    }
}

/// Registers the metrics of restore drills, if the policy requires them.
fn restore_drills(metrics: &mut Registry, edge: &Edge, state: &domain::State, now: UnixMs) {
    let Some(interval_ms) = state.policy().restore_drill_interval_ms else {
        return;
    };
    let help = "The policy's longest time between two passed restore drills";
    let interval = signed(interval_ms / 1_000);
    gauge(metrics, "restore_drill_interval_seconds", help, interval);
    let last = drill::last_restore_pass(state);
    if let Some(since) = last.or_else(|| edge.node().audit().backups().began) {
        let help = "Time since the last passed restore drill, or else since the first audit record";
        let age = signed(now.since(since) / 1_000);
        gauge(metrics, "restore_drill_age_seconds", help, age);
    }
}

fn backups(metrics: &mut Registry, edge: &Edge, state: &domain::State, now: UnixMs) {
    let verified = state.header().verified_backup.filter(|at| *at <= now);
    let help = "1 if a backup of this cluster has been verified";
    gauge(
        metrics,
        "backup_verified",
        help,
        i64::from(verified.is_some()),
    );
    let newest = verified.or_else(|| domain::topology::shape::restored_backup_time(state));
    if let Some(since) = newest.or_else(|| edge.node().audit().backups().began) {
        let help = "The age of the newest verified backup, or else of the restored one or the first audit record";
        gauge(
            metrics,
            "verified_backup_age_seconds",
            help,
            signed(now.since(since) / 1_000),
        );
    }
}

/// Registers when the next smartcard revocation list is due, and when card logins will fail without
/// it. Does nothing if there is no list.
fn revocation_lists(metrics: &mut Registry, edge: &Edge) {
    let state = edge.router().serving_line().state();
    let (anchors, now) = (edge.parts().anchors.get(), edge.now(&state));
    let mut lists: Vec<_> = state
        .revocations()
        .filter(|list| anchors.trusts(list) && !list.is_superseded(&state, now))
        .collect();
    lists.sort_by_key(|list| list.next_update);
    let Some(list) = lists.first() else { return };
    let help = "When the next update of a revocation list is due, in Unix time";
    let due = signed(list.next_update.0 / 1_000);
    gauge(metrics, "revocation_list_due_seconds", help, due);
    let help = "When cards are refused for want of that update, in Unix time";
    let all = domain::auth::revocation::ListSet::stored(&state);
    let mut end = domain::UnixMs(u64::MAX);
    for list in &lists {
        if list.usable_until(state.policy()) < end {
            end = end.min(all.covered_until(list, state.policy(), now));
        }
    }
    let expiry = signed(end.0 / 1_000);
    gauge(metrics, "revocation_list_expiry_seconds", help, expiry);
}

fn logouts(metrics: &mut Registry, edge: &Edge) {
    let queued: Family<[(&'static str, String); 1], Gauge> = Family::default();
    let mut wait_ms = 0;
    for (client, backlog) in backlogs(edge) {
        let label = [("client", client.to_string())];
        queued.get_or_create(&label).set(signed(backlog.count));
        // Create the counters at zero, so that an alert on their increase sees the first event.
        edge.logout_stats().count(&client, 0, 0);
        wait_ms = backlog.wait_ms.max(wait_ms);
    }
    let help = "Back-channel logouts that await delivery";
    metrics.register("backchannel_logouts_queued", help, queued);
    let help = "How long the oldest undelivered back-channel logout has waited";
    let wait = signed(wait_ms / 1_000);
    gauge(metrics, "backchannel_logout_wait_seconds", help, wait);
    edge.logout_stats().register(metrics);
}

/// A per-line metric: its name, its help text, and a function that computes its value.
type LineMetric = (&'static str, &'static str, fn(&Edge, &Line) -> u64);

fn lines(metrics: &mut Registry, edge: &Edge) {
    let all: [LineMetric; 8] = [
        ("line_running", "1 while the line runs here", |_, line| {
            u64::from(crate::edge::fault(line).is_none() && line.running().is_ok())
        }),
        ("line_leader", "1 if this node leads the line", |_, line| {
            u64::from(line.is_leader())
        }),
        (
            "line_has_leader",
            "1 if this node reaches a leader of the line, or leads it with a quorum",
            |edge, line| u64::from(edge.router().has_leader(line)),
        ),
        ("line_term", "The Raft term", |_, line| line.term()),
        ("line_applied_index", "The last entry applied", |_, line| {
            let applied = *line.applied().borrow();
            applied.map_or(0, |at| at.index)
        }),
        ("line_last_index", "The last entry in the log", |_, line| {
            line.last_log_index().unwrap_or(0)
        }),
        (
            "line_stalled",
            "1 while this node is behind and makes no progress",
            |edge, line| {
                let lag = edge.progress().lag(edge.node().id(), line);
                u64::from(lag.is_some_and(|lag| lag.is_stalled()))
            },
        ),
        (
            "line_clock_ahead_seconds",
            "How far the line's clock is ahead of this node's; 0 unless logins are affected",
            |edge, line| {
                let ahead_ms = edge.node().line_clock_ahead_ms(line);
                ahead_ms.unwrap_or(0).div_ceil(1_000)
            },
        ),
    ];
    let node = edge.node();
    for (name, help, value) in all {
        let family: Family<LineLabel, Gauge> = Family::default();
        // Skip the branch of a shadow drill, which runs beside production. Its faults must not
        // trigger production alerts.
        for line in std::iter::once(node.main()).chain(edge.router().pausing_branch()) {
            let label = match line.reference().line {
                LineId::Main => "main".to_owned(),
                LineId::Branch { session, .. } => session.to_string(),
            };
            let gauge = family.get_or_create(&LineLabel { line: label });
            gauge.set(signed(value(edge, &line)));
        }
        metrics.register(name, help, family);
    }
}

fn peers(metrics: &mut Registry, edge: &Edge) {
    let node = edge.node();
    let last_contact: Family<NodeLabel, Gauge> = Family::default();
    let (statuses, mut offsets_ms) = (node.monitor().statuses(), Vec::new());
    for peer in node.peers().others() {
        if let Some((ago, report)) = statuses.latest(peer.node) {
            if ago <= STATUS_AGE_MAX {
                let age = ago + statuses.round_trip(peer.node).unwrap_or_default() / 2;
                let age_ms = u64::try_from(age.as_millis()).unwrap_or(u64::MAX);
                let theirs = report.clock_base_ms.saturating_add(age_ms);
                offsets_ms.push(node.base_time().0.abs_diff(theirs));
            }
            let ago_ms = i64::try_from(ago.as_millis()).unwrap_or(i64::MAX);
            let label = NodeLabel { node: peer.node.0 };
            last_contact.get_or_create(&label).set(ago_ms);
        }
    }
    let help = "Time since the last contact with a peer; absent before the first contact";
    metrics.register("peer_heard_milliseconds", help, last_contact);
    // If two centres of equal size drift apart, each node's own verdict sides with its centre, and
    // `clock_offset_milliseconds` stays near zero.
    offsets_ms.sort_unstable();
    if let Some(median) = offsets_ms.get(offsets_ms.len().saturating_sub(1) / 2) {
        let help = "The clocks of most reachable peers are at least this far from this machine's";
        gauge(
            metrics,
            "clock_distance_milliseconds",
            help,
            signed(*median),
        );
    }
}

fn machine(metrics: &mut Registry, edge: &Edge) {
    let facts = edge.node().monitor().facts();
    if let Some(room) = facts.disk {
        for (name, help, value) in [
            (
                "disk_free_bytes",
                "Free space on the data disk",
                room.free_bytes,
            ),
            (
                "disk_total_bytes",
                "Size of the data disk",
                room.total_bytes,
            ),
            (
                "disk_growth_bytes_per_day",
                "Growth of the used space over up to a week; 0 in the first hours after a start",
                room.growth_bytes_per_day.unwrap_or(0),
            ),
        ] {
            gauge(metrics, name, help, signed(value));
        }
    }
    let expiries: Family<CertificateLabel, Gauge> = Family::default();
    for (name, not_after) in certificates::earliest(&facts.certificates) {
        let label = CertificateLabel {
            certificate: name.to_owned(),
        };
        expiries
            .get_or_create(&label)
            .set(signed(not_after.0 / 1_000));
    }
    let help = "When the earliest certificate of a file expires, in Unix time";
    metrics.register("certificate_expiry_seconds", help, expiries);
    certificate_deadlines(metrics, &facts.certificates);
}

/// Each certificate of a file counts: a short-lived leaf must not hide its issuer's expiry.
fn certificate_deadlines(metrics: &mut Registry, all: &[CertificateExpiry]) {
    let [warnings, errors]: [Family<CertificateLabel, Gauge>; 2] = Default::default();
    for one in all {
        let label = CertificateLabel {
            certificate: one.name.clone(),
        };
        let deadlines = rules::CertificateDeadlines::new(one.not_before, one.not_after);
        for (family, at) in [(&warnings, deadlines.warning), (&errors, deadlines.error)] {
            let earliest = family.get(&label).map_or(i64::MAX, |known| known.get());
            family
                .get_or_create(&label)
                .set(earliest.min(signed(at.0 / 1_000)));
        }
    }
    let help = "When a file's renewal becomes overdue, in Unix time";
    metrics.register("certificate_warning_seconds", help, warnings);
    let help = "When a file's renewal becomes urgent, in Unix time";
    metrics.register("certificate_error_seconds", help, errors);
}
