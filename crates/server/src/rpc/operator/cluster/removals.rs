//! Reports holds, and removals that may be missing (I13), for `status` and `doctor`.

use std::collections::{BTreeMap, BTreeSet};

use domain::State;
use domain::access::keys::Stage;
use domain::access::registration::OPERATORS_MIN;
use domain::audit::retention::Retention;
use domain::removal::ledger::{self, Cause, DroppedHistory, Item};
use domain::removal::{key, legacy, mirror, node};
use domain::schedule::session::{AccessTarget, Hold};
use proto::operator::v1::{RemovalCheck, Verdict};

use super::reasons::Reason;
use crate::edge::Edge;

/// With more holds than this, the status gives only their numbers.
const HOLDS_MAX: usize = 10;
/// Maximum number of accounts that one check names.
const NAMED_MAX: usize = 1_000;

pub(super) fn reasons(state: &State) -> Vec<Reason> {
    let mut texts: Vec<String> = state
        .holds()
        .filter_map(|hold| describe_hold(state, hold))
        .take(HOLDS_MAX + 1)
        .collect();
    if texts.len() > HOLDS_MAX {
        let mut counts = BTreeMap::new();
        for (id, _) in state.holds().flat_map(|hold| &hold.items) {
            *counts.entry(id).or_insert(0_u64) += 1;
        }
        let text = |(id, count)| {
            format!(
                "{count} items of {id} are on hold: repeat or waive them with tidemark session answer-holds {id}"
            )
        };
        texts = counts.into_iter().map(text).collect();
    }
    let (left, need) = (
        state.operators().count(),
        state.policy().approvals.max(OPERATORS_MIN),
    );
    if !texts.is_empty() && left < need as usize {
        texts.push(format!(
            "holds leave {left} of the {need} operators that approvals need: take a backup, and restore \
             it with tidemark backup restore --operators (docs/rules/removed-access.md)"
        ));
    }
    let service = state.hold(&AccessTarget::Service).into_iter();
    let nodes = service
        .flat_map(|hold| items(state, hold))
        .filter(is_node_removal);
    texts.extend(
        nodes
            .take(HOLDS_MAX)
            .map(|item| describe_node_removal(state, item)),
    );
    let holds = texts.into_iter().map(|text| (Verdict::Warning, text));
    holds
        .chain(retired_keys(state))
        .chain(ledger::histories(state).filter_map(|one| gap(state, one)))
        .collect()
}

fn items<'a>(state: &'a State, hold: &'a Hold) -> impl Iterator<Item = &'a Item> {
    hold.items
        .iter()
        .filter_map(|(id, number)| ledger::item(state, id, *number))
}

fn is_node_removal(item: &&Item) -> bool {
    let (change, nodes) = (&item.change, node::slots(&item.change).count());
    change.of == AccessTarget::Service && nodes > 0 && nodes == change.removals.len()
}

fn describe_node_removal(state: &State, item: &Item) -> String {
    let (id, number) = (&item.history, item.change.sequence);
    let answer = format!("tidemark session answer-holds {id}");
    match node::remaining(state, &item.change) {
        Some(member)
            if ledger::history(state, id).is_some_and(|one| one.cluster != state.cluster()) =>
        {
            format!(
                "item {number} of {id} is about node {member} of the cluster before the restore: two \
             operators run {answer} --waive {number} --reason TEXT"
            )
        }
        Some(member) => format!(
            "node {member} is trusted again, because {id} dropped its removal: two operators run \
             tidemark node remove {member} --reason TEXT (if it is its centre's last node, add another \
             first), or keep it with {answer} --waive {number} --reason TEXT; if its key was stolen, \
             rotate the peer CA (docs/runbooks/rotate-ca.md)"
        ),
        None => format!(
            "item {number} of {id} ({}) names no current member: close it with {answer} --repeat {number}",
            item.change.describe()
        ),
    }
}

fn is_key_retirement(item: &Item) -> bool {
    let (change, keys) = (&item.change, key::ids(&item.change).count());
    change.of == AccessTarget::Service && keys > 0 && keys == change.removals.len()
}

/// Warns of each key that is in use although a dropped history retired it. Once the key is
/// replaced, only a note remains.
fn retired_keys(state: &State) -> Vec<Reason> {
    // Several items may name one key. The first of them that has anything to report is enough.
    let (mut warnings, mut notes) = (BTreeMap::new(), BTreeMap::new());
    let service = state.hold(&AccessTarget::Service).into_iter();
    for item in service.flat_map(|hold| items(state, hold)) {
        let (id, number) = (&item.history, item.change.sequence);
        for key in key::ids(&item.change) {
            let used = state.key(key).filter(|one| one.stage == Stage::InUse);
            if let Some(purpose) = used.map(|one| one.purpose) {
                warnings.entry(key).or_insert_with(|| format!(
                    "key {key} is in use again, because {id} dropped its retirement, and it may have \
                     leaked: rotate it, starting with tidemark key add FILE --purpose {purpose} \
                     (docs/operate/operations.md)"
                ));
            } else if notes.len() < HOLDS_MAX && item.reply.is_none() {
                notes.entry(key).or_insert_with(|| format!(
                    "key {key}, whose retirement {id} dropped, is not in use: close its item with \
                     tidemark session answer-holds {id} --repeat {number}"
                ));
            } else if notes.len() < HOLDS_MAX && key::is_withdrawn(state, key) {
                notes.entry(key).or_insert_with(|| format!(
                    "key {key}, whose retirement {id} dropped, only reads old data: retire it with \
                     tidemark key retire {key} --confirm {key}"
                ));
            }
        }
    }
    let warnings = warnings.into_values().map(|text| (Verdict::Warning, text));
    let notes = notes.into_values().map(|text| (Verdict::Ok, text));
    warnings.chain(notes).collect()
}

