//! The only module that parses the English `detail` of an audit record.
//!
//! A record from before rules version 8 has some of its facts only in that sentence, and one from
//! before version 9 its reason and its callers. The sentence is hashed, so it never changes, and
//! neither may what is read from it. Programs call [`Row::read_facts`] and the methods beside it,
//! which come here only for such a record. Never add a sentence for a program to read: add a variant
//! to [`Facts`].

use std::fmt;

use serde::Deserialize;
use serde::de::value::{Error, StrDeserializer};

use super::help_desk::Cause;
use super::{Facts, Kind, NodeChange, OlderRow, RepeatReason, Row, SessionStep, Verdict};
use crate::primitives::digest::Digest;
use crate::primitives::id::NodeId;
use crate::removal::{AccessTarget, REPEATED};
use crate::topology::cluster::KeyPin;
use crate::topology::promotion::Loss;

/// The kinds whose whole detail is the reason that a person gave.
const REASON_ONLY: [Kind; 18] = [
    Kind::LeavingDateSet,
    Kind::AccountCreated,
    Kind::AccountSuspended,
    Kind::AccountReportedStolen,
    Kind::AccountResumed,
    Kind::AccountUnlocked,
    Kind::AccountDeleted,
    Kind::EmailSet,
    Kind::CardRegistered,
    Kind::CardRevoked,
    Kind::OtpRevoked,
    Kind::AuthenticatorRemoved,
    Kind::PasswordReset,
    Kind::ChannelReset,
    Kind::TokensEnded,
    Kind::ParticipantSuspended,
    Kind::ParticipantResumed,
    Kind::ParticipantDeleted,
];
/// The kinds whose detail has the reason after its first colon.
const DESCRIBED: [Kind; 12] = [
    Kind::ChangeRequested,
    Kind::ChangeApproved,
    Kind::ChangeRejected,
    Kind::ChangeWithdrawn,
    Kind::ActReviewed,
    Kind::ActUnreviewed,
    Kind::RoleGranted,
    Kind::RoleRemoved,
    Kind::MethodsSet,
    Kind::MigrationProposed,
    Kind::RemindersSent,
    Kind::ActApproved,
];
/// The kinds whose detail starts with the id of a session, or of another dropped history.
const SESSION_STEPS: [Kind; 14] = [
    Kind::SessionOpened,
    Kind::SessionConfirmed,
    Kind::SessionAdopted,
    Kind::BranchStarted,
    Kind::SessionStarted,
    Kind::SessionClosed,
    Kind::RolledOver,
    Kind::SessionAbandoned,
    Kind::SessionMissed,
    Kind::ShadowCancelled,
    Kind::ResumeDeferred,
    Kind::LeaseEnded,
    Kind::PrimaryOffAnnounced,
    Kind::HoldsAnswered,
];

/// Returns the whole sentence, for people to read. It is empty if the record has none.
#[must_use]
pub fn quote(row: &Row) -> impl fmt::Display {
    text(row)
}

/// Returns the reason that was given.
pub(super) fn reason(OlderRow(row): OlderRow<'_>) -> Option<&str> {
    change_reason(row).or_else(|| operation_reason(row))
}

/// Returns the reason that a person gave for an event about a participant or its accounts.
fn change_reason(row: &Row) -> Option<&str> {
    row.participant.as_ref()?;
    let text = row.detail.as_deref()?;
    // A method that a change request switched on has only the request's reason, and no `method`.
    let is_enabled = row.kind == Kind::MethodsSet && row.account.is_some() && row.method.is_none();
    if REASON_ONLY.contains(&row.kind) || is_enabled {
        return Some(text);
    }
    let (_, reason) = text.split_once(": ")?;
    if row.kind == Kind::ActUnreviewed {
        return Some(reason.rsplit_once("; ")?.0);
    }
    DESCRIBED.contains(&row.kind).then_some(reason)
}

/// Returns the reason that operators gave for a promotion, a switchover or another operation on the
/// cluster.
#[allow(
    clippy::wildcard_enum_match_arm,
    reason = "other operations have no reason"
)]
fn operation_reason(row: &Row) -> Option<&str> {
    let text = row.detail.as_deref()?;
    let after = |mark: &str| Some(text.split_once(mark)?.1.split_once(": ")?.1);
    let reason = match row.kind {
        Kind::Promoted => before_last(after("; signed by ")?, "; entries of the timetable "),
        Kind::NodesChanged => before_last(after(": ")?, "; dropped, and kept apart: "),
        Kind::SessionAdopted => before_last(after("; ordered by ")?, "; boundary "),
        Kind::Restored => after(", digests account ")?,
        Kind::WitnessChanged => after(": ")?,
        Kind::SwitchStarted | Kind::ShadowCancelled => text.split_once(": ")?.1,
        Kind::SessionAbandoned => {
            let (_, rest) = text.split_once(": ")?;
            let fences = ["the secondary was fenced: ", "split brain accepted: "];
            let reason = fences.iter().find_map(|fence| rest.strip_prefix(fence));
            reason.unwrap_or(rest)
        }
        _ => return None,
    };
    Some(reason)
}

