//! Returns the typed facts of an audit record.
//!
//! Records from before rules version 5 have only English `detail` text. That text is part of the
//! record's hash and so never changes. No other module parses it.

use domain::access::approval::is_executed_as;
use domain::audit::{Facts, Kind, Row, Verdict};
use domain::schedule::session::shadow;
use domain::topology::cluster::KeyPin;
use domain::topology::promotion::Loss;
use domain::topology::witness::{Claim, Settings};
use domain::{CentreName, Digest, SessionId};

pub(crate) fn facts(row: &Row) -> Option<Facts> {
    match &row.facts {
        Some(facts) => Some(Facts::clone(facts)),
        None => parse_released(row.kind, row.detail.as_deref()?),
    }
}

/// The centre that a promotion or a completed switchover made the primary.
pub(crate) fn new_primary(row: &Row) -> String {
    match facts(row) {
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

/// The caller that the record retires, such as `operator/alice`. Its detail starts with that name.
pub(crate) fn retired_caller(row: &Row) -> Option<&str> {
    let is_retirement = row.kind == Kind::CallerRetired && row.verdict == Verdict::Done;
    let detail = row.detail.as_deref().filter(|_| is_retirement)?;
    Some(detail.split_once(": ")?.0)
}

/// The session that a session command's record is about. Its detail starts with the id.
fn session_named(row: &Row) -> &str {
    let detail = row.detail.as_deref().unwrap_or_default();
    detail.split(':').next().unwrap_or_default()
}

/// Whether the record is a step of this session.
pub(crate) fn is_step_of(row: &Row, session: &SessionId) -> bool {
    session_named(row) == session.as_str()
}

/// Whether the record is a step of a shadow drill.
pub(crate) fn is_shadow_step(row: &Row) -> bool {
    session_named(row).starts_with(shadow::ID_PREFIX)
}

/// The session that the record approves, opens, ends or reports on. The main line writes most such
/// records while no session is open, so their `session` field is empty.
#[allow(
    clippy::wildcard_enum_match_arm,
    reason = "no other kind's detail names a session"
)]
pub(crate) fn subject_session(row: &Row) -> Option<&str> {
    let detail = row.detail.as_deref()?;
    let mut words = detail.split([':', ' ']);
    match row.kind {
        Kind::SessionOpened
        | Kind::SessionConfirmed
        | Kind::SessionAdopted
        | Kind::BranchStarted
        | Kind::SessionStarted
        | Kind::SessionClosed
        | Kind::RolledOver
        | Kind::SessionAbandoned
        | Kind::SessionMissed
        | Kind::ShadowCancelled
        | Kind::ResumeDeferred
        | Kind::LeaseEnded
        | Kind::PrimaryOffAnnounced
        | Kind::HoldsAnswered => words.next(),
        // The detail of a session's approval is its id alone.
        Kind::ActApproved => words.next().filter(|id| *id == detail),
        Kind::DrillRecorded => words.nth(1).filter(|id| *id != "-"),
        _ => None,
    }
}

/// Whether the record was written during the session, or is about it.
#[must_use]
pub fn concerns_session(row: &Row, session: &SessionId) -> bool {
    row.session.as_ref() == Some(session) || subject_session(row) == Some(session.as_str())
}

/// Whether a `DrillRecorded` record reports a pass.
pub(crate) fn is_drill_passed(row: &Row) -> bool {
    let detail = row.detail.as_deref().unwrap_or_default();
    between(detail, ": ", ",") == Some("PASS")
}

/// Whether a `ProtectionDegraded` record is the result of an override of the witness.
pub(crate) fn is_override(row: &Row) -> bool {
    row.detail.as_deref() == Some("operators overrode the witness")
}

/// Whether a `SessionAbandoned` record resumed the primary without a fence.
pub(crate) fn accepts_split_brain(row: &Row) -> bool {
    let detail = row.detail.as_deref().unwrap_or_default();
    detail.split(": ").nth(1) == Some("split brain accepted")
}

