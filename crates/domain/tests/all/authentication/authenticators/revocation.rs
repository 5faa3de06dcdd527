//! Administrators revoke one authenticator or all of them, on the main line or on a branch.

use std::collections::BTreeMap;

use super::*;
use domain::audit::{Kind, RepeatReason};
use domain::auth::change::Reason;
use domain::removal::Reply;

/// Gives `AU1` a spare of each kind, and recovery codes. Returns the passkey.
fn equip(world: &mut World) -> (AuthenticatorId, Passkey) {
    let [_, _, key] = [APP, MAILBOX, PASSKEY].map(|kind| add(world, "AU1", kind));
    create_codes(world, "AU1", 1);
    take_notices(world);
    (key, passkey(world, "AU1", key))
}

/// Asserts that `AU1` has only one new app, and that the passkey and the codes are gone.
#[track_caller]
fn assert_nothing_survives(world: &mut World, (key, stolen): &(AuthenticatorId, Passkey)) {
    assert_eq!(kinds(world, "AU1"), [APP]);
    assert_eq!(world.state.account_of_passkey(&stolen.credential_id), None);
    assert_eq!(log_in_alone(world, "AU1", *key), None);
    assert!(!accepts_passkey(world, "AU1", *key));
    let request = recovery(world, "AU1", hashes(1)[0], APP);
    assert_fails(world, recover(&request), WRONG);
}

#[test]
fn administrator_revokes_one_authenticator_at_once_and_a_second_person_reviews_it() {
    let mut world = ready();
    let (key, stolen) = equip(&mut world);
    let thief = log_in_alone(&mut world, "AU1", key).unwrap();
    let (open, _) = world.open_login("AU1", OtpOnline, PASSWORD, None);
    let admin = world.card_token("AD1");
    world.done(&front(), revocation("AU1", key, Some(admin)));
    let record = world.rows.last().unwrap().clone();
    assert_eq!(record.authenticator(), Some((key, PASSKEY)));
    assert_eq!(
        (record.by.as_str(), record.repeat),
        ("AD1", Some(RepeatReason::AuthenticatorRemoval))
    );
    assert_eq!(kinds(&world, "AU1"), [APP, APP, MAILBOX]);
    assert_eq!(world.state.account_of_passkey(&stolen.credential_id), None);
    assert!(!world.is_live(thief));
    let late = Proof::Passkey(Some(signed(&world, key)));
    assert_eq!(world.end_login(open, late, 1).result, WRONG);
    assert_notified(&mut world, "AU1", Notice::AuthenticatorRemoved(PASSKEY));
    let reviews: Vec<_> = world.state.reviews(world.now).map(|one| one.kind).collect();
    assert_eq!(reviews, [Kind::AuthenticatorRemoved]);
    let again = revocation("AU1", key, Some(admin));
    assert_refused(&mut world, again, Rejection::NoSuchAuthenticator);
}

#[test]
fn only_the_firms_administrators_and_operators_may_revoke() {
    let mut world = ready();
    for (by, whose, why) in [
        ("AU2", "AU1", Rejection::NotAllowed),
        ("AU1", "AU1", Rejection::NotAllowed),
        ("BD1", "AU1", Rejection::OtherParticipant),
        ("AD2", "AD1", Rejection::OtherParticipant),
    ] {
        let token = world.card_token(by);
        let command = revocation(whose, ids(&world, whose)[0], Some(token));
        assert_refused(&mut world, command, why);
    }
    let command = revocation("AD1", ids(&world, "AD1")[0], None);
    for actor in [front(), back(), node()] {
        assert_refused_for(&mut world, &actor, command.clone(), Rejection::NotAllowed);
    }
    world.done(&operator("ann"), command);
}

#[test]
fn revoking_the_last_authenticator_is_no_reset() {
    let mut world = ready();
    create_codes(&mut world, "AU1", 1);
    let app = ids(&world, "AU1")[0];
    revoke(&mut world, "AU1", app);
    assert!(otp(&world, "AU1").locked());
    assert!(!accepts_app(&mut world, "AU1", app));
    // The password and the mailbox alone set nothing up.
    world.request_activation("AU1");
    let second = SecondProof::CurrentPassword(right(&world, "AU1"));
    let setting = SetUpTarget::Channel(new_app(&mut world));
    let (_, begin) = begin_set_up(&mut world, "AU1", second, setting);
    assert_fails(&mut world, begin, WRONG);
    let mut by_reset = world.clone();
    by_reset.apply_change("AU1", Change::ResetChannel);
    set_up_again(&mut by_reset, "AU1");
    replace_lost(&mut world, "AU1", hashes(1)[0], &[app]);
    for mut world in [world, by_reset] {
        assert_eq!(kinds(&world, "AU1"), [APP]);
        assert!(issued(&world.login_later("AU1", OtpOnline, PASSWORD, None)));
    }
}

