//! The types and traits that describe an RPC.

use std::pin::Pin;

use prost::bytes::Bytes;
use tonic::transport::Channel;
use tonic::{Request, Response, Status};

use crate::approval::v1::Approval;

/// A channel with its size limits and compression.
pub type Connection = tonic::client::Grpc<Channel>;

/// A call in progress.
pub type Pending<T> = Pin<Box<dyn Future<Output = Result<Response<T>, Status>> + Send>>;

/// An RPC's name and options. `options.proto` explains them.
#[derive(Debug, PartialEq, Eq)]
pub struct Method {
    /// `/package.Service/Method`, as in the request's path.
    pub path: &'static str,
    /// `package.Service`.
    pub service: &'static str,
    /// The line that it uses.
    pub line: Target,
    /// It can change the line's state.
    pub writes: bool,
    /// It carries an operator's signed approval.
    pub approval: bool,
    /// It is not sent again after an unknown outcome.
    pub at_most_once: bool,
    /// A script may call it although it writes.
    pub scripts: bool,
    /// A caller that is registered for drills may call it.
    pub drill_callers: bool,
    /// An operator may choose its line.
    pub either_line: bool,
    /// It goes to the open branch while the main line has no leader.
    pub branch_fallback: bool,
}

/// The line that a method is routed to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Target {
    /// The line that currently serves logins.
    Serving,
    /// The main line.
    Main,
    /// The method uses no line.
    None,
}

/// A request or response whose encoding is compiled once, in this crate.
pub trait Wire: Sized + Send + Sync + 'static {
    /// Encodes the message.
    fn to_wire(&self) -> Vec<u8>;

    /// Decodes a message.
    ///
    /// # Errors
    /// `INTERNAL`, which is gRPC's code for a malformed message.
    fn from_wire(bytes: Bytes) -> Result<Self, Status>;
}

/// A request message, which identifies its RPC.
pub trait Rpc: Wire + Clone {
    /// The response message.
    type Item: Wire;
    /// The client's result: one `Item`, or a stream of them.
    type Response: Send + 'static;

    /// The RPC's name and options.
    const METHOD: &'static Method;

    /// Makes one attempt at the call.
    fn send(connection: Connection, request: Request<Self>) -> Pending<Self::Response>;

    /// The `request_id` field, if the message has it.
    fn request_id_mut(&mut self) -> Option<&mut String> {
        None
    }

    /// The `client_address` field, if the message has it.
    fn client_address_mut(&mut self) -> Option<&mut String> {
        None
    }

    /// The `validate_only` or `dry_run` field, if the message has one.
    fn dry_run_mut(&mut self) -> Option<&mut bool> {
        None
    }
}

/// The request of an RPC with the `approval` option.
pub trait ApprovedRpc: Rpc {
    /// The operator's approval, which a dry run may omit.
    fn approval(&self) -> Option<&Approval>;

    /// Replaces the approval.
    fn set_approval(&mut self, approval: Option<Approval>);
}
