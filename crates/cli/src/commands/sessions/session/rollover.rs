//! `session rollover`: previews the discarded and must-repeat changes, then rolls the session over.

use std::time::Duration;

use proto::operator::v1::{
    Answer, PlanStage, PreviewRolloverRequest, PreviewRolloverResponse, RollOverRequest,
};
use serde_json::json;

use super::answers::{DecisionFlags, answers};
use super::args::Rollover;
use super::confirmed;
use crate::exit::{Exit, Failure};
use crate::operator::queries::settled_logouts;
use crate::operator::{Operator, read_response};
use crate::render::Output;
use crate::render::sessions::{logouts, logouts_text, must_repeat_table};
use crate::render::unplanned;

/// How long the command waits for clients to confirm their back-channel logouts.
const LOGOUTS_WAIT: Duration = Duration::from_secs(3);

async fn read_stage(node: &Operator, id: &str) -> Result<Option<PlanStage>, Failure> {
    let session = super::entry(node, id).await?.session;
    Ok(session.map(|session| session.stage()))
}

fn already(id: &str, what: &str) -> Failure {
    let next = format!("list any holds: tidemark session answer-holds {id} --list");
    Failure::new(Exit::Already, format!("{id} {what}")).next(next)
}

pub(super) async fn run(flags: &Rollover, output: Output) -> Result<(), Failure> {
    let node = Operator::connect(&flags.connection).await?;
    let unchanged = || {
        already(
            &flags.session,
            "is rolled over already; nothing was changed",
        )
    };
    let stage = read_stage(&node, &flags.session).await?;
    if stage == Some(PlanStage::RolledOver) {
        return Err(unchanged());
    }
    if stage == Some(PlanStage::Unspecified) {
        let what = format!("{} has not been opened; nothing was changed", flags.session);
        return Err(Failure::new(Exit::Refused, what).next("tidemark session list"));
    }
    let message = PreviewRolloverRequest {
        session: flags.session.clone(),
        ..PreviewRolloverRequest::default()
    };
    let request = node.request(message, None);
    let preview = read_response(node.session().preview_rollover(request).await);
    // Another caller's rollover, or the automatic one, may have come first.
    if preview.is_err()
        && let Ok(Some(PlanStage::RolledOver)) = read_stage(&node, &flags.session).await
    {
        return Err(unchanged());
    }
    let preview = preview?;
    output.note(&preview_text(&preview));
    let (decided, rest): (Vec<_>, Vec<_>) = preview.must_repeat.iter().cloned().partition(|item| {
        !flags.hold_rest || flags.repeat.contains(&item.item) || flags.waive.contains(&item.item)
    });
    let mut answers = answers(&decided, given(flags))?;
    answers.extend(
        rest.iter()
            .map(|item| super::answers::one(&item.item, Answer::Hold, "")),
    );
    let waived = preview.must_repeat.iter();
    let deferred: Vec<&str> = waived
        .filter(|item| item.two_operator_waiver && flags.waive.contains(&item.item))
        .map(|item| item.item.as_str())
        .collect();
    if !deferred.is_empty() {
        output.note(&format!(
            "waiving {} takes two operators, so the rollover will put that on hold",
            item_names(&deferred)
        ));
    }
    if !flags.change.dry_run {
        let warning = "Rollover permanently discards the changes made in this session.";
        confirmed(&flags.confirm, &flags.session, warning, output)?;
    }
    let message = RollOverRequest {
        session: flags.session.clone(),
        answers,
        accept_gap: flags.accept_gap.clone().unwrap_or_default(),
        validate_only: flags.change.dry_run,
        ..Default::default()
    };
    let answer = node.submit(message, &flags.change).await?;
    if flags.change.dry_run && !answer.already_done {
        output.note("dry run: nothing was changed");
        let (forgotten, day) = (preview.forgotten_count, &preview.next_business_day);
        let document = json!({
            "dry_run": true, "session": flags.session, "forgotten": forgotten,
            "to_repeat": preview.must_repeat.len(), "next_business_day": day,
            "not_waived": deferred,
        });
        return output.data(&document, || format!("would roll {} over", flags.session));
    }
    let evidence = answer.evidence.unwrap_or_default();
    let mut clients = evidence.logouts;
    if !clients.is_empty() {
        let settled = Box::pin(settled_logouts(&node, &flags.session, LOGOUTS_WAIT)).await;
        clients = settled.unwrap_or(clients);
    }
    let clients = logouts(&clients);
    if clients.iter().any(|client| client.pending > 0) {
        let session = &flags.session;
        output.note(&format!(
            "pending logouts are retried for an hour; follow them with tidemark session show {session}"
        ));
    }
    let held = rest.len() as u64 + evidence.unlisted_count;
    if held > 0 && !answer.already_done {
        output.note(&format!(
            "{held} items are on hold; answer them with tidemark session answer-holds {}",
            flags.session
        ));
    }
    // The nodes decide, so report what they recorded.
    let unanswered = evidence.answered.iter();
    let not_waived: Vec<&str> = unanswered
        .filter(|one| one.answer() == Answer::Unspecified)
        .filter_map(|one| one.item.as_ref())
        .filter(|item| flags.waive.contains(&item.item))
        .map(|item| item.item.as_str())
        .collect();
    if !not_waived.is_empty() && !answer.already_done {
        output.note(&format!(
            "NOT waived, and on hold: {}\n  next: two operators run tidemark session answer-holds \
             {} --waive {} --reason TEXT",
            item_names(&not_waived),
            flags.session,
            not_waived.join(" --waive ")
        ));
    }
    let document = json!({
        "session": flags.session,
        "not_waived": not_waived,
        "logouts": clients,
        "business_day": answer.business_day,
        "already_done": answer.already_done,
    });
    output.data(&document, || {
        format!(
            "{} is rolled over; business day {}{}",
            flags.session,
            answer.business_day,
            logouts_text(&clients)
        )
    })?;
    if answer.already_done {
        return Err(already(&flags.session, "was already rolled over"));
    }
    let session = evidence.session;
    if unplanned::is_lossy(session.and_then(|session| session.unplanned).as_ref()) {
        let what = format!(
            "{} is rolled over, but it used changes that are not on the main line",
            flags.session
        );
        return Err(Failure::new(Exit::Loss, what).next(format!(
            "list the lost changes: tidemark session report {}",
            flags.session
        )));
    }
    Ok(())
}

fn item_names(numbers: &[&str]) -> String {
    format!("item {}", numbers.join(", item "))
}

fn given(flags: &Rollover) -> DecisionFlags<'_> {
    DecisionFlags {
        repeat: &flags.repeat,
        waive: &flags.waive,
        reason: flags.change.reason.as_deref(),
    }
}

/// Describes the rollover's effect for the operator.
fn preview_text(preview: &PreviewRolloverResponse) -> String {
    let mut text = format!("{} changes will be DISCARDED", preview.forgotten_count);
    if !preview.next_business_day.is_empty() {
        text.push_str(&format!(
            "; next business day {}",
            preview.next_business_day
        ));
    }
    if !preview.must_repeat.is_empty() {
        text.push_str(
            "\nEach of these needs --repeat ITEM or --waive ITEM, unless you pass --hold-rest:\n",
        );
        text.push_str(&must_repeat_table(&preview.must_repeat));
    }
    if preview.unlisted_count > 0 {
        text.push_str(&format!(
            "\n{} further items will be put on hold.",
            preview.unlisted_count
        ));
    }
    text
}
