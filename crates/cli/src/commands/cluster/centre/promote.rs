//! `centre promote`: seal, read, show what there is and what can be claimed of the loss, then ask.
//! Two operators sign the same terms at the same node; the second call does it.

use std::collections::BTreeSet;
use std::time::Duration;

use domain::topology::promotion::Loss as Accepted;
use prost_types::Timestamp;
use proto::line::v1::LogId;
use proto::operator::v1::{
    AssessPromotionRequest, AssessPromotionResponse, Fence, Loss, PromoteRequest, PromoteResponse,
    PromotionTerms,
};

use super::former_primary;
use super::release::{by_hand, released};
use crate::approval::Seen;
use crate::commands::cluster::centre::args::Promote;
use crate::commands::cluster::centre::terms;
use crate::commands::confirmed;
use crate::commands::sessions::calendar;
use crate::drill::words;
use crate::exit::{Exit, Failure};
use crate::interrupt::Interrupts;
use crate::operator::{Operator, acted, told};
use crate::render::{Output, Table};

/// How long the prompt may keep the centre frozen. A dead SSH connection sends no hang-up.
const PROMPT_MAX: Duration = Duration::from_secs(10 * 60);

/// A loss in words.
fn loss(of: Loss, entries: u64) -> String {
    match of {
        Loss::None => "0".to_owned(),
        Loss::AtMost => format!("at most {entries} entries"),
        Loss::Unknown => "unknown".to_owned(),
        Loss::Unspecified => "-".to_owned(),
    }
}

fn terms_loss(of: &PromotionTerms) -> String {
    loss(of.accepted_loss(), of.accepted_loss_entries)
}

/// An entry as its leader's term, that leader, and its index.
fn entry(at: Option<&LogId>) -> String {
    at.map_or_else(
        || "-".to_owned(),
        |at| server::convert::read_log_id(*at).to_string(),
    )
}

/// How long ago that was, by the clock of the answering node.
fn age(at: Option<&Timestamp>, now: Option<&Timestamp>) -> String {
    let ms = |at: &Timestamp| i128::from(at.seconds) * 1_000 + i128::from(at.nanos) / 1_000_000;
    match (at, now) {
        (Some(at), Some(now)) => {
            let ms = (ms(now) - ms(at)).max(0);
            format!("{}.{} s", ms / 1_000, ms % 1_000 / 100)
        }
        _ => "-".to_owned(),
    }
}

fn evidence(found: &AssessPromotionResponse) -> String {
    let heads = [
        "NODE",
        "SEALED",
        "LAST",
        "COMMITTED",
        "CLOCK",
        "AGE",
        "DIGEST",
    ];
    let mut table = Table::new(&heads);
    for node in &found.nodes {
        let sealed = match node.problem.as_str() {
            "" => "yes".to_owned(),
            problem => {
                // The row names the node.
                let asked = format!("node {}: ", node.node_id);
                format!("no: {}", problem.strip_prefix(&asked).unwrap_or(problem))
            }
        };
        table.row([
            node.node_id.to_string(),
            sealed,
            entry(node.last_log_id.as_ref()),
            entry(node.applied_log_id.as_ref()),
            words::local(node.clock_time.as_ref()),
            age(node.clock_time.as_ref(), found.now_time.as_ref()),
            node.digest.chars().take(12).collect(),
        ]);
    }
    table.text()
}

/// What is gone on from and not known to be committed.
fn uncommitted(found: &AssessPromotionResponse) -> String {
    let mut table = Table::new(&["ENTRY", "TIME", "WHAT", "BY", "ABOUT"]);
    for of in &found.uncommitted {
        let about = match (of.account.as_str(), of.participant.as_str()) {
            ("", "") => "-",
            ("", firm) => firm,
            (account, _) => account,
        };
        table.row([
            entry(of.log_id.as_ref()),
            words::local(of.time.as_ref()),
            of.what.clone(),
            of.by.clone(),
            about.to_owned(),
        ]);
    }
    table.text()
}

pub(super) fn listed(nodes: &[u64]) -> String {
    let names: Vec<String> = nodes.iter().map(u64::to_string).collect();
    names.join(", ")
}

