//! The payload of a log record: a batch number, followed by entries and changes.
//!
//! ```text
//! payload = batch:u64 item*
//! item    = kind:u8 length:u32 body
//! body    = index:u64 encoded-entry    (kind 1)
//!         | MessagePack of `Change`    (kind 2)
//! ```
//!
//! Integers are little-endian. Entries stay contiguous bytes, so they can be read back one by one.

use domain::LogId;
use domain::primitives::encoding;
use serde::{Deserialize, Serialize};

use crate::storage::frame::{self, NewerVersion, Unreadable};
use crate::storage::store::pin::Pin;
use crate::storage::store::record::{Encoded, StoredVote};

const ENTRY: u8 = 1;
const CHANGE: u8 = 2;

/// A write other than an entry.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) enum Change {
    Vote(StoredVote),
    Committed(LogId),
    /// Removes the entries up to this one, except those that are kept to rebuild a genesis.
    Purged(LogId),
    /// Removes the entries from this index on.
    Truncated {
        from: u64,
    },
    Pinned(Pin),
    Unpinned(LogId),
    /// The first change in every segment. `end` is the offset at which the previous segment's
    /// records end.
    Follows {
        end: u64,
    },
    /// Records that another line had fsynced this batch. If recovery does not find the batch in
    /// that line's log, the log is damaged.
    Synced {
        line: String,
        batch: u64,
    },
}

/// An entry or a change that is to be written.
#[derive(Debug)]
pub(crate) enum Item {
    Entry(Encoded),
    Change(Change),
}

impl Item {
    /// The size of an entry. Changes are too small to count.
    pub(crate) fn bytes(&self) -> usize {
        match self {
            Self::Entry((_, bytes)) => bytes.len(),
            Self::Change(_) => 0,
        }
    }
}

/// An item in a payload.
pub(super) enum ParsedItem<'a> {
    Entry {
        index: u64,
        /// Where `bytes` starts in the payload.
        offset: usize,
        bytes: &'a [u8],
    },
    Change(Change),
}

pub(super) fn encode(batch: u64, items: &[Item]) -> Vec<u8> {
    let size: usize = items.iter().map(|item| item.bytes() + 64).sum();
    let mut payload = Vec::with_capacity(size + 8);
    payload.extend_from_slice(&batch.to_le_bytes());
    let mut push = |kind: u8, head: &[u8], body: &[u8]| {
        // This cannot overflow in a stored record: `frame::write` rejects far smaller payloads.
        let length = u32::try_from(head.len() + body.len()).unwrap_or(u32::MAX);
        payload.push(kind);
        payload.extend_from_slice(&length.to_le_bytes());
        payload.extend_from_slice(head);
        payload.extend_from_slice(body);
    };
    for item in items {
        match item {
            Item::Entry((index, bytes)) => push(ENTRY, &index.to_le_bytes(), bytes),
            Item::Change(change) => push(CHANGE, &[], &encoding::encode(change)),
        }
    }
    payload
}

/// Parses a payload whose checksum is valid, so anything unknown comes from a newer version.
pub(super) fn parse(payload: &[u8]) -> Result<(u64, Vec<ParsedItem<'_>>), Unreadable> {
    let unknown = || {
        Unreadable::from(NewerVersion(
            "a log record with an unknown layout".to_owned(),
        ))
    };
    let (batch, mut rest) = payload.split_first_chunk().ok_or_else(unknown)?;
    let mut items = Vec::new();
    while let Some((kind, after)) = rest.split_first() {
        let (length, after) = after.split_first_chunk().ok_or_else(unknown)?;
        let length = usize::try_from(u32::from_le_bytes(*length)).map_err(|_| unknown())?;
        let (body, after) = after.split_at_checked(length).ok_or_else(unknown)?;
        rest = after;
        items.push(match *kind {
            ENTRY => {
                let (index, bytes) = body.split_first_chunk().ok_or_else(unknown)?;
                ParsedItem::Entry {
                    index: u64::from_le_bytes(*index),
                    offset: payload.len() - rest.len() - bytes.len(),
                    bytes,
                }
            }
            CHANGE => ParsedItem::Change(frame::decode(body)?),
            _ => return Err(unknown()),
        });
    }
    Ok((u64::from_le_bytes(*batch), items))
}
