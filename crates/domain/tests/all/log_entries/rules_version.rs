//! Rules version 1 keeps its behaviour, and version 2 starts only when the line is raised to it.

use crate::calendar::reschedule::{set, weekly};
use crate::world::*;
use domain::access::policy::Policy;
use domain::apply::rules;
use domain::audit::Facts;
use domain::auth::factor::CodeProof;
use domain::auth::login::Proof;
use domain::auth::portal::LandingOption::OtpOnline;
use domain::auth::totp;
use domain::directory::account;
use domain::topology::{centre, cluster};
use domain::{CentreName, Command, Envelope, Rejection};

fn under_version_1() -> World {
    let mut world = World::empty();
    let founding = Box::new(cluster::Founding {
        rules_version: None,
        ..founding()
    });
    world.done(&node(), Command::Cluster(cluster::Command::Found(founding)));
    world
}

#[test]
fn audit_records_get_structured_fields_only_after_the_upgrade_to_rules_version_5() {
    for (to, expected) in [(rules::V4, false), (rules::V5, true)] {
        let mut world = under_version_1();
        let raise = cluster::Command::RaiseRules { to };
        world.done(&node(), Command::Cluster(raise));
        let to = CentreName::parse("west").unwrap();
        let start = centre::Command::SwitchStart {
            to: to.clone(),
            reason: "a test".to_owned(),
        };
        world.done(&operator("ann"), Command::Centre(start));
        world.done(&node(), Command::Centre(centre::Command::SwitchDone { to }));
        let facts = Facts::Switchover {
            primary: "west".to_owned(),
        };
        let found = world.rows.last().unwrap().facts.as_deref();
        assert_eq!(found, expected.then_some(&facts));
    }
}

#[test]
fn cluster_on_rules_version_1_does_not_apply_a_timetable_update_to_the_open_session() {
    let mut world = under_version_1();
    world.start("day-2023-06-12", MONDAY_0800);
    world.done(&operator("ann"), set(&weekly("08:00", "09:00")));
    assert!(world.state.open_session(MONDAY_0800.plus(2 * HOUR)).is_ok());
}

#[test]
fn next_totp_code_is_accepted_early_only_within_the_clock_skew_that_the_policy_allows_s8() {
    for (early_ms, before_step_ms, accepted) in [
        (0, 4_000, false),
        (5_000, 4_000, true),
        (5_000, 8_000, false),
    ] {
        // Only versions before 5 raise the floor at a close.
        let mut world = World::in_session_1_under(rules::V4);
        world.set_policy(Policy {
            totp_early_ms: early_ms,
            ..Policy::default()
        });
        world.initiate("AU1", "first", false);
        let step_begins = SATURDAY_1800.plus(10 * MINUTE);
        let step = totp::step(step_begins);
        world.at(step_begins.minus(before_step_ms));
        world.begin_login("AU1", OtpOnline, "first");
        let outcome = world.verify_login(Proof::Code(CodeProof::Step(Some(step))));
        assert_eq!(issued(&outcome), accepted, "{early_ms}, {before_step_ms}");
        // The TOTP floor covers exactly the steps that could have been accepted.
        world.close("S1", world.now);
        assert_eq!(world.state.header().totp_floor >= step, accepted);
    }
    let too_early = Policy {
        totp_early_ms: 30_001,
        ..Policy::default()
    };
    assert_eq!(too_early.problems().len(), 1);
}

#[test]
fn audit_records_get_a_front_ends_client_address_from_rules_version_5_on() {
    let address = "192.0.2.7".parse().ok();
    for (version, expected) in [(rules::V4, None), (rules::V5, address)] {
        let mut world = World::in_session_1_under(version);
        let token = world.card_token("AD1");
        let mut suspend = |actor, token, who| {
            let envelope = Envelope {
                at: world.now,
                actor,
                line: world.line.clone(),
                request: None,
                command: Command::Account(account::Command::Suspend {
                    account: id(who),
                    token,
                    reason: "left".to_owned(),
                }),
                address,
            };
            world.propose(envelope).audit[0].address
        };
        assert_eq!(suspend(front(), Some(token), "AU1"), expected);
        assert_eq!(suspend(operator("ann"), None, "AU2"), None);
    }
}

#[test]
fn line_below_the_floor_admits_only_the_ways_out_of_there() {
    use domain::schedule::session::Command::{Abandon, Close, Open, Start};
    let session = crate::world::session("S2");
    let ways_out = [
        Command::Cluster(cluster::Command::RaiseRules { to: rules::FLOOR }),
        Command::Session(Close {
            session: session.clone(),
        }),
        Command::Session(Abandon {
            session: session.clone(),
            refused: Vec::new(),
            reason: "lost".to_owned(),
        }),
        Command::Centre(domain::topology::centre::Command::ChangeNodes {
            change: Box::new(domain::topology::centre::nodes::Change {
                centre: "west".parse().unwrap(),
                add: Vec::new(),
                remove: [domain::NodeId(6)].into(),
                tail: None,
                moved: None,
            }),
            reason: "dead".to_owned(),
        }),
    ];
    let others = [
        Command::Session(Open {
            session: session.clone(),
        }),
        Command::Session(Start { session }),
        Command::Sso(domain::sso::Command::Sweep),
        set(&weekly("08:00", "20:00")),
    ];
    for version in rules::V1..=domain::state::RULES_VERSION {
        let state = World::in_session_1_under(version).state;
        let is_below = version < rules::FLOOR;
        assert_eq!(rules::is_below_floor(&state), is_below);
        for command in &ways_out {
            assert_eq!(rules::admit(&state, command), Ok(()), "{command:?}");
        }
        let refusal = is_below.then_some(Rejection::UpgradeIncomplete {
            needed: rules::FLOOR,
        });
        for command in &others {
            assert_eq!(rules::admit(&state, command).err(), refusal, "{command:?}");
        }
    }
}
