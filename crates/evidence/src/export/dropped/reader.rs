//! Reads the parts of a dropped history, and merges their removals.
//!
//! The main line's archives and exports are joined into one chain. A part that is not on that chain
//! is read on its own: a branch's export, or one from the other side of a promotion. All of a feed's
//! files are read as one, after the exports.

use std::collections::HashSet;

use credential::keys::checkpoint::PublicKey;
use credential::keys::keyring::Keyring;
use domain::State;
use domain::access::keys::Stage;
use domain::audit::{Kind, Row, Verdict, sentence};
use domain::primitives::encoding;
use domain::removal::MustRepeat;
use domain::removal::ledger::Cause;

use super::chain::ChainForest;
use super::changes::NewestChanges;
use super::feed::FeedParser;
use super::{DroppedRemovals, KnownChain, MAIN, TrailError};
use crate::export::Record;
use crate::export::joined::{
    PartError, PartReader, READS, Step, TrailJoiner, WARNINGS_MAX, is_export,
};
use crate::export::reader::PREFIX;

enum FileFormat {
    /// Holds the first bytes.
    Unknown(Vec<u8>),
    Export,
    Feed,
}

/// Records that link to the known chain together, and the last part that added some.
struct RecordGroup {
    forest: ChainForest,
    part: String,
}

/// Reads and verifies the files in chunks. Pass the exports by their first record, then the feeds.
pub struct TrailReader {
    known: KnownChain,
    has_keys: bool,
    /// An export has old checkpoints by these keys. They prove nothing: the key may have leaked.
    retired_keys: Vec<PublicKey>,
    joiner: TrailJoiner,
    format: FileFormat,
    /// The joined main line, since its last hole.
    chain: Option<RecordGroup>,
    /// The current part's records that are not new to that chain.
    aside: Option<RecordGroup>,
    feed: Option<(FeedParser, RecordGroup)>,
    /// Every main-line number from the known head up to this one is in some part.
    reached: u64,
    found: DroppedRemovals,
    changes: NewestChanges,
    is_any_part_used: bool,
    /// The parts that have nothing to do with the dropped records.
    ignored: Vec<PartError>,
}

impl TrailReader {
    /// Trusts the checkpoint keys of the state and of the key file.
    #[must_use]
    pub fn new(known: KnownChain, state: &State, keyring: &Keyring) -> Self {
        let mut keys: Vec<_> = keyring.checkpoint_keys().map(|(_, key)| key).collect();
        let (mut retired_keys, dropped) = (Vec::new(), domain::removal::key::retired(state));
        for key in state.keys() {
            let public = key.public.map(|public| PublicKey(public.0));
            keys.extend(public);
            // A retirement in dropped records counts too, although this line still has the key.
            let is_retired = key.stage == Stage::Retired || dropped.contains(&key.id);
            retired_keys.extend(public.filter(|_| is_retired));
        }
        Self {
            has_keys: !keys.is_empty(),
            retired_keys,
            joiner: TrailJoiner::new(MAIN, &keys).for_cluster(known.cluster),
            format: FileFormat::Unknown(Vec::new()),
            chain: None,
            aside: None,
            feed: None,
            reached: known.head.sequence,
            found: DroppedRemovals::default(),
            changes: NewestChanges::default(),
            is_any_part_used: false,
            ignored: Vec::new(),
            known,
        }
    }

    fn take_export(&mut self, chunk: &[u8]) -> Result<(), PartError> {
        for step in self.joiner.take(chunk)? {
            let (group, record) = match step {
                Step::Hole(_) => {
                    self.end_chain()?;
                    continue;
                }
                Step::Next(record) => (&mut self.chain, record),
                Step::Aside(record) => (&mut self.aside, record),
            };
            let group = group.get_or_insert_with(|| RecordGroup {
                forest: ChainForest::new(self.known.clone()),
                part: String::new(),
            });
            self.joiner.part_name().clone_into(&mut group.part);
            match record {
                Record::Row(row) => {
                    let added = group.forest.add_exported(self.joiner.part_line(), &row);
                    added.map_err(|cause| self.joiner.error(cause))?;
                    self.note_legal_hold(&row);
                }
                Record::Checkpoint(checkpoint) => {
                    let mut retired = self.retired_keys.iter();
                    if self.has_keys && !retired.any(|key| checkpoint.signed_by(key)) {
                        group.forest.mark_signed(checkpoint.seen.head);
                    }
                }
                Record::UnknownRow(_) => {}
            }
        }
        Ok(())
    }

