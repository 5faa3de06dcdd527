//! Builds the gRPC errors that concern operators' approvals, registered callers and scripts.

use domain::UnixMs;
use proto::ErrorReason;

use super::spec::ErrorSpec;

pub(super) fn approval_unsigned() -> ErrorSpec {
    ErrorSpec::new(
        ErrorReason::ApprovalUnsigned,
        "this operation needs an operator's signed approval; nothing was changed. Run it with \
         `tidemark`, which signs with the operator's key",
    )
}

pub(super) fn approval_expired() -> ErrorSpec {
    ErrorSpec::precondition(
        ErrorReason::ApprovalExpired,
        "the approval has expired; nothing was changed. Review the operation and approve it again",
    )
    .about("approval")
}

pub(super) fn approval_too_long() -> ErrorSpec {
    ErrorSpec::invalid(
        ErrorReason::ApprovalTooLong,
        "approval",
        "an approval is valid for at most 30 minutes; nothing was changed. Sign it with an \
         earlier expiry time",
    )
}

pub(super) fn approval_other_key() -> ErrorSpec {
    ErrorSpec::new(
        ErrorReason::ApprovalOtherKey,
        "the approval was not signed with the operator's registered key; nothing was changed. \
         Compare the keys with `tidemark caller list`",
    )
}

pub(super) fn approval_differs() -> ErrorSpec {
    ErrorSpec::precondition(
        ErrorReason::ApprovalDiffers,
        "the approval was signed for a different operation, arguments or state; nothing was \
         changed. Review the current state and approve again",
    )
    .about("approval")
}

pub(super) fn retired() -> ErrorSpec {
    ErrorSpec::new(
        ErrorReason::CallerNotRegistered,
        "this caller has been retired; ask the operators to register it again",
    )
}

pub(super) fn absent() -> ErrorSpec {
    ErrorSpec::new(
        ErrorReason::NoSuchCaller,
        "no such caller is registered; a new one first needs two operators' approvals. List the \
         callers with `tidemark caller list`",
    )
}

pub(super) fn id_used() -> ErrorSpec {
    ErrorSpec::new(
        ErrorReason::CallerIdUsed,
        "this id belonged to a deleted caller and cannot be reused; choose another",
    )
}

pub(super) fn retired_with_another_key() -> ErrorSpec {
    ErrorSpec::precondition(
        ErrorReason::RetiredWithAnotherKey,
        "a retired operator can be registered again only with the same key; use a new id for a \
         new key",
    )
}

pub(super) fn not_retired() -> ErrorSpec {
    ErrorSpec::precondition(
        ErrorReason::CallerNotRetired,
        "the caller is still active; retire it first with `tidemark caller retire`",
    )
}

pub(super) fn key_pinned(holder: &str) -> ErrorSpec {
    let message =
        format!("this key is already registered to {holder}; issue a certificate with a new key");
    ErrorSpec::new(ErrorReason::KeyPinned, message).with("caller", holder)
}

pub(super) fn last_operators(need: u32) -> ErrorSpec {
    let message = format!(
        "at least {need} operators must remain to approve changes; register another one first"
    );
    ErrorSpec::precondition(ErrorReason::LastOperators, message).with("need", need)
}

pub(super) fn script_may_not() -> ErrorSpec {
    ErrorSpec::new(
        ErrorReason::ScriptMayNot,
        "a script may run only the operations in its grants, and a limited one reads only what \
         those need; use an operator's profile",
    )
}

pub(super) fn not_granted() -> ErrorSpec {
    ErrorSpec::new(
        ErrorReason::NotGranted,
        "no active grant covers this operation; nothing was changed. See `tidemark script list`",
    )
}

pub(super) fn outside_window(from: UnixMs, until: UnixMs) -> ErrorSpec {
    let message = format!(
        "the grant is valid only from {from} to {until}; run the script then, or create a new \
         grant with `tidemark script grant`"
    );
    ErrorSpec::precondition(ErrorReason::OutsideWindow, message)
        .about("grant")
        .with("from", from)
        .with("until", until)
}

pub(super) fn runs_used(runs: u32) -> ErrorSpec {
    let message = format!(
        "the grant's {runs} runs are used up; create a new grant with `tidemark script grant`"
    );
    ErrorSpec::precondition(ErrorReason::RunsUsed, message)
        .about("grant")
        .with("runs", runs)
}
