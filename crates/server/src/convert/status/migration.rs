//! Builds the gRPC errors that concern login methods, the date on which smartcard logins end
//! (go-live), participants' enrolment for sessions, and revocation lists.

use domain::UnixMs;
use domain::auth::factor::Method;
use domain::primitives::id::SessionId;
use domain::schedule::calendar::Day;
use proto::ErrorReason;

use super::spec::ErrorSpec;

pub(super) fn revocation_list_older(number: u64) -> ErrorSpec {
    // `u64::MAX` also represents any list number that is too large for a `u64`.
    let held = match number {
        u64::MAX => "a list with the same or a greater number".to_owned(),
        _ => format!("list {number}"),
    };
    ErrorSpec::precondition(
        ErrorReason::RevocationListOlder,
        format!(
            "{held} from the same authority is already installed; set a list with a greater number"
        ),
    )
    .about("revocation_list")
    .with("number", number)
}

pub(super) fn no_go_live() -> ErrorSpec {
    ErrorSpec::precondition(
        ErrorReason::NoGoLive,
        "no go-live is scheduled; schedule one with `tidemark method go-live`",
    )
    .about("go_live")
}

pub(super) fn go_live_scheduled(date: Day) -> ErrorSpec {
    ErrorSpec::precondition(
        ErrorReason::GoLiveScheduled,
        format!(
            "go-live is already scheduled for {}; postpone or withdraw it with `tidemark method \
             go-live`",
            date.long()
        ),
    )
    .about("go_live")
    .with("date", date)
}

pub(super) fn enrolment_closed(session: &SessionId, last: Day) -> ErrorSpec {
    ErrorSpec::precondition(
        ErrorReason::EnrolmentClosed,
        format!(
            "enrolment for {session} has closed: its last day was {}",
            last.long()
        ),
    )
    .about("session")
    .with("session", session)
    .with("last_day", last)
}

/// The error for a disabled login method. It names the period and the method to use instead (R2).
pub(super) fn method_off(method: Method, from: Option<UnixMs>, until: Option<UnixMs>) -> ErrorSpec {
    let (word, name, instead) = match method {
        Method::Smartcard => (
            "smartcard",
            "smartcard",
            "log in with your user ID, password and a code; if you have not set them \
             up, request an activation code first",
        ),
        Method::Otp => ("otp", "two-factor", "log in with your smartcard"),
    };
    let since = from.map_or_else(String::new, |from| format!(" since {from}"));
    let back = until.map_or_else(String::new, |until| format!(" until {until}"));
    let mut spec = ErrorSpec::precondition(
        ErrorReason::MethodOff,
        format!("{name} login is disabled{since}{back}: {instead}"),
    )
    .about("method")
    .with("method", word)
    .with("next", instead);
    if let Some(from) = from {
        spec = spec.with("from", from);
    }
    if let Some(until) = until {
        spec = spec.with("until", until);
    }
    spec
}

pub(super) fn overdue(since: Option<UnixMs>) -> ErrorSpec {
    let why = since.map_or_else(
        || "its issuer's revocation list is missing".to_owned(),
        |since| format!("its issuer's next revocation list was due at {since}"),
    );
    ErrorSpec::precondition(
        ErrorReason::RevocationListOverdue,
        format!("the smartcard cannot be verified because {why}; use two-factor login"),
    )
    .about("revocation_list")
}
