//! Extracts the parts of an audit record's `detail` text that a client needs to describe the event
//! in another language. Stored records never change, so the text is their only source.

use domain::audit::{Kind, Row, Verdict};
use domain::sso::role::Role;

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
/// The kinds whose detail starts with `KIND (ID)`, and has any reason after a colon.
const ABOUT_ANOTHER: [Kind; 8] = [
    Kind::ChangeRequested,
    Kind::ChangeApproved,
    Kind::ChangeRejected,
    Kind::ChangeWithdrawn,
    Kind::ActReviewed,
    Kind::ActUnreviewed,
    Kind::NoticeSent,
    Kind::NoticeGivenUp,
];
/// Other kinds whose detail has the reason after a colon.
const DESCRIBED: [Kind; 6] = [
    Kind::RoleGranted,
    Kind::RoleRemoved,
    Kind::MethodsSet,
    Kind::MigrationProposed,
    Kind::RemindersSent,
    Kind::ActApproved,
];

/// The reason that a person gave for an event about a participant or its accounts.
pub(super) fn reason(row: &Row) -> Option<&str> {
    row.participant.as_ref()?;
    let detail = row.detail.as_deref()?;
    // A method that a change request switched on has only the request's reason, and no `method`.
    let is_enabled = row.kind == Kind::MethodsSet && row.account.is_some() && row.method.is_none();
    if REASON_ONLY.contains(&row.kind) || is_enabled {
        return Some(detail);
    }
    let (_, reason) = detail.split_once(": ")?;
    let reason = match row.kind == Kind::ActUnreviewed {
        true => reason.rsplit_once("; ")?.0,
        false => reason,
    };
    (ABOUT_ANOTHER.contains(&row.kind) || DESCRIBED.contains(&row.kind)).then_some(reason)
}

/// The kind of change that was requested or reviewed, or the subject of a notice.
pub(super) fn related_kind(row: &Row) -> Option<&str> {
    let (kind, _) = row.detail.as_deref()?.split_once(" (")?;
    ABOUT_ANOTHER.contains(&row.kind).then_some(kind)
}

/// The role that was granted or removed, or that a change request is about.
pub(super) fn role(row: &Row) -> Option<String> {
    let requested = || {
        let (_, rest) = row.detail.as_deref()?.split_once(") ")?;
        let is_grant = related_kind(row)? == "RoleGranted";
        rest.split_once(": ")?
            .0
            .parse::<Role>()
            .ok()
            .filter(|_| is_grant)
    };
    let role = row.role().cloned().or_else(requested)?;
    Some(role.to_string())
}

/// The client that a code or token was for.
pub(super) fn application(row: &Row) -> Option<&str> {
    let kinds = [
        Kind::ClientAuthorized,
        Kind::ClientTokenIssued,
        Kind::ClientTokenRevoked,
    ];
    let detail = row
        .detail
        .as_deref()
        .filter(|_| kinds.contains(&row.kind))?;
    detail.split(':').next()
}

/// The code of the rejection, also for a login that was refused after its credentials passed.
pub(super) fn refusal(row: &Row) -> Option<&str> {
    match &row.verdict {
        Verdict::Done => None,
        Verdict::Failed => row.detail.as_deref()?.strip_prefix("refused: "),
        Verdict::Rejected(code) => Some(code),
    }
}
