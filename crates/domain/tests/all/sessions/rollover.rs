//! Rollover: the branch's evidence, replies to must-repeat items, and holds.

use std::collections::BTreeMap;

use crate::world::*;
use domain::apply::outcome::Result as ApplyResult;
use domain::audit::RepeatReason;
use domain::auth::change::Reason;
use domain::auth::portal::LandingOption;
use domain::removal::Reply;
use domain::schedule::session::{Act, Command as Plan, Phase};
use domain::{Command, Rejection};

#[test]
fn rollover_is_rejected_until_the_session_closes() {
    let (mut main, branch) = drill();
    let outcome = main.roll_over(branch.evidence(), BTreeMap::new());
    let phase = Phase::Open;
    assert_eq!(
        outcome.result,
        ApplyResult::Rejected(Rejection::WrongPhase { phase })
    );
}

#[test]
fn rollover_needs_every_must_repeat_item_repeated_or_waived() {
    let (mut main, mut branch) = drill();
    branch.suspend(&operator("ann"), None, "AU2");
    branch.login("AU1", LandingOption::OtpOnline, "first");
    let token = *branch.tokens.last().unwrap();
    branch.at(branch.now.plus(MINUTE));
    branch.replace_channel(token, "first", Reason::LostOrCompromised);
    close_both(&mut main, &mut branch);
    let evidence = branch.evidence();
    let kinds: Vec<RepeatReason> = evidence.must_repeat.iter().map(|item| item.kind).collect();
    assert_eq!(
        kinds,
        [RepeatReason::Suspension, RepeatReason::ChannelCompromised]
    );
    let items: Vec<u64> = evidence
        .must_repeat
        .iter()
        .map(|item| item.sequence)
        .collect();
    let none = main.roll_over(evidence.clone(), BTreeMap::new());
    assert_eq!(
        none.result,
        ApplyResult::Rejected(Rejection::Unanswered(items.clone()))
    );
    let mut replies = waive(&evidence);
    replies.insert(items[0], Reply::Repeated);
    let untrue = main.roll_over(evidence.clone(), replies.clone());
    let item = items[0];
    assert_eq!(
        untrue.result,
        ApplyResult::Rejected(Rejection::NotRepeated { item })
    );
    main.suspend(&operator("ann"), None, "AU2");
    let answered = main.roll_over(evidence, replies);
    assert!(matches!(answered.result, ApplyResult::Done(_)));
    assert!(!main.state.account(&id("AU2")).unwrap().active());
    let final_record = main
        .state
        .plan(&session("S2"))
        .unwrap()
        .final_record
        .clone();
    assert_eq!(final_record.unwrap().replies.len(), 2);
}

#[test]
fn password_rehash_on_a_branch_is_discarded_without_being_reported_as_a_change_r44_s21() {
    let (mut main, mut branch) = drill();
    let method = domain::auth::factor::Method::Smartcard;
    let kept = main.state.account(&id("AU1")).cloned();
    let right = branch.verdict("AU1", method, "friday");
    let fenced = main.rehash("AU1", method, right, "rehashed").result;
    let serving = domain::CentreName::parse("west").unwrap();
    let expected = Rejection::CentreNotServing { serving };
    assert_eq!(fenced, ApplyResult::Rejected(expected));
    let done = branch.rehash("AU1", method, right, "rehashed").result;
    assert!(matches!(done, ApplyResult::Done(_)), "{done:?}");
    assert_ne!(branch.state.account(&id("AU1")).cloned(), kept);
    close_both(&mut main, &mut branch);
    let evidence = branch.evidence();
    assert!(evidence.forgotten.is_empty() && evidence.must_repeat.is_empty());
    main.roll_over(evidence, BTreeMap::new());
    assert_eq!(main.state.account(&id("AU1")).cloned(), kept);
}

#[test]
fn rollover_reports_an_invalid_waiver_before_it_reports_unresolved_must_repeat_items() {
    let (mut main, mut branch) = drill();
    branch.suspend(&operator("ann"), None, "AU1");
    branch.suspend(&operator("ann"), None, "AU2");
    close_both(&mut main, &mut branch);
    let evidence = branch.evidence();
    let items: Vec<u64> = evidence
        .must_repeat
        .iter()
        .map(|item| item.sequence)
        .collect();
    let mut answer = |replies: &[(u64, Reply)]| {
        let replies = replies.iter().cloned().collect();
        main.roll_over(evidence.clone(), replies).result
    };
    let repeated = (items[0], Reply::Repeated);
    let waived = |item, length| {
        let reason = "x".repeat(length);
        (item, Reply::Waived { reason })
    };
    let too_long = domain::schedule::session::REASON_BYTES_MAX + 1;
    for bad in [
        waived(items[1], too_long),
        waived(items[1], 0),
        waived(u64::MAX, 1),
    ] {
        let result = answer(&[repeated.clone(), bad]);
        assert!(
            matches!(result, ApplyResult::Rejected(Rejection::BadValues(_))),
            "{result:?}"
        );
    }
    let result = answer(std::slice::from_ref(&repeated));
    assert_eq!(
        result,
        ApplyResult::Rejected(Rejection::Unanswered(vec![items[1]]))
    );
    let result = answer(&[repeated, waived(items[1], too_long - 1)]);
    let item = items[0];
    assert_eq!(
        result,
        ApplyResult::Rejected(Rejection::NotRepeated { item })
    );
}