/// The centre that a `SwitchStarted` record moves the primary role to.
pub(crate) fn switchover_target(row: &Row) -> Option<&str> {
    between(row.detail.as_deref()?, "to ", ":")
}

/// The centre and the change of a `NodesChanged` record, without the operators' reason.
pub(crate) fn node_change(row: &Row) -> Option<(&str, &str)> {
    let mut parts = row.detail.as_deref()?.split(": ");
    parts.next().zip(parts.next())
}

/// The length of the degraded period that a `ProtectionRecovered` record ends, in whole seconds.
pub(crate) fn degraded_seconds(row: &Row) -> Option<u64> {
    between(row.detail.as_deref()?, "after ", " s")?
        .parse()
        .ok()
}

#[allow(
    clippy::wildcard_enum_match_arm,
    reason = "the released kinds are fixed"
)]
fn parse_released(kind: Kind, text: &str) -> Option<Facts> {
    let primary = || text.split(' ').next().map(str::to_owned);
    Some(match kind {
        Kind::SwitchDone => Facts::Switchover {
            primary: primary()?,
        },
        Kind::Promoted => {
            let loss = text.split("; ").nth(1).unwrap_or_default();
            let at_most = || between(loss, "at most ", " ")?.parse().ok();
            Facts::Promotion {
                primary: primary()?,
                loss: match loss {
                    "loss accepted: 0" => Loss::None,
                    _ => at_most().map_or(Loss::Unknown, Loss::AtMost),
                },
                disruption: None,
                claim: None,
            }
        }
        Kind::NodesChanged => {
            let (_, tail) = text.rsplit_once("; dropped, and kept apart: ")?;
            let (before_count, _) = tail.split_once(" audit records ")?;
            Facts::Reinstatement {
                standing_order: None,
                epoch: between(tail, "epoch ", ",")?.parse().ok()?,
                records: before_count.rsplit(' ').next()?.parse().ok()?,
                head: between(tail, " head ", ",")?.parse().ok()?,
                complete: !tail.contains("and not what"),
            }
        }
        Kind::ChangeRequested | Kind::ChangeApproved => Facts::ChangeRequest {
            id: between(text, " (", "): ")?.to_owned(),
        },
        Kind::CallerRegistered => {
            let (holder, rest) = text.split_once(", key ")?;
            let key = rest.split(':').next()?.parse().ok();
            Facts::Registration {
                holder: holder.to_owned(),
                key: key.map(|Digest(key)| KeyPin(key)),
            }
        }
        _ => return None,
    })
}

fn between<'t>(text: &'t str, start: &str, end: &str) -> Option<&'t str> {
    Some(text.split_once(start)?.1.split_once(end)?.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn released_texts_give_the_same_facts_as_typed_records() {
        let head = Digest([7; 32]);
        let tail = format!(
            "east: add 1001 at a:1: back; dropped, and kept apart: epoch 1, entries to 2-1-9, 3 \
             audit records from 40 on, head {head}, of node 1"
        );
        let reinstatement = |complete| Facts::Reinstatement {
            standing_order: None,
            epoch: 1,
            records: 3,
            head,
            complete,
        };
        let partial = format!("{tail}, and not what node 2, 3 had");
        for (text, complete) in [(&tail, true), (&partial, false)] {
            let found = parse_released(Kind::NodesChanged, text);
            assert_eq!(found, Some(reinstatement(complete)));
        }
        for loss in [Loss::None, Loss::AtMost(12), Loss::Unknown] {
            let text =
                format!("west in epoch 2; loss accepted: {loss}; signed by a, b: at most 1 ");
            let primary = "west".to_owned();
            let found = parse_released(Kind::Promoted, &text);
            let expected = Facts::Promotion {
                primary,
                loss,
                disruption: None,
                claim: None,
            };
            assert_eq!(found, Some(expected));
        }
    }
}
