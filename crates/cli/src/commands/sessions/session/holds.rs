//! `session answer-holds`: lists, repeats and waives the must-repeat items that are on hold after a
//! rollover, a promotion or a restore.

use std::collections::BTreeSet;

use domain::access::approval::Act;
use domain::removal::{BATCH_MAX, Selection, Waiver};
use proto::operator::v1::{
    Answer, AnswerHoldsRequest, ItemSelection, MustRepeat, WaiveHoldsRequest,
};
use serde_json::json;

use super::answers::{DecisionFlags, answers};
use super::args::AnswerHolds;
use super::held::{self, HeldItems};
use crate::commands::signing::progress;
use crate::exit::{Exit, Failure};
use crate::operator::{Operator, approval};
use crate::render::refusal::{DECIDE_ITEMS, malformed};
use crate::render::{Output, wire};

pub(super) async fn run(flags: &AnswerHolds, output: Output) -> Result<(), Failure> {
    let node = Operator::connect(&flags.connection).await?;
    let Some(id) = &flags.session else {
        return held::show_histories(&node, output).await;
    };
    if !flags.audit.is_empty() {
        let supplied = super::trail::supply(&node, id, &flags.audit, &flags.change, output);
        return Box::pin(supplied).await;
    }
    let is_filtered = flags.actor.is_some() || flags.from.is_some() || flags.until.is_some();
    let matching = (is_filtered || flags.repeat_all || flags.waive_all).then(|| ItemSelection {
        matching: true,
        actor: flags.actor.clone().unwrap_or_default(),
        from_time: flags.from.map(|at| at.resolve()),
        until_time: flags.until.map(|at| at.resolve()),
        items: Vec::new(),
    });
    let held = HeldItems::read(&node, id, matching.clone()).await?;
    if flags.list {
        return output.data(&held.document(id), || held.text());
    }
    let is_named = |item: &MustRepeat| flags.waive.contains(&item.item);
    let lifts_block = held.changes(|one| one.repeated).iter().any(is_named);
    let open = held.changes(|one| !one.repeated);
    if open.is_empty() && !lifts_block && (held.gap().is_none() || !flags.accept_gap) {
        output.note(&held.text());
        let which = if is_filtered {
            "matching items"
        } else {
            "items"
        };
        let what = format!("{id} has no {which} on hold; nothing was changed");
        return Err(Failure::new(Exit::Already, what));
    }
    output.note(&held.text());
    let takes_two = |item: &MustRepeat| is_named(item) && item.two_operator_waiver;
    if flags.waive_all
        || approval::is_restricted()
        || flags.accept_gap
        || lifts_block
        || open.iter().any(takes_two)
        || (!flags.waive.is_empty() && !held.is_branch())
    {
        return Box::pin(waive(&node, (id, flags), &held, matching, output)).await;
    }
    let answers = if flags.repeat_all {
        let repeatable = held.changes(|one| one.repeatable);
        repeatable
            .iter()
            .map(|item| super::answers::one(&item.item, Answer::Repeat, ""))
            .collect()
    } else {
        // Items can be decided a few at a time; the others stay on hold.
        let mut decided = open.clone();
        decided.retain(|item| flags.repeat.contains(&item.item) || is_named(item));
        let reason = flags.change.reason.as_deref();
        answers(
            &decided,
            DecisionFlags {
                repeat: &flags.repeat,
                waive: &flags.waive,
                reason,
            },
        )?
    };
    if answers.is_empty() {
        let next = match flags.repeat_all {
            true => "make each listed change again, or add --waive ITEM --reason TEXT",
            false => DECIDE_ITEMS,
        };
        return Err(
            Failure::pre_check("no item was repeated or waived; nothing was changed").next(next),
        );
    }
    let mut change = flags.change.clone();
    for batch in answers.chunks(BATCH_MAX) {
        let message = AnswerHoldsRequest {
            session: id.clone(),
            answers: batch.to_vec(),
            ..Default::default()
        };
        node.submit(message, &change).await?;
        // A request id that the operator gave is for one batch only.
        change.request_id = None;
    }
    let (count, left) = (
        answers.len(),
        held.unanswered().saturating_sub(answers.len()),
    );
    if flags.change.dry_run {
        return super::would(
            output,
            &format!("decide {count} items of {id}, leaving {left} on hold"),
        );
    }
    let document = json!({ "session": id, "answered": count, "held": left });
    output.data(&document, || {
        format!("{count} decided, {left} still on hold")
    })
}