/// Returns the callers in whose name a node wrote the record, if it is of such a kind.
pub(super) fn callers(OlderRow(row): OlderRow<'_>) -> Option<Vec<String>> {
    let names = |mark| {
        between(text(row), mark, ": ")
            .unwrap_or_default()
            .split(", ")
    };
    if row.kind == Kind::Promoted {
        let signers = names("; signed by ").filter(|name| !name.is_empty());
        Some(signers.map(|name| format!("operator/{name}")).collect())
    } else if row.kind == Kind::SessionAdopted {
        let callers = names("; ordered by ").filter(|name| !name.is_empty());
        Some(callers.map(str::to_owned).collect())
    } else {
        None
    }
}

fn before_last<'a>(text: &'a str, mark: &str) -> &'a str {
    text.rsplit_once(mark).map_or(text, |(before, _)| before)
}

/// Returns the sentence of an approval of the operation `act`, without that name at its start.
pub(super) fn approval_text<'a>(OlderRow(row): OlderRow<'a>, act: &str) -> Option<&'a str> {
    let text = row.detail.as_deref()?;
    Some(text.strip_prefix(&format!("{act}: ")).unwrap_or(text))
}

/// Returns the sentence of a `NodesChanged` record without the operators' reason.
pub(super) fn node_change_text(OlderRow(row): OlderRow<'_>) -> String {
    let (centre, change) = centre_and_change(text(row)).unwrap_or_default();
    format!("{centre}: {change}")
}

/// Whether the detail of a drill that did not pass says that nothing was tested. Use it only if the
/// result does not state that: before release 0.6.0, no runner or node did.
#[must_use]
pub fn says_not_tested(detail: &str) -> bool {
    detail.starts_with("not tested")
}

/// Returns the caller, application or grant of a removal from before rules version 6.
#[allow(
    clippy::wildcard_enum_match_arm,
    reason = "other removals name their target in the record's fields"
)]
pub(crate) fn removal_target(
    OlderRow(row): OlderRow<'_>,
    reason: RepeatReason,
) -> Option<AccessTarget> {
    let name = |prefix| {
        text(row)
            .strip_prefix(prefix)?
            .split([':', ';', ','])
            .next()
    };
    Some(match reason {
        RepeatReason::CallerRetirement | RepeatReason::CallerReplacement => {
            AccessTarget::Caller(name("")?.parse().ok()?)
        }
        RepeatReason::ClientRetirement => AccessTarget::Application(name("")?.parse().ok()?),
        RepeatReason::ApplicationRestriction => {
            AccessTarget::Application(name("application ")?.parse().ok()?)
        }
        RepeatReason::GrantWithdrawal => AccessTarget::Grant(name("grant ")?.parse().ok()?),
        _ => return None,
    })
}

/// Whether an `ApplicationRegistered` record from before rules version 6 replaced the secret.
pub(crate) fn has_new_secret(OlderRow(row): OlderRow<'_>) -> bool {
    text(row).ends_with("; new secret")
}

/// Splits one of the `known` causes off the end of a detail, where rules version 7 stores it after
/// its label.
pub(super) fn split_cause<'a>(
    OlderRow(row): OlderRow<'_>,
    detail: &'a str,
    label: &str,
    mut known: impl Iterator<Item = Cause>,
) -> Option<(Option<&'a str>, Cause)> {
    // A reason can end in any words.
    if REASON_ONLY.contains(&row.kind) || DESCRIBED.contains(&row.kind) {
        return None;
    }
    let (before, name) = detail.rsplit_once(label)?;
    let exact = known.find(|one| one.name() == name)?;
    Some((before.strip_suffix("; "), exact))
}

