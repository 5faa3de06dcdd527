//! A line keeps one revocation list for each issuer and partition (S36).

use std::collections::BTreeMap;

use crate::world::*;
use domain::access::policy::Policy;
use domain::apply::outcome::Result as ApplyResult;
use domain::auth::login::Proof;
use domain::auth::portal::LandingOption::SmartcardOnlineAndReports as Card;
use domain::auth::revocation::{
    self, BRANCH_BYTES_MAX, CertificateScope, Coverage, DistributionPoint, List, Partition,
    REVOKED_MAX, ReasonSet, Serial,
};
use domain::primitives::encoding;
use domain::removal::Reply;
use domain::{Command, Digest, Rejection, UnixMs};

fn command(list: &List) -> Command {
    Command::SetRevocationList(Box::new(list.clone()))
}

fn set(world: &mut World, list: &List) {
    world.done(&operator("ann"), command(list));
}

/// A list of issuer 1 for one distribution point.
fn partition(point: u8, number: u64, now: UnixMs, serials: &[u8]) -> List {
    List {
        partition: Some(Partition {
            names: vec![Digest([point; 32])],
            scope: CertificateScope::All,
            reasons: ReasonSet::ALL,
            label: format!("point {point}"),
        }),
        ..revocation_list(1, number, now, serials)
    }
}

fn logs_in(world: &mut World, point: u8, serial: u8) -> bool {
    let mut card = card_proof("CARD-AU1", &[(1, serial)]);
    card.chain[0].coverage = Some(Coverage {
        is_authority: false,
        points: vec![DistributionPoint {
            name: Digest([point; 32]),
            reasons: ReasonSet::ALL,
        }],
    });
    world.begin_login("AU1", Card, "friday");
    issued(&world.verify_login(Proof::Card(Some(card))))
}

fn without_grace(revocation_list_required: bool) -> World {
    let mut world = World::in_session_1();
    world.set_policy(Policy {
        revocation_grace_ms: 0,
        revocation_list_required,
        ..world.state.policy().clone()
    });
    world
}

fn with_entries(count: usize, now: UnixMs) -> List {
    let serial = |number: usize| Serial([&[1; 12][..], &(number as u64).to_be_bytes()].concat());
    List {
        serials: (0..count).map(serial).collect(),
        ..revocation_list(1, 1, now, &[])
    }
}

#[test]
fn new_crl_replaces_only_the_crl_for_the_same_distribution_point_s36() {
    let mut world = World::in_session_1();
    let now = world.now;
    set(&mut world, &partition(1, 5, now, &[3]));
    set(&mut world, &partition(2, 9, now, &[4]));
    set(&mut world, &revocation_list(1, 10, now, &[]));
    assert!(!logs_in(&mut world, 1, 3) && !logs_in(&mut world, 2, 4));
    assert!(
        !logs_in(&mut world, 2, 3),
        "any of the issuer's lists can revoke a card"
    );
    set(&mut world, &partition(1, 6, now, &[]));
    assert!(logs_in(&mut world, 1, 3) && !logs_in(&mut world, 2, 4));
}

#[test]
fn expired_crl_blocks_only_cards_that_name_its_distribution_point_s36() {
    let mut world = without_grace(false);
    let (now, next_update) = (world.now, world.now.plus(HOUR));
    let short = List {
        next_update,
        ..partition(1, 1, now, &[])
    };
    set(&mut world, &short);
    set(&mut world, &partition(2, 1, now, &[]));
    world.at(next_update);
    assert_eq!(
        [1, 2, 3].map(|point| logs_in(&mut world, point, 3)),
        [false, true, true]
    );
    assert!(!short.is_superseded(&world.state, next_update));
    set(&mut world, &revocation_list(1, 2, next_update, &[]));
    assert!(
        logs_in(&mut world, 1, 3),
        "a complete list covers every card"
    );
    assert!(short.is_superseded(&world.state, next_update));
}

#[test]
fn if_crls_are_required_a_card_is_rejected_until_they_cover_all_its_revocation_reasons() {
    let mut world = without_grace(true);
    let now = world.now;
    let limited = |scope, reasons| {
        let mut list = partition(1, 1, now, &[]);
        let partition = list.partition.as_mut().unwrap();
        (partition.scope, partition.reasons) = (scope, ReasonSet(reasons));
        list
    };
    set(
        &mut world,
        &limited(CertificateScope::Authorities, ReasonSet::ALL.0),
    );
    set(&mut world, &limited(CertificateScope::EndEntities, 0x006));
    assert!(!logs_in(&mut world, 1, 3));
    set(&mut world, &limited(CertificateScope::All, 0x1f8));
    assert!(logs_in(&mut world, 1, 3) && !logs_in(&mut world, 2, 3));
}

#[test]
fn crl_numbers_of_up_to_20_octets_are_ordered_by_value() {
    let mut world = World::in_session_1();
    let mut lists = vec![revocation_list(1, u64::MAX, world.now, &[])];
    for bytes in [vec![0xff; 9], vec![1; 20], vec![2; 20]] {
        let long_number = Some(Serial(bytes));
        lists.push(List {
            long_number,
            ..lists[0].clone()
        });
    }
    for (index, list) in lists.iter().enumerate() {
        set(&mut world, list);
        for older in &lists[..index] {
            let refused = world.rejected(&operator("ann"), command(older));
            assert_eq!(refused, Rejection::RevocationListOlder { number: u64::MAX });
        }
    }
}

#[test]
fn largest_accepted_crl_fits_the_space_reserved_for_it_in_the_raft_log() {
    let mut world = World::in_session_1();
    let mut list = with_entries(REVOKED_MAX + 1, world.now);
    let refused = world.rejected(&operator("ann"), command(&list));
    assert!(matches!(refused, Rejection::BadValues(_)), "{refused:?}");
    list.serials.pop();
    set(&mut world, &list);
    let allowed = revocation::bytes_in(&command(&list));
    assert!((encoding::encode(&list).len()..BRANCH_BYTES_MAX).contains(&allowed));
}

#[test]
fn must_repeat_item_for_a_crl_is_not_satisfied_by_a_crl_for_another_distribution_point() {
    let (mut main, mut branch) = drill();
    let list = partition(1, 1, branch.now, &[3]);
    set(&mut branch, &list);
    close_both(&mut main, &mut branch);
    let evidence = branch.evidence();
    let item = evidence.must_repeat[0].sequence;
    let repeated = BTreeMap::from([(item, Reply::Repeated)]);
    let other = partition(2, 9, main.now, &[]);
    set(&mut main, &other);
    let untrue = main.roll_over(evidence.clone(), repeated.clone());
    assert_eq!(
        untrue.result,
        ApplyResult::Rejected(Rejection::NotRepeated { item })
    );
    set(&mut main, &list);
    assert!(matches!(
        main.roll_over(evidence, repeated).result,
        ApplyResult::Done(_)
    ));
}
