//! `participant suspend`, `resume` and `delete`. Suspending needs one operator; the others need two
//! (S34).

use domain::access::approval::Act;
use domain::directory::participant::{self, ParticipantChange};
use proto::admin::v1::{
    DeleteParticipantRequest, Participant, ResumeParticipantRequest, SuspendParticipantRequest,
};
use proto::operator::v1::SuspendParticipantOnMainLineRequest;

use super::firm::{fetch, name};
use super::state;
use crate::commands::directory::participant::firm_args::{Delete, ParticipantFlags, Suspend};
use crate::commands::directory::warning;
use crate::commands::{approved, both_lines, confirmed};
use crate::exit::Failure;
use crate::operator::Operator;
use crate::render::Output;

/// The participant, shown on stderr before anything is done to it.
async fn before(
    node: &Operator,
    flags: &ParticipantFlags,
    output: Output,
) -> Result<Participant, Failure> {
    let found = fetch(node, &flags.participant).await?.unwrap_or_default();
    let now = state(found.state());
    output.note(&format!("{}, {}, {now}", found.name, found.title));
    Ok(found)
}

fn dry(flags: &ParticipantFlags, act: &str, output: Output) -> Result<(), Failure> {
    output.note("dry run: nothing was changed");
    let name = name(&flags.participant);
    let document = serde_json::json!({ "dry_run": true, "act": act, "participant": name });
    output.data(&document, || format!("would {act} {name}"))
}

pub(super) async fn suspend(flags: &Suspend, output: Output) -> Result<(), Failure> {
    let target = &flags.of;
    let reason = target.change.required_reason()?;
    let name = name(&target.participant);
    let dry_run = target.change.dry_run;
    let message = SuspendParticipantRequest {
        name: name.clone(),
        reason: reason.clone(),
        ..Default::default()
    };
    if flags.lines.both_lines {
        let message = &message;
        let remove = |node: Operator| async move {
            node.submit(message.clone(), &target.change).await.map(drop)
        };
        let act = format!("suspend {name}");
        return both_lines::run((&target.connection, &target.change), &act, output, remove).await;
    }
    let notice = if flags.main_line {
        let node = Operator::connect(&target.connection).await?;
        let message = SuspendParticipantOnMainLineRequest {
            name: name.clone(),
            reason,
            ..Default::default()
        };
        node.submit(message, &target.change).await?.notice
    } else {
        let node = Operator::serving(&target.connection).await?;
        node.submit(message, &target.change).await?.notice
    };
    if dry_run {
        return dry(target, "suspend", output);
    }
    let document = serde_json::json!({
        "act": "suspended", "participant": name, "main_line": flags.main_line, "notice": notice,
    });
    output.data(&document, || {
        format!("suspended {name}\n{}", warning(&notice))
    })
}

/// The operation to sign, bound to the version of the participant that was shown.
fn act(
    flags: &ParticipantFlags,
    found: &Participant,
    wanted: ParticipantChange,
) -> Result<participant::Act, Failure> {
    let usage = |wrong: domain::primitives::id::Malformed| Failure::usage(wrong.to_string());
    Ok(participant::Act {
        participant: flags.participant.parse().map_err(usage)?,
        wanted,
        seen: found.etag.parse().ok(),
    })
}

pub(super) async fn resume(flags: &ParticipantFlags, output: Output) -> Result<(), Failure> {
    let reason = flags.change.required_reason()?;
    let node = Operator::connect(&flags.connection).await?;
    let found = before(&node, flags, output).await?;
    let act = Act::Participant(act(flags, &found, ParticipantChange::Resume)?);
    let seen = node.seen().await?;
    let dry_run = flags.change.dry_run;
    let message = ResumeParticipantRequest {
        name: found.name.clone(),
        etag: found.etag,
        reason,
        ..Default::default()
    };
    let answer = node
        .approve(message, (&act, &seen), &flags.change, output)
        .await?;
    if dry_run {
        return dry(flags, "resume", output);
    }
    let what = format!("resume {}", found.name);
    let count = (answer.approval_count, answer.needed_count);
    approved(output, &what, &act, count)
}

pub(super) async fn delete(flags: &Delete, output: Output) -> Result<(), Failure> {
    let target = &flags.of;
    let reason = target.change.required_reason()?;
    let node = Operator::connect(&target.connection).await?;
    let found = before(&node, target, output).await?;
    let act = Act::Participant(act(target, &found, ParticipantChange::Delete)?);
    let seen = node.seen().await?;
    let dry_run = target.change.dry_run;
    if !dry_run {
        confirmed(
            &flags.confirm,
            &target.participant,
            "Deleting a participant and its accounts is permanent unless a backup has them, and their ids cannot be reused.",
            output,
        )?;
    }
    let message = DeleteParticipantRequest {
        name: found.name.clone(),
        etag: found.etag,
        reason,
        ..Default::default()
    };
    let answer = node
        .approve(message, (&act, &seen), &target.change, output)
        .await?;
    if dry_run {
        return dry(target, "delete", output);
    }
    let what = format!("delete {}", found.name);
    let count = (answer.approval_count, answer.needed_count);
    approved(output, &what, &act, count)
}
