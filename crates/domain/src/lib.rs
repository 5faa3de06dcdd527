//! What the service knows and how it may change.
//!
//! `apply` is arithmetic on settled facts: it reads no clock and no randomness, does no I/O and
//! cannot fail. Deliberately absent: secrets (they come sealed), sockets, threads, hash maps,
//! floats.

pub mod access;
pub mod apply;
pub mod audit;
pub mod auth;
pub mod directory;
pub mod line;
pub mod primitives;
pub mod schedule;
pub mod state;
pub mod topology;

pub use apply::envelope::{Actor, Command, Envelope};
pub use apply::outcome::{Answer, Outcome, Rejection};
pub use apply::{Applied, apply};
pub use auth::factor::Sealed;
pub use line::{Carry, LineId, LineRef, LogId};
pub use primitives::digest::Digest;
pub use primitives::id::{
    AccountId, BackEndId, CardNumber, CentreName, ChangeRequestId, ClusterId, FrontEndId, LoginId,
    NodeId, OperatorId, ParticipantId, ProcedureId, RequestId, ScriptId, SessionId,
};
pub use primitives::time::UnixMs;
pub use state::{Digests, Row, State};
