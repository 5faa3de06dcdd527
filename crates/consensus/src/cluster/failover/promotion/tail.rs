//! Replays a stopped main line's log, including uncommitted entries, on a copy of the state.

use std::sync::Arc;

use domain::apply::planted::{self, Fault};
use domain::schedule::session::unplanned::{UNCOMMITTED_LISTED_MAX, UncommittedChange};
use domain::state::State;
use domain::topology::centre::Centres;
use domain::topology::protection::Mode;
use domain::topology::witness::{is_unattended, tenure_to_claim};
use domain::{CentreName, Digest, LineId, LineRef, LogId, NodeId, audit};
use failover_rules::membership::Voters;
use openraft::EntryPayload;

use super::refused;
use crate::cluster::{Error, Failover, blocking};
use crate::replication::{Line, Shared, machine};
use crate::runtime::locks::lock;
use crate::storage::raft::{self, Proposed};
use crate::storage::{image, layout};

/// The number of entries that are read from the disk at once.
const PAGE: u64 = 256;

/// The result of replaying a line's whole log, including uncommitted entries.
#[derive(Debug, Clone)]
pub(crate) struct ReplayedLog {
    pub(crate) last: LogId,
    pub(crate) applied: LogId,
    pub(crate) state: State,
    pub(crate) digest: Digest,
    pub(crate) rows: Vec<audit::Row>,
    /// The weakest replication mode since the last entry that is known to be committed.
    pub(crate) mode: Mode,
    /// The centres for which the witness, and the tenure to claim, are the same since that entry.
    pub(crate) may_claim: Vec<CentreName>,
}

impl ReplayedLog {
    /// The Raft voters of `node`'s centre at the end of the log. `main` is the stopped line.
    pub(super) fn voters(&self, node: NodeId, main: &Line) -> Voters {
        let all = Voters(main.group().voter_sets());
        self.state
            .centres()
            .map(|centres| all.at_centre_of(node, centres))
            .unwrap_or_default()
    }

    /// Summarises the oldest changes that are not known to be committed.
    pub(crate) fn uncommitted_changes(&self) -> Vec<UncommittedChange> {
        let listed = self.rows.iter().take(UNCOMMITTED_LISTED_MAX);
        listed.map(UncommittedChange::from).collect()
    }
}

/// The point at which a fenced main line's log and audit trail end.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct FencedLogEnd {
    /// The last entry known to be committed.
    pub(crate) applied: LogId,
    /// The last entry in the log.
    pub(crate) last: LogId,
    /// The end of the audit hash chain, once every entry up to `last` is applied.
    pub(crate) head: audit::Head,
    /// The sequence number of the first record whose entry is not known to be committed.
    pub(crate) uncommitted_from: u64,
    /// The centres after the last entry.
    pub(crate) centres: Option<Centres>,
    /// The Raft voters of this node's centre after the last entry.
    pub(crate) voters: Voters,
}

