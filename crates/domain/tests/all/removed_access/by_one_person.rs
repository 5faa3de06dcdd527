//! Removal of access by one person: disabling a method, ending a token and revoking a card. Also
//! the audit of login attempts that were rejected without being checked.

use std::net::IpAddr;

use crate::world::*;
use domain::apply::outcome::Result as ApplyResult;
use domain::audit::{Kind, RepeatReason, Verdict};
use domain::auth::factor::Method;
use domain::auth::login::{Command as Login, Proof, UNCHECKED_ADDRESSES_MAX};
use domain::auth::migration::Switch;
use domain::auth::portal::LandingOption;
use domain::auth::token::TokenId;
use domain::directory::account;
use domain::directory::change_request::Act;
use domain::{Answer, Command, Outcome, Rejection, UnixMs};

const CARD: LandingOption = LandingOption::SmartcardOnlineAndReports;

fn refused(outcome: &Outcome) -> Rejection {
    match &outcome.result {
        ApplyResult::Rejected(rejection) => rejection.clone(),
        other => panic!("{other:?}"),
    }
}

fn disable_card(who: &str, token: Option<TokenId>, from: Option<UnixMs>) -> Command {
    Command::Account(account::Command::DisableMethod {
        account: id(who),
        token,
        method: Method::Smartcard,
        from,
        reason: "cards returned".to_owned(),
    })
}

fn switch(world: &World, who: &str) -> Switch {
    let account = world.state.account(&id(who)).unwrap();
    account.methods.get(Method::Smartcard)
}

#[test]
fn disabling_a_login_method_takes_one_person_and_enabling_it_takes_two() {
    let mut world = World::in_session_1();
    let (maker, checker) = (world.card_token("AD1"), world.card_token("AD2"));
    world.done(&front(), disable_card("AU1", Some(maker), None));
    assert_eq!(switch(&world, "AU1"), Switch::OffFrom(world.now));
    let row = world.rows.last().unwrap();
    assert_eq!((row.kind, row.by.as_str()), (Kind::MethodsSet, "AD1"));
    let login = world.login("AU1", CARD, "friday");
    let ApplyResult::FailedAttempt(Answer::Refused(rejection)) = &login.result else {
        panic!("{login:?}");
    };
    assert!(matches!(**rejection, Rejection::MethodOff { .. }));
    // The audit records the attempt and the reason for its rejection.
    let row = world.rows.last().unwrap();
    assert_eq!(
        (row.kind, &row.verdict),
        (Kind::LoginVerified, &Verdict::Failed)
    );
    assert_eq!(row.detail.as_deref(), Some("refused: MethodOff"));
    let again = world.rejected(&front(), disable_card("AU1", Some(maker), None));
    assert_eq!(again, Rejection::AlreadySo);

    let allow = Act::AllowMethod(Method::Smartcard);
    let (request, made) = world.make(&front(), Some(maker), "AU1", allow.clone());
    assert!(matches!(made.result, ApplyResult::Done(_)));
    assert!(
        !issued(&world.login("AU1", CARD, "friday")),
        "an unapproved request enables nothing"
    );
    let own = world.approve_change(&front(), Some(maker), request);
    assert_eq!(refused(&own), Rejection::MakerIsChecker);
    world.approve_change(&front(), Some(checker), request);
    assert_eq!(switch(&world, "AU1"), Switch::On);
    assert!(issued(&world.login("AU1", CARD, "friday")));
    let (_, again) = world.make(&front(), Some(maker), "AU1", allow);
    assert_eq!(refused(&again), Rejection::AlreadySo);
}

#[test]
fn administrator_can_disable_login_methods_only_for_users_of_their_own_firm() {
    let mut world = World::in_session_1();
    let admin = world.card_token("AD1");
    for who in ["BU1", "AD2", "NOBODY"] {
        let refusal = world.rejected(&front(), disable_card(who, Some(admin), None));
        assert_eq!(refusal, Rejection::OtherParticipant, "{who}");
    }
    let user = world.card_token("AU1");
    let refusal = world.rejected(&front(), disable_card("AU2", Some(user), None));
    assert_eq!(refusal, Rejection::NotAllowed);
    world.done(&operator("ann"), disable_card("AD2", None, None));
    // With a future start time, the method works until then.
    let later = world.now.plus(60_000);
    world.done(&front(), disable_card("AU1", Some(admin), Some(later)));
    assert!(issued(&world.login("AU1", CARD, "friday")));
    world.at(later);
    assert!(!issued(&world.login("AU1", CARD, "friday")));
    let later = world.now.plus(60_000);
    let before = world.state.digests().account;
    let refusal = world.rejected(&front(), disable_card("AU1", Some(admin), Some(later)));
    assert_eq!(refusal, Rejection::AlreadySo);
    assert_eq!(world.state.digests().account, before);
}

