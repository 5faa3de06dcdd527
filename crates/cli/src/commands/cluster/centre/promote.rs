//! `centre promote`: fails over to the secondary.
//!
//! It freezes the nodes, shows the possible data loss, and prompts. Two operators sign the same
//! terms at the same node; the second signature starts the promotion.

use std::collections::BTreeSet;
use std::time::Duration;

use domain::NodeId;
use domain::access::approval::Act;
use domain::topology::promotion::Loss as AcceptedLoss;
use prost_types::Timestamp;
use proto::line::v1::LogId;
use proto::operator::v1::{
    AssessPromotionRequest, AssessPromotionResponse, DeadNodes, Fence, Loss, PromoteRequest,
    PromoteResponse, PromotionTerms,
};

use super::args::Promote;
use super::former_primary;
use super::release::{release_command, unfreeze};
use crate::commands::cluster::centre::terms;
use crate::commands::cluster::format::{duration, listed, millis};
use crate::commands::confirmed;
use crate::commands::interrupt::Interrupts;
use crate::commands::sessions::{calendar, session::held};
use crate::commands::signing::progress;
use crate::exit::{Exit, Failure};
use crate::operator::approval::LinePosition;
use crate::operator::{Operator, read_response, write_response};
use crate::render::refusal::malformed;
use crate::render::{Output, Table, subject_cell, wire};

/// How long the prompt may keep the centre frozen. A dead SSH connection sends no hang-up.
const PROMPT_MAX: Duration = Duration::from_secs(10 * 60);

/// A loss in words.
fn loss(kind: Loss, entries: u64) -> String {
    match kind {
        Loss::None => "0".to_owned(),
        Loss::AtMost => format!("at most {entries} entries"),
        Loss::Unknown => "unknown".to_owned(),
        Loss::Unspecified => "-".to_owned(),
    }
}

fn terms_loss(terms: &PromotionTerms) -> String {
    loss(terms.accepted_loss(), terms.accepted_loss_entries)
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
    at.and(now).map_or_else(
        || "-".to_owned(),
        |_| duration(wire::unix_ms(now).since(wire::unix_ms(at))),
    )
}

fn evidence(found: &AssessPromotionResponse) -> String {
    let heads = [
        "NODE",
        "FROZEN",
        "LAST ENTRY",
        "COMMITTED",
        "CLOCK",
        "AGE",
        "DIGEST",
    ];
    let mut table = Table::new(&heads);
    for node in &found.nodes {
        let frozen = match node.problem.as_str() {
            "" => "yes".to_owned(),
            problem => {
                // The row names the node.
                let prefix = format!("node {}: ", node.node_id);
                format!("no: {}", problem.strip_prefix(&prefix).unwrap_or(problem))
            }
        };
        table.row([
            node.node_id.to_string(),
            frozen,
            entry(node.last_log_id.as_ref()),
            entry(node.applied_log_id.as_ref()),
            wire::local(node.clock_time.as_ref()),
            age(node.clock_time.as_ref(), found.now_time.as_ref()),
            node.digest.chars().take(12).collect(),
        ]);
    }
    table.text()
}

/// Entries that the promotion keeps although they may not have been committed.
fn uncommitted(found: &AssessPromotionResponse) -> String {
    let mut table = Table::new(&["ENTRY", "TIME", "EVENT", "BY", "SUBJECT"]);
    for record in &found.uncommitted {
        table.row([
            entry(record.log_id.as_ref()),
            wire::local(record.time.as_ref()),
            record.what.clone(),
            record.by.clone(),
            subject_cell(&record.account, &record.participant).to_owned(),
        ]);
    }
    table.text()
}

