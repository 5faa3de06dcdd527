//! Selects the sentences that explain a hold.

use proto::account::v1::DropCause;
use texts::HoldTexts;

/// The sentence for the change behind a hold, which is named by its audit kind.
pub(crate) fn why(h: &HoldTexts, change_kind: &str) -> &'static str {
    match change_kind {
        "AccountSuspended" => h.why_suspended,
        "AccountReportedStolen" => h.why_stolen,
        "LeavingDateSet" => h.why_left,
        "AccountDeleted" => h.why_deleted,
        "ParticipantSuspended" | "ParticipantDeleted" => h.why_firm,
        "OtpRevoked" => h.why_revoked,
        "PasswordChanged" | "PasswordReset" => h.why_password,
        "AuthenticatorRemoved" | "ChannelReplaced" | "ChannelReset" => h.why_authenticator,
        "CardRevoked" | "CardRegistered" => h.why_card,
        "EmailSet" => h.why_address,
        "MethodsSet" => h.why_method,
        _ => h.why_other,
    }
}

pub(crate) fn cause(h: &HoldTexts, cause: DropCause) -> &'static str {
    match cause {
        DropCause::Rollover | DropCause::MainLine | DropCause::Unspecified => h.rollover,
        DropCause::Promotion => h.promotion,
        DropCause::Restore => h.restore,
    }
}

/// The sentences for a login that a hold refused.
pub(crate) fn refusal(h: &HoldTexts, change_kind: &str) -> Vec<&'static str> {
    let why = why(h, change_kind);
    let mut sentences = vec![h.refused, why, h.operators_decide];
    sentences.extend((why == h.why_authenticator).then_some(h.use_another));
    sentences
}
