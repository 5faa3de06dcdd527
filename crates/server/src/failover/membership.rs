//! Prepares membership changes, including the reinstatement of an old primary.
//!
//! Reinstating a node erases its data. The old primary's log may have a tail: entries that the
//! promotion left out of the new main line. That tail is first copied to a majority of the new
//! primary's nodes.

use std::collections::BTreeSet;

use consensus::cluster::failover::dropped::{FoundTail, added, removals};
use consensus::cluster::monitor::facts::HostFacts;
use consensus::{Node, Proposal};
use domain::audit::{Kind, Row, Verdict};
use domain::topology::centre::Centres;
use domain::topology::centre::nodes::{Change, DroppedTail};
use domain::topology::{cluster, witness};
use domain::{CentreName, NodeId, Rejection, State};
use failover_rules::reinstatement::{FormerCentre, MissingLogs};

use super::{join_ids, rejected, removed_nodes};
use crate::config::address::HostPort;
use crate::config::certificates::expired_anchors;
use crate::convert::status::Refusal;

/// The number of dropped records that are read at once.
pub(super) const PAGE: usize = 4096;

/// The plan for reinstating an old primary, as shown to the operators.
pub struct Reinstatement {
    /// The returning nodes, under their new ids.
    pub add: Vec<cluster::Node>,
    /// The old primary's log entries that the new main line lacks. Reinstatement erases them from
    /// the old primary.
    pub found: FoundTail,
    /// The new primary's nodes that hold a copy of the entries in `found`.
    pub kept_at: Vec<NodeId>,
    /// The first audit records of the entries in `found`.
    pub records: Vec<Row>,
    /// Whether the old primary had acknowledged any of them, if a witnessed promotion shows that.
    pub acknowledged: Option<bool>,
    /// Current members whose removal the promotion dropped.
    pub removed: Vec<NodeId>,
}

pub(crate) fn centres<'a>(node: &Node, state: &'a State) -> Result<&'a Centres, Refusal> {
    let centres = state.centres();
    centres.ok_or_else(|| rejected(node, state, Rejection::NotFounded))
}

fn not_reinstated(why: impl ToString) -> Refusal {
    let why = why.to_string();
    Refusal::NotReinstated { why }
}

/// Refuses a change that would leave the main line without a quorum.
///
/// # Errors
/// `TOO_MANY`, which invites a retry. If the change is also invalid, that rejection is returned
/// instead, because a retry could never succeed.
pub fn check_quorum(node: &Node, state: &State, change: &Change) -> Result<(), Refusal> {
    if node.membership().keeps_quorum_during(change) {
        return Ok(());
    }
    let invalid = domain::topology::centre::may_change_nodes(state, change).err();
    Err(rejected(node, state, invalid.unwrap_or(Rejection::TooMany)))
}

/// Validates the addresses in a membership change. A new node's address must be well formed. A
/// moved node must respond at its new address, because a typo could cost the quorum.
///
/// # Errors
/// `BAD_VALUES` with the cause. An invalid move is not probed; the state machine rejects it later.
pub async fn check_new_address(node: &Node, state: &State, change: &Change) -> Result<(), Refusal> {
    let is_valid = |_: &_| domain::topology::centre::may_change_nodes(state, change).is_ok();
    let centres = centres(node, state)?;
    // Skip addresses that the cluster already knows. A reinstated node reuses its old address,
    // which an earlier release may have accepted without validation.
    let members = centres.all().flat_map(|centre| &centre.nodes);
    let retired = centres.retired.values().map(|former| &former.address);
    let known: BTreeSet<&String> = members.map(|one| &one.address).chain(retired).collect();
    let added = change
        .add
        .iter()
        .filter(|one| !known.contains(&one.address));
    let malformed = added.filter_map(|one| one.address.parse::<HostPort>().err());
    let problems: Vec<String> = malformed.collect();
    if !problems.is_empty() && domain::topology::centre::may_change_nodes(state, change).is_ok() {
        return Err(rejected(node, state, Rejection::BadValues(problems)));
    }
    let Some(moved) = change.moved.as_ref().filter(is_valid) else {
        return Ok(());
    };
    let peer = consensus::replication::transport::peers::Peer {
        node: moved.id,
        centre: change.centre.clone(),
        address: moved.address.clone(),
    };
    node.peers().probe(&peer).await.map_err(|cause| {
        let problem = format!(
            "the peer listener of node {} does not respond at {}",
            peer.node, peer.address
        );
        let next = "start the node there first, and check the port".to_owned();
        rejected(
            node,
            state,
            Rejection::BadValues(vec![problem, cause, next]),
        )
    })
}

