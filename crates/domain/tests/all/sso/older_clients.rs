//! Updates from a client that does not know every field.

use domain::access::approval::Act;
use domain::access::policy::Policy;
use domain::access::update::{ClientRules, keepable_fields};
use domain::apply::rules::{V5, V6, V7};
use domain::audit::Kind;
use domain::auth::authenticator::passkey::PasskeySettings;

use super::*;

fn knowing(version: u32) -> ClientRules {
    ClientRules::new(version)
}

/// Submits the command as a node would for this client, and returns the number of approvals.
fn approve(world: &mut World, who: &str, version: u32, command: &Command) -> u32 {
    let marked = knowing(version).mark(&world.state, command.clone());
    match world.done(&operator(who), marked) {
        Answer::Approved { have, .. } => have,
        other => panic!("{other:?}"),
    }
}

/// Registers `WIKI` with every option that a client can combine.
fn with_options(version: u32) -> (World, Settings) {
    let mut world = World::in_session_1_under(version);
    register(&mut world, &settings(DESK));
    let full = with_client(WIKI, |client| {
        client.options.audiences = [app(DESK)].into();
        client.options.real_days = true;
        client.options.idle_timeout_s = Some(3_600);
        client.options.is_passive = true;
    });
    register(&mut world, &full);
    (world, full)
}

fn relabelled(settings: &Settings) -> Settings {
    Settings {
        label: "New".to_owned(),
        ..settings.clone()
    }
}

fn stored(world: &World) -> &Settings {
    &world.state.sso().application(&app(WIKI)).unwrap().settings
}

#[test]
fn update_keeps_unknown_options_and_its_records_name_them() {
    let (mut world, full) = with_options(V7);
    let (sent, start) = (relabelled(&settings(WIKI)), world.rows.len());
    let update = approval(&sent, false, "");
    assert_eq!(approve(&mut world, "ann", V5, &update), 1);
    assert_eq!(approve(&mut world, "ben", V5, &update), 2);
    assert_eq!(*stored(&world), relabelled(&full));

    let rows = &world.rows[start..];
    let kinds: Vec<Kind> = rows.iter().map(|row| row.kind).collect();
    let executed = Kind::ApplicationRegistered;
    assert_eq!(kinds, [Kind::ActApproved, Kind::ActApproved, executed]);
    let note = "; kept, not signed: audiences, real_days, idle_timeout_s, is_passive";
    for row in rows {
        assert!(row.detail.as_ref().unwrap().ends_with(note), "{row:?}");
        assert!(row.removed.iter().all(|one| one.removals.is_empty()));
    }
    let signed = sent.act(false, None).digest();
    assert_eq!(rows[2].approved.as_ref().unwrap().act, signed);

    let again = knowing(V5).mark(&world.state, update);
    assert_eq!(
        world.rejected(&operator("ann"), again),
        Rejection::AlreadySo
    );
}

#[test]
fn client_that_knows_an_option_clears_it() {
    let (world, _) = with_options(V7);
    let update = approval(&settings(WIKI), false, "");
    for client in [knowing(V6), knowing(V7)] {
        assert_eq!(client.mark(&world.state, update.clone()), update);
    }
}

#[test]
fn approvals_add_up_only_with_the_same_signed_fields_and_the_same_result() {
    let (mut world, full) = with_options(V7);
    let short = approval(&relabelled(&settings(WIKI)), false, "");
    let long = approval(&relabelled(&full), false, "");
    // The same digest: one operator clears the options, and the other would keep them.
    assert_eq!(approve(&mut world, "ann", V7, &short), 1);
    assert_eq!(approve(&mut world, "ben", V5, &short), 1);
    // The same result, under another digest.
    assert_eq!(approve(&mut world, "ann", V7, &long), 1);
    assert_eq!(approve(&mut world, "ben", V5, &short), 1);
    assert_eq!(*stored(&world), full);
}

#[test]
fn retired_client_is_registered_again_without_its_options() {
    let (mut world, _) = with_options(V7);
    world.done(&operator("ann"), retirement(WIKI));
    for who in ["ann", "ben"] {
        approve(
            &mut world,
            who,
            V5,
            &approval(&settings(WIKI), false, "new"),
        );
    }
    assert_eq!(*stored(&world), settings(WIKI));
}

#[test]
fn policy_is_shown_without_unknown_keys_and_an_update_under_that_etag_keeps_them() {
    let mut world = World::in_session_1_under(V7);
    let full = Policy {
        self_service_reset: true,
        credential_import_closed: true,
        passkeys: Some(Box::new(PasskeySettings {
            rp_id: "example.com".to_owned(),
            origins: vec![ISSUER.to_owned()],
            attestation_anchors: vec!["-----BEGIN CERTIFICATE-----".to_owned()],
            enforce_allow_list: true,
            ..PasskeySettings::default()
        })),
        ..world.state.policy().clone()
    };
    world.set_policy(full.clone());
    let (shown, hidden) = knowing(V5).visible_policy(&full);
    assert_eq!(hidden, Vec::from_iter(keepable_fields().take(3)));
    assert_eq!(knowing(V7).visible_policy(&full), (full.clone(), vec![]));

    let changed = |policy: &Policy| Policy {
        support_contact: "2211 6688".to_owned(),
        ..policy.clone()
    };
    let (policy, seen) = (changed(&shown), Some(shown.digest()));
    let signed = Act::Policy(Box::new(policy.clone()), seen).digest();
    let update = Command::SetPolicy { policy, seen };
    for who in ["ann", "ben"] {
        approve(&mut world, who, V5, &update);
    }
    assert_eq!(*world.state.policy(), changed(&full));
    let row = world.rows.last().unwrap();
    assert_eq!(row.approved.as_ref().unwrap().act, signed);
    let note = format!("kept, not signed: {}", hidden.join(", "));
    assert_eq!((row.kind, &row.detail), (Kind::PolicySet, &Some(note)));

    let outdated = knowing(V5).mark(&world.state, update);
    let refused = world.rejected(&operator("ann"), outdated);
    assert_eq!(refused, Rejection::ChangedSince);
}
