//! Enforcing the hardware allow-list on passkeys that are already enrolled.

use super::*;
use domain::auth::authenticator::allow_list::{self, AllowList};

/// Settings whose only entry holds these certificates.
fn allowing(vendors: &[&str], enforce_allow_list: bool) -> PasskeySettings {
    let pem = |body| format!("-----BEGIN CERTIFICATE-----\n{body}\n-----END CERTIFICATE-----\n");
    PasskeySettings {
        attestation_anchors: vec![vendors.iter().map(pem).collect()],
        enforce_allow_list,
        ..passkey_settings()
    }
}

fn add_attested(world: &mut World, who: &str, vendors: &[&str], model: u8) -> AuthenticatorId {
    let settings = allowing(vendors, false);
    let new = Passkey {
        is_attested: true,
        attested_by: allow_list::anchors(&settings).map(|(id, _)| id).collect(),
        model: [model; 16],
        ..new_passkey(world)
    };
    add_proved(world, who, PASSKEY, created(&new))
}

#[test]
fn enforced_allow_list_refuses_unattested_passkeys_dropped_vendors_and_other_models() {
    let mut world = ready();
    let keys = [
        (add(&mut world, "AU1", PASSKEY), false),
        (add_attested(&mut world, "AU1", &["AAAA"], 1), true),
        (add_attested(&mut world, "AU1", &["AAAA"], 2), false),
        (add_attested(&mut world, "AU1", &[], 1), true),
        (add_attested(&mut world, "AU1", &["BBBB"], 1), false),
    ];
    for is_enforced in [false, true, false] {
        let settings = PasskeySettings {
            models: vec!["01010101-0101-0101-0101-010101010101".to_owned()],
            ..allowing(&["CCCC", "  AA\r\n  AA"], is_enforced)
        };
        set_passkeys(&mut world, settings);
        for (key, is_listed) in keys {
            let works = is_listed || !is_enforced;
            assert_eq!(log_in_alone(&mut world, "AU1", key).is_some(), works);
            assert_eq!(accepts_passkey(&mut world, "AU1", key), works);
        }
    }
}

#[test]
fn enforcement_ends_only_the_passkey_logins_of_affected_accounts_and_only_once() {
    let mut world = ready();
    let unlisted = add(&mut world, "AU1", PASSKEY);
    let [spare, other] = ["AU1", "AU2"].map(|who| add_attested(&mut world, who, &["AAAA"], 1));
    let tokens = [
        log_in_alone(&mut world, "AU1", unlisted).unwrap(),
        log_in_alone(&mut world, "AU2", other).unwrap(),
        world.card_token("AU1"),
    ];
    set_passkeys(&mut world, allowing(&["AAAA"], true));
    assert_eq!(
        tokens.map(|token| world.is_live(token)),
        [false, true, true]
    );
    let later = log_in_alone(&mut world, "AU1", spare).unwrap();
    set_passkeys(&mut world, allowing(&["AAAA", "BBBB"], true));
    assert!(world.is_live(later));
}

#[test]
fn app_is_no_spare_for_an_administrator_who_needs_a_passkey() {
    let world = ready();
    let policy = Policy {
        passkeys: Some(Box::new(allowing(&["AAAA"], true))),
        phishing_resistant_administrators: true,
        ..world.state.policy().clone()
    };
    let list = AllowList::from_policy(&policy).unwrap();
    let locks_out = |who| list.locks_out(&policy, world.state.account(&id(who)).unwrap());
    assert_eq!(["AU1", "AD1"].map(locks_out), [false, true]);
}

#[test]
fn last_usable_authenticator_stays_beside_a_refused_passkey() {
    let mut world = ready();
    let (app, unlisted) = (ids(&world, "AU1")[0], add(&mut world, "AU1", PASSKEY));
    set_passkeys(&mut world, allowing(&["AAAA"], true));
    let token = by_card(&mut world, "AU1");
    let command = removal(token, app, Some(right(&world, "AU1")));
    assert_refused(&mut world, command, Rejection::LastAuthenticator);
    remove(&mut world, "AU1", unlisted);
}
