//! `audit retention`: shows or changes the retention period and the legal holds.

use domain::access::approval::Act;
use domain::audit::retention::{Change, RetentionSettings};
use evidence::counted;
use proto::audit::v1::approve_retention_request::Change as WireChange;
use proto::audit::v1::{self as wire, GetRetentionResponse};

use super::args::Retention;
use crate::commands::{approved, would};
use crate::exit::{Exit, Failure};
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
        let placed = node.submit(message, &flags.change).await;
        placed.map_err(|failure| {
            if failure.exit != Exit::Already {
                return failure;
            }
            failure.next(
                "tidemark audit retention lists the holds; another matter needs another --reason",
            )
        })?;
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
        let hold = hold_to_lift(&current, flags.matter)?;
        if let Some(listed) = current.holds.iter().find(|one| one.sequence == hold) {
            let others = counted(current.holds.len() as u64 - 1, "other hold");
            output.note(&format!(
                "lifting {}; that leaves {others}",
                describe(listed)
            ));
        }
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
    if flags.change.dry_run {
        return would(output, what);
    }
    let count = (response.approval_count, response.needed_count);
    approved(output, what, &act, count)
}

/// The number of the hold that `--lift-hold` means. It never guesses among several matters.
fn hold_to_lift(current: &GetRetentionResponse, matter: Option<u64>) -> Result<u64, Failure> {
    let mut numbers = current.holds.iter().map(|hold| hold.sequence);
    match matter {
        Some(number) if numbers.any(|held| held == number) => Ok(number),
        Some(number) => {
            let what = format!("there is no legal hold {number}; nothing was changed");
            Err(Failure::new(Exit::Already, what).next("tidemark audit retention lists the holds"))
        }
        None if current.holds.len() > 1 => {
            let holds: Vec<String> = current.holds.iter().map(describe).collect();
            let what = format!("there are several legal holds: {}", holds.join("; "));
            Err(Failure::usage(what).next("name the one to lift with --matter NUMBER"))
        }
        None => Ok(numbers.next().unwrap_or_default()),
    }
}

fn describe(hold: &wire::LegalHold) -> String {
    let by = match hold.operator.as_str() {
        "" => "the cluster",
        operator => operator,
    };
    format!("{}, by {by}: {}", hold.sequence, hold.matter)
}

fn show(current: &GetRetentionResponse, output: Output) -> Result<(), Failure> {
    let settings = current.settings.unwrap_or_default();
    let obstacle = Some(&current.obstacle).filter(|why| !why.is_empty());
    let holds = current.holds.iter().map(|hold| {
        let by = Some(&hold.operator).filter(|id| !id.is_empty());
        serde_json::json!({ "matter": hold.sequence, "by": by, "reason": hold.matter })
    });
    let holds: Vec<serde_json::Value> = holds.collect();
    let document = serde_json::json!({
        "days": settings.days, "backups": settings.backup_count,
        "legal_hold": current.hold_sequence.is_some(), "first": current.first_sequence,
        "due": current.due_count, "oldest_backup": current.backup_sequence, "obstacle": obstacle,
        "holds": holds,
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
        let mut lines = vec![
            format!("period        {period}"),
            format!(
                "backups       the newest {}{}",
                settings.backup_count,
                needed.unwrap_or_default()
            ),
            format!("first record  {}", current.first_sequence),
            format!("next archive  {next}"),
        ];
        let holds = current.holds.iter();
        lines.extend(holds.map(|hold| format!("legal hold    {}", describe(hold))));
        lines.join("\n")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lift_hold_needs_a_number_only_among_several_matters() {
        let lifted = |listed: &[u64], matter: Option<u64>| {
            let holds = listed.iter().map(|sequence| wire::LegalHold {
                sequence: *sequence,
                ..Default::default()
            });
            let current = GetRetentionResponse {
                holds: holds.collect(),
                ..Default::default()
            };
            hold_to_lift(&current, matter).map_err(|failure| failure.exit)
        };
        assert_eq!(lifted(&[7], None), Ok(7));
        assert_eq!(lifted(&[7, 9], None), Err(Exit::Usage));
        assert_eq!(lifted(&[7, 9], Some(9)), Ok(9));
        assert_eq!(lifted(&[7, 9], Some(8)), Err(Exit::Already));
    }
}
