//! Converts a gRPC error to a message, a next step and an exit code. An unknown reason is handled
//! by its status code.

use std::time::Duration;

use proto::ErrorReason;
use serde_json::json;
use tonic::{Code, Status};
use tonic_types::StatusExt as _;

use crate::exit::{Exit, Failure};

/// The kind of request, which decides whether a lost response leaves the outcome unknown.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RequestKind {
    /// A read.
    Read,
    /// A write with this request id.
    Change(uuid::Uuid),
    /// A write without a request id; a retry resumes it.
    Act,
}

/// The next step for must-repeat items without a decision.
pub const DECIDE_ITEMS: &str =
    "add --repeat ITEM to apply an item to the main line, or --waive ITEM to discard it";

/// The failure for a response in which `what` is missing or invalid.
pub fn malformed(what: &str) -> Failure {
    Failure::internal(format!("the node's response has no valid {what}"))
        .next("check that this binary and the nodes run the same version: tidemark doctor")
}

/// The stable reason of a status, if it has one.
#[must_use]
pub fn reason(status: &Status) -> Option<String> {
    status
        .get_details_error_info()
        .map(|info| info.reason)
        .filter(|reason| !reason.is_empty())
}

/// A metadata value of the error, such as the serving centre.
#[must_use]
pub fn fact(status: &Status, name: &str) -> Option<String> {
    status
        .get_details_error_info()
        .and_then(|info| info.metadata.get(name).cloned())
}

/// How long the node asks to wait before another try.
#[must_use]
pub fn retry_after(status: &Status) -> Option<Duration> {
    status
        .get_details_retry_info()
        .and_then(|info| info.retry_delay)
}

/// The message of a status, followed by its causes. For a broken connection, tonic's own message is
/// only "transport error".
#[must_use]
pub fn describe(status: &Status) -> String {
    let mut what = status.message().to_owned();
    if what.is_empty() {
        what = format!("the request failed: {}", status.code().description());
    }
    let first = std::error::Error::source(status);
    for cause in std::iter::successors(first, |&cause| cause.source()) {
        let cause = cause.to_string();
        // Some layers repeat the text of the next one, and the outermost adds nothing.
        if !what.contains(&cause) && cause != "transport error" {
            what = format!("{what}: {cause}");
        }
    }
    what
}

/// Converts a gRPC error to a failure.
#[must_use]
pub fn failure(status: &Status, kind: RequestKind) -> Failure {
    let reason = reason(status);
    let known_reason = reason.as_deref().and_then(ErrorReason::parse);
    let (exit, advice) = match known_reason.and_then(known) {
        Some((exit, advice)) => (exit, (!advice.is_empty()).then(|| advice.to_owned())),
        None => by_code(status, kind),
    };
    let next = fact(status, "next").or(advice);
    let next = match (exit, kind) {
        (Exit::Unknown, RequestKind::Change(id)) => Some(format!(
            "repeat the command with --request-id {id}; the change is applied at most once"
        )),
        (Exit::Unknown, RequestKind::Act) => {
            Some("repeat the command; it resumes where it stopped".to_owned())
        }
        _ => next,
    };
    let what = describe(status);
    let fields = status.get_details_bad_request();
    let fields = fields
        .into_iter()
        .flat_map(|details| details.field_violations);
    let states = status.get_details_precondition_failure();
    let states = states.into_iter().flat_map(|details| details.violations);
    let violations: Vec<(String, String)> = fields
        .map(|violation| (violation.field, violation.description))
        .chain(states.map(|violation| (violation.subject, violation.description)))
        .collect();
    let what = with_violations(what, violations.iter().cloned());
    let next = match known_reason {
        Some(ErrorReason::BadValues) if what.contains("a reason has") => {
            Some("correct the values above; give the reason with --reason TEXT".to_owned())
        }
        Some(_) | None => next,
    };
    let mut failure = Failure {
        exit,
        what,
        next,
        reason,
        details: None,
    };
    if let (Exit::Unknown, RequestKind::Change(id)) = (exit, kind) {
        failure = failure.with_detail("request_id", json!(id.to_string()));
    }
    with_node_details(failure, status, &violations)
}

/// Copies the node's error details, so that a script need not parse the message.
fn with_node_details(
    mut failure: Failure,
    status: &Status,
    violations: &[(String, String)],
) -> Failure {
    let info = status.get_details_error_info();
    let mut metadata = info.map(|info| info.metadata).unwrap_or_default();
    metadata.remove("next");
    if !metadata.is_empty() {
        failure = failure.with_detail("metadata", json!(metadata));
    }
    if !violations.is_empty() {
        let rows = violations.iter().map(
            |(subject, description)| json!({ "subject": subject, "description": description }),
        );
        failure = failure.with_detail("violations", rows.collect());
    }
    failure
}