/// What the operator accepts of the loss, once what can be claimed was shown.
fn accepted(
    flags: &Promote,
    found: &AssessPromotionResponse,
    claim: Loss,
) -> Result<Accepted, Failure> {
    let why = &found.claim_reason;
    match (flags.accept_loss, claim, found.best_loss()) {
        (None, Loss::None, _) => Ok(Accepted::None),
        (None, _, best) => {
            let or_none = match best {
                Loss::None => {
                    "--accept-loss=0 (refused, with nothing done, if it turns out more), "
                }
                Loss::AtMost | Loss::Unknown | Loss::Unspecified => "",
            };
            Err(
                Failure::usage(format!("the loss is unknown: {why}; nothing was promoted")).next(
                    format!("accept it by name with {or_none}--accept-loss=unknown"),
                ),
            )
        }
        // What the old primary has is known once it has stopped.
        (Some(Accepted::None), _, Loss::None) => Ok(Accepted::None),
        (Some(Accepted::None), _, _) => Err(Failure::pre_check(format!(
            "a loss of 0 cannot be claimed: {why}; nothing was promoted"
        ))),
        (Some(accepted), _, _) => Ok(accepted),
    }
}

/// Without most of its nodes a centre goes on only if the others are named dead: they may be alive,
/// and promoted by somebody else.
fn named_dead(flags: &Promote, terms: &PromotionTerms) -> Result<(), Failure> {
    let gone: BTreeSet<u64> = terms.left_out_node_ids.iter().copied().collect();
    let named: BTreeSet<u64> = flags.name_dead.iter().copied().collect();
    let is_most = terms.voters.len() > gone.len();
    if named == gone || (is_most && named.is_empty()) {
        return Ok(());
    }
    let gone: Vec<u64> = gone.into_iter().collect();
    if gone.is_empty() {
        return Err(Failure::usage(
            "every node answers: none is named dead; nothing was promoted",
        ));
    }
    let what = format!(
        "node {} of {} does not answer; promoted without, it is given up for dead, and comes back \
         only wiped. Nothing was promoted",
        listed(&gone),
        flags.to
    );
    let names: Vec<String> = gone.iter().map(u64::to_string).collect();
    Err(Failure::usage(what).next(format!(
        "start it, or be sure that it stays off, and say --name-dead {}",
        names.join(",")
    )))
}

/// Tells what was found.
fn tell(found: &AssessPromotionResponse, terms: &PromotionTerms, output: Output) {
    output.talk(&evidence(found));
    if found.uncommitted_count > 0 {
        output.talk(&format!(
            "not known to be committed, and gone on from ({}):",
            found.uncommitted_count
        ));
        output.talk(&uncommitted(found));
    }
    output.talk(&format!(
        "would go on from entry {} in epoch {}; loss that can be claimed: {} ({})",
        entry(terms.boundary.as_ref()),
        terms.epoch,
        terms_loss(terms),
        found.claim_reason
    ));
    if found.best_loss() == Loss::None && terms.accepted_loss() != Loss::None {
        output
            .talk("0 if the old primary stops when it is asked, and had not given this centre up");
    }
    match found.primary_heard_node_ids.as_slice() {
        [] if found.contested => output.talk(&format!(
            "the other line of this epoch was begun by nodes of {} that do not answer",
            found.primary
        )),
        [] => output.talk(&format!("{} does not answer", found.primary)),
        heard if found.contested => output.talk(&format!(
            "the other line of this epoch was begun by node {} of {}",
            listed(heard),
            found.primary
        )),
        heard => output.talk(&format!(
            "node {} of {} answers still: try tidemark centre switchover first",
            listed(heard),
            found.primary
        )),
    }
}

