//! Checks each line across all nodes. Nodes must apply the same log, and have equal states at equal
//! log ids. Clocks and counters must never decrease, and a branch must start from its boundary.

use std::collections::BTreeMap;

use consensus::{Line, Node};
use domain::schedule::calendar::Day;
use domain::{Digest, LineId, LogId, UnixMs};

use super::boundaries::GenesisWatch;
use super::floors::FloorWatch;
use super::missed::MissedWatch;
use super::openings::OpeningWatch;
use super::own_plans;
use super::promotions::ObservedPromotions;
use super::witness::WitnessWatch;
use crate::client::name_of;
use crate::world::World;

/// The clocks and counters in a line's state that must never decrease (I7).
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd)]
struct MonotonicValues {
    clock: UnixMs,
    records: u64,
    generation: u64,
    totp_floor: u64,
    day: Option<Day>,
    repaired_from: Option<UnixMs>,
}

impl MonotonicValues {
    /// Returns `None` for a branch before its first entry, when its state is still the main line's.
    fn observed(line: &Line) -> Option<Self> {
        let state = line.state();
        let header = state.header();
        (header.line == line.reference().line).then_some(Self {
            clock: header.clock,
            records: header.audit.sequence,
            generation: header.generation,
            totp_floor: header.totp_floor,
            day: header.business_day,
            repaired_from: header.clock_repaired_from,
        })
    }

    fn has_decreased_since(&self, before: &Self) -> bool {
        let time_decreased = self.clock < before.clock
            || self.totp_floor < before.totp_floor
            || self.day < before.day;
        self.records < before.records
            || self.generation < before.generation
            || (time_decreased && self.repaired_from == before.repaired_from)
    }
}

/// The log ids, digests and counters that the checks have seen for one line, on any node.
#[derive(Default)]
struct LineObservations {
    /// The digests of the line's states, in order of observation.
    seen: Vec<(LogId, Digest)>,
    digests: BTreeMap<LogId, Digest>,
    at_index: BTreeMap<u64, LogId>,
    nodes: BTreeMap<u64, NodeProgress>,
    latest: Option<(LogId, MonotonicValues)>,
}

/// Tracks which of the digests seen on any node have been compared with one node's own.
#[derive(Default)]
struct NodeProgress {
    last: Option<LogId>,
    /// The number of observed digests already compared or moved to `ahead`.
    compared: usize,
    /// Digests seen on other nodes, for entries that this node has not applied yet.
    ahead: BTreeMap<LogId, Digest>,
}

impl NodeProgress {
    /// Compares the node's own digests with those newly seen on any node, up to its last applied
    /// entry.
    fn compare(&mut self, line: &Line, seen: &[(LogId, Digest)]) -> Result<(), LogId> {
        self.ahead.extend(seen.iter().skip(self.compared).copied());
        self.compared = seen.len();
        while let Some(next) = self.ahead.first_entry()
            && Some(*next.key()) <= self.last
        {
            let (at, digest) = next.remove_entry();
            let own = line.digests_at(at);
            if own.is_some_and(|own| own.full != digest) {
                return Err(at);
            }
        }
        Ok(())
    }
}

/// The observations of all lines so far, and the state of the continuous checks.
#[derive(Default)]
pub(crate) struct Observations {
    lines: BTreeMap<String, LineObservations>,
    pub(super) boundaries: GenesisWatch,
    pub(super) openings: OpeningWatch,
    pub(super) missed: MissedWatch,
    pub(super) witness: WitnessWatch,
    pub(crate) floors: FloorWatch,
    pub(crate) promotions: ObservedPromotions,
}

