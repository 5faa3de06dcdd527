//! A proposal, and the result of one attempt to execute it.

use std::net::IpAddr;

use domain::apply::request;
use domain::{Actor, Command, LogId, NodeId, Outcome};

use crate::replication::line::Error;

/// A command to execute, with its actor and request id.
#[derive(Debug, Clone)]
pub struct Proposal {
    /// The actor on whose behalf the command runs.
    pub actor: Actor,
    /// The caller's request id, which makes a retry idempotent.
    pub request: Option<request::Key>,
    /// The command to execute.
    pub command: Command,
    /// The person's IP address, for the audit trail.
    pub address: Option<IpAddr>,
}

impl Proposal {
    /// A command that a node proposes on its own behalf.
    #[must_use]
    pub fn by_node(node: NodeId, command: Command) -> Self {
        Self {
            actor: Actor::Node(node),
            request: None,
            command,
            address: None,
        }
    }
}

/// The result of one attempt to execute a proposal.
#[derive(Debug)]
pub(crate) enum Attempt {
    /// The command was executed at this log id.
    Done(LogId, Outcome),
    /// The command was not executed, and is worth retrying.
    Retry,
    /// The command may have been executed, or may still be.
    Unclear,
    /// The command was not executed, and is not worth retrying.
    Refused(Error),
}

impl Attempt {
    /// Converts this attempt into a final result, for a caller that does not retry.
    pub(crate) fn into_result(self) -> Result<(LogId, Outcome), Error> {
        match self {
            Self::Done(at, outcome) => Ok((at, outcome)),
            Self::Retry => Err(Error::NoLeader),
            Self::Unclear => Err(Error::OutcomeUnknown),
            Self::Refused(error) => Err(error),
        }
    }
}
