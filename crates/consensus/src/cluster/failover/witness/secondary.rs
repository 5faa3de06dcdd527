//! The secondary's steps at the witness: it detects the loss of the primary, claims the witness, and
//! gives an unused claim back.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::time::Duration;

use domain::schedule::session::shadow;
use domain::topology::witness::{
    self, Grant, LEADER_SILENCE_MS, Operation, Settings, SignedRecord, Tenure, Voter, WitnessMode,
};
use domain::{LineId, LogId, NodeId, State, UnixMs};
use futures::future::join_all;
use proto::peer::v1 as peer;

use crate::cluster::Node;
use crate::cluster::session::reconcile::has_ended;

const STATUS_TIMEOUT: Duration = Duration::from_millis(500);

/// Whether this node would support an automatic promotion now.
///
/// A node that has not caught up with the primary since it started never does. It may have been
/// fenced for an override, or the centres may be starting one after the other. Nor does a node that
/// operators have frozen: a failed automatic attempt would end their freeze, and void their terms.
#[must_use]
pub fn is_ready_to_promote(node: &Node) -> bool {
    let main = node.main();
    let (state, epoch) = (main.state(), main.reference().epoch);
    let centre = state
        .centres()
        .and_then(|centres| centres.of_node(node.id()));
    let tenure = centre.and_then(|own| {
        witness::tenure_to_claim(&state, &own.name).filter(|tenure| tenure.primary != own.name)
    });
    let (Some(witnessing), Some(tenure)) = (state.witness(), tenure) else {
        return false;
    };
    // The record of another tenure counts only if a switchover leads from it to this one, and the
    // standing order allows a takeover during a switchover.
    let is_in_sync = |signed: SignedRecord| match signed.record.tenure.as_ref() == Some(&tenure) {
        true => signed.record.grant != Some(Grant::Degrade),
        false => witness::is_unattended(&state) && signed.record.is_in_sync(&tenure),
    };
    let standing = node.failover().standing();
    witnessing.settings().mode != WitnessMode::Manual
        && is_other_centre_silent(node, &state)
        && node.has_followed()
        && !node.is_disk_hung()
        && tenure.epoch == epoch
        && standing.accepted_epoch() <= epoch
        && !standing.is_contested(epoch)
        && (standing.releasable().is_none() || standing.is_frozen_under_claim())
        && node.clock_verdict().is_good()
        && node
            .witness()
            .contact()
            .and_then(Result::ok)
            .is_some_and(is_in_sync)
        && witness::blocker_at(&state, node.time().max(state.header().clock)).is_none()
        && !runs_session(node, &state)
}

/// Whether no leader with a quorum seems to remain. The witness decides that in the end.
fn is_other_centre_silent(node: &Node, state: &State) -> bool {
    let (main, switch) = (node.main(), witness::reversible_switchover(state));
    let is_silent = main.inner.contact.silence() >= Duration::from_millis(LEADER_SILENCE_MS);
    let Some(switch) = switch.filter(|switch| !node.is_at(&switch.to)) else {
        return is_silent;
    };
    // A leader at the source goes on sending heartbeats, although it needs the target's votes. Before
    // the target votes, that leader cancels the switchover instead.
    let (members, leader) = (main.group().membership(), main.leader());
    let is_led_here = state.nodes_of(&switch.to).all(|id| Some(id) != leader);
    (members.joint || !members.voters.contains(&node.id()))
        && node.time().since(switch.since) >= LEADER_SILENCE_MS
        && (is_silent || is_led_here)
}

/// Whether this node has the branch of an unfinished session. The main line may not know of it.
/// Under an unattended order, only a session opened without the primary counts, within its window.
fn runs_session(node: &Node, main: &State) -> bool {
    node.branch()
        .is_some_and(|branch| match branch.reference().line {
            LineId::Main => false,
            LineId::Branch { session, .. } if witness::is_unattended(main) => {
                let order = node.order_store().order(&session);
                let ends =
                    order.map(|order| order.session.closes.plus(main.policy().clock_skew_ms));
                Some(node.time()) < ends && !has_ended(main, &session)
            }
            LineId::Branch { session, .. } => main
                .plan(&session)
                .is_none_or(|plan| plan.shadow.is_none() && !plan.branch_is_over()),
        })
}

/// Whether this node should coordinate an automatic promotion: a majority of the secondary is ready,
/// and this is the first such node.
#[crate::boxed]
pub async fn should_coordinate(node: &Node) -> bool {
    if !is_ready_to_promote(node) {
        return false;
    }
    let members: Vec<NodeId> = node
        .centre()
        .into_iter()
        .flat_map(|centre| centre.nodes)
        .map(|one| one.id)
        .collect();
    let others = members.iter().copied().filter(|id| *id != node.id());
    let polls = others.map(|id| async move {
        let request = peer::GetNodeStatusRequest {
            cluster: node.cluster().0.to_vec().into(),
        };
        let mut client = node.peers().client(id)?;
        let status = tokio::time::timeout(STATUS_TIMEOUT, client.get_node_status(request)).await;
        let status = status.ok()?.ok()?.into_inner();
        (status.node == id.0 && status.witness?.ready_to_promote).then_some(id)
    });
    let mut ready: BTreeSet<NodeId> = join_all(polls).await.into_iter().flatten().collect();
    ready.insert(node.id());
    // The lowest id goes first, to avoid competing claims. If two nodes claim all the same, the
    // witness's compare-and-set lets only one succeed.
    ready.len() > members.len() / 2 && ready.first() == Some(&node.id())
}

