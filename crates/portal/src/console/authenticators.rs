//! Describes a user's authenticators and recovery codes.

use proto::account::v1::{Account, Authenticator, Channel, Method, RecoveryCodes};

use crate::i18n::ConsoleTexts;
use crate::web::{Visit, format};

/// One authenticator, as pages show it.
pub(super) struct AuthenticatorRow<'a> {
    pub(super) id: &'a str,
    pub(super) kind: &'static str,
    /// The user chose it, or an intruder did. It may be empty.
    pub(super) name: &'a str,
    pub(super) added: String,
    pub(super) last_used: String,
}

pub(super) fn rows<'a>(v: &Visit, account: &'a Account) -> Vec<AuthenticatorRow<'a>> {
    let row = |one: &'a Authenticator| AuthenticatorRow {
        id: &one.authenticator_id,
        kind: kind(v, one.channel()),
        name: &one.title,
        added: v.time(one.create_time),
        last_used: v.time(one.last_use_time),
    };
    account.authenticators.iter().map(row).collect()
}

fn kind(v: &Visit, channel: Channel) -> &'static str {
    format::method(v.common(), Method::Unspecified, channel)
}

/// Lists the kind of each authenticator.
pub(super) fn kinds(v: &Visit, t: &ConsoleTexts, account: &Account) -> String {
    let kinds: Vec<&str> = rows(v, account).iter().map(|row| row.kind).collect();
    if kinds.is_empty() {
        t.none.to_owned()
    } else {
        kinds.join(v.language().comma())
    }
}

/// Whether the policy has passkeys.
pub(super) async fn offers_passkeys(v: &Visit) -> bool {
    let info = v.info().await;
    info.is_some_and(|info| !info.passkey_origins.is_empty())
}

pub(super) fn has_passkey(account: &Account) -> bool {
    let mut all = account.authenticators.iter();
    all.any(|one| one.channel() == Channel::Passkey)
}

pub(super) fn recovery_state(v: &Visit, t: &ConsoleTexts, codes: &RecoveryCodes) -> String {
    match codes.unused_count {
        _ if codes.voided => t.recovery_voided.to_owned(),
        0 => t.none.to_owned(),
        count => t.recovery_unused(&count.to_string(), &v.time(codes.create_time)),
    }
}