    fn take_feed(&mut self, chunk: &[u8]) -> Result<(), PartError> {
        let (parser, group) = self.feed.get_or_insert_with(|| {
            let forest = ChainForest::after_exports(self.known.clone(), self.joiner.head());
            let part = String::new();
            (FeedParser::default(), RecordGroup { forest, part })
        });
        self.joiner.part_name().clone_into(&mut group.part);
        let taken = parser.take(chunk, &mut group.forest);
        taken.map_err(|cause| self.joiner.error(cause))
    }

    fn end_export(&mut self) -> Result<(), PartError> {
        // Overlapping exports repeat their items, so the limit of one part would not bound them all.
        let max = domain::removal::ledger::ITEMS_MAX;
        for items in [&mut self.found.signed, &mut self.found.unsigned] {
            if items.len() > 2 * max {
                items.sort_by_key(|item| (item.sequence, item.at));
                items.dedup();
                if items.len() > max {
                    return Err(self.joiner.error(TrailError::TooMany("removals")));
                }
            }
        }
        let (part, aside) = (self.joiner.end_part()?, self.aside.take());
        if let Some(fault) = part.cut {
            self.warn(self.joiner.error(fault).to_string());
        }
        if self.joiner.part_line() == READS {
            let line = TrailError::OtherLine(READS.to_owned());
            self.ignored.push(self.joiner.error(line));
            return Ok(());
        }
        if self.joiner.is_other_line() {
            return aside.map_or(Ok(()), |branch| self.merge(branch, true));
        }
        if let Some(hole) = part.hole
            && hole.end > self.reached
            && self.known.cause != Cause::Branch
        {
            return Err(self.joiner.error(TrailError::Missing {
                first: self.reached,
                last: hole.end - 1,
            }));
        }
        self.reached = self.reached.max(part.end);
        let Some(aside) = aside.filter(|_| !part.is_joined) else {
            return Ok(());
        };
        if let Some(fork) = part.fork {
            self.warn(format!("{}; both were read", self.joiner.error(fork)));
            return self.merge(aside, false);
        }
        // It seems to repeat the chain. A truncated file may hide a fork, so its items still count.
        if let Ok(repeated) = aside.forest.finish() {
            self.found.signed.extend(repeated.signed);
            self.found.unsigned.extend(repeated.unsigned);
            self.changes.merge(&repeated.changes);
        }
        Ok(())
    }

    fn end_feed(&mut self) -> Result<(), PartError> {
        let Some((parser, group)) = &mut self.feed else {
            return Ok(());
        };
        let ended = parser.end_file(&mut group.forest);
        if let Some(skipped) = ended.map_err(|cause| self.joiner.error(cause))? {
            self.warn(format!("{}: {skipped}", self.joiner.part_name()));
        }
        Ok(())
    }

    fn end_chain(&mut self) -> Result<(), PartError> {
        let chain = self.chain.take();
        chain.map_or(Ok(()), |chain| self.merge(chain, false))
    }