/// Checks `--accept-loss` against the assessed loss.
fn accepted(
    flags: &Promote,
    found: &AssessPromotionResponse,
    claim: Loss,
) -> Result<AcceptedLoss, Failure> {
    let why = &found.claim_reason;
    match (flags.accept_loss, claim, found.best_loss()) {
        (None, Loss::None, _) => Ok(AcceptedLoss::None),
        (None, _, best) => {
            let or_none = match best {
                Loss::None => "--accept-loss=0 (aborts unless zero loss is confirmed) or ",
                Loss::AtMost | Loss::Unknown | Loss::Unspecified => "",
            };
            Err(
                Failure::usage(format!("data loss is unknown: {why}; nothing was promoted")).next(
                    format!("run the command again with {or_none}--accept-loss=unknown"),
                ),
            )
        }
        // Zero loss can be confirmed only after the old primary is fenced.
        (Some(AcceptedLoss::None), _, Loss::None) => Ok(AcceptedLoss::None),
        (Some(AcceptedLoss::None), _, _) => Err(Failure::pre_check(format!(
            "zero data loss cannot be guaranteed: {why}; nothing was promoted"
        ))
        .next("to accept the loss, run the command again with --accept-loss=unknown")),
        (Some(accepted), _, _) => Ok(accepted),
    }
}

/// Applies the coordinator's rule for `--name-dead` before the prompt.
fn check_dead_nodes(flags: &Promote, terms: &PromotionTerms) -> Result<(), Failure> {
    let named: BTreeSet<NodeId> = flags.name_dead.iter().copied().map(NodeId).collect();
    if server::failover::declares_dead_nodes(&terms::read(terms)?, &named) {
        return Ok(());
    }
    let gone = &terms.left_out_node_ids;
    if gone.is_empty() {
        return Err(Failure::usage(
            "every node is reachable, so none can be declared dead; nothing was promoted",
        )
        .next("run the command again without --name-dead"));
    }
    let names: Vec<String> = gone.iter().map(u64::to_string).collect();
    if let Some(wrong) = flags.name_dead.iter().find(|node| !gone.contains(node)) {
        return Err(Failure::usage(format!(
            "node {wrong} is running or is not a node of {}, so it cannot be declared dead; \
             nothing was promoted",
            flags.to
        ))
        .next(format!("use --name-dead {}", names.join(","))));
    }
    let what = format!(
        "node {} of {} is unreachable. To promote without it, you must declare it dead; it \
             must then be wiped before it rejoins. Nothing was promoted",
        listed(gone),
        flags.to
    );
    Err(Failure::usage(what).next(format!(
        "start it, or make sure that it stays off and add --name-dead {}",
        names.join(",")
    )))
}

/// Whether the promotion would run under the witness's grant.
fn is_witnessed(found: &AssessPromotionResponse) -> bool {
    found.witness_would_grant && !found.contested
}

fn witness_note(found: &AssessPromotionResponse) -> Option<String> {
    if is_witnessed(found) {
        return Some(format!(
            "witness: would grant this promotion; the last approval claims it. The grant stops {}, \
             so no fence hook, --accept-loss or --accept-split-brain is needed",
            found.primary
        ));
    }
    let problem = &found.witness_problem;
    (!problem.is_empty()).then(|| format!("witness: would not grant this promotion: {problem}"))
}

/// Prints each node's log position and the possible data loss.
fn print_assessment(found: &AssessPromotionResponse, terms: &PromotionTerms, output: Output) {
    output.note(&evidence(found));
    if found.uncommitted_count > 0 {
        output.note(&format!(
            "{} entries may not have been committed, and will be kept:",
            found.uncommitted_count
        ));
        output.note(&uncommitted(found));
    }
    output.note(&format!(
        "promotion point: entry {}, new epoch {}\ndata loss: {} ({})",
        entry(terms.boundary.as_ref()),
        terms.epoch,
        terms_loss(terms),
        found.claim_reason
    ));
    if found.best_loss() == Loss::None && terms.accepted_loss() != Loss::None {
        output.note(
            "data loss is 0 if the old primary acknowledges fencing and was still \
                 replicating synchronously",
        );
    }
    if let Some(note) = witness_note(found) {
        output.note(&note);
    }
    match found.primary_heard_node_ids.as_slice() {
        [] if found.contested => output.note(&format!(
            "a competing main line for this epoch was started by unreachable nodes of {}",
            found.primary
        )),
        [] => output.note(&format!("{} is unreachable", found.primary)),
        reachable if found.contested => output.note(&format!(
            "a competing main line for this epoch was started by node {} of {}",
            listed(reachable),
            found.primary
        )),
        reachable if is_witnessed(found) => output.note(&format!(
            "node {} of {} is still reachable: use tidemark centre switchover. While {} is frozen, \
             the primary degrades, and the witness then refuses this promotion",
            listed(reachable),
            found.primary,
            terms.centre
        )),
        reachable => output.note(&format!(
            "node {} of {} is still reachable: try tidemark centre switchover first, which \
                 loses no data. Whatever it acknowledges while {} is frozen, even a login, is lost \
                 in a promotion",
            listed(reachable),
            found.primary,
            terms.centre
        )),
    }
}