/// Promotes. What ends before a signature leaves no seal that was not there before.
///
/// # Errors
/// What went wrong, with its exit code.
pub(super) async fn run(flags: &Promote, output: Output) -> Result<(), Failure> {
    match &flags.confirm.confirm {
        // Nobody is asked in vain, and nothing sealed for it.
        None if !flags.dry_run && !output.can_ask() => {
            confirmed(&flags.confirm, &flags.to, "", output)?;
        }
        Some(_) if !flags.dry_run => confirmed(&flags.confirm, &flags.to, "", output)?,
        Some(_) | None => {}
    }
    let node = Operator::connect_at(&flags.connection, &flags.to).await?;
    let status = node.status().await?;
    former_primary::refuse_if_stopped(&status, &flags.to)?;
    let seen = Seen::of(&status)?;
    output.talk(&super::topology(&status));
    // The assessment freezes nodes, so a signal during it must wait until they can be released.
    let mut interrupts = Interrupts::catch()?;
    output.talk(&format!("sealing the nodes of {}", flags.to));
    let assessed = node
        .centre()
        .assess_promotion(node.request(AssessPromotionRequest {}, Some(&flags.reason)))
        .await;
    let found = match acted(assessed) {
        Ok(found) => found,
        Err(failure) if failure.exit == Exit::Already => {
            let found = former_primary::already_primary(&flags.connection, &status, &flags.to);
            return Err(found.await);
        }
        // It may have sealed some before it was given up.
        Err(failure) if failure.exit == Exit::Unknown => {
            return Err(failure.next(format!(
                "repeat it; or take back what it sealed: {}",
                by_hand(&flags.to)
            )));
        }
        Err(failure) => return Err(failure),
    };
    let message = match signed(flags, &node, &seen, &found, &mut interrupts, output).await {
        Ok(Some(message)) => message,
        ended => {
            let back = match found.was_sealed {
                true => Ok("the seals that were there stand".to_owned()),
                false => taken_back(&node, flags, &found).await,
            };
            return match (ended, back) {
                (Ok(_), Ok(back)) => dry(&found, &back, output),
                (Ok(_), Err(left)) => Err(left.next(by_hand(&flags.to))),
                (Err(failure), Ok(back)) => {
                    output.talk(&back);
                    Err(failure)
                }
                (Err(failure), Err(left)) => Err(both(failure, &left, &flags.to)),
            };
        }
    };
    let mut client = node.centre();
    let promoted = client.promote(node.request(message, None));
    let answer = tokio::select! {
        answer = promoted => acted(answer)?,
        // It was asked for, and goes on there or does not.
        () = interrupts.recv() => return Err(cut_off(&flags.to, node.node())),
    };
    if !answer.primary.is_empty() {
        output.talk(&super::topology(&node.status().await?));
        calendar::after_the_role_moved(&node, output).await;
    }
    show(&answer, node.node(), output)
}

/// What went wrong, and that the seals stand besides.
fn both(failure: Failure, left: &Failure, centre: &str) -> Failure {
    let next = failure.next.iter().cloned();
    let next: Vec<String> = [by_hand(centre)].into_iter().chain(next).collect();
    Failure {
        what: format!(
            "{}; and the seals could not be taken back: {}",
            failure.what, left.what
        ),
        next: Some(next.join("; then ")),
        ..failure
    }
}

/// Whoever interrupts after the signature does not know what came of it.
fn cut_off(centre: &str, node: u64) -> Failure {
    let what = format!("interrupted after the signature: {centre} may be promoted, or may be yet");
    Failure::new(Exit::Unknown, what).next(format!(
        "tidemark status --node {node}; the same command again with --node {node} goes on with what \
         was begun, and {} gives it up",
        by_hand(centre)
    ))
}

/// What the operator decides and signs; nothing in a dry run. An interrupt is a no.
async fn signed(
    flags: &Promote,
    node: &Operator,
    seen: &Seen,
    found: &AssessPromotionResponse,
    interrupts: &mut Interrupts,
    output: Output,
) -> Result<Option<PromoteRequest>, Failure> {
    let asked = (flags.clone(), found.clone());
    let decided = tokio::task::spawn_blocking(move || decided(&asked.0, &asked.1, output));
    let decided = tokio::select! {
        biased;
        () = interrupts.recv() => {
            Err(Failure::new(Exit::Refused, "interrupted; nothing was promoted"))
        }
        decided = decided => decided.map_err(|_| Failure::internal("the decision broke off"))?,
        () = tokio::time::sleep(PROMPT_MAX) => {
            Err(Failure::usage("not confirmed within 10 minutes; nothing was promoted"))
        }
    };
    let Some(terms) = decided? else {
        return Ok(None);
    };
    let act = domain::access::approval::Act::Promotion(Box::new(terms::read(&terms)?));
    let approval = Some(node.sign(&act, seen, output)?);
    Ok(Some(PromoteRequest {
        terms: Some(terms),
        approval,
    }))
}

/// Takes back what the assessment sealed, and says what came of it.
async fn taken_back(
    node: &Operator,
    flags: &Promote,
    found: &AssessPromotionResponse,
) -> Result<String, Failure> {
    let answer = told(released(node, &flags.reason).await)?;
    let sealed = found.nodes.iter().filter(|node| node.problem.is_empty());
    let left: Vec<u64> = sealed
        .map(|node| node.node_id)
        .filter(|node| !answer.node_ids.contains(node))
        .collect();
    Ok(match left.as_slice() {
        [] => "the seals were taken back".to_owned(),
        left => format!(
            "the seals were taken back, but not that of node {}: {}",
            listed(left),
            by_hand(&flags.to)
        ),
    })
}