/// Copies the log entries that a promotion dropped (`tail`) to the primary's nodes. Returns the
/// nodes that now hold them.
///
/// # Errors
/// `NOT_REINSTATED` unless a majority of the primary's nodes holds the copy.
pub async fn preserve_tail(
    node: &Node,
    state: &State,
    tail: &DroppedTail,
) -> Result<Vec<NodeId>, Refusal> {
    let primary = &centres(node, state)?.primary;
    let members: Vec<NodeId> = primary.nodes.iter().map(|member| member.id).collect();
    let needed = members.len() / 2 + 1;
    let kept_at = node.dropped_tails().replicate_tail(tail, members).await;
    if kept_at.len() < needed {
        return Err(not_reinstated(format!(
            "the entries to be dropped were copied to {} nodes of {}, and {needed} are needed",
            kept_at.len(),
            primary.name
        )));
    }
    Ok(kept_at)
}

/// Holds the dropped removals of every node that the change would wipe (I13).
///
/// # Errors
/// `NOT_REINSTATED` if such a node cannot be read. The state machine rejects an invalid change later.
pub async fn hold_removals(node: &Node, state: &State, change: &Change) -> Result<(), Refusal> {
    if domain::topology::centre::may_change_nodes(state, change).is_err() {
        return Ok(());
    }
    removals::record_before_wipe(node, change)
        .await
        .map_err(not_reinstated)
}

/// Plans the return of the old primary's nodes, except those in `dead`. First reads the log entries
/// that the promotion dropped, and copies them to the new primary.
///
/// # Errors
/// `NOT_REINSTATED` if the centre has no retired nodes, or the dropped entries cannot be read or
/// copied.
pub async fn assess_reinstatement(
    node: &Node,
    state: &State,
    name: &CentreName,
    dead: &BTreeSet<NodeId>,
    records_max: usize,
) -> Result<Reinstatement, Refusal> {
    let centres = centres(node, state)?;
    if centres.named(name).is_none() {
        return Err(rejected(node, state, Rejection::NoSuchCentre));
    }
    let tails = node.dropped_tails();
    let genesis = tails.genesis(state.header().epoch).await;
    let added = added::known(node)
        .into_iter()
        .filter(|peer| peer.centre == *name);
    let added = added.map(|peer| cluster::Node {
        id: peer.node,
        address: peer.address,
    });
    let former = FormerCentre::find(centres, name, genesis.as_deref(), added);
    if former.nodes.is_empty() {
        return Err(not_reinstated(format!(
            "{name} has no retired nodes to reinstate; use tidemark node replace for single nodes"
        )));
    }
    let sources = former.nodes.iter().map(|one| one.id).collect();
    let found = tails.find_tail(sources, &former.members).await;
    let mut found = found.map_err(not_reinstated)?;
    // A node that has only just returned has sent no report yet.
    node.monitor().poll_peers().await;
    found.tail.lost = lost_nodes(node, name, &former, &found, dead)?;
    let kept_at = preserve_tail(node, state, &found.tail).await?;
    if !kept_at.contains(&node.id()) {
        return Err(not_reinstated(format!(
            "this node has no copy of the entries to be dropped; repeat at node {}",
            join_ids(&kept_at, ", ")
        )));
    }
    let records = node
        .dropped_tails()
        .kept_tail(&found.tail, found.tail.from, records_max);
    let records = records.await.map_err(not_reinstated)?;
    // The dropped entries may have removed or replaced some of the nodes.
    let last = found.last_members(name);
    let removed = removed_nodes::slots(node, found.tail.epoch).await;
    let removed = removed.map_err(not_reinstated)?;
    let add = former.returning(centres, state.header().rules_version, &last, dead, &removed);
    if add.is_empty() {
        return Err(not_reinstated(format!(
            "operators had removed every surviving node of {name}: add nodes with tidemark node add, \
             and read the dropped records with tidemark audit list --line {}",
            consensus::storage::layout::dropped_name(&found.tail)
        )));
    }
    let change = Change {
        centre: name.clone(),
        add,
        remove: BTreeSet::new(),
        tail: Some(Box::new(found.tail.clone())),
        moved: None,
    };
    hold_removals(node, state, &change).await?;
    let acknowledged = was_acknowledged(node, state, &found).await?;
    if acknowledged == Some(true) && !witness::reinstatement::is_loss_recorded(state) {
        let command = domain::Command::Witness(Box::new(witness::Command::LossFound));
        node.main()
            .propose(Proposal::by_node(node.id(), command))
            .await?;
    }
    check_returning(node, state, &change)?;
    Ok(Reinstatement {
        add: change.add,
        acknowledged,
        removed: removed
            .iter()
            .filter_map(|slot| Some(centres.node_in_slot(*slot)?.id))
            .collect(),
        found,
        kept_at,
        records,
    })
}

