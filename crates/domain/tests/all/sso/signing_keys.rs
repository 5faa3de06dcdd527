//! Signing keys follow their digest keys, and are published before they sign.

use super::*;
use crate::operators::keys::{announce, founded, put_to_use, retire};
use domain::UnixMs;
use domain::access::keys::Purpose;
use domain::sso::signing_key::{self, PUBLICATION_LEAD_MS, SigningKey};

fn addition(id: u32) -> Command {
    Command::Sso(Sso::AddKey(SigningKey {
        id,
        rsa_public: vec![1],
        ec_public: vec![2],
        encrypted: vec![3],
        published_at: UnixMs(0),
    }))
}

fn signer(world: &World, at: UnixMs) -> Option<u32> {
    signing_key::current(&world.state, at).map(|key| key.id)
}

fn published(world: &World) -> Vec<u32> {
    let keys = signing_key::published(&world.state);
    keys.map(|key| key.id).collect()
}

#[test]
fn first_key_signs_at_once_and_cannot_be_replaced() {
    let mut world = founded();
    announce(&mut world, 3, Purpose::Seal);
    announce(&mut world, 4, Purpose::Digest);
    let missing: Vec<u32> = signing_key::missing(&world.state).collect();
    assert_eq!(missing, [2, 4]);
    assert_eq!(world.rejected(&front(), addition(2)), Rejection::NotAllowed);
    world.done(&node(), addition(4));
    assert_eq!(signer(&world, world.now), None, "key 4 is only announced");
    world.done(&node(), addition(2));
    assert_eq!(signer(&world, world.now), Some(2));
    assert_eq!(signer(&world, world.now.plus(2 * HOUR)), Some(2));
    let before = records(&world);
    for key in [1, 2, 3, 9] {
        assert_eq!(world.rejected(&node(), addition(key)), Rejection::AlreadySo);
    }
    assert_eq!(records(&world), before);
    assert_eq!(reloaded(&world.state).digests(), world.state.digests());
}

#[test]
fn next_key_signs_an_hour_after_its_publication_and_the_old_one_stays_until_it_is_retired() {
    let mut world = founded();
    world.done(&node(), addition(2));
    world.at(world.now.plus(MINUTE));
    put_to_use(&mut world, 3, Purpose::Digest);
    assert_eq!(signer(&world, world.now.plus(2 * HOUR)), Some(2));
    world.done(&node(), addition(3));
    let from = world.now.plus(PUBLICATION_LEAD_MS);
    for (at, expected) in [(world.now, 2), (from.minus(1), 2), (from, 3)] {
        assert_eq!(signer(&world, at), Some(expected));
    }
    assert_ne!(retire(&mut world, 2), DONE);
    assert_eq!(published(&world), [2, 3]);
    world.at(from.plus(24 * HOUR));
    assert_eq!(retire(&mut world, 2), DONE);
    assert_eq!(published(&world), [3]);
    assert_eq!(signer(&world, world.now), Some(3));
}
