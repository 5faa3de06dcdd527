//! `CentreService`: moves the primary role between centres, by switchover or by promotion, and
//! changes the witness.

use domain::CentreName;
use domain::topology::centre::Command;
use proto::operator::v1 as operator;
use proto::operator::v1::Verdict;
use tokio::time::{Duration, Instant};

use super::cluster::checks;
use crate::convert;
use crate::convert::status::{Field, Refusal};
use crate::edge::Edge;
use crate::edge::request::RpcCall;
use crate::rpc::service;

pub(super) mod fence;
mod message;
pub(crate) mod promote;
mod witness;

/// How long a call waits for the secondary to catch up and for the voters to change.
const SWITCH_MAX: Duration = Duration::from_secs(20);

service! {
    unary: [
        check,
        switch,
        promote::assess,
        promote::promote,
        promote::release,
        witness::change,
    ],
}

pub(super) fn read_centre(text: &str) -> Result<CentreName, Refusal> {
    CentreName::parse(text)
        .map_err(|_| Refusal::malformed(Field::Other("centre"), "the name of a centre"))
}

async fn check(
    edge: &Edge,
    call: RpcCall<operator::CheckSwitchoverRequest>,
) -> Result<operator::CheckSwitchoverResponse, Refusal> {
    let to = read_centre(&call.body.centre)?;
    let (_, state) = edge.router().read_latest(&call).await?;
    Ok(operator::CheckSwitchoverResponse {
        checks: checks::before_switchover(edge, &state, &to).await,
        primary: convert::text_or_empty(state.primary().map(|primary| &primary.name)),
    })
}

async fn switch(
    edge: &Edge,
    call: RpcCall<operator::SwitchoverRequest>,
) -> Result<operator::SwitchoverResponse, Refusal> {
    let began = Instant::now();
    let body = &call.body;
    let key = call.key(&body.request_id, edge.keyring())?;
    let to = read_centre(&body.centre)?;
    let reason = call.reason(&body.reason)?;
    let (line, state) = edge.router().read_latest(&call).await?;
    // Run the checks only if the switchover can still start. A retry finds it started or done, so
    // it skips them and gets the first call's recorded result.
    if domain::topology::centre::may_switch(&state, &to).is_ok() {
        let failed = checks::before_switchover(edge, &state, &to)
            .await
            .into_iter()
            .find(|check| check.verdict() == Verdict::Error);
        if let Some(failed) = failed {
            return Err(Refusal::CheckFailed {
                check: failed.check,
                text: failed.text,
            });
        }
    }
    let start = Command::SwitchStart {
        to: to.clone(),
        reason,
    };
    let applied_command = edge
        .propose(&call, &line, Some(key), domain::Command::Centre(start))
        .await?;
    let deadline = began + SWITCH_MAX;
    let mut applied = line.applied();
    loop {
        let state = line.state();
        let centres = state.centres();
        match centres {
            Some(centres) if centres.switch.is_some() => {}
            Some(centres) if centres.primary.name == to => break,
            Some(_) | None => return Err(Refusal::SwitchoverCancelled { to }),
        }
        let moved = tokio::time::timeout_at(deadline, applied.changed()).await;
        if !matches!(moved, Ok(Ok(()))) {
            return Err(Refusal::OutcomeUnknown {
                request_id: body.request_id.clone(),
            });
        }
    }
    Ok(operator::SwitchoverResponse {
        primary: to.to_string(),
        start_log_id: Some(convert::log_id(applied_command.at)),
        duration: prost_types::Duration::try_from(began.elapsed()).ok(),
    })
}
