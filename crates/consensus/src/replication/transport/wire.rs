//! Converts between domain types and peer protocol messages.

use std::time::Duration;

use domain::{ClusterId, Digest, LineId, LineRef, LogId, SessionId};
use proto::peer::v1 as peer;
use tokio::time::Instant;
use tonic::Status;

use crate::replication::line::DEFAULT_TIMEOUT;

/// A required field of a peer's message is missing or invalid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("the message has no valid {field}")]
pub struct Malformed {
    field: &'static str,
}

impl From<Malformed> for Status {
    fn from(malformed: Malformed) -> Self {
        Self::invalid_argument(malformed.to_string())
    }
}

/// Encodes a line reference.
#[must_use]
pub fn line_ref(line: &LineRef) -> peer::LineRef {
    let id = match &line.line {
        LineId::Main => peer::line_ref::Line::Main(peer::MainLine::default()),
        LineId::Branch { session, genesis } => peer::line_ref::Line::Branch(peer::BranchLine {
            session: session.as_str().to_owned(),
            genesis: genesis.0.to_vec().into(),
        }),
    };
    peer::LineRef {
        cluster: line.cluster.0.to_vec().into(),
        line: Some(id),
        epoch: line.epoch,
        node: 0,
    }
}

/// Encodes a line reference. For a main line, `beginning` identifies the promotion that started it.
#[must_use]
pub fn line_ref_with_digest(line: &LineRef, beginning: Option<Digest>) -> peer::LineRef {
    let mut named = line_ref(line);
    if let (Some(peer::line_ref::Line::Main(main)), Some(beginning)) = (&mut named.line, beginning)
    {
        main.beginning = beginning.0.to_vec().into();
    }
    named
}

/// The digest that identifies the promotion that started this main line, if the reference has one.
#[must_use]
pub fn beginning(line: &peer::LineRef) -> Option<Digest> {
    match &line.line {
        Some(peer::line_ref::Line::Main(main)) => read_digest(&main.beginning).ok(),
        Some(peer::line_ref::Line::Branch(_)) | None => None,
    }
}

/// Decodes a line reference.
///
/// # Errors
/// `Malformed` when the reference is absent, or one of its fields is invalid.
pub fn read_line_ref(line: Option<peer::LineRef>) -> Result<LineRef, Malformed> {
    let malformed = |field| Malformed { field };
    let line = line.ok_or(malformed("line"))?;
    let id = match line.line.ok_or(malformed("line id"))? {
        peer::line_ref::Line::Main(peer::MainLine { beginning: _ }) => LineId::Main,
        peer::line_ref::Line::Branch(branch) => LineId::Branch {
            session: SessionId::parse(&branch.session).map_err(|_| malformed("session"))?,
            genesis: read_digest(&branch.genesis)?,
        },
    };
    Ok(LineRef {
        cluster: read_cluster(&line.cluster)?,
        line: id,
        epoch: line.epoch,
    })
}

/// Decodes a cluster id.
///
/// # Errors
/// `Malformed` when it is not 16 bytes.
pub fn read_cluster(bytes: &[u8]) -> Result<ClusterId, Malformed> {
    let bytes = <[u8; 16]>::try_from(bytes).map_err(|_| Malformed { field: "cluster" })?;
    Ok(ClusterId(bytes))
}

/// Decodes a digest.
///
/// # Errors
/// `Malformed` when it is not 32 bytes.
pub fn read_digest(bytes: &[u8]) -> Result<Digest, Malformed> {
    let bytes = <[u8; 32]>::try_from(bytes).map_err(|_| Malformed { field: "digest" })?;
    Ok(Digest(bytes))
}

/// Encodes a log id.
#[must_use]
pub fn log_id(log_id: LogId) -> peer::LogId {
    peer::LogId {
        term: log_id.term,
        node: log_id.node,
        index: log_id.index,
    }
}

/// Decodes a log id.
#[must_use]
pub fn read_log_id(log_id: peer::LogId) -> LogId {
    LogId {
        term: log_id.term,
        node: log_id.node,
        index: log_id.index,
    }
}

/// Converts a peer's remaining wait time to a local deadline, capped at the default timeout.
pub(crate) fn deadline(millis: u32) -> Instant {
    Instant::now() + Duration::from_millis(millis.into()).min(DEFAULT_TIMEOUT)
}

/// The milliseconds left until a deadline, for a request to a peer.
#[must_use]
pub fn millis_until(deadline: Instant) -> u32 {
    let left = deadline.saturating_duration_since(Instant::now());
    u32::try_from(left.as_millis()).unwrap_or(u32::MAX)
}

pub(crate) fn audit_head(head: domain::audit::Head) -> peer::AuditHead {
    peer::AuditHead {
        sequence: head.sequence,
        hash: head.hash.0.to_vec().into(),
    }
}
