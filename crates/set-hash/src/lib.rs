//! A multiset hash that is updated one record at a time.
//!
//! The multiset hash is LtHash with 1,024 lanes of 16 bits over BLAKE3 (Bellare and Micciancio
//! 1997; Lewi et al., 2019). Adding or removing a record is one vector addition. Finding a
//! collision is as hard as a lattice short-vector problem, which is not true of a plain sum of
//! short hashes.
//!
//! It is a crate of its own so that debug builds can optimise it, although `domain` is not.

use std::fmt;
use std::sync::{Arc, OnceLock};

const LANES: usize = 1024;
/// The number of changes in a `Run`.
const RUN_LENGTH: usize = 32;

type Lanes = [u16; LANES];

/// A multiset hash of records (replication.md, "Digests").
///
/// A node keeps a clone after every log entry, and reads few of them. So clones share a list of
/// recent changes, and a change usually neither allocates nor copies the lanes' 2 KiB.
#[derive(Clone, Default)]
pub struct SetHash {
    /// `None` until the first change.
    run: Option<Arc<Run>>,
    /// How many of the run's changes belong to this hash.
    length: usize,
}

/// A starting value, and the changes that followed it. Changes are only appended.
struct Run {
    start: Lanes,
    changes: [OnceLock<Change>; RUN_LENGTH],
}

struct Change {
    record: blake3::OutputReader,
    /// 1 to add the record, and -1 to remove it.
    factor: u16,
    /// The lanes after this change, if somebody has read them.
    result: OnceLock<Box<Lanes>>,
}

impl Change {
    // Inlined, its buffer would be in every frame of `Run::compute`.
    #[inline(never)]
    fn apply(&self, lanes: &mut Lanes) {
        let mut values = [[0_u8; 2]; LANES];
        self.record.clone().fill(values.as_flattened_mut());
        for (lane, value) in lanes.iter_mut().zip(&values) {
            *lane = lane.wrapping_add(u16::from_le_bytes(*value).wrapping_mul(self.factor));
        }
    }
}

impl Run {
    /// Returns the last of the first `length` changes.
    fn last_of(&self, length: usize) -> Option<&Change> {
        self.changes.get(length.checked_sub(1)?)?.get()
    }

    /// Sets `lanes` to their value after `length` changes.
    fn compute(&self, length: usize, lanes: &mut Lanes) {
        match self.last_of(length).map(|last| (last, last.result.get())) {
            None => *lanes = self.start,
            Some((_, Some(result))) => *lanes = **result,
            Some((last, None)) => {
                self.compute(length - 1, lanes);
                last.apply(lanes);
            }
        }
    }
}

impl PartialEq for SetHash {
    fn eq(&self, other: &Self) -> bool {
        self.lanes() == other.lanes()
    }
}

impl Eq for SetHash {}

impl fmt::Debug for SetHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "SetHash({:.8})",
            blake3::Hash::from(self.digest()).to_hex()
        )
    }
}

impl SetHash {
    /// Adds the record.
    pub fn add(&mut self, record: &[u8]) {
        self.change(record, 1);
    }

    /// Removes a record that was added before.
    pub fn remove(&mut self, record: &[u8]) {
        self.change(record, u16::MAX);
    }

    fn change(&mut self, record: &[u8], factor: u16) {
        let record = blake3::Hasher::new().update(record).finalize_xof();
        let result = OnceLock::new();
        let change = Change {
            record,
            factor,
            result,
        };
        let appended = match self
            .run
            .as_ref()
            .and_then(|run| run.changes.get(self.length))
        {
            Some(slot) => slot.set(change),
            None => Err(change),
        };
        match appended {
            Ok(()) => self.length += 1,
            // The run is full, or a clone has continued it.
            Err(change) => self.start_run(&change),
        }
    }

    #[cold]
    fn start_run(&mut self, change: &Change) {
        let mut start = [0; LANES];
        if let Some(run) = &self.run {
            run.compute(self.length, &mut start);
        }
        change.apply(&mut start);
        let changes = Default::default();
        self.run = Some(Arc::new(Run { start, changes }));
        self.length = 0;
    }

    fn lanes(&self) -> &Lanes {
        let Some(run) = &self.run else {
            return &[0; LANES];
        };
        let Some(last) = run.last_of(self.length) else {
            return &run.start;
        };
        last.result.get_or_init(|| {
            let mut lanes = Box::new([0; LANES]);
            run.compute(self.length, &mut lanes);
            lanes
        })
    }

    /// Whether both are clones of one value. Unlike `==`, this computes nothing.
    #[must_use]
    pub fn is_clone_of(&self, other: &Self) -> bool {
        self.length == other.length
            && self.run.as_ref().map(Arc::as_ptr) == other.run.as_ref().map(Arc::as_ptr)
    }

    /// Returns the digest of the current set.
    #[must_use]
    pub fn digest(&self) -> [u8; 32] {
        Self::digest_of_union(&mut [self].into_iter())
    }

    /// Returns the digest of all these sets' records together.
    // A generic function would be compiled with its caller's settings.
    pub fn digest_of_union(sets: &mut dyn Iterator<Item = &Self>) -> [u8; 32] {
        let mut sum = [0_u16; LANES];
        for set in sets {
            for (lane, value) in sum.iter_mut().zip(set.lanes()) {
                *lane = lane.wrapping_add(*value);
            }
        }
        blake3::hash(sum.map(u16::to_le_bytes).as_flattened()).into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn set_hash_depends_only_on_the_current_records_and_not_on_their_order() {
        let mut one = SetHash::default();
        one.add(b"a");
        one.add(b"b");
        let mut other = SetHash::default();
        other.add(b"c");
        other.add(b"b");
        other.add(b"a");
        assert_ne!(one.digest(), other.digest());
        other.remove(b"c");
        assert_eq!(one.digest(), other.digest());
    }

    #[test]
    fn set_hash_changes_when_the_same_record_is_added_twice() {
        let mut once = SetHash::default();
        once.add(b"a");
        let mut twice = once.clone();
        twice.add(b"a");
        assert_ne!(once.digest(), twice.digest());
    }

    #[test]
    fn every_clone_keeps_its_digest_whichever_others_are_read_changed_or_dropped() {
        let (mut hash, mut clones) = (SetHash::default(), Vec::new());
        hash.add(&[0]);
        for record in 1..=u8::MAX {
            hash.add(&[record]);
            hash.remove(&[record - 1]);
            let mut lanes = [0; 2 * LANES];
            blake3::Hasher::new()
                .update(&[record])
                .finalize_xof()
                .fill(&mut lanes);
            let expected = *blake3::hash(&lanes).as_bytes();
            if record % 23 == 0 {
                assert_eq!(hash.digest(), expected);
            }
            if record % 3 != 0 {
                clones.push((hash.clone(), expected));
            }
            if record % 41 == 0 {
                let mut branch = hash.clone();
                branch.remove(&[record]);
                clones.push((branch, SetHash::default().digest()));
            }
        }
        for (clone, expected) in clones.iter().rev() {
            assert_eq!(clone.digest(), *expected);
        }
    }
}
