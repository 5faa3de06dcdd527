//! Checks for holds, and for removals of access that may be missing (I13).

use std::collections::BTreeMap;

use domain::access::keys::Stage;
use domain::access::registration::OPERATORS_MIN;
use domain::audit::retention::Retention;
use domain::removal::ledger::{self, Cause, DroppedHistory, Item};
use domain::removal::{AccessTarget, Hold, key, mirror, node};
use domain::topology::protection::Mode;
use domain::{SessionId, State};
use proto::health::Code;
use proto::operator::v1::FindingImpact as Impact;

use super::finding::{Finding, Findings, Step};
use super::survey::Survey;

/// With more holds than this, the status gives only their numbers.
const HOLDS_MAX: usize = 10;

const MAY_WORK: &str = "removed access may be usable";

pub(super) fn check(survey: &Survey<'_>, findings: &mut Findings) {
    let state = survey.state;
    findings.all.extend(holds(state));
    let service = state.hold(&AccessTarget::Service).into_iter();
    let nodes = service
        .flat_map(|hold| items(state, hold))
        .filter(is_node_removal);
    findings
        .all
        .extend(nodes.take(HOLDS_MAX).map(|item| node_removal(state, item)));
    findings.all.extend(retired_keys(state));
    findings.otherwise(Code::RemovalHeld, "no accounts are on hold");
    findings
        .all
        .extend(ledger::histories(state).filter_map(|one| gap(state, one)));
    findings.all.extend(branch_gap(survey));
}

fn held(observed: String, step: Step) -> Finding {
    Finding::new(Code::RemovalHeld, Impact::Attention, observed).step(step)
}

/// Repeating an item removes the access again, so it is the safe answer. `which` are the flags.
fn repeat(text: &str, id: &SessionId, which: &str) -> Step {
    Step::command(text, &format!("session answer-holds {id} {which}"))
        .reason("repeat a dropped removal")
}