/// Returns the old primary's nodes whose logs could not be read; the operator must have listed each
/// in `dead`. Returns none if no committed entry can be missing: a majority was read, and the unread
/// nodes were no quorum after the dropped entries either.
fn lost_nodes(
    node: &Node,
    name: &CentreName,
    former: &FormerCentre,
    found: &FoundTail,
    dead: &BTreeSet<NodeId>,
) -> Result<BTreeSet<NodeId>, Refusal> {
    let (members, read) = (&former.members, &found.tail.read);
    if let Some(alive) = read.intersection(dead).next() {
        return Err(not_reinstated(format!(
            "node {alive} is reachable, so it cannot be named dead"
        )));
    }
    let last = found.last_members(name);
    let is_behind = |id| node.monitor().is_behind_predecessor(id);
    let Some(MissingLogs {
        lost,
        behind,
        counted,
        members: all,
    }) = former.missing_logs(read, &last, &found.voters, is_behind)
    else {
        return Ok(BTreeSet::new());
    };
    if lost.is_subset(dead) {
        return Ok(lost);
    }
    let skipped = lost.iter().filter(|id| !found.problems.contains_key(id));
    let skipped = skipped.map(|id| match node.centres().node_in_slot(*id) {
        Some(new) => format!(
            "the old log of node {id} is not read, because member {} has its number",
            new.id
        ),
        None if !last.contains(id) && found.voters.0.iter().any(|set| set.contains(id)) => {
            format!("node {id} was removed but still voted, and is not read")
        }
        None => format!("node {id} was added in dropped entries, and has not been read"),
    });
    let behind = behind.iter().map(|id| {
        format!(
            "node {id} is read but not counted, because the promotion dropped its addition or replacement"
        )
    });
    let unread = found.problems.values().cloned();
    let changed = (!last.is_empty() && last != *members).then(|| {
        format!(
            "dropped entries changed its nodes from {} to {}, and both sets are counted",
            join_ids(members, ", "),
            join_ids(&last, ", ")
        )
    });
    let problems: Vec<String> = changed
        .into_iter()
        .chain(unread)
        .chain(skipped)
        .chain(behind)
        .collect();
    Err(not_reinstated(format!(
        "only {} of {} nodes of {name} are reachable, and only a majority holds every acknowledged \
         write ({}). Start the others. If they are permanently lost, accept an incomplete list with \
         --name-dead {}",
        counted,
        all,
        problems.join("; "),
        join_ids(&lost, ",")
    )))
}

