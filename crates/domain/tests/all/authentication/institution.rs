//! Configurable applications: validation, and the effect of a change on logins and tokens.

use crate::world::*;
use domain::access::policy::Policy;
use domain::apply::outcome::Result as ApplyResult;
use domain::auth::institution::{Institution, Offer};
use domain::auth::login::Proof;
use domain::auth::portal::{LANDING_OPTIONS, LandingOption};
use domain::auth::token::Ending;
use domain::primitives::encoding;
use domain::{Command, Rejection, State};

const LONDON: &str = include_str!("../../../../../deploy/london/institution.toml");

/// The London example with `old` replaced by `new`. It uses cards, which need no set-up.
fn london(old: &str, new: &str) -> Institution {
    assert!(LONDON.contains(old), "{old}");
    let text = LONDON.replacen(old, new, 1);
    toml::from_str(&text.replace("\"otp\"", "\"smartcard\"")).unwrap()
}

fn policy(institution: Institution) -> Policy {
    Policy {
        institution: Some(Box::new(institution)),
        ..Policy::default()
    }
}

fn set(policy: Policy) -> Command {
    Command::SetPolicy { policy, seen: None }
}

fn in_london() -> World {
    let mut world = World::in_session_1();
    world.set_policy(policy(london("", "")));
    world
}

fn option(world: &World, id: &str) -> LandingOption {
    let institution = world.state.policy().institution();
    institution.offer(id).unwrap().option()
}

fn log_in(world: &mut World, who: &str, id: &str) {
    let option = option(world, id);
    assert!(issued(&world.login(who, option, "friday")), "{who}, {id}");
}

/// The scopes of each of the account's live tokens.
fn scopes(world: &World, who: &str) -> Vec<String> {
    let account = id(who);
    let tokens = world.state.tokens().for_account(&account, world.now);
    let scopes = tokens.map(|token| token.scopes(&world.state).join(" "));
    scopes.collect()
}

#[test]
fn default_settings_keep_the_login_options_and_scopes_of_earlier_releases_r22_r23_r24() {
    let preset = Institution::preset();
    assert_eq!(preset.problems(), Vec::<String>::new());
    let options: Vec<_> = preset.offers().map(Offer::option).collect();
    assert_eq!(options, LANDING_OPTIONS);
    assert_eq!(
        LANDING_OPTIONS.map(|option| preset.scopes(option).join(" ")),
        [
            "online-functions overnight-report-download",
            "online-functions",
            "overnight-report-download",
            "security-management",
            "security-management",
        ]
    );
    let stored = encoding::encode(&Policy::default());
    assert!(!String::from_utf8_lossy(&stored).contains("institution"));
}

#[test]
fn invalid_institution_settings_are_reported_and_rejected() {
    let long = "x".repeat(65);
    for (old, new, problem) in [
        ("Thames Clearing", "Thames: Clearing", "name must be"),
        ("Thames Clearing", "www.thames.example", "name must be"),
        ("Thames Clearing", "Thames\\nBcc", "name must be"),
        ("Thames Clearing", long.as_str(), "name must be"),
        ("[\"en\"]", "[]", "languages must be"),
        ("[\"en\"]", "[\"zh-Hant\"]", "languages must be"),
        ("\"users\"", "\"administrators\"", "exactly one"),
        ("\"administrators\"", "\"users\"", "exactly one"),
        ("\"margin\"", "\"my margin\"", "the id must be"),
        ("\"margin\"", "\"statements\"", "used twice"),
        ("\"margin-otp-view\"", "\"margin-otp\"", "used twice"),
        ("id = \"manage-users\"", "id = \"statements\"", "used twice"),
        ("[\"statements\"]", "[\"manage-users\"]", "has no scope"),
        ("[\"statements\"]", "[]", "scopes must list"),
        ("Daily statements", " ", "a label must be"),
    ] {
        let institution = london(old, new);
        let problems = institution.problems().join("\n");
        assert!(problems.contains(problem), "{new}: {problems}");
        let mut world = World::founded();
        let rejection = world.rejected(&operator("ann"), set(policy(institution)));
        assert!(matches!(rejection, Rejection::BadValues(_)), "{new}");
        assert_eq!(*world.state.policy(), Policy::default());
    }
}

