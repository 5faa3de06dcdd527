//! The must-repeat list: access that was removed on the branch, and credentials that were replaced
//! there as compromised (accounts.md, "Administration").

mod effect;
mod ledger;
mod skipped;
mod waivers;

use std::collections::BTreeMap;

use crate::world::*;
use domain::apply::outcome::Result as ApplyResult;
use domain::apply::rules;
use domain::audit::RepeatReason;
use domain::auth::change::Reason;
use domain::auth::factor::Method;
use domain::auth::login::Proof;
use domain::auth::portal::LandingOption;
use domain::auth::revocation::List;
use domain::directory::change_request::Act;
use domain::removal::{AccessTarget, MustRepeat, Reply};
use domain::schedule::session::{Command as Plan, Evidence, MUST_REPEAT_MAX, is_repeated};
use domain::{Command, ParticipantId, Rejection};

const CARD: LandingOption = LandingOption::SmartcardOnlineAndReports;

/// Applies `act` to `AU1` on a branch and closes it. Returns the main line and the evidence.
fn closed_after(act: &Act, why: Reason) -> (World, Evidence) {
    let (mut main, mut branch) = drill();
    branch.apply_change_for("AU1", act.clone(), why);
    close_both(&mut main, &mut branch);
    (main, branch.evidence())
}

fn repeated(item: u64) -> BTreeMap<u64, Reply> {
    BTreeMap::from([(item, Reply::Repeated)])
}

fn roll_over_automatically(main: &mut World, evidence: Evidence) {
    main.done(
        &node(),
        Command::Session(Plan::RollOver {
            session: session("S2"),
            evidence: Box::new(evidence),
            replies: BTreeMap::new(),
            gap_accepted: None,
        }),
    );
}

fn answer(replies: BTreeMap<u64, Reply>) -> Command {
    Command::Session(Plan::AnswerHolds {
        session: session("S2"),
        replies,
    })
}

fn email() -> Act {
    Act::SetEmail("new@example.com".to_owned())
}

#[test]
fn must_repeat_item_can_be_marked_as_repeated_only_if_the_main_line_has_the_change() {
    for (act, kind) in [
        (Act::Delete, RepeatReason::Deletion),
        (Act::ResetBoth, RepeatReason::OtpRevocation),
        (Act::ResetPassword, RepeatReason::PasswordReset),
        (Act::ResetChannel, RepeatReason::ChannelReset),
        (email(), RepeatReason::EmailCompromised),
    ] {
        let (mut main, evidence) = closed_after(&act, Reason::LostOrCompromised);
        let items = &evidence.must_repeat;
        let found: Vec<_> = items.iter().map(|item| (item.kind, &item.of)).collect();
        assert_eq!(found, [(kind, &AccessTarget::Account(id("AU1")))]);
        let item = items[0].sequence;
        let untrue = main.roll_over(evidence.clone(), repeated(item)).result;
        assert_eq!(
            untrue,
            ApplyResult::Rejected(Rejection::NotRepeated { item }),
            "{act:?}"
        );
        // A suspension satisfies no other item, because a resume would undo it.
        main.suspend(&operator("ann"), None, "AU1");
        assert_eq!(
            main.roll_over(evidence.clone(), repeated(item)).result,
            untrue
        );
        let history = session("S2");
        for command in domain::removal::record_commands(&history, items.clone(), None) {
            main.done(&operator("ann"), command);
        }
        let items = [item].into();
        main.done(
            &operator("ann"),
            Command::Removal(domain::removal::Command::Repeat { history, items }),
        );
        let done = main.roll_over(evidence, repeated(item)).result;
        assert!(matches!(done, ApplyResult::Done(_)), "{act:?}: {done:?}");
    }
}

#[test]
fn routine_changes_are_not_on_the_must_repeat_list_except_full_resets_and_deletions() {
    for (act, items) in [
        (Act::ResetPassword, 0),
        (Act::ResetChannel, 0),
        (email(), 0),
        (Act::ResetBoth, 1),
        (Act::Delete, 1),
    ] {
        let (mut main, evidence) = closed_after(&act, Reason::Routine);
        assert_eq!(evidence.must_repeat.len(), items, "{act:?}");
        assert!(evidence.forgotten.contains_key(&act.kind()));
        roll_over_automatically(&mut main, evidence);
        assert_eq!(main.state.holds().count(), items, "{act:?}");
    }
    // A main-line record names its removal too.
    let mut main = World::in_session_1();
    main.apply_change("AU1", Act::Delete);
    let removed = main.rows.last().unwrap().removed.as_ref().unwrap();
    assert_eq!(removed.removals, [domain::removal::Removal::Deletion]);
}

