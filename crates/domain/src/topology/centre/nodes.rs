//! Membership changes: adding, removing, replacing and reinstating nodes.
//!
//! A node id combines a slot (the node's fixed number in certificates and configuration) with an
//! incarnation count. Raft assumes that a node never forgets its votes or its log. A node that
//! loses its disk therefore rejoins under the slot's next id, with the same certificate and
//! configuration.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::{Centres, RetiredNode, address};
use crate::access::approval;
use crate::access::registration::validate_reason;
use crate::apply::envelope::Actor;
use crate::apply::outcome::{Answer, Rejection};
use crate::apply::rules::Rules;
use crate::apply::{Context, Effect};
use crate::audit::{Event, Facts, Head, Kind, NodeChange};
use crate::line::LogId;
use crate::primitives::id::{CentreName, NodeId};
use crate::state::{Digested, State};
use crate::topology::cluster::{self, Node};
use crate::topology::witness;

/// Maximum nodes per centre.
pub const NODES_MAX: usize = 9;
/// Maximum length of a node's address, in bytes.
pub const ADDRESS_BYTES_MAX: usize = 256;
/// The most ids that a reinstatement may skip in one slot.
const SKIPPED_IDS_MAX: usize = 16;

/// Describes the log entries that the old primary has but that the new main line lacks after a
/// promotion. The entries are read and saved before the old primary's nodes are wiped.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DroppedTail {
    /// The old main line's epoch.
    pub epoch: u64,
    /// The node from which the entries were read: the one with the greatest last log id.
    pub node: NodeId,
    /// The old primary's nodes that responded when their logs were read.
    pub read: BTreeSet<NodeId>,
    /// The last entry that this node knew to be committed.
    pub applied: LogId,
    /// The last entry in this node's log.
    pub last: LogId,
    /// The sequence number of the first audit record that the main line does not have.
    pub from: u64,
    /// The head of the old primary's audit chain.
    pub head: Head,
    /// The old primary's nodes that were lost. Empty if a majority responded. Acknowledged writes
    /// that only the lost nodes held are missing from the saved entries.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub lost: BTreeSet<NodeId>,
}

/// A membership change for one centre. Two operators must approve it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Change {
    /// The centre.
    pub centre: CentreName,
    /// The nodes to add.
    pub add: Vec<Node>,
    /// The nodes to remove permanently.
    pub remove: BTreeSet<NodeId>,
    /// If the change reinstates an old primary, the log entries that only it has. They are dropped.
    pub tail: Option<Box<DroppedTail>>,
    /// A node and its new address. A move cannot be combined with other changes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub moved: Option<Node>,
}

impl Change {
    /// Returns the arguments that are displayed to an operator for signing.
    #[must_use]
    pub fn arguments(&self) -> Vec<(&'static str, String)> {
        if let Some(movement) = self.movement() {
            return vec![("centre", self.centre.to_string()), ("move", movement)];
        }
        let tail = self.tail.as_ref();
        let tail = tail.map_or_else(|| "nothing".to_owned(), |tail| tail.describe());
        vec![
            ("centre", self.centre.to_string()),
            ("add", self.added()),
            ("remove", join_ids(self.remove.iter())),
            ("dropped", tail),
        ]
    }

    fn movement(&self) -> Option<String> {
        let node = self.moved.as_ref()?;
        Some(format!("{} to {}", node.id, node.address))
    }

    fn added(&self) -> String {
        let nodes = self.add.iter();
        let nodes: Vec<String> = nodes
            .map(|node| format!("{} at {}", node.id, node.address))
            .collect();
        nodes.join(", ")
    }
}

impl DroppedTail {
    /// Returns the number of audit records that only the old primary has.
    #[must_use]
    pub fn records(&self) -> u64 {
        self.head.sequence.saturating_sub(self.from)
    }

    fn describe(&self) -> String {
        let lost = match self.lost.is_empty() {
            true => String::new(),
            false => format!(", and not what node {} had", join_ids(self.lost.iter())),
        };
        format!(
            "epoch {}, entries to {}, {} audit records from {} on, head {}, of node {}{lost}",
            self.epoch,
            self.last,
            self.records(),
            self.from,
            self.head.hash,
            self.node,
        )
    }
}

