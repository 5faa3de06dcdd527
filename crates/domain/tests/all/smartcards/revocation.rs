//! Revocation lists (S36). Each card authority has its own list, which never affects the cards of
//! another authority.

use std::collections::BTreeMap;

use crate::world::*;
use domain::apply::outcome::Result as ApplyResult;
use domain::auth::login::Proof;
use domain::auth::portal::LandingOption;
use domain::auth::revocation::{BRANCH_BYTES_MAX, LISTS_MAX, LISTS_MAX_V1, List, Serial};
use domain::removal::Reply;
use domain::topology::cluster;
use domain::{Answer, Command, Outcome, Rejection};

const CARD: LandingOption = LandingOption::SmartcardOnlineAndReports;

fn set(list: &List) -> Command {
    Command::SetRevocationList(Box::new(list.clone()))
}

/// Logs `AU1` in with a card that has this certificate chain.
fn login(world: &mut World, chain: &[(u8, u8)]) -> Outcome {
    world.begin_login("AU1", CARD, "friday");
    world.verify_login(Proof::Card(Some(card_proof("CARD-AU1", chain))))
}

/// The rejection that is revealed only after a correct card.
fn revealed_rejection(outcome: &Outcome) -> Rejection {
    match &outcome.result {
        ApplyResult::FailedAttempt(Answer::Refused(rejection)) => Rejection::clone(rejection),
        other => panic!("{other:?}"),
    }
}

#[test]
fn crl_is_rejected_if_it_is_outdated_or_unsorted_or_sent_by_an_unauthorised_caller_s36() {
    let mut world = World::in_session_1();
    let ann = operator("ann");
    let seventh = List {
        serials: vec![Serial(vec![1]), Serial(vec![9, 9])],
        ..revocation_list(1, 7, world.now, &[])
    };
    world.done(&ann, set(&seventh));
    let again = world.rejected(&ann, set(&seventh));
    assert_eq!(again, Rejection::AlreadySo);
    let sixth = revocation_list(1, 6, world.now, &[]);
    let other = revocation_list(1, 7, world.now, &[]);
    for older in [sixth, other] {
        let refused = world.rejected(&ann, set(&older));
        assert_eq!(refused, Rejection::RevocationListOlder { number: 7 });
    }
    let mut eighth = List {
        number: 8,
        ..seventh.clone()
    };
    let by_front_end = world.rejected(&front(), set(&eighth));
    assert_eq!(by_front_end, Rejection::NotAllowed);
    eighth.serials.reverse();
    let unordered = world.rejected(&ann, set(&eighth));
    assert!(matches!(unordered, Rejection::BadValues(_)));
    assert!(world.state.revocations().eq([&seventh]));
}

#[test]
fn crl_revokes_only_cards_issued_by_its_own_ca_s36() {
    let mut world = World::in_session_1();
    let ann = operator("ann");
    // Authority 2 succeeds authority 1, and numbers its lists from 1 again.
    let lists = [
        revocation_list(1, 7, world.now, &[3]),
        revocation_list(2, 1, world.now, &[5]),
    ];
    for list in &lists {
        world.done(&ann, set(list));
    }
    assert!(world.state.revocations().eq(&lists));
    for (issuer, serial, good) in [(1, 3, false), (1, 5, true), (2, 3, true), (2, 5, false)] {
        let login = login(&mut world, &[(issuer, serial)]);
        assert_eq!(issued(&login), good, "number {serial} of {issuer}");
    }
    let newer = revocation_list(1, 8, world.now, &[]);
    world.done(&ann, set(&newer));
    assert!(issued(&login(&mut world, &[(1, 3)])));
    assert!(!issued(&login(&mut world, &[(2, 5)])));
}

#[test]
fn expired_crl_blocks_only_cards_issued_under_its_own_ca_s36() {
    let mut world = World::in_session_1();
    let mut policy = world.state.policy().clone();
    policy.revocation_grace_ms = 0;
    world.set_policy(policy);
    let next_update = world.now.plus(HOUR);
    let short = List {
        next_update,
        ..revocation_list(1, 1, world.now, &[])
    };
    for list in [short, revocation_list(2, 1, world.now, &[])] {
        world.done(&operator("ann"), set(&list));
    }
    assert!(issued(&login(&mut world, &[(1, 3)])));

    world.at(next_update);
    let since = Some(next_update);
    let overdue = Rejection::RevocationsOverdue { since };
    assert_eq!(revealed_rejection(&login(&mut world, &[(1, 3)])), overdue);
    // A card is also rejected if authority 1 issued its intermediate certificate.
    assert_eq!(
        revealed_rejection(&login(&mut world, &[(2, 3), (1, 4)])),
        overdue
    );
    assert!(issued(&login(&mut world, &[(2, 3)])));
    assert!(
        issued(&login(&mut world, &[(3, 3)])),
        "authority 3 has no list"
    );
    // A caller without the right card does not learn that the list is overdue.
    world.begin_login("AU1", CARD, "friday");
    let others = card_proof("CARD-AU2", &[(1, 3)]);
    let wrong = world.verify_login(Proof::Card(Some(others)));
    let rejected = ApplyResult::FailedAttempt(Answer::CredentialsRejected);
    assert_eq!(wrong.result, rejected);
    let newer = revocation_list(1, 2, world.now, &[]);
    world.done(&operator("ann"), set(&newer));
    assert!(issued(&login(&mut world, &[(2, 3), (1, 4)])));
}

