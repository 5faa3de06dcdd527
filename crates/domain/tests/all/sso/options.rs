//! Audiences, idle timeouts and loopback ports.

use domain::apply::rules::V5;
use domain::sso::client::is_registered_uri;

use super::*;

#[test]
fn only_the_port_of_a_loopback_uri_may_differ() {
    let (world, older) = (World::in_session_1(), World::in_session_1_under(V5));
    let registered = [
        "http://127.0.0.1",
        "http://[::1]:80/cb",
        "https://localhost/cb",
    ]
    .map(str::to_owned);
    for (uri, is_accepted) in [
        ("http://127.0.0.1:49152", true),
        ("http://[::1]:49152/cb", true),
        ("http://[::1]/cb", true),
        ("http://127.0.0.1:49152/cb", false),
        ("http://127.0.0.1:80@other.invalid", false),
        ("http://127.0.0.1.other.invalid", false),
        ("http://127.0.0.11", false),
        ("http://127.0.0.1:65536", false),
        ("http://127.0.0.1:+80", false),
        ("http://127.0.0.1:80#x", false),
        ("http://localhost:80", false),
        ("https://localhost:8443/cb", false),
    ] {
        assert_eq!(
            is_registered_uri(&world.state, &registered, uri),
            is_accepted,
            "{uri}"
        );
        assert!(!is_registered_uri(&older.state, &registered, uri), "{uri}");
    }
}

#[test]
fn invalid_options_are_named() {
    let world = with_clients();
    let check = |change: fn(&mut Client), problem: &str| {
        let found = with_client(WIKI, change).problems(&world.state).join("; ");
        assert!(found.contains(problem), "{found}");
    };
    check(|one| one.options.is_api = true, "no redirect URI");
    check(
        |one| one.options.audiences = [app("typo")].into(),
        "register it first",
    );
    check(
        |one| one.options.audiences = [app(WIKI)].into(),
        "the client itself",
    );
    check(
        |one| one.options.idle_timeout_s = Some(60),
        "the policy's 900",
    );
    check(|one| one.options.idle_timeout_s = Some(86_401), "86400");
}

#[test]
fn idle_timeout_extends_the_login_until_it_is_lowered_or_the_login_ends() {
    let mut world = with_clients();
    register(
        &mut world,
        &with_client(WIKI, |one| one.options.idle_timeout_s = Some(86_400)),
    );
    let [login, other] = [(); 2].map(|()| world.card_token("AU1"));
    let tokens = connect(&mut world, login, WIKI);
    connect(&mut world, login, DESK);
    connect(&mut world, other, DESK);
    let mut lowered = world.clone();
    register(&mut lowered, &settings(WIKI));
    for one in [&mut world, &mut lowered] {
        one.at(one.now.plus(60 * MINUTE));
    }
    assert!(is_active(&world, &tokens));
    assert!(!world.is_live(other) && !lowered.is_live(login));
    world.now = SATURDAY_2000;
    assert!(!is_active(&world, &tokens));
}