#[test]
fn password_reported_stolen_on_the_branch_stays_unusable_after_rollover() {
    let (mut main, evidence) = closed_after(&Act::ResetPassword, Reason::LostOrCompromised);
    let item = evidence.must_repeat[0].clone();
    let since = main.state.plan(&session("S2")).unwrap().opened_at;
    roll_over_automatically(&mut main, evidence.clone());
    main.start("day-2023-06-12", MONDAY_0800);
    let otp = LandingOption::OtpOnline;
    assert!(!issued(&main.login("AU1", otp, "first")));
    // The item counts as repeated once the administrators repeat the reset on the main line.
    assert!(!is_repeated(&main.state, (&evidence, since), &item));
    main.apply_change("AU1", Act::ResetPassword);
    assert!(is_repeated(&main.state, (&evidence, since), &item));
    main.done(&operator("ann"), answer(repeated(item.sequence)));
    assert!(!issued(&main.login("AU1", otp, "first")));
    assert_eq!(main.state.holds().count(), 0);
}

/// A closed drill with must-repeat items for `of_a` accounts of firm A and three of firm B.
fn closed_after_many(of_a: u64, version: u32) -> (World, Evidence, Vec<domain::audit::Row>) {
    let (mut main, mut branch) = drill_under(version);
    branch.apply_change_for("AU1", Act::ResetPassword, Reason::LostOrCompromised);
    close_both(&mut main, &mut branch);
    let one = branch.rows.iter().find(|row| row.repeat.is_some()).unwrap();
    let row_for = |firm: &str, number: u64, sequence: u64| {
        let mut row = one.clone();
        row.account = Some(id(&format!("{firm}N{number}")));
        row.participant = Some(ParticipantId::parse(firm).unwrap());
        row.sequence = sequence;
        if let Some(removed) = &mut row.removed {
            removed.of = AccessTarget::Account(row.account.clone().unwrap());
        }
        row
    };
    let rows = (0..of_a).map(|number| row_for("A", number, 10_000 + number));
    let rows = rows.chain((0..3).map(|number| row_for("B", number, 90_000 + number)));
    let rows: Vec<_> = rows.collect();
    let mut evidence = branch.evidence();
    evidence.count(rows.iter());
    (main, evidence, rows)
}

#[test]
fn rules_5_merge_overflowing_items_into_one_that_blocks_the_whole_firm() {
    let max = MUST_REPEAT_MAX as u64;
    let (_, evidence, _) = closed_after_many(max - 3, rules::V5);
    assert_eq!(evidence.must_repeat.len(), MUST_REPEAT_MAX);
    let each = |item: &MustRepeat| item.stands_for.is_none();
    assert!(evidence.must_repeat.iter().all(each));

    let (mut main, evidence, _) = closed_after_many(max - 2, rules::V5);
    let [first, others @ ..] = &evidence.must_repeat[..] else {
        panic!("expected a must-repeat item");
    };
    let firm = AccessTarget::Participant(ParticipantId::parse("A").unwrap());
    assert_eq!((&first.of, first.stands_for), (&firm, Some(max - 2)));
    assert!(others.len() == 3 && others.iter().all(each), "{others:?}");
    let untrue = main.roll_over(evidence.clone(), BTreeMap::new()).result;
    let items = evidence.must_repeat.iter().map(|item| item.sequence);
    let unanswered = Rejection::Unanswered(items.collect());
    assert_eq!(untrue, ApplyResult::Rejected(unanswered));

    let item = first.sequence;
    roll_over_automatically(&mut main, evidence);
    main.start("day-2023-06-12", MONDAY_0800);
    assert!(!issued(&main.login("AU2", CARD, "friday")));
    assert!(issued(&main.login("BU2", CARD, "friday")));
    let reason = "each was done again by hand".to_owned();
    let waived = BTreeMap::from([(item, Reply::Waived { reason })]);
    main.done(&operator("ann"), answer(waived));
    assert!(issued(&main.login("AU2", CARD, "friday")));
}

