//! Who can waive a branch's items: the policy's `two_operator_waivers`, and the review of a waiver
//! by one operator (I15).

use super::*;
use crate::sso::{WIKI, open_branch, register, settings};
use domain::access::policy::Policy;
use domain::access::registration::{self, CallerId};
use domain::access::update::ClientRules;
use domain::audit::Kind;
use domain::directory::account::{self, review::Review};
use domain::removal::ledger;
use domain::removal::{self, PolicyRule, Removal, Selection, Waiver};

fn with_setting(world: &World, is_on: bool) -> Policy {
    Policy {
        two_operator_waivers: is_on,
        ..world.state.policy().clone()
    }
}

fn ben() -> CallerId {
    "operator/ben".parse().unwrap()
}

fn retire_ben() -> Command {
    Command::Registration(registration::Command::Retire {
        holder: ben(),
        reason: "the key was stolen".to_owned(),
    })
}

/// Returns the main line and the evidence of a closed branch, with the numbers of its items: a theft,
/// a retired operator, a retired client, and a suspension.
fn closed(is_on: bool) -> (World, Evidence, [u64; 4]) {
    let mut main = World::in_session_1();
    register(&mut main, &settings(WIKI));
    if is_on {
        main.set_policy(with_setting(&main, true));
    }
    let mut branch = open_branch(&mut main);
    let theft = Command::Account(account::Command::ReportStolen {
        account: id("AU1"),
        token: None,
        reason: "phished".to_owned(),
    });
    let client = Command::Sso(domain::sso::Command::Retire {
        application: WIKI.parse().unwrap(),
        reason: "leaked".to_owned(),
    });
    for command in [theft, retire_ben(), client] {
        branch.done(&operator("dan"), command);
    }
    branch.suspend(&operator("dan"), None, "AU2");
    close_both(&mut main, &mut branch);
    let evidence = branch.evidence();
    let items: Vec<u64> = evidence.must_repeat.iter().map(|it| it.sequence).collect();
    (main, evidence, items.try_into().unwrap())
}

fn roll_over_waiving_all(main: &mut World, evidence: &Evidence) {
    let result = main.roll_over(evidence.clone(), waive(evidence)).result;
    assert!(matches!(result, ApplyResult::Done(_)), "{result:?}");
}

fn waive_alone(item: u64) -> Command {
    let reason = "alone".to_owned();
    answer(BTreeMap::from([(item, Reply::Waived { reason })]))
}

fn waive_together(world: &World, item: u64) -> Command {
    let selection = Selection::Items([item].into());
    let waiver = Waiver::from_state(&world.state, &session("S2"), selection, false);
    Command::Removal(removal::Command::Waive {
        waiver: Box::new(waiver),
        reason: "it was found".to_owned(),
    })
}

fn on_hold(world: &World) -> Vec<u64> {
    let id = session("S2");
    let open = ledger::items(&world.state, &id, 0).filter(|item| item.reply.is_none());
    open.map(|item| item.change.sequence).collect()
}

fn waivers_to_review(world: &World) -> Vec<Review> {
    let all = world.state.reviews(world.now);
    let waivers = all.filter(|one| one.kind == Kind::HoldsAnswered && one.reviewed.is_none());
    waivers.cloned().collect()
}

#[test]
fn rollover_holds_a_theft_or_a_retirement_until_two_operators_waive_it_i15() {
    let (mut main, evidence, [theft, key, client, _]) = closed(true);
    roll_over_waiving_all(&mut main, &evidence);
    assert_eq!(on_hold(&main), [theft, key, client]);
    let record = main
        .state
        .plan(&session("S2"))
        .unwrap()
        .final_record
        .clone();
    let record = record.unwrap();
    assert_eq!(Vec::from_iter(record.held), [theft, key, client]);
    assert_eq!(record.replies.len(), 1);
    main.start("day-2023-06-12", MONDAY_0800);
    assert!(!issued(&main.login("AU1", CARD, "friday")));
    assert!(issued(&main.login("AU2", CARD, "friday")));

    let ann = operator("ann");
    for item in [theft, key, client] {
        let refusal = main.rejected(&ann, waive_alone(item));
        assert_eq!(refusal, Rejection::NotApproved { have: 0, need: 2 });
        let refusal = main.rejected(&ann, answer(repeated(item)));
        assert_eq!(refusal, Rejection::NotRepeated { item });
    }
    // Ann has the stolen key too, but it gives no second approval.
    let waiver = waive_together(&main, key);
    main.done(&ann, waiver.clone());
    main.done(&ann, waiver.clone());
    let refusal = main.rejected(&operator("ben"), waiver.clone());
    assert_eq!(refusal, Rejection::CallerRetired);
    assert_eq!(on_hold(&main), [theft, key, client]);

    main.done(&operator("dan"), waiver);
    assert_eq!(on_hold(&main), [theft, client]);
    assert!(main.state.registered(&ben()).is_some());
    assert_eq!(waivers_to_review(&main).len(), 1, "only the suspension's");
}