/// Adds what rules version 8 records to the `facts` of an earlier version.
pub(super) fn complete(mut facts: Facts, OlderRow(row): OlderRow<'_>) -> Facts {
    let text = text(row);
    if let Facts::Disruption(entry) = &mut facts {
        entry.session = entry.session.take().or_else(|| session_step(row));
    } else if let Facts::WitnessRecord(used) = &mut facts {
        used.degraded_s = used.degraded_s.or_else(|| degraded_seconds(row));
    } else if let Facts::Reinstatement { nodes, .. } = &mut facts {
        *nodes = nodes.take().or_else(|| node_change(text).map(Box::new));
    } else if let Facts::Authenticator { refusal, .. } = &mut facts {
        *refusal = refusal.take().or_else(|| refusal_code(row));
    } else if let Facts::ChangeRequest { change, role, .. } = &mut facts
        && change.is_none()
        && let Some(Facts::ChangeRequest {
            change: parsed_change,
            role: parsed_role,
            ..
        }) = change_request(text)
    {
        (*change, *role) = (parsed_change, parsed_role);
    }
    facts
}

/// Derives the facts of a record that has none.
#[allow(
    clippy::wildcard_enum_match_arm,
    reason = "the released kinds are fixed"
)]
pub(super) fn facts(OlderRow(row): OlderRow<'_>) -> Option<Facts> {
    let text = row.detail.as_deref()?;
    Some(match row.kind {
        Kind::SwitchStarted => Facts::SwitchoverStart {
            to: between(text, "to ", ":")?.parse().ok()?,
        },
        Kind::SwitchDone => Facts::Switchover {
            primary: first_word(text).to_owned(),
        },
        Kind::Promoted => promotion(text),
        Kind::NodesChanged => {
            reinstatement(text).or_else(|| node_change(text).map(Facts::NodeChange))?
        }
        Kind::ProtectionDegraded if text == "operators overrode the witness" => {
            Facts::WitnessOverride {}
        }
        Kind::ProtectionRecovered => Facts::ProtectionRecovery {
            degraded_s: degraded_seconds(row)?,
        },
        Kind::RulesRaised => Facts::RulesRaise {
            to: text.rsplit(' ').next()?.parse().ok()?,
        },
        Kind::KeyRetired => Facts::KeyRetirement {
            id: text.strip_prefix("key ")?.parse().ok()?,
        },
        Kind::CallerRegistered => registration(text)?,
        Kind::CallerRetired => Facts::CallerRetirement {
            holder: text.split_once(": ")?.0.to_owned(),
        },
        Kind::ChangeRequested
        | Kind::ChangeApproved
        | Kind::ChangeRejected
        | Kind::ChangeWithdrawn => change_request(text)?,
        Kind::ActReviewed | Kind::ActUnreviewed => Facts::Review {
            change: kind_named(first_word(text))?,
        },
        Kind::NoticeSent | Kind::NoticeGivenUp => Facts::Notice {
            subject: first_word(text).to_owned(),
        },
        // Only operators repeat a removal. An administrator could type the same words as a reason.
        Kind::OtpRevoked => Facts::Revocation {
            is_repeat: text.starts_with(REPEATED) && !row.actor.starts_with("front-end/"),
        },
        Kind::ClientAuthorized | Kind::ClientTokenIssued | Kind::ClientTokenRevoked => {
            Facts::Client {
                id: first_word(text).parse().ok()?,
            }
        }
        Kind::EnrolmentSet => Facts::Enrolment {
            session: first_word(text).parse().ok()?,
            is_enrolled: text.split_once(": ")?.1 == "enrolled",
        },
        Kind::DroppedRecordsRead => Facts::DroppedRecords {
            history: first_word(text).parse().ok()?,
            has_gap: text.split_once(" new items")?.1.starts_with("; gap"),
        },
        Kind::DrillRecorded => Facts::Drill {
            session: text.split([':', ' ']).nth(1)?.parse().ok(),
            passed: between(text, ": ", ",") == Some("PASS"),
        },
        Kind::HoldsAnswered => repeats(text).or_else(|| session_step(row).map(Facts::Session))?,
        Kind::AttemptsUnheard => refused_attempts(text)?,
        _ => match refusal_code(row) {
            Some(code) => Facts::Refusal { code },
            None => Facts::Session(session_step(row)?),
        },
    })
}

fn session_step(row: &Row) -> Option<SessionStep> {
    let text = text(row);
    let id = first_word(text);
    // The detail of a session's approval is its id alone.
    let is_approval = row.kind == Kind::ActApproved && id == text;
    if !is_approval && !SESSION_STEPS.contains(&row.kind) {
        return None;
    }
    // An operator who abandoned a session could have given these words as the reason.
    let is_forced = text.starts_with(&format!("{id}: split brain accepted: "));
    Some(SessionStep {
        id: id.parse().ok()?,
        accepts_split_brain: is_forced && row.kind == Kind::SessionAbandoned,
        both_served: None,
    })
}