#[test]
fn revoke_otp_and_both_resets_remove_every_authenticator_and_recovery_code() {
    for reset in [None, Some(Change::ResetBoth), Some(Change::ResetChannel)] {
        let mut world = ready();
        let stolen = equip(&mut world);
        let thief = log_in_alone(&mut world, "AU1", stolen.0).unwrap();
        let begun = recovery(&mut world, "AU1", hashes(1)[9], PASSKEY);
        world.done(&front(), recover(&begun));
        match reset.clone() {
            Some(act) => world.apply_change("AU1", act),
            None => drop(world.revoke_otp("AU1")),
        }
        assert!(!world.is_live(thief));
        assert_eq!(
            world.state.account_of_passkey(&stolen.1.credential_id),
            None
        );
        assert_eq!(log_in_alone(&mut world, "AU1", stolen.0), None);
        assert_eq!(codes_left(&world, "AU1"), 0);
        let complete = completion(&mut world, &begun, &[]);
        assert_refused(&mut world, complete.clone(), Rejection::ProcedureEnded);
        match reset {
            Some(Change::ResetChannel) => set_up_again(&mut world, "AU1"),
            _ => drop(world.initiate("AU1", PASSWORD, false)),
        }
        assert_refused(&mut world, complete, Rejection::ProcedureEnded);
        assert_nothing_survives(&mut world, &stolen);
    }
}

#[test]
fn deleting_an_account_frees_its_passkeys() {
    let mut world = ready();
    let (key, stored) = equip(&mut world);
    world.apply_change("AU1", Change::Delete);
    assert_eq!(world.state.account_of_passkey(&stored.credential_id), None);
    assert_eq!(log_in_alone(&mut world, "AU1", key), None);
}

#[test]
fn each_removal_on_a_branch_must_be_repeated_and_a_suspension_is_no_repeat() {
    let mut main = ready();
    let (key, _) = equip(&mut main);
    let app = ids(&main, "AU1")[1];
    let mut branch = open_branch(&mut main);
    let admin = branch.card_token("AD1");
    branch.done(&front(), revocation("AU1", key, Some(admin)));
    remove(&mut branch, "AU1", app);
    close_both(&mut main, &mut branch);
    let evidence = branch.evidence();
    let mut items = evidence.must_repeat.clone();
    items.sort_by_key(|item| item.sequence);
    let found: Vec<_> = items.iter().map(|it| (it.kind, it.authenticator)).collect();
    let expected = [(key, PASSKEY), (app, APP)];
    let expected = expected.map(|one| (RepeatReason::AuthenticatorRemoval, Some(one)));
    assert_eq!(found, expected);
    let replies = items.iter().map(|item| (item.sequence, Reply::Repeated));
    let replies: BTreeMap<_, _> = replies.collect();
    main.suspend(&operator("ann"), None, "AU1");
    for item in &items {
        let before = stored(&main);
        let early = main.roll_over(evidence.clone(), replies.clone()).result;
        assert!(matches!(
            early,
            ApplyResult::Rejected(Rejection::NotRepeated { .. })
        ));
        assert!(stored(&main) == before);
        revoke(&mut main, "AU1", item.authenticator.unwrap().0);
    }
    assert!(is_done(&main.roll_over(evidence, replies).result));
    assert_eq!(kinds(&main, "AU1"), [APP, MAILBOX]);
}

#[test]
fn unanswered_revocation_holds_only_that_passkey() {
    let mut main = ready();
    let (key, _) = equip(&mut main);
    let mut branch = open_branch(&mut main);
    revoke(&mut branch, "AU1", key);
    close_both(&mut main, &mut branch);
    main.done(&node(), roll_over(branch.evidence()));
    main.start("S3", SATURDAY_2300);
    assert_eq!(log_in_alone(&mut main, "AU1", key), None);
    assert!(!accepts_passkey(&mut main, "AU1", key));
    tick(&mut main);
    let app = ids(&main, "AU1")[0];
    assert!(accepts_app(&mut main, "AU1", app));
}

#[test]
fn reset_on_a_branch_is_repeated_only_by_removing_everything() {
    for reset in [Change::ResetBoth, Change::ResetChannel] {
        let mut main = ready();
        let stolen = equip(&mut main);
        let mut branch = open_branch(&mut main);
        branch.apply_change_for("AU1", reset, Reason::LostOrCompromised);
        close_both(&mut main, &mut branch);
        let evidence = branch.evidence();
        let item = evidence.must_repeat[0].sequence;
        let replies = BTreeMap::from([(item, Reply::Repeated)]);
        // The recovery codes would survive this.
        for one in ids(&main, "AU1") {
            revoke(&mut main, "AU1", one);
        }
        let early = main.roll_over(evidence.clone(), replies.clone()).result;
        let not_repeated = Rejection::NotRepeated { item };
        assert_eq!(early, ApplyResult::Rejected(not_repeated));
        main.revoke_otp("AU1");
        assert!(is_done(&main.roll_over(evidence, replies).result));
        main.start("S3", SATURDAY_2300);
        main.initiate("AU1", PASSWORD, false);
        assert_nothing_survives(&mut main, &stolen);
    }
}

#[test]
fn password_reset_after_the_last_revocation_leads_to_a_new_initiation() {
    let mut world = ready();
    let app = ids(&world, "AU1")[0];
    revoke(&mut world, "AU1", app);
    world.apply_change("AU1", Change::ResetPassword);
    assert!(is_done(&world.initiate("AU1", "second", false).result));
    assert!(issued(&world.login_later("AU1", OtpOnline, "second", None)));
}
