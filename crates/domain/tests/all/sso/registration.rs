//! Registering, changing and retiring applications.

use super::*;
use domain::sso::application::APPLICATIONS_MAX;
use domain::sso::client::URIS_MAX;

fn secret(world: &World) -> Option<Digest> {
    world.state.sso().application(&app(WIKI)).unwrap().secret
}

fn assert_invalid(world: &mut World, wrong: &Settings, problem: &str) {
    let before = records(world);
    let refused = world.rejected(&operator("ann"), approval(wrong, false, "first"));
    let Rejection::BadValues(problems) = &refused else {
        panic!("{wrong:?} gave {refused:?}");
    };
    assert!(problems.join("\n").contains(problem), "{problems:?}");
    assert_eq!(records(world), before);
}

#[test]
fn application_needs_two_different_operators_who_approve_the_same_settings() {
    let mut world = World::in_session_1();
    let wanted = settings(WIKI);
    let other = with_client(WIKI, |client| client.waive_pkce = true);
    let one = Answer::Approved { have: 1, need: 2 };
    for (who, approved) in [("ben", &other), ("ann", &wanted), ("ann", &wanted)] {
        let command = approval(approved, false, "unused");
        assert_eq!(world.done(&operator(who), command), one);
        assert!(records(&world).is_empty());
    }
    for actor in [front(), node()] {
        let refused = world.rejected(&actor, approval(&wanted, false, "unused"));
        assert_eq!(refused, Rejection::NotAllowed);
    }
    let last = world.done(&operator("ben"), approval(&wanted, false, "shown"));
    assert_eq!(last, Answer::Approved { have: 2, need: 2 });
    let known = world.state.sso().application(&app(WIKI)).unwrap();
    assert_eq!((&known.settings, known.approvers.len()), (&wanted, 2));
    assert_eq!(secret(&world), Some(hash("shown")));
    let again = world.rejected(&operator("ann"), approval(&wanted, false, "unused"));
    assert_eq!(again, Rejection::AlreadySo);
}

#[test]
fn unsafe_or_inexact_urls_are_rejected() {
    let mut world = World::in_session_1();
    let long = format!("https://app.example.com/{}", "x".repeat(1_024));
    for (uri, problem) in [
        ("http://app.example.com/cb", "must use https"),
        ("http://localhost.example.com/cb", "must use https"),
        ("http://localhost@example.com/cb", "without a user name"),
        ("https:///cb", "must name a host"),
        ("https://app.example.com:99999/cb", "valid port"),
        ("https://*.example.com/cb", "must be exact"),
        ("https://app.example.com/cb#part", "must be exact"),
        ("https://app.example.com/a b", "without spaces"),
        ("https://app.example.com\\.localhost/", "without spaces"),
        (long.as_str(), "at most 1,024"),
        ("javascript:alert(1)", "must start with https://"),
        ("com.example.app:/cb", "must start with https://"),
        ("/cb", "must start with https://"),
    ] {
        let uris = vec![uri.to_owned()];
        let wrong = with_client(WIKI, |client| client.redirect_uris = uris.clone());
        assert_invalid(&mut world, &wrong, problem);
        let wrong = with_client(WIKI, |client| client.post_logout_uris = uris);
        assert_invalid(&mut world, &wrong, problem);
    }
    for path in ["/", "/shadow", "?x"] {
        let wrong = with_client(WIKI, |client| client.issuer.push_str(path));
        assert_invalid(&mut world, &wrong, "without a path");
    }
    let file = Some("file:///etc/passwd".to_owned());
    let wrong = with_client(WIKI, |client| client.backchannel_logout_uri = file);
    assert_invalid(&mut world, &wrong, "back-channel logout URI");
}

#[test]
fn loopback_addresses_and_a_public_clients_native_scheme_are_accepted() {
    let world = World::in_session_1();
    for uri in [
        "http://localhost:8080/cb",
        "http://127.0.0.1/cb?tenant=1",
        "http://[::1]/cb",
        "http://[::1]:8080/cb",
        "com.example.app:/cb",
    ] {
        let valid = with_client(WIKI, |client| {
            client.authentication = Authentication::None;
            client.redirect_uris = vec![uri.to_owned()];
        });
        assert_eq!(valid.problems(&world.state), Vec::<String>::new());
    }
}

