//! `RetentionService`: the retention period and the legal holds.

use domain::audit::retention::{self, Change, Command, PruneLimits, Retention, RetentionSettings};
use domain::topology::cluster;
use proto::audit::v1 as wire;
use proto::audit::v1::approve_retention_request::Change as WireChange;

use super::archive;
use crate::convert::status::{Field, Refusal};
use crate::edge::approvals::{self, approval_request};
use crate::edge::request::RpcCall;
use crate::edge::{Edge, WriteMode};
use crate::rpc::service;

service! {
    unary: [get, approve, place_hold],
    download: [archive::export],
    upload: [archive::prune, super::export::archives::load],
}

pub(super) fn line_command(command: Command) -> domain::Command {
    domain::Command::Cluster(cluster::Command::Retention(command))
}

async fn get(
    edge: &Edge,
    call: RpcCall<wire::GetRetentionRequest>,
) -> Result<wire::GetRetentionResponse, Refusal> {
    let state = edge.router().view_main(&call).await.state;
    let (current, floor) = (
        Retention::from_state(&state),
        retention::floor_sequence(&state),
    );
    let (due, obstacle) = match PruneLimits::from_state(&state) {
        Ok(limits) => (archive::due(edge, limits).await?, String::new()),
        Err(obstacle) => (floor..floor, obstacle),
    };
    let holds = current.holds().map(|hold| wire::LegalHold {
        sequence: hold.sequence,
        operator: hold
            .by
            .as_ref()
            .map(ToString::to_string)
            .unwrap_or_default(),
        matter: hold.reason.clone(),
    });
    Ok(wire::GetRetentionResponse {
        settings: Some(wire::RetentionSettings {
            days: current.settings.days,
            backup_count: current.settings.backups,
        }),
        hold_sequence: current.hold.as_ref().map(|hold| hold.sequence),
        automatic_hold: current.hold.as_ref().is_some_and(|hold| hold.by.is_none()),
        first_sequence: due.start,
        due_count: due.end - due.start,
        obstacle,
        backup_sequence: current.oldest_backup(),
        holds: holds.collect(),
    })
}

async fn approve(
    edge: &Edge,
    call: RpcCall<wire::ApproveRetentionRequest>,
) -> Result<wire::ApproveRetentionResponse, Refusal> {
    let request = approval_request(edge, &call)?;
    let change = match call.body.change {
        Some(WireChange::Settings(new)) => Change::Set(RetentionSettings {
            days: new.days,
            backups: new.backup_count,
        }),
        Some(WireChange::LiftHold(sequence)) => Change::LiftHold(sequence),
        None => return Err(Refusal::malformed(Field::Required("change"), "set")),
    };
    let command = line_command(Command::Approve(change, call.reason(&call.body.reason)?));
    let (approval_count, needed_count) = approvals::approve(edge, &call, request, command).await?;
    Ok(wire::ApproveRetentionResponse {
        approval_count,
        needed_count,
    })
}

async fn place_hold(
    edge: &Edge,
    call: RpcCall<wire::PlaceLegalHoldRequest>,
) -> Result<wire::PlaceLegalHoldResponse, Refusal> {
    let key = call.key(&call.body.request_id, edge.keyring())?;
    let command = line_command(Command::Hold(call.reason(&call.body.reason)?));
    let line = edge.router().line(&call)?;
    let request = (Some(key), WriteMode::from_flag(call.body.validate_only));
    edge.propose_or_validate(&call, &line, request, command)
        .await?;
    Ok(wire::PlaceLegalHoldResponse {})
}