impl Failover {
    pub(super) fn cached_tail(&self) -> std::sync::MutexGuard<'_, Option<ReplayedLog>> {
        lock(&self.tail)
    }

    /// If this node is fenced, the centres at the end of its log, as far as it has been replayed.
    pub(crate) fn fenced_centres(&self) -> Option<Centres> {
        let applied = self.is_fenced().then(|| self.local.main().state())?;
        let tail = self.cached_tail();
        tail.as_ref()
            .map_or(&*applied, |tail| &tail.state)
            .centres()
            .cloned()
    }

    /// The centres at the end of this fenced node's log, which is replayed if necessary.
    pub(crate) async fn final_centres(&self) -> Option<Centres> {
        if self.cached_tail().is_none() {
            // A promotion step holds the lock until it has stopped the line.
            let _one_at_a_time = self.change().await.ok()?;
            self.is_fenced().then_some(())?;
            self.tail(&self.local.main()).await.ok()?;
        }
        self.fenced_centres()
    }

    /// Replays the stopped line's whole log, and caches the result.
    pub(super) async fn tail(&self, main: &Line) -> Result<ReplayedLog, Error> {
        if let Some(tail) = self.cached_tail().clone() {
            return Ok(tail);
        }
        // The cache is valid only because a stopped line's log cannot grow. A release clears it,
        // and so does the start of a new epoch.
        let tail = replay_line(main).await?;
        *self.cached_tail() = Some(tail.clone());
        Ok(tail)
    }

    /// Returns the state against which a promotion order is validated. Normally that is the applied
    /// state. The whole log is replayed instead if the node is frozen, or if it has not applied the
    /// epoch's first entry since it restarted.
    pub(super) async fn validation_state(&self, main: &Line) -> Result<Arc<State>, Error> {
        let epoch = main.reference().epoch;
        let freeze = self.standing().freeze;
        if freeze.is_some_and(|freeze| freeze.epoch > epoch) {
            return Ok(Arc::new(self.tail(main).await?.state));
        }
        let state = main.state();
        if has_begun(&state, epoch) {
            return Ok(state);
        }
        Ok(Arc::new(replay_line(main).await?.state))
    }

    /// Whether this node has received nothing of the main line yet, as just after joining. Such a
    /// node cannot validate a promotion order or supply the new line's state, and has no writes to
    /// lose.
    pub(super) async fn is_blank(&self, main: &Line) -> Result<bool, Error> {
        let epoch = main.reference().epoch;
        if has_begun(&main.state(), epoch) {
            return Ok(false);
        }
        let shared = Arc::clone(&main.inner.shared);
        shared.log().barrier().await?;
        let tail = blocking(move || replay_any(&shared)).await?;
        Ok(!has_begun(&tail.state, epoch))
    }

    /// Returns the state against which this node validates a promotion order and its signatures.
    ///
    /// # Errors
    /// `Promotion` when the main line has not begun on this node. Also disk errors.
    #[crate::boxed]
    pub async fn promotion_state(&self) -> Result<Arc<State>, Error> {
        let _one_at_a_time = self.change().await?;
        self.validation_state(&self.local.main()).await
    }

    /// Writes a fenced line's remaining records to its audit trail, and returns where the line
    /// ends.
    pub(crate) async fn stopped_tail(&self, main: &Line) -> Result<FencedLogEnd, Error> {
        let _one_at_a_time = self.change().await?;
        let tail = self.tail(main).await?;
        let uncommitted_from = tail.rows.first().map(|row| row.sequence);
        let voters = tail.voters(self.local.id(), main);
        let head = write_rows(main, tail.rows).await?;
        Ok(FencedLogEnd {
            applied: tail.applied,
            last: tail.last,
            head,
            uncommitted_from: uncommitted_from.unwrap_or(head.sequence),
            centres: tail.state.centres().cloned(),
            voters,
        })
    }

    /// The end of the audit hash chain at the moment when the main line of `epoch` started.
    pub(crate) async fn initial_audit_head(&self, epoch: u64) -> Result<audit::Head, Error> {
        Ok(self.initial_state(epoch).await?.header().audit)
    }

    /// The state from which the main line of `epoch` started.
    pub(crate) async fn initial_state(&self, epoch: u64) -> Result<Box<State>, Error> {
        let main = self.local.main();
        let reference = main.reference();
        if reference.epoch == epoch {
            return Ok(Box::new(main.inner.shared.base().clone()));
        }
        let path = layout::epoch_genesis(self.local.data(), &LineRef { epoch, ..reference });
        blocking(move || Ok(Box::new(image::read(&path)?.state))).await
    }
}

/// Whether `state` is bootstrapped and includes the first entry of `epoch`.
fn has_begun(state: &State, epoch: u64) -> bool {
    state.founding().is_some() && state.header().epoch == epoch
}

