//! Maps each rejection of the state machine to a gRPC error.

use std::time::Duration;

use domain::schedule::session::Phase;
use domain::{Rejection, UnixMs};
use proto::ErrorReason;

use super::spec::{self, ErrorSpec, LIST_ITEMS_MAX};
use super::{RETRY_LATER, RETRY_SOON, Refusal};
use super::{authenticator, caller, centre, keys, migration};

pub(super) fn from_rejection(rejection: Rejection, clock: UnixMs) -> ErrorSpec {
    let invites_retry = rejection.invites_retry();
    let spec = error_spec(rejection, clock);
    // `apply` remembers any other rejection, so a retry could never succeed.
    debug_assert_eq!(spec.invites_retry(), invites_retry, "{}", spec.reason);
    spec
}

fn error_spec(rejection: Rejection, clock: UnixMs) -> ErrorSpec {
    use Rejection as R;
    match rejection {
        R::NotFounded => ErrorSpec::retry(
            ErrorReason::NotFounded,
            RETRY_SOON,
            "the cluster is still initialising; try again shortly",
        ),
        R::AlreadyFounded => ErrorSpec::precondition(
            ErrorReason::AlreadyFounded,
            "the cluster is already initialised",
        ),
        R::LineChanged => ErrorSpec::new(
            ErrorReason::LineChanged,
            "the service changed over while the request was in progress. This attempt changed \
             nothing, but an earlier one may have. Start again",
        ),
        R::LineEnded => {
            ErrorSpec::precondition(ErrorReason::SessionClosed, "the session has closed")
                .about("session")
        }
        R::RequestIdMalformed => ErrorSpec::invalid(
            ErrorReason::MalformedRequestId,
            "request_id",
            "request_id must be a new UUIDv7",
        ),
        R::RequestTooOld => ErrorSpec::new(
            ErrorReason::RequestTooOld,
            "the request_id is too old to tell whether it was executed: check the \
             result, and use a \
             new id; if new ids fail too, run `tidemark doctor` to check the clocks",
        ),
        R::RequestFromTheFuture => ErrorSpec::invalid(
            ErrorReason::RequestFromTheFuture,
            "request_id",
            "the timestamp in request_id is in the future; correct the client's clock",
        ),
        R::RequestBodyDiffers => ErrorSpec::invalid(
            ErrorReason::RequestBodyDiffers,
            "request_id",
            "this request_id was used for a different request; generate a new one",
        ),
        R::AlreadyDone => ErrorSpec::new(
            ErrorReason::AlreadyDone,
            "the request already succeeded, but its response held a secret and cannot be \
             repeated; start again",
        ),
        R::ClockJump => ErrorSpec::precondition(
            ErrorReason::ClockJump,
            "the node's clock jumped further ahead than the policy allows; check the clocks with \
             `tidemark doctor`",
        ),
        R::ClockNotSimulated => ErrorSpec::precondition(
            ErrorReason::ClockNotSimulated,
            "this cluster uses the real clock, which cannot be advanced",
        ),
        R::SessionClosed { next } => session_closed(next, clock),
        R::CentreNotServing { serving } => ErrorSpec::precondition(
            ErrorReason::CentreNotServing,
            format!("this data centre does not serve logins; {serving} has that role now"),
        )
        .about("centre")
        .with("centre", serving)
        .with("next", "send the request to a node of that centre"),
        R::CentreSwitching { to } => centre::switching(&to),
        R::NoSuchCentre => centre::absent(),
        R::CentreWithoutNodes { centre } => centre::empty(&centre),
        R::Degraded { since } => centre::degraded(since),
        R::BranchOpen { session } => ErrorSpec::precondition(
            ErrorReason::BranchOpen,
            format!(
                "session {session} is on a branch at the secondary; try again after its rollover"
            ),
        )
        .about("session")
        .with("session", session),
        R::MainLineOnly => ErrorSpec::precondition(
            ErrorReason::MainLineOnly,
            "this operation is available only on the main line; try again after the rollover",
        ),
        R::BranchOnly => ErrorSpec::precondition(
            ErrorReason::BranchOnly,
            "this operation is available only on a branch, during a session at the secondary",
        ),
        R::TooMany => ErrorSpec::retry(
            ErrorReason::TooMany,
            RETRY_LATER,
            "too many operations are pending; try again later",
        ),
        R::RateLimited { until } => ErrorSpec::retry(
            ErrorReason::RateLimited,
            Duration::from_millis(until.since(clock)),
            format!("too many attempts; try again after {until}"),
        ),
        R::CodesPaused { until } => codes_paused(until, clock),
        R::InitiationDenied => ErrorSpec::precondition(
            ErrorReason::InitiationDenied,
            "two-factor authentication cannot be set up in this session; try again in a later one",
        )
        .about("session"),
        R::WrongPortal => ErrorSpec::precondition(
            ErrorReason::WrongPortal,
            "this account belongs to the other portal; log in there",
        )
        .about("account"),
        R::NotEnrolled { text, text_zh_hant } => ErrorSpec::precondition(
            ErrorReason::NotEnrolled,
            text.unwrap_or_else(|| "the participant is not enrolled for this session".to_owned()),
        )
        .about("participant")
        .in_chinese(text_zh_hant),
        R::MethodOff {
            method,
            from,
            until,
        } => migration::method_off(method, from, until),
        R::RevocationsOverdue { since } => migration::overdue(since),
        R::RevocationListOlder { number } => migration::revocation_list_older(number),
        R::NoGoLive => migration::no_go_live(),
        R::GoLiveScheduled { date } => migration::go_live_scheduled(date),
        R::EnrolmentClosed { session, last } => migration::enrolment_closed(&session, last),
        R::NoSuchKey { key } => keys::absent(key),
        R::KeyIdUsed { key } => keys::id_used(key),
        R::KeyNotProved { key, nodes } => keys::not_proved(key, &nodes),
        R::KeyInUse { key, values, until } => keys::in_use(key, values, until),
        R::KeyRetired { key } => keys::retired(key),
        R::PortalNotRegistered => ErrorSpec::new(
            ErrorReason::PortalNotRegistered,
            "this front end is not registered for the portal; an operator can add it with \
             `tidemark caller register`",
        ),
        R::TokenEnded => ErrorSpec::new(
            ErrorReason::TokenExpired,
            "your login has expired or was ended; log in again",
        ),
        R::ProcedureEnded => ErrorSpec::precondition(
            ErrorReason::ProcedureEnded,
            "this step has expired or was never started; start again",
        ),
        R::StepUpRequired => ErrorSpec::new(
            ErrorReason::StepUpRequired,
            "this operation needs a step-up; confirm with a current code, your passkey or your \
             smartcard first",
        ),
        R::InitiationRequired => ErrorSpec::precondition(
            ErrorReason::InitiationRequired,
            "set up your password and an authenticator first",
        )
        .about("account"),
        R::AlreadyInitiated => ErrorSpec::precondition(
            ErrorReason::AlreadyInitiated,
            "two-factor authentication is already set up; log in with your password and \
             authenticator",
        )
        .about("account"),
        R::NoEmail => ErrorSpec::precondition(
            ErrorReason::NoEmail,
            "the account has no e-mail address; an administrator must register one first",
        )
        .about("account"),
        R::ParticipantSuspended => ErrorSpec::precondition(
            ErrorReason::ParticipantSuspended,
            "your participant is suspended, so none of its accounts can log in; contact support",
        )
        .about("participant"),
        R::OnHold(reason) => authenticator::on_hold(reason),
        R::ParticipantIdUsed => ErrorSpec::new(
            ErrorReason::ParticipantIdUsed,
            "this id belonged to a deleted participant and cannot be reused; choose another",
        ),
        R::OtherParticipant => ErrorSpec::new(
            ErrorReason::OtherParticipant,
            "the account or participant does not exist, or is outside your participant; check the \
             name",
        ),
        R::LookedAfterByAdmins => ErrorSpec::new(
            ErrorReason::LookedAfterByAdmins,
            "this user is managed by the participant's delegated administrators; ask one of them \
             to do this in the administrators' console. If there is none, create \
             one with `tidemark account \
             create`",
        ),
        R::NoSuchChangeRequest => ErrorSpec::new(
            ErrorReason::NoSuchChangeRequest,
            "the change request does not exist or belongs to another participant; list the \
             requests to check its name",
        ),
        R::UpgradeIncomplete { needed } if needed <= domain::apply::rules::FLOOR => {
            ErrorSpec::precondition(
                ErrorReason::UpgradeIncomplete,
                "the cluster still has the rules of an earlier release; start the primary's nodes \
                 with this release, or promote the secondary if the primary is lost",
            )
        }
        R::UpgradeIncomplete { needed } => ErrorSpec::precondition(
            ErrorReason::UpgradeIncomplete,
            format!(
                "this needs rules version {needed}, which starts once every node of both centres \
                 runs this release, and on a branch with the next session; see `tidemark status`"
            ),
        ),
        R::NoSuchReview => ErrorSpec::new(
            ErrorReason::NoSuchActReview,
            "the review does not exist or belongs to another participant; list the reviews to \
             check its name",
        ),
        R::ChangeRequestDecided => ErrorSpec::precondition(
            ErrorReason::ChangeRequestDecided,
            "the change request was already approved, rejected or withdrawn; nothing was changed",
        )
        .about("change_request"),
        R::ChangeRequestExpired => ErrorSpec::precondition(
            ErrorReason::ChangeRequestExpired,
            "the change request has expired; create a new one",
        )
        .about("change_request"),
        R::MakerIsChecker => ErrorSpec::new(
            ErrorReason::MakerIsChecker,
            "you cannot approve or review your own change; ask a second person",
        ),
        R::MakerNotActive => ErrorSpec::precondition(
            ErrorReason::MakerNotActive,
            "the request's maker has lost access or was registered again since; create a new \
             request",
        )
        .about("change_request"),
        R::ChangeRequestOutdated => ErrorSpec::precondition(
            ErrorReason::ChangeRequestOutdated,
            "the account has changed since the request was made; review it, and create a new \
             request if the change is still needed",
        )
        .about("change_request"),
        R::DuplicateRequest => ErrorSpec::new(
            ErrorReason::DuplicateRequest,
            "a request for this change is already waiting; have it approved, or withdraw it first",
        ),
        R::AccountExists => ErrorSpec::new(
            ErrorReason::AccountExists,
            "an account with this user id already exists; choose another id",
        ),
        R::IdUsedBefore => ErrorSpec::new(
            ErrorReason::IdUsedBefore,
            "this user id belonged to a deleted account and cannot be reused; choose another",
        ),
        R::CardInUse => ErrorSpec::new(
            ErrorReason::CardInUse,
            "the card belongs to another account; revoke it there first",
        ),
        R::EmailJustChanged { until } => ErrorSpec::precondition(
            ErrorReason::EmailJustChanged,
            format!(
                "the e-mail address was changed recently; until {until} no codes are sent to it, \
                 and the person who changed it cannot reset the account"
            ),
        )
        .about("account")
        .with("until", until),
        R::IssuerChoseEmail => ErrorSpec::new(
            ErrorReason::IssuerChoseEmail,
            "you entered or approved this account's first e-mail address, so you cannot issue its \
             spoken code; ask another administrator of the participant, or another operator \
             if it has none",
        ),
        R::NoSuchAccount => ErrorSpec::new(
            ErrorReason::NoSuchAccount,
            "there is no such account; check the user id",
        ),
        R::NotAllowed => ErrorSpec::new(
            ErrorReason::NotAllowed,
            "the caller is not permitted to do this; check its role and the account's status",
        ),
        R::AlreadySo => ErrorSpec::precondition(
            ErrorReason::AlreadySo,
            "already in the requested state; nothing was changed",
        ),
        R::ImportConflicts(rows) => {
            ErrorSpec::problems(ErrorReason::ImportConflicts, listed("rows", rows))
        }
        R::BadValues(values) => {
            ErrorSpec::problems(ErrorReason::BadValues, listed("values", values))
        }
        R::RoleRefused(problem) => ErrorSpec::precondition(ErrorReason::RoleRefused, problem),
        R::NoSuchSession => ErrorSpec::new(
            ErrorReason::NoSuchSession,
            "the calendar has no such session; see `tidemark session list`",
        ),
        R::NotAtSecondary => ErrorSpec::precondition(
            ErrorReason::NotAtSecondary,
            "the session is held at the primary and opens automatically by the timetable",
        )
        .about("session"),
        R::EarlierSessionOpen { session } => ErrorSpec::precondition(
            ErrorReason::EarlierSessionOpen,
            format!(
                "session {session} is still open; close it with `tidemark session close`, or wait \
                 for its end"
            ),
        )
        .about("session")
        .with("session", session),
        R::RolloverPending { session } => ErrorSpec::precondition(
            ErrorReason::RolloverPending,
            format!(
                "session {session} has not been rolled over; run `tidemark session rollover \
                 {session}` first"
            ),
        )
        .with("session", session),
        R::OutsideSession { opens, closes } => ErrorSpec::precondition(
            ErrorReason::OutsideSession,
            format!("the session runs from {opens} to {closes}; try again within those times"),
        ),
        R::NotApproved { have, need } => ErrorSpec::precondition(
            ErrorReason::NotApproved,
            format!(
                "{}; each must run `tidemark session approve`",
                domain::access::approval::tally(have, need)
            ),
        )
        .with("have", have)
        .with("need", need),
        R::ApprovalUnsigned => caller::approval_unsigned(),
        R::ApprovalExpired => caller::approval_expired(),
        R::ApprovalTooLong => caller::approval_too_long(),
        R::ApprovalOtherKey => caller::approval_other_key(),
        R::ApprovalDiffers => caller::approval_differs(),
        R::CallerRetired => caller::retired(),
        R::NoSuchCaller => caller::absent(),
        R::NoSuchApplication => ErrorSpec::new(
            ErrorReason::NoSuchApplication,
            "no such application or client is registered; see `tidemark application list`",
        ),
        R::ApplicationDenied => ErrorSpec::precondition(
            ErrorReason::ApplicationDenied,
            "this application does not admit your account, or not with this login \
             method; ask your firm's administrator",
        )
        .about("account"),
        R::InvalidGrant => ErrorSpec::precondition(
            ErrorReason::InvalidGrant,
            "the code or token is unknown, used or expired; log in again",
        ),
        R::PasskeysOff => authenticator::passkeys_off(),
        R::PasskeyOnBranch => authenticator::passkey_on_branch(),
        R::PasskeyNotAllowed => authenticator::passkey_not_allowed(),
        R::PasskeyNeedsSecondHalf => authenticator::needs_second_half(),
        R::PhishingResistantRequired => authenticator::phishing_resistant_required(),
        R::PasswordRequired => authenticator::password_required(),
        R::AuthenticatorExists => authenticator::exists(),
        R::AuthenticatorLimit => authenticator::limit(),
        R::LastAuthenticator => authenticator::last(),
        R::NoSuchAuthenticator => authenticator::absent(),
        R::RecoveryCodesOff => authenticator::recovery_codes_off(),
        R::PasswordResetRefused => authenticator::password_reset_refused(),
        R::PasswordRefused => authenticator::password_refused(),
        R::RecoveryOnBranch => authenticator::recovery_on_branch(),
        R::CallerIdUsed => caller::id_used(),
        R::RetiredWithAnotherKey => caller::retired_with_another_key(),
        R::CallerNotRetired => caller::not_retired(),
        R::KeyPinned { holder } => caller::key_pinned(&holder),
        R::LastOperators { need } => caller::last_operators(need),
        R::ScriptMayNot => caller::script_may_not(),
        R::NotGranted => caller::not_granted(),
        R::OutsideWindow { from, until } => caller::outside_window(from, until),
        R::RunsUsed { runs } => caller::runs_used(runs),
        R::ChangedSince => spec::from_refusal(Refusal::EtagMismatch),
        R::PlanDiffers => ErrorSpec::precondition(
            ErrorReason::PlanDiffers,
            "the session's plan changed after it was approved; review it and approve it again",
        ),
        R::WrongPhase { phase } => wrong_phase(phase),
        R::EvidenceDiffers => ErrorSpec::new(
            ErrorReason::DigestMismatch,
            "the branch's evidence does not match the session's boundary; change nothing and run \
             `tidemark doctor`",
        ),
        R::Unanswered(items) => {
            let items = joined(&items);
            let message = format!("items {items} need a decision; repeat or waive each");
            ErrorSpec::precondition(ErrorReason::MustRepeatUnanswered, message)
                .with("items", items)
                .with("next", "answer each item with --repeat or --waive")
        }
        R::NotRepeated { item } => ErrorSpec::precondition(
            ErrorReason::NotRepeated,
            format!(
                "item {item} is marked as repeated, but the main line does not have the change; \
                 make it there, or waive the item"
            ),
        )
        .with("item", item),
    }
}

