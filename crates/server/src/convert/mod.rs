//! Conversions between domain values and protobuf messages.

pub(crate) mod access_change;
pub mod access_report;
pub(crate) mod account_hold;
pub mod application;
pub mod approval;
pub mod authenticator;
pub mod machine;
pub(crate) mod plan;
pub(crate) mod remaining_step;
pub mod status;
pub(crate) mod suspension;
pub(crate) mod text;
pub mod witness;

use domain::apply::outcome::BusinessFunctions;
use domain::auth::change::Reason;
use domain::auth::factor::{ChannelKind, Method, Otp, Reset};
use domain::auth::migration::{Methods, Switch};
use domain::auth::portal::Portal;
use domain::directory::account::leaving::has_left;
use domain::directory::account::unused;
use domain::directory::account::{Account, Class, SetUp, Stage, Status};
use domain::primitives::digest::Digest;
use domain::primitives::id::{AccountId, ParticipantId};
use domain::sso::role::Role;
use domain::{Carry, Digests, LineId, LineRef, LogId, State, UnixMs};
use prost_types::{Duration, Timestamp};
use proto::account::v1 as account;
use proto::auth::v1 as auth;
use proto::line::v1 as line;
use typed_text::identifier;

use crate::convert::status::{Field, Refusal};

/// The exact text that a user sees after logging in to CCMS, if the session offers no business
/// functions (R27).
pub const FUNCTION_NOT_AVAILABLE: &str = "Function not available";

/// Converts a time to a protobuf timestamp.
#[must_use]
pub fn time(at: UnixMs) -> Timestamp {
    Timestamp {
        seconds: i64::try_from(at.0 / 1_000).unwrap_or(i64::MAX),
        nanos: i32::try_from(at.0 % 1_000 * 1_000_000).unwrap_or_default(),
    }
}

/// Reads a protobuf timestamp to the millisecond. Returns `None` if it is negative or overflows.
#[must_use]
pub fn read_time(at: &Timestamp) -> Option<UnixMs> {
    let seconds = u64::try_from(at.seconds).ok()?;
    let nanos = u64::try_from(at.nanos).ok()?;
    Some(UnixMs(
        seconds.checked_mul(1_000)?.checked_add(nanos / 1_000_000)?,
    ))
}

/// Converts milliseconds to a protobuf duration.
#[must_use]
pub fn duration(ms: u64) -> Duration {
    let Timestamp { seconds, nanos } = time(UnixMs(ms));
    Duration { seconds, nanos }
}

/// The text of an optional value, or the empty string that protobuf uses for an unset field.
pub(crate) fn text_or_empty(value: Option<impl ToString>) -> String {
    value.map(|value| value.to_string()).unwrap_or_default()
}

/// The line's name: `main`, or `branch/{session}/{genesis}`.
#[must_use]
pub fn line_name(line: &LineId) -> String {
    match line {
        LineId::Main => "main".to_owned(),
        LineId::Branch { session, genesis } => format!("branch/{session}/{genesis}"),
    }
}

/// Converts a line's full identity (cluster, line and epoch) to a protobuf message.
#[must_use]
pub fn line_reference(reference: &LineRef) -> line::LineReference {
    line::LineReference {
        cluster: reference.cluster.to_string(),
        line: line_name(&reference.line),
        epoch: reference.epoch,
    }
}

/// Converts a log id to a message.
#[must_use]
pub fn log_id(at: LogId) -> line::LogId {
    line::LogId {
        term: at.term,
        node: at.node,
        index: at.index,
    }
}

/// Reads a log id from a message.
#[must_use]
pub fn read_log_id(at: line::LogId) -> LogId {
    LogId {
        term: at.term,
        node: at.node,
        index: at.index,
    }
}

/// Converts a state's two digests to a message. One covers the account data, and the other the
/// whole state.
#[must_use]
pub fn digests(digests: &Digests) -> line::Digests {
    line::Digests {
        account: digests.account.to_string(),
        full: digests.full.to_string(),
    }
}

