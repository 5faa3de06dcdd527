//! An account with several authenticators: the limit, the first one, apps and the mailbox.

use super::*;
use domain::access::keys::Purpose;
use domain::apply::rules::{V4, V5};
use domain::auth::authenticator::AUTHENTICATORS_MAX;
use domain::auth::change::Reason;
use domain::auth::factor::Channel;
use domain::topology::cluster;

#[test]
fn account_holds_ten_authenticators_and_no_more() {
    let mut world = ready();
    for _ in 2..AUTHENTICATORS_MAX {
        add(&mut world, "AU1", PASSKEY);
    }
    // Two additions compete for the last place.
    let (token, procedure) = open_addition(&mut world, "AU1", APP);
    add(&mut world, "AU1", APP);
    assert_eq!(ids(&world, "AU1").len(), 10);
    let late = confirm_addition(token, procedure, proof_of(&mut world, APP));
    assert_refused(&mut world, late, Rejection::AuthenticatorLimit);
    let proofs = (by_card(&mut world, "AU1"), Some(right(&world, "AU1")));
    let (_, eleventh) = begin_addition(&mut world, proofs, PASSKEY, None);
    assert_refused(&mut world, eleventh, Rejection::AuthenticatorLimit);
    let first = ids(&world, "AU1")[0];
    remove(&mut world, "AU1", first);
    add(&mut world, "AU1", MAILBOX);
}

#[test]
fn channel_from_before_the_upgrade_becomes_the_first_authenticator() {
    let mut world = World::in_session_1_under(V4);
    world.initiate("AU1", PASSWORD, false);
    let initiated_at = world.now;
    assert!(issued(&world.login_later("AU1", OtpOnline, PASSWORD, None)));
    let accounts = world.state.digests().account;
    let raise = cluster::Command::RaiseRules { to: V5 };
    world.done(&node(), Command::Cluster(raise));
    assert_eq!(world.state.digests().account, accounts);
    let label = |world: &World| otp(world, "AU1").authenticators().next().unwrap().0;
    let first = label(&world);
    assert_eq!(first.id, AuthenticatorId(0));
    assert_eq!((first.created_at, first.last_used), (initiated_at, None));
    take_notices(&mut world);
    assert!(issued(&world.login_later("AU1", OtpOnline, PASSWORD, None)));
    assert_eq!(label(&world).last_used, Some(world.now));
    assert_eq!(take_notices(&mut world), [], "a login is no change");
    let spare = add(&mut world, "AU1", APP);
    assert_eq!(ids(&world, "AU1"), [first.id, spare]);
    assert!(world.accepts_step("AU1", totp::step(world.now)));
}

#[test]
fn each_authenticator_has_its_own_name_and_dates() {
    let mut world = ready();
    let added_at = world.now;
    let spare = add(&mut world, "AU1", APP);
    assert!(accepts_app(&mut world, "AU1", spare));
    let otp = otp(&world, "AU1");
    let labels: Vec<_> = otp.authenticators().map(|(label, _)| label).collect();
    assert_eq!(labels[0].last_used, None);
    assert_eq!(labels[1].name, "spare");
    assert_eq!(labels[1].created_at, added_at);
    assert_eq!(labels[1].last_used, Some(world.now));
}

#[test]
fn code_counts_only_for_an_app_of_the_same_account() {
    let mut world = ready();
    let key = add(&mut world, "AU1", PASSKEY);
    let foreign = add(&mut world, "AU2", APP);
    for other in [key, foreign, AuthenticatorId(0)] {
        assert!(!accepts_app(&mut world, "AU1", other));
    }
    assert_eq!(world.code_failures("AU1"), 3);
    let app = ids(&world, "AU1")[0];
    remove(&mut world, "AU1", app);
    assert!(!accepts_app(&mut world, "AU1", app));
    assert!(!world.accepts_step("AU1", totp::step(world.now)));
}

#[test]
fn time_step_is_used_once_for_all_apps_of_an_account() {
    let mut world = ready();
    let spare = add(&mut world, "AU1", APP);
    let first = ids(&world, "AU1")[0];
    for (used, other) in [(spare, first), (first, spare)] {
        assert!(accepts_app(&mut world, "AU1", used));
        assert!(!accepts_app(&mut world, "AU1", used));
        assert!(!accepts_app(&mut world, "AU1", other));
        tick(&mut world);
    }
}

#[test]
fn spare_apps_code_from_a_branch_is_refused_after_rollover_i6() {
    for is_removed in [false, true] {
        let mut main = ready();
        let spare = add(&mut main, "AU1", APP);
        let mut branch = open_branch(&mut main);
        branch.at(SATURDAY_2300.minus(1_000));
        let used = app_code(&branch, spare);
        assert!(accepts_app(&mut branch, "AU1", spare));
        if is_removed {
            remove(&mut branch, "AU1", spare);
        }
        roll_over_and_serve(&mut main, &mut branch);
        assert_eq!(log_in(&mut main, "AU1", Proof::Code(used)).result, WRONG);
        assert!(main.accepts_step("AU2", used.step().unwrap()));
        assert!(accepts_app(&mut main, "AU1", spare));
    }
}

