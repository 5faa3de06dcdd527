//! Maps each rejection of the state machine to a gRPC error.

use std::time::Duration;

use domain::schedule::session::Phase;
use domain::{Rejection, UnixMs};
use tonic::Code;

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
            Code::Unavailable,
            "NOT_FOUNDED",
            RETRY_SOON,
            "the cluster is still initialising; try again shortly",
        ),
        R::AlreadyFounded => {
            ErrorSpec::precondition("ALREADY_FOUNDED", "the cluster is already initialised")
        }
        R::LineChanged => ErrorSpec::new(
            Code::Aborted,
            "LINE_CHANGED",
            "the service changed over while the request was in progress. This attempt changed \
             nothing, but an earlier one may have. Start again",
        ),
        R::LineEnded => {
            ErrorSpec::precondition("SESSION_CLOSED", "the session has closed").about("session")
        }
        R::RequestIdMalformed => ErrorSpec::invalid(
            "MALFORMED_REQUEST_ID",
            "request_id",
            "request_id must be a new UUIDv7",
        ),
        R::RequestTooOld => ErrorSpec::new(
            Code::Aborted,
            "REQUEST_TOO_OLD",
            "the request_id is too old to tell whether it was executed: check the result, and use a \
             new id; if new ids fail too, run `tidemark doctor` to check the clocks",
        ),
        R::RequestFromTheFuture => ErrorSpec::invalid(
            "REQUEST_FROM_THE_FUTURE",
            "request_id",
            "the timestamp in request_id is in the future; correct the client's clock",
        ),
        R::RequestBodyDiffers => ErrorSpec::invalid(
            "REQUEST_BODY_DIFFERS",
            "request_id",
            "this request_id was used for a different request; generate a new one",
        ),
        R::AlreadyDone => ErrorSpec::new(
            Code::Aborted,
            "ALREADY_DONE",
            "the request already succeeded, but its response held a secret and cannot be \
             repeated; start again",
        ),
        R::ClockJump => ErrorSpec::precondition(
            "CLOCK_JUMP",
            "the node's clock jumped further ahead than the policy allows; check the clocks with \
             `tidemark doctor`",
        ),
        R::ClockNotSimulated => ErrorSpec::precondition(
            "CLOCK_NOT_SIMULATED",
            "this cluster uses the real clock, which cannot be advanced",
        ),
        R::SessionClosed { next } => session_closed(next, clock),
        R::CentreNotServing { serving } => ErrorSpec::precondition(
            "CENTRE_NOT_SERVING",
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
            "BRANCH_OPEN",
            format!(
                "session {session} is on a branch at the secondary; try again after its rollover"
            ),
        )
        .about("session")
        .with("session", session),
        R::MainLineOnly => ErrorSpec::precondition(
            "MAIN_LINE_ONLY",
            "this operation is available only on the main line; try again after the rollover",
        ),
        R::BranchOnly => ErrorSpec::precondition(
            "BRANCH_ONLY",
            "this operation is available only on a branch, during a session at the secondary",
        ),
        R::TooMany => ErrorSpec::retry(
            Code::ResourceExhausted,
            "TOO_MANY",
            RETRY_LATER,
            "too many operations are pending; try again later",
        ),
        R::RateLimited { until } => ErrorSpec::retry(
            Code::ResourceExhausted,
            "RATE_LIMITED",
            Duration::from_millis(until.since(clock)),
            format!("too many attempts; try again after {until}"),
        ),
        R::CodesPaused { until } => codes_paused(until, clock),
        R::InitiationDenied => ErrorSpec::precondition(
            "INITIATION_DENIED",
            "two-factor authentication cannot be set up in this session; try again in a later one",
        )
        .about("session"),
        R::WrongPortal => ErrorSpec::precondition(
            "WRONG_PORTAL",
            "this account belongs to the other portal; log in there",
        )
        .about("account"),
        R::NotEnrolled { text, text_zh_hant } => ErrorSpec::precondition(
            "NOT_ENROLLED",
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
            Code::PermissionDenied,
            "PORTAL_NOT_REGISTERED",
            "this front end is not registered for the portal; an operator can add it with \
             `tidemark caller register`",
        ),
        R::TokenEnded => ErrorSpec::new(
            Code::Unauthenticated,
            "TOKEN_EXPIRED",
            "your login has expired or was ended; log in again",
        ),
        R::ProcedureEnded => ErrorSpec::precondition(
            "PROCEDURE_ENDED",
            "this step has expired or was never started; start again",
        ),
        R::StepUpRequired => ErrorSpec::new(
            Code::PermissionDenied,
            "STEP_UP_REQUIRED",
            "this operation needs a step-up; confirm with a current code, your passkey or your \
             smartcard first",
        ),
        R::InitiationRequired => ErrorSpec::precondition(
            "INITIATION_REQUIRED",
            "set up your password and an authenticator first",
        )
        .about("account"),
        R::AlreadyInitiated => ErrorSpec::precondition(
            "ALREADY_INITIATED",
            "two-factor authentication is already set up; log in with your password and \
             authenticator",
        )
        .about("account"),
        R::NoEmail => ErrorSpec::precondition(
            "NO_EMAIL",
            "the account has no e-mail address; an administrator must register one first",
        )
        .about("account"),
        R::ParticipantSuspended => ErrorSpec::precondition(
            "PARTICIPANT_SUSPENDED",
            "your participant is suspended, so none of its accounts can log in; contact support",
        )
        .about("participant"),
        R::OnHold(reason) => authenticator::on_hold(reason),
