//! The people whom an application admits, and the scopes that single sign-on gives them.

use super::*;
use domain::apply::rules::V5;
use domain::auth::factor::Method;
use domain::auth::portal::LandingOption::{OtpOnline, SmartcardOnlineAndReports};
use domain::auth::portal::{LandingOption, SINGLE_SIGN_ON_OPTIONS};
use domain::sso::access::{self, Denial};

const ONLINE: &str = "online-functions";
const REPORTS: &str = "overnight-report-download";

/// Whether the login gets a code. A refusal must change nothing.
fn is_admitted(world: &mut World, login: TokenId, client: &str) -> bool {
    let (new, before) = (request(world, login, client), records(world));
    let result = authorize(world, &new);
    if result != DONE {
        assert_eq!(result, ApplyResult::Rejected(Rejection::ApplicationDenied));
        assert_eq!(records(world), before);
    }
    result == DONE
}

/// Rules for the institution's application `ccms`, which has no client.
fn ccms() -> Settings {
    Settings {
        client: None,
        ..settings("ccms")
    }
}

fn log_in(world: &mut World, option: LandingOption, password: &str) -> TokenId {
    assert!(issued(&world.login_later("AU1", option, password, None)));
    *world.tokens.last().unwrap()
}

fn scopes(world: &World, login: TokenId) -> Vec<String> {
    let token = world.state.tokens().get(&login, world.now).unwrap();
    access::scopes(&world.state, token, world.now)
}

fn check(world: &World, login: TokenId, scope: &str) -> Result<(), Option<Denial>> {
    let token = world.state.tokens().get(&login, world.now).unwrap();
    access::check_scope(&world.state, token, scope, world.now)
}

#[test]
fn client_admits_only_the_named_participants_and_the_holders_of_its_own_roles() {
    let mut world = World::in_session_1();
    let restricted = Settings {
        roles: ["dealer".parse().unwrap()].into(),
        require_role: true,
        participants: ["A".parse().unwrap()].into(),
        ..settings(WIKI)
    };
    register(&mut world, &restricted);
    for (who, role, expected) in [
        ("AU1", "wiki/dealer", true),
        ("AU2", "desk/dealer", false),
        ("BU1", "wiki/dealer", false),
    ] {
        set_role(&mut world, who, role);
        let login = world.card_token(who);
        assert_eq!(is_admitted(&mut world, login, WIKI), expected, "{who}");
    }
}

#[test]
fn single_sign_on_never_crosses_between_users_and_administrators() {
    let mut world = with_clients();
    let for_administrators = Settings {
        portal: Portal::Dms,
        ..settings("billing")
    };
    register(&mut world, &for_administrators);
    let shared = Settings {
        single_sign_on: true,
        ..ccms()
    };
    register(&mut world, &shared);
    let (user, admin) = (world.card_token("AU1"), world.card_token("AD1"));
    assert!(is_admitted(&mut world, user, WIKI) && is_admitted(&mut world, user, DESK));
    assert!(!is_admitted(&mut world, user, "billing"));
    assert!(is_admitted(&mut world, admin, "billing"));
    assert!(!is_admitted(&mut world, admin, WIKI));
    assert_eq!(scopes(&world, admin), ["security-management"]);
    assert_eq!(check(&world, user, "security-management"), Err(None));
}

#[test]
fn client_can_demand_a_method_and_a_recent_login_but_issued_tokens_outlive_the_age() {
    let mut world = World::in_session_1();
    world.initiate("AU1", "first", false);
    let demanding = Settings {
        method: Some(Method::Smartcard),
        max_login_age_s: Some(60),
        ..settings(WIKI)
    };
    register(&mut world, &demanding);
    let by_code = log_in(&mut world, OtpOnline, "first");
    assert!(!is_admitted(&mut world, by_code, WIKI));
    let by_card = world.card_token("AU1");
    world.now = world.now.plus(MINUTE);
    let tokens = connect(&mut world, by_card, WIKI);
    world.now = world.now.plus(1);
    assert!(!is_admitted(&mut world, by_card, WIKI));
    assert_eq!(refresh(&mut world, &tokens, tokens.refresh).0, DONE);
}

#[test]
fn client_must_opt_in_to_branches_and_to_sessions_with_closed_business_functions() {
    let stock = with_client("stock", |client| client.allow_drills = false);
    let mut main = with_clients();
    register(&mut main, &stock);
    let branch = open_branch(&mut main.clone());
    let mut monday = World::serving(TIMETABLE, V5, ("day-2023-06-12", MONDAY_0800));
    register(&mut monday, &settings(WIKI));
    register(&mut monday, &stock);
    for (mut world, is_real) in [(main, false), (branch, false), (monday, true)] {
        let login = world.card_token("AU1");
        assert!(is_admitted(&mut world, login, WIKI));
        assert_eq!(is_admitted(&mut world, login, "stock"), is_real);
    }
}

#[test]
fn released_options_keep_their_scopes_until_operators_enable_single_sign_on() {
    let mut world = with_clients();
    world.initiate("AU1", "first", false);
    let [for_client, _] = SINGLE_SIGN_ON_OPTIONS;
    let released = log_in(&mut world, OtpOnline, "first");
    let bare = log_in(&mut world, for_client, "first");
    register(&mut world, &ccms());
    assert_eq!(scopes(&world, released), [ONLINE]);
    assert_eq!(scopes(&world, bare), [access::LOGIN_SCOPE]);
    assert_eq!(check(&world, released, REPORTS), Err(None));
    assert_eq!(check(&world, bare, ONLINE), Err(None));
    assert_eq!(check(&world, released, access::LOGIN_SCOPE), Ok(()));
    let shared = Settings {
        single_sign_on: true,
        ..ccms()
    };
    register(&mut world, &shared);
    assert_eq!(scopes(&world, released), [ONLINE, REPORTS]);
    assert_eq!(scopes(&world, bare), [access::LOGIN_SCOPE, ONLINE, REPORTS]);
    assert_eq!(check(&world, bare, "unknown"), Err(None));
}

#[test]
fn institutions_application_refuses_logins_and_live_tokens_without_a_required_role() {
    let mut world = with_clients();
    let earlier = world.card_token("AU1");
    let restricted = Settings {
        roles: ["clerk".parse().unwrap()].into(),
        require_role: true,
        ..ccms()
    };
    register(&mut world, &restricted);
    assert_eq!(check(&world, earlier, ONLINE), Err(Some(Denial::NoRole)));
    assert!(scopes(&world, earlier).is_empty());
    let denied = Answer::Refused(Box::new(Rejection::ApplicationDenied));
    let refused = world.login("AU1", SmartcardOnlineAndReports, "friday");
    assert_eq!(refused.result, ApplyResult::FailedAttempt(denied));
    // Without the password, nobody learns whether the person holds a role.
    let guessed = world.login("AU1", SmartcardOnlineAndReports, "wrong");
    let wrong = ApplyResult::FailedAttempt(Answer::CredentialsRejected);
    assert_eq!(guessed.result, wrong);
    // Other applications stay open to the person.
    let [_, for_client] = SINGLE_SIGN_ON_OPTIONS;
    let bare = log_in(&mut world, for_client, "friday");
    assert!(is_admitted(&mut world, bare, WIKI));
    set_role(&mut world, "AU1", "ccms/clerk");
    assert_eq!(check(&world, earlier, ONLINE), Ok(()));
    world.card_token("AU1");
}
