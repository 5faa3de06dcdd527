//! The primary's client of the witness: the rules for its log entries, and the leader's next step.

use serde::{Deserialize, Serialize};

use crate::{Error, Grant, Operation, Record, Request, Tenure};

/// The main line's memory of the witness. It changes only through committed entries, so every
/// leader inherits it.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Ledger<C> {
    record: Option<Record<C>>,
    /// Whether the record's grant may no longer be used.
    is_spent: bool,
}

/// An entry of the main line's log.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Entry<C> {
    /// Remembers the record.
    Note(Record<C>),
    /// Degrades replication under the record's grant.
    Degrade(Record<C>),
    /// Makes replication synchronous, and the record's grant unusable.
    Settle(Record<C>),
}

/// The leader's view of the secondary.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Replication {
    /// A majority of its nodes has acknowledged nothing for too long.
    Unreachable,
    /// It follows the leader closely enough for synchronous replication.
    Following,
    /// A majority of its nodes also has the last `Entry::Settle` on disk, and so everything before.
    Settled,
}

/// An action for the leader.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step<C> {
    /// Propose this entry.
    Propose(Entry<C>),
    /// Send this request to the witness.
    Send(Request<C>),
}

impl<C> Default for Ledger<C> {
    fn default() -> Self {
        Self {
            record: None,
            is_spent: false,
        }
    }
}

impl<C: Clone + Eq> Ledger<C> {
    /// Returns the highest sequence number in the log.
    #[must_use]
    pub fn seen(&self) -> u64 {
        self.record.as_ref().map_or(0, |record| record.sequence)
    }

    /// Applies a committed entry. The caller changes the replication status only if it succeeds.
    ///
    /// # Errors
    /// If the record is outdated, or its grant is missing or spent. Nothing changes then.
    pub fn apply(&mut self, tenure: &Tenure<C>, entry: &Entry<C>) -> Result<(), Error> {
        let (Entry::Note(record) | Entry::Degrade(record) | Entry::Settle(record)) = entry;
        record.check_follows(self.record.as_ref())?;
        // A spent grant stays spent until the witness issues another record. Its `Clear` may be on
        // its way, and a degrade under it would leave the witness believing that the secondary is
        // in sync.
        let was_spent = self.is_spent && self.record.as_ref() == Some(record);
        self.is_spent = match entry {
            Entry::Note(_) => was_spent,
            Entry::Degrade(_) | Entry::Settle(_) if !record.grants(Grant::Degrade, tenure) => {
                return Err(Error::NotGranted);
            }
            Entry::Degrade(_) | Entry::Settle(_) if was_spent => return Err(Error::Spent),
            Entry::Degrade(_) => false,
            Entry::Settle(_) => true,
        };
        self.record = Some(record.clone());
        Ok(())
    }

    /// Returns the leader's next action, if any, given the witness's latest record. `is_degraded`
    /// and `self` must come from the same committed state.
    ///
    /// # Errors
    /// If the witness went back, or knows a later tenure.
    pub fn next_step(
        &self,
        (tenure, is_degraded): (&Tenure<C>, bool),
        record: &Record<C>,
        secondary: Replication,
    ) -> Result<Option<Step<C>>, Error> {
        record.check_follows(self.record.as_ref())?;
        let propose = |entry: fn(Record<C>) -> Entry<C>| Some(Step::Propose(entry(record.clone())));
        let send = |operation| {
            Some(Step::Send(Request {
                tenure: tenure.clone(),
                seen: record.sequence,
                operation,
            }))
        };
        let is_unreachable = secondary == Replication::Unreachable;
        // The witness must know this tenure before anything else. It begins in sync only after a
        // switchover whose secondary still follows; any other tenure begins with a grant to
        // degrade.
        match &record.tenure {
            Some(known) if known == tenure => {}
            Some(known) if !known.is_before(tenure) => return Err(Error::Superseded),
            Some(_) if record.is_in_sync(tenure) && !is_degraded && !is_unreachable => {
                return Ok(send(Operation::Clear));
            }
            Some(_) | None => return Ok(send(Operation::Degrade)),
        }
        let is_noted = self.record.as_ref() == Some(record);

        let note = || propose(Entry::Note).filter(|_| !is_noted);
        // A grant is given back in three steps: `Settle` makes it unusable, the secondary stores
        // that entry, and only then is `Clear` sent. So no grant is cleared while the secondary
        // lacks an acknowledged write (I12).
        Ok(match (record.grant, self.is_spent && is_noted) {
            (Some(Grant::Degrade), false) if !is_unreachable => propose(Entry::Settle),
            (Some(Grant::Degrade), false) if !is_degraded => propose(Entry::Degrade),
            // A line is degraded without a grant after operators have overridden the witness.
            (None, _) | (Some(Grant::Degrade), true) if is_unreachable || is_degraded => {
                send(Operation::Degrade)
            }
            (Some(Grant::Degrade), true) if secondary == Replication::Settled => {
                send(Operation::Clear)
            }
            (Some(Grant::Degrade | Grant::Promote) | None, _) => note(),
        })
    }
}
