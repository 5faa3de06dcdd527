//! The life cycle of a session: approval, opening, branch, closing and abandonment.

use std::collections::BTreeMap;

use crate::world::*;
use domain::apply::outcome::Result as ApplyResult;
use domain::auth::change::Reason;
use domain::auth::portal::LandingOption;
use domain::auth::totp;
use domain::removal::Reply;
use domain::schedule::session::{Act, Command as Plan, Phase};
use domain::{Actor, Answer, Command, Digest, NodeId, Rejection};

fn open() -> Command {
    Command::Session(Plan::Open {
        session: session("S2"),
    })
}

#[test]
fn session_cannot_be_opened_until_the_previous_session_has_closed_r17() {
    let mut world = World::in_session_1();
    world.approve(Act::Open(session("S2")));
    let rejection = world.rejected(&operator("ann"), open());
    let earlier = session("S1");
    assert_eq!(
        rejection,
        Rejection::EarlierSessionOpen { session: earlier }
    );
    // The opening is also rejected if the earlier session has not started yet.
    let mut early = World::founded();
    early.approve(Act::Open(session("S2")));
    let rejection = early.rejected(&operator("ann"), open());
    let earlier = session("S1");
    assert_eq!(
        rejection,
        Rejection::EarlierSessionOpen { session: earlier }
    );
}

#[test]
fn a_session_at_the_secondary_takes_two_operators_s34() {
    let mut world = World::in_session_1();
    world.close("S1", SATURDAY_2000);
    let nobody = Rejection::NotApproved { have: 0, need: 2 };
    assert_eq!(world.rejected(&operator("ann"), open()), nobody);
    let primary = domain::CentreName::parse("east").unwrap();
    let planned = world.state.calendar().session(&session("S2"), &primary);
    let plan = domain::schedule::session::Plan::digest_of(&planned.unwrap());
    let approve = Command::Session(Plan::Approve {
        act: Act::Open(session("S2")),
        plan,
    });
    // A second approval by the same operator does not count.
    world.done(&operator("ann"), approve.clone());
    world.done(&operator("ann"), approve);
    let one = Rejection::NotApproved { have: 1, need: 2 };
    assert_eq!(world.rejected(&operator("ann"), open()), one);
    let other = Command::Session(Plan::Approve {
        act: Act::Open(session("S2")),
        plan: Digest::ZERO,
    });
    assert_eq!(
        world.rejected(&operator("ben"), other),
        Rejection::PlanDiffers
    );
}

#[test]
fn opening_a_branch_revokes_every_token_and_pauses_the_main_line_r18() {
    let mut world = World::in_session_1();
    world.login("AU1", LandingOption::SmartcardOnlineAndReports, "friday");
    world.close("S1", SATURDAY_2000);
    world.open_session_2(SATURDAY_2000);
    let token = world.tokens[0];
    assert!(world.state.tokens().get(&token, world.now).is_none());
    let west = domain::CentreName::parse("west").unwrap();
    assert_eq!(world.state.serving_centre(), Some(&west));
    world.at(SATURDAY_2200);
    let refused = world.login("AU1", LandingOption::SmartcardOnlineAndReports, "friday");
    let expected = Rejection::CentreNotServing { serving: west };
    assert_eq!(refused.result, ApplyResult::Rejected(expected));
    let again = world.rejected(&operator("ann"), open());
    assert_eq!(again, Rejection::AlreadySo);
}

#[test]
fn policy_change_is_rejected_on_both_lines_while_a_branch_is_open() {
    let (mut main, mut branch) = drill();
    let policy = Command::SetPolicy {
        policy: domain::access::policy::Policy::default(),
        seen: None,
    };
    let waits = Rejection::BranchOpen {
        session: session("S2"),
    };
    assert_eq!(main.rejected(&operator("ann"), policy.clone()), waits);
    assert_eq!(
        branch.rejected(&operator("ann"), policy),
        Rejection::MainLineOnly
    );
}

#[test]
fn otp_set_up_at_the_primary_works_on_the_branch_and_on_the_next_business_day_r33_r34_r39() {
    let (mut main, mut branch) = drill();
    assert!(issued(&branch.login(
        "AU1",
        LandingOption::OtpOnline,
        "first"
    )));
    close_both(&mut main, &mut branch);
    main.roll_over(branch.evidence(), BTreeMap::new());
    main.start("day-2023-06-12", MONDAY_0800);
    assert!(issued(&main.login(
        "AU1",
        LandingOption::OtpOnline,
        "first"
    )));
}