    /// Links a group to the known chain, and adds its removals.
    fn merge(&mut self, group: RecordGroup, is_branch: bool) -> Result<(), PartError> {
        // A folder also has old archives, and branches that were rolled over long ago.
        let may_be_old = is_branch || group.forest.is_empty();
        let part = group.part;
        match group.forest.finish() {
            Ok(found) => {
                self.is_any_part_used = true;
                self.found.signed.extend(found.signed);
                self.found.unsigned.extend(found.unsigned);
                self.changes.merge(&found.changes);
                self.found.covered_until = self.found.covered_until.max(found.covered_until);
                self.found.records += found.records;
                for warning in found.warnings {
                    self.warn(warning);
                }
                Ok(())
            }
            Err(cause @ (TrailError::Unlinked(_) | TrailError::NoBranch)) if may_be_old => {
                self.ignored.push(PartError { part, cause });
                Ok(())
            }
            Err(cause) => Err(PartError { part, cause }),
        }
    }

    /// A legal hold is no removal of access, so it is not held again. Operators must not overlook it.
    fn note_legal_hold(&mut self, row: &Row) {
        let is_dropped =
            row.sequence >= self.known.head.sequence && self.known.cause != Cause::Branch;
        if is_dropped && row.kind == Kind::LegalHoldPlaced && row.verdict == Verdict::Done {
            let matter = sentence::quote(row).to_string();
            let matter = matter.escape_debug();
            self.warn(format!(
                "the dropped records placed a legal hold for \"{matter}\"; unless that matter has \
                 ended, place it again with tidemark audit retention --hold"
            ));
        }
    }

    fn warn(&mut self, warning: String) {
        let warnings = &mut self.found.warnings;
        if warnings.len() < WARNINGS_MAX && !warnings.contains(&warning) {
            warnings.push(warning);
        }
    }

    /// Returns the removals of all parts, oldest first. A part that was cut short counts up to its
    /// last whole record.
    ///
    /// # Errors
    /// If dropped records do not link to the known chain, or no part continues it.
    pub fn finish(mut self) -> Result<DroppedRemovals, PartError> {
        self.end_chain()?;
        if let Some((parser, group)) = self.feed.take() {
            if !parser.has_main_line() && !group.forest.is_for_branch() {
                return Err(PartError {
                    part: group.part,
                    cause: TrailError::NoMainLine,
                });
            }
            self.merge(group, false)?;
            self.warn("a feed has no signatures, so it does not narrow the gap".to_owned());
        }
        for ignored in std::mem::take(&mut self.ignored) {
            if !self.is_any_part_used {
                return Err(ignored);
            }
            self.warn(format!("ignored {ignored}"));
        }
        let mut found = self.found;
        found.changes = self.changes.finish(|_| true);
        // Parts overlap, and the main line records a branch's removal again under a number of its own.
        // The signed items come first, so that an unsigned copy never replaces one.
        let mut seen = HashSet::new();
        for items in [&mut found.signed, &mut found.unsigned] {
            items.sort_by_key(|item| (item.sequence, item.at));
            items.retain(|item| seen.insert(encode_without_number(item)));
        }
        Ok(found)
    }
}

fn encode_without_number(item: &MustRepeat) -> Vec<u8> {
    encoding::encode(&MustRepeat {
        sequence: 0,
        ..item.clone()
    })
}

impl PartReader for TrailReader {
    fn begin_part(&mut self, name: &str) {
        self.joiner.begin_part(name);
        self.format = FileFormat::Unknown(Vec::new());
    }

    fn take(&mut self, chunk: &[u8]) -> Result<(), PartError> {
        match &mut self.format {
            FileFormat::Unknown(first) => {
                first.extend_from_slice(chunk);
                if first.len() < PREFIX.len() {
                    return Ok(());
                }
                let first = std::mem::take(first);
                self.format = if is_export(&first) {
                    FileFormat::Export
                } else {
                    FileFormat::Feed
                };
                self.take(&first)
            }
            FileFormat::Export => self.take_export(chunk),
            FileFormat::Feed => self.take_feed(chunk),
        }
    }

    fn end_part(&mut self) -> Result<(), PartError> {
        match self.format {
            FileFormat::Unknown(_) => Err(self.joiner.error(TrailError::NoRecords)),
            FileFormat::Export => self.end_export(),
            FileFormat::Feed => self.end_feed(),
        }
    }
}
