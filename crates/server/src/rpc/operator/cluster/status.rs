//! Builds the status response: the verdict, its reasons and the details.

use domain::primitives::id::NodeId;
use domain::schedule::session::Plan;
use domain::topology::cluster::Centre;
use domain::topology::protection::Mode;
use domain::{CentreName, State, UnixMs};
use proto::operator::v1 as operator;
use proto::operator::v1::Verdict;

use super::super::session;
use super::current::{self, CurrentSession, SessionState};
use super::reasons::{self, is_contested};
use super::{outlook, waiting};
use crate::convert;
use crate::convert::status::Refusal;
use crate::edge::Edge;
use crate::edge::monitor::tally;
use crate::edge::monitor::views::{self, NodeView, current_branch_plan, digest_mismatches};
use crate::edge::request::RpcCall;
use crate::rpc::audit;

pub(super) async fn status(
    edge: &Edge,
    _call: RpcCall<operator::GetStatusRequest>,
) -> Result<operator::GetStatusResponse, Refusal> {
    views::refresh(edge).await;
    let node = edge.node();
    let state = node.main().state();
    let now = edge.now(&state);
    let founding = node.founding();
    let known = views::nodes(edge);
    let differing = digest_mismatches(edge, &known);
    let current = CurrentSession::find(edge, &state, &known);
    let superseded = edge.router().superseded();
    let rollover = rollover(edge, &state).await;
    let reasons = reasons::all(edge, &state, &known, &differing);
    let verdict = reasons.first().map_or(Verdict::Ok, |(verdict, _)| *verdict);
    let serving = current
        .as_ref()
        .filter(|session| session.open == SessionState::Served)
        .map(|session| session.centre.as_str());
    let centres = node.centres();
    let zone = &state.calendar().zone;
    Ok(operator::GetStatusResponse {
        verdict: verdict.into(),
        summary: current::summary(&state, current.as_ref(), superseded.as_ref(), verdict),
        reasons: reasons
            .into_iter()
            .map(|(_, text)| zone.localise(&text))
            .collect(),
        time_zone: zone.name().to_owned(),
        cluster: node.cluster().to_string(),
        node_id: node.id().0,
        node_centre: node
            .centre()
            .map(|centre| centre.name.to_string())
            .unwrap_or_default(),
        clock_time: Some(convert::time(now)),
        simulated_clock: founding.simulated_clock,
        business_day: state
            .calendar()
            .business_day(state.header().business_day, now)
            .map(|day| day.to_string())
            .unwrap_or_default(),
        centres: centres
            .all()
            .map(|member_centre| {
                centre(
                    member_centre,
                    &centres.primary,
                    superseded.as_ref(),
                    serving,
                )
            })
            .collect(),
        nodes: known.iter().map(NodeView::message).collect(),
        lines: known
            .iter()
            .filter(|known| known.id == node.id())
            .flat_map(|own| own.lines.iter().map(views::LineView::message))
            .collect(),
        // A node that was stopped by a promotion does not know which session is open.
        session: current
            .as_ref()
            .filter(|_| superseded.is_none())
            .and_then(|current| {
                let mut session = session::session_message(edge, &current.id)?;
                session.serving &= current.open == SessionState::Served;
                Some(session)
            }),
        refused_outside_session_count: edge.router().refused_outside_session(),
        rules_version: state.header().rules_version,
        rollover,
        digests_differ: !differing.is_empty(),
        protection: protection(edge, &state, now),
        mail: Some(waiting::mail(edge)),
        mail_delivery: Some(edge.parts().outbox.stats().status()),
        pending_acts: waiting::pending_acts(edge, &state, now),
        held_count: waiting::held_count(&state),
        sealed_epoch: node
            .failover()
            .standing()
            .releasable()
            .map_or(0, |seal| seal.epoch),
        // After a promotion, this node's stopped line has no current data for an outlook.
        promotion: match &superseded {
            None => outlook::estimate(&centres, &state, &known, is_contested(node)),
            Some(_) => None,
        },
        promoted_centre: superseded.map_or_else(String::new, |centre| centre.to_string()),
        backup: Some(backup(node)),
    })
}

fn backup(node: &consensus::Node) -> operator::BackupStatus {
    let backups = node.audit().backups();
    operator::BackupStatus {
        last_time: backups.last.map(convert::time),
        line_time: backups.began.map(convert::time),
    }
}

async fn rollover(edge: &Edge, state: &State) -> Option<operator::RolloverStatus> {
    let plan = current_branch_plan(state)?;
    let id = &plan.session.id;
    let counts = match audit::branch(edge, state, id) {
        Some(line) => tally::count(edge, &line, &voters(edge, plan)).await,
        None => None,
    };
    Some(operator::RolloverStatus {
        session: id.to_string(),
        due_time: consensus::cluster::session::reconcile::rollover_due(plan, state)
            .map(convert::time),
        forgotten_count: counts.map(|counts| counts.changes),
        forgotten_account_count: counts.map(|counts| counts.accounts),
        must_repeat_count: counts.map(|counts| counts.repeats),
    })
}

fn voters(edge: &Edge, plan: &Plan) -> Vec<NodeId> {
    let state = edge.node().main().state();
    state.nodes_of(&plan.session.centre).collect()
}

fn protection(edge: &Edge, state: &State, now: UnixMs) -> Option<operator::ProtectionStatus> {
    state.secondary_nodes().next()?;
    let main = edge.node().main();
    let protection = state.header().protection;
    let mode = match state.policy().protection {
        Mode::Async => operator::ProtectionMode::Async,
        Mode::Sync => operator::ProtectionMode::Sync,
        Mode::Strict => operator::ProtectionMode::Strict,
    };
    let last = main.last_log_index().unwrap_or(0);
    Some(operator::ProtectionStatus {
        mode: mode.into(),
        degraded_time: protection.degraded_since.map(convert::time),
        degraded_count: protection.degraded_count,
        degraded_ms: protection.degraded_ms_at(now),
        unconfirmed_count: main
            .persisted_by_secondary()
            .map(|persisted| last.saturating_sub(persisted)),
    })
}

/// `promoted` overrides the roles in this node's state, which predates the promotion.
fn centre(
    centre: &Centre,
    primary: &Centre,
    promoted: Option<&CentreName>,
    serving: Option<&str>,
) -> operator::CentreStatus {
    let role = match promoted {
        Some(promoted) if *promoted == centre.name => operator::CentreRole::Primary,
        Some(_) => operator::CentreRole::Unspecified,
        None if centre.name == primary.name => operator::CentreRole::Primary,
        None => operator::CentreRole::Secondary,
    };
    operator::CentreStatus {
        centre: centre.name.to_string(),
        role: role.into(),
        serving: serving == Some(centre.name.as_str()),
    }
}