/// Builds the error for the short pause in OTP checks after a change of centre. The wait is rounded
/// up to whole seconds, so that a retry is never too early.
fn codes_paused(until: UnixMs, clock: UnixMs) -> ErrorSpec {
    let seconds = until.since(clock).div_ceil(1_000);
    ErrorSpec::retry(
        ErrorReason::CodesPaused,
        Duration::from_secs(seconds),
        format!(
            "codes are paused after a change of data centre, and this attempt was not \
             counted; wait {seconds} s, then enter the current code"
        ),
    )
    .in_chinese(Some(format!(
        "數據中心剛切換，暫停核對驗證碼，此次嘗試不會計算在內；請等候 {seconds} 秒，再輸入最新的驗證碼"
    )))
    .with("until", crate::convert::time(until))
    .with("wait_seconds", seconds)
}

/// Builds the error for an operation that the session's current phase does not allow.
fn wrong_phase(phase: Phase) -> ErrorSpec {
    let (reason, message) = match phase {
        Phase::Opening => (
            ErrorReason::SessionOpening,
            "the session is still opening; try again shortly",
        ),
        Phase::Open => (
            ErrorReason::SessionNotClosed,
            "the session is open; close it first with `tidemark session close`",
        ),
        Phase::Closed => (ErrorReason::SessionClosed, "the session has closed"),
        Phase::RolledOver => (
            ErrorReason::RolledOver,
            "the session was already rolled over",
        ),
        Phase::Abandoned => (ErrorReason::Abandoned, "the session was already abandoned"),
    };
    ErrorSpec::precondition(reason, message)
        .about("session")
        .with("phase", format!("{phase:?}"))
}

