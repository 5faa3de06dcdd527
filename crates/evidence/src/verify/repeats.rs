//! The claims that every must-repeat item has an answer, and that each repeat had its effect (I13).

use domain::drill::repeats::RepeatFindings;
use domain::removal::Reply;

use super::claims::{Basis, Claim, found};
use super::contents::{LocalTime, one_line};
use crate::bundle::ClusterFacts;
use crate::counted;
use crate::proof::Severity;

/// The id of the claim about the answers.
pub(super) const ANSWERS: &str = "must-repeat";
/// The id of the claim about the repeats' effect.
pub(super) const EFFECT: &str = "I13";
/// Maximum number of failed repeats that the claim names.
const NAMED_MAX: usize = 5;

/// Returns the node's findings. A listed item that they do not cover counts as unanswered, and such a
/// repeat as unchecked. Bundles up to release 0.3.0 have no findings at all.
fn findings(facts: &ClusterFacts) -> RepeatFindings {
    let mut all = facts.repeats.clone().unwrap_or_default();
    // The node counts no items for a shadow drill, because they need no answer.
    let plan = facts
        .plan()
        .filter(|plan| plan.shadow.is_none() || facts.repeats.is_none());
    let record = plan.and_then(|plan| plan.final_record.as_ref());
    let Some((record, evidence)) = record.and_then(|one| Some((one, one.evidence.as_ref()?)))
    else {
        return all;
    };
    let mut listed = RepeatFindings::default();
    for item in &evidence.must_repeat {
        match record.replies.get(&item.sequence) {
            Some(Reply::Repeated) => listed.repeated += 1,
            Some(Reply::Waived { .. }) => listed.waived += 1,
            Some(Reply::Held) | None => listed.unanswered += 1,
        }
    }
    all.unchecked = all
        .unchecked
        .max(listed.repeated.saturating_sub(all.repeated));
    all.repeated = all.repeated.max(listed.repeated);
    all.waived = all.waived.max(listed.waived);
    let due = evidence
        .unlisted
        .saturating_add(evidence.must_repeat.len() as u64);
    let missing = due.saturating_sub(all.repeated.saturating_add(all.waived));
    all.unanswered = all.unanswered.max(listed.unanswered).max(missing);
    all
}

pub(super) fn answers(facts: &ClusterFacts) -> Claim {
    let items = findings(facts);
    let answered = items.repeated.saturating_add(items.waived);
    let all = answered.saturating_add(items.unanswered);
    let detail = found(items.unanswered == 0, format!("{answered} of {all} items"));
    let what = "An operator repeated or waived every must-repeat item";
    let claim = Claim::new(ANSWERS, what, Basis::Nodes, detail);
    claim.with_severity(Severity::Loss).tested_if(all > 0)
}

/// Returns `None` if nothing was repeated.
pub(super) fn effect(facts: &ClusterFacts) -> Option<Claim> {
    let items = Some(findings(facts)).filter(|items| items.repeated > 0)?;
    let mut parts = vec![counted(items.repeated, "repeat")];
    for (label, count) in [
        ("granted again since", items.granted_again),
        ("not checked by any node", items.unchecked),
        ("without effect", items.failed),
    ] {
        parts.extend((count > 0).then(|| format!("{label}: {count}")));
    }
    let named = items.left.iter().take(NAMED_MAX);
    parts.extend(named.map(|(item, left)| format!("item {item}: {}", one_line(left))));
    let what = "Each repeat removed its credential or right, unless that was granted again";
    let detail = found(items.failed == 0, parts.join("; "));
    Some(Claim::new(EFFECT, what, Basis::Nodes, detail).tested_if(items.unchecked == 0))
}

/// The report's notes on items that it does not list, on unchecked repeats, and on a gap.
pub(super) fn notes(facts: &ClusterFacts, time: &LocalTime) -> Vec<String> {
    let (items, mut notes) = (findings(facts), Vec::new());
    let evidence = facts
        .plan()
        .and_then(|plan| plan.final_record.as_ref()?.evidence.as_ref());
    let unlisted = match evidence {
        Some(evidence) => evidence.unlisted,
        None => items
            .repeated
            .saturating_add(items.waived)
            .saturating_add(items.unanswered),
    };
    if unlisted > 0 {
        notes.push(format!(
            "Must-repeat items that this report does not list: {unlisted}. Of all items, repeated: \
             {}; waived: {}; on hold: {}.",
            items.repeated, items.waived, items.unanswered
        ));
    }
    if facts.repeats.is_none() && items.repeated > 0 {
        let note = "The release that signed this bundle did not check the effect of repeats. \
                    `tidemark doctor` names the accounts whose reset it skipped.";
        notes.push(note.to_owned());
    }
    if let Some(gap) = items.gap {
        let from = match gap.from.0 {
            0 => "the last replicated change".to_owned(),
            _ => time.full(gap.from),
        };
        let until = gap
            .until
            .map_or("on".to_owned(), |at| format!("to {}", time.full(at)));
        let who = if items.is_gap_accepted {
            "Two operators have"
        } else {
            "Nobody has"
        };
        notes.push(format!(
            "Removals of access from {from} {until} may be missing. {who} accepted this gap."
        ));
    }
    notes
}
