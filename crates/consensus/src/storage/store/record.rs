//! The stored form of log entries and votes: MessagePack with our own field names, so that it does
//! not depend on openraft's types.

use std::io;
use std::sync::Arc;

use domain::primitives::encoding;
use domain::{Envelope, LogId};
use openraft::EntryPayload;
use serde::{Deserialize, Serialize};

use crate::storage::frame::{self, Unreadable};
use crate::storage::raft::{self, Entry, Members, Membership, Proposed, Vote};

/// The maximum size of an encoded log entry. Proposers check it before they propose.
pub const ENTRY_BYTES_MAX: usize = 8 << 20;

/// A log entry as it is stored and exported.
#[derive(Serialize)]
struct StoredRef<'a> {
    id: LogId,
    body: BodyRef<'a>,
}

#[derive(Serialize)]
enum BodyRef<'a> {
    Blank,
    Envelope(&'a Envelope),
    Members(Members),
}

#[derive(Deserialize)]
struct Stored {
    id: LogId,
    body: Body,
}

#[derive(Deserialize)]
enum Body {
    Blank,
    Envelope(Arc<Envelope>),
    Members(Members),
}

pub(crate) fn encode_entry(entry: &Entry) -> io::Result<Vec<u8>> {
    let body = match &entry.payload {
        EntryPayload::Blank => BodyRef::Blank,
        EntryPayload::Normal(Proposed(envelope)) => BodyRef::Envelope(envelope),
        EntryPayload::Membership(membership) => BodyRef::Members(Members::from(membership)),
    };
    let id = raft::log_id(&entry.log_id);
    let bytes = encoding::encode_compact(&StoredRef { id, body });
    if bytes.is_empty() || bytes.len() > ENTRY_BYTES_MAX {
        return Err(io::Error::new(
            io::ErrorKind::InvalidInput,
            format!(
                "entry {id} of {} bytes cannot be stored: at most {ENTRY_BYTES_MAX}",
                bytes.len()
            ),
        ));
    }
    Ok(bytes)
}

/// Decodes an entry whose checksum has been verified.
pub(crate) fn decode_entry(bytes: &[u8]) -> Result<Entry, Unreadable> {
    let stored: Stored = frame::decode(bytes)?;
    let payload = match stored.body {
        Body::Blank => EntryPayload::Blank,
        Body::Envelope(envelope) => EntryPayload::Normal(Proposed(envelope)),
        Body::Members(members) => {
            let membership = Membership::try_from(members).map_err(Unreadable::Damaged)?;
            EntryPayload::Membership(membership)
        }
    };
    Ok(Entry {
        log_id: raft::raft_log_id(stored.id),
        payload,
    })
}

/// An encoded entry, with its index.
pub(crate) type Encoded = (u64, Vec<u8>);

/// A vote as it is stored.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) struct StoredVote {
    term: u64,
    node: u64,
    committed: bool,
}

impl From<&Vote> for StoredVote {
    fn from(vote: &Vote) -> Self {
        Self {
            term: vote.leader_id.term,
            node: vote.leader_id.node_id,
            committed: vote.committed,
        }
    }
}

impl From<StoredVote> for Vote {
    fn from(stored: StoredVote) -> Self {
        Self {
            leader_id: openraft::impls::leader_id_adv::LeaderId {
                term: stored.term,
                node_id: stored.node,
            },
            committed: stored.committed,
        }
    }
}