fn join_ids<'a>(nodes: impl Iterator<Item = &'a NodeId>) -> String {
    let nodes: Vec<String> = nodes.map(ToString::to_string).collect();
    nodes.join(", ")
}

/// The secondary's members before a membership change. Until both the old and the new members have
/// the change, a write is protected only once a majority of each set has it. Otherwise a promotion
/// that knows only the old set could wrongly report no data loss.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FormerMembers {
    /// The previous members.
    pub nodes: BTreeSet<NodeId>,
    /// The log index of the membership change.
    pub until: u64,
}

impl Centres {
    /// Returns the current node in the same slot as `place` (see `NodeId::slot`).
    #[must_use]
    pub fn node_in_slot(&self, place: NodeId) -> Option<&Node> {
        let mut nodes = self.all().flat_map(|centre| &centre.nodes);
        nodes.find(|node| node.id.slot() == place.slot())
    }

    /// Returns the id that the next node in the same slot as `place` must have (see
    /// `NodeId::slot`).
    #[must_use]
    pub fn next_id_in_slot(&self, place: NodeId) -> NodeId {
        let used = self.all().flat_map(|centre| &centre.nodes);
        let used = used.map(|node| node.id).chain(self.retired.keys().copied());
        let last = used.filter(|id| id.slot() == place.slot()).max();
        last.map_or(place.slot(), NodeId::next_incarnation)
    }

    /// Iterates over the ids that a reinstated node may get, in ascending order. It needs a later
    /// one than the next if the promotion dropped its replacement: a machine wipes its disk only for
    /// an id greater than its own.
    pub fn reinstatement_ids(
        &self,
        place: NodeId,
        rules_version: u32,
    ) -> impl Iterator<Item = NodeId> + use<> {
        let skipped = if Rules::from_version(rules_version).skips_ids_in_reinstatements() {
            SKIPPED_IDS_MAX
        } else {
            0
        };
        self.unused_ids(place).take(skipped + 1)
    }

    fn unused_ids(&self, place: NodeId) -> impl Iterator<Item = NodeId> + use<> {
        let next = self.next_id_in_slot(place);
        std::iter::successors(Some(next), |id| Some(id.next_incarnation()))
    }

    /// Returns the reasons why the change is invalid, if any.
    fn problems(&self, change: &Change, rules_version: u32) -> Vec<String> {
        let mut problems = Vec::new();
        let Some(centre) = self.named(&change.centre) else {
            return problems;
        };
        if change.add.is_empty() && change.remove.is_empty() {
            problems.push("nothing would change".to_owned());
        }
        for id in &change.remove {
            if !centre.nodes.iter().any(|node| node.id == *id) {
                problems.push(format!("{} has no node {id}", change.centre));
            }
        }
        let mut places = BTreeSet::new();
        for node in &change.add {
            let stays = self.node_in_slot(node.id);
            let stays = stays.filter(|other| !change.remove.contains(&other.id));
            let mut ids = self.reinstatement_ids(node.id, rules_version);
            let is_reinstated = change.tail.is_some() && ids.any(|id| id == node.id);
            if let Some(other) = stays {
                problems.push(format!("node {} has the place of {}", other.id, node.id));
            } else if node.id != self.next_id_in_slot(node.id) && !is_reinstated {
                let next = self.next_id_in_slot(node.id);
                problems.push(format!("the next node at that place is {next}"));
            }
            if !places.insert(node.id.slot()) || node.id.slot().0 == 0 {
                problems.push(format!("{} is no id for a new node", node.id));
            }
            let port = node.address.rsplit_once(':').map(|(_, port)| port.parse());
            let is_address = matches!(port, Some(Ok(1u16..)));
            if !is_address || node.address.len() > ADDRESS_BYTES_MAX {
                problems.push(format!("\"{}\" is no host and port", node.address));
            }
        }
        let stay = centre.nodes.len().saturating_sub(change.remove.len());
        let reuses = |id: &NodeId| change.add.iter().any(|node| node.id.slot() == id.slot());
        // A node that is replaced in its own slot has its disk wiped, so it cannot vote on this
        // change. The remaining nodes must be a majority.
        if *centre == self.primary
            && change.remove.iter().any(reuses)
            && stay <= centre.nodes.len() / 2
        {
            problems.push(format!(
                "more than half of {}'s nodes must stay: they decide this",
                change.centre
            ));
        }
        let left = centre.nodes.len() + change.add.len();
        match left.saturating_sub(change.remove.len()) {
            0 => problems.push(format!("{} would have no node", change.centre)),
            1..=NODES_MAX => {}
            _ => problems.push(format!("a centre has at most {NODES_MAX} nodes")),
        }
        problems
    }