/// Appends replayed rows to a stopped line's audit trail, fsyncs it, and returns the chain's new
/// end.
pub(super) async fn write_rows(main: &Line, rows: Vec<audit::Row>) -> Result<audit::Head, Error> {
    let trail = main.inner.shared.audit().clone();
    blocking(move || {
        trail.append(&rows).map_err(machine::Error::from)?;
        trail.sync().map_err(machine::Error::from)?;
        Ok(trail.head())
    })
    .await
}

/// Calls `replay` on a blocking thread, once all appended entries are on disk.
async fn replay_line(main: &Line) -> Result<ReplayedLog, Error> {
    let (shared, epoch) = (Arc::clone(&main.inner.shared), main.reference().epoch);
    shared.log().barrier().await?;
    blocking(move || replay(&shared, epoch)).await
}

/// Applies the log's remaining entries, committed or not, to a copy of the state. Blocks. Call
/// `Log::barrier` first, because appended entries may not be on disk yet.
pub(crate) fn replay(shared: &Shared, epoch: u64) -> Result<ReplayedLog, Error> {
    let tail = replay_any(shared)?;
    // Check only after the replay: a restarted node may not have applied the epoch's first entry
    // yet.
    if !has_begun(&tail.state, epoch) {
        return Err(refused(
            "the main line has not begun here, so this node has no state to continue from",
        ));
    }
    Ok(tail)
}

/// Like `replay`, but succeeds even if the log lacks the epoch's first entry.
fn replay_any(shared: &Shared) -> Result<ReplayedLog, Error> {
    let applied = shared.applied().borrow().unwrap_or_default();
    // A running line may have applied more entries since `applied` was read.
    let mut state = State::clone(&shared.state());
    let applied = applied.max(state.header().applied);
    let (_, last) = shared.log().bounds();
    let last = last.unwrap_or(applied).max(applied);
    let last = match planted::is(Fault::PromotionWithoutTail) {
        true => applied,
        false => last,
    };
    let missing = |index: u64| refused(format!("log entry {index} is missing from the disk"));
    let line = LineId::Main;
    let mut rows = Vec::new();
    // Keep the weakest replication mode: a later leader may have overwritten an entry that set a
    // stronger one.
    let mut mode = state.policy().protection;
    let witness_of = |state: &State, centre: &CentreName| {
        // Until a switchover is done, writes wait for both centres. The entry that completes it
        // needs a majority at the target, and begins another tenure.
        let is_settled = state.centres()?.switch.is_none() || is_unattended(state);
        is_settled.then_some((
            state.witness()?.settings().key,
            tenure_to_claim(state, centre)?,
        ))
    };
    let centres = state
        .centres()
        .into_iter()
        .flat_map(|centres| centres.all());
    // The entries below may or may not be committed. A grant proves something only if the witness
    // and the tenure are the same in both cases, so any change rules a claim out.
    let mut claims: Vec<_> = centres
        .filter_map(|one| Some((one.name.clone(), witness_of(&state, &one.name)?)))
        .collect();
    // Replay to the log's end: the primary may have acknowledged an entry before this node learnt
    // that it was committed (I11).
    let mut next = applied.index.saturating_add(1);
    while next <= last.index {
        let upto = next.saturating_add(PAGE).min(last.index);
        let entries = shared.log().entries(next, upto)?;
        for entry in &entries {
            let at = raft::log_id(&entry.log_id);
            // A skipped entry would give a state that no node ever had, so a hole fails the replay.
            if at.index != next {
                return Err(missing(next));
            }
            if let EntryPayload::Normal(Proposed(envelope)) = &entry.payload {
                rows.extend(domain::apply(&mut state, &line, at, envelope).audit);
                mode = mode.min(state.policy().protection);
                claims.retain(|(centre, first)| Some(first) == witness_of(&state, centre).as_ref());
            }
            next = next.saturating_add(1);
        }
        if next <= upto {
            return Err(missing(next));
        }
    }
    Ok(ReplayedLog {
        last,
        applied,
        digest: state.digests().full,
        state,
        rows,
        mode,
        may_claim: claims.into_iter().map(|(centre, _)| centre).collect(),
    })
}
