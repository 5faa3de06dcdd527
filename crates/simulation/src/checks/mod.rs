//! The invariant checks. `check_nodes` runs throughout the simulation. Others, such as `marks` and
//! `branches`, run once the cluster has recovered and is idle.

use std::collections::BTreeMap;

use consensus::Node;
use consensus::storage::{files, layout};
use domain::audit::Row;
use domain::schedule::session::{Phase, Plan};
use domain::{LineId, LineRef, NodeId, SessionId, State};

use crate::world::{World, all, data};

mod backups;
mod boundaries;
mod branches;
mod floors;
mod linear;
mod lines;
mod marks;
mod missed;
mod openings;
mod people;
mod promotions;
mod removals;
mod witness;

pub(crate) use backups::{backups, restored};
pub(crate) use branches::branches;
pub(crate) use linear::linear;
pub(crate) use lines::Observations;
pub(crate) use marks::marks;
pub(crate) use people::{may_be_lost, people, people_since};
pub(crate) use removals::{all_removals, dropped_removals};
pub(crate) use witness::{SERVES_WITHIN_MS, one_primary};

/// The number of audit rows read at once.
const PAGE: usize = 4096;

/// Returns the records of the sessions that this cluster opened itself. Sessions inherited from a
/// backup are left out, because the cluster has no logs or audit trails for them.
fn own_plans(state: &State) -> impl Iterator<Item = &Plan> {
    let restored = state
        .founding()
        .and_then(|founding| founding.restored.as_ref());
    let since = restored.map(|restored| restored.backup.clock);
    state
        .plans()
        .filter(move |plan| Some(plan.opened_at) > since)
}

/// Checks that no client got a wrong response, and that no node exited without a disk fault.
///
/// # Errors
/// The violated invariant.
fn processes(world: &World) -> Result<(), String> {
    if let Some(violation) = &world.shared.record().violation {
        return Err(format!("wrong response: {violation}"));
    }
    for (id, why) in world.shared.ended() {
        if !world.disk_explains_exit(id) {
            return Err(format!("node {id} exited without a disk fault: {why}"));
        }
    }
    Ok(())
}

/// Runs the continuous checks on all running nodes.
///
/// # Errors
/// The violated invariant.
pub(crate) fn check_nodes(world: &World, observations: &mut Observations) -> Result<(), String> {
    processes(world)?;
    observations.boundaries.check(world)?;
    observations.openings.check(world)?;
    observations.missed.check(world)?;
    observations.witness.check(world)?;
    for (id, node) in world.shared.nodes() {
        let (main, branch) = (node.main(), node.branch());
        observations.check_line(world, id, &main)?;
        observations.promotions.check_node(world, id, &node)?;
        if let Some(branch) = &branch {
            observations.check_line(world, id, branch)?;
            observations.genesis(id, &node, branch)?;
        }
        for line in std::iter::once(&main).chain(&branch) {
            observations
                .floors
                .check(world, line, &observations.promotions)?;
        }
    }
    observations.promotions.check_tokens(world)
}

/// Checks that a client's write was acknowledged after `since_ms` through every node of the
/// primary, and through at least one node of the secondary.
///
/// # Errors
/// The nodes that have not served a client.
pub(crate) fn serves_since(world: &World, since_ms: u64) -> Result<(), String> {
    let record = world.shared.record();
    let is_served = |id: NodeId| {
        let at = record.done_at.get(&id.slot().0);
        at.is_some_and(|at| *at > since_ms)
    };
    let state = world.shared.latest().ok_or("no node is running")?;
    let primary = state.primary().into_iter().flat_map(|centre| &centre.nodes);
    let waiting: Vec<NodeId> = primary
        .map(|node| node.id)
        .filter(|id| !is_served(*id))
        .collect();
    if !waiting.is_empty() {
        return Err(format!("no client was served at nodes {waiting:?}"));
    }
    let secondary: Vec<NodeId> = state.secondary_nodes().collect();
    if secondary.is_empty() || secondary.iter().any(|id| is_served(*id)) {
        return Ok(());
    }
    Err("no client was served at the secondary".to_owned())
}

/// Checks that all six nodes are running and have applied the same entry of the same line.
///
/// # Errors
/// Each node's epoch and last applied entry.
pub(crate) fn settled(world: &World) -> Result<(), String> {
    let applied: BTreeMap<u64, _> = world
        .shared
        .nodes()
        .into_iter()
        .map(|(id, node)| {
            let main = node.main();
            (id, (main.reference().epoch, *main.applied().borrow()))
        })
        .collect();
    let mut each = applied.values();
    let first = each.next().filter(|(_, at)| at.is_some());
    if applied.len() == all().count() && each.all(|other| Some(other) == first) {
        return Ok(());
    }
    Err(format!("epoch and entry by node: {applied:?}"))
}

