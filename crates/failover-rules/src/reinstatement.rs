//! Decides which nodes of an old primary are read and return, and whether their logs hold every
//! write that it acknowledged (I12, I13).

use std::collections::BTreeSet;

use domain::topology::centre::Centres;
use domain::topology::cluster::{Centre, Node};
use domain::{CentreName, NodeId, State};

use crate::fence::LastMembers;
use crate::membership::{Voters, was_removed_before};

/// An old primary, as the new main line knows it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FormerCentre {
    /// Its members at the promotion's boundary.
    pub members: BTreeSet<NodeId>,
    /// The nodes to read: those members, and the nodes that were added in dropped entries.
    pub nodes: Vec<Node>,
}

impl FormerCentre {
    /// Finds the centre's nodes among the retired ones. `genesis` is the state from which the
    /// promotion continued, if the caller has it.
    #[must_use]
    pub fn find(
        centres: &Centres,
        name: &CentreName,
        genesis: Option<&State>,
        added: impl IntoIterator<Item = Node>,
    ) -> Self {
        // A replacement node gets a new id but keeps the slot. Keep only the latest id of each.
        let mut slots = BTreeSet::new();
        let retired = centres.retired.iter().rev();
        let latest = retired.filter(|(id, was)| was.centre == *name && slots.insert(id.slot()));
        // A node that operators had removed does not return with its centre.
        let mut nodes: Vec<Node> = latest
            .filter(|(id, _)| !genesis.is_some_and(|state| was_removed_before(state, **id)))
            .map(|(id, was)| Node {
                id: *id,
                address: was.address.clone(),
            })
            .collect();
        nodes.reverse();
        let members = nodes.iter().map(|node| node.id).collect();
        nodes.extend(added);
        // Skip slots that are in use again. Their new machines do not have the old primary's log.
        nodes.retain(|node| centres.node_in_slot(node.id).is_none());
        Self { members, nodes }
    }

    /// Returns `None` if the `read` nodes hold every committed entry: they are a majority, and the unread
    /// nodes were no quorum after the dropped entries either. `last` and `voters` are from the end of the
    /// best log; `last` is empty if it is unchanged or unknown. See `is_behind_predecessor` for
    /// `is_behind`.
    #[must_use]
    pub fn missing_logs(
        &self,
        read: &BTreeSet<NodeId>,
        last: &BTreeSet<NodeId>,
        voters: &Voters,
        is_behind: impl Fn(NodeId) -> bool,
    ) -> Option<MissingLogs> {
        let members = &self.members;
        let known = last
            .iter()
            .map(|id| in_slot(members, *id).or(in_slot(read, *id)).unwrap_or(*id));
        let mut lost: BTreeSet<NodeId> = known.filter(|id| !read.contains(id)).collect();
        // A wiped machine has forgotten what it acknowledged as an earlier voter.
        let has_log_of =
            |voter| in_slot(read, voter).is_some_and(|id| id <= voter && !is_behind(id));
        let unread_quorum = voters.quorum_without(has_log_of);
        // An added node may not have caught up, so its log can lengthen the list but not complete it.
        let is_behind = |id: &NodeId| !members.contains(id) || is_behind(*id);
        let behind: Vec<NodeId> = read.iter().copied().filter(is_behind).collect();
        let (whole, missing) = (read.len() - behind.len(), lost.len() + behind.len());
        // Three memberships must each be covered: the one at the boundary, the last one if it
        // differs, and the last voters. The first that falls short is reported.
        let (counted, all) = if whole <= members.len() / 2 {
            (whole, members.len())
        } else if (!lost.is_empty() || !read.is_subset(members)) && missing > last.len() / 2 {
            (last.len().saturating_sub(missing), last.len())
        } else {
            let set = unread_quorum?;
            (set.iter().filter(|id| has_log_of(**id)).count(), set.len())
        };
        let unread_voters = unread_quorum.into_iter().flatten();
        let unread_voters = unread_voters.filter(|id| in_slot(read, **id).is_none());
        lost.extend(unread_voters.map(|id| in_slot(members, *id).unwrap_or(*id)));
        lost.extend(members.difference(read));
        Some(MissingLogs {
            lost,
            behind,
            counted,
            members: all,
        })
    }