/// Signs a waiver that takes two operators: of the listed items, the gap, or both.
async fn waive(
    node: &Operator,
    (id, flags): (&str, &AnswerHolds),
    held: &HeldItems,
    matching: Option<ItemSelection>,
    output: Output,
) -> Result<(), Failure> {
    if !flags.repeat.is_empty() {
        let what = "this waiver takes two operators, so it cannot be combined with --repeat";
        return Err(
            Failure::usage(what).next("run the command once with --repeat, and once without")
        );
    }
    let reason = flags.change.required_reason()?;
    let mut chosen = held.changes(|_| true);
    chosen.retain(|item| flags.waive_all || flags.waive.contains(&item.item));
    if !flags.waive_all {
        answers(
            &chosen,
            DecisionFlags {
                repeat: &[],
                waive: &flags.waive,
                reason: Some(&reason),
            },
        )?;
    }
    let signed = |item: MustRepeat| Some((item.item.parse().ok()?, item.change?.account));
    let items: Option<Vec<_>> = chosen.into_iter().map(signed).collect();
    let items = items.ok_or_else(|| malformed("item"))?;
    let gap = held.gap().filter(|_| flags.accept_gap);
    let history = id.parse().map_err(|_| malformed("session"))?;
    let waiver = Waiver::new(history, Selection::Items(BTreeSet::new()), &items, gap);
    let named = ItemSelection {
        items: flags.waive.clone(),
        ..Default::default()
    };
    let seen = node.seen().await?;
    let act = Act::Waiver(Box::new(waiver.clone()));
    let message = WaiveHoldsRequest {
        session: id.to_owned(),
        selection: matching.filter(|_| flags.waive_all).or(Some(named)),
        item_count: waiver.count,
        list_digest: waiver.list.to_string(),
        gap_start_time: gap.map(|gap| wire::timestamp(gap.from)),
        gap_end_time: gap.and_then(|gap| gap.until).map(wire::timestamp),
        reason,
        ..Default::default()
    };
    let answer = node
        .approve(message, (&act, &seen), &flags.change, output)
        .await?;
    let what = format!(
        "{} items{} of {id}",
        items.len(),
        gap.map_or("", |_| " and the gap")
    );
    if flags.change.dry_run {
        return super::would(output, &format!("approve waiving {what}"));
    }
    let (have, need) = (answer.approval_count, answer.needed_count);
    let done = have >= need;
    let document = json!({
        "session": id,
        "approvals": have,
        "needed": need,
        "done": done,
        "answered": if done { items.len() } else { 0 },
        "gap_accepted": done && gap.is_some(),
        "approval_id": act.id(),
    });
    let count = progress(&act, (have, need), &selection_flags(flags));
    output.data(&document, || {
        if done {
            format!("waived {what}: {count}")
        } else {
            format!("waive {what}: {count}")
        }
    })
}

/// Returns the flags with which `approval sign` selects the same items.
fn selection_flags(flags: &AnswerHolds) -> Vec<String> {
    if !flags.waive_all {
        let items = flags.waive.iter();
        return items.map(|item| format!("--waive={item}")).collect();
    }
    let mut words = vec!["--waive-all".to_owned()];
    words.extend(flags.actor.iter().map(|actor| format!("--actor={actor}")));
    for (name, time) in [("from", flags.from), ("until", flags.until)] {
        let time = time.map(|time| wire::local(Some(&time.resolve())));
        words.extend(time.map(|time| format!("--{name}={time}")));
    }
    words
}
