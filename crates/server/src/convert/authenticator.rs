//! Converts an account's authenticators and recovery codes to messages, without their secrets.

use domain::State;
use domain::auth::authenticator::{AuthenticatorId, Label, recovery};
use domain::auth::factor::Channel;
use domain::directory::account::Account;
use proto::account::v1 as wire;

use super::status::{Field, Refusal};

/// Lists the account's authenticators, oldest first.
#[must_use]
pub fn authenticators(account: &Account) -> Vec<wire::Authenticator> {
    let all = account.otp.iter().flat_map(|otp| otp.authenticators());
    all.map(|(label, channel)| to_message(label, channel))
        .collect()
}

fn to_message(label: Label, channel: &Channel) -> wire::Authenticator {
    let passkey = channel.passkey();
    wire::Authenticator {
        authenticator_id: label.id.to_string(),
        channel: super::channel(Some(channel.kind())).into(),
        title: label.name,
        create_time: Some(super::time(label.created_at)),
        last_use_time: label.last_used.map(super::time),
        syncable: passkey.is_some_and(|one| one.is_syncable),
        attested: passkey.is_some_and(|one| one.is_attested),
        passwordless: passkey.is_some_and(|one| one.verifies_user),
    }
}

/// Describes the account's recovery codes. None counts as unused if they are void, or the policy
/// has turned them off.
#[must_use]
pub fn recovery_codes(state: &State, account: &Account) -> wire::RecoveryCodes {
    let otp = account.otp.as_ref();
    let stored = otp.and_then(|otp| otp.inventory.recovery.as_ref());
    let unused = recovery::usable_codes(state, account).map_or(0, |codes| codes.hashes.len());
    wire::RecoveryCodes {
        unused_count: u32::try_from(unused).unwrap_or(u32::MAX),
        create_time: stored.map(|codes| super::time(codes.created_at)),
        voided: stored.is_some_and(|codes| codes.is_void(state)),
    }
}

/// Reads an authenticator's id.
///
/// # Errors
/// `MALFORMED_<FIELD>` unless the text is a whole number.
pub fn read_id(text: &str, field: &'static str) -> Result<AuthenticatorId, Refusal> {
    let should_be = "the number that the account's list of authenticators shows";
    let id = text.trim().parse().map(AuthenticatorId);
    id.map_err(|_| Refusal::malformed(Field::Other(field), should_be))
}

#[cfg(test)]
pub(crate) mod tests {
    use domain::auth::attempts::CONSECUTIVE_FAILURES_MAX;
    use domain::auth::authenticator::passkey::Passkey;
    use domain::auth::authenticator::{Authenticator, Inventory};
    use domain::auth::factor::{Otp, Password, Reset};
    use domain::directory::account::transfer::TransferRecord;
    use domain::directory::account::{Class, Status};
    use domain::{Ciphertext, Digest, UnixMs};

    use super::*;
    use crate::convert;

    /// User U1 of participant C1, with the mailbox, passkey 7 and one recovery code.
    pub(crate) fn account_with_passkey() -> Account {
        let passkey = Authenticator {
            label: Label {
                id: AuthenticatorId(7),
                name: "Laptop".to_owned(),
                created_at: UnixMs(7_000),
                last_used: Some(UnixMs(9_000)),
            },
            channel: Channel::Passkey(Box::new(Passkey {
                credential_id: vec![1],
                public_key: vec![2],
                rp_id: "example.com".to_owned(),
                user_handle: vec![3; 16],
                counter: 0,
                verifies_user: true,
                is_syncable: false,
                model: [0; 16],
                is_attested: false,
                attested_by: Vec::new(),
            })),
        };
        let otp = Otp {
            password: Password {
                verifier: Ciphertext {
                    key: 1,
                    nonce: [0; 12],
                    bytes: Vec::new(),
                },
                version: 1,
                set_at: UnixMs(1_000),
            },
            channel: Channel::Email,
            failures: 0,
            initiated_at: UnixMs(1_000),
            changed_at: UnixMs(1_000),
            reset: None,
            spent_steps: None,
            inventory: Inventory {
                spares: vec![passkey],
                recovery: Some(recovery::RecoveryCodes {
                    spent: std::collections::BTreeSet::new(),
                    hashes: [Digest::ZERO].into(),
                    created_at: UnixMs(2_000),
                    generation: 0,
                }),
                ..Inventory::default()
            },
        };
        Account {
            id: "U1".parse().unwrap(),
            participant: "C1".parse().unwrap(),
            class: Class::User,
            title: String::new(),
            email: None,
            status: Status::Active,
            card: None,
            otp: Some(Box::new(otp)),
            attempts: Default::default(),
            passwords_set: 1,
            last_login: None,
            usage: Default::default(),
            taken_at: None,
            leaving: None,
            last_counters: None,
            lost: Default::default(),
            suspensions: Vec::new(),
            import: None,
            review: None,
            refused_passwords: Vec::new(),
            transfer: None,
            methods: Default::default(),
            subject: None,
            roles: Default::default(),
            keys: None,
        }
    }

