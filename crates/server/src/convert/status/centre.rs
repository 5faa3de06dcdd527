//! Builds the gRPC errors that concern the two data centres.

use domain::{CentreName, UnixMs};
use proto::ErrorReason;

use super::RETRY_SOON;
use super::spec::ErrorSpec;

/// Builds the error for a call that arrives while the centres change roles. The message does not
/// name the cause, which may be a switchover or a promotion.
pub(super) fn switching(to: &CentreName) -> ErrorSpec {
    ErrorSpec::retry(
        ErrorReason::CentreChanging,
        RETRY_SOON,
        "the data centres are changing roles; nothing was changed. Try again shortly",
    )
    .with("to", to)
}

pub(super) fn absent() -> ErrorSpec {
    ErrorSpec::new(
        ErrorReason::NoSuchCentre,
        "the centre does not exist or has no nodes; `tidemark status` lists the centres",
    )
    .about("centre")
}

pub(super) fn empty(centre: &CentreName) -> ErrorSpec {
    ErrorSpec::precondition(
        ErrorReason::CentreWithoutNodes,
        format!(
            "{centre} has no nodes to serve the session; nothing was changed. Move the session \
             with `tidemark calendar move`"
        ),
    )
    .about("session")
    .with("centre", centre)
}

pub(super) fn degraded(since: UnixMs) -> ErrorSpec {
    ErrorSpec::precondition(
        ErrorReason::Degraded,
        format!(
            "replication to the secondary has been degraded since {since}, so it lacks recent \
             writes; nothing was changed. Bring its nodes back first"
        ),
    )
    .with("since", since)
}
