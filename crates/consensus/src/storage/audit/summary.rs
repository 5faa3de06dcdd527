//! Summaries of a trail's closed segments, so that opening the trail need not read them.
//!
//! The file is a cache and is never fsynced. A segment without a valid summary is read in full.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, BufReader, Write};
use std::path::{Path, PathBuf};

use domain::audit::Head;
use domain::primitives::encoding;

use super::Error;
use super::segment::{self, Segment, Tail};
use crate::storage::files::File;
use crate::storage::frame::{self, Next};
use crate::storage::layout;

/// Chooses when a trail's closed segments are verified.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Verification {
    /// All segments are verified while the trail is being opened.
    Immediate,
    /// Segments that have a summary are verified later, in the background.
    Deferred,
}

/// The segments in a trail's folder.
#[derive(Default)]
pub(super) struct Inventory {
    /// The segments, keyed by their first sequence number.
    pub(super) segments: BTreeMap<u64, Segment>,
    /// The segments that have not been read and verified yet. Only their summaries were loaded.
    pub(super) unverified: BTreeSet<u64>,
}

/// The summary file of one trail.
#[derive(Clone, Copy)]
pub(super) struct Summaries<'a> {
    pub(super) folder: &'a Path,
    pub(super) line: &'a str,
}

impl Summaries<'_> {
    fn path(self) -> PathBuf {
        self.folder.join("summaries")
    }

    fn context(self) -> Vec<u8> {
        [b"audit summary\0", self.line.as_bytes()].concat()
    }

    /// Finds the trail's segments. The newest is always read, and a partly written last row is
    /// truncated.
    pub(super) fn inventory(self, verification: Verification) -> Result<Inventory, Error> {
        let deferred = verification == Verification::Deferred;
        let mut summaries = if deferred {
            self.load()
        } else {
            BTreeMap::new()
        };
        let mut found = Inventory::default();
        for (first, path) in segment::list(self.folder)?.into_iter().rev() {
            let summary = summaries.remove(&first);
            let summary = summary.filter(|summary| length(&path) == Some(summary.bytes));
            let segment = match (found.segments.is_empty(), summary) {
                // This is the newest segment. If it has no rows, it is ignored, and the next older
                // one counts.
                (true, _) => segment::check(self.line, &path, first, Tail::MayBeTorn)?,
                (false, None) => segment::check(self.line, &path, first, Tail::Whole)?,
                (false, Some(summary)) => {
                    found.unverified.insert(first);
                    Some(Segment { path, ..summary })
                }
            };
            let Some(segment) = segment else {
                continue;
            };
            if let Some((_, after)) = found.segments.first_key_value()
                && let Err(error) = joins(&segment.head, after)
            {
                if found.unverified.is_empty() {
                    return Err(error);
                }
                // The mismatch may come from a stale summary, so read the segments before reporting
                // damage.
                self.discard();
                return self.inventory(Verification::Immediate);
            }
            found.segments.insert(first, segment);
        }
        if deferred && found.unverified.len() + 1 < found.segments.len() {
            let closed = found.segments.values().rev().skip(1);
            self.write(File::create(self.path()), closed);
        }
        Ok(found)
    }

    /// Loads summaries up to the first unreadable record. The latest summary of a segment wins.
    fn load(self) -> BTreeMap<u64, Segment> {
        let mut summaries = BTreeMap::new();
        let Ok(file) = File::open(self.path()) else {
            return summaries;
        };
        let (mut from, context) = (BufReader::new(file), self.context());
        while let Ok(Next::Payload(payload)) = frame::read(&mut from, &context)
            && let Ok(summary) = frame::decode::<Segment>(&payload)
        {
            summaries.insert(summary.first, summary);
        }
        summaries
    }

    /// Records a closed segment, which must be durable.
    pub(super) fn append(self, segment: &Segment) {
        let file = File::options().create(true).append(true).open(self.path());
        self.write(file, std::iter::once(segment));
    }

    fn write<'s>(self, file: io::Result<File>, segments: impl Iterator<Item = &'s Segment>) {
        let written = file.and_then(|mut file| {
            let (mut bytes, context) = (Vec::new(), self.context());
            for segment in segments {
                frame::write(&mut bytes, &context, &encoding::encode(segment))?;
            }
            file.write_all(&bytes)
        });
        if let Err(error) = written {
            tracing::warn!(path = %self.path().display(), %error, "cannot save audit segment summaries; the next start reads those segments");
        }
    }

    /// Deletes the summary file, so that the next start reads every segment.
    pub(super) fn discard(self) {
        if let Err(error) = layout::remove_file(&self.path()) {
            tracing::warn!(path = %self.path().display(), %error, "cannot remove audit segment summaries");
        }
    }
}

fn length(path: &Path) -> Option<u64> {
    Some(File::open(path).ok()?.metadata().ok()?.len())
}

/// Checks that a segment does not contradict the one before it. A gap between them is allowed.
fn joins(before: &Head, segment: &Segment) -> Result<(), Error> {
    let overlaps = before.sequence > segment.first;
    let breaks = before.sequence == segment.first && before.hash != segment.previous;
    if overlaps || breaks {
        return Err(Error::Damaged {
            file: segment.path.clone(),
            sequence: segment.first,
            why: "the record does not chain to the previous file".to_owned(),
        });
    }
    Ok(())
}