#[test]
fn credentials_changed_on_the_branch_are_gone_on_the_next_business_day_r44_r45_r53() {
    let (mut main, mut branch) = drill();
    for (who, option, current) in [
        ("AU1", LandingOption::OtpOnline, "first"),
        ("AU2", LandingOption::SmartcardOnlineAndReports, "friday"),
        ("AD1", LandingOption::SmartcardSecurity, "friday"),
    ] {
        assert!(issued(&branch.login(who, option, current)), "{who}");
        let token = *branch.tokens.last().unwrap();
        let changed = branch.change_password(token, current, "s2", Reason::Routine);
        let discarded = Answer::Changed {
            carry: domain::Carry::DiscardedAtRollover,
        };
        assert_eq!(changed.result, ApplyResult::Done(discarded), "{who}");
    }
    branch.initiate("AU3", "s2", false);
    close_both(&mut main, &mut branch);
    main.roll_over(branch.evidence(), BTreeMap::new());
    main.start("day-2023-06-12", MONDAY_0800);
    let card = LandingOption::SmartcardOnlineAndReports;
    assert!(!issued(&main.login("AU1", LandingOption::OtpOnline, "s2")));
    assert!(issued(&main.login(
        "AU1",
        LandingOption::OtpOnline,
        "first"
    )));
    assert!(!issued(&main.login("AU2", card, "s2")));
    assert!(issued(&main.login("AU2", card, "friday")));
    assert!(!issued(&main.login(
        "AD1",
        LandingOption::SmartcardSecurity,
        "s2"
    )));
    assert!(main.state.account(&id("AU3")).unwrap().otp.is_none());
}

#[test]
fn totp_code_used_on_the_branch_cannot_be_replayed_on_the_main_line_i6() {
    let (mut main, mut branch) = drill();
    branch.at(SATURDAY_2300.minus(1));
    assert!(issued(&branch.login(
        "AU1",
        LandingOption::OtpOnline,
        "first"
    )));
    close_both(&mut main, &mut branch);
    main.roll_over(branch.evidence(), BTreeMap::new());
    // The next session opens at once, while the code is still in its 30-second grace period.
    main.start("S3", SATURDAY_2300);
    main.begin_login("AU1", LandingOption::OtpOnline, "first");
    let step = totp::step(SATURDAY_2300.minus(1));
    let code = domain::auth::factor::CodeProof::Step(Some(step));
    let replayed = main.verify_login(domain::auth::login::Proof::Code(code));
    assert!(!issued(&replayed), "a code was accepted on two lines");
    main.at(SATURDAY_2300.plus(MINUTE));
    assert!(issued(&main.login(
        "AU1",
        LandingOption::OtpOnline,
        "first"
    )));
}

#[test]
#[ignore = "a planted fault affects its whole process: scripts/check rest runs it"]
fn test_detects_an_injected_bug_that_allows_totp_replay_after_rollover() {
    domain::apply::planted::plant(Some(domain::apply::planted::Fault::NoTotpFloor));
    let seen = std::panic::catch_unwind(
        totp_code_used_on_the_branch_cannot_be_replayed_on_the_main_line_i6,
    );
    assert!(seen.is_err());
}

#[test]
fn closed_branch_rejects_further_commands() {
    let (_, mut branch) = drill();
    branch.close("S2", SATURDAY_2300);
    let before = (branch.state.digests(), branch.rows.len());
    let late = branch.suspend(&operator("ann"), None, "AU1");
    assert_eq!(late.result, ApplyResult::Rejected(Rejection::LineEnded));
    assert_eq!((branch.state.digests(), branch.rows.len()), before);
}

#[test]
fn suspension_on_the_main_line_does_not_take_effect_on_an_open_branch() {
    let (mut main, mut branch) = drill();
    branch.login("AU1", LandingOption::OtpOnline, "first");
    let token = branch.tokens[0];
    main.suspend(&operator("ann"), None, "AU1");
    assert!(branch.state.tokens().get(&token, branch.now).is_some());
    branch.suspend(&operator("ann"), None, "AU1");
    assert!(branch.state.tokens().get(&token, branch.now).is_none());
    close_both(&mut main, &mut branch);
    let evidence = branch.evidence();
    let item = evidence.must_repeat[0].sequence;
    main.roll_over(evidence, BTreeMap::from([(item, Reply::Repeated)]));
    assert!(!main.state.account(&id("AU1")).unwrap().active());
}

#[test]
fn two_operators_can_abandon_a_lost_branch_so_that_the_next_business_day_opens() {
    let (mut main, _) = drill();
    main.at(SATURDAY_2200);
    main.approve(Act::Abandon(session("S2")));
    // Abandoning early is allowed only if a majority of nodes refused to start the branch.
    let early = main.rejected(&operator("ann"), abandon(vec![NodeId(4)]));
    assert!(matches!(early, Rejection::OutsideSession { .. }));
    let mut refused = main.clone();
    refused.done(&operator("ann"), abandon(vec![NodeId(4), NodeId(6)]));
    main.at(SATURDAY_2300.plus(MINUTE));
    // The approvals have expired.
    assert_eq!(
        main.rejected(&operator("ann"), abandon(vec![])),
        Rejection::NotApproved { have: 0, need: 2 }
    );
    main.approve(Act::Abandon(session("S2")));
    main.done(&operator("ann"), abandon(vec![]));
    assert_eq!(
        main.rejected(&operator("ann"), abandon(vec![])),
        Rejection::AlreadySo
    );
    main.start("day-2023-06-12", MONDAY_0800);
    assert!(issued(&main.login(
        "AU1",
        LandingOption::OtpOnline,
        "first"
    )));
}