    fn after(&self, change: &Change, index: u64, degraded: bool) -> Self {
        if let Some(moved) = &change.moved {
            return address::apply(self, moved);
        }
        let mut centres = self.clone();
        centres.changed_at = Some(index);
        centres.former = None;
        let secondary = centres.secondary.as_ref();
        let protects = secondary.filter(|secondary| secondary.name == change.centre);
        if let Some(secondary) = protects
            && !degraded
        {
            centres.former = Some(FormerMembers {
                nodes: secondary.nodes.iter().map(|node| node.id).collect(),
                until: index,
            });
        }
        let mut retired = Vec::new();
        let all = std::iter::once(&mut centres.primary).chain(&mut centres.secondary);
        for centre in all.filter(|centre| centre.name == change.centre) {
            let (removed, mut stay): (Vec<Node>, Vec<Node>) = std::mem::take(&mut centre.nodes)
                .into_iter()
                .partition(|node| change.remove.contains(&node.id));
            stay.extend(change.add.iter().cloned());
            centre.nodes = stay;
            retired = removed;
        }
        // A wiped machine keeps its audit trails under a skipped id, and they are read only if that
        // id is retired.
        for node in &change.add {
            let skipped = self.unused_ids(node.id).take_while(|id| *id < node.id);
            retired.extend(skipped.map(|id| Node { id, ..node.clone() }));
        }
        for node in retired {
            centres.retired.insert(
                node.id,
                RetiredNode {
                    centre: change.centre.clone(),
                    address: node.address,
                },
            );
        }
        centres
    }
}

/// Checks that the membership change is possible.
///
/// # Errors
/// The reason why it is not.
pub fn may_change_nodes(state: &State, change: &Change) -> Result<(), Rejection> {
    let centres = state.centres().ok_or(Rejection::NotFounded)?;
    if let Some(switch) = &centres.switch {
        return Err(Rejection::CentreSwitching {
            to: switch.to.clone(),
        });
    }
    // Allow one change at a time: a write can wait for at most two sets of members, old and new.
    // While degraded it waits for none, and operators must be able to undo a change that cannot
    // complete, such as the addition of a node that never starts.
    let may_overlap = state.rules().overlaps_node_changes_while_degraded()
        && state.header.protection.degraded_since.is_some();
    if centres.former.is_some() && !may_overlap {
        return Err(Rejection::TooMany);
    }
    if centres.named(&change.centre).is_none() {
        return Err(Rejection::NoSuchCentre);
    }
    if let Some(moved) = &change.moved {
        state.rules().require(Rules::moves_nodes)?;
        return address::check(centres, change, moved);
    }
    let problems = centres.problems(change, state.header.rules_version);
    if problems.is_empty() {
        Ok(())
    } else {
        Err(Rejection::BadValues(problems))
    }
}

/// Rejects an approval that was signed before the last membership change. Before it proposes a
/// change, the server checks that a quorum will remain. If another change was applied in between,
/// that check may have counted voters whose disks are now wiped.
fn check_approval_is_current(state: &State, context: &Context<'_>) -> Result<(), Rejection> {
    let changed_at = state.centres().and_then(|centres| centres.changed_at);
    let signed_at_index = context.approval.map(|approval| approval.statement.index);
    match signed_at_index.zip(changed_at) {
        Some((signed_at_index, changed_at)) if signed_at_index < changed_at => {
            Err(Rejection::TooMany)
        }
        Some(_) | None => Ok(()),
    }
}