/// The terms that the operator signs; none in a dry run.
fn decided(
    flags: &Promote,
    found: &AssessPromotionResponse,
    output: Output,
) -> Result<Option<PromotionTerms>, Failure> {
    let terms = found
        .terms
        .clone()
        .ok_or_else(|| Failure::internal("the node answers without terms"))?;
    tell(found, &terms, output);
    if flags.dry_run {
        return Ok(None);
    }
    named_dead(flags, &terms)?;
    let (accepted_loss, accepted_loss_entries) =
        match accepted(flags, found, terms.accepted_loss())? {
            Accepted::None => (Loss::None, 0),
            Accepted::AtMost(entries) => (Loss::AtMost, entries),
            Accepted::Unknown => (Loss::Unknown, 0),
        };
    let terms = PromotionTerms {
        accepted_loss: accepted_loss.into(),
        accepted_loss_entries,
        accept_split_brain: flags.accept_split_brain,
        reason: flags.reason.clone(),
        ..terms
    };
    if let Some(waiting) = found.waiting.as_ref().filter(|waiting| **waiting != terms) {
        output.talk(&format!(
            "other terms wait here, signed by {}: loss {}, split brain {}, \"{}\"; signing these \
             begins anew",
            found.approvers.join(", "),
            terms_loss(waiting),
            if waiting.accept_split_brain {
                "accepted"
            } else {
                "not accepted"
            },
            waiting.reason
        ));
    }
    confirmed(
        &flags.confirm,
        &flags.to,
        &format!(
            "{} goes on without {}: every token ends, and {} comes back only wiped.",
            flags.to, found.primary, found.primary
        ),
        output,
    )?;
    Ok(Some(terms))
}

fn dry(found: &AssessPromotionResponse, back: &str, output: Output) -> Result<(), Failure> {
    let terms = found.terms.clone().unwrap_or_default();
    let document = serde_json::json!({
        "epoch": terms.epoch,
        "boundary": entry(terms.boundary.as_ref()),
        "loss": terms_loss(&terms),
        "loss_at_best": loss(found.best_loss(), 0),
        "why": found.claim_reason,
        "primary": found.primary,
        "primary_heard": found.primary_heard_node_ids,
        "uncommitted": found.uncommitted_count,
    });
    output.data(&document, || {
        format!("dry run: nothing was promoted, and {back}")
    })
}

fn fence(of: Fence) -> &'static str {
    match of {
        Fence::Acknowledged => "acknowledged",
        Fence::Hook => "by the hook",
        Fence::None => "none",
        Fence::Unspecified => "-",
    }
}

fn show(answer: &PromoteResponse, node: u64, output: Output) -> Result<(), Failure> {
    let done = !answer.primary.is_empty();
    let took = answer.duration.unwrap_or_default();
    let ms = took.seconds.saturating_mul(1_000) + i64::from(took.nanos) / 1_000_000;
    let document = serde_json::json!({
        "done": done, "approvals": answer.approval_count, "needed": answer.needed_count,
        "primary": done.then_some(&answer.primary),
        "fence": done.then(|| fence(answer.fence())),
        "loss": done.then(|| loss(answer.loss(), answer.loss_entries)),
        "duration_ms": done.then_some(ms),
    });
    output.data(&document, || {
        if done {
            format!(
                "{} is the primary, after {ms} ms; fence: {}; loss: {} ({})",
                answer.primary,
                fence(answer.fence()),
                loss(answer.loss(), answer.loss_entries),
                answer.loss_reason
            )
        } else {
            format!(
                "{} of {} operators have signed; another signs the same with --as, --node {node}",
                answer.approval_count, answer.needed_count
            )
        }
    })?;
    match (done, answer.fence(), answer.loss()) {
        (false, _, _) | (true, Fence::Acknowledged | Fence::Hook, Loss::None) => Ok(()),
        (true, Fence::None, _) => Err(Failure::new(
            Exit::Loss,
            "done, and the old primary was not shown to have stopped: both may serve",
        )),
        (true, _, Loss::AtMost) => Err(Failure::new(
            Exit::Loss,
            "done, with a loss of which nobody here can know more than its bound",
        )),
        (true, _, _) => Err(Failure::new(
            Exit::Loss,
            "done, with a loss that nobody here can know",
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn seals_that_stay_do_not_hide_why_nothing_was_promoted() {
        let failure = Failure::usage("the loss is unknown").next("accept it by name");
        let left = Failure::internal("node 4 does not answer");
        let told = both(failure, &left, "west");
        assert_eq!(told.exit, Exit::Usage);
        assert_eq!(
            told.to_string(),
            "the loss is unknown; and the seals could not be taken back: node 4 does not answer\n  \
             next: tidemark centre release --centre west; then accept it by name"
        );
    }
}