/// Converts the error of a read, such as a broken stream, to a failure.
#[must_use]
pub fn read_failure(status: Status) -> Failure {
    failure(&status, RequestKind::Read)
}

/// Puts each violation on its own line below the message. A violation that the message already
/// lists is not repeated.
fn with_violations(message: String, violations: impl Iterator<Item = (String, String)>) -> String {
    let mut what = message.clone();
    for (at, description) in violations.filter(|(_, description)| *description != message) {
        let violation = if at.is_empty() {
            description
        } else {
            format!("{at}: {description}")
        };
        if message.contains(&violation) {
            what = what.replacen(&format!("; {violation}"), &format!("\n  {violation}"), 1);
        } else {
            what.push_str(&format!("\n  {violation}"));
        }
    }
    what
}

/// The exit code and the advice for a known reason.
#[allow(
    clippy::wildcard_enum_match_arm,
    reason = "most reasons are handled by their gRPC code"
)]
fn known(reason: ErrorReason) -> Option<(Exit, &'static str)> {
    let refused = |next| (Exit::Refused, next);
    let pre_check = |next| (Exit::PreCheck, next);
    Some(match reason {
        ErrorReason::MustRepeatUnanswered => pre_check(DECIDE_ITEMS),
        ErrorReason::NotRepeated => {
            pre_check("repeat the change on the main line first, or --waive the item")
        }
        ErrorReason::BadValues
        | ErrorReason::BadTimetable
        | ErrorReason::BadRows
        | ErrorReason::ImportConflicts => {
            pre_check("correct the values above, then run the command again")
        }
        ErrorReason::SessionNotClosed => refused("close the session first: tidemark session close"),
        ErrorReason::NoEvidence => pre_check(
            "start the unreachable nodes (tidemark status) and try again, or continue \
                 without the audit records with --accept-gap REASON",
        ),
        ErrorReason::AlreadySo
        | ErrorReason::AlreadyOpen
        | ErrorReason::AlreadyDone
        | ErrorReason::AlreadyFounded => (Exit::Already, ""),
        ErrorReason::NotApproved => refused(
            "two operators must first run tidemark session approve SESSION --as OPERATOR; \
                 for an import, both run the import command",
        ),
        ErrorReason::ApprovalExpired | ErrorReason::ApprovalDiffers => refused(
            "the approval expired or its subject changed; review it, then run the command again",
        ),
        ErrorReason::ApprovalOtherKey => {
            refused("see which key is registered: tidemark caller list")
        }
        ErrorReason::KeyPinned => {
            refused("issue a certificate with a new key: tidemark certificate issue")
        }
        ErrorReason::LastOperators => {
            refused("register another operator first: tidemark caller register")
        }
        ErrorReason::CallerIdUsed | ErrorReason::RetiredWithAnotherKey => {
            refused("issue a certificate with another id: tidemark certificate issue")
        }
        ErrorReason::CallerNotRetired => refused("retire the caller first: tidemark caller retire"),
        ErrorReason::NotGranted | ErrorReason::OutsideWindow | ErrorReason::RunsUsed => {
            refused("check the script's grants: tidemark script list")
        }
        ErrorReason::ScriptMayNot => refused("run this as an operator: --as OPERATOR"),
        ErrorReason::PlanDiffers => refused(
            "the plan changed after approval; check tidemark session show SESSION, then run \
                 tidemark session approve SESSION",
        ),
        ErrorReason::EarlierSessionOpen => {
            refused("close the earlier session first: tidemark session close SESSION")
        }
        ErrorReason::RolloverPending => {
            refused("roll the earlier session over first: tidemark session rollover")
        }
        ErrorReason::BranchOpen => {
            refused("wait for the session's rollover; tidemark status shows when it is due")
        }
        ErrorReason::BranchRuns => refused("close the session: tidemark session close SESSION"),
        ErrorReason::NoGoLive => {
            refused("schedule a go-live first: tidemark method go-live schedule DAY")
        }
        ErrorReason::GoLiveScheduled => refused(
            "check the scheduled go-live with tidemark method show, then postpone or withdraw it",
        ),
        ErrorReason::EnrolmentClosed => {
            refused("give the session a later enrol_by first: tidemark calendar set")
        }
        ErrorReason::RevocationListOlder => {
            refused("check the loaded list: tidemark revocation show")
        }
        ErrorReason::NoSuchKey => pre_check("announce it first: tidemark key announce ID"),
        ErrorReason::KeyNotProved => pre_check(
            "copy the key file to the nodes that lack the key; tidemark key list names them",
        ),
        ErrorReason::ParticipantIdUsed => {
            refused("choose another id; a deleted participant's id is never used again")
        }
        // The id belonged to another account, so this is not a repeat.
        ErrorReason::IdUsedBefore => {
            refused("choose another id; a deleted account's id is never used again")
        }
        ErrorReason::AmbiguousName => refused(
            "compare both with tidemark account show ID, then repeat the command with the id",
        ),
        ErrorReason::ChangeRequestOutdated => {
            refused("check the account with tidemark account show, then submit a new request")
        }
        ErrorReason::IssuerChoseEmail => refused(
            "another operator must issue it (--as OPERATOR); if there is none, run tidemark \
                 caller register",
        ),
        // Not `Already`: with --ok-if-done, a mistyped id would pass for a revocation.
        ErrorReason::NoSuchAuthenticator => {
            pre_check("list the remaining ones: tidemark account authenticators USER")
        }
        ErrorReason::CardInUse => {
            refused("check the card number; a card can belong to only one account")
        }
        ErrorReason::KeyIdUsed => {
            refused("add a key with an id that was never used: tidemark key add --id ID")
        }
        ErrorReason::KeyInUse => {
            refused("check its use with tidemark key list, and wait for tidemark key reseal")
        }
        ErrorReason::KeyRetired => refused("create a new key: tidemark key add FILE"),
        ErrorReason::BadRevocationList => pre_check(
            "get the complete, signed CRL from the card issuer. Append its signer's certificates \
             to it, or add them to revocation_lists.intermediates. Then run tidemark revocation set",
        ),
        ErrorReason::SessionClosed | ErrorReason::OutsideSession => {
            refused("see when a session opens: tidemark calendar show")
        }
        ErrorReason::CodesPaused => {
            refused("wait that long, then run the command again with a new code")
        }
        ErrorReason::DrillLoginOnly => {
            refused("use a caller that is not registered for drills; see tidemark caller list")
        }
        ErrorReason::CentreNotServing => refused(
            "find the serving centre with tidemark status, and choose one of its nodes with --node",
        ),
        ErrorReason::NoLeader
        | ErrorReason::CentreChanging
        | ErrorReason::ClockOff
        | ErrorReason::NodeStopping => {
            pre_check("try again shortly; if this persists, run tidemark status")
        }
        ErrorReason::SecondaryUnreachable => {
            pre_check("restore the secondary's nodes or the link to them; see tidemark status")
        }
        ErrorReason::CheckFailed | ErrorReason::SwitchoverGivenUp | ErrorReason::Degraded => {
            pre_check("list the checks: tidemark centre switchover --to CENTRE --dry-run")
        }
        ErrorReason::NotPromoted => pre_check(
            "run tidemark centre promote again, or unfreeze the nodes: tidemark centre \
                 release --centre CENTRE",
        ),
        ErrorReason::NotReinstated => pre_check(
            "start the old primary's nodes and try again, or replace them: tidemark node add",
        ),
        ErrorReason::NotOpened => {
            pre_check("check which nodes are reachable with tidemark status, then try again")
        }
        ErrorReason::PrimaryAnswers => {
            pre_check("open it without --unplanned: tidemark session open SESSION")
        }
        ErrorReason::NotFenced => refused(
            "stop the old primary's nodes, then add --accept-split-brain; or configure \
                 fence_hook and try again",
        ),
        ErrorReason::CentreWithoutNodes => pre_check(
            "move the sessions with tidemark calendar move, or add nodes with tidemark node add",
        ),
        ErrorReason::NoSuchCentre => (Exit::Usage, "see the centres: tidemark status"),
        ErrorReason::OutcomeUnknown => (Exit::Unknown, ""),
        ErrorReason::LineChanged => refused(
            "nothing was changed; check tidemark status, then run the command with a new \
                 request id",
        ),
        ErrorReason::RequestTooOld => refused(
            "check whether the change took effect (tidemark audit list); if not, run the \
                 command without --request-id",
        ),
        ErrorReason::DigestMismatch | ErrorReason::LogDamaged => (
            Exit::Mismatch,
            "change nothing, preserve the data directories, and escalate; tidemark doctor \
                 shows the affected nodes",
        ),
        _ => return None,
    })
}

