//! The person's confirmation of a native client's logins.

use domain::access::update::ClientRules;
use domain::apply::rules::{V6, V7, V8, V9};
use domain::audit::{Facts, Kind};
use domain::topology::safeguards::{Safeguards, lowered_once_approved};

use super::*;

const LOOPBACK: &str = "http://127.0.0.1/callback";

/// `WIKI` as a public client, with a loopback redirect URI beside its remote one.
pub(crate) fn native(confirms_logins: bool) -> Settings {
    with_client(WIKI, |client| {
        client.authentication = Authentication::None;
        client.redirect_uris.push(LOOPBACK.to_owned());
        client.options.confirms_logins = confirms_logins;
    })
}

/// Registers as a client of this rules version, and returns the stored settings.
fn register_knowing(world: &mut World, version: u32, settings: &Settings) -> Settings {
    for who in ["ann", "ben"] {
        let client = ClientRules::new(version);
        let command = client.mark(&world.state, approval(settings, false, "first"));
        world.done(&operator(who), command);
    }
    let stored = world.state.sso().application(&settings.id);
    stored.unwrap().settings.clone()
}

fn relabelled(settings: Settings) -> Settings {
    let label = "New".to_owned();
    Settings { label, ..settings }
}

#[test]
fn only_a_public_clients_local_redirect_needs_confirmation() {
    let public = native(true).client.unwrap();
    let confidential = Client {
        authentication: Authentication::Secret,
        ..public.clone()
    };
    for (uri, is_local) in [
        ("http://127.0.0.1:49152/cb", true),
        ("http://app.localhost", true),
        ("com.example.app:/back", true),
        ("com.example.app://app.example.com/", true),
        ("https://LocalHost:8443/cb", true),
        ("https://127.0.0.2/cb", true),
        ("https://[::1]:8443?x", true),
        ("https://localhost.example.com/cb", false),
        ("https://app.example.com/a.localhost", false),
    ] {
        assert_eq!(public.needs_confirmation(uri), is_local, "{uri}");
        assert!(!confidential.needs_confirmation(uri), "{uri}");
    }
}

#[test]
fn unconfirmed_code_is_refused_only_once_the_client_has_the_setting() {
    let mut world = World::in_session_1_under(V7);
    register(&mut world, &native(false));
    let login = world.card_token("AU1");
    let local = |world: &mut World| {
        let mut new = request(world, login, WIKI);
        new.request.redirect_uri = LOOPBACK.to_owned();
        new
    };
    let new = local(&mut world);
    assert_eq!(authorize(&mut world, &new), DONE);

    register(&mut world, &native(true));
    let mut new = local(&mut world);
    let refused = ApplyResult::Rejected(Rejection::NotAllowed);
    assert_eq!(authorize(&mut world, &new), refused);
    assert!(authorization::active(&world.state, &new.id, world.now).is_none());
    new.is_confirmed = true;
    assert_eq!(authorize(&mut world, &new), DONE);
    code(&mut world, login, WIKI);
}

#[test]
fn rules_6_confirm_no_login_by_default() {
    let mut world = World::in_session_1_under(V6);
    assert_eq!(
        register_knowing(&mut world, V6, &native(false)),
        native(false)
    );
}

#[test]
fn older_cli_gets_the_default_for_a_client_that_becomes_native() {
    let new = World::in_session_1_under(V7);
    let (mut confidential, mut retired) = (new.clone(), new.clone());
    register(&mut confidential, &settings(WIKI));
    register(&mut retired, &native(false));
    retired.done(&operator("ann"), retirement(WIKI));
    for mut world in [new, confidential, retired] {
        assert_eq!(
            register_knowing(&mut world, V6, &native(false)),
            native(true)
        );
        let detail = world.rows.last().unwrap().detail.clone().unwrap();
        assert!(detail.ends_with("confirms_logins (default)"), "{detail}");
    }
}

#[test]
fn older_cli_changes_no_native_clients_choice() {
    for confirms in [false, true] {
        let mut world = World::in_session_1_under(V7);
        let chosen = native(confirms);
        assert_eq!(register_knowing(&mut world, V7, &chosen), chosen);
        let updated = register_knowing(&mut world, V6, &relabelled(native(false)));
        assert_eq!(updated, relabelled(chosen));
    }
}

fn turned_on(rows: &[domain::audit::Row]) -> Vec<Option<Facts>> {
    let rows = rows
        .iter()
        .filter(|row| row.kind == Kind::ConfirmationTurnedOn);
    rows.map(domain::audit::Row::read_facts).collect()
}

#[test]
fn raise_to_version_9_and_restore_turn_the_confirmation_on_with_a_record() {
    let mut world = World::in_session_1_under(V6);
    register(&mut world, &native(false));
    world.raise_rules(V8);
    let id = native(false).id;
    let stored = |state: &domain::State| state.sso().application(&id).unwrap().settings.clone();
    assert_eq!(stored(&world.state), native(false));
    let record = [Some(Facts::Client { id: id.clone() })];

    let later = world.now.plus(MINUTE);
    let (restored, applied) = crate::failover::backup::restored(&mut world, later);
    assert_eq!(stored(&restored), native(true));
    assert_eq!(turned_on(&applied.audit), record);

    world.raise_rules(V9);
    assert_eq!(stored(&world.state), native(true));
    assert_eq!(turned_on(&world.rows), record);
    let login = world.card_token("AU1");
    let mut new = request(&mut world, login, WIKI);
    new.request.redirect_uri = LOOPBACK.to_owned();
    let refused = ApplyResult::Rejected(Rejection::NotAllowed);
    assert_eq!(authorize(&mut world, &new), refused);

    // A choice under the new rules stays.
    register(&mut world, &native(false));
    assert_eq!(stored(&restore(&mut world).state), native(false));
}

#[test]
fn raise_to_version_9_leaves_confidential_confirmed_and_retired_clients_alone() {
    for (before, is_retired) in [
        (settings(WIKI), false),
        (native(true), false),
        (native(false), true),
    ] {
        let mut world = World::in_session_1_under(V8);
        register(&mut world, &before);
        if is_retired {
            world.done(&operator("ann"), retirement(WIKI));
        }
        world.raise_rules(V9);
        let stored = world.state.sso().application(&before.id).unwrap();
        assert_eq!(stored.settings, before);
        assert_eq!(turned_on(&world.rows), []);
    }
}

#[test]
fn turning_the_confirmation_off_lowers_protection() {
    let mut world = World::in_session_1_under(V7);
    register(&mut world, &native(true));
    let forecast = |world: &World, settings: &Settings| {
        let command = approval(settings, false, "first");
        lowered_once_approved(&world.state, &"ann".parse().unwrap(), &command)
    };
    assert_eq!(forecast(&world, &settings(WIKI)), [""; 0]);
    let expected = forecast(&world, &native(false));
    assert!(expected[0].contains("do not confirm logins to wiki"));
    let before = Safeguards::from_state(&world.state, world.now);
    register(&mut world, &native(false));
    assert_eq!(before.lowered_in(&world.state), expected);
    assert_eq!(forecast(&world, &relabelled(native(false))), [""; 0]);
}