#[test]
fn branch_is_confirmed_open_only_if_a_majority_of_secondary_nodes_verified_its_genesis() {
    let mut main = World::in_session_1();
    main.close("S1", SATURDAY_2000);
    main.open_session_2(SATURDAY_2000);
    let branch = main.branch_at(main.now);
    let domain::LineId::Branch { genesis, .. } = branch.line.clone() else {
        panic!("expected a branch");
    };
    let confirm = |verified: &[u64]| {
        Command::Session(Plan::ConfirmOpen {
            session: session("S2"),
            digest: genesis,
            verified: verified.iter().map(|id| NodeId(*id)).collect(),
        })
    };
    let leader = Actor::Node(NodeId(1));
    for too_few in [&[4][..], &[4, 4, 4], &[1, 2, 3, 4]] {
        let rejection = main.rejected(&leader, confirm(too_few));
        assert_eq!(rejection, Rejection::EvidenceDiffers);
    }
    main.done(&leader, confirm(&[4, 6]));
    assert_eq!(main.state.plan(&session("S2")).unwrap().phase, Phase::Open);
}

#[test]
fn rollover_starts_the_next_business_day_r49() {
    let (mut main, mut branch) = drill();
    close_both(&mut main, &mut branch);
    main.roll_over(branch.evidence(), BTreeMap::new());
    let day = main.state.header().business_day.unwrap();
    assert_eq!(day.to_string(), "2023-06-12");
}

#[test]
fn branch_can_start_an_hour_after_its_boundary_was_committed_i9() {
    let mut main = World::in_session_1();
    main.close("S1", SATURDAY_2000);
    main.open_session_2(SATURDAY_2000);
    let branch = main.branch_at(SATURDAY_2000.plus(HOUR));
    assert_eq!(branch.state.header().current, Some(session("S2")));
}

#[test]
fn branch_cannot_start_from_a_state_other_than_its_genesis_i1() {
    let mut main = World::in_session_1();
    main.close("S1", SATURDAY_2000);
    main.open_session_2(SATURDAY_2000);
    let mut other = World::in_session_1();
    other.initiate("AU1", "first", false);
    other.close("S1", SATURDAY_2000);
    other.open_session_2(SATURDAY_2000);
    let genesis = main.state.digests().full;
    let line = domain::LineId::Branch {
        session: session("S2"),
        genesis,
    };
    let mut wrong = other;
    wrong.line = line;
    let start = Command::Session(Plan::BranchStart {
        session: session("S2"),
        genesis,
    });
    assert_eq!(wrong.rejected(&node(), start), Rejection::EvidenceDiffers);
}

#[test]
fn one_operator_cannot_lower_the_number_of_approvals_to_one_s34() {
    let mut world = World::founded();
    let policy = domain::access::policy::Policy {
        approvals: 1,
        ..domain::access::policy::Policy::default()
    };
    let command = Command::SetPolicy { policy, seen: None };
    let rejection = world.rejected(&operator("ann"), command);
    assert!(matches!(rejection, Rejection::BadValues(_)));
}

#[test]
fn policy_update_based_on_an_outdated_version_of_the_policy_is_rejected() {
    let mut world = World::founded();
    let before = world.state.policy().clone();
    let policy = |contact: &str| domain::access::policy::Policy {
        support_contact: contact.to_owned(),
        ..before.clone()
    };
    let set = |contact: &str| Command::SetPolicy {
        policy: policy(contact),
        seen: Some(before.digest()),
    };
    let key = world.key("first");
    let send_first = |world: &mut World| {
        let envelope = domain::Envelope {
            at: world.now,
            actor: operator("ann"),
            line: world.line.clone(),
            request: Some(key),
            command: set("first"),
            address: None,
        };
        world.propose(envelope).outcome.result
    };
    let first = send_first(&mut world);
    assert!(matches!(first, ApplyResult::Done(_)), "{first:?}");
    assert_eq!(*world.state.policy(), before);
    world.done(&operator("ben"), set("first"));
    let second = world.rejected(&operator("ben"), set("second"));
    assert_eq!(second, Rejection::ChangedSince);
    // A retry with the same request id returns the original success.
    assert_eq!(send_first(&mut world), first);
    assert_eq!(*world.state.policy(), policy("first"));
}