#[test]
fn token_gets_the_scopes_of_the_login_option_that_the_user_chose() {
    let mut world = in_london();
    log_in(&mut world, "AU1", "margin-otp-view");
    log_in(&mut world, "AD1", "member-admin-otp");
    let admin = option(&world, "member-admin-otp");
    assert!(!issued(&world.login("AU2", admin, "friday")));
    assert_eq!(scopes(&world, "AU1"), ["margin-calls"]);
    assert_eq!(scopes(&world, "AD1"), ["manage-users"]);
    let mut details = world.rows.iter().filter_map(|row| row.detail.as_deref());
    assert!(details.any(|detail| detail == "option margin-otp-view"));

    let rows = world.state.rows().map(|row| encoding::encode(&row));
    let rows = rows.map(|bytes| encoding::decode::<domain::Row>(&bytes).unwrap());
    let restored = State::from_rows(rows).unwrap();
    assert_eq!(restored.digests(), world.state.digests());
}

#[test]
fn editing_a_login_option_revokes_only_the_tokens_issued_through_that_option() {
    let view = "[\"margin-calls\"]";
    for (old, new) in [
        (view, "[\"margin-calls\", \"collateral-transfers\"]"),
        (view, "[\"collateral-transfers\"]"),
        ("margin-otp-view", "renamed"),
    ] {
        let mut world = in_london();
        log_in(&mut world, "AU1", "margin-otp-view");
        log_in(&mut world, "AU2", "margin-otp");
        let accounts = world.state.digests().account;
        world.done(&operator("ann"), set(policy(london(old, new))));
        assert_eq!(
            scopes(&world, "AU1"),
            ["margin-calls"],
            "one approval is not enough"
        );
        let before = world.state.tokens().ended();
        world.done(&operator("ben"), set(policy(london(old, new))));
        let (endings, _) = world.state.tokens().endings_from(before).unwrap();
        assert_eq!(endings, [Ending::Token(world.tokens[0])], "{new}");

        world.set_policy(policy(london("", "")));
        assert!(scopes(&world, "AU1").is_empty(), "{new}");
        assert_eq!(scopes(&world, "AU2"), ["margin-calls collateral-transfers"]);
        assert_eq!(world.state.digests().account, accounts);
    }
}

#[test]
fn renaming_the_default_institution_does_not_revoke_tokens() {
    let mut world = World::in_session_1();
    log_in(&mut world, "AD1", "dms-smartcard-security");
    world.set_policy(policy(Institution {
        name: "Clearing House".to_owned(),
        ..Institution::preset().clone()
    }));
    assert_eq!(scopes(&world, "AD1"), ["security-management"]);
    world.set_policy(policy(london("", "")));
    assert!(scopes(&world, "AD1").is_empty());
}

#[test]
fn removing_a_login_option_rejects_both_new_and_unfinished_logins_that_use_it() {
    let mut world = in_london();
    let view = option(&world, "margin-otp-view");
    world.begin_login("AU1", view, "friday");
    world.set_policy(policy(london("margin-otp-view", "renamed")));
    let finished = world.verify_login(Proof::None).result;
    assert_eq!(finished, ApplyResult::Rejected(Rejection::ProcedureEnded));
    for removed in [view, LandingOption::SmartcardOnlineAndReports] {
        let begun = world.begin_login("AU1", removed, "friday").result;
        assert!(matches!(
            begun,
            ApplyResult::Rejected(Rejection::BadValues(_))
        ));
    }
}

#[test]
fn policy_update_cannot_drop_institution_settings_that_were_already_configured() {
    let mut world = in_london();
    let rejection = world.rejected(&operator("ann"), set(Policy::default()));
    assert!(matches!(rejection, Rejection::BadValues(_)));
    assert_eq!(world.state.policy().institution().name, "Thames Clearing");
}