#[test]
fn contradictory_settings_are_rejected_with_their_cause() {
    let mut world = with_clients();
    let mut check = |change: fn(&mut Settings), problem: &str| {
        let mut wrong = settings(WIKI);
        change(&mut wrong);
        assert_invalid(&mut world, &wrong, problem);
    };
    check(|one| one.label.clear(), "a label has");
    check(|one| one.label.push('\n'), "on one line");
    check(|one| one.require_role = true, "must declare one");
    check(|one| one.max_login_age_s = Some(59), "at least 60");
    check(|one| one.single_sign_on = true, "no scopes to share");
    check(|one| one.portal = Portal::Dms, "cannot move");
    check(|one| one.client = None, "retired but not removed");
    check(|one| one.id = app("dms"), "takes no settings");
    check(
        |one| one.participants = ["Z".parse().unwrap()].into(),
        "no participant Z",
    );
    let mut check = |change: fn(&mut Client), problem: &str| {
        assert_invalid(&mut world, &with_client(WIKI, change), problem);
    };
    check(|one| one.redirect_uris.clear(), "1 to 16 redirect URIs");
    check(
        |one| one.redirect_uris = vec![REDIRECT_URI.to_owned(); URIS_MAX + 1],
        "1 to 16 redirect URIs",
    );
    check(
        |one| (one.authentication, one.waive_pkce) = (Authentication::None, true),
        "must use PKCE",
    );
    check(
        |one| one.authentication = Authentication::Keys(Vec::new()),
        "public keys",
    );
}

#[test]
fn secret_survives_an_update_until_both_operators_replace_it() {
    let mut world = with_clients();
    let changed = with_client(WIKI, |client| client.waive_pkce = true);
    for who in ["ann", "ben"] {
        world.done(&operator(who), approval(&changed, false, "second"));
    }
    assert_eq!(secret(&world), Some(hash("first")));
    world.done(&operator("ann"), approval(&changed, true, "second"));
    assert_eq!(secret(&world), Some(hash("first")));
    world.done(&operator("ben"), approval(&changed, true, "third"));
    assert_eq!(secret(&world), Some(hash("third")));
    let public = with_client(WIKI, |client| client.authentication = Authentication::None);
    register(&mut world, &public);
    assert_eq!(secret(&world), None);
    let refused = world.rejected(&operator("ann"), approval(&public, true, "fourth"));
    assert!(matches!(refused, Rejection::BadValues(_)), "{refused:?}");
}

#[test]
fn one_operator_retires_a_client_and_two_must_approve_again_to_restore_it() {
    let mut world = with_clients();
    let login = world.card_token("AU1");
    let wanted = settings(WIKI);
    world.done(&operator("ann"), approval(&wanted, true, "unused"));
    let refused = world.rejected(&front(), retirement(WIKI));
    assert_eq!(refused, Rejection::NotAllowed);
    world.done(&operator("dan"), retirement(WIKI));
    assert_eq!(secret(&world), None);
    let new = request(&mut world, login, WIKI);
    let unknown = ApplyResult::Rejected(Rejection::NoSuchApplication);
    assert_eq!(authorize(&mut world, &new), unknown);
    for (name, expected) in [
        (WIKI, Rejection::AlreadySo),
        ("other", Rejection::NoSuchApplication),
    ] {
        assert_eq!(world.rejected(&operator("dan"), retirement(name)), expected);
    }
    let first = world.done(&operator("ben"), approval(&wanted, true, "unused"));
    assert_eq!(first, Answer::Approved { have: 1, need: 2 });
    world.done(&operator("ann"), approval(&wanted, true, "second"));
    assert_eq!(secret(&world), Some(hash("second")));
    connect(&mut world, login, WIKI);
}

#[test]
fn drill_accepts_no_registration_but_the_paused_main_line_accepts_a_retirement() {
    let mut main = with_clients();
    let mut branch = open_branch(&mut main);
    let command = approval(&settings("other"), false, "first");
    let refused = branch.rejected(&operator("ann"), command.clone());
    assert_eq!(refused, Rejection::MainLineOnly);
    let refused = main.rejected(&operator("ann"), command);
    assert!(matches!(refused, Rejection::BranchOpen { .. }));
    main.done(&operator("ann"), retirement(WIKI));
    assert_eq!(secret(&main), None);
}

#[test]
fn number_of_applications_is_limited_but_existing_ones_can_still_change() {
    let mut world = with_clients();
    for number in 2..APPLICATIONS_MAX {
        register(&mut world, &settings(&format!("app-{number}")));
    }
    let command = approval(&settings("other"), false, "first");
    let refused = world.rejected(&operator("ann"), command);
    assert_eq!(refused, Rejection::TooMany);
    register(&mut world, &with_client(WIKI, |one| one.waive_pkce = true));
}