#[test]
fn every_waiver_by_one_operator_awaits_the_review_of_another_operator() {
    let (mut main, evidence, items) = closed(false);
    let mut later = main.clone();
    roll_over_waiving_all(&mut main, &evidence);
    roll_over_automatically(&mut later, evidence);
    for item in items {
        later.done(&operator("ann"), waive_alone(item));
    }
    for mut world in [main, later] {
        assert!(on_hold(&world).is_empty());
        let reviews = waivers_to_review(&world);
        assert_eq!(reviews.len(), items.len());
        for (review, item) in reviews.iter().zip(items) {
            let row = world.rows.iter().find(|row| row.sequence == review.id.0);
            assert_eq!(row.unwrap().detail.as_ref(), Some(&review.reason));
            assert!(review.reason.starts_with(&format!("S2: waived {item} ")));
        }
        let act = reviews[0].id;
        let review = |token| Command::Account(account::Command::Review { act, token });
        world.start("day-2023-06-12", MONDAY_0800);
        let admin = world.card_token("AD1");
        let refusal = world.rejected(&front(), review(Some(admin)));
        assert_eq!(refusal, Rejection::NoSuchReview);
        let refusal = world.rejected(&operator("ann"), review(None));
        assert_eq!(refusal, Rejection::MakerIsChecker);
        world.done(&operator("dan"), review(None));
        assert_eq!(waivers_to_review(&world).len(), items.len() - 1);
    }
}

#[test]
fn answer_to_a_supplied_record_does_not_count_for_the_branchs_record_of_that_number() {
    let (mut main, evidence, [_, key, ..]) = closed(true);
    let harmless = MustRepeat {
        sequence: key,
        ..evidence.must_repeat[3].clone()
    };
    for command in removal::record_commands(&session("S2"), vec![harmless], None) {
        main.done(&operator("ann"), command);
    }
    let mut answered = main.clone();
    answered.done(&operator("ann"), waive_alone(key));
    for mut world in [main, answered] {
        roll_over_waiving_all(&mut world, &evidence);
        assert!(world.state.registered(&ben()).is_none());
        let record = world
            .state
            .plan(&session("S2"))
            .unwrap()
            .final_record
            .clone();
        assert!(record.unwrap().held.contains(&key));
    }
}

#[test]
fn setting_needs_a_spare_operator_but_stops_no_retirement() {
    let mut world = World::in_session_1();
    let set = |policy| Command::SetPolicy { policy, seen: None };
    let assert_refused = |world: &mut World, policy: Policy| {
        let before = world.state.policy().clone();
        let refusal = world.rejected(&operator("ann"), set(policy));
        assert!(
            matches!(&refusal, Rejection::BadValues(all) if all.concat().contains("a hold on one")),
            "{refusal:?}"
        );
        assert_eq!(*world.state.policy(), before);
    };
    let on = with_setting(&world, true);
    let mut two_left = world.clone();
    two_left.done(&operator("ann"), retire_ben());
    assert_refused(&mut two_left, on.clone());
    let mut first = founding();
    first.policy = on.clone();
    assert!(first.problems().is_empty());
    first.operators.pop();
    assert_eq!(first.problems().len(), 1);

    world.set_policy(on.clone());
    let (mut all_three, mut edited) = (on.clone(), on);
    all_three.approvals = 3;
    assert_refused(&mut world, all_three);
    world.done(&operator("ann"), retire_ben());
    edited.activations_an_hour = 1;
    for who in ["ann", "dan"] {
        world.done(&operator(who), set(edited.clone()));
    }
    assert_eq!(*world.state.policy(), edited);
}

#[test]
fn turning_the_setting_on_is_a_removal_and_an_older_client_keeps_it() {
    let mut world = World::in_session_1();
    let (off, on) = (with_setting(&world, false), with_setting(&world, true));
    world.set_policy(on.clone());
    let removed = world.rows.last().unwrap().removed.as_ref().unwrap();
    let rule = PolicyRule::TwoOperatorWaivers;
    assert_eq!(removed.removals, [Removal::Policy(rule.clone())]);
    let mut held = off.clone();
    rule.apply(&mut held);
    assert_eq!(held, on);

    let (mut policy, hidden) = ClientRules::new(domain::apply::rules::V6).visible_policy(&on);
    assert_eq!((&policy, hidden), (&off, vec!["two_operator_waivers"]));
    policy.activations_an_hour = 1;
    let update = Command::SetPolicy { policy, seen: None };
    for who in ["ann", "ben"] {
        let marked = ClientRules::new(domain::apply::rules::V6).mark(&world.state, update.clone());
        world.done(&operator(who), marked);
    }
    let stored = world.state.policy();
    assert!(stored.two_operator_waivers && stored.activations_an_hour == 1);
}