/// Reads `HISTORY: repeated NUMBER …`.
fn repeats(text: &str) -> Option<Facts> {
    let (history, rest) = text.split_once(": ")?;
    let numbers = rest.strip_prefix("repeated ")?.split(' ');
    Some(Facts::Repeats {
        history: history.parse().ok()?,
        items: numbers.filter_map(|one| one.parse().ok()).collect(),
    })
}

/// Reads `CENTRE in epoch …; loss accepted: LOSS; …`.
fn promotion(text: &str) -> Facts {
    let loss = text.split("; ").nth(1).unwrap_or_default();
    let at_most = || between(loss, "at most ", " ")?.parse().ok();
    Facts::Promotion {
        primary: first_word(text).to_owned(),
        loss: match loss {
            "loss accepted: 0" => Loss::None,
            _ => at_most().map_or(Loss::Unknown, Loss::AtMost),
        },
        disruption: None,
        claim: None,
    }
}

/// Reads the part that follows the reason in a reinstatement's sentence.
fn reinstatement(text: &str) -> Option<Facts> {
    let (_, tail) = text.rsplit_once("; dropped, and kept apart: ")?;
    let (before_count, _) = tail.split_once(" audit records ")?;
    Some(Facts::Reinstatement {
        epoch: between(tail, "epoch ", ",")?.parse().ok()?,
        records: before_count.rsplit(' ').next()?.parse().ok()?,
        head: between(tail, " head ", ",")?.parse().ok()?,
        complete: !tail.contains("and not what"),
        standing_order: None,
        nodes: node_change(text).map(Box::new),
    })
}

/// Reads `CENTRE: add ID at ADDRESS, …; remove ID, …: REASON`.
fn node_change(text: &str) -> Option<NodeChange> {
    let (centre, change) = centre_and_change(text)?;
    let nodes = |verb: &str| {
        let lists = change.split("; ").filter_map(|it| it.strip_prefix(verb));
        let items = lists.flat_map(|list| list.split(", "));
        let ids = items.filter_map(|item| first_word(item).parse().ok());
        ids.map(NodeId).collect()
    };
    Some(NodeChange {
        centre: centre.parse().ok()?,
        added: nodes("add "),
        removed: nodes("remove "),
        description: None,
    })
}

fn centre_and_change(text: &str) -> Option<(&str, &str)> {
    let mut parts = text.split(": ");
    parts.next().zip(parts.next())
}

/// Reads `HOLDER, key FINGERPRINT: REASON`.
fn registration(text: &str) -> Option<Facts> {
    let (holder, rest) = text.split_once(", key ")?;
    let key = first_word(rest).parse().ok();
    Some(Facts::Registration {
        holder: holder.to_owned(),
        key: key.map(|Digest(key)| KeyPin(key)),
    })
}

/// Reads `KIND (ID): REASON` or `RoleGranted (ID) ROLE: REASON`.
fn change_request(text: &str) -> Option<Facts> {
    let (name, rest) = text.split_once(" (")?;
    let (id, rest) = rest.split_once(')')?;
    let role = || rest.strip_prefix(' ')?.split_once(": ")?.0.parse().ok();
    Some(Facts::ChangeRequest {
        id: id.to_owned(),
        change: kind_named(name),
        role: role(),
    })
}

/// Reads `outside a session: COUNT from ADDRESS, …`.
fn refused_attempts(text: &str) -> Option<Facts> {
    let each = text.strip_prefix("outside a session: ")?.split(", ");
    let counts = each.filter_map(|one| first_word(one).parse().ok());
    Some(Facts::RefusedAttempts {
        count: counts.fold(0, u64::saturating_add),
    })
}

/// Reads `refused: CODE`, which a cause may follow.
fn refusal_code(row: &Row) -> Option<String> {
    let code = first_word(text(row).strip_prefix("refused: ")?);
    (row.verdict == Verdict::Failed).then(|| code.to_owned())
}

/// Reads `after SECONDS s without the secondary`.
fn degraded_seconds(row: &Row) -> Option<u64> {
    let seconds = between(text(row), "after ", " s")?.parse().ok();
    seconds.filter(|_| row.kind == Kind::ProtectionRecovered)
}

fn kind_named(name: &str) -> Option<Kind> {
    Kind::deserialize(StrDeserializer::<Error>::new(name)).ok()
}

fn text(row: &Row) -> &str {
    row.detail.as_deref().unwrap_or_default()
}

fn first_word(text: &str) -> &str {
    text.split([':', ';', ',', ' ']).next().unwrap_or_default()
}

fn between<'t>(text: &'t str, start: &str, end: &str) -> Option<&'t str> {
    Some(text.split_once(start)?.1.split_once(end)?.0)
}