fn session_closed(next: Option<(domain::SessionId, UnixMs)>, clock: UnixMs) -> ErrorSpec {
    match next {
        Some((session, opens)) => ErrorSpec::precondition(
            ErrorReason::SessionClosed,
            match opens <= clock {
                true => "the service is interrupted; try again shortly".to_owned(),
                false => format!("the service is closed; it opens at {opens}"),
            },
        )
        .about("session")
        .with("next_session", session)
        .with("opens", opens)
        .with(
            "next",
            match opens <= clock {
                true => "if this lasts, an operator should run `tidemark status`",
                false => "try again when it opens",
            },
        ),
        None => ErrorSpec::precondition(
            ErrorReason::SessionClosed,
            "the service is closed; no session is planned",
        )
        .about("session"),
    }
}

fn listed(field: &str, texts: Vec<String>) -> Vec<(String, String)> {
    texts
        .into_iter()
        .map(|text| (field.to_owned(), text))
        .collect()
}

fn joined(items: &[u64]) -> String {
    let named = items.iter().take(LIST_ITEMS_MAX).map(u64::to_string);
    let mut text = named.collect::<Vec<_>>().join(", ");
    let more = items.len().saturating_sub(LIST_ITEMS_MAX);
    if more > 0 {
        text.push_str(&format!(" and {more} more"));
    }
    text
}
