//! `session answer-holds`: decides the items whose accounts an automatic rollover put on hold.

use proto::operator::v1::{AnswerHoldsRequest, GetEvidenceRequest, MustRepeat};

use super::answers::{DecisionFlags, answers};
use super::args::AnswerHolds;
use crate::exit::{Exit, Failure};
use crate::operator::{Operator, read_response, send};
use crate::render::Output;
use crate::render::refusal::DECIDE_ITEMS;
use crate::render::sessions::must_repeat_table;

pub(super) async fn run(flags: &AnswerHolds, output: Output) -> Result<(), Failure> {
    let node = Operator::connect(&flags.connection).await?;
    let held = held(&node, &flags.session).await?;
    if held.is_empty() {
        let what = format!(
            "{} has no items on hold; nothing was changed",
            flags.session
        );
        return Err(Failure::new(Exit::Already, what));
    }
    output.note(&format!(
        "on hold since the rollover:\n{}",
        must_repeat_table(&held)
    ));
    let given = DecisionFlags {
        repeat: &flags.repeat,
        waive: &flags.waive,
        reason: flags.change.reason.as_deref(),
    };
    // Items can be decided a few at a time; the others stay on hold.
    let decided: Vec<MustRepeat> = held
        .iter()
        .filter(|item| flags.repeat.contains(&item.item) || flags.waive.contains(&item.item))
        .cloned()
        .collect();
    if decided.is_empty() && flags.repeat.is_empty() && flags.waive.is_empty() {
        return Err(
            Failure::pre_check("no item was repeated or waived; nothing was changed")
                .next(DECIDE_ITEMS),
        );
    }
    let answers = answers(&decided, given)?;
    let left = held.len().saturating_sub(decided.len());
    let message = AnswerHoldsRequest {
        session: flags.session.clone(),
        answers,
        validate_only: flags.change.dry_run,
        ..Default::default()
    };
    send!(node.session().answer_holds(message), &flags.change)?;
    if flags.change.dry_run {
        let act = format!(
            "decide {} items of {}, leaving {left} on hold",
            decided.len(),
            flags.session
        );
        return super::would(output, &act);
    }
    let document = serde_json::json!({
        "session": flags.session, "answered": decided.len(), "held": left,
    });
    output.data(&document, || {
        format!("{} decided, {left} still on hold", decided.len())
    })
}

/// The undecided items of a session that was rolled over.
async fn held(node: &Operator, session: &str) -> Result<Vec<MustRepeat>, Failure> {
    let message = GetEvidenceRequest {
        session: session.to_owned(),
        ..GetEvidenceRequest::default()
    };
    let request = node.request(message, None);
    let answer = read_response(node.session().get_evidence(request).await)?;
    let evidence = answer.evidence.unwrap_or_default();
    if evidence.rolled_over_time.is_none() {
        let what = format!("{session} has not been rolled over, so nothing is on hold");
        return Err(
            Failure::new(Exit::Refused, what).next(format!("tidemark session rollover {session}"))
        );
    }
    Ok(evidence
        .answered
        .into_iter()
        .filter(|item| item.answer() == proto::operator::v1::Answer::Unspecified)
        .filter_map(|item| item.item)
        .collect())
}
