//! Decodes the fields of peer requests, and maps errors to gRPC statuses.

use std::fmt::Display;

use domain::primitives::encoding;
use domain::topology::promotion::FreezeId;
use openraft::errors::Fatal;
use serde::de::DeserializeOwned;
use tonic::Status;

use crate::replication::line::Error;
use crate::replication::transport::messages::{self, RaftMessage};
use crate::storage::raft::TypeConfig;

/// Maps a stopped Raft engine to `UNAVAILABLE`, so that the caller backs off and retries.
pub(super) fn stopped(fatal: Fatal<TypeConfig>) -> Status {
    Status::unavailable(Error::from(fatal).to_string())
}

pub(super) fn decoded<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, Status> {
    encoding::decode(bytes).map_err(|error| Status::invalid_argument(error.to_string()))
}

pub(super) fn raft_message<T: RaftMessage>(bytes: &[u8]) -> Result<T, Status> {
    messages::decode(bytes).map_err(Status::invalid_argument)
}

pub(super) fn freeze_id(bytes: &[u8]) -> Result<FreezeId, Status> {
    let bytes = <[u8; 16]>::try_from(bytes);
    bytes
        .map(FreezeId)
        .map_err(|_| Status::invalid_argument("a freeze id must have 16 bytes"))
}

pub(super) fn precondition_failed(error: impl Display) -> Status {
    Status::failed_precondition(error.to_string())
}

/// Makes peers treat a node with a hung disk as down, and gives them the cause.
pub(super) fn check_disk(is_hung: bool) -> Result<(), Status> {
    match is_hung {
        true => Err(Status::failed_precondition(proto::health::DISK_HUNG)),
        false => Ok(()),
    }
}