impl Observations {
    /// Compares a node's copy of a line with the observations from other nodes.
    ///
    /// # Errors
    /// The violated invariant.
    pub(super) fn check_line(&mut self, world: &World, id: u64, line: &Line) -> Result<(), String> {
        let name = name_of(&line.reference());
        let observed = self.lines.entry(name.clone()).or_default();
        let last = *line.applied().borrow();
        let is_new = !observed.nodes.contains_key(&id);
        let node = observed.nodes.entry(id).or_default();
        let has_moved = is_new || node.last != last;
        if has_moved {
            let leads = if line.is_leader() { ", leads" } else { "" };
            world
                .shared
                .note(&format!("node {id} has applied {last:?} of {name}{leads}"));
        }
        if last < node.last {
            // The node has restarted and is replaying its log.
            *node = NodeProgress::default();
        }
        node.last = last;
        node.compare(line, &observed.seen).map_err(|at| {
            format!(
                "digests (equal at equal log ids): node {id} has a different state of {name} at {at}"
            )
        })?;
        let Some(last) = last.filter(|_| has_moved) else {
            return Ok(());
        };
        let first_applied = *observed.at_index.entry(last.index).or_insert(last);
        if first_applied != last {
            return Err(format!(
                "digests (one log): two entries of {name} were applied at index {}: {first_applied} and {last}, the latter by node {id}",
                last.index
            ));
        }
        if !observed.digests.contains_key(&last)
            && let Some(digests) = line.digests_at(last)
        {
            observed.digests.insert(last, digests.full);
            observed.seen.push((last, digests.full));
        }
        let Some(values) = MonotonicValues::observed(line) else {
            return Ok(());
        };
        let at = last;
        match observed.latest {
            Some((before, previous)) if before <= at => {
                if values.has_decreased_since(&previous) {
                    return Err(format!(
                        "I7: a value decreased on {name}: node {id} has {values:?} at {at}, after {previous:?} at {before}"
                    ));
                }
                observed.latest = Some((at, values));
            }
            Some(_) => {}
            None => observed.latest = Some((at, values)),
        }
        Ok(())
    }

    /// Compares a branch's genesis with this node's main line at the boundary (I1).
    ///
    /// # Errors
    /// The violated invariant.
    pub(super) fn genesis(&self, id: u64, node: &Node, branch: &Line) -> Result<(), String> {
        let reference = branch.reference();
        let LineId::Branch { session, genesis } = &reference.line else {
            return Err(format!("the branch of node {id} is the main line"));
        };
        let (main, state) = (node.main(), branch.state());
        // If the secondary opened this branch without the primary, use the boundary that its nodes
        // agreed on. Until its first entry, the branch's state may still name the primary's
        // boundary.
        let order = node
            .order_store()
            .order(session)
            .filter(|order| order.genesis == *genesis);
        let boundary = match order {
            Some(order) => order.plan().boundary,
            None => state.plan(session).and_then(|plan| plan.boundary),
        };
        let in_this_epoch = boundary.filter(|boundary| boundary.epoch == main.reference().epoch);
        let Some(digests) = in_this_epoch.and_then(|boundary| main.digests_at(boundary.at)) else {
            return Ok(());
        };
        if digests.full == *genesis {
            Ok(())
        } else {
            Err(format!(
                "I1: {} on node {id} does not start from the main line's state at its boundary, {}",
                reference.line, digests.full
            ))
        }
    }

    /// For a session opened without the primary, the main line records whether its own log contains
    /// that session's boundary (`BoundaryOutcome`). Checks this against the log that nodes applied.
    ///
    /// # Errors
    /// The violated invariant.
    pub(crate) fn check_boundary_outcomes(&self, world: &World) -> Result<(), String> {
        for main in world.shared.nodes().values().map(|node| node.main()) {
            let (state, line) = (main.state(), main.reference());
            let own = own_plans(&state);
            for unplanned in own.filter_map(|plan| plan.unplanned.as_deref()) {
                let order = &unplanned.order;
                let observed = self
                    .lines
                    .get(&name_of(&line))
                    .filter(|_| order.epoch == line.epoch);
                if let Some(seen) =
                    observed.and_then(|observed| observed.at_index.get(&order.boundary.index))
                    && (*seen == order.boundary) == unplanned.is_off_main_line()
                {
                    let found = unplanned.found;
                    return Err(format!(
                        "I1: the main line has {seen}, but records {found:?} for {order}"
                    ));
                }
            }
        }
        Ok(())
    }

    /// Returns the number of entries whose digests were collected.
    pub(crate) fn entries(&self) -> usize {
        self.lines
            .values()
            .map(|observed| observed.digests.len())
            .sum()
    }
}
