//! Gathers the facts from which `health::prediction` predicts each single loss.

use domain::CentreName;
use domain::auth::totp;
use domain::schedule::session::{Phase, withdrawn};
use domain::topology::witness::{self, WitnessMode};
use proto::health::Code;
use proto::operator::v1::LossPrediction;

use super::answers::cannot_know;
use super::finding::Findings;
use super::survey::Survey;
use crate::edge::monitor::views::current_branch_plan;
use crate::health::prediction::{
    self, DrillState, LossFacts, SecondaryState, WitnessReach, WitnessState,
};

/// There is no prediction during an outage, or while the roles are changing or unknown.
pub(super) fn predict(survey: &Survey<'_>, findings: &Findings) -> Vec<LossPrediction> {
    let is_unsettled = survey.centres.switch.is_some() || findings.has(Code::ServiceDown);
    if cannot_know(survey).is_some() || is_unsettled || !survey.has_leader() {
        return Vec::new();
    }
    let (witness, reach) = witness_state(survey);
    let secondary_state = match survey.secondary() {
        Some(centre) if survey.reaches(centre) && survey.degraded_since().is_none() => {
            SecondaryState::InSync
        }
        Some(centre) if survey.reaches(centre) => SecondaryState::Behind,
        Some(centre) if survey.is_cut_off(centre) => SecondaryState::CutOff,
        // Only this centre misses it, and no third site can confirm that.
        Some(centre)
            if !survey.members(centre).is_empty() && !survey.has_witness(survey.primary()) =>
        {
            SecondaryState::Unknown
        }
        Some(_) | None => SecondaryState::Missing,
    };
    // A branch in a kept window stops the primary as well, although the main line is not paused for it.
    let pausing = withdrawn::pausing(survey.state, survey.now);
    let in_window = pausing.and_then(|window| survey.state.plan(&window.session.id));
    let branch = current_branch_plan(survey.state).or(in_window);
    let policy = survey.state.policy();
    let seconds = |ms: u64| u32::try_from(ms.div_ceil(1_000)).unwrap_or(u32::MAX);
    prediction::predict(&LossFacts {
        primary: survey.primary().as_str(),
        secondary: survey.secondary().map_or("", CentreName::as_str),
        secondary_state,
        mode: policy.protection,
        witness,
        reach,
        drill: match branch.filter(|plan| plan.phase != Phase::Closed) {
            None => DrillState::None,
            Some(plan) if plan.lease.is_some() => DrillState::Leased,
            Some(_) => DrillState::Unleased,
        },
        ends_lost_drills: witness::unattended_order(survey.state).is_some(),
        operators: survey.operators(),
        code_pause_seconds: seconds(totp::STEP_MS + policy.clock_skew_ms + policy.totp_early_ms),
    })
}

fn witness_state(survey: &Survey<'_>) -> (WitnessState, WitnessReach) {
    let Some(view) = &survey.witness else {
        return (WitnessState::Absent, WitnessReach::Both);
    };
    let leader = survey.edge.node().main().leader();
    let mut nodes = survey.views.iter();
    let primary_lacks = nodes.any(|node| Some(node.id) == leader && node.lacks_witness());
    let secondary_has = survey
        .secondary()
        .is_some_and(|centre| survey.has_witness(centre));
    let reach = match (primary_lacks, secondary_has) {
        (true, false) => return (WitnessState::Unusable, WitnessReach::Both),
        (true, true) => WitnessReach::SecondaryOnly,
        (false, false) => WitnessReach::PrimaryOnly,
        (false, true) => WitnessReach::Both,
    };
    let state = if view.current_record().is_none() && primary_lacks {
        WitnessState::Unknown
    } else if view.mode == WitnessMode::Automatic && view.obstacle().is_none() {
        WitnessState::PromotesSecondary
    } else if view.would_grant() {
        WitnessState::GrantsPromotion
    } else {
        WitnessState::GrantsDegrade
    };
    (state, reach)
}