/// Returns `Claim::served_until`. An idle primary writes nothing, so its log cannot show that time.
#[must_use]
pub fn served_until(node: &Node) -> Option<UnixMs> {
    let (main, now) = (node.main(), node.time());
    if let Some(switch) = &main.state().centres()?.switch {
        return Some(switch.since);
    }
    let branch = node.branch().map(|branch| branch.state());
    if branch.is_some_and(|state| !shadow::is_branch(&state) && state.open_session(now).is_ok()) {
        return Some(now);
    }
    let heard = now.minus(main.inner.contact.age()?.as_millis().try_into().ok()?);
    // A node that led the last switchover has heard from no leader since long before it.
    Some(heard.max(main.state().header().clock))
}

/// The authority for a claim, and whether to make it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ClaimOptions {
    /// Whether the standing order is the authority, and not two operators.
    pub automatic: bool,
    /// Only checks that the witness would grant the claim.
    pub dry_run: bool,
}

/// Claims the witness for this node's centre. Returns the witness's record, which holds the grant
/// unless this is a dry run.
///
/// In automatic mode, nobody takes over an existing claim. Its coordinator may still be running, and
/// two orders for the same frozen nodes could leave neither with a majority.
///
/// # Errors
/// The reason why there is no grant, for an operator.
#[crate::boxed]
pub async fn claim(
    node: &Node,
    settings: &Settings,
    tenure: &Tenure,
    options: ClaimOptions,
) -> Result<SignedRecord, String> {
    let centre = node.centre().ok_or("this node is in no centre")?.name;
    let client = node.witness();
    // Peers give a claim back early if no running node reports it as its own.
    let own = |signed: SignedRecord| {
        client
            .claimed
            .store(signed.record.sequence, Ordering::SeqCst);
        Ok(signed)
    };
    let unusable = |error| format!("the witness cannot be used: {error}");
    // A claim is a compare-and-set, so read the current record first. If the primary gets its grant
    // to degrade in between, the witness refuses the claim (I12).
    let read = client.request(settings, tenure, Operation::Read);
    let read = client.call(settings, (&centre, &read), false).await;
    let (signed, _) = read.map_err(unusable)?;
    if signed.record.grants(Grant::Promote, tenure) {
        return match settings.mode == WitnessMode::Automatic || options.automatic {
            true => {
                Err("another promotion of this centre has claimed it in the last 15 s".to_owned())
            }
            false => own(signed),
        };
    }
    let mut voter = Voter::default();
    let observed = voter.observe(&signed.record);
    observed.map_err(|error| error.to_string())?;
    let request = voter.claim_request(tenure, options.automatic).ok_or(
        "the witness has let the primary degrade, or has not heard that this centre is in sync",
    )?;
    let reply = client.call(settings, (&centre, &request), options.dry_run);
    match reply.await.map_err(unusable)? {
        (signed, None) => own(signed),
        (_, Some(refusal)) => Err(refusal.to_string()),
    }
}

/// Checks with the witness that a log which ends at `last` has the protected position. Only frozen
/// nodes can report their logs, so this is a step of its own.
///
/// # Errors
/// The reason, for an operator. It is `Refusal::Behind` if the log is too old.
#[crate::boxed]
pub async fn check_log(
    node: &Node,
    settings: &Settings,
    tenure: &Tenure,
    last: LogId,
) -> Result<(), String> {
    let (client, position) = (node.witness(), witness::position(tenure.epoch, last));
    let read = client.request(settings, tenure, Operation::Read);
    match client
        .call_at(settings, (&tenure.primary, &read), Some(position), false)
        .await
    {
        Ok((_, refusal)) => refusal.map_or(Ok(()), |refusal| Err(refusal.to_string())),
        Err(error) => Err(format!("the witness cannot be used: {error}")),
    }
}

/// Returns the claim of this node's centre, unless a promotion order uses it.
#[must_use]
pub fn unused_claim(node: &Node) -> Option<SignedRecord> {
    let standing = node.failover().standing();
    let signed = &standing.witness.as_ref()?.last;
    let tenure = signed.record.tenure.as_ref()?;
    // The claim at a dismissed witness is never released, so it matters only while it freezes.
    let key = node.main().state().witness().map(|one| one.settings().key);
    let is_unused = signed.record.grant == Some(Grant::Promote)
        && (key == Some(signed.witness) || standing.is_frozen_under_claim())
        && tenure.epoch == node.main().reference().epoch
        && standing.accepted_epoch() <= tenure.epoch
        && !node.is_at(&tenure.primary);
    is_unused.then(|| signed.clone())
}

/// Makes a claim unusable at this centre, which also ends the freezes under it. If enough nodes
/// confirm that, releases the claim at the witness.
#[crate::boxed]
pub async fn give_back(node: &Node, claim: &SignedRecord) {
    let (Some(centre), state) = (node.centre(), node.main().state()) else {
        return;
    };
    // Spend first, release second. Once the witness has the claim back, the primary may degrade, so
    // by then too few nodes must be left to start a line under it (I12).
    let members = centre.nodes.iter();
    let calls = members.map(|member| node.failover_client().request_spend(member.id, claim));
    let spent = join_all(calls).await.into_iter().flatten().count();
    let request = witness::release_request(&claim.record, spent, centre.nodes.len());
    let settings = state.witness().map(|witness| witness.settings());
    // Only the witness that gave the claim can take it back.
    let settings = settings.filter(|settings| settings.key == claim.witness);
    let mut is_released = false;
    if let (Some(settings), Some(request)) = (settings, request) {
        let reply = node
            .witness()
            .call(settings, (&centre.name, &request), false);
        is_released = matches!(reply.await, Ok((signed, _)) if signed != *claim);
    }
    let sequence = claim.record.sequence;
    tracing::warn!(sequence, spent, is_released, "gave up an unused claim");
}
