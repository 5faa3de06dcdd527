//! The policy's settings for passkeys, and the rules version that the new commands need.

use super::*;
use domain::apply::rules::V4;
use domain::auth::authenticator::Inventory;
use domain::auth::change::Reason;
use domain::topology::promotion::Loss;

fn texts(all: &[&str]) -> Vec<String> {
    all.iter().map(|one| (*one).to_owned()).collect()
}

fn at(rp_id: &str, origins: &[&str]) -> PasskeySettings {
    PasskeySettings {
        rp_id: rp_id.to_owned(),
        origins: texts(origins),
        ..PasskeySettings::default()
    }
}

fn proposal(world: &World, change: impl FnOnce(&mut Policy)) -> Command {
    let mut policy = world.state.policy().clone();
    change(&mut policy);
    Command::SetPolicy { policy, seen: None }
}

/// Asserts that the policy is refused with a message that contains `expected`.
#[track_caller]
fn assert_invalid(world: &mut World, command: Command, expected: &str) {
    let before = stored(world);
    let Rejection::BadValues(problems) = world.rejected(&operator("ann"), command) else {
        panic!("not refused for its values: {expected}");
    };
    let is_named = problems.iter().any(|one| one.contains(expected));
    assert!(is_named, "{expected}: {problems:?}");
    assert!(stored(world) == before);
}

#[test]
fn valid_settings_have_no_problems() {
    for settings in [
        at(
            "localhost",
            &["http://localhost:8080", "http://a.localhost"],
        ),
        at(
            RP_ID,
            &["https://example.com", "https://a.b.example.com:8443"],
        ),
    ] {
        assert_eq!(settings.problems(), [""; 0]);
    }
}

#[test]
fn invalid_settings_are_refused_with_the_key_to_change() {
    let mut world = World::founded();
    let mut cases = Vec::new();
    for rp_id in ["", "com", "Example.com", "127.0.0.1", "https://example.com"] {
        cases.push((at(rp_id, &["https://example.com"]), "passkeys.rp_id"));
    }
    for origin in [
        "example.com",
        "http://example.com",
        "https://example.com/",
        "https://example.com:443",
        "https://example.com:08443",
        "https://user@example.com",
        "https://LOGIN.example.com",
        "http://127.0.0.1:8080",
    ] {
        cases.push((at(RP_ID, &[origin]), "passkeys.origins must be like"));
    }
    let with_models = |models, anchors| PasskeySettings {
        models: texts(models),
        attestation_anchors: texts(anchors),
        ..passkey_settings()
    };
    let model = "01020304-0506-0708-0102-030405060708";
    let long_anchor = "a".repeat(4097);
    cases.extend([
        (at(RP_ID, &[]), "must list the portal's origin"),
        (at(RP_ID, &["https://badexample.com"]), "or below it"),
        (at(RP_ID, &["https://example.com"; 65]), "at most 64"),
    ]);
    let (models, bad_models, long) = ([model], ["yubikey"], [long_anchor.as_str()]);
    cases.extend([
        (with_models(&[], &long), "4096 bytes"),
        (with_models(&bad_models, &["an anchor"]), "must be AAGUIDs"),
        (with_models(&models, &[]), "needs attestation_anchors"),
    ]);
    for (settings, expected) in cases {
        let command = proposal(&world, |policy| policy.passkeys = Some(Box::new(settings)));
        assert_invalid(&mut world, command, expected);
    }
    let command = proposal(&world, |policy| {
        policy.phishing_resistant_administrators = true;
    });
    assert_invalid(&mut world, command, "needs a [passkeys] table");
}

#[test]
fn origin_must_be_listed_exactly_and_lie_within_the_passkeys_rp_id() {
    let settings = PasskeySettings {
        former_rp_ids: texts(&["old.test"]),
        ..at(RP_ID, &["https://login.example.com", "https://old.test"])
    };
    for (origin, rp_id, expected) in [
        ("https://login.example.com", RP_ID, true),
        ("https://old.test", "old.test", true),
        ("https://old.test", RP_ID, false),
        ("https://other.example.com", RP_ID, false),
        ("https://login.example.com:8443", RP_ID, false),
        ("https://login.example.com", "login.example.com", false),
    ] {
        assert_eq!(settings.allows(origin, rp_id), expected, "{origin} {rp_id}");
    }
}

#[test]
fn rp_id_of_existing_passkeys_cannot_be_dropped_by_accident() {
    let mut world = ready();
    let moved = at("example.org", &["https://example.org"]);
    set_passkeys(&mut world.clone(), moved.clone());
    let key = add(&mut world, "AU1", PASSKEY);
    for next in [None, Some(Box::new(moved.clone()))] {
        let command = proposal(&world, |policy| policy.passkeys = next);
        assert_invalid(&mut world, command, "people have passkeys for example.com");
    }
    let (token, procedure) = open_addition(&mut world, "AU1", PASSKEY);
    let keeping = PasskeySettings {
        former_rp_ids: texts(&[RP_ID]),
        ..moved
    };
    set_passkeys(&mut world, keeping);
    assert_eq!(passkey(&world, "AU1", key).rp_id, RP_ID);
    assert!(log_in_alone(&mut world, "AU1", key).is_some());
    let for_former = confirm_addition(token, procedure, proof_of(&mut world, PASSKEY));
    assert_refused(&mut world, for_former, Rejection::ProcedureEnded);
}

#[test]
fn history_under_rules_version_4_stores_none_of_the_new_fields() {
    let mut world = World::in_session_1_under(V4);
    world.initiate("AU1", PASSWORD, false);
    assert!(issued(&world.login_later("AU1", OtpOnline, PASSWORD, None)));
    let token = *world.tokens.last().unwrap();
    tick(&mut world);
    assert!(is_done(
        &world
            .replace_channel(token, PASSWORD, Reason::Routine)
            .result
    ));
    assert_eq!(otp(&world, "AU1").inventory, Inventory::default());
    let app = otp(&world, "AU1").channel;
    world.apply_change("AU1", Change::ResetChannel);
    assert_eq!(otp(&world, "AU1").channel, app);
    world.initiate("AU2", PASSWORD, false);
    let token = world.card_token("AU2");
    world.step_up(token, Act::ReplaceChannel);
    let mut promoted = world.clone();
    crate::failover::centre::promote(&mut promoted, Loss::Unknown);
    for world in [world, promoted] {
        let rows = world.state.rows();
        let bytes: Vec<u8> = rows.flat_map(|row| encoding::encode(&row)).collect();
        let text = String::from_utf8_lossy(&bytes);
        assert!(text.contains("initiated_at"), "field names are stored");
        for field in [
            "inventory",
            "recovery",
            "passkey",
            "phishing",
            "factor",
            "passwordless",
        ] {
            assert!(!text.contains(field), "{field}");
        }
    }
}
