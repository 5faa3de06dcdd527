//! Measures how the time to answer must-repeat items grows with their number (docs/operate/performance.md).
#![allow(clippy::disallowed_types, reason = "a measurement reads the clock")]

use std::time::Instant;

use domain::removal::{
    self, AccessTarget, BATCH_MAX, ItemCollector, MustRepeat, Selection, ledger,
};
use domain::{Row, SessionId};

use super::*;

const SIZES: [u64; 2] = [5_000, 50_000];
const ROUNDS: usize = 5;

/// A promotion has dropped this many suspensions, spread evenly over this many accounts.
fn held(items: u64, accounts: u64) -> (World, SessionId) {
    let mut world = World::in_session_1();
    let name = |number: u64| id(&format!("AN{}", number % accounts));
    let model = world.state.account(&id("AU3")).unwrap();
    let added = (0..accounts).map(|number| {
        let mut account = model.clone();
        account.id = name(number);
        Row::Account(account.into())
    });
    world.state = State::from_rows(world.state.rows().chain(added)).unwrap();
    let (mut lost, mut collector) = (world.clone(), ItemCollector::default());
    lost.rows.clear();
    lost.suspend(&operator("dan"), None, "AU3");
    lost.rows.iter().for_each(|row| collector.add(row));
    let model = collector.finish().remove(0);
    let items = (0..items).map(|sequence| MustRepeat {
        sequence,
        of: AccessTarget::Account(name(sequence)),
        ..model.clone()
    });
    let history = lines::promote(&mut world);
    for command in removal::record_commands(&history, items.collect(), None) {
        world.done(&node(), command);
        world.rows.clear();
    }
    (world, history)
}

fn repeat_all(world: &mut World, history: &SessionId) {
    let items = ledger::items(&world.state, history, 0);
    let numbers: Vec<_> = items.map(|item| item.change.sequence).collect();
    for batch in numbers.chunks(BATCH_MAX) {
        lines::repeat(world, history.clone(), batch.iter().copied().collect());
        world.rows.clear();
    }
}

fn waive_all(world: &mut World, history: &SessionId) {
    let all = Selection::Matching {
        actor: None,
        from: None,
        until: None,
    };
    lines::waive_by_two(world, history, all);
}

/// The thread's CPU time where Linux reports it, so that other processes do not count.
fn seconds(began: Instant) -> f64 {
    let text = std::fs::read_to_string("/proc/thread-self/schedstat").unwrap_or_default();
    let nanos = text
        .split(' ')
        .next()
        .and_then(|first| first.parse::<f64>().ok());
    nanos
        .filter(|nanos| *nanos > 0.0)
        .map_or(began.elapsed().as_secs_f64(), |nanos| nanos / 1e9)
}

#[test]
#[ignore = "a measurement: scripts/bench-holds"]
fn items_of_as_many_accounts() {
    compare(&SIZES.map(|size| held(size, size)));
}

#[test]
#[ignore = "a measurement: scripts/bench-holds"]
fn items_of_one_account() {
    compare(&SIZES.map(|size| held(size, 1)));
}

fn compare(starts: &[(World, SessionId); 2]) {
    let began = Instant::now();
    let answers = [repeat_all, waive_all];
    for (name, answer) in ["repeat", "waiver"].into_iter().zip(answers) {
        let mut times = [Vec::new(), Vec::new()];
        for _ in 0..ROUNDS {
            for ((start, history), times) in starts.iter().zip(&mut times) {
                let mut world = start.clone();
                let before = seconds(began);
                answer(&mut world, history);
                times.push(seconds(began) - before);
                assert_eq!(world.state.holds().count(), 0);
            }
        }
        let [small, large] = times.map(|mut times| {
            times.sort_by(f64::total_cmp);
            times[ROUNDS / 2]
        });
        let ratio = large / small;
        println!("{name}: {SIZES:?} items take {small:.3} s and {large:.3} s, ratio {ratio:.1}");
    }
}