fn holds(state: &State) -> Vec<Finding> {
    let described = state.holds().filter_map(|hold| describe_hold(state, hold));
    let mut found: Vec<Finding> = described.take(HOLDS_MAX + 1).collect();
    if found.len() > HOLDS_MAX {
        let mut counts = BTreeMap::new();
        for (id, _) in state.holds().flat_map(|hold| &hold.items) {
            *counts.entry(id).or_insert(0_u64) += 1;
        }
        let summarise = |(id, count): (&SessionId, u64)| {
            let step = repeat(
                "repeat them, unless they should be waived",
                id,
                "--repeat-all",
            );
            held(format!("{count} items of {id} are on hold"), step)
        };
        found = counts.into_iter().map(summarise).collect();
    }
    let (left, need) = (
        state.operators().count(),
        state.policy().approvals.max(OPERATORS_MIN),
    );
    if !found.is_empty() && left < need as usize {
        let observed = format!("holds leave {left} of the {need} operators that approvals need");
        let step = "take a backup, and restore it with tidemark backup restore --operators";
        let runbook = "docs/rules/removed-access.md#if-too-few-operators-remain";
        found.push(held(observed, Step::physical(step)).runbook(runbook));
    }
    let blocks = |finding: Finding| finding.effect("the removed access stays blocked");
    found.into_iter().map(blocks).collect()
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

fn node_removal(state: &State, item: &Item) -> Finding {
    let (id, number) = (&item.history, item.change.sequence);
    let operators = state.policy().approvals;
    let Some(member) = node::remaining(state, &item.change) else {
        let observed = format!(
            "item {number} of {id} ({}) names no current member",
            item.change.describe()
        );
        return held(
            observed,
            repeat("close it", id, &format!("--repeat {number}")),
        );
    };
    if ledger::history(state, id).is_some_and(|one| one.cluster != state.cluster()) {
        let observed = format!(
            "item {number} of {id} is about node {member} of the cluster before the restore"
        );
        let step = Step::command(
            "waive it",
            &format!("session answer-holds {id} --waive {number}"),
        )
        .reason("a node of the old cluster")
        .by_operators(operators)
        .check_first(format!("node {member} of this cluster has a new key"));
        return held(observed, step);
    }
    let text =
        "if its key was stolen, rotate the peer CA (docs/runbooks/rotate-ca.md); remove it again";
    let step = Step::command(text, &format!("node remove {member} --confirm {member}"))
        .reason("repeat a dropped removal")
        .by_operators(operators)
        .check_first("it is not its centre's last node; otherwise add another first");
    held(
        format!("node {member} is trusted again, because {id} dropped its removal"),
        step,
    )
    .effect(MAY_WORK)
}

fn is_key_retirement(item: &Item) -> bool {
    let (change, keys) = (&item.change, key::ids(&item.change).count());
    change.of == AccessTarget::Service && keys > 0 && keys == change.removals.len()
}

/// Warns of each key that is in use although a dropped history retired it. Once the key is
/// replaced, only a note remains.
fn retired_keys(state: &State) -> Vec<Finding> {
    let note = |observed: String, step: Step| {
        Finding::new(Code::RemovalHeld, Impact::Note, observed)
            .precheck(Impact::Attention)
            .step(step)
    };
    // Several items may name one key. The first of them that has anything to report is enough.
    let (mut warnings, mut notes) = (BTreeMap::new(), BTreeMap::new());
    let service = state.hold(&AccessTarget::Service).into_iter();
    for item in service.flat_map(|hold| items(state, hold)) {
        let (id, number) = (&item.history, item.change.sequence);
        for key in key::ids(&item.change) {
            let used = state.key(key).filter(|one| one.stage == Stage::InUse);
            if let Some(purpose) = used.map(|one| one.purpose) {
                let observed = format!(
                    "key {key} is in use again, because {id} dropped its retirement, and it may have leaked"
                );
                let step = format!(
                    "rotate it, starting with a new key for the purpose {purpose} in every key file"
                );
                let finding = held(observed, Step::physical(step)).effect(MAY_WORK);
                warnings
                    .entry(key)
                    .or_insert(finding.runbook("docs/operate/operations.md#rotating-keys"));
            } else if notes.len() < HOLDS_MAX && item.reply.is_none() {
                let observed = format!("key {key}, whose retirement {id} dropped, is not in use");
                let step = repeat("close its item", id, &format!("--repeat {number}"));
                notes.entry(key).or_insert(note(observed, step));
            } else if notes.len() < HOLDS_MAX && key::is_withdrawn(state, key) {
                let observed =
                    format!("key {key}, whose retirement {id} dropped, only reads old data");
                let step = Step::command("retire it", &format!("key retire {key} --confirm {key}"));
                notes
                    .entry(key)
                    .or_insert(note(observed, step).precheck(Impact::Note));
            }
        }
    }
    warnings.into_values().chain(notes.into_values()).collect()
}

/// Returns `None` if the hold has only removals of nodes and keys.
fn describe_hold(state: &State, hold: &Hold) -> Option<Finding> {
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
    let items: Vec<&(SessionId, u64)> = items.collect();
    let is_open = |(id, number): &&(SessionId, u64)| {
        ledger::item(state, id, *number).is_none_or(|item| item.reply.is_none())
    };
    let (id, number) = items
        .iter()
        .copied()
        .find(is_open)
        .or(items.first().copied())?;
    let names: Vec<String> = items
        .iter()
        .map(|(id, item)| format!("{id} item {item}"))
        .collect();
    let observed = format!(
        "{subject} is on hold for a dropped removal of access ({})",
        names.join(", ")
    );
    let step = repeat(
        "repeat it, unless it should be waived",
        id,
        &format!("--repeat {number}"),
    );
    Some(held(observed, step))
}

/// Whether the history belongs to the cluster that this one was restored from.
fn is_from_backup(state: &State, history: &DroppedHistory) -> bool {
    let restored = state.founding().and_then(|one| one.restored.as_ref());
    history.cluster != state.cluster()
        || restored
            .zip(history.gap)
            .is_some_and(|(one, gap)| gap.from <= one.at)
}

fn gap(state: &State, history: &DroppedHistory) -> Option<Finding> {
    let (id, period) = (
        &history.id,
        history.open_gap()?.describe(&state.calendar().zone),
    );
    let supply = format!("with tidemark session answer-holds {id} --audit and the file");
    let remedy = match history.cause {
        Cause::Branch if is_from_backup(state, history) => {
            "pass the branch's export or the feed to the restore's --audit".to_owned()
        }
        Cause::Branch => format!(
            "bring back the branch's nodes and, if the gap remains, run tidemark session rollover \
             {id}; or supply its records {supply}"
        ),
        Cause::Promotion { .. } => format!(
            "start the old primary's nodes (the gap remains if the promotion dropped a change to \
             them), or supply its records {supply}"
        ),
        Cause::MainLine => return None,
        Cause::Restore => format!("supply the old cluster's records {supply}"),
    };
    // No file proves that it is the end of a trail, so a restore always keeps a gap.
    let is_supplied = history.cause == Cause::Restore && history.coverage.is_some();
    let stops_archiving = Retention::from_state(state).settings.days.is_some();
    let mut observed = format!(
        "access that was removed {period} may work again, because those records are missing"
    );
    if stops_archiving {
        observed.push_str("; until the gap is closed, no audit record is archived");
    }
    let impact = if is_supplied && !stops_archiving {
        Impact::Note
    } else {
        Impact::Attention
    };
    let step = Step::physical(format!("{remedy}; otherwise accept the gap"))
        .or_run(&format!("session answer-holds {id} --accept-gap"))
        .reason("the records are lost")
        .by_operators(state.policy().approvals)
        .check_first(
            "no more records exist, and that the known removals of that period were made again",
        );
    Some(
        Finding::new(Code::RemovalGap, impact, observed)
            .effect(MAY_WORK)
            .step(step),
    )
}

/// Warns while the branch at this node has not read the removals of the main line.
fn branch_gap(survey: &Survey<'_>) -> Option<Finding> {
    let branch = survey.edge.router().pausing_branch()?.state();
    // A primary that is cut off continues alone, unless it needs the secondary for every response.
    let main = survey.state;
    let is_cut_off = !survey.edge.node().monitor().hears_leader()
        && !survey.is_here(survey.primary())
        && main.policy().protection != Mode::Strict;
    let unread = is_cut_off.then_some(ledger::Gap {
        from: main.header().clock,
        until: None,
    });
    let gap = mirror::gap(&branch)
        .or(unread)
        .filter(|_| !branch.header().ended)?;
    let period = gap.describe(&branch.calendar().zone);
    let observed = format!("access that the main line removed {period} works in this session");
    let step = "start the primary or restore the link, which closes this gap, or remove that access again with --both-lines";
    let finding = Finding::new(Code::RemovalGap, Impact::Attention, observed);
    Some(
        finding
            .effect("the session lacks the primary's last removals")
            .step(Step::physical(step)),
    )
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn a_hold_from_before_rules_version_6_is_named_without_a_ledger_item() {
        let hold = Hold {
            of: AccessTarget::Account("U1".parse().unwrap()),
            items: BTreeSet::from([("drill-1".parse().unwrap(), 7)]),
            baseline: None,
        };
        let text = describe_hold(&State::unfounded(), &hold).unwrap().reason();
        assert!(text.contains(": account U1 is on hold"), "{text}");
        assert!(text.contains("drill-1 item 7"), "{text}");
        assert!(text.contains("answer-holds drill-1 --repeat 7"), "{text}");
    }
}