/// The exit code and the advice for an error without a known reason.
fn by_code(status: &Status, kind: RequestKind) -> (Exit, Option<String>) {
    // The transport reports some broken connections as INTERNAL.
    let code = match client::Error::from(status).is_transient() {
        true => Code::Unavailable,
        false => status.code(),
    };
    match code {
        Code::InvalidArgument | Code::OutOfRange | Code::NotFound => (Exit::PreCheck, None),
        Code::PermissionDenied
        | Code::Unauthenticated
        | Code::FailedPrecondition
        | Code::Aborted
        | Code::ResourceExhausted => (Exit::Refused, None),
        Code::AlreadyExists => (Exit::Already, None),
        Code::DataLoss => (Exit::Mismatch, None),
        // The node may have received the call before the connection broke or the deadline passed.
        Code::DeadlineExceeded | Code::Cancelled | Code::Unavailable | Code::Unknown => {
            match kind {
                RequestKind::Change(_) | RequestKind::Act => (Exit::Unknown, None),
                RequestKind::Read => (
                    Exit::PreCheck,
                    Some(
                        "check that the node is running, or choose another with --node NUMBER"
                            .to_owned(),
                    ),
                ),
            }
        }
        Code::Ok | Code::Unimplemented | Code::Internal => (
            Exit::Internal,
            Some("check the log of the node, and run tidemark doctor".to_owned()),
        ),
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a test may fail loudly")]
mod tests {
    use std::collections::HashMap;

    use tonic_types::ErrorDetails;

    use super::*;

    fn refused(code: Code, reason: &str) -> Status {
        let details = ErrorDetails::with_error_info(reason, "tidemark", HashMap::new());
        Status::with_error_details(code, "no", details)
    }

    fn change() -> RequestKind {
        RequestKind::Change(uuid::Uuid::nil())
    }

    #[test]
    fn a_transport_error_keeps_its_cause() {
        let mut status = Status::unavailable("tcp connect error");
        let cause = std::io::Error::other("Connection refused");
        status.set_source(std::sync::Arc::new(cause));
        let what = read_failure(status).what;
        assert_eq!(what, "tcp connect error: Connection refused");
    }

    #[test]
    fn an_unanswered_must_repeat_item_is_exit_3() {
        let failure = failure(
            &refused(Code::FailedPrecondition, "MUST_REPEAT_UNANSWERED"),
            change(),
        );
        assert_eq!(failure.exit, Exit::PreCheck);
        assert!(failure.next.unwrap().contains("--waive"));
    }

    #[test]
    fn a_change_whose_answer_was_lost_is_exit_5_and_names_its_request() {
        let lost = Status::deadline_exceeded("too late");
        let reported = failure(&lost, change());
        assert_eq!(reported.exit, Exit::Unknown);
        assert!(
            reported
                .next
                .unwrap()
                .contains(&uuid::Uuid::nil().to_string())
        );
        assert_eq!(failure(&lost, RequestKind::Read).exit, Exit::PreCheck);
    }

    #[test]
    fn change_that_meets_an_http2_error_is_exit_5() {
        let mut status = Status::internal("h2 protocol error: http2 error");
        assert_eq!(failure(&status, change()).exit, Exit::Internal);
        status.set_source(std::sync::Arc::new(std::io::Error::other("GOAWAY")));
        assert_eq!(failure(&status, change()).exit, Exit::Unknown);
    }

    #[test]
    fn a_lost_response_to_a_write_without_a_request_id_is_exit_5() {
        let reported = failure(&Status::deadline_exceeded("too late"), RequestKind::Act);
        assert_eq!(reported.exit, Exit::Unknown);
        assert!(reported.next.unwrap().contains("repeat the command"));
    }

    /// A refusal with this message and these violations, as a person reads it.
    fn read(message: &str, violations: &[(&str, &str)]) -> String {
        let mut details = ErrorDetails::with_error_info("BAD_VALUES", "tidemark", HashMap::new());
        for (field, description) in violations {
            details.add_bad_request_violation(*field, *description);
        }
        let status = Status::with_error_details(Code::InvalidArgument, message, details);
        failure(&status, change()).what
    }

    #[test]
    fn each_violation_is_reported_once() {
        let one = [("values", "the reason is missing")];
        let text = read("values: the reason is missing", &one);
        assert_eq!(text, "values: the reason is missing");
        let two = [("line 1", "no id"), ("line 2", "no day")];
        let text = read("line 1: no id; line 2: no day; and 7 more", &two);
        assert_eq!(text, "line 1: no id\n  line 2: no day; and 7 more");
        let bare = [("", "no id"), ("password", "too short")];
        let text = read("no id", &bare);
        assert_eq!(text, "no id\n  password: too short");
    }

    #[test]
    fn an_unknown_reason_falls_back_to_its_code() {
        let reported = failure(&refused(Code::FailedPrecondition, "NEW_REASON"), change());
        assert_eq!(reported.exit, Exit::Refused);
        assert_eq!(reported.reason.as_deref(), Some("NEW_REASON"));
    }

    #[test]
    fn a_change_that_is_already_in_effect_is_exit_8() {
        let reported = failure(&refused(Code::FailedPrecondition, "ALREADY_SO"), change());
        assert_eq!(reported.exit, Exit::Already);
    }
}
