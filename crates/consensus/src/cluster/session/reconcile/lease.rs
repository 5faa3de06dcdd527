//! Both sides of a branch's lease: each node of the branch renews its own, and the primary's leader
//! ends it once the branch has gone silent (docs/rules/witness.md, "The branch's lease").

use std::time::Duration;

use domain::schedule::session::lease::{self, Standing};
use domain::schedule::session::resume::OPENING_GRACE_MS;
use domain::schedule::session::{Command, Plan};
use domain::topology::witness::{BRANCH_SILENCE_MS, BRANCH_WAIT_MS, Operation};
use domain::{LineId, State, UnixMs};

use super::main_line::leading_at;
use super::step::step;
use crate::cluster::{Error, Node};
use crate::replication::{Line, wire};

const RENEW_AFTER: Duration = Duration::from_millis(500);

/// A party that renews leases. Each is asked in a loop of its own, so that a lost one delays nothing.
#[derive(Debug, Clone, Copy)]
pub(super) enum Grantor {
    Witness,
    Primary,
}

/// Renews this node's lease if that is due. A node that could not serve does not, because its
/// renewals would keep the primary paused.
pub(super) async fn renew(node: &Node, grantor: Grantor) -> Result<(), Error> {
    let is_due =
        |branch: &Line| branch.lease().age() >= Some(RENEW_AFTER) && !branch.state().header().ended;
    let Some(branch) = node.branch().filter(is_due) else {
        return Ok(());
    };
    if branch.leader().is_none() || !branch.clock_is_ok() || node.is_disk_hung() {
        return Ok(());
    }
    // A quorum must confirm the branch's leader. A minority serves nobody, and must not renew.
    branch.read_index().await?;
    let request = Box::pin(request(node, &branch, grantor));
    branch.lease().renew(request).await
}

async fn request(node: &Node, branch: &Line, grantor: Grantor) -> Result<(), Error> {
    let (main, own) = (node.main(), branch.state());
    let refused = |why: &str| Error::LeaseRefused(format!("cannot renew the lease: {why}"));
    let plan = lease::of_branch(&own, &branch.reference().line);
    let plan = plan.ok_or_else(|| refused("the branch has none"))?;
    // A committed release is final, so the local copy is enough for it, however old that is.
    if lease::standing(&main.state(), plan) == Standing::Released {
        return Ok(());
    }
    match grantor {
        Grantor::Witness => {
            let state = main.state();
            let call = node
                .witness()
                .call_for_lease(&state, plan, Operation::Renew);
            call.await.map(drop).map_err(|why| refused(&why))
        }
        // This read must be linearizable. A stale state could lack the entry that ended the lease,
        // and renew it after the primary has begun its wait.
        Grantor::Primary => match lease::standing(&*main.read_state().await?, plan) {
            Standing::Renewable | Standing::Released => Ok(()),
            Standing::Refused => Err(refused("the primary has ended it")),
        },
    }
}

/// Takes the leader's next step towards resuming without a silent branch.
pub(super) async fn end(node: &Node) -> Result<(), Error> {
    let main = node.main();
    let state = main.state();
    let (Some((plan, lease)), Some(now)) = (lease::leased(&state), leading_at(node, &main, &state))
    else {
        return Ok(());
    };
    let session = plan.session.id.clone();
    if lease.is_ended {
        // Every lease was requested before that entry was committed, and so before this wait.
        tokio::time::sleep(Duration::from_millis(BRANCH_WAIT_MS)).await;
        // The session may have been rolled over or abandoned during the wait.
        if main.state().header().paused_for.as_ref() != Some(&session) {
            return Ok(());
        }
        let command = Command::AbandonLost {
            session,
            has_wrong_clocks: false,
        };
        return step(node, &main, command).await;
    }
    if !is_silent(node, &state, plan, now) || lease::endable(&state, now).is_none() {
        return Ok(());
    }
    // After a break in its own contact, this node first gives the branch time to renew.
    if node.witness().in_contact_for() < Duration::from_millis(BRANCH_SILENCE_MS) {
        return Ok(());
    }
    let granted = async {
        // The secondary may have missed the opening, or forgotten its commit in a power cut. It could
        // then open the session alone, without a lease.
        node.witness().reserve(&state, &session).await?;
        let call = node
            .witness()
            .call_for_lease(&state, plan, Operation::EndLease);
        call.await
    };
    let granted_by = Box::pin(granted).await;
    let granted_by =
        granted_by.map_err(|why| Error::LeaseRefused(format!("cannot end the lease: {why}")))?;
    tracing::warn!(%session, "the branch is silent; ending its lease, so that the primary can resume");
    // The witness has durably stopped renewing. This entry stops the primary's own renewals, and
    // only then does the wait for the last lease begin.
    let command = Command::EndLease {
        session,
        granted_by,
    };
    step(node, &main, command).await
}

/// Whether most nodes of the secondary have reported no recent renewal. Safety does not rest on this.
fn is_silent(node: &Node, main: &State, plan: &Plan, now: UnixMs) -> bool {
    let age = |id| {
        let (ago, report) = node.monitor().statuses().latest(id)?;
        let line = report.lines.into_iter().find(|line| {
            wire::read_line_ref(line.line.clone()).is_ok_and(|known| {
                matches!(known.line, LineId::Branch { session, .. } if session == plan.session.id)
            })
        })?;
        let age_ms = line.lease_age_ms.filter(|ms| *ms < u64::MAX)?;
        Some(ago.saturating_add(Duration::from_millis(age_ms)))
    };
    let mut ages: Vec<Duration> = main.secondary_nodes().filter_map(age).collect();
    ages.sort_unstable();
    // A majority of the secondary has renewed within this age. `None`: no majority reports a lease.
    match ages.get(main.secondary_nodes().count() / 2) {
        Some(age) => *age >= Duration::from_millis(BRANCH_SILENCE_MS),
        // A large genesis takes a while to store and verify.
        None => {
            main.header().protection.degraded_since.is_some()
                || now.since(plan.opened_at) >= OPENING_GRACE_MS
        }
    }
}
