//! Refresh tokens: rotation, reuse and revocation.

use super::*;
use domain::apply::rules::{V5, V6};
use domain::sso::authorization::{ACCESS_LIFE_MS, Authorization, ROTATION_GRACE_MS, TOKENS_KEPT};

fn connected(authentication: Authentication) -> (World, Redemption) {
    let mut world = with_clients();
    let client = with_client("spa", |client| client.authentication = authentication);
    register(&mut world, &client);
    let login = world.card_token("AU1");
    let tokens = connect(&mut world, login, "spa");
    (world, tokens)
}

fn stored(world: &World, tokens: &Redemption) -> Authorization {
    let found = authorization::active(&world.state, &tokens.id, world.now);
    found.unwrap().authorization.clone()
}

fn revoke(world: &mut World, tokens: &Redemption, client: &str, presented: Digest) -> ApplyResult {
    let command = Sso::Revoke {
        id: tokens.id,
        client: app(client),
        presented,
    };
    submit(world, command)
}

#[test]
fn confidential_clients_refresh_token_is_not_rotated_and_keeps_the_login_active() {
    let (mut world, tokens) = connected(Authentication::Secret);
    let expiry = stored(&world, &tokens).access_expiry(tokens.access);
    assert_eq!(expiry, Some(world.now.plus(ACCESS_LIFE_MS)));
    // Together, these steps exceed the idle timeout.
    for _ in 0..4 {
        world.at(world.now.plus(10 * MINUTE));
        let (result, next) = refresh(&mut world, &tokens, tokens.refresh);
        assert_eq!(result, DONE);
        assert_eq!(refresh(&mut world, &tokens, next).0, INVALID_GRANT);
    }
    assert_eq!(stored(&world, &tokens).access_expiry(tokens.access), None);
}

#[test]
fn public_clients_replaced_token_works_during_the_grace_period_and_then_ends_them_all() {
    let (mut world, tokens) = connected(Authentication::None);
    let (first, _) = refresh(&mut world, &tokens, tokens.refresh);
    world.now = world.now.plus(ROTATION_GRACE_MS - 1);
    let (concurrent, next) = refresh(&mut world, &tokens, tokens.refresh);
    assert_eq!((first, concurrent), (DONE, DONE));
    world.now = world.now.plus(1);
    let (result, latest) = refresh(&mut world, &tokens, next);
    assert_eq!(result, DONE);
    assert_eq!(refresh(&mut world, &tokens, tokens.refresh).0, REUSED);
    assert_eq!(refresh(&mut world, &tokens, latest).0, INVALID_GRANT);
}

#[test]
fn either_result_of_two_concurrent_refreshes_can_be_kept() {
    let (mut world, tokens) = connected(Authentication::None);
    let successors = [(); 2].map(|()| refresh(&mut world, &tokens, tokens.refresh).1);
    world.now = world.now.plus(5 * MINUTE);
    for kept in successors {
        assert_eq!(refresh(&mut world.clone(), &tokens, kept).0, DONE);
    }
}

#[test]
fn refresh_that_is_proposed_again_after_the_grace_period_is_no_reuse() {
    let (mut world, tokens) = connected(Authentication::None);
    refresh(&mut world, &tokens, tokens.refresh);
    let (_, entry) = world.log.last().cloned().unwrap();
    let before = records(&world);
    world.now = world.now.plus(ROTATION_GRACE_MS);
    world.done(&front(), entry.command);
    assert_eq!(records(&world), before);
}

#[test]
fn authorization_remembers_a_limited_number_of_tokens_and_from_version_6_its_oldest() {
    for (version, count, reuse) in [
        (V5, TOKENS_KEPT, INVALID_GRANT),
        (V6, 2 * TOKENS_KEPT, REUSED),
    ] {
        let mut world = World::in_session_1_under(version);
        let client = with_client("spa", |client| client.authentication = Authentication::None);
        register(&mut world, &client);
        let login = world.card_token("AU1");
        let tokens = connect(&mut world, login, "spa");
        let mut latest = tokens.refresh;
        for _ in 0..10 * TOKENS_KEPT {
            let (result, next) = refresh(&mut world, &tokens, latest);
            assert_eq!(result, DONE);
            latest = next;
        }
        let kept = stored(&world, &tokens);
        assert_eq!(
            [kept.access.len(), kept.refresh.len()],
            [TOKENS_KEPT, count]
        );
        world.now = world.now.plus(ROTATION_GRACE_MS);
        assert_eq!(refresh(&mut world, &tokens, tokens.refresh).0, reuse);
        assert_eq!(is_active(&world, &tokens), version == V5);
    }
}

#[test]
fn only_the_clients_own_refresh_token_refreshes() {
    let (mut world, tokens) = connected(Authentication::Secret);
    let before = records(&world);
    for presented in [tokens.access, tokens.code] {
        assert_eq!(refresh(&mut world, &tokens, presented).0, INVALID_GRANT);
    }
    let foreign = Redemption {
        client: app(DESK),
        ..tokens.clone()
    };
    assert_eq!(
        refresh(&mut world, &foreign, tokens.refresh).0,
        INVALID_GRANT
    );
    assert_eq!(records(&world), before);
}

#[test]
fn revoking_an_access_token_keeps_the_refresh_token_whose_revocation_ends_all() {
    let (mut world, tokens) = connected(Authentication::Secret);
    let before = records(&world);
    for (client, presented) in [(DESK, tokens.refresh), ("spa", hash("guess"))] {
        let refused = revoke(&mut world, &tokens, client, presented);
        assert_eq!(refused, INVALID_GRANT);
    }
    assert_eq!(records(&world), before);
    assert_eq!(revoke(&mut world, &tokens, "spa", tokens.access), DONE);
    assert_eq!(stored(&world, &tokens).access_expiry(tokens.access), None);
    assert_eq!(refresh(&mut world, &tokens, tokens.refresh).0, DONE);
    assert_eq!(revoke(&mut world, &tokens, "spa", tokens.refresh), DONE);
    assert!(!is_active(&world, &tokens));
    assert!(world.is_live(world.tokens[0]));
}
