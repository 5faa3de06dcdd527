//! Tables of records: copy-on-write maps that keep an order-independent hash of their contents.
//!
//! Cloning is O(1), so starting a branch or taking a snapshot is cheap. Every bulk removal has a
//! limit on the number of records.

use std::sync::Arc;

use imbl::ordmap::DiffItem;
use imbl::{OrdMap, OrdSet};
use serde::Serialize;

use crate::primitives::digest::SetHash;
use crate::primitives::encoding;
use crate::primitives::time::UnixMs;

/// A table row that contains its own key.
pub trait Record: Clone + Serialize {
    /// The key's type.
    type Key: Ord + Clone;
    /// The table's name in hashes and on disk.
    const TABLE: &'static str;
    /// Returns the record's key.
    fn key(&self) -> Self::Key;
}

/// A record with an expiry time.
pub trait Expires: Record {
    /// Returns the first instant at which the record is expired.
    fn expires(&self) -> UnixMs;
}

/// An ordered map of records that updates the hash of its contents on every change.
#[derive(Debug, Clone)]
pub struct Table<V: Record> {
    rows: OrdMap<V::Key, Arc<V>>,
    hash: SetHash,
}

impl<V: Record> Default for Table<V> {
    fn default() -> Self {
        Self {
            rows: OrdMap::new(),
            hash: SetHash::default(),
        }
    }
}

impl<V: Record> FromIterator<V> for Table<V> {
    fn from_iter<I: IntoIterator<Item = V>>(records: I) -> Self {
        let mut table = Self::default();
        for record in records {
            table.set(record);
        }
        table
    }
}

impl<V: Record> Table<V> {
    fn update_hash(&mut self, record: &V, update: fn(&mut SetHash, &[u8])) {
        encoding::with_encoded(&(V::TABLE, record), |bytes| update(&mut self.hash, bytes));
    }

    /// The record with this key.
    #[must_use]
    pub fn get(&self, key: &V::Key) -> Option<&V> {
        self.rows.get(key).map(Arc::as_ref)
    }

    /// Inserts the record, and returns the one that it replaced, if any.
    pub fn set(&mut self, record: V) -> Option<Arc<V>> {
        self.update_hash(&record, SetHash::add);
        let former = self.rows.insert(record.key(), Arc::new(record));
        if let Some(former) = &former {
            self.update_hash(former, SetHash::remove);
        }
        former
    }

    /// Updates the record with this key. Returns whether it exists.
    pub fn change(&mut self, key: &V::Key, change: impl FnOnce(&mut V)) -> bool {
        let Some(former) = self.rows.get(key) else {
            return false;
        };
        let mut record = V::clone(former);
        change(&mut record);
        self.set(record);
        true
    }

    /// Removes and returns the record with this key.
    pub fn remove(&mut self, key: &V::Key) -> Option<Arc<V>> {
        let former = self.rows.remove(key)?;
        self.update_hash(&former, SetHash::remove);
        Some(former)
    }

    /// All records, in the order of their keys.
    pub fn iter(&self) -> impl Iterator<Item = &V> {
        self.rows.values().map(Arc::as_ref)
    }

    /// Iterates over the records, starting at `key`.
    pub fn iter_from<'a>(&'a self, key: &V::Key) -> impl Iterator<Item = &'a V> + use<'a, V> {
        self.rows
            .range(key.clone()..)
            .map(|(_, record)| record.as_ref())
    }

    /// Iterates over the keys whose records differ in `other`, or exist in only one table. Parts
    /// that the tables still share after a clone are skipped without being read.
    pub fn changed_keys<'a>(&'a self, other: &'a Self) -> impl Iterator<Item = &'a V::Key>
    where
        V: Eq,
    {
        self.rows.diff(&other.rows).map(|item| match item {
            DiffItem::Add(key, _)
            | DiffItem::Remove(key, _)
            | DiffItem::Update { new: (key, _), .. } => key,
        })
    }

    /// How many records there are.
    #[must_use]
    pub fn len(&self) -> usize {
        self.rows.len()
    }

    /// Whether there is no record.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    /// The hash of the records.
    #[must_use]
    pub fn hash(&self) -> &SetHash {
        &self.hash
    }
}

/// A table of expiring records. An index by expiry time finds the expired ones without a scan.
#[derive(Debug, Clone)]
pub struct Expiring<V: Expires> {
    table: Table<V>,
    by_expiry: OrdSet<(UnixMs, V::Key)>,
}

impl<V: Expires> Default for Expiring<V> {
    fn default() -> Self {
        Self {
            table: Table::default(),
            by_expiry: OrdSet::new(),
        }
    }
}

impl<V: Expires> FromIterator<V> for Expiring<V> {
    fn from_iter<I: IntoIterator<Item = V>>(records: I) -> Self {
        let mut table = Self::default();
        for record in records {
            table.set(record);
        }
        table
    }
}

impl<V: Expires> Expiring<V> {
    /// Returns the record with this key, unless it has expired by `now`.
    #[must_use]
    pub fn get(&self, key: &V::Key, now: UnixMs) -> Option<&V> {
        self.table.get(key).filter(|record| now < record.expires())
    }

