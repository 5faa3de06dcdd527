//! Revocation lists across an authority's keys, and delta lists (S36).

use crate::world::*;
use domain::access::policy::Policy;
use domain::apply::rules;
use domain::auth::factor::CardProof;
use domain::auth::login::Proof;
use domain::auth::portal::LandingOption::SmartcardOnlineAndReports as Card;
use domain::auth::revocation::{self, AuthorityId, Delta, IssuerId, List, Serial, Signer};
use domain::primitives::encoding;
use domain::{Command, Digest, Rejection, UnixMs};

/// The key that issued the cards, a later key of the same authority, and their root.
const OLD: u8 = 1;
const NEW: u8 = 2;
const ROOT: u8 = 9;
const CARDS: AuthorityId = AuthorityId {
    name: Digest([7; 32]),
    anchor: IssuerId(Digest([ROOT; 32])),
    also_under: Vec::new(),
};

fn serials(bytes: &[u8]) -> Vec<Serial> {
    bytes.iter().map(|byte| Serial(vec![*byte])).collect()
}

/// A list of the cards' authority. The certificate of `key` has the serial number `key`.
fn list(key: u8, number: u64, now: UnixMs, revoked: &[u8]) -> List {
    List {
        anchor: CARDS.anchor,
        signer: Some(Signer {
            name: CARDS.name,
            anchors: vec![CARDS.anchor],
            own_anchors: Vec::new(),
            chain: card_proof("CARD-AU1", &[(ROOT, key)]).chain,
            expires_at: None,
        }),
        ..revocation_list(key, number, now, revoked)
    }
}

fn delta(base: u8, number: u64, now: UnixMs, revoked: &[u8], removed: &[u8]) -> List {
    List {
        delta: Some(Delta {
            base: Serial(vec![base]),
            removed: serials(removed),
        }),
        ..list(OLD, number, now, revoked)
    }
}

fn command(list: &List) -> Command {
    Command::SetRevocationList(Box::new(list.clone()))
}

fn set(world: &mut World, list: &List) {
    world.done(&operator("ann"), command(list));
}

fn refusal(world: &mut World, list: &List) -> Rejection {
    world.rejected(&operator("ann"), command(list))
}

fn card(serial: u8) -> CardProof {
    let mut card = card_proof("CARD-AU1", &[(OLD, serial)]);
    card.chain[0].authority = Some(CARDS);
    card
}

fn logs_in(world: &mut World, serial: u8) -> bool {
    world.begin_login("AU1", Card, "friday");
    issued(&world.verify_login(Proof::Card(Some(card(serial)))))
}

fn revoked(world: &World) -> Vec<u8> {
    let is_revoked =
        |serial: &u8| revocation::check_chain(&world.state, &card(*serial).chain).is_err();
    (1..10).filter(is_revoked).collect()
}

fn strict() -> World {
    let mut world = World::in_session_1();
    world.set_policy(Policy {
        revocation_grace_ms: 0,
        revocation_list_required: true,
        ..world.state.policy().clone()
    });
    world
}

#[test]
fn list_signed_with_a_new_key_revokes_and_covers_the_old_keys_cards_s36() {
    let mut world = strict();
    let (now, due) = (world.now, world.now.plus(HOUR));
    let old = List {
        next_update: due,
        holds: serials(&[5]),
        ..list(OLD, 8, now, &[3, 5])
    };
    set(&mut world, &old);
    set(&mut world, &list(NEW, 1, now, &[4]));
    assert_eq!(revoked(&world), [3, 4, 5]);
    assert!(!logs_in(&mut world, 4));

    world.at(due);
    assert!(logs_in(&mut world, 6), "the new key's list is current");
    assert!(old.is_superseded(&world.state, due));
    set(&mut world, &list(NEW, 2, due, &[4]));
    assert_eq!(revoked(&world), [3, 4], "only the hold is released");
}

#[test]
fn card_stays_revoked_after_a_new_root_has_certified_both_keys() {
    let mut world = strict();
    let (now, new_root) = (world.now, IssuerId(Digest([10; 32])));
    set(&mut world, &list(OLD, 1, now, &[]));
    set(&mut world, &list(NEW, 2, now, &[4]));
    let mut moved = card(4);
    moved.chain[0].authority.as_mut().unwrap().anchor = new_root;
    assert!(revocation::check_chain(&world.state, &moved.chain).is_err());

    // The same list is accepted once under the new root, and keeps the old one.
    let mut again = list(NEW, 2, now, &[4]);
    again.anchor = new_root;
    again.signer.as_mut().unwrap().anchors = vec![new_root];
    set(&mut world, &again);
    for same in [again, list(NEW, 2, now, &[4])] {
        assert_eq!(refusal(&mut world, &same), Rejection::AlreadySo);
    }
    assert_eq!(revoked(&world), [4]);
}