/// Under the witness's grant, the old primary acknowledged a dropped write only if it degraded
/// anyway, as after an override, or if the secondary had lost a protected entry.
async fn was_acknowledged(
    node: &Node,
    state: &State,
    found: &FoundTail,
) -> Result<Option<bool>, Refusal> {
    let (tail, order) = (&found.tail, state.promotion_order());
    let Some(order) = order.filter(|one| one.claim.is_some() && one.terms.epoch == tail.epoch + 1)
    else {
        return Ok(None);
    };
    let degrades = |row: &Row| row.kind == Kind::ProtectionDegraded && row.verdict == Verdict::Done;
    let is_lost =
        found.protected > Some(order.terms.boundary) || has_record(node, tail, degrades).await?;
    Ok((is_lost || tail.lost.is_empty()).then_some(is_lost))
}

/// Searches this node's copy of the dropped records.
async fn has_record(
    node: &Node,
    tail: &DroppedTail,
    matches: impl Fn(&Row) -> bool,
) -> Result<bool, Refusal> {
    for from in (tail.from..tail.head.sequence).step_by(PAGE) {
        let rows = node.dropped_tails().kept_tail(tail, from, PAGE).await;
        if rows.map_err(not_reinstated)?.iter().any(&matches) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Refuses to wipe a retired node that could not run afterwards.
///
/// # Errors
/// `NOT_REINSTATED`, with each node's problem.
pub fn check_returning(node: &Node, state: &State, change: &Change) -> Result<(), Refusal> {
    let centres = centres(node, state)?;
    let returning = centres.retired.keys().filter(|old| {
        change
            .add
            .iter()
            .any(|new| centres.next_id_in_slot(new.id) == old.next_incarnation())
    });
    let added = added::known(node).into_iter().map(|peer| peer.node);
    let added = added.filter(|id| change.add.iter().any(|new| new.id.slot() == id.slot()));
    let problems: Vec<String> = returning
        .copied()
        .chain(added)
        .filter_map(|id| returning_problem(node, state, id))
        .map(|problem| format!("{}: {}", problem.cause, problem.step))
        .collect();
    match problems.is_empty() {
        true => Ok(()),
        false => Err(not_reinstated(problems.join("; "))),
    }
}

/// The rules version that all current nodes support. The leader may raise the line to it at any moment.
fn coming_rules(node: &Node, state: &State) -> u32 {
    let members = state.key_holders().into_iter();
    let reported = members.filter_map(|id| Some(node.monitor().recent_report(id)?.rules));
    reported
        .fold(node.versions().rules, u32::min)
        .max(state.header().rules_version)
}

/// An obstacle to a node's return, and the step that removes it.
pub(crate) struct ReturningProblem {
    pub(crate) cause: String,
    pub(crate) step: String,
}

/// Returns why a retired node could not run on this main line, by its latest report. To respond, it
/// has already shown a valid peer certificate.
pub(crate) fn returning_problem(
    node: &Node,
    state: &State,
    id: NodeId,
) -> Option<ReturningProblem> {
    let report = node.monitor().recent_report(id)?;
    let facts = HostFacts::read(report.facts?);
    // A node that has just started reports no keys yet.
    let mut needed = state
        .keys()
        .filter(|key| key.needed() && !facts.key_proofs.is_empty());
    let missing = needed.find(|key| !facts.key_proofs.contains(&key.reference().code));
    let wrapping = facts
        .key_wrapping
        .as_ref()
        .filter(|one| !one.problem.is_empty());
    let (cause, step) = if let Some(key) = missing {
        let step = format!("copy the key file to node {id} from a node of the primary");
        (format!("lacks key {}", key.id), step)
    } else if let Some(wrapping) = wrapping {
        let step = format!("repair the key source of node {id}");
        (
            format!("cannot unwrap its key file ({})", wrapping.problem),
            step,
        )
    } else if report.rules < coming_rules(node, state) {
        let step = format!("install this release on node {id}, and restart it");
        (format!("runs version {}", report.version), step)
    } else {
        let (file, _) = expired_anchors(&facts.certificates, node.base_time()).next()?;
        let step = format!("replace the certificates in {file} at node {id}");
        (format!("trusts only expired certificates in {file}"), step)
    };
    let cause = format!("node {id} {cause}");
    Some(ReturningProblem { cause, step })
}