#[test]
fn spare_apps_code_from_a_wrong_clock_stays_spent_after_the_repair() {
    let mut world = ready();
    let spare = add(&mut world, "AU1", APP);
    let (correct, wrong) = (world.now, world.now.plus(HOUR));
    world.at(wrong);
    assert!(accepts_app(&mut world, "AU1", spare));
    crate::log_entries::clock_repair::repair(&mut world, correct);
    tick(&mut world);
    assert!(accepts_app(&mut world, "AU1", spare));
    world.at(wrong);
    assert!(!accepts_app(&mut world, "AU1", spare));
}

#[test]
fn spare_mailbox_gets_a_code_only_on_request() {
    let mut world = ready();
    add(&mut world, "AU1", MAILBOX);
    let is_mailed = |outcome: Outcome| match outcome.result {
        ApplyResult::Done(Answer::LoginOpened { send_code, .. }) => send_code,
        other => panic!("{other:?}"),
    };
    let mailed = || Proof::Code(CodeProof::Mailed { matched: true });
    for (who, password, has_code) in [
        ("AU1", "guess", false),
        ("AU2", PASSWORD, false),
        ("AU1", PASSWORD, true),
    ] {
        let (login, begun) = world.open_login(who, OtpOnline, password, None);
        assert!(password != PASSWORD || !is_mailed(begun));
        assert_eq!(world.end_login(login, mailed(), 1).result, WRONG);
        let code = Some(encrypted("code"));
        let resend = Command::Login(login::Command::Resend { login, code });
        assert_eq!(is_mailed(world.submit(&front(), resend)), has_code);
        assert_eq!(issued(&world.end_login(login, mailed(), 2)), has_code);
    }
    let token = world
        .state
        .tokens()
        .get(world.tokens.last().unwrap(), world.now);
    assert_eq!(token.unwrap().channel, Some(MAILBOX));
}

#[test]
fn mailbox_can_be_added_only_once() {
    let mut world = ready();
    add(&mut world, "AU1", MAILBOX);
    let proofs = (by_card(&mut world, "AU1"), Some(right(&world, "AU1")));
    let (_, again) = begin_addition(&mut world, proofs, MAILBOX, None);
    assert_refused(&mut world, again, Rejection::AuthenticatorExists);
}

#[test]
fn code_that_was_mailed_before_the_mailbox_was_revoked_is_refused() {
    let mut world = ready();
    world.initiate("AU3", PASSWORD, true);
    let (login, _) = world.open_login("AU3", OtpOnline, PASSWORD, None);
    let mailbox = ids(&world, "AU3")[0];
    revoke(&mut world, "AU3", mailbox);
    let mailed = Proof::Code(CodeProof::Mailed { matched: true });
    assert_eq!(world.end_login(login, mailed, 1).result, WRONG);
    let (_, begun) = world.open_login("AU3", OtpOnline, PASSWORD, None);
    assert!(matches!(
        begun.result,
        ApplyResult::Done(Answer::LoginOpened { send_code, .. }) if !send_code
    ));
}

#[test]
fn released_replacement_replaces_apps_and_the_mailbox_but_keeps_passkeys() {
    let mut world = ready();
    let [_, _, key] = [APP, MAILBOX, PASSKEY].map(|kind| add(&mut world, "AU1", kind));
    let token = world.card_token("AU1");
    take_notices(&mut world);
    let replaced = world.replace_channel(token, PASSWORD, Reason::Routine);
    assert!(is_done(&replaced.result), "{replaced:?}");
    assert_eq!(kinds(&world, "AU1"), [PASSKEY, APP]);
    assert_eq!(ids(&world, "AU1")[0], key);
    assert_notified(&mut world, "AU1", Notice::ChannelReplaced);
}

#[test]
fn key_rotation_re_encrypts_the_seed_of_every_app() {
    let mut world = crate::operators::keys::founded();
    world.start("S1", SATURDAY_1800);
    world.initiate("AU1", PASSWORD, false);
    let [_, _, last] = [APP, MAILBOX, APP].map(|kind| add(&mut world, "AU1", kind));
    let seeds = |world: &World| -> Vec<_> {
        let otp = otp(world, "AU1");
        let seed = |(_, channel): (_, &Channel)| match channel {
            Channel::Authenticator { seed, .. } => Some((seed.key, seed.bytes.clone())),
            _ => None,
        };
        otp.authenticators().filter_map(seed).collect()
    };
    let expected: Vec<_> = seeds(&world).into_iter().map(|one| (3, one.1)).collect();
    assert_eq!(expected.len(), 3);
    take_notices(&mut world);
    crate::operators::keys::put_to_use(&mut world, 3, Purpose::Seal);
    let values = crate::operators::keys::waiting(&world.state, 3);
    assert!(is_done(&crate::operators::keys::reencrypt(
        &mut world, 3, values
    )));
    assert_eq!(seeds(&world), expected);
    assert_eq!(world.state.values_encrypted_by(1), 0);
    assert_eq!(take_notices(&mut world), []);
    assert!(accepts_app(&mut world, "AU1", last));
}