    /// Inserts the record, replacing any with the same key.
    pub fn set(&mut self, record: V) {
        let key = record.key();
        self.by_expiry.insert((record.expires(), key.clone()));
        let expires = record.expires();
        if let Some(former) = self.table.set(record)
            && former.expires() != expires
        {
            self.by_expiry.remove(&(former.expires(), key));
        }
    }

    /// Updates the record with this key. Returns whether it exists.
    pub fn change(&mut self, key: &V::Key, change: impl FnOnce(&mut V)) -> bool {
        let Some(former) = self.table.get(key) else {
            return false;
        };
        let mut record = V::clone(former);
        change(&mut record);
        self.set(record);
        true
    }

    /// Removes and returns the record with this key.
    pub fn remove(&mut self, key: &V::Key) -> Option<Arc<V>> {
        let former = self.table.remove(key)?;
        self.by_expiry.remove(&(former.expires(), key.clone()));
        Some(former)
    }

    /// Returns the record that expires first.
    #[must_use]
    pub fn first(&self) -> Option<&V> {
        let (_, key) = self.by_expiry.get_min()?;
        self.table.get(key)
    }

    /// Removes and returns the record that expires first.
    pub fn remove_first(&mut self) -> Option<Arc<V>> {
        let (_, key) = self.by_expiry.get_min()?.clone();
        self.remove(&key)
    }

    /// Removes and returns at most `limit` records that have expired by `now`.
    pub fn remove_ended(&mut self, now: UnixMs, limit: usize) -> Vec<Arc<V>> {
        // Fast path: this runs for every table on every entry, and usually nothing has expired.
        if self
            .by_expiry
            .get_min()
            .is_none_or(|(expires, _)| *expires > now)
        {
            return Vec::new();
        }
        let ended: Vec<V::Key> = self
            .by_expiry
            .iter()
            .take(limit)
            .take_while(|(expires, _)| *expires <= now)
            .map(|(_, key)| key.clone())
            .collect();
        ended.iter().filter_map(|key| self.remove(key)).collect()
    }

    /// Iterates over all records in key order, including expired ones.
    pub fn iter(&self) -> impl Iterator<Item = &V> {
        self.table.iter()
    }

    /// Iterates over the records starting at `key`, including expired ones.
    pub fn iter_from<'a>(&'a self, key: &V::Key) -> impl Iterator<Item = &'a V> + use<'a, V> {
        self.table.iter_from(key)
    }

    /// Returns the records as a plain table, including expired ones.
    pub(crate) fn table(&self) -> &Table<V> {
        &self.table
    }

    /// Returns the number of records, including expired ones.
    #[must_use]
    pub fn len(&self) -> usize {
        self.table.len()
    }

    /// Whether there is no record.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.table.is_empty()
    }

    /// The hash of the records.
    #[must_use]
    pub fn hash(&self) -> &SetHash {
        self.table.hash()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug, Clone, PartialEq, Eq, Serialize)]
    struct Item {
        id: u8,
        until: u64,
    }
    impl Record for Item {
        type Key = u8;
        const TABLE: &'static str = "item";
        fn key(&self) -> u8 {
            self.id
        }
    }
    impl Expires for Item {
        fn expires(&self) -> UnixMs {
            UnixMs(self.until)
        }
    }

    #[test]
    fn a_table_rebuilt_from_its_records_has_the_same_hash() {
        let mut table = Table::default();
        table.set(Item { id: 1, until: 5 });
        table.set(Item { id: 2, until: 6 });
        table.set(Item { id: 1, until: 7 });
        table.remove(&2);
        let rebuilt: Table<Item> = table.iter().cloned().collect();
        assert_eq!(table.hash().digest(), rebuilt.hash().digest());
        assert_eq!(table.len(), 1);
    }

    /// Audit records rest on this, and nodes share different parts of their tables.
    #[test]
    fn changed_keys_finds_every_change_next_to_shared_parts() {
        let before: Table<Item> = (0..=u8::MAX).map(|id| Item { id, until: 5 }).collect();
        for (removed, id) in
            (0..=u8::MAX).flat_map(|id| (0..id).step_by(37).map(move |low| (low, id)))
        {
            let mut after = before.clone();
            after.remove(&removed);
            after.set(Item { id, until: 6 });
            assert!(before.changed_keys(&after).eq(&[removed, id]));
        }
    }

    #[test]
    fn expired_records_are_removed_in_bounded_batches() {
        let mut table: Expiring<Item> = (0..10).map(|id| Item { id, until: 5 }).collect();
        assert!(table.get(&3, UnixMs(4)).is_some());
        assert!(table.get(&3, UnixMs(5)).is_none());
        assert_eq!(table.remove_ended(UnixMs(4), 4).len(), 0);
        assert_eq!(table.remove_ended(UnixMs(5), 4).len(), 4);
        table.set(Item { id: 9, until: 50 });
        assert_eq!(table.remove_ended(UnixMs(5), 100).len(), 5);
        assert_eq!(table.len(), 1);
    }
}