#[test]
fn automatic_rollover_puts_accounts_with_unanswered_must_repeat_items_on_hold() {
    let (mut main, mut branch) = drill();
    branch.suspend(&operator("ann"), None, "AU2");
    close_both(&mut main, &mut branch);
    let evidence = branch.evidence();
    let item = evidence.must_repeat[0].sequence;
    let digest = main.state.digests().account;
    main.done(
        &node(),
        Command::Session(Plan::RollOver {
            session: session("S2"),
            evidence: Box::new(evidence),
            replies: BTreeMap::new(),
            gap_accepted: None,
        }),
    );
    // A hold is stored with the evidence, so the account digest is unchanged.
    assert_eq!(main.state.digests().account, digest);
    main.start("day-2023-06-12", MONDAY_0800);
    let card = LandingOption::SmartcardOnlineAndReports;
    assert!(!issued(&main.login("AU2", card, "friday")));
    let waived = Reply::Waived {
        reason: "a drill".into(),
    };
    let answer = |item| {
        Command::Session(Plan::AnswerHolds {
            session: session("S2"),
            replies: BTreeMap::from([(item, waived.clone())]),
        })
    };
    let unknown_item = main.rejected(&operator("ann"), answer(item + 1));
    assert!(
        matches!(unknown_item, Rejection::BadValues(_)),
        "{unknown_item:?}"
    );
    main.done(&operator("ann"), answer(item));
    assert!(issued(&main.login("AU2", card, "friday")));
}

#[test]
fn rollover_rejects_branch_evidence_that_names_a_different_boundary() {
    let (mut main, mut branch) = drill();
    close_both(&mut main, &mut branch);
    let mut evidence = branch.evidence();
    evidence.boundary.index += 1;
    let outcome = main.roll_over(evidence, BTreeMap::new());
    assert_eq!(
        outcome.result,
        ApplyResult::Rejected(Rejection::EvidenceDiffers)
    );
}

#[test]
fn rules_5_take_a_suspension_for_the_repeat_of_a_stolen_card_password() {
    let (mut main, mut branch) = drill_under(domain::apply::rules::V5);
    let card = LandingOption::SmartcardOnlineAndReports;
    branch.login("AU2", card, "friday");
    let token = branch.tokens[0];
    branch.change_password(token, "friday", "s2", Reason::LostOrCompromised);
    close_both(&mut main, &mut branch);
    let evidence = branch.evidence();
    let item = evidence.must_repeat[0].sequence;
    let repeated = BTreeMap::from([(item, Reply::Repeated)]);
    let untrue = main.roll_over(evidence.clone(), repeated.clone());
    assert_eq!(
        untrue.result,
        ApplyResult::Rejected(Rejection::NotRepeated { item })
    );
    main.suspend(&operator("ann"), None, "AU2");
    let done = main.roll_over(evidence, repeated);
    assert!(matches!(done.result, ApplyResult::Done(_)));
}

#[test]
fn same_change_made_ten_times_gives_one_must_repeat_item() {
    let (mut main, mut branch) = drill();
    let card = LandingOption::SmartcardOnlineAndReports;
    branch.login("AU2", card, "friday");
    let token = branch.tokens[0];
    for number in 0..10 {
        let current = if number == 0 { "friday" } else { "s2" };
        branch.change_password(token, current, "s2", Reason::LostOrCompromised);
    }
    close_both(&mut main, &mut branch);
    let evidence = branch.evidence();
    assert_eq!(evidence.must_repeat.len(), 1);
    assert_eq!(evidence.forgotten.values().sum::<u64>(), 10);
    assert_eq!(evidence.accounts, 1);
}

#[test]
fn must_repeat_items_of_an_abandoned_branch_still_become_holds_if_they_arrive_later() {
    let (mut main, mut branch) = drill();
    branch.suspend(&operator("ann"), None, "AU2");
    close_both(&mut main, &mut branch);
    main.at(SATURDAY_2300.plus(MINUTE));
    main.approve(Act::Abandon(session("S2")));
    main.done(&operator("ann"), abandon(vec![]));
    main.done(
        &node(),
        Command::Session(Plan::RollOver {
            session: session("S2"),
            evidence: Box::new(branch.evidence()),
            replies: BTreeMap::new(),
            gap_accepted: None,
        }),
    );
    let plan = main.state.plan(&session("S2")).unwrap();
    assert_eq!(plan.phase, Phase::Abandoned);
    assert!(plan.final_record.as_ref().unwrap().evidence.is_some());
    assert_eq!(main.state.holds().count(), 1);
}

#[test]
fn rollover_rejects_branch_evidence_whose_closing_time_is_far_in_the_future() {
    let (mut main, mut branch) = drill();
    close_both(&mut main, &mut branch);
    let mut evidence = branch.evidence();
    evidence.closed_at = evidence.closed_at.plus(24 * HOUR);
    let outcome = main.roll_over(evidence, BTreeMap::new());
    assert_eq!(
        outcome.result,
        ApplyResult::Rejected(Rejection::EvidenceDiffers)
    );
}
