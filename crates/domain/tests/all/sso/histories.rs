//! Property test of random code flows. No code works twice, and a client that has redeemed one
//! either has a live login or gets exactly one logout.

use std::cell::Cell;
use std::collections::BTreeMap;

use super::*;
use proptest::collection::vec;
use proptest::test_runner::Config;

const CASES: u32 = 200;
const PEOPLE: [&str; 3] = ["AU1", "AU2", "BU1"];
const CLIENTS: [&str; 2] = [WIKI, DESK];

/// The facts that the clients have observed.
#[derive(Default)]
struct Observed {
    codes: Vec<NewAuthorization>,
    /// The tokens of each redeemed code, and their `sid`.
    redeemed: BTreeMap<AuthorizationId, (Redemption, Sid)>,
    logged_out: BTreeSet<Sid>,
}

/// Picks one of the last three items, which are the most likely to be valid.
fn recent<T: Clone>(items: &[T], choice: usize) -> Option<T> {
    items.iter().rev().take(3).cycle().nth(choice).cloned()
}

fn run_step(world: &mut World, seen: &mut Observed, (action, choice): (u8, usize)) -> Option<()> {
    let (who, client) = (PEOPLE[choice % 3], CLIENTS[choice % 2]);
    let login = recent(&world.tokens, choice / 2)?;
    match action {
        0..=2 => {
            let [_, by_card] = domain::auth::portal::SINGLE_SIGN_ON_OPTIONS;
            world.login(who, by_card, "friday");
        }
        3..=8 => {
            let new = request(world, login, client);
            if authorize(world, &new) == DONE {
                seen.codes.push(new);
            }
        }
        9..=14 => {
            let new = recent(&seen.codes, choice)?;
            let tokens = redemption(world, &new);
            if redeem(world, &tokens) == DONE {
                let known = sid(world, &tokens);
                let earlier = seen.redeemed.insert(new.id, (tokens, known));
                assert!(earlier.is_none(), "a code worked twice");
            }
        }
        15 => drop(world.end_token(login)),
        16 => {
            let (from, to) = (login, *world.tokens.last()?);
            submit(world, Sso::Continue { from, to });
        }
        17 => world.at(world.now.plus(4 * MINUTE * (choice % 3) as u64)),
        _ => match choice {
            0 => drop(world.suspend(&operator("ann"), None, "AU2")),
            1 => drop(world.suspend_firm("ann", "B")),
            2 => drop(world.submit(&operator("ann"), retirement(DESK))),
            _ => world.now = world.now.plus(1_000),
        },
    }
    Some(())
}

/// Delivers the queued logouts, and checks them against the clients' tokens.
fn deliver(world: &mut World, seen: &mut Observed) {
    for client in CLIENTS {
        let confirmed = queued(world, client);
        for one in &confirmed {
            assert!(seen.redeemed.values().any(|(_, known)| known == one));
            assert!(seen.logged_out.insert(*one), "a second logout for {one}");
        }
        if !confirmed.is_empty() {
            let report = Sso::Report {
                client: app(client),
                confirmed,
                failed: Vec::new(),
            };
            world.done(&node(), Command::Sso(report));
        }
    }
    let logins = world.tokens.iter().filter(|login| world.is_live(**login));
    let logins = logins.flat_map(|login| client_login::of_login(&world.state, login));
    let live: BTreeSet<Sid> = logins.map(|one| one.sid).collect();
    for (tokens, known) in seen.redeemed.values() {
        assert_ne!(live.contains(known), seen.logged_out.contains(known));
        assert!(live.contains(known) || !is_active(world, tokens));
    }
}

#[test]
fn random_code_flows_use_each_code_once_and_end_with_exactly_one_logout() {
    let config = Config {
        cases: CASES,
        failure_persistence: None,
        ..Config::default()
    };
    let mut start = with_clients();
    start.card_token("AU1");
    let early_logouts = Cell::new(0);
    let histories = vec((0..19_u8, 0..6_usize), 20..80);
    let result = runner(config).run(&histories, |steps| {
        let (mut world, mut seen) = (start.clone(), Observed::default());
        for step in steps {
            run_step(&mut world, &mut seen, step);
            world.done(&node(), Command::Sso(Sso::Sweep));
            deliver(&mut world, &mut seen);
        }
        early_logouts.set(early_logouts.get() + seen.logged_out.len());
        let loaded = reloaded(&world.state);
        assert_eq!(loaded.digests(), world.state.digests());
        world.state = loaded;
        world.close("S1", world.now);
        deliver(&mut world, &mut seen);
        assert_eq!(records(&world).len(), CLIENTS.len());
        Ok(())
    });
    result.unwrap();
    assert!(
        early_logouts.get() > CASES as usize / 4,
        "{early_logouts:?}"
    );
}
