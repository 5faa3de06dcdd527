//! `audit retention`: shows or changes the retention period and the legal hold.

use domain::access::approval::Act;
use domain::audit::retention::{Change, RetentionSettings};
use evidence::counted;
use proto::audit::v1::approve_retention_request::Change as WireChange;
use proto::audit::v1::{self as wire, GetRetentionResponse};

use super::args::Retention;
use crate::commands::{approved, would};
use crate::exit::Failure;
use crate::operator::{Operator, read_response};
use crate::render::Output;

pub(super) async fn read(node: &Operator) -> Result<GetRetentionResponse, Failure> {
    let request = node.request(wire::GetRetentionRequest {}, None);
    read_response(node.retention().get_retention(request).await)
}

pub(super) async fn run(flags: &Retention, output: Output) -> Result<(), Failure> {
    let node = Operator::connect(&flags.connection).await?;
    if flags.hold {
        let message = wire::PlaceLegalHoldRequest {
            reason: flags.change.required_reason()?,
            ..Default::default()
        };
        node.submit(message, &flags.change).await?;
        return match flags.change.dry_run {
            true => would(output, "place a legal hold"),
            false => output.data(&serde_json::json!({ "legal_hold": true }), || {
                "legal hold placed: no audit record is deleted until two operators lift it"
                    .to_owned()
            }),
        };
    }
    let current = read(&node).await?;
    let (what, signed, sent) = if flags.lift_hold {
        let hold = current.hold_sequence.unwrap_or_default();
        (
            "lift the legal hold",
            Change::LiftHold(hold),
            WireChange::LiftHold(hold),
        )
    } else if flags.unlimited || flags.days.or(flags.backups).is_some() {
        let old = current.settings.unwrap_or_default();
        let days = flags.days.or(old.days).filter(|_| !flags.unlimited);
        let backups = flags.backups.unwrap_or(old.backup_count);
        let sent = WireChange::Settings(wire::RetentionSettings {
            days,
            backup_count: backups,
        });
        (
            "set the retention",
            Change::Set(RetentionSettings { days, backups }),
            sent,
        )
    } else {
        return show(&current, output);
    };
    let message = wire::ApproveRetentionRequest {
        reason: flags.change.required_reason()?,
        change: Some(sent),
        ..Default::default()
    };
    let (act, seen) = (Act::Retention(signed), node.seen().await?);
    let response = node
        .approve(message, (&act, &seen), &flags.change, output)
        .await?;
    match flags.change.dry_run {
        true => would(output, what),
        false => approved(output, what, response.approval_count, response.needed_count),
    }
}

fn show(current: &GetRetentionResponse, output: Output) -> Result<(), Failure> {
    let settings = current.settings.unwrap_or_default();
    let obstacle = Some(&current.obstacle).filter(|why| !why.is_empty());
    let document = serde_json::json!({
        "days": settings.days, "backups": settings.backup_count,
        "legal_hold": current.hold_sequence.is_some(), "first": current.first_sequence,
        "due": current.due_count, "oldest_backup": current.backup_sequence, "obstacle": obstacle,
    });
    output.data(&document, || {
        let period = settings
            .days
            .map_or_else(|| "unlimited".to_owned(), |days| format!("{days} days"));
        let needed = current
            .backup_sequence
            .map(|first| format!(", which need the records from {first} on"));
        let next = obstacle.map_or_else(
            || counted(current.due_count, "record"),
            |why| format!("none: {why}"),
        );
        [
            format!("period        {period}"),
            format!(
                "backups       the newest {}{}",
                settings.backup_count,
                needed.unwrap_or_default()
            ),
            format!("first record  {}", current.first_sequence),
            format!("next archive  {next}"),
        ]
        .join("\n")
    })
}
