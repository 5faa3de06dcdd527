//! Removal of access by one person: disabling a method, ending a token and revoking a card. Also
//! the audit of login attempts that were rejected without being checked.

use std::net::IpAddr;

use crate::calendar::reschedule::set;
use crate::log_entries::clock_repair::repair;
use crate::world::*;
use domain::apply::outcome::Result as ApplyResult;
use domain::apply::rules::V6;
use domain::audit::{Kind, RepeatReason, Verdict};
use domain::auth::factor::Method;
use domain::auth::login::{Command as Login, Proof, UNCHECKED_ADDRESSES_MAX};
use domain::auth::migration::{self, Change, Subject, Switch};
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

pub(super) fn disable_card(who: &str, token: Option<TokenId>, from: Option<UnixMs>) -> Command {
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

const TEN_YEARS: u64 = 3_653 * 24 * HOUR;

#[test]
fn one_person_can_bring_a_methods_end_forward_but_a_later_time_takes_two_i15() {
    let mut world = World::in_session_1();
    let admin = world.card_token("AD1");
    let end = world.now.plus(HOUR);
    world.done(&front(), disable_card("AU1", Some(admin), Some(end)));
    let (before, later) = (world.state.digests().account, end.plus(TEN_YEARS));
    for (actor, token) in [(front(), Some(admin)), (operator("ann"), None)] {
        let refusal = world.rejected(&actor, disable_card("AU1", token, Some(later)));
        assert_eq!(refusal, Rejection::AlreadySo);
        let row = world.rows.last().unwrap();
        assert!(row.repeat.is_none() && row.removed.is_none(), "{row:?}");
    }
    assert_eq!(world.state.digests().account, before);

    let sooner = end.minus(MINUTE);
    world.done(&front(), disable_card("AU1", Some(admin), Some(sooner)));
    assert_eq!(switch(&world, "AU1"), Switch::OffFrom(sooner));
    world.apply_change("AU1", Act::AllowMethod(Method::Smartcard));
    world.done(&operator("ann"), disable_card("AU1", None, Some(later)));
    assert_eq!(switch(&world, "AU1"), Switch::OffFrom(later));
}

#[test]
fn entries_of_rules_6_that_moved_a_methods_end_later_replay_as_before() {
    let mut world = World::in_session_1_under(V6);
    for at in [world.now.plus(HOUR), world.now.plus(TEN_YEARS)] {
        world.done(&operator("ann"), disable_card("AU1", None, Some(at)));
        assert_eq!(switch(&world, "AU1"), Switch::OffFrom(at));
    }
}

fn by_two_operators(world: &mut World, change: &Change) {
    for who in ["ann", "ben"] {
        let (change, reason) = (change.clone(), "test".to_owned());
        let command = Command::Migration(migration::Command::Say { change, reason });
        world.done(&operator(who), command);
    }
}

#[test]
fn one_operator_cannot_delay_go_live_by_changing_the_time_zone_i15() {
    let mut world = World::founded();
    let in_zone = |zone: &str| set(&format!("zone = '{zone}'\nalways_open = true\n"));
    let (date, reference) = ("2023-06-12".parse().unwrap(), "SFC 2023/77".to_owned());
    by_two_operators(&mut world, &Change::Schedule { date });
    let mut unapproved = world.clone();
    unapproved.done(&operator("ann"), in_zone("Europe/London"));
    by_two_operators(&mut world, &Change::Approve { date, reference });

    // Monday begins at 07:00, Hong Kong time, in London. At 06:00, cards would work again.
    for now in [world.now, MONDAY_0800.minus(2 * HOUR)] {
        world.at(now);
        let refusal = world.rejected(&operator("ann"), in_zone("Europe/London"));
        assert!(
            matches!(&refusal, Rejection::BadValues(all) if all.concat().contains("go-live")),
            "{refusal:?}"
        );
        assert_eq!(*world.state.calendar(), calendar());
    }
    let mut sooner = world.clone();
    sooner.done(&operator("ann"), in_zone("Asia/Tokyo"));
    world.at(MONDAY_0800);
    world.done(&operator("ann"), in_zone("Europe/London"));
}

#[test]
fn clock_repair_turns_no_method_on_that_was_switched_off_at_the_wrong_time_i15() {
    let mut world = World::in_session_1();
    let (right, scheduled) = (world.now.plus(MINUTE), world.now.plus(HOUR));
    world.done(&operator("ann"), disable_card("AU2", None, Some(scheduled)));
    world.at(right.plus(TEN_YEARS));
    world.done(&operator("ann"), disable_card("AU1", None, None));
    let firm: domain::ParticipantId = "B".parse().unwrap();
    for of in [Subject::Service, Subject::Participant(firm.clone())] {
        let (method, switch) = (Method::Otp, Switch::Off);
        by_two_operators(&mut world, &Change::Switch { of, method, switch });
    }
    repair(&mut world, right);
    let of_firm = world.state.terms(&firm).unwrap().methods.otp;
    assert_eq!(
        [switch(&world, "AU1"), of_firm, world.state.migration().otp],
        [Switch::OffFrom(right); 3]
    );
    assert_eq!(switch(&world, "AU2"), Switch::OffFrom(scheduled));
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