#[test]
fn revoked_signer_covers_no_card_and_a_valid_key_cancels_its_entries() {
    let mut world = strict();
    let now = world.now;
    set(&mut world, &list(NEW, 1, now, &[4]));
    assert!(logs_in(&mut world, 6));
    set(&mut world, &revocation_list(ROOT, 1, now, &[NEW]));
    assert!(!logs_in(&mut world, 6));
    let refused = refusal(&mut world, &list(NEW, 2, now, &[]));
    assert!(matches!(refused, Rejection::BadValues(_)), "{refused:?}");
    assert_eq!(revoked(&world), [4]);
    set(&mut world, &list(OLD, 1, now, &[3]));
    assert_eq!(revoked(&world), [3]);
}

#[test]
fn delta_list_updates_its_base_until_a_newer_full_list_replaces_both() {
    let mut world = strict();
    let now = world.now;
    let first = delta(10, 11, now, &[5], &[4]);
    for base in [
        None,
        Some(list(OLD, 9, now, &[])),
        Some(list(NEW, 10, now, &[])),
    ] {
        if let Some(base) = base {
            set(&mut world, &base);
        }
        let refused = refusal(&mut world, &first);
        assert!(matches!(refused, Rejection::BadValues(_)), "{refused:?}");
        assert!(revoked(&world).is_empty());
    }
    let base = list(OLD, 10, now, &[3, 4]);
    set(&mut world, &base);
    set(&mut world, &first);
    assert_eq!(revoked(&world), [3, 5]);
    assert_eq!(refusal(&mut world, &base), Rejection::AlreadySo);

    // Each delta list holds all changes since its base.
    let second = delta(10, 13, now, &[6], &[]);
    set(&mut world, &second);
    let older = refusal(&mut world, &first);
    assert_eq!(older, Rejection::RevocationListOlder { number: 13 });
    set(&mut world, &list(OLD, 12, now, &[3, 4]));
    assert_eq!(revoked(&world), [3, 4, 6]);

    set(&mut world, &list(OLD, 14, now, &[6]));
    assert_eq!(refusal(&mut world, &second), Rejection::AlreadySo);
    let unapplied = refusal(&mut world, &first);
    assert_eq!(unapplied, Rejection::RevocationListOlder { number: 14 });
    set(&mut world, &list(OLD, 15, now, &[]));
    assert!(revoked(&world).is_empty());
    let bytes = revocation::bytes_in(&command(&first));
    assert!(encoding::encode(&first).len() <= bytes);
}

#[test]
fn current_delta_list_keeps_an_overdue_base_in_use() {
    let mut world = strict();
    let (now, due) = (world.now, world.now.plus(HOUR));
    let base = List {
        next_update: due,
        ..list(OLD, 1, now, &[3])
    };
    set(&mut world, &base);
    world.at(due);
    assert!(!logs_in(&mut world, 6));
    set(&mut world, &delta(1, 2, due, &[], &[]));
    assert!(logs_in(&mut world, 6) && !logs_in(&mut world, 3));
}

#[test]
fn list_of_an_earlier_release_reaches_other_keys_once_it_is_set_again() {
    let mut earlier = World::in_session_1_under(rules::V4);
    let new = list(NEW, 1, earlier.now, &[4]);
    let stripped = List {
        signer: None,
        holds: Vec::new(),
        announces_deltas: false,
        ..new.clone()
    };
    set(&mut earlier, &stripped);

    let mut world = World::in_session_1();
    set(&mut world, &stripped);
    assert!(revoked(&world).is_empty());
    set(&mut world, &new);
    assert_eq!(revoked(&world), [4]);
    assert_eq!(refusal(&mut world, &new), Rejection::AlreadySo);
}

/// A list of a root that has the name of the cards' trust anchor, and no link to it.
fn namesake_list(now: UnixMs, revoked: &[u8]) -> List {
    let mut list = list(NEW, 1, now, revoked);
    list.anchor = list.issuer.id;
    let signer = list.signer.as_mut().unwrap();
    signer.anchors = vec![list.anchor];
    signer.chain.clear();
    list
}

#[test]
fn unlinked_root_of_the_same_name_revokes_from_rules_version_6() {
    for (version, is_accepted) in [(rules::V5, true), (rules::V6, false)] {
        let mut world = World::in_session_1_under(version);
        let namesake = namesake_list(world.now, &[4]);
        set(&mut world, &namesake);
        assert!(logs_in(&mut world, 6));
        assert_eq!(logs_in(&mut world, 4), is_accepted);
    }
}

#[test]
fn unlinked_root_of_the_same_name_covers_no_card_and_releases_no_hold() {
    let mut world = strict();
    let due = world.now.plus(HOUR);
    let own = List {
        next_update: due,
        holds: serials(&[5]),
        ..list(OLD, 1, world.now, &[5])
    };
    set(&mut world, &own);
    world.at(due);
    set(&mut world, &namesake_list(due, &[4]));
    assert_eq!(revoked(&world), [4, 5]);
    assert!(!logs_in(&mut world, 6), "its own list is overdue");
}