R::ParticipantIdUsed => ErrorSpec::new(
            Code::AlreadyExists,
            "PARTICIPANT_ID_USED",
            "this id belonged to a deleted participant and cannot be reused; choose another",
        ),
        R::OtherParticipant => ErrorSpec::new(
            Code::PermissionDenied,
            "OTHER_PARTICIPANT",
            "the account or participant does not exist, or is outside your participant; check the \
             name",
        ),
        R::LookedAfterByAdmins => ErrorSpec::new(
            Code::PermissionDenied,
            "LOOKED_AFTER_BY_ADMINS",
            "this user is managed by the participant's delegated administrators; ask one of them \
             to do this in the administrators' console. If there is none, create one with `tidemark account \
             create`",
        ),
        R::NoSuchChangeRequest => ErrorSpec::new(
            Code::NotFound,
            "NO_SUCH_CHANGE_REQUEST",
            "the change request does not exist or belongs to another participant; list the \
             requests to check its name",
        ),
        R::UpgradeIncomplete { needed } => ErrorSpec::precondition(
            "UPGRADE_INCOMPLETE",
            format!(
                "this needs rules version {needed}, which starts once every node of both centres \
                 runs this release, and on a branch with the next session; see `tidemark status`"
            ),
        ),
        R::NoSuchReview => ErrorSpec::new(
            Code::NotFound,
            "NO_SUCH_ACT_REVIEW",
            "the review does not exist or belongs to another participant; list the reviews to \
             check its name",
        ),
        R::ChangeRequestDecided => ErrorSpec::precondition(
            "CHANGE_REQUEST_DECIDED",
            "the change request was already approved, rejected or withdrawn; nothing was changed",
        )
        .about("change_request"),
        R::ChangeRequestExpired => ErrorSpec::precondition(
            "CHANGE_REQUEST_EXPIRED",
            "the change request has expired; create a new one",
        )
        .about("change_request"),
        R::MakerIsChecker => ErrorSpec::new(
            Code::PermissionDenied,
            "MAKER_IS_CHECKER",
            "you cannot approve or review your own change; ask a second person",
        ),
        R::MakerNotActive => ErrorSpec::precondition(
            "MAKER_NOT_ACTIVE",
            "the request's maker has lost access or was registered again since; create a new \
             request",
        )
        .about("change_request"),
        R::ChangeRequestOutdated => ErrorSpec::precondition(
            "CHANGE_REQUEST_OUTDATED",
            "the account has changed since the request was made; review it, and create a new \
             request if the change is still needed",
        )
        .about("change_request"),
        R::DuplicateRequest => ErrorSpec::new(
            Code::AlreadyExists,
            "DUPLICATE_REQUEST",
            "a request for this change is already waiting; have it approved, or withdraw it first",
        ),
        R::AccountExists => ErrorSpec::new(
            Code::AlreadyExists,
            "ACCOUNT_EXISTS",
            "an account with this user id already exists; choose another id",
        ),
        R::IdUsedBefore => ErrorSpec::new(
            Code::AlreadyExists,
            "ID_USED_BEFORE",
            "this user id belonged to a deleted account and cannot be reused; choose another",
        ),
        R::CardInUse => ErrorSpec::new(
            Code::AlreadyExists,
            "CARD_IN_USE",
            "the card belongs to another account; revoke it there first",
        ),
        R::EmailJustChanged { until } => ErrorSpec::precondition(
            "EMAIL_JUST_CHANGED",
            format!(
                "the e-mail address was changed recently; until {until} no codes are sent to it, \
                 and the person who changed it cannot reset the account"
            ),
        )
        .about("account")
        .with("until", until),
        R::IssuerChoseEmail => ErrorSpec::new(
            Code::PermissionDenied,
            "ISSUER_CHOSE_EMAIL",
            "you entered or approved this account's first e-mail address, so you cannot issue its \
             spoken code; ask another administrator of the participant, or another operator \
             if it has none",
        ),
        R::NoSuchAccount => ErrorSpec::new(
            Code::NotFound,
            "NO_SUCH_ACCOUNT",
            "there is no such account; check the user id",
        ),
        R::NotAllowed => ErrorSpec::new(
            Code::PermissionDenied,
            "NOT_ALLOWED",
            "the caller is not permitted to do this; check its role and the account's status",
        ),
        R::AlreadySo => ErrorSpec::precondition(
            "ALREADY_SO",
            "already in the requested state; nothing was changed",
        ),
        R::ImportConflicts(rows) => ErrorSpec::problems("IMPORT_CONFLICTS", listed("rows", rows)),
        R::BadValues(values) => ErrorSpec::problems("BAD_VALUES", listed("values", values)),
        R::RoleRefused(problem) => ErrorSpec::precondition("ROLE_REFUSED", problem),
        R::NoSuchSession => ErrorSpec::new(
            Code::NotFound,
            "NO_SUCH_SESSION",
            "the calendar has no such session; see `tidemark session list`",
        ),
        R::NotAtSecondary => ErrorSpec::precondition(
            "NOT_AT_SECONDARY",
            "the session is held at the primary and opens automatically by the timetable",
        )
        .about("session"),
        R::EarlierSessionOpen { session } => ErrorSpec::precondition(
            "EARLIER_SESSION_OPEN",
            format!(
                "session {session} is still open; close it with `tidemark session close`, or wait \
                 for its end"
            ),
        )
        .about("session")
        .with("session", session),
        R::RolloverPending { session } => ErrorSpec::precondition(
            "ROLLOVER_PENDING",
            format!(
                "session {session} has not been rolled over; run `tidemark session rollover \
                 {session}` first"
            ),
        )
        .with("session", session),
        R::OutsideSession { opens, closes } => ErrorSpec::precondition(
            "OUTSIDE_SESSION",
            format!("the session runs from {opens} to {closes}; try again within those times"),
        ),
        R::NotApproved { have, need } => ErrorSpec::precondition(
            "NOT_APPROVED",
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
            Code::NotFound,
            "NO_SUCH_APPLICATION",
            "no such application or client is registered; see `tidemark application list`",
        ),
        R::ApplicationDenied => ErrorSpec::precondition(
            "APPLICATION_DENIED",
            "this application does not admit your account, or not with this login method; ask your firm's administrator",
        )
        .about("account"),
        R::InvalidGrant => ErrorSpec::precondition(
            "INVALID_GRANT",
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
            "PLAN_DIFFERS",
            "the session's plan changed after it was approved; review it and approve it again",
        ),
        R::WrongPhase { phase } => wrong_phase(phase),
        R::EvidenceDiffers => ErrorSpec::new(
            Code::DataLoss,
            "DIGEST_MISMATCH",
            "the branch's evidence does not match the session's boundary; change nothing and run \
             `tidemark doctor`",
        ),
        R::Unanswered(items) => {
            let items = joined(&items);
            let message = format!("items {items} need a decision; repeat or waive each");
            ErrorSpec::precondition("MUST_REPEAT_UNANSWERED", message)
                .with("items", items)
                .with("next", "answer each item with --repeat or --waive")
        }
        R::NotRepeated { item } => ErrorSpec::precondition(
            "NOT_REPEATED",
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
        Code::FailedPrecondition,
        "CODES_PAUSED",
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
            "SESSION_OPENING",
            "the session is still opening; try again shortly",
        ),
        Phase::Open => (
            "SESSION_NOT_CLOSED",
            "the session is open; close it first with `tidemark session close`",
        ),
        Phase::Closed => ("SESSION_CLOSED", "the session has closed"),
        Phase::RolledOver => ("ROLLED_OVER", "the session was already rolled over"),
        Phase::Abandoned => ("ABANDONED", "the session was already abandoned"),
    };
    ErrorSpec::precondition(reason, message)
        .about("session")
        .with("phase", format!("{phase:?}"))
}

fn session_closed(next: Option<(domain::SessionId, UnixMs)>, clock: UnixMs) -> ErrorSpec {
    match next {
        Some((session, opens)) => ErrorSpec::precondition(
            "SESSION_CLOSED",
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
            "SESSION_CLOSED",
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