/// Runs the promotion. If it ends before the signature, it unfreezes the nodes that it froze.
///
/// # Errors
/// The failure, with its exit code.
pub(super) async fn run(flags: &Promote, output: Output) -> Result<(), Failure> {
    match &flags.confirm.confirm {
        // Fail before freezing anything if the confirmation cannot succeed.
        None if !flags.dry_run && !output.can_ask() => {
            confirmed(&flags.confirm, &flags.to, "", output)?;
        }
        Some(_) if !flags.dry_run => confirmed(&flags.confirm, &flags.to, "", output)?,
        Some(_) | None => {}
    }
    let node = Operator::connect_at(&flags.connection, &flags.to).await?;
    let status = node.status().await?;
    former_primary::refuse_if_stopped(&status, &flags.to)?;
    let seen = LinePosition::from_status(&status)?;
    output.note(&super::topology(&status));
    // The assessment freezes nodes, so a signal during it must wait until they can be released.
    let mut interrupts = Interrupts::catch()?;
    output.note(&format!("freezing the nodes of {}", flags.to));
    let assessed = node
        .centre()
        .assess_promotion(node.request(AssessPromotionRequest {}, Some(&flags.reason)))
        .await;
    let found = match write_response(assessed) {
        Ok(found) => found,
        Err(failure) if failure.exit == Exit::Already => {
            let found = former_primary::already_primary(&flags.connection, &status, &flags.to);
            return Err(found.await);
        }
        // Some nodes may have been frozen before the request failed.
        Err(failure) if failure.exit == Exit::Unknown => {
            return Err(failure.next(format!(
                "run the command again, or unfreeze the nodes: {}",
                release_command(&flags.to)
            )));
        }
        Err(failure) => return Err(failure),
    };
    let message = match confirm_and_sign(flags, &node, &seen, &found, &mut interrupts, output).await
    {
        Ok(Some(message)) => message,
        ended => {
            let back = match found.was_sealed {
                true => Ok("the nodes were already frozen and remain so".to_owned()),
                false => undo_freeze(&node, flags, &found).await,
            };
            return match (ended, back) {
                (Ok(_), Ok(back)) => print_dry_run(&found, &back, output),
                (Ok(_), Err(left)) => Err(left.next(release_command(&flags.to))),
                (Err(failure), Ok(back)) => {
                    output.note(&back);
                    Err(failure)
                }
                (Err(failure), Err(left)) => Err(with_unfreeze_failure(failure, &left, &flags.to)),
            };
        }
    };
    // The signed loss voids the codes, even if fencing then shows that nothing was lost.
    let signed = message.terms.as_ref().map(PromotionTerms::accepted_loss);
    let voids_codes = signed != Some(Loss::None);
    let act = signed_act(&message.terms.clone().unwrap_or_default())?;
    let mut client = node.centre();
    let promoted = client.promote(node.request(message, None));
    let answer = tokio::select! {
        answer = promoted => write_response(answer)?,
        // The request was sent, and may still complete.
        () = interrupts.recv() => return Err(interrupted_after_approval(&flags.to, node.node())),
    };
    if !answer.primary.is_empty() {
        output.note(&super::topology(&node.status().await?));
        calendar::warn_after_role_change(&node, output).await;
        held::note_unsettled(&node, output).await;
    }
    show(&answer, &act, voids_codes, output)
}

/// Adds a failure to unfreeze to the original failure.
fn with_unfreeze_failure(failure: Failure, left: &Failure, centre: &str) -> Failure {
    let next = failure.next.iter().cloned();
    let next: Vec<String> = [release_command(centre)].into_iter().chain(next).collect();
    Failure {
        what: format!(
            "{}; unfreezing the nodes also failed: {}",
            failure.what, left.what
        ),
        next: Some(next.join("; then ")),
        ..failure
    }
}