    /// Returns the nodes that rejoin, each under an id that its machine has not had. A node stays out if
    /// it is `dead`, if its slot is among the `removed`, or if the `last` members lack it. Where those
    /// are unknown, no added node returns.
    #[must_use]
    pub fn returning(
        &self,
        centres: &Centres,
        rules_version: u32,
        last: &BTreeSet<NodeId>,
        dead: &BTreeSet<NodeId>,
        removed: &BTreeSet<NodeId>,
    ) -> Vec<Node> {
        let is_last_member = |id| match last.is_empty() {
            true => self.members.contains(&id),
            false => in_slot(last, id).is_some(),
        };
        let nodes = self.nodes.iter();
        nodes
            .filter(|node| !dead.contains(&node.id) && !removed.contains(&node.id.slot()))
            .filter(|node| is_last_member(node.id))
            .map(|node| {
                let mut ids = centres.reinstatement_ids(node.id, rules_version);
                let unused = ids.find(|new| Some(*new) > in_slot(last, node.id));
                Node {
                    id: unused.unwrap_or_else(|| centres.next_id_in_slot(node.id)),
                    address: node.address.clone(),
                }
            })
            .collect()
    }
}

/// Returns the logs that are believed: those of the `members`, and of each node that a believed log names.
///
/// Any unlisted peer certificate can claim to be an added node. Its log must decide neither the list of
/// lost writes nor the nodes that return.
#[must_use]
pub fn believed_logs<'a>(
    members: &BTreeSet<NodeId>,
    logs: &'a [LastMembers],
) -> Vec<&'a LastMembers> {
    let (mut believed, mut others): (Vec<_>, Vec<_>) =
        logs.iter().partition(|log| members.contains(&log.node));
    let names = |log: &LastMembers, node| {
        let mut sets = log.voters.0.iter().chain([&log.members]);
        sets.any(|set| in_slot(set, node).is_some())
    };
    // Repeat until nothing is added: an added node's log may be the only one that names the next.
    while let Some(next) = others
        .iter()
        .position(|other| believed.iter().any(|log| names(log, other.node)))
    {
        believed.push(others.remove(next));
    }
    believed
}

/// Returns the node whose log lists the lost writes: the one with the longest of the `believed` logs.
#[must_use]
pub fn best_log(believed: &[&LastMembers]) -> Option<NodeId> {
    let best = believed.iter().max_by_key(|log| (log.end, log.node));
    best.map(|log| log.node)
}

/// The reason why the logs that were read may lack a committed entry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MissingLogs {
    /// The unread nodes. Operators must declare them dead to go on.
    pub lost: BTreeSet<NodeId>,
    /// The nodes that were read, but do not count.
    pub behind: Vec<NodeId>,
    /// The number of nodes that count.
    pub counted: usize,
    /// The size of the set of members, of which they are too few.
    pub members: usize,
}

fn in_slot(nodes: &BTreeSet<NodeId>, place: NodeId) -> Option<NodeId> {
    nodes.iter().copied().find(|id| id.slot() == place.slot())
}

/// Whether every quorum of the old line includes a node whose removals were read (I13). `old` are
/// the centres at the promotion's boundary. If the dropped records change the old primary's nodes
/// (`has_other_members`), its majority is unknown. `voters` are those of the best log that was read.
#[must_use]
pub fn holds_every_removal(
    old: &Centres,
    now: &Centres,
    has_other_members: bool,
    voters: &Voters,
    is_read: impl Fn(NodeId) -> bool,
) -> bool {
    // During a switchover both centres vote, and the promotion itself read one of them.
    let counts = |id: NodeId| is_read(id) || (old.switch.is_some() && now.of_node(id).is_some());
    let has_majority = |centre: &Centre| {
        centre.nodes.iter().filter(|one| counts(one.id)).count() > centre.nodes.len() / 2
    };
    !has_other_members
        && has_majority(&old.primary)
        && has_majority(old.voting())
        && voters.quorum_without(&is_read).is_none()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fence::tests::log;

    fn best(logs: &[LastMembers]) -> Option<u64> {
        best_log(&believed_logs(&[1, 2, 3].map(NodeId).into(), logs)).map(|node| node.0)
    }

    #[test]
    fn node_that_no_member_names_cannot_replace_a_complete_list_i12() {
        let (one, two) = (log(1, 5, &[1, 2, 3]), log(2, 6, &[1, 2, 3]));
        assert_eq!(best(&[one, two, log(9, 99, &[1, 2, 3, 9])]), Some(2));
    }

    #[test]
    fn added_nodes_are_believed_through_the_logs_that_name_them() {
        let (one, two) = (log(1, 5, &[1, 2, 3]), log(2, 6, &[1, 2, 3, 8]));
        let (seven, eight) = (log(7, 9, &[1, 7, 8]), log(8, 8, &[1, 7, 8]));
        assert_eq!(best(&[one, two, seven, eight]), Some(7));
    }

    #[test]
    fn nodes_that_only_name_each_other_are_not_believed_even_if_members_are_lost_i12() {
        let claims = [log(9, 99, &[1, 9, 10]), log(10, 99, &[1, 9, 10])];
        assert_eq!(best(&claims), None);
        let [nine, ten] = claims;
        assert_eq!(best(&[log(1, 5, &[1, 2, 3]), nine, ten]), Some(1));
    }
}