/// Parses a hexadecimal digest.
///
/// # Errors
/// `MALFORMED_<FIELD>` unless the text is 64 hexadecimal digits.
pub fn read_digest(text: &str, field: &'static str) -> Result<Digest, Refusal> {
    let malformed = || Refusal::malformed(Field::Other(field), "64 hexadecimal digits");
    if text.len() != 64 || !text.is_ascii() {
        return Err(malformed());
    }
    let mut bytes = [0; 32];
    for (byte, pair) in bytes.iter_mut().zip(text.as_bytes().chunks(2)) {
        let pair = std::str::from_utf8(pair).map_err(|_| malformed())?;
        *byte = u8::from_str_radix(pair, 16).map_err(|_| malformed())?;
    }
    Ok(Digest(bytes))
}

/// Converts `Carry`, which states whether a change survives the rollover, to its protobuf enum.
#[must_use]
pub fn carry(carry: Carry) -> line::CarryForward {
    match carry {
        Carry::CarriedForward => line::CarryForward::CarriedForward,
        Carry::DiscardedAtRollover => line::CarryForward::DiscardedAtRollover,
    }
}

/// Converts a `Portal` (the business or the security application) to its protobuf enum.
#[must_use]
pub fn portal(portal: Portal) -> account::Portal {
    match portal {
        Portal::Ccms => account::Portal::Ccms,
        Portal::Dms => account::Portal::Dms,
    }
}

/// Reads an optional portal field. Returns `None` if it is unset.
///
/// # Errors
/// `MALFORMED_PORTAL` for an unknown enum value.
pub fn read_portal(number: i32) -> Result<Option<Portal>, Refusal> {
    match account::Portal::try_from(number) {
        Ok(account::Portal::Unspecified) => Ok(None),
        Ok(account::Portal::Ccms) => Ok(Some(Portal::Ccms)),
        Ok(account::Portal::Dms) => Ok(Some(Portal::Dms)),
        Err(_) => Err(malformed_portal()),
    }
}

/// Reads a required portal field.
///
/// # Errors
/// `MALFORMED_PORTAL` if it is unset or unknown.
pub fn required_portal(number: i32) -> Result<Portal, Refusal> {
    read_portal(number)?.ok_or_else(malformed_portal)
}

fn malformed_portal() -> Refusal {
    Refusal::malformed(Field::Required("portal"), "PORTAL_CCMS or PORTAL_DMS")
}

/// Converts a login method to its protobuf enum.
#[must_use]
pub fn method(method: Method) -> account::Method {
    match method {
        Method::Smartcard => account::Method::Smartcard,
        Method::Otp => account::Method::Otp,
    }
}

/// Lists the login methods that are off, or are scheduled to be turned on or off. Omits those that
/// are on with nothing scheduled.
#[must_use]
pub fn method_switches(methods: &Methods) -> Vec<account::MethodSwitch> {
    let to_message = |which: Method| {
        let (state, from) = match methods.get(which) {
            Switch::On => return None,
            Switch::Off => (account::MethodState::Off, None),
            Switch::OffFrom(from) => (account::MethodState::Off, Some(from)),
            Switch::OnFrom(from) => (account::MethodState::On, Some(from)),
        };
        Some(account::MethodSwitch {
            method: method(which).into(),
            state: state.into(),
            effective_time: from.map(time),
        })
    };
    [Method::Smartcard, Method::Otp]
        .into_iter()
        .filter_map(to_message)
        .collect()
}

/// Converts a kind of authenticator to its protobuf enum. `None` becomes `Unspecified`.
#[must_use]
pub fn channel(channel: Option<ChannelKind>) -> account::Channel {
    match channel {
        None => account::Channel::Unspecified,
        Some(ChannelKind::Authenticator) => account::Channel::Authenticator,
        Some(ChannelKind::Email) => account::Channel::Email,
        Some(ChannelKind::Passkey) => account::Channel::Passkey,
    }
}

/// Reads an optional login method field. Returns `None` if it is unset.
///
/// # Errors
/// `MALFORMED_METHOD` for an unknown enum value.
pub fn read_method(number: i32) -> Result<Option<Method>, Refusal> {
    match account::Method::try_from(number) {
        Ok(account::Method::Unspecified) => Ok(None),
        Ok(account::Method::Smartcard) => Ok(Some(Method::Smartcard)),
        Ok(account::Method::Otp) => Ok(Some(Method::Otp)),
        Err(_) => Err(Refusal::malformed(
            Field::Other("method"),
            "METHOD_SMARTCARD or METHOD_OTP",
        )),
    }
}

