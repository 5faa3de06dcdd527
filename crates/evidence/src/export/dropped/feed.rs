//! Parses the audit feed's JSON lines, as crashes and log shippers leave them.

use domain::audit::Row;
use serde::Deserialize;

use super::chain::ChainForest;
use super::{MAIN, TrailError};
use crate::export::json;

const LINE_BYTES_MAX: usize = 8 << 20;
/// A line is given up after this many braces that start no event.
const ATTEMPTS_MAX: usize = 64;

#[derive(Deserialize)]
struct FeedEvent {
    line: Option<String>,
    hash: String,
    record: serde_json::Value,
}

#[derive(Default)]
pub(super) struct FeedParser {
    pending: Vec<u8>,
    lines: u64,
    events: u64,
    has_main_line: bool,
    skipped: u64,
    last_skipped: u64,
}

impl FeedParser {
    pub(super) fn take(&mut self, part: &[u8], forest: &mut ChainForest) -> Result<(), TrailError> {
        for piece in part.split_inclusive(|byte| *byte == b'\n') {
            self.pending.extend_from_slice(piece);
            if self.pending.len() > LINE_BYTES_MAX {
                return Err(TrailError::Line(
                    self.lines + 1,
                    "it is too long for an audit event",
                ));
            }
            if piece.ends_with(b"\n") {
                self.end_line(forest)?;
            }
        }
        Ok(())
    }

    /// An event may start anywhere: after a shipper's prefix, or after the half line of a crash.
    fn end_line(&mut self, forest: &mut ChainForest) -> Result<(), TrailError> {
        let line = std::mem::take(&mut self.pending);
        self.lines += 1;
        let (mut rest, mut attempts, before) = (line.as_slice(), 0, self.events);
        while attempts < ATTEMPTS_MAX
            && let Some(start) = rest.iter().position(|byte| *byte == b'{')
        {
            rest = rest.get(start..).unwrap_or_default();
            let mut values = serde_json::Deserializer::from_slice(rest).into_iter::<FeedEvent>();
            let used = if let Some(Ok(event)) = values.next() {
                self.add(&event, forest)?;
                values.byte_offset()
            } else {
                attempts += 1;
                1
            };
            rest = rest.get(used..).unwrap_or_default();
        }
        if self.events == before && !line.trim_ascii().is_empty() {
            self.skipped += 1;
            self.last_skipped = self.lines;
        }
        Ok(())
    }

    fn add(&mut self, event: &FeedEvent, forest: &mut ChainForest) -> Result<(), TrailError> {
        self.events += 1;
        let invalid = |why| TrailError::Line(self.lines, why);
        let unknown = || TrailError::UnknownRecord(format!("the record in line {}", self.lines));
        let row = Row::deserialize(&event.record).ok();
        let row = row.filter(|row| row.sequence < u64::MAX);
        let row = row.ok_or_else(unknown)?;
        let head = row.head();
        if !head.hash.to_string().eq_ignore_ascii_case(&event.hash) {
            // Only now: a log shipper may add keys of its own to a record that is whole.
            if json::decode_all_keys::<Row>(&event.record).is_none() {
                return Err(unknown());
            }
            return Err(invalid("the record does not match its hash"));
        }
        match event.line.as_deref().unwrap_or(MAIN) {
            "reads" => Ok(()),
            line if line == MAIN || line.starts_with("dropped.") => {
                self.has_main_line = true;
                forest.add(MAIN, &row, head)
            }
            line => forest.add(line, &row, head),
        }
    }

    /// Ends one file, and returns a warning if lines were skipped. The next file may follow.
    pub(super) fn end_file(
        &mut self,
        forest: &mut ChainForest,
    ) -> Result<Option<String>, TrailError> {
        self.end_line(forest)?;
        let file = std::mem::take(self);
        self.has_main_line = file.has_main_line;
        if file.events == 0 {
            return Err(TrailError::NoRecords);
        }
        Ok((file.skipped > 0).then(|| {
            format!(
                "lines without a whole event were skipped: {}, the last at line {}",
                file.skipped, file.last_skipped
            )
        }))
    }

    /// Whether any file so far has an event of the main line.
    pub(super) fn has_main_line(&self) -> bool {
        self.has_main_line
    }
}