    fn message(change: impl FnOnce(&mut Otp)) -> wire::Account {
        let mut account = account_with_passkey();
        change(account.otp.as_deref_mut().unwrap());
        convert::account(&State::unfounded(), &account)
    }

    #[test]
    fn account_lists_its_older_channel_first_and_ids_round_trip() {
        let listed = message(|_| {}).authenticators;
        let read = |one: &wire::Authenticator| {
            let id = read_id(&one.authenticator_id, "id").unwrap();
            (id.0, one.channel(), one.passwordless)
        };
        let expected = [
            (0, wire::Channel::Email, false),
            (7, wire::Channel::Passkey, true),
        ];
        assert_eq!(listed.iter().map(read).collect::<Vec<_>>(), expected);
        for bad in ["", "-1", "Laptop"] {
            let refusal = read_id(bad, "authenticator_id").unwrap_err();
            assert_eq!(refusal.reason(), "MALFORMED_AUTHENTICATOR_ID");
        }
    }

    #[test]
    fn wrong_codes_lock_the_account_only_if_it_has_no_passkey() {
        let with_passkey = message(|otp| otp.failures = CONSECUTIVE_FAILURES_MAX);
        assert_eq!(with_passkey.status(), wire::AccountStatus::Active);
        let without = message(|otp| {
            otp.failures = CONSECUTIVE_FAILURES_MAX;
            otp.inventory.spares.clear();
        });
        assert_eq!(without.status(), wire::AccountStatus::Locked);
    }

    #[test]
    fn account_whose_last_authenticator_was_revoked_is_locked_and_has_no_channel() {
        let revoked = message(|otp| {
            otp.inventory.spares.clear();
            otp.inventory.is_revoked = true;
        });
        assert_eq!(revoked.status(), wire::AccountStatus::Locked);
        assert_eq!(revoked.channel(), wire::Channel::Unspecified);
        assert!(revoked.authenticators.is_empty());
    }

    #[test]
    fn account_imported_with_only_a_password_is_not_locked() {
        let mut account = account_with_passkey();
        let otp = account.otp.as_deref_mut().unwrap();
        (otp.reset, otp.inventory) = (Some(Reset::Channel), Inventory::default());
        let status = |account: &Account| convert::account_status(&State::unfounded(), account);
        assert_eq!(status(&account), wire::AccountStatus::Locked);
        account.transfer = Some(Box::new(TransferRecord {
            name: None,
            name_digest: None,
            second_name: None,
            second_digest: None,
            credentials_at: Some(UnixMs(1_000)),
            lacks_factor: true,
        }));
        assert_eq!(status(&account), wire::AccountStatus::Active);
    }

    #[test]
    fn void_recovery_codes_do_not_count_as_unused() {
        let codes = |generation: u64| {
            let account = message(|otp| {
                otp.inventory.recovery.as_mut().unwrap().generation = generation;
            });
            let codes = account.recovery_codes.unwrap();
            (codes.unused_count, codes.voided)
        };
        assert_eq!((codes(0), codes(1)), ((1, false), (0, true)));
    }
}