/// Reads a required login method field.
///
/// # Errors
/// `MALFORMED_METHOD` for an unknown enum value; `MALFORMED_<FIELD>` if it is unset.
pub fn required_method(number: i32, field: &'static str) -> Result<Method, Refusal> {
    read_method(number)?
        .ok_or_else(|| Refusal::malformed(Field::Required(field), "METHOD_SMARTCARD or METHOD_OTP"))
}

/// Converts the factors that a person sets up (password, channel or both) to the protobuf enum.
#[must_use]
pub fn set_up(set_up: SetUp) -> auth::SetUp {
    match set_up {
        SetUp::Both => auth::SetUp::Both,
        SetUp::Password => auth::SetUp::Password,
        SetUp::Channel => auth::SetUp::Channel,
    }
}

/// Reads a kind of authenticator. The default is the authenticator app (S40).
///
/// # Errors
/// `MALFORMED_CHANNEL` for an unknown enum value.
pub fn read_channel(number: i32) -> Result<ChannelKind, Refusal> {
    match account::Channel::try_from(number) {
        Ok(account::Channel::Unspecified | account::Channel::Authenticator) => {
            Ok(ChannelKind::Authenticator)
        }
        Ok(account::Channel::Email) => Ok(ChannelKind::Email),
        Ok(account::Channel::Passkey) => Ok(ChannelKind::Passkey),
        Err(_) => Err(Refusal::malformed(
            Field::Other("channel"),
            "CHANNEL_AUTHENTICATOR, CHANNEL_EMAIL or CHANNEL_PASSKEY",
        )),
    }
}

/// Reads the required reason for changing a login factor: routine, or lost or compromised.
///
/// # Errors
/// `MALFORMED_<FIELD>` if it is unset or unknown.
pub fn read_reason(number: i32, field: &'static str) -> Result<Reason, Refusal> {
    match account::ChangeReason::try_from(number) {
        Ok(account::ChangeReason::Routine) => Ok(Reason::Routine),
        Ok(account::ChangeReason::LostOrCompromised) => Ok(Reason::LostOrCompromised),
        Ok(account::ChangeReason::Unspecified) | Err(_) => Err(Refusal::malformed(
            Field::Required(field),
            "CHANGE_REASON_ROUTINE or CHANGE_REASON_LOST_OR_COMPROMISED",
        )),
    }
}

/// Converts the reason for changing a factor or e-mail address to its protobuf enum.
#[must_use]
pub fn change_reason(reason: Reason) -> account::ChangeReason {
    match reason {
        Reason::Routine => account::ChangeReason::Routine,
        Reason::LostOrCompromised => account::ChangeReason::LostOrCompromised,
    }
}

/// Converts an account class to its protobuf enum.
#[must_use]
pub fn class(class: Class) -> account::AccountClass {
    match class {
        Class::User => account::AccountClass::User,
        Class::DelegatedAdmin => account::AccountClass::DelegatedAdmin,
        Class::Machine => account::AccountClass::Machine,
    }
}

/// Returns `FUNCTION_NOT_AVAILABLE` if the person has logged in but cannot use the application's
/// business functions. Otherwise returns an empty string.
#[must_use]
pub fn function_status(functions: BusinessFunctions) -> String {
    match functions {
        BusinessFunctions::NotAvailable => FUNCTION_NOT_AVAILABLE.to_owned(),
        BusinessFunctions::Open | BusinessFunctions::Completed => String::new(),
    }
}

/// The participant's resource name.
#[must_use]
pub fn participant_name(participant: &ParticipantId) -> String {
    format!("participants/{participant}")
}

/// The account's resource name.
#[must_use]
pub fn account_name(participant: &ParticipantId, class: Class, id: &AccountId) -> String {
    let kind = collection_name(class);
    format!("participants/{participant}/{kind}/{id}")
}

fn collection_name(class: Class) -> &'static str {
    match class {
        Class::User => "users",
        Class::DelegatedAdmin => "delegatedAdmins",
        Class::Machine => "machines",
    }
}

/// The parts of an account's resource name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AccountName {
    /// The account's participant.
    pub participant: ParticipantId,
    /// User or delegated administrator.
    pub class: Class,
    /// The user id.
    pub id: AccountId,
}

impl AccountName {
    /// Whether the participant, class and id all match `account`.
    #[must_use]
    pub fn matches(&self, account: &Account) -> bool {
        self.id == account.id
            && self.class == account.class
            && self.participant == account.participant
    }
}