/// Checks that all six nodes are running, and that no drill, switchover, promotion or membership
/// change is unfinished. A witness must hold no grant.
///
/// # Errors
/// The first node that is down, or the first operation that is unfinished.
pub(crate) fn idle(world: &World) -> Result<(), String> {
    {
        let operators = world.shared.operators();
        if operators.promotions.is_under_way() {
            return Err("a promotion is unfinished".to_owned());
        }
        if let Some(drill) = operators.scenario.unfinished() {
            return Err(format!("a drill is unfinished: {drill}"));
        }
        if operators.is_acting() {
            return Err("an operator is still acting".to_owned());
        }
    }
    let nodes = world.shared.nodes();
    let down: Vec<u64> = all().filter(|id| !nodes.contains_key(id)).collect();
    if !down.is_empty() {
        return Err(format!("nodes {down:?} are not running"));
    }
    let latest = nodes.values().map(|node| node.main().reference().epoch);
    let latest = latest.max();
    for (id, node) in &nodes {
        if Some(node.main().reference().epoch) != latest {
            return Err(format!("node {id} is in an older epoch"));
        }
        node_idle(*id, node).map_err(|why| format!("node {id} {why}"))?;
    }
    Ok(())
}

fn node_idle(slot: u64, node: &Node) -> Result<(), String> {
    let main = node.main();
    main.running().map_err(|error| error.to_string())?;
    let state = main.state();
    let centres = state.centres().ok_or("has no centres in its state")?;
    if let Some(switch) = &centres.switch {
        return Err(format!("waits for the switchover to {}", switch.to));
    }
    // After a promotion, the secondary has no nodes until the old primary is reinstated.
    if state.secondary_nodes().next().is_none() {
        return Err("has no secondary".to_owned());
    }
    if centres.former.is_some() {
        return Err("waits for a membership change to finish".to_owned());
    }
    witness::is_settled(node, &state)?;
    if let Some(session) = state.active_branch().or(state.header().shadow.as_ref()) {
        return Err(format!("waits for the end of {session}"));
    }
    let drills = state.plans().filter(|plan| plan.shadow.is_some());
    let mut drills = drills.map(|plan| &plan.session.id);
    if let Some(session) = drills.find(|session| has_branch_files(slot, session)) {
        return Err(format!("keeps what has ended: the files of {session}"));
    }
    let mut ordered = node
        .order_store()
        .orders()
        .into_iter()
        .map(|order| order.session.id);
    if let Some(session) = ordered.find(|session| state.plan(session).is_none()) {
        return Err(format!("waits for the main line to record {session}"));
    }
    match node.branch().map(|branch| branch.reference()) {
        Some(branch) if !is_kept(&state, &branch) => {
            Err(format!("keeps what has ended: {}", branch.line))
        }
        Some(_) | None => Ok(()),
    }
}

/// Whether the node's disk has the genesis, a snapshot or the log of the session's branch.
fn has_branch_files(slot: u64, session: &SessionId) -> bool {
    let data = data(slot);
    let logs = files::read_dir(layout::wal(&data))
        .into_iter()
        .flatten()
        .flatten();
    let mut logged = logs.filter_map(|log| layout::branch_session(log.file_name().to_str()?));
    files::exists(&layout::genesis(&data, session))
        || !layout::branch_snapshots(&data, session).is_empty()
        || logged.any(|logged| logged == *session)
}

/// Whether nodes keep this abandoned branch on purpose, because the main line has not yet recorded
/// the evidence about it.
fn is_kept(state: &State, branch: &LineRef) -> bool {
    let LineId::Branch { session, .. } = &branch.line else {
        return false;
    };
    let open = |plan: &Plan| {
        let final_record = plan.final_record.as_ref();
        plan.phase == Phase::Abandoned
            && plan.shadow.is_none()
            && final_record.is_some_and(|record| record.evidence.is_none())
    };
    state.plan(session).is_some_and(open)
}

/// Verifies the hash chain of a node's main-line audit trail, up to the latest hash in the line's
/// state. Returns the number of records, or `None` while some are still missing.
///
/// # Errors
/// The violated invariant.
pub(crate) async fn audit(node: &Node) -> Result<Option<u64>, String> {
    let main = node.main();
    let head = main.state().header().audit;
    // After a promotion, check only the current epoch's records.
    let mut at = main.initial_audit_head();
    while at.sequence < head.sequence {
        let rows: Vec<Row> = node
            .audit()
            .audit_rows(&main.reference(), at.sequence, PAGE)
            .await
            .map_err(|error| format!("audit: {error}"))?;
        let Some(first) = rows.first() else {
            return Ok(None);
        };
        if first.sequence > at.sequence {
            return Ok(None);
        }
        for row in &rows {
            if at.sequence < head.sequence {
                if !row.follows(&at) {
                    return Err(format!("audit: row {} breaks the hash chain", row.sequence));
                }
                at = row.head();
            }
        }
    }
    if at == head {
        Ok(Some(at.sequence))
    } else {
        Err(format!(
            "audit: the trail ends in {at:?}, but the state's head is {head:?}"
        ))
    }
}
