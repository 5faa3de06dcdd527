//! Authorization codes and client assertions, which work once.

use super::*;
use domain::apply::planted::Fault;
use domain::sso::authorization::{CODE_LIFE_MS, NONCE_BYTES_MAX, PER_CLIENT_LOGIN_MAX};
use domain::sso::client::{ASSERTION_LIFE_MS_MAX, UsedAssertion};

#[test]
fn code_works_once_and_its_reuse_ends_only_its_own_tokens() {
    let mut world = with_clients();
    let login = world.card_token("AU1");
    let other = connect(&mut world, login, WIKI);
    let new = code(&mut world, login, WIKI);
    let tokens = redemption(&mut world, &new);
    assert_eq!(redeem(&mut world, &tokens), DONE);
    assert_eq!(redeem_code(&mut world, &new), REUSED);
    assert!(!is_active(&world, &tokens));
    assert_eq!(
        refresh(&mut world, &tokens, tokens.refresh).0,
        INVALID_GRANT
    );
    assert_eq!(redeem_code(&mut world, &new), INVALID_GRANT);
    assert!(is_active(&world, &other) && world.is_live(login));
}

#[test]
#[ignore = "a planted fault affects its whole process: scripts/check rest runs it"]
fn code_that_works_twice_is_detected() {
    assert_detected(
        Fault::CodeWorksTwice,
        code_works_once_and_its_reuse_ends_only_its_own_tokens,
    );
}

#[test]
fn code_expires_after_a_minute_but_a_later_reuse_still_ends_its_tokens() {
    let mut world = with_clients();
    let login = world.card_token("AU1");
    let [early, late] = [(); 2].map(|()| code(&mut world, login, WIKI));
    world.now = world.now.plus(CODE_LIFE_MS - 1);
    assert_eq!(redeem_code(&mut world, &early), DONE);
    world.now = world.now.plus(1);
    assert_eq!(redeem_code(&mut world, &late), INVALID_GRANT);
    assert_eq!(redeem_code(&mut world, &early), REUSED);
}

#[test]
fn token_request_must_match_the_client_the_redirect_uri_and_the_challenge() {
    let mut world = with_clients();
    let login = world.card_token("AU1");
    let new = code(&mut world, login, WIKI);
    let valid = redemption(&mut world, &new);
    let changes: [fn(&mut Redemption); 6] = [
        |one| one.client = app(DESK),
        |one| one.code = hash("guess"),
        |one| one.id = AuthorizationId([9; 16]),
        |one| one.redirect_uri.push('/'),
        |one| one.verifier = Some(hash("guess")),
        |one| one.verifier = None,
    ];
    let before = records(&world);
    for change in changes {
        let mut wrong = valid.clone();
        change(&mut wrong);
        assert_eq!(redeem(&mut world, &wrong), INVALID_GRANT, "{wrong:?}");
    }
    let command = Command::Sso(Sso::Redeem(Box::new(valid.clone())));
    assert_eq!(world.rejected(&back(), command), Rejection::NotAllowed);
    assert_eq!(records(&world), before);
    assert_eq!(redeem(&mut world, &valid), DONE);
    // Another client cannot end the tokens by presenting the code.
    let mut foreign = redemption(&mut world, &new);
    foreign.client = app(DESK);
    assert_eq!(redeem(&mut world, &foreign), INVALID_GRANT);
    assert!(is_active(&world, &valid));
}

#[test]
fn authorization_request_must_match_the_registration() {
    let mut world = with_clients();
    let login = world.card_token("AU1");
    let changes: [fn(&mut NewAuthorization); 5] = [
        |one| one.issuer = "https://other.example.com".to_owned(),
        |one| one.issuer.push_str("/shadow"),
        |one| one.request.redirect_uri.push_str("?x"),
        |one| one.request.challenge = None,
        |one| one.request.nonce = Some("n".repeat(NONCE_BYTES_MAX + 1)),
    ];
    for change in changes {
        let mut wrong = request(&mut world, login, WIKI);
        change(&mut wrong);
        let refused = ApplyResult::Rejected(Rejection::NotAllowed);
        assert_eq!(authorize(&mut world, &wrong), refused, "{wrong:?}");
    }
    assert_eq!(clients_of(&world, login), 0);
    world.end_token(login);
    let new = request(&mut world, login, WIKI);
    let ended = ApplyResult::Rejected(Rejection::TokenEnded);
    assert_eq!(authorize(&mut world, &new), ended);
}