/// A log entry is limited to 2 MiB, and must also fit a revocation list of up to 900 KiB.
#[test]
fn largest_must_repeat_list_with_operator_answers_fits_in_one_raft_log_entry() {
    let (_, mut evidence, _) = closed_after_many(MUST_REPEAT_MAX as u64 - 3, rules::V6);
    for item in &mut evidence.must_repeat {
        item.by = "b".repeat(100);
        item.of = AccessTarget::Account(id(&"A".repeat(48)));
    }
    let items = evidence.must_repeat.iter();
    let waived = items.map(|item| {
        let reason = "r".repeat(256);
        (item.sequence, Reply::Waived { reason })
    });
    let command = Command::Session(Plan::RollOver {
        session: session("S2"),
        replies: waived.collect(),
        evidence: Box::new(evidence),
        gap_accepted: None,
    });
    let bytes = domain::primitives::encoding::encode(&command).len();
    assert!(bytes < 1024 * 1024, "{bytes}");
}

/// Whether `AU1` can log in with a card certificate of this serial number, from authority 1.
fn card_logs_in(world: &mut World, serial: u8) -> bool {
    world.begin_login("AU1", CARD, "friday");
    let card = card_proof("CARD-AU1", &[(1, serial)]);
    issued(&world.verify_login(Proof::Card(Some(card))))
}

#[test]
fn card_revoked_on_a_branch_stays_blocked_after_rollover_until_an_operator_decides_s36() {
    let (mut main, mut branch) = drill();
    let newer = revocation_list(1, 2, branch.now, &[3]);
    let set = |list: &List| Command::SetRevocationList(Box::new(list.clone()));
    branch.done(&operator("ann"), set(&newer));
    close_both(&mut main, &mut branch);
    let evidence = branch.evidence();
    assert_eq!(evidence.revocations, std::slice::from_ref(&newer));
    let item = evidence.must_repeat[0].clone();
    assert_eq!(
        (item.kind, &item.of),
        (RepeatReason::RevocationList, &AccessTarget::Cards)
    );
    let item = item.sequence;
    let untrue = main.clone().roll_over(evidence.clone(), repeated(item));
    let not_repeated = || Rejection::NotRepeated { item };
    assert_eq!(untrue.result, ApplyResult::Rejected(not_repeated()));
    roll_over_automatically(&mut main, evidence);
    main.start("day-2023-06-12", MONDAY_0800);
    assert!(!card_logs_in(&mut main, 3));
    assert!(card_logs_in(&mut main, 4), "other cards are not blocked");
    assert_eq!(
        main.rejected(&operator("ann"), answer(repeated(item))),
        not_repeated()
    );
    let mut waived = main.clone();
    let reason = "the list was a test".to_owned();
    let waiver = BTreeMap::from([(item, Reply::Waived { reason })]);
    waived.done(&operator("ann"), answer(waiver));
    assert!(card_logs_in(&mut waived, 3));
    main.done(&operator("ann"), set(&newer));
    main.done(&operator("ann"), answer(repeated(item)));
    assert!(
        !card_logs_in(&mut main, 3),
        "the main line's own list now revokes the card"
    );
}

#[test]
fn crl_loaded_on_both_the_branch_and_the_main_line_satisfies_its_must_repeat_item() {
    let (mut main, mut branch) = drill();
    let newer = revocation_list(1, 2, main.now, &[3]);
    for line in [&mut main, &mut branch] {
        let set = Command::SetRevocationList(Box::new(newer.clone()));
        line.done(&operator("ann"), set);
    }
    close_both(&mut main, &mut branch);
    let evidence = branch.evidence();
    let item = evidence.must_repeat[0].sequence;
    let done = main.roll_over(evidence, repeated(item)).result;
    assert!(matches!(done, ApplyResult::Done(_)), "{done:?}");
}

#[test]
fn revoking_otp_does_not_satisfy_the_must_repeat_item_for_a_compromised_card_password() {
    let (mut main, mut branch) = drill();
    branch.login("AU1", CARD, "friday");
    let token = *branch.tokens.last().unwrap();
    branch.change_password(token, "friday", "s2", Reason::LostOrCompromised);
    close_both(&mut main, &mut branch);
    let evidence = branch.evidence();
    let item = evidence.must_repeat[0].clone();
    assert_eq!(item.method, Some(Method::Smartcard));
    main.revoke_otp("AU1");
    let since = main.state.plan(&session("S2")).unwrap().opened_at;
    assert!(!is_repeated(&main.state, (&evidence, since), &item));
}