/// Reads an account's resource name that ends in a user id, as a new account's must.
///
/// # Errors
/// `MALFORMED_NAME`.
pub fn read_account_name(text: &str) -> Result<AccountName, Refusal> {
    let read_id = |id: &str| AccountId::parse(&identifier(id)).ok();
    let (participant, class, id) = split_account_name(text, read_id)?;
    Ok(AccountName {
        participant,
        class,
        id,
    })
}

/// Splits an account's resource name, and parses its last segment with `read_user`.
pub(crate) fn split_account_name<T>(
    text: &str,
    read_user: impl Fn(&str) -> Option<T>,
) -> Result<(ParticipantId, Class, T), Refusal> {
    let malformed = || {
        Refusal::malformed(
            Field::Other("name"),
            "participants/{p}/users/{u}, participants/{p}/delegatedAdmins/{d} or participants/{p}/machines/{m}",
        )
    };
    let mut parts = text.split('/');
    let (Some("participants"), Some(participant), Some(kind), Some(id), None) = (
        parts.next(),
        parts.next(),
        parts.next(),
        parts.next(),
        parts.next(),
    ) else {
        return Err(malformed());
    };
    let class = [Class::User, Class::DelegatedAdmin, Class::Machine]
        .into_iter()
        .find(|class| collection_name(*class) == kind)
        .ok_or_else(malformed)?;
    let participant = ParticipantId::parse(&identifier(participant)).map_err(|_| malformed())?;
    Ok((participant, class, read_user(id).ok_or_else(malformed)?))
}

/// Parses `participants/{p}`. Returns `None` for the wildcard `participants/-`.
///
/// # Errors
/// `MALFORMED_PARENT`.
pub fn read_parent(text: &str) -> Result<Option<ParticipantId>, Refusal> {
    let malformed =
        || Refusal::malformed(Field::Other("parent"), "participants/{p} or participants/-");
    match text.strip_prefix("participants/").ok_or_else(malformed)? {
        "-" => Ok(None),
        id => ParticipantId::parse(&identifier(id))
            .map(Some)
            .map_err(|_| malformed()),
    }
}

/// Reads a role, written `application/role`.
pub(crate) fn read_role(text: &str) -> Result<Role, Refusal> {
    let should_be = "APPLICATION/ROLE, such as trading/dealer";
    let role = text.trim().parse();
    role.map_err(|_| Refusal::malformed(Field::Other("role"), should_be))
}

/// Reads the role of a filter. Returns `None` if it is unset.
pub(crate) fn read_optional_role(text: &str) -> Result<Option<Role>, Refusal> {
    (!text.is_empty()).then(|| read_role(text)).transpose()
}

/// Converts an account to a message, without its secrets.
#[must_use]
pub fn account(state: &State, stored: &Account) -> account::Account {
    let otp = stored.otp.as_ref().filter(|otp| otp.has_authenticator());
    account::Account {
        name: account_name(&stored.participant, stored.class, &stored.id),
        user_id: stored.id.to_string(),
        account_class: class(stored.class).into(),
        status: account_status(state, stored).into(),
        stage: account_stage(stored).into(),
        email: stored
            .email
            .as_ref()
            .map(|email| email.address.clone())
            .unwrap_or_default(),
        channel: channel(otp.map(|otp| otp.channel.kind())).into(),
        has_card: stored.card.is_some(),
        last_login_time: stored.last_login.map(time),
        create_time: stored.usage.created_at.map(time),
        unused_since_time: unused::last_use(state, stored)
            .filter(|_| !stored.deleted())
            .map(time),
        log_in_by_date: text_or_empty(
            unused::standing_warning(state, stored, state.header().clock).map(|one| one.last_day),
        ),
        etag: stored.shown_etag(state).to_string(),
        title: stored.title.clone(),
        email_codes_from_time: stored
            .email
            .as_ref()
            .filter(|email| email.codes_from > email.since)
            .map(|email| time(email.codes_from)),
        reset: match stored.otp.as_ref().and_then(|otp| otp.reset) {
            None => account::Reset::Unspecified,
            Some(Reset::Password) => account::Reset::Password,
            Some(Reset::Channel) => account::Reset::Channel,
        }
        .into(),
        method_switches: method_switches(&stored.methods),
        roles: stored.roles.iter().map(ToString::to_string).collect(),
        authenticators: authenticator::authenticators(stored),
        recovery_codes: Some(authenticator::recovery_codes(state, stored)),
        leaving_date: text_or_empty(stored.leaving.as_ref().map(|date| date.day)),
        login_name: text_or_empty(stored.login_name()),
        second_login_name: text_or_empty(stored.second_login_name()),
        sub: domain::sso::subject::SubjectId::from_account(state, stored).to_string(),
        credentials_import_time: stored
            .transfer
            .as_ref()
            .and_then(|record| record.credentials_at)
            .map(time),
        client_id: machine::client_id(stored),
        keys: machine::keys(stored, state.header().clock),
        holds: account_hold::holds(state, stored),
        wait_end_time: stored
            .attempts
            .keys()
            .filter_map(|method| {
                domain::audit::help_desk::obstacles::wait_end(stored, *method, state.header().clock)
            })
            .max()
            .map(time),
    }
}