/// After the signature, an interrupt leaves the outcome unknown.
fn interrupted_after_approval(centre: &str, node: u64) -> Failure {
    let what = format!(
        "interrupted after your approval was sent: the promotion of {centre} may still complete"
    );
    Failure::new(Exit::Unknown, what).next(format!(
        "check with tidemark status --node {node}; to resume, run the same command with \
             --node {node}; to cancel, run {}",
        release_command(centre)
    ))
}

/// Prompts and signs; returns nothing in a dry run. An interrupt cancels.
async fn confirm_and_sign(
    flags: &Promote,
    node: &Operator,
    seen: &LinePosition,
    found: &AssessPromotionResponse,
    interrupts: &mut Interrupts,
    output: Output,
) -> Result<Option<PromoteRequest>, Failure> {
    let owned = (flags.clone(), found.clone());
    let decided = tokio::task::spawn_blocking(move || confirm_terms(&owned.0, &owned.1, output));
    let decided = tokio::select! {
        biased;
        () = interrupts.recv() => {
            Err(Failure::new(Exit::Refused, "interrupted; nothing was promoted"))
        }
        decided = decided => decided.map_err(|error| Failure::internal(format!("the confirmation prompt failed: {error}; nothing was promoted")))?,
        () = tokio::time::sleep(PROMPT_MAX) => {
            Err(Failure::usage("not confirmed within 10 minutes; nothing was promoted"))
        }
    };
    let Some(terms) = decided? else {
        return Ok(None);
    };
    let approval = Some(node.sign(&signed_act(&terms)?, seen, output)?);
    Ok(Some(PromoteRequest {
        terms: Some(terms),
        approval,
    }))
}

fn signed_act(signed: &PromotionTerms) -> Result<Act, Failure> {
    Ok(Act::Promotion(Box::new(terms::read(signed)?)))
}

/// Unfreezes the nodes that the assessment froze, and describes the result.
async fn undo_freeze(
    node: &Operator,
    flags: &Promote,
    found: &AssessPromotionResponse,
) -> Result<String, Failure> {
    let answer = read_response(unfreeze(node, &flags.reason).await)?;
    let frozen = found.nodes.iter().filter(|node| node.problem.is_empty());
    let left: Vec<u64> = frozen
        .map(|node| node.node_id)
        .filter(|node| !answer.node_ids.contains(node))
        .collect();
    Ok(match left.as_slice() {
        [] => "the nodes were unfrozen".to_owned(),
        left => format!(
            "node {} is still frozen (run {})",
            listed(left),
            release_command(&flags.to)
        ),
    })
}

/// The terms that the operator signs; none in a dry run.
fn confirm_terms(
    flags: &Promote,
    found: &AssessPromotionResponse,
    output: Output,
) -> Result<Option<PromotionTerms>, Failure> {
    let terms = found
        .terms
        .clone()
        .ok_or_else(|| malformed("promotion terms"))?;
    print_assessment(found, &terms, output);
    // A dry run without `--name-dead` is how operators learn which nodes to name.
    if !flags.dry_run || !flags.name_dead.is_empty() {
        check_dead_nodes(flags, &terms)?;
    }
    if flags.dry_run {
        return Ok(None);
    }
    let (accepted_loss, accepted_loss_entries) =
        match accepted(flags, found, terms.accepted_loss())? {
            AcceptedLoss::None => (Loss::None, 0),
            AcceptedLoss::AtMost(entries) => (Loss::AtMost, entries),
            AcceptedLoss::Unknown => (Loss::Unknown, 0),
        };
    let terms = PromotionTerms {
        accepted_loss: accepted_loss.into(),
        accepted_loss_entries,
        accept_split_brain: flags.accept_split_brain,
        reason: flags.reason.clone(),
        // Not part of the waiting terms, with which these are compared.
        dead_nodes: None,
        ..terms
    };
    if let Some(waiting) = found.waiting.as_ref().filter(|waiting| **waiting != terms) {
        output.note(&format!(
            "{} approved different terms: loss {}, split brain {}, reason \"{}\". If you \
                 continue, that approval is discarded.",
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
    if is_witnessed(found) && terms.accepted_loss() != Loss::None {
        output.note("this --accept-loss logs all users out, although nothing is lost: omit it");
    }
    let logins = match terms.accepted_loss() {
        Loss::None => "Users stay logged in unless a drill may have paused the primary",
        Loss::AtMost | Loss::Unknown | Loss::Unspecified => {
            "All users are logged out, all recovery codes become void"
        }
    };
    let warning = format!(
        "{} will replace {} as the primary. {logins}, and {} must be wiped before it rejoins.",
        flags.to, found.primary, found.primary
    );
    confirmed(&flags.confirm, &flags.to, &warning, output)?;
    let node_ids = flags.name_dead.clone();
    Ok(Some(PromotionTerms {
        dead_nodes: Some(DeadNodes { node_ids }),
        ..terms
    }))
}

fn print_dry_run(
    found: &AssessPromotionResponse,
    back: &str,
    output: Output,
) -> Result<(), Failure> {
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
        "witness_would_grant": is_witnessed(found),
        "witness_problem": (!found.witness_problem.is_empty()).then_some(&found.witness_problem),
    });
    output.data(&document, || {
        format!("dry run: nothing was promoted, and {back}")
    })
}

fn fence(kind: Fence) -> &'static str {
    match kind {
        Fence::Acknowledged => "acknowledged",
        Fence::Hook => "by the hook",
        Fence::Witness => "by the witness",
        Fence::None => "none",
        Fence::Unspecified => "-",
    }
}

