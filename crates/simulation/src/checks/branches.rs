//! End-of-run invariants of branches: each was discarded completely, and its evidence covers
//! everything that happened on it.

use std::collections::{BTreeMap, BTreeSet};

use consensus::Node;
use consensus::storage::audit::Trail;
use consensus::storage::{files, layout};
use domain::audit::{Kind, Row, Verdict};
use domain::schedule::session::{Evidence, Phase, Plan};
use domain::{LineRef, LogId, ParticipantId, SessionId, State};
use futures::FutureExt as _;

use super::{PAGE, own_plans};
use crate::client::{ClientRecord, Mark, MarkStatus, name_of};
use crate::world::{World, data};

/// Checks the evidence that the main line recorded about each branch. Returns, for each session,
/// the number of nodes that have the branch's complete audit trail.
///
/// # Errors
/// The violated invariant.
pub(crate) fn branches(world: &World) -> Result<BTreeMap<SessionId, u64>, String> {
    let record = world.shared.record();
    let mut complete_trail = BTreeMap::new();
    for (id, node) in world.shared.nodes() {
        let state = node.main().state();
        check_all_branches_known(&node, &state, &record)?;
        for plan in own_plans(&state) {
            check_accounts_unchanged(&node, plan)?;
            let final_record = plan.final_record.as_ref();
            let evidence = final_record.and_then(|record| record.evidence.as_ref());
            match (plan.phase, evidence) {
                (Phase::RolledOver | Phase::Abandoned, Some(evidence)) => {
                    let boundary = plan.boundary;
                    let matches_boundary = boundary.is_some_and(|boundary| {
                        boundary.at == evidence.boundary
                            && boundary.digest == Some(evidence.genesis)
                    });
                    if !matches_boundary {
                        return Err(format!(
                            "I2: {} was finalised with another branch's evidence",
                            plan.session.id
                        ));
                    }
                    let count = complete_trail.entry(plan.session.id.clone()).or_default();
                    *count += u64::from(has_complete_trail(id, &node, evidence, &record)?);
                }
                (Phase::RolledOver, None) => {
                    return Err(format!(
                        "I5: {} rolled over without evidence",
                        plan.session.id
                    ));
                }
                _ => {}
            }
        }
    }
    match complete_trail.iter().find(|(_, nodes)| **nodes == 0) {
        Some((session, _)) => Err(format!(
            "I5: no node has the whole audit trail of {session}"
        )),
        None => Ok(complete_trail),
    }
}

/// Checks that the main line knows of every branch that acknowledged a write. Otherwise it would
/// never record evidence about that branch, and no operator would see its must-repeat list (I5).
fn check_all_branches_known(
    node: &Node,
    state: &State,
    record: &ClientRecord,
) -> Result<(), String> {
    let known = state.plans().filter_map(|plan| {
        let genesis = plan.boundary?.digest?;
        Some(name_of(
            &node.branches().branch_reference(&plan.session.id, genesis),
        ))
    });
    let known: BTreeSet<String> = known.collect();
    // Exempt sessions that the primary never confirmed as opened, if a later one has followed.
    // Nodes delete an abandoned branch when the next session opens, possibly before the main line
    // has learnt of it.
    let branched = || state.plans().filter(|plan| plan.boundary.is_some());
    let last = branched().map(|plan| plan.opened_at).max();
    let abandoned =
        branched().filter(|plan| plan.is_replaceable_by_order() && Some(plan.opened_at) < last);
    let abandoned: Vec<String> = abandoned
        .map(|plan| format!("branch {} ", plan.session.id))
        .collect();
    let is_abandoned = |line: &str| abandoned.iter().any(|name| line.starts_with(name));
    let mut done = record
        .on_branches()
        .filter(|(.., status)| *status == MarkStatus::Done);
    match done.find(|(line, ..)| !known.contains(*line) && !is_abandoned(line)) {
        Some((line, mark, _)) => Err(format!(
            "I5: {mark:?} was acknowledged on {line}, which the main line has no record of"
        )),
        None => Ok(()),
    }
}

/// Checks that no account is changed by the main-line entries that open a session and record its
/// evidence (I10). Skips an entry if this node no longer has the digests before and after it.
fn check_accounts_unchanged(node: &Node, plan: &Plan) -> Result<(), String> {
    let main = node.main();
    let Some(boundary) = plan
        .boundary
        .filter(|one| one.epoch == main.reference().epoch)
    else {
        return Ok(());
    };
    let opened = plan.unplanned.is_none().then_some(boundary.at);
    for at in opened
        .into_iter()
        .chain(plan.final_record.as_ref().map(|record| record.log))
    {
        let index = at.index.saturating_sub(1);
        let digests = main
            .digests_at(LogId { index, ..at })
            .zip(main.digests_at(at));
        if digests.is_some_and(|(before, after)| before.account != after.account) {
            return Err(format!("I10: {} changed accounts at {at}", plan.session.id));
        }
    }
    Ok(())
}

