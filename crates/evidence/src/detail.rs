//! Answers the verifier's questions about one audit record, from its typed facts.

use domain::access::approval::is_executed_as;
use domain::audit::{Facts, Kind, Row, Verdict};
use domain::schedule::session::shadow;
use domain::topology::promotion::Loss;
use domain::topology::witness::{Claim, Settings};
use domain::{CentreName, SessionId};

/// The centre that a promotion or a completed switchover made the primary.
pub(crate) fn new_primary(row: &Row) -> String {
    match row.read_facts() {
        Some(Facts::Switchover { primary } | Facts::Promotion { primary, .. }) => primary,
        Some(_) | None => String::new(),
    }
}

/// The witness's grant, if the record is a promotion that had one.
pub(crate) fn witness_claim(row: &Row) -> Option<&Claim> {
    let Facts::Promotion { claim, .. } = row.facts.as_deref()? else {
        return None;
    };
    claim.as_deref().filter(|_| row.kind == Kind::Promoted)
}

/// The facts of a `NodesChanged` record that follows the promotion `promoted`.
///
/// Without stored facts, a reason can imitate a reinstatement's sentence. Both kinds of record store
/// facts from rules version 5 on, so the sentence counts only if the promotion has none either.
pub(crate) fn node_change_facts(row: &Row, promoted: &Row) -> Option<Facts> {
    let is_genuine = row.facts.is_some() || promoted.facts.is_none();
    row.read_facts().filter(|_| is_genuine)
}

/// The last sign of service before a witnessed promotion, if the record has one.
pub(crate) fn served_until(row: &Row) -> Option<domain::UnixMs> {
    witness_claim(row)?.served_until
}

/// The standing order, if the record is an automatic promotion or reinstatement.
pub(crate) fn standing_order(row: &Row) -> Option<&Settings> {
    if let (Kind::NodesChanged, Facts::Reinstatement { standing_order, .. }) =
        (row.kind, row.facts.as_deref()?)
    {
        return standing_order.as_deref();
    }
    witness_claim(row)?.standing_order.as_ref()
}

/// Whether approvals of the operation named `act` can authorise the record. Those of a witness's
/// settings authorise a promotion only as its standing order.
pub(crate) fn authorises(row: &Row, act: &str) -> bool {
    match standing_order(row) {
        Some(order) => act == order.act().name(),
        None if row.kind == Kind::Promoted => act == "centre.promote",
        None => is_executed_as(row.kind, act),
    }
}

/// Whether a promotion has a grant that lets it start `epoch`. A standing order accepts no loss.
/// Verifies no signature.
pub(crate) fn is_granted(row: &Row, epoch: u64) -> bool {
    let Some(Facts::Promotion {
        primary,
        loss,
        claim: Some(claim),
        ..
    }) = row.facts.as_deref()
    else {
        return false;
    };
    CentreName::parse(primary).is_ok_and(|centre| claim.allows(&centre, epoch))
        && (claim.standing_order.is_none() || *loss == Loss::None)
}

/// The epoch that a promotion ended; `None` for a switchover. A standing order may have been signed
/// in an earlier epoch, so only the grant shows an automatic promotion's.
#[must_use]
pub fn ended_epoch(change: &Row) -> Option<u64> {
    match witness_claim(change).filter(|claim| claim.standing_order.is_some()) {
        Some(claim) => Some(claim.grant.record.tenure.as_ref()?.epoch),
        None => Some(change.approved.as_ref()?.by.first()?.statement.epoch),
    }
}

/// The caller that the record retires, such as `operator/alice`.
pub(crate) fn retired_caller(row: &Row) -> Option<String> {
    let Facts::CallerRetirement { holder } = row.read_facts()? else {
        return None;
    };
    (row.verdict == Verdict::Done).then_some(holder)
}

/// Whether the record is a step of this session.
pub(crate) fn is_step_of(row: &Row, session: &SessionId) -> bool {
    row.subject_session().as_ref() == Some(session)
}

/// Whether the record is a step of a shadow drill.
pub(crate) fn is_shadow_step(row: &Row) -> bool {
    row.subject_session()
        .is_some_and(|id| id.as_str().starts_with(shadow::ID_PREFIX))
}

/// Whether the record was written during the session, or is about it.
#[must_use]
pub fn concerns_session(row: &Row, session: &SessionId) -> bool {
    row.session.as_ref() == Some(session) || is_step_of(row, session)
}

/// Whether a `DrillRecorded` record reports a pass.
pub(crate) fn is_drill_passed(row: &Row) -> bool {
    matches!(
        row.read_facts(),
        Some(Facts::Drill { passed: true, .. } | Facts::RestoreDrill { passed: true, .. })
    )
}

/// Whether a `ProtectionDegraded` record is the result of an override of the witness.
pub(crate) fn is_override(row: &Row) -> bool {
    row.read_facts() == Some(Facts::WitnessOverride {})
}

/// Whether a `SessionAbandoned` record resumed the primary without a fence.
pub(crate) fn accepts_split_brain(row: &Row) -> bool {
    row.read_facts()
        .and_then(Facts::into_session_step)
        .is_some_and(|step| step.accepts_split_brain)
}

/// The centre that a `SwitchStarted` record moves the primary role to.
pub(crate) fn switchover_target(row: &Row) -> Option<CentreName> {
    let Facts::SwitchoverStart { to } = row.read_facts()? else {
        return None;
    };
    Some(to)
}

/// The length of the degraded period that a `ProtectionRecovered` record ends, in whole seconds.
pub(crate) fn degraded_seconds(row: &Row) -> Option<u64> {
    row.read_facts()?.degraded_seconds()
}