/// Returns `None` if the hold has only removals of nodes and keys.
fn describe_hold(state: &State, hold: &Hold) -> Option<String> {
    let subject = match &hold.of {
        AccessTarget::Account(id) => format!("account {id}"),
        AccessTarget::Participant(id) => format!("participant {id}"),
        AccessTarget::Cards => "a set of revoked smartcards".to_owned(),
        AccessTarget::Service => "a setting of the service".to_owned(),
        other @ (AccessTarget::Caller(_)
        | AccessTarget::Grant(_)
        | AccessTarget::Application(_)) => other.to_string(),
    };
    // Before rules version 6, a hold's items are not in the ledger.
    let items = hold
        .items
        .iter()
        .filter(|(id, number)| {
            ledger::item(state, id, *number)
                .is_none_or(|item| !is_node_removal(&item) && !is_key_retirement(item))
        })
        .take(HOLDS_MAX);
    let items: Vec<_> = items
        .map(|(id, item)| format!("{id} item {item}"))
        .collect();
    let text = format!(
        "{subject} is on hold for a dropped removal of access: repeat or waive {} with tidemark session answer-holds",
        items.join(", ")
    );
    (!items.is_empty()).then_some(text)
}

/// Whether the history belongs to the cluster that this one was restored from.
fn is_from_backup(state: &State, history: &DroppedHistory) -> bool {
    let restored = state.founding().and_then(|one| one.restored.as_ref());
    history.cluster != state.cluster()
        || restored
            .zip(history.gap)
            .is_some_and(|(one, gap)| gap.from <= one.at)
}

fn gap(state: &State, history: &DroppedHistory) -> Option<Reason> {
    let (id, period) = (
        &history.id,
        history.open_gap()?.describe(&state.calendar().zone),
    );
    let remedy = match history.cause {
        Cause::Branch if is_from_backup(state, history) => {
            "pass the branch's export or the feed to the restore's --audit".to_owned()
        }
        Cause::Branch => format!(
            "bring back the branch's nodes and, if the gap remains, run tidemark session rollover {id}; or supply its records with tidemark session answer-holds {id} --audit FILE"
        ),
        Cause::Promotion { .. } => format!(
            "start the old primary's nodes (the gap remains if the promotion dropped a change to them), or supply its records with tidemark session answer-holds {id} --audit FILE"
        ),
        Cause::MainLine => return None,
        Cause::Restore => format!(
            "supply the old cluster's records with tidemark session answer-holds {id} --audit FILE"
        ),
    };
    // No file proves that it is the end of a trail, so a restore always keeps a gap.
    let is_supplied = history.cause == Cause::Restore && history.coverage.is_some();
    let stops_archiving = Retention::from_state(state).settings.days.is_some();
    let mut text = format!(
        "access that was removed {period} may work again, because those records are missing: {remedy}; \
         or two operators run tidemark session answer-holds {id} --accept-gap"
    );
    if stops_archiving {
        text.push_str("; until then, no audit record is archived");
    }
    Some((
        if is_supplied && !stops_archiving {
            Verdict::Ok
        } else {
            Verdict::Warning
        },
        text,
    ))
}

/// Warns while the branch at this node has not read the removals of the main line.
pub(super) fn branch_gap(edge: &Edge) -> Option<Reason> {
    let branch = edge.router().pausing_branch()?.state();
    let gap = mirror::gap(&branch).filter(|_| !branch.header().ended)?;
    let text = format!(
        "access that the main line removed {} works in this session: start the primary, which closes \
         this gap, or remove that access again with --both-lines",
        gap.describe(&branch.calendar().zone)
    );
    Some((Verdict::Warning, text))
}

pub(super) fn checks(edge: &Edge, state: &State) -> Vec<RemovalCheck> {
    let check = |name: &str, (verdict, text): Reason| RemovalCheck {
        check: name.to_owned(),
        verdict: verdict.into(),
        text,
    };
    let gaps = ledger::histories(state).filter_map(|one| gap(state, one));
    let gaps = gaps.chain(branch_gap(edge));
    let mut checks: Vec<_> = gaps.map(|gap| check("GAP", gap)).collect();
    let skipped = legacy::skipped_repeats(state)
        .map(|(id, item)| format!("{} ({id}: {})", item.of, item.describe()));
    let skipped: BTreeSet<_> = skipped.collect();
    if !skipped.is_empty() {
        let count = skipped.len();
        let named: Vec<_> = skipped.into_iter().take(NAMED_MAX).collect();
        let text = format!(
            "an earlier release recorded {count} removals as repeated, but the accounts still have what was removed: {}",
            named.join(", ")
        );
        checks.push(check("SKIPPED_RESETS", (Verdict::Warning, text)));
    }
    checks
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hold_from_before_rules_version_6_is_named_without_a_ledger_item() {
        let hold = Hold {
            of: AccessTarget::Account("U1".parse().unwrap()),
            items: BTreeSet::from([("drill-1".parse().unwrap(), 7)]),
            baseline: None,
        };
        let text = describe_hold(&State::unfounded(), &hold).unwrap();
        assert!(text.starts_with("account U1 is on hold"), "{text}");
        assert!(text.contains("drill-1 item 7"), "{text}");
    }
}
