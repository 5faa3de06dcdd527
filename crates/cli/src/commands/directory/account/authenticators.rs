//! Formats an account's authenticators and recovery codes.

use proto::account::v1::{Account, Authenticator, Channel, RecoveryCodes};
use serde::Serialize;

use crate::render::{Table, or_dash, wire};

/// An authenticator for people and scripts. Its owner chose the title, so print that only through
/// `Table` or as JSON.
#[derive(Serialize)]
struct AuthenticatorRow {
    id: String,
    kind: &'static str,
    title: String,
    created: String,
    last_used: String,
    passwordless: bool,
    syncable: bool,
    attested: bool,
}

impl AuthenticatorRow {
    fn new(authenticator: &Authenticator) -> Self {
        Self {
            id: authenticator.authenticator_id.clone(),
            kind: kind(authenticator.channel()),
            title: authenticator.title.clone(),
            created: wire::local(authenticator.create_time.as_ref()),
            last_used: wire::local(authenticator.last_use_time.as_ref()),
            passwordless: authenticator.passwordless,
            syncable: authenticator.syncable,
            attested: authenticator.attested,
        }
    }

    fn features(&self) -> String {
        let all = [
            (self.passwordless, "passwordless"),
            (self.syncable, "syncable"),
            (self.attested, "attested"),
        ];
        let held = all.into_iter().filter(|(holds, _)| *holds);
        Vec::from_iter(held.map(|(_, word)| word)).join(", ")
    }
}

#[derive(Serialize)]
struct RecoveryRow {
    unused: u32,
    created: Option<String>,
    voided: bool,
}

impl RecoveryRow {
    fn new(codes: &RecoveryCodes) -> Self {
        Self {
            unused: codes.unused_count,
            created: codes.create_time.as_ref().map(|at| wire::local(Some(at))),
            voided: codes.voided,
        }
    }

    fn text(&self) -> String {
        match (&self.created, self.voided) {
            (_, true) => "void since a restore or a promotion with possible loss".to_owned(),
            (Some(created), false) => format!("{} usable, created {created}", self.unused),
            (None, false) => "none".to_owned(),
        }
    }
}

/// An account's authenticators and recovery codes.
#[derive(Serialize)]
pub(super) struct Inventory {
    authenticators: Vec<AuthenticatorRow>,
    recovery_codes: RecoveryRow,
}

impl Inventory {
    pub(super) fn new(account: &Account) -> Self {
        let authenticators = account.authenticators.iter();
        Self {
            authenticators: authenticators.map(AuthenticatorRow::new).collect(),
            recovery_codes: RecoveryRow::new(&account.recovery_codes.unwrap_or_default()),
        }
    }

    pub(super) fn table(&self) -> Table {
        let mut table = Table::new(&[
            "AUTHENTICATOR",
            "KIND",
            "CREATED",
            "LAST USED",
            "FEATURES",
            "NAME",
        ]);
        for row in &self.authenticators {
            table.row([
                row.id.as_str(),
                row.kind,
                row.created.as_str(),
                row.last_used.as_str(),
                or_dash(&row.features()),
                or_dash(&row.title),
            ]);
        }
        table
    }

    pub(super) fn text(&self) -> String {
        let list = match self.authenticators.is_empty() {
            true => "authenticators: none".to_owned(),
            false => self.table().text(),
        };
        format!("{list}\nrecovery codes: {}", self.recovery_codes.text())
    }
}

/// A kind of authenticator in words.
pub(super) fn kind(channel: Channel) -> &'static str {
    match channel {
        Channel::Authenticator => "authenticator",
        Channel::Email => "e-mail",
        Channel::Passkey => "passkey",
        Channel::Unspecified => "-",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_authenticators_name_cannot_forge_a_line() {
        let passkey = Authenticator {
            authenticator_id: "7".to_owned(),
            channel: Channel::Passkey.into(),
            title: "key\nrecovery codes: none\u{1b}[2K".to_owned(),
            passwordless: true,
            attested: true,
            ..Authenticator::default()
        };
        let account = Account {
            authenticators: vec![passkey],
            recovery_codes: Some(RecoveryCodes {
                voided: true,
                ..RecoveryCodes::default()
            }),
            ..Account::default()
        };
        let text = Inventory::new(&account).text();
        let lines: Vec<&str> = text.lines().collect();
        assert_eq!(lines.len(), 3, "{text}");
        let end = r"passwordless, attested  key\nrecovery codes: none\u{1b}[2K";
        assert!(lines[1].ends_with(end), "{text}");
        assert!(lines[2].starts_with("recovery codes: void"), "{text}");
    }
}
