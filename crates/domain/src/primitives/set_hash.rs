//! A multiset hash that is updated one record at a time.
//!
//! The multiset hash is LtHash with 1,024 lanes of 16 bits over BLAKE3 (Bellare and Micciancio
//! 1997; Lewi et al., 2019). Adding or removing a record is one vector addition. Finding a
//! collision is as hard as a lattice short-vector problem, which is not true of a plain sum of
//! short hashes.

use std::fmt;
use std::sync::{Arc, OnceLock};

use super::digest::Digest;

const LANES: usize = 1024;
/// After this many deferred changes, the lanes are computed.
const DEFERRED_MAX: u8 = 32;

type Lanes = [u16; LANES];

/// A multiset hash of records (replication.md, "Digests").
///
/// A node keeps a clone after every log entry, and reads few of them. So a change to a shared hash
/// is deferred, which saves a copy of its 2 KiB.
#[derive(Clone, Default)]
pub struct SetHash(Arc<Version>);

/// With neither lanes nor a change, this is the empty set.
#[derive(Default)]
struct Version {
    lanes: OnceLock<Box<Lanes>>,
    change: Option<(SetHash, Change)>,
    /// The number of earlier versions that `change` keeps alive.
    depth: u8,
}

struct Change {
    record: blake3::OutputReader,
    /// 1 to add the record, and -1 to remove it.
    factor: u16,
}

impl Change {
    fn apply(&self, lanes: &mut Lanes) {
        let mut values = [[0_u8; 2]; LANES];
        self.record.clone().fill(values.as_flattened_mut());
        for (lane, value) in lanes.iter_mut().zip(&values) {
            *lane = lane.wrapping_add(u16::from_le_bytes(*value).wrapping_mul(self.factor));
        }
    }
}

impl Version {
    fn compute(&self) -> Box<Lanes> {
        match (self.lanes.get(), &self.change) {
            (Some(lanes), _) => lanes.clone(),
            (None, Some((before, change))) => {
                let mut lanes = before.0.compute();
                change.apply(&mut lanes);
                lanes
            }
            (None, None) => Box::new([0; LANES]),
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
        write!(f, "SetHash({})", self.digest().short())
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
        let change = Change { record, factor };
        if let Some(lanes) = Arc::get_mut(&mut self.0).and_then(|own| own.lanes.get_mut()) {
            return change.apply(lanes);
        }
        let mut next = Version {
            lanes: OnceLock::new(),
            depth: self.0.depth + 1,
            change: Some((self.clone(), change)),
        };
        if next.depth > DEFERRED_MAX {
            next = Version {
                lanes: next.compute().into(),
                change: None,
                depth: 0,
            };
        }
        self.0 = Arc::new(next);
    }

    fn lanes(&self) -> &Lanes {
        self.0.lanes.get_or_init(|| self.0.compute())
    }

    /// Whether both are clones of one value. Unlike `==`, this computes nothing.
    pub(crate) fn is_clone_of(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }

    /// Returns the digest of the current set.
    #[must_use]
    pub fn digest(&self) -> Digest {
        Self::digest_of_union([self])
    }

    /// Returns the digest of all these sets' records together.
    pub(crate) fn digest_of_union<'a>(sets: impl IntoIterator<Item = &'a Self>) -> Digest {
        let mut sum = [0_u16; LANES];
        for set in sets {
            for (lane, value) in sum.iter_mut().zip(set.lanes()) {
                *lane = lane.wrapping_add(*value);
            }
        }
        Digest(*blake3::hash(sum.map(u16::to_le_bytes).as_flattened()).as_bytes())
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
    fn every_clone_keeps_its_digest_whichever_others_are_read_or_dropped() {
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
            let expected = Digest(*blake3::hash(&lanes).as_bytes());
            if record % 23 == 0 {
                assert_eq!(hash.digest(), expected);
            }
            if record % 3 != 0 {
                clones.push((hash.clone(), expected));
            }
            assert!(hash.0.depth <= DEFERRED_MAX);
        }
        for (clone, expected) in clones.iter().rev() {
            assert_eq!(clone.digest(), *expected);
        }
    }
}
