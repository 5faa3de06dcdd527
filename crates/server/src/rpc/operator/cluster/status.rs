//! Builds the status response: the verdict, its reasons and the details.

use domain::directory::account::unused::UnusedRule;
use domain::primitives::id::NodeId;
use domain::schedule::session::{Plan, shadow};
use domain::topology::cluster::Centre;
use domain::topology::protection::Mode;
use domain::topology::shape;
use domain::{CentreName, State, UnixMs};
use proto::operator::v1 as operator;

use super::super::session;
use super::assessment::{self, Survey, is_contested};
use super::{outlook, waiting, witness};
use crate::convert;
use crate::convert::status::Refusal;
use crate::edge::Edge;
use crate::edge::monitor::service::Service;
use crate::edge::monitor::tally;
use crate::edge::monitor::views::{self, NodeView, current_branch_plan};
use crate::edge::request::RpcCall;
use crate::identity::Caller;
use crate::rpc::{approval, audit};

pub(super) async fn status(
    edge: &Edge,
    call: RpcCall<operator::GetStatusRequest>,
) -> Result<operator::GetStatusResponse, Refusal> {
    views::refresh(edge).await;
    let node = edge.node();
    let rollover = rollover(edge, &node.main().state()).await;
    let (state, mut views) = (node.main().state(), views::nodes(edge));
    let mut survey = Survey::new(edge, &state, &mut views, &call.body.responding_nodes);
    // The status must not fail with the record of reads, so it then omits the names.
    let rule = UnusedRule::in_force(&state, survey.now).filter(|_| call.body.name_accounts);
    let spared = rule.map_or(0, |rule| rule.spared().count());
    survey.names_accounts = spared > 0
        && matches!(call.caller, Caller::Operator(_))
        && (edge.reads().record(&call, &state, "spared", spared)).is_ok();
    let known = survey.views;
    let judgement = assessment::judge(&survey, rollover.as_ref());
    let (now, centres, service) = (survey.now, &survey.centres, &survey.service);
    let (superseded, founding) = (survey.superseded.as_ref(), node.founding());
    let serving = service.served().map(|session| session.centre.as_str());
    let zone = &state.calendar().zone;
    Ok(operator::GetStatusResponse {
        verdict: judgement.verdict.into(),
        verdict_before_opening: judgement.verdict_before_opening.into(),
        summary: judgement.summary,
        reasons: judgement.reasons,
        assessment: Some(judgement.assessment),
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
            .map(|member_centre| centre(member_centre, &centres.primary, superseded, serving))
            .collect(),
        nodes: known.iter().map(NodeView::message).collect(),
        lines: known
            .iter()
            .filter(|known| known.id == node.id())
            .flat_map(|own| own.lines.iter().map(views::LineView::message))
            .collect(),
        session: shown_session(edge, &state, service).filter(|_| superseded.is_none()),
        shadow: shadow_drill(edge, &state).filter(|_| superseded.is_none()),
        refused_outside_session_count: edge.router().refused_outside_session(),
        rules_version: state.header().rules_version,
        rollover,
        digests_differ: !survey.differing.is_empty(),
        revocation_fetch_failures: edge.revocation_fetches().failing(),
        uncovered_card_issuers: crate::edge::card::uncovered_issuers(edge),
        protection: protection(edge, &state, now),
        mail: Some(waiting::mail(edge)),
        mail_delivery: Some(edge.parts().outbox.stats().status()),
        pending_acts: approval::pending_acts(edge, &state, now),
        held_count: waiting::held_count(&state),
        removal_checks: judgement.removal_checks,
        sealed_epoch: node
            .failover()
            .standing()
            .releasable()
            .map_or(0, |freeze| freeze.epoch),
        // A node whose main line is obsolete has no current data from which to estimate a
        // promotion's loss.
        promotion: match superseded {
            None => outlook::estimate(
                centres,
                &state,
                known,
                is_contested(node),
                survey.would_grant(),
                survey.degraded_since().is_some(),
            ),
            Some(_) => None,
        },
        promoted_centre: superseded.map_or_else(String::new, ToString::to_string),
        backup: Some(backup(node)),
        witness: (survey.witness.as_ref()).and_then(|view| witness::message(edge, &state, view)),
    })
}

/// Picks the session to show: the open one, or else the one that pauses the main line, or else the
/// one that is due or next.
fn shown_session(edge: &Edge, state: &State, service: &Service) -> Option<operator::Session> {
    let pausing = current_branch_plan(state).map(|plan| &plan.session);
    let shown = service.served().or(pausing).or(service.session())?;
    Some(operator::Session {
        serving: service.served().is_some(),
        ..session::session_message(edge, &shown.id)?
    })
}

/// Describes the current shadow drill, if any. It runs beside production, so it is never shown as
/// serving, even while its branch accepts logins.
fn shadow_drill(edge: &Edge, state: &State) -> Option<operator::Session> {
    Some(operator::Session {
        serving: false,
        ..session::session_message(edge, &shadow::plan(state)?.session.id)?
    })
}

fn backup(node: &consensus::Node) -> operator::BackupStatus {
    let (backups, state) = (node.audit().backups(), node.main().state());
    operator::BackupStatus {
        last_time: state
            .header()
            .last_backup
            .or(backups.last)
            .map(convert::time),
        verified_time: state.header().verified_backup.map(convert::time),
        // A restored cluster's data is as old as the backup that it came from.
        line_time: (shape::restored_backup_time(&state).or(backups.began)).map(convert::time),
    }
}

async fn rollover(edge: &Edge, state: &State) -> Option<operator::RolloverStatus> {
    let plan = current_branch_plan(state)?;
    let id = &plan.session.id;
    let counts = match audit::branch(edge, state, id) {
        Some(line) => tally::count(edge, &line, &voters(edge, plan)).await,
        None => None,
    };
    // When the primary's next session follows at once, the lead time falls inside this session.
    let closes = plan.closed_at.unwrap_or(plan.session.closes);
    let due = consensus::cluster::session::reconcile::rollover_due(plan, state);
    Some(operator::RolloverStatus {
        session: id.to_string(),
        due_time: due.map(|due| convert::time(due.max(closes))),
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
        degraded_time: edge.node().monitor().degraded_since().map(convert::time),
        degraded_count: protection.degraded_count,
        degraded_ms: protection.degraded_ms_at(now),
        unconfirmed_count: main
            .persisted_by_secondary()
            .map(|persisted| last.saturating_sub(persisted)),
    })
}

/// Builds a centre's status. If `promoted` is set, that centre is shown as the primary, because the
/// roles in this node's state date from before the promotion.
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