/// Records an operator's approval, and applies the change once there are enough.
pub(super) fn change(
    state: &mut State,
    context: &Context<'_>,
    change: &Change,
    reason: &str,
) -> Effect {
    let detail = format!("centre.nodes: {}: {reason}", describe(change));
    let event = Event::new(Kind::ActApproved).detail(detail).reason(reason);
    let checked = cluster::may_set(state, context)
        .and_then(|()| validate_reason(reason))
        .and_then(|()| may_change_nodes(state, change))
        .and_then(|()| check_approval_is_current(state, context));
    if let Err(rejection) = checked {
        return Effect::rejected(rejection, event);
    }
    let about = format!("nodes of {}", change.centre);
    let act = approval::Act::Nodes(Box::new(change.clone()));
    let target = approval::Target::Named(about, act);
    let counted = match target.record(state, context) {
        Ok(counted) => counted,
        Err(rejection) => return Effect::rejected(rejection, event),
    };
    let (have, need) = (counted.have, counted.need);
    let mut effect = Effect::done(Answer::Approved { have, need }, event);
    if have < need {
        return effect;
    }
    let done = execute(state, context, change, reason, None);
    effect.events.push(done.approved(counted.act));
    effect
}

fn describe(change: &Change) -> String {
    let mut parts = Vec::new();
    if !change.add.is_empty() {
        parts.push(format!("add {}", change.added()));
    }
    if !change.remove.is_empty() {
        parts.push(format!("remove {}", join_ids(change.remove.iter())));
    }
    parts.extend(change.movement().map(|text| format!("move {text}")));
    format!("{}: {}", change.centre, parts.join("; "))
}

/// Applies an authorised change, and returns its audit event.
pub(crate) fn execute(
    state: &mut State,
    context: &Context<'_>,
    change: &Change,
    reason: &str,
    standing_order: Option<Box<witness::Settings>>,
) -> Event {
    let description = describe(change);
    let degraded = state.header.protection.degraded_since.is_some();
    if let Some(centres) = state.centres() {
        let centres = centres.after(change, context.at.index, degraded);
        state.centres = Some(Digested::new(centres));
    }
    // While degraded, removed nodes may never learn of the change. They must not be able to claim
    // the witness once their replacements are in sync.
    if degraded && change.moved.is_none() {
        witness::end_tenure(state);
    }
    let dropped = change.tail.as_ref().map_or_else(String::new, |tail| {
        format!("; dropped, and kept apart: {}", tail.describe())
    });
    let detail = format!("{description}: {reason}{dropped}");
    let nodes = NodeChange {
        centre: change.centre.clone(),
        added: change.add.iter().map(|node| node.id).collect(),
        removed: change.remove.iter().copied().collect(),
        description: state.rules().records_reasons().then_some(description),
    };
    let facts = match &change.tail {
        Some(tail) => Facts::Reinstatement {
            epoch: tail.epoch,
            records: tail.records(),
            head: tail.head.hash,
            complete: tail.lost.is_empty(),
            standing_order,
            nodes: Some(Box::new(nodes)),
        },
        None => Facts::NodeChange(nodes),
    };
    Event::new(Kind::NodesChanged)
        .facts(facts)
        .detail(detail)
        .reason(reason)
}

/// Completes a membership change at the secondary, once its old and new members both have the
/// change. Afterwards, writes wait only for the new members.
pub(super) fn settle(state: &mut State, context: &Context<'_>, until: u64) -> Effect {
    let event = Event::new(Kind::NodesSettled);
    if !matches!(context.actor, Actor::Node(_)) {
        return Effect::rejected(Rejection::NotAllowed, event);
    }
    let Some(centres) = state.centres() else {
        return Effect::rejected(Rejection::NotFounded, event);
    };
    if centres
        .former
        .as_ref()
        .is_none_or(|former| former.until != until)
    {
        return Effect::rejected(Rejection::AlreadySo, event);
    }
    let mut centres = centres.clone();
    centres.former = None;
    state.centres = Some(Digested::new(centres));
    Effect::done(Answer::Nothing, event)
}