fn show(
    answer: &PromoteResponse,
    act: &Act,
    voids_codes: bool,
    output: Output,
) -> Result<(), Failure> {
    let done = !answer.primary.is_empty();
    let ms = millis(answer.duration);
    let document = serde_json::json!({
        "done": done, "approvals": answer.approval_count, "needed": answer.needed_count,
        "primary": done.then_some(&answer.primary),
        "fence": done.then(|| fence(answer.fence())),
        "loss": done.then(|| loss(answer.loss(), answer.loss_entries)),
        "duration_ms": done.then_some(ms), "approval_id": act.id(),
        "recovery_codes_voided": done.then_some(voids_codes),
    });
    output.data(&document, || {
        if done {
            let codes = match voids_codes {
                true => {
                    "\nrecovery codes are void, because a loss was accepted; people create new \
                     ones under My account"
                }
                false => "",
            };
            format!(
                "{} is the primary (took {ms} ms)\nfencing: {}\ndata loss: {} ({}){codes}",
                answer.primary,
                fence(answer.fence()),
                loss(answer.loss(), answer.loss_entries),
                answer.loss_reason
            )
        } else {
            progress(act, (answer.approval_count, answer.needed_count), &[])
        }
    })?;
    if done {
        output.note(super::report::HINT);
    }
    let (problem, first) = match (done, answer.fence(), answer.loss()) {
        (false, _, _) | (true, Fence::Acknowledged | Fence::Hook | Fence::Witness, Loss::None) => {
            return Ok(());
        }
        (true, Fence::None, _) => (
            "the old primary was not fenced: both centres may be serving",
            "stop the old primary's nodes now; ",
        ),
        (true, _, Loss::AtMost) => ("writes may be lost, up to the limit shown", ""),
        (true, _, _) => ("the data loss is unknown", ""),
    };
    let next = format!(
        "{first}once the old primary is repaired, tidemark centre reinstate lists the lost writes"
    );
    Err(Failure::new(Exit::Loss, format!("promoted, but {problem}")).next(next))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flags_are_called_unnecessary_only_if_the_witness_would_be_claimed() {
        let mut found = AssessPromotionResponse::default();
        assert_eq!(witness_note(&found), None);
        found.witness_would_grant = true;
        assert!(witness_note(&found).is_some_and(|note| note.contains("no fence hook")));
        found.contested = true;
        assert_eq!(witness_note(&found), None);
    }

    #[test]
    fn a_failure_to_unfreeze_does_not_hide_the_original_failure() {
        let failure = Failure::usage("the loss is unknown").next("accept it by name");
        let left = Failure::internal("node 4 does not answer");
        let combined = with_unfreeze_failure(failure, &left, "west");
        assert_eq!(combined.exit, Exit::Usage);
        assert_eq!(
            combined.to_string(),
            "the loss is unknown; unfreezing the nodes also failed: node 4 does not \
                 answer\n  next: tidemark centre release --centre west; then accept it by name"
        );
    }
}