/// Whether this node has the complete audit trail of a finished branch. If so, the trail must match
/// the evidence on the main line, and contain every write that the branch acknowledged.
fn has_complete_trail(
    id: u64,
    node: &Node,
    evidence: &Evidence,
    record: &ClientRecord,
) -> Result<bool, String> {
    let branch = node
        .branches()
        .branch_reference(&evidence.session, evidence.genesis);
    let Some(rows) = rows(id, node, &branch, evidence)? else {
        return Ok(false);
    };
    let mut counted = Evidence {
        forgotten: BTreeMap::new(),
        accounts: 0,
        must_repeat: Vec::new(),
        ..evidence.clone()
    };
    counted.count(rows.iter());
    if counted != *evidence {
        return Err(format!(
            "I5: the evidence of {} does not match the audit trail of node {id}",
            evidence.session
        ));
    }
    let done = |kind: Kind| -> BTreeSet<&ParticipantId> {
        let rows = rows
            .iter()
            .filter(|row| row.kind == kind && row.verdict == Verdict::Done);
        rows.filter_map(|row| row.participant.as_ref()).collect()
    };
    let (entered, suspended) = (done(Kind::ParticipantSet), done(Kind::ParticipantSuspended));
    let line_marks = record.lines.get(&name_of(&branch));
    for (mark, status) in line_marks
        .into_iter()
        .flat_map(|line_marks| &line_marks.marks)
    {
        let Some(firm) = mark.firm() else { continue };
        let is_recorded = match mark {
            Mark::Entered(_) => entered.contains(&firm),
            Mark::Suspended(_) => suspended.contains(&firm),
        };
        match (status, is_recorded) {
            (MarkStatus::Done, false) => {
                return Err(format!(
                    "I11: {mark:?} was acknowledged on {} and is not in its evidence",
                    evidence.session
                ));
            }
            (MarkStatus::NotExecuted, true) => {
                return Err(format!(
                    "wrong response: {mark:?} was reported as not executed on {}, but is in its evidence",
                    evidence.session
                ));
            }
            _ => {}
        }
    }
    Ok(true)
}

/// Reads a finished branch's audit trail from this node, or from the files that its machine kept
/// under earlier node ids. Returns `None` if no complete trail is found.
fn rows(
    id: u64,
    node: &Node,
    branch: &LineRef,
    evidence: &Evidence,
) -> Result<Option<Vec<Row>>, String> {
    // Simulated file I/O never blocks, so the future is ready at once.
    let own = |from| {
        node.audit()
            .audit_rows(branch, from, PAGE)
            .now_or_never()?
            .ok()
    };
    if let Some(rows) = complete_trail(branch, evidence, own)? {
        return Ok(Some(rows));
    }
    let data = data(id);
    for former in layout::former_node_ids(&data).unwrap_or_default() {
        let name = layout::line_name(branch);
        let folder = layout::former_audit(&data, former).join(&name);
        if !files::is_dir(&folder) {
            continue;
        }
        let trail = Trail::open_in(folder, name).map_err(|error| error.to_string())?;
        let kept = |from| trail.rows(from..u64::MAX, PAGE).ok();
        if let Some(rows) = complete_trail(branch, evidence, kept)? {
            return Ok(Some(rows));
        }
    }
    Ok(None)
}

/// Reads the branch's audit records that the evidence covers, and verifies their hash chain.
/// Returns `None` if any is missing.
fn complete_trail(
    branch: &LineRef,
    evidence: &Evidence,
    page: impl Fn(u64) -> Option<Vec<Row>>,
) -> Result<Option<Vec<Row>>, String> {
    let mut rows: Vec<Row> = Vec::new();
    let mut from = evidence.audit_from;
    while from < evidence.audit.sequence {
        // A node that never ran the branch has no audit trail for it.
        let Some(page) = page(from) else {
            return Ok(None);
        };
        let Some(last) = page.last() else { break };
        from = last.sequence + 1;
        rows.extend(page);
    }
    rows.retain(|row| row.sequence < evidence.audit.sequence);
    let mut head = rows.first().map(|first| domain::audit::Head {
        sequence: first.sequence,
        hash: first.previous,
    });
    for row in &rows {
        if !head.is_some_and(|head| row.follows(&head)) {
            return Err(format!(
                "audit: row {} of {} breaks the hash chain",
                row.sequence, branch.line
            ));
        }
        head = Some(row.head());
    }
    let first = rows.first().map(|first| first.sequence);
    let is_complete = first == Some(evidence.audit_from) && head == Some(evidence.audit);
    Ok(is_complete.then_some(rows))
}
