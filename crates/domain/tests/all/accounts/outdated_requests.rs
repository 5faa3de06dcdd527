//! Change requests for an account that has changed in the meantime (S34).

use crate::accounts::change_request::{CARRIED, account, refused, two_admins};
use crate::world::*;
use domain::apply::outcome::Result as ApplyResult;
use domain::auth::change::Reason;
use domain::auth::factor::Method;
use domain::auth::portal::LandingOption;
use domain::directory::account;
use domain::directory::change_request::{Act, Command as Change, approval_refusal};
use domain::{ChangeRequestId, Command, Rejection};

#[test]
fn request_with_a_stale_etag_is_rejected() {
    let (mut world, maker, _) = two_admins();
    let seen = account(&world, "AU1").shown_etag(&world.state);
    world.suspend(&operator("ann"), None, "AU1");
    let make = |world: &mut World, seen| {
        let request = ChangeRequestId(world.next_id());
        world
            .submit(
                &front(),
                Command::ChangeRequest(Change::Make {
                    id: request,
                    account: id("AU1"),
                    act: Act::Resume,
                    reason: "back from leave".into(),
                    change_reason: domain::auth::change::Reason::default(),
                    token: Some(maker),
                    seen: Some(seen),
                    verifier: None,
                }),
            )
            .result
    };
    assert_eq!(
        make(&mut world, seen),
        ApplyResult::Rejected(Rejection::ChangedSince)
    );
    let seen = account(&world, "AU1").shown_etag(&world.state);
    assert_eq!(make(&mut world, seen), CARRIED);
}

/// A world in which the same change can be requested twice. Such pairs outlive an upgrade.
fn with_duplicates() -> World {
    World::in_session_1_under(domain::apply::rules::V4)
}

#[test]
fn pending_request_to_resume_an_account_cannot_lift_a_later_suspension_s34() {
    let mut world = with_duplicates();
    let (maker, checker) = (world.card_token("AD1"), world.card_token("AD2"));
    world.suspend(&operator("ann"), None, "AU1");
    let (forgotten, _) = world.make(&front(), Some(maker), "AU1", Act::Resume);
    world.apply_change("AU1", Act::Resume);
    world.at(world.now.plus(MINUTE));
    world.suspend(&operator("ann"), None, "AU1");
    let before = account(&world, "AU1").clone();
    let approved = world.approve_change(&front(), Some(checker), forgotten);
    assert_eq!(refused(&approved), Rejection::ChangeRequestOutdated);
    assert_eq!(account(&world, "AU1"), &before);
    let (state, now) = (&world.state, world.now);
    let stored = state.change_requests().get(&forgotten, now).unwrap();
    let for_maker = approval_refusal(state, now, stored, &stored.maker);
    assert_eq!(for_maker, Some(Rejection::ChangeRequestOutdated));
    // A new request, made after the second suspension, succeeds.
    world.apply_change("AU1", Act::Resume);
    assert!(account(&world, "AU1").active());
}

/// An event that changes an account.
type AccountEvent = fn(&mut World);

/// Disables card logins for `AU1`.
fn card_off(world: &mut World) {
    let command = account::Command::DisableMethod {
        account: id("AU1"),
        token: None,
        method: Method::Smartcard,
        from: None,
        reason: "stolen".into(),
    };
    world.done(&operator("ann"), Command::Account(command));
}

fn fail_login(world: &mut World) {
    world.begin_login("AU1", LandingOption::SmartcardOnlineAndReports, "wrong");
}

fn email(address: &str) -> Act {
    Act::SetEmail(address.to_owned())
}

fn card(number: &str) -> Act {
    Act::RegisterCard {
        number: domain::CardNumber::parse(number).unwrap(),
        password: encrypted("new"),
    }
}

/// A test case: the requested change, its precondition, and an event that makes it outdated.
type OutdatedCase = (fn() -> Act, AccountEvent, AccountEvent);

const OUTDATED_CASES: [OutdatedCase; 7] = [
    (
        || email("a@b.c"),
        |_| (),
        |world| world.apply_change("AU1", email("d@e.f")),
    ),
    (
        || card("CARD-1"),
        |_| (),
        |world| world.apply_change("AU1", card("CARD-2")),
    ),
    // Another request registered the card, and it was then revoked. It must not be restored.
    (
        || card("CARD-1"),
        |_| (),
        |world| {
            world.apply_change("AU1", card("CARD-1"));
            world.at(world.now.plus(MINUTE));
            let revoke = account::Command::RevokeCard {
                account: id("AU1"),
                token: None,
                reason: "stolen".into(),
            };
            world.done(&operator("ann"), Command::Account(revoke));
        },
    ),
    (
        || Act::AllowMethod(Method::Smartcard),
        card_off,
        |world| {
            world.apply_change("AU1", Act::AllowMethod(Method::Smartcard));
            world.at(world.now.plus(MINUTE));
            card_off(world);
        },
    ),
    (
        || Act::Unlock(Method::Smartcard),
        fail_login,
        |world| {
            world.apply_change("AU1", Act::Unlock(Method::Smartcard));
            fail_login(world);
        },
    ),
    (
        || Act::ResetPassword,
        |_| (),
        |world| {
            world.at(world.now.plus(MINUTE));
            world.login("AU1", LandingOption::OtpOnline, "first");
            let token = *world.tokens.last().unwrap();
            world.change_password(token, "first", "second", Reason::Routine);
        },
    ),
    (
        || Act::Delete,
        |_| (),
        |world| {
            let token = Some(world.card_token("AD1"));
            let rename = account::Command::SetTitle {
                account: id("AU1"),
                token,
                title: "Somebody else".into(),
                seen: None,
            };
            world.done(&front(), Command::Account(rename));
        },
    ),
];

#[test]
fn change_request_cannot_be_approved_once_the_field_that_it_targets_has_changed_s34() {
    for (at, (act, prepare, invalidate)) in OUTDATED_CASES.into_iter().enumerate() {
        let mut world = with_duplicates();
        world.initiate("AU1", "first", false);
        prepare(&mut world);
        let (maker, checker) = match act() {
            Act::RegisterCard { .. } => ((operator("ann"), None), (operator("ben"), None)),
            _ => {
                let two = ["AD1", "AD2"].map(|name| world.card_token(name));
                ((front(), Some(two[0])), (front(), Some(two[1])))
            }
        };
        let (request, made) = world.make(&maker.0, maker.1, "AU1", act());
        assert_eq!(made.result, CARRIED, "{at}");
        let mut changed = world.clone();
        invalidate(&mut changed);
        let before = changed.state.digests().account;
        let approved = changed.approve_change(&checker.0, checker.1, request);
        assert_eq!(refused(&approved), Rejection::ChangeRequestOutdated, "{at}");
        assert_eq!(changed.state.digests().account, before, "{at}");
        // An ordinary login does not make the request outdated.
        world.at(world.now.plus(MINUTE));
        world.login("AU1", LandingOption::OtpOnline, "first");
        let approved = world.approve_change(&checker.0, checker.1, request);
        assert_eq!(approved.result, CARRIED, "{at}");
    }
}

#[test]
fn etag_does_not_show_whether_a_guessed_password_was_right() {
    let mut world = World::in_session_1();
    let seen = account(&world, "AU1").shown_etag(&world.state);
    for guess in ["friday", "a guess"] {
        let option = domain::auth::portal::LandingOption::SmartcardOnlineAndReports;
        world.open_login("AU1", option, guess, None);
        assert_eq!(account(&world, "AU1").shown_etag(&world.state), seen);
    }
}