#[test]
fn card_is_rejected_if_crls_are_required_and_its_ca_has_none() {
    let mut world = World::in_session_1();
    let mut policy = world.state.policy().clone();
    policy.revocation_list_required = true;
    world.set_policy(policy);
    let list = revocation_list(1, 1, world.now, &[]);
    world.done(&operator("ann"), set(&list));
    assert!(issued(&login(&mut world, &[(1, 3)])));
    let none = Rejection::RevocationsOverdue { since: None };
    assert_eq!(revealed_rejection(&login(&mut world, &[(2, 3)])), none);
}

#[test]
fn at_the_maximum_number_of_crls_an_existing_one_can_be_replaced_but_none_added() {
    let ann = operator("ann");
    for (mut world, limit) in [
        (World::in_session_1().under_rules_1(), LISTS_MAX_V1),
        (World::in_session_1(), LISTS_MAX),
    ] {
        let now = world.now;
        let list = |issuer: usize, number| {
            let mut list = revocation_list(0, number, now, &[]);
            list.issuer.id.0 = domain::Digest::of("test", &[&issuer.to_be_bytes()]);
            set(&list)
        };
        for issuer in 0..limit {
            world.done(&ann, list(issuer, 1));
        }
        let refused = world.rejected(&ann, list(limit, 1));
        assert!(matches!(refused, Rejection::BadValues(_)), "{refused:?}");
        world.done(&ann, list(0, 2));
        assert_eq!(world.state.revocations().count(), limit);
    }
}

#[test]
fn branch_rejects_a_crl_that_would_exceed_its_limit_on_total_crl_size() {
    let (mut main, mut branch) = drill();
    let ann = operator("ann");
    let more_than_half = 0..u32::try_from(BRANCH_BYTES_MAX / 2 / 32).unwrap();
    let serials: Vec<Serial> = more_than_half
        .map(|number: u32| Serial([&[1; 28][..], &number.to_be_bytes()].concat()))
        .collect();
    let large = |issuer, number, now| List {
        serials: serials.clone(),
        ..revocation_list(issuer, number, now, &[])
    };
    for line in [&mut main, &mut branch] {
        let list = large(1, 1, line.now);
        line.done(&ann, set(&list));
        // A replacement does not add to the total size.
        let list = large(1, 2, line.now);
        line.done(&ann, set(&list));
    }
    let other = large(2, 1, main.now);
    let refused = branch.rejected(&ann, set(&other));
    assert!(matches!(refused, Rejection::BadValues(_)), "{refused:?}");
    assert_eq!(branch.state.revocations().count(), 1);
    main.done(&ann, set(&other));
}

#[test]
fn every_crl_loaded_on_a_branch_must_be_repeated_on_the_main_line() {
    let mut main = World::in_session_1();
    let ann = operator("ann");
    let before = revocation_list(3, 1, main.now, &[3]);
    main.done(&ann, set(&before));
    main.close("S1", SATURDAY_2000);
    main.open_session_2(SATURDAY_2000);
    let mut branch = main.branch();
    let lists = [
        revocation_list(1, 7, branch.now, &[3]),
        revocation_list(2, 1, branch.now, &[3]),
    ];
    for list in &lists {
        branch.done(&ann, set(list));
    }
    close_both(&mut main, &mut branch);
    let evidence = branch.evidence();
    assert_eq!(evidence.revocations, lists);
    assert_eq!(evidence.must_repeat.len(), 1, "one item covers both lists");
    let item = evidence.must_repeat[0].sequence;
    let repeated = BTreeMap::from([(item, Reply::Repeated)]);
    main.done(&ann, set(&lists[0]));
    let untrue = main.roll_over(evidence.clone(), repeated.clone());
    let not_repeated = ApplyResult::Rejected(Rejection::NotRepeated { item });
    assert_eq!(untrue.result, not_repeated);
    main.done(&ann, set(&lists[1]));
    let done = main.roll_over(evidence, repeated).result;
    assert!(matches!(done, ApplyResult::Done(_)), "{done:?}");
}

#[test]
fn node_can_store_a_crl_only_from_rules_version_3_and_never_an_older_crl() {
    let mut world = World::in_session_1();
    let seventh = revocation_list(1, 7, world.now, &[1]);
    world.done(&node(), set(&seventh));
    let older = world.rejected(&node(), set(&revocation_list(1, 6, world.now, &[])));
    assert_eq!(older, Rejection::RevocationListOlder { number: 7 });
    assert!(world.state.revocations().eq([&seventh]));

    let mut world = World::empty();
    let founding = Box::new(cluster::Founding {
        rules_version: Some(domain::apply::rules::V2),
        ..founding()
    });
    world.done(&node(), Command::Cluster(cluster::Command::Found(founding)));
    let list = revocation_list(1, 7, world.now, &[1]);
    assert_eq!(world.rejected(&node(), set(&list)), Rejection::NotAllowed);
    assert_eq!(world.state.revocations().count(), 0);
}