#[test]
fn client_that_may_waive_pkce_cannot_drop_or_add_the_verifier_later() {
    let mut world = World::in_session_1();
    register(&mut world, &with_client(WIKI, |one| one.waive_pkce = true));
    let login = world.card_token("AU1");
    let some = Some(hash("verifier"));
    for (challenge, verifier) in [(None, some), (some, None)] {
        let mut new = request(&mut world, login, WIKI);
        new.request.challenge = challenge;
        assert_eq!(authorize(&mut world, &new), DONE);
        let mut wrong = redemption(&mut world, &new);
        wrong.verifier = verifier;
        assert_eq!(redeem(&mut world, &wrong), INVALID_GRANT);
        assert_eq!(redeem_code(&mut world, &new), DONE);
    }
}

#[test]
fn entry_that_is_proposed_again_changes_nothing_and_is_no_reuse() {
    let mut world = with_clients();
    let login = world.card_token("AU1");
    let new = code(&mut world, login, WIKI);
    let tokens = redemption(&mut world, &new);
    assert_eq!(redeem(&mut world, &tokens), DONE);
    let before = records(&world);
    assert_eq!(authorize(&mut world, &new), DONE);
    assert_eq!(redeem(&mut world, &tokens), DONE);
    let mut clash = request(&mut world, login, WIKI);
    clash.id = new.id;
    let taken = ApplyResult::Rejected(Rejection::AlreadyDone);
    assert_eq!(authorize(&mut world, &clash), taken);
    assert_eq!(records(&world), before);
}

#[test]
fn flood_of_authorization_requests_is_bounded_and_ends_no_token() {
    let mut world = with_clients();
    let login = world.card_token("AU1");
    let in_use = [(); PER_CLIENT_LOGIN_MAX].map(|()| connect(&mut world, login, WIKI));
    let flood = [(); 2 * PER_CLIENT_LOGIN_MAX].map(|()| code(&mut world, login, WIKI));
    assert!(in_use.iter().all(|tokens| is_active(&world, tokens)));
    let is_kept =
        |one: &&NewAuthorization| authorization::active(&world.state, &one.id, world.now).is_some();
    assert_eq!(flood.iter().filter(is_kept).count(), PER_CLIENT_LOGIN_MAX);
    assert_eq!(redeem_code(&mut world, &flood[0]), INVALID_GRANT);
}

#[test]
fn concurrent_code_flows_succeed_after_many_earlier_ones_and_end_the_oldest_tokens() {
    let mut world = with_clients();
    let login = world.card_token("AU1");
    let earlier = [(); PER_CLIENT_LOGIN_MAX].map(|()| connect(&mut world, login, WIKI));
    for tab in [(); 2].map(|()| code(&mut world, login, WIKI)) {
        assert_eq!(redeem_code(&mut world, &tab), DONE);
    }
    for (index, tokens) in earlier.iter().enumerate() {
        assert_eq!(is_active(&world, tokens), index >= 2, "{index}");
    }
}

#[test]
fn client_assertion_works_once_for_each_client_and_has_a_limited_life() {
    let mut world = with_clients();
    let now = world.now;
    let mut present = |client: &str, jti: &str, life_ms: u64| {
        let used = UsedAssertion {
            client: app(client),
            id: hash(jti),
            ends_at: now.plus(life_ms),
        };
        submit(&mut world, Sso::UseAssertion(used))
    };
    assert_eq!(present(WIKI, "one", MINUTE), DONE);
    assert_eq!(present(WIKI, "one", 2 * MINUTE), INVALID_GRANT);
    assert_eq!(present(DESK, "one", MINUTE), DONE);
    assert_eq!(present(WIKI, "two", 0), INVALID_GRANT);
    assert_eq!(
        present(WIKI, "two", ASSERTION_LIFE_MS_MAX + 1),
        INVALID_GRANT
    );
    assert_eq!(reloaded(&world.state).digests(), world.state.digests());
    world.at(now.plus(MINUTE));
    assert_eq!(records(&world).len(), 2, "only the applications remain");
}
