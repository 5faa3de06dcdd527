#![allow(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    reason = "a test may fail loudly"
)]

use consensus::simulated::dice;

use super::*;

fn operation(kind: RegisterOp, began: u64, ended: Option<u64>) -> Operation {
    Operation {
        key: 0,
        epoch: 1,
        node: 1,
        kind,
        began,
        ended,
    }
}

fn linearizable(operations: &[Operation]) -> bool {
    is_linearizable(operations, Some(0)).unwrap()
}

#[test]
fn history_with_a_read_that_misses_a_completed_write_is_not_linearizable() {
    let wrote = operation(RegisterOp::Wrote(1), 1, Some(2));
    assert!(linearizable(&[
        wrote,
        operation(RegisterOp::Read(1), 3, Some(4))
    ]));
    assert!(!linearizable(&[
        wrote,
        operation(RegisterOp::Read(0), 3, Some(4))
    ]));
    // Concurrent operations may take effect in either order.
    for value in [0, 1] {
        assert!(linearizable(&[
            operation(RegisterOp::Read(value), 1, Some(3)),
            operation(RegisterOp::Wrote(1), 2, Some(4))
        ]));
    }
}

#[test]
fn unacknowledged_write_may_apply_late_or_never_but_cannot_be_undone() {
    let wrote = operation(RegisterOp::Wrote(1), 1, None);
    let read = |value, began| operation(RegisterOp::Read(value), began, Some(began + 1));
    assert!(linearizable(&[wrote, read(0, 2), read(0, 4)]));
    assert!(linearizable(&[wrote, read(0, 2), read(1, 4), read(1, 6)]));
    assert!(!linearizable(&[wrote, read(1, 2), read(0, 4)]));
}

#[test]
fn reads_cannot_observe_concurrent_writes_in_conflicting_orders() {
    let mut operations = vec![
        operation(RegisterOp::Wrote(1), 1, Some(20)),
        operation(RegisterOp::Wrote(2), 2, Some(21)),
    ];
    operations.push(operation(RegisterOp::Read(1), 3, Some(4)));
    operations.push(operation(RegisterOp::Read(2), 5, Some(6)));
    assert!(linearizable(&operations));
    operations.push(operation(RegisterOp::Read(1), 7, Some(8)));
    assert!(!linearizable(&operations));
    assert_eq!(failing_prefix(&operations, Some(0)).unwrap().len(), 5);
}

#[test]
fn long_non_linearizable_history_is_shrunk_to_the_conflicting_operations() {
    let mut operations: Vec<Operation> = (1..=200)
        .flat_map(|value| {
            let at = 4 * value;
            let wrote = operation(RegisterOp::Wrote(value), at, Some(at + 1));
            [
                wrote,
                operation(RegisterOp::Read(value), at + 2, Some(at + 3)),
            ]
        })
        .collect();
    assert!(linearizable(&operations));
    // A stale read of a value that was overwritten long ago.
    operations.push(operation(RegisterOp::Read(90), 900, Some(901)));
    let shown = shrink(operations, Some(0));
    assert!(!linearizable(&shown));
    assert_eq!(shown.len(), 3, "two writes and the read");
}

#[test]
fn linearizability_check_takes_an_unknown_initial_value_from_the_first_read() {
    let operations = [
        operation(RegisterOp::Read(7), 1, Some(2)),
        operation(RegisterOp::Read(7), 3, Some(4)),
    ];
    assert!(is_linearizable(&operations, None).unwrap());
    let operations = [
        operation(RegisterOp::Read(7), 1, Some(2)),
        operation(RegisterOp::Read(8), 3, Some(4)),
    ];
    assert!(!is_linearizable(&operations, None).unwrap());
}

/// A brute-force linearizability check, which tries every permutation.
fn has_an_order(operations: &mut [Operation], from: usize, first: Option<u64>) -> bool {
    if from == operations.len() {
        return is_an_order(operations, first);
    }
    (from..operations.len()).any(|next| {
        operations.swap(from, next);
        let found = has_an_order(operations, from + 1, first);
        operations.swap(from, next);
        found
    })
}

fn is_an_order(operations: &[Operation], first: Option<u64>) -> bool {
    let mut value = first;
    let sees = operations.iter().all(|one| match one.kind {
        RegisterOp::Wrote(new) => {
            value = Some(new);
            true
        }
        RegisterOp::Read(seen) => value.replace(seen).is_none_or(|there| there == seen),
    });
    let in_time = |(at, one): (usize, &Operation)| {
        let mut later = operations.iter().skip(at + 1);
        later.all(|later| later.ended.is_none_or(|ended| ended > one.began))
    };
    sees && operations.iter().enumerate().all(in_time)
}

/// Returns a few random, partly concurrent operations, sorted by start time.
fn random_history() -> Vec<Operation> {
    let length = dice::between(1, 7);
    let mut moments: Vec<u64> = (1..=2 * length).collect();
    for _ in 0..dice::below(4 * length) {
        let at = usize::try_from(dice::below(2 * length - 1)).unwrap();
        moments.swap(at, at + 1);
    }
    let writes = dice::between(1, length);
    let pairs = moments.chunks(2).zip(1..);
    let mut operations: Vec<Operation> = pairs
        .map(|(moments, number)| {
            let (began, ended) = (moments.iter().min(), moments.iter().max());
            let (kind, is_unknown) = match number <= writes {
                true => (RegisterOp::Wrote(number), dice::once_in(4)),
                false => (RegisterOp::Read(dice::below(writes + 1)), false),
            };
            operation(
                kind,
                *began.unwrap(),
                ended.copied().filter(|_| !is_unknown),
            )
        })
        .collect();
    operations.sort_by_key(|operation| operation.began);
    operations
}

#[test]
fn linearizability_check_agrees_with_brute_force_on_random_histories() {
    dice::seed(1);
    let mut found = [0, 0];
    for _ in 0..5_000 {
        let operations = random_history();
        let first = dice::once_in(2).then_some(0);
        let expected = has_an_order(&mut operations.clone(), 0, first);
        let search = is_linearizable(&operations, first).unwrap();
        assert_eq!(search, expected, "from {first:?}: {operations:?}");
        found[usize::from(expected)] += 1;
    }
    assert!(found.iter().all(|found| *found > 100), "{found:?}");
}

#[test]
fn stale_read_is_found_behind_many_overlapping_reads() {
    let mut history: Vec<Operation> = (1..=60)
        .map(|began| operation(RegisterOp::Read(0), began, Some(100)))
        .collect();
    history.push(operation(RegisterOp::Wrote(1), 101, Some(102)));
    assert!(linearizable(&history));
    history.push(operation(RegisterOp::Read(0), 103, Some(104)));
    assert!(!linearizable(&history));
}
