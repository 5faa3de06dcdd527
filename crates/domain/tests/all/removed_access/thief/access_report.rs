//! Property test of the access report, over the thief's histories: they have drills, promotions,
//! restores and holds.

use domain::LineId;
use domain::audit::Kind;

use super::*;
use crate::accounts::access_history::assert_report_matches;

/// Returns a required state that no report has shown.
fn missing(seen: &BTreeSet<String>) -> Option<&'static str> {
    [
        "A suspended",
        "participant-suspended",
        "A on-hold",
        "passkey on-hold",
        "dealer on-hold",
        "switched-off",
        "password-reset",
    ]
    .into_iter()
    .find(|word| !seen.iter().any(|line| line.contains(word)))
}

#[test]
fn access_report_equals_the_past_state_across_drills_promotions_and_restores() {
    let (seed, start) = (setting("TIDEMARK_SEED", 0), Scene::new(V8));
    let mut seen = BTreeSet::new();
    let reports = setting("TIDEMARK_REPORTS", 300);
    for number in 0..reports * EXTENSION {
        if number >= reports && missing(&seen).is_none() {
            break;
        }
        let mut scene = start.clone();
        let mut past = vec![scene.world.state.clone()];
        for step in step::history(seed, number) {
            scene.world.at(scene.world.now.plus(2 * MINUTE));
            scene.take(step, &mut Coverage::new());
            scene.loot.copy_from(&scene.world);
            let world = &scene.world;
            if world.line != LineId::Main {
                continue;
            }
            // A promotion drops states, and a restore begins a new trail.
            let restored = world
                .rows
                .iter()
                .rposition(|row| row.kind == Kind::Restored);
            let rows = &world.rows[restored.unwrap_or(0)..];
            past.retain(|state| {
                let head = state.header().audit;
                rows.iter()
                    .any(|row| row.sequence + 1 == head.sequence && row.head() == head)
            });
            past.push(world.state.clone());
            for state in &past {
                seen.extend(assert_report_matches(
                    world,
                    state,
                    &format!("history {number}, {step:?}"),
                ));
            }
        }
    }
    assert_eq!(missing(&seen), None);
}

#[test]
fn access_report_names_the_period_that_a_promotion_may_have_lost() {
    let mut world = World::in_session_1();
    let last_kept = world.now;
    world.now = last_kept.plus(10 * MINUTE);
    let history = lines::promote(&mut world);
    let gaps = |at| crate::accounts::access_history::report(&world, at).gaps;
    assert!(gaps(last_kept.plus(MINUTE))[0].contains(history.as_str()));
    assert!(gaps(last_kept.minus(1)).is_empty());
}