#[test]
fn login_method_disabled_on_a_branch_goes_on_the_must_repeat_list() {
    let mut world = World::in_session_1();
    world.close("S1", SATURDAY_2000);
    world.open_session_2(SATURDAY_2000);
    let mut branch = world.branch();
    let admin = branch.card_token("AD1");
    branch.done(&front(), disable_card("AU1", Some(admin), None));
    let repeat = branch.rows.last().unwrap().repeat;
    assert_eq!(repeat, Some(RepeatReason::MethodDisabled));
}

#[test]
fn revoking_one_token_leaves_all_other_tokens_valid_s33() {
    let mut world = World::in_session_1();
    let admin = world.card_token("AD1");
    let [one, two] = [world.card_token("AU1"), world.card_token("AU1")];
    let other = world.card_token("AU2");
    let end = |token| {
        Command::Account(account::Command::EndTokens {
            account: id("AU1"),
            one: Some(token),
            token: Some(admin),
            reason: String::new(),
        })
    };
    let ended = |count| Answer::TokensEnded { count };
    assert_eq!(world.done(&front(), end(other)), ended(0));
    assert_eq!(world.done(&front(), end(one)), ended(1));
    assert_eq!(world.done(&front(), end(one)), ended(0));
    let live = |world: &World, token| world.state.tokens().get(&token, world.now).is_some();
    assert!(!live(&world, one));
    assert!(live(&world, two) && live(&world, other));
}

fn list(world: &World, number: u64, serials: &[u8]) -> Command {
    Command::SetRevocationList(Box::new(revocation_list(1, number, world.now, serials)))
}

/// `AU1`'s correct card, as verified by the server before the list changed.
fn card(chain: &[(u8, u8)]) -> Proof {
    Proof::Card(Some(card_proof("CARD-AU1", chain)))
}

#[test]
fn a_login_that_races_the_revocation_of_its_card_or_issuer_is_rejected_s36() {
    // The card has serial 3 from authority 2, whose certificate has serial 7 from authority 1.
    for (issuer, revoked) in [(2, 3), (1, 7)] {
        let mut world = World::in_session_1();
        world.begin_login("AU1", CARD, "friday");
        let list = revocation_list(issuer, 1, world.now, &[1, revoked]);
        let set = Command::SetRevocationList(Box::new(list));
        world.done(&operator("ann"), set);
        let late = world.verify_login(card(&[(2, 3), (1, 7)]));
        assert_eq!(
            late.result,
            ApplyResult::FailedAttempt(Answer::CredentialsRejected)
        );
        // A certificate with other serial numbers is still accepted.
        world.begin_login("AU1", CARD, "friday");
        assert!(issued(&world.verify_login(card(&[(2, 4), (1, 8)]))));
    }
}

#[test]
fn branch_and_main_line_have_separate_revocation_lists() {
    let mut world = World::in_session_1();
    let set = list(&world, 1, &[1]);
    world.done(&operator("ann"), set);
    world.close("S1", SATURDAY_2000);
    world.open_session_2(SATURDAY_2000);
    let mut branch = world.branch();
    let set = list(&world, 2, &[3]);
    world.done(&operator("ann"), set);
    branch.begin_login("AU1", CARD, "friday");
    assert!(
        issued(&branch.verify_login(card(&[(1, 3)]))),
        "a change on one line does not affect the other"
    );
    let set = list(&branch, 2, &[3]);
    branch.done(&operator("ann"), set);
    branch.begin_login("AU1", CARD, "friday");
    assert!(!issued(&branch.verify_login(card(&[(1, 3)]))));
    let set = list(&branch, 9, &[]);
    branch.done(&operator("ann"), set);
    let numbers = world.state.revocations().map(|list| list.number);
    assert_eq!(numbers.collect::<Vec<_>>(), [2]);
    let by_person = list(&branch, 10, &[]);
    assert_eq!(branch.rejected(&front(), by_person), Rejection::NotAllowed);
}

#[test]
fn login_attempts_rejected_without_a_password_check_are_audited_as_counts_per_ip_address() {
    let mut world = World::in_session_1();
    let at: IpAddr = "203.0.113.9".parse().unwrap();
    let counts = vec![(Some(at), 17), (None, 4)];
    let report = |counts| Command::Login(Login::Unheard { counts });
    let before = world.state.digests().account;
    world.done(&node(), report(counts.clone()));
    let records: Vec<_> = world.rows.iter().rev().take(2).collect();
    assert!(records.iter().all(|row| row.kind == Kind::AttemptsUnheard));
    assert_eq!(records[1].detail.as_deref(), Some("17 from 203.0.113.9"));
    assert_eq!(records[0].detail.as_deref(), Some("4 from other addresses"));
    assert_eq!(world.state.digests().account, before);
    for actor in [front(), back(), operator("ann")] {
        let refusal = world.rejected(&actor, report(counts.clone()));
        assert_eq!(refusal, Rejection::NotAllowed);
    }
    let too_many = vec![(Some(at), 1); UNCHECKED_ADDRESSES_MAX + 1];
    assert_eq!(
        world.rejected(&node(), report(too_many)),
        Rejection::NotAllowed
    );
}