pub(crate) fn account_status(state: &State, stored: &Account) -> account::AccountStatus {
    // Wrong codes do not lock a passkey.
    let has_no_factor = |otp: &Otp| otp.locked() && !otp.has(ChannelKind::Passkey);
    // An account that was imported with only a password awaits initiation, and is not locked.
    let otp = stored.otp.as_deref();
    let otp = otp.filter(|otp| otp.has_authenticator() || stored.is_initiated());
    let locked = otp.is_some_and(has_no_factor)
        || stored.locked(Method::Smartcard)
        || stored.locked(Method::Otp);
    match &stored.status {
        Status::Suspended { .. } => account::AccountStatus::Suspended,
        Status::Deleted { .. } => account::AccountStatus::Deleted,
        Status::Active if has_left(state, stored) => account::AccountStatus::Suspended,
        Status::Active if state.is_held(stored) => account::AccountStatus::Held,
        Status::Active if locked => account::AccountStatus::Locked,
        Status::Active => account::AccountStatus::Active,
    }
}

pub(crate) fn has_passkey(stored: &Account) -> bool {
    let otp = stored.otp.as_ref();
    otp.is_some_and(|otp| otp.has(ChannelKind::Passkey))
}

pub(crate) fn account_stage(stored: &Account) -> account::Stage {
    match stored.stage() {
        _ if stored.class == Class::Machine => account::Stage::Unspecified,
        Stage::NoEmail => account::Stage::SmartcardOnly,
        Stage::EmailRegistered => account::Stage::EmailRegistered,
        Stage::Initiated => account::Stage::Initiated,
        Stage::TwoFactorOnly => account::Stage::TwoFactorOnly,
    }
}

/// Parses an optional etag. Returns `None` if it is empty.
///
/// # Errors
/// `ETAG_MISMATCH` for a malformed etag, because it can match no version.
pub fn read_etag(text: &str) -> Result<Option<Digest>, Refusal> {
    match text {
        "" => Ok(None),
        etag => etag.parse().map(Some).map_err(|_| Refusal::EtagMismatch),
    }
}

/// Returns the page size: `default` if 0 was requested, and at most `max` (AIP-158).
///
/// # Errors
/// `MALFORMED_PAGE_SIZE` if it is negative.
pub fn page_size(requested: i32, default: usize, max: usize) -> Result<usize, Refusal> {
    match usize::try_from(requested) {
        Ok(0) => Ok(default),
        Ok(size) => Ok(size.min(max)),
        Err(_) => Err(Refusal::malformed(Field::Other("page_size"), "0 or more")),
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a test may fail loudly")]
mod tests {
    use super::*;

    #[test]
    fn account_names_round_trip_and_malformed_names_are_rejected() {
        let name = read_account_name("participants/C00001/users/KAY01").unwrap();
        assert_eq!(
            account_name(&name.participant, name.class, &name.id),
            "participants/C00001/users/KAY01"
        );
        let name = read_account_name("participants/C1/delegatedAdmins/d").unwrap();
        assert_eq!(name.class, Class::DelegatedAdmin);
        for bad in [
            "",
            "participants/C1",
            "participants/C1/clerks/x",
            "participants/C1/users/x/y",
        ] {
            assert!(read_account_name(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn timestamp_round_trips_through_protobuf() {
        let at = UnixMs(1_686_391_200_123);
        assert_eq!(read_time(&time(at)), Some(at));
    }
}
