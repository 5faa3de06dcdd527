//! Linearizable reads: a quorum confirms the leader, and this node waits until it has applied
//! everything that was committed before the read.
//!
//! A round is one request from a node for the leader's read index. Callers that arrive during a
//! round share the next one. The leader batches the rounds of all nodes in the same way, so one
//! quorum check serves them all. The next round does not wait for a slow one. If it did, each of
//! these two queues would add a round trip between the centres.

use std::sync::{Arc, MutexGuard};
use std::time::Duration;

use domain::apply::planted::{self, Fault};
use domain::state::State;
use domain::{LineId, LogId, NodeId};
use openraft::ReadPolicy;
use openraft::errors::RaftError;
use proto::peer::v1 as peer;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;

use super::branch_lease::BranchLease;
use super::{lease, protection};
use crate::replication::line::{DEFAULT_TIMEOUT, Error, Line};
use crate::replication::transport::wire;
use crate::runtime::clock::Stamp;
use crate::runtime::locks::lock;
use crate::storage::raft;

/// The maximum number of reads that may wait for this node's next request for the read index.
pub(crate) const READS_QUEUED_MAX: usize = 8192;
/// The timeout of one request for the read index (a round), including the search for a leader.
const ROUND_MAX: Duration = Duration::from_secs(2);
const RETRY_AFTER: Duration = Duration::from_millis(50);
/// The leader pauses this long after a quorum check that served several reads. Under load the pause
/// makes batches larger, which helps because each check costs a message to every member.
const PAUSE: Duration = Duration::from_millis(1);
/// How long a request for the read index may delay the next one. With `ROUND_MAX`, this limits the
/// requests in flight to 100.
const OVERLAP_AFTER: Duration = Duration::from_millis(20);
/// The maximum number of read index requests that may wait at the leader for a quorum check.
pub(crate) const CONFIRMATIONS_QUEUED_MAX: usize = 256;
/// How long before the deadline the leader reports an unreachable secondary, so that the error
/// arrives in time.
const REPLY_MARGIN: Duration = Duration::from_millis(400);

/// A cached linearizable read, with the time at which it started.
pub(crate) struct CachedRead {
    started: Stamp,
    state: Arc<State>,
}

/// The channel on which a waiting read receives the read index.
pub(crate) type ReadReply = oneshot::Sender<Result<LogId, Error>>;

/// A node's request for the read index, which waits until a quorum confirms this node as the
/// leader.
pub(crate) struct ReadRound {
    callers: u32,
    deadline: Instant,
    reply_to: ReadReply,
}

impl Line {
    /// This node's lease on the line.
    #[must_use]
    pub fn lease(&self) -> BranchLease<'_> {
        BranchLease(self)
    }

    /// Waits until `state` includes everything that was committed before this call, and returns the
    /// log id that it waited for.
    ///
    /// # Errors
    /// `NoLeader` when no leader could be confirmed. `SecondaryUnreachable` when the state is not
    /// protected. `Stopped` and `Storage`.
    #[crate::boxed]
    pub async fn read_index(&self) -> Result<LogId, Error> {
        let deadline = Instant::now() + DEFAULT_TIMEOUT;
        let mut last_error = Error::NoLeader;
        while Instant::now() < deadline {
            let (sender, receiver) = oneshot::channel();
            let queued = tokio::time::timeout_at(deadline, self.inner.reads.send(sender)).await;
            let Ok(queued) = queued else {
                break;
            };
            queued.map_err(|_| Error::Stopped)?;
            let Ok(round) = tokio::time::timeout_at(deadline, receiver).await else {
                break;
            };
            match round.map_err(|_| Error::Stopped)? {
                Ok(log_id) if self.wait_applied(log_id.index, deadline).await => return Ok(log_id),
                Ok(_) => {}
                Err(error @ (Error::NoLeader | Error::SecondaryUnreachable)) => last_error = error,
                Err(error) => return Err(error),
            }
        }
        Err(last_error)
    }

    /// A linearizable read: the state includes everything that was committed before this call, and
    /// nothing that the secondary could still lose.
    ///
    /// # Errors
    /// As `read_index`.
    #[crate::boxed]
    pub async fn read_state(&self) -> Result<Arc<State>, Error> {
        if planted::is(Fault::StaleRead) {
            return Ok(self.state());
        }
        let mut at = self.read_index().await?;
        let state = self.state();
        if self.inner.reference.line == LineId::Main {
            let (header, mode) = (state.header(), state.policy().protection);
            let needed = header.protection.needed(mode, header.applied.index);
            // `state` may include entries after `at` that are not protected yet. Another
            // `read_index` waits until they are.
            while at.index < needed {
                at = self.read_index().await?;
            }
        }
        let (was_closed, deadline) = (state.header().ended, Instant::now() + ROUND_MAX);
        if !self.lease().wait(was_closed, deadline).await {
            return Err(Error::NoLeader);
        }
        Ok(state)
    }

    /// Like `read_state`, but reuses an earlier result that is at most `age_max` old.
    ///
    /// # Errors
    /// As `read_index`, when no recent result is cached.
    #[crate::boxed]
    pub async fn read_recent(&self, age_max: Duration) -> Result<Arc<State>, Error> {
        let recent = self.recent().as_ref().and_then(|recent| {
            let is_new = lease::now(self).since(recent.started) <= age_max;
            is_new.then(|| Arc::clone(&recent.state))
        });
        if let Some(state) = recent.filter(|state| self.lease().covers(state.header().ended)) {
            return Ok(state);
        }
        let started = lease::now(self);
        let state = self.read_state().await?;
        let latest = CachedRead {
            started,
            state: Arc::clone(&state),
        };
        if self.recent().replace(latest).is_none() {
            tokio::spawn(expire_cached_read(self.clone(), age_max));
        }
        Ok(state)
    }

    fn recent(&self) -> MutexGuard<'_, Option<CachedRead>> {
        lock(&self.inner.recent)
    }

    /// Returns the log id that a read must wait for, once a quorum has confirmed this node as the
    /// leader and that entry is protected. `callers` is the number of reads that share this
    /// request.
    pub(crate) async fn confirm_leading(
        &self,
        callers: u32,
        deadline: Instant,
    ) -> Result<LogId, Error> {
        let (reply_to, response) = oneshot::channel();
        let round = ReadRound {
            callers,
            deadline,
            reply_to,
        };
        let response = async {
            let queued = self.inner.rounds.send(round).await;
            queued.map_err(|_| Error::Stopped)?;
            response.await.map_err(|_| Error::Stopped)?
        };
        let result = tokio::time::timeout_at(deadline, response).await;
        result.unwrap_or(Err(Error::NoLeader))
    }

    async fn confirm(&self, deadline: Instant) -> Result<LogId, Error> {
        let (term, started) = (self.term(), Instant::now());
        // Apply up to the read index first, because those entries decide how much the secondary
        // must have.
        let at = self.lead_and_apply(deadline).await?;
        if planted::is(Fault::UnprotectedRead) {
            return Ok(at);
        }
        let until = deadline.checked_sub(REPLY_MARGIN).unwrap_or(deadline);
        let protected = futures::future::try_join(
            protection::protect(self, at, term, until),
            protection::followed_since(self, started, term, until),
        );
        let protected = protected.await.map(|(at, ())| at);
        protected.map_err(|error| match error {
            Error::SecondaryUnreachable => error,
            Error::NoLeader
            | Error::OutcomeUnknown
            | Error::WrongLine { .. }
            | Error::ClockOff
            | Error::Stopped
            | Error::Storage(_)
            | Error::TooLarge { .. } => Error::NoLeader,
        })
    }

    /// Like `confirm_leading`, but does not wait for the secondary. The leader uses it before its
    /// own decisions, such as a change of voters.
    pub(crate) async fn lead_and_apply(&self, deadline: Instant) -> Result<LogId, Error> {
        let at = self.leading_at().await?;
        if self.wait_applied(at.index, deadline).await {
            Ok(at)
        } else {
            Err(Error::NoLeader)
        }
    }

    async fn leading_at(&self) -> Result<LogId, Error> {
        if self.steps_aside() {
            return Err(Error::NoLeader);
        }
        let read = self.inner.raft.get_read_linearizer(ReadPolicy::ReadIndex);
        let read = self.unless_stopped(read);
        let read = if planted::is(Fault::OldAckConfirmsRead) {
            let mut applied = self.applied();
            applied.mark_unchanged();
            tokio::select! {
                read = read => read,
                _ = applied.changed() => return Ok(self.state().header().applied),
            }
        } else {
            read.await
        };
        match read.ok_or(Error::Stopped)? {
            Ok(linearizer) => Ok(raft::log_id(linearizer.read_log_id().log_id())),
            Err(RaftError::APIError(_)) => Err(Error::NoLeader),
            Err(RaftError::Fatal(fatal)) => Err(fatal.into()),
        }
    }

    async fn round(&self, callers: usize) -> Result<LogId, Error> {
        let callers = u32::try_from(callers).unwrap_or(u32::MAX);
        let deadline = Instant::now() + ROUND_MAX;
        while Instant::now() < deadline {
            let attempt = async {
                if self.is_leader() {
                    return self.confirm_leading(callers, deadline).await;
                }
                match self.leader() {
                    Some(leader) if leader != self.inner.peers.me() => {
                        self.request_read_index(leader, callers, deadline).await
                    }
                    Some(_) | None => self.running().and(Err(Error::NoLeader)),
                }
            };
            match tokio::time::timeout_at(deadline, attempt).await {
                Ok(Ok(log_id)) => return Ok(log_id),
                Ok(Err(Error::NoLeader)) => {}
                Ok(Err(error)) => return Err(error),
                Err(_) => break,
            }
            let _elapsed = tokio::time::timeout(RETRY_AFTER, self.changed()).await;
        }
        Err(Error::NoLeader)
    }

    async fn request_read_index(
        &self,
        leader: NodeId,
        callers: u32,
        deadline: Instant,
    ) -> Result<LogId, Error> {
        let mut client = self.inner.peers.client(leader).ok_or(Error::NoLeader)?;
        let message = peer::ReadIndexRequest {
            line: Some(self.wire_ref()),
            deadline_ms: wire::millis_until(deadline),
            callers,
        };
        let response = client
            .read_index(message)
            .await
            .map_err(|_| Error::NoLeader)?
            .into_inner();
        match response.result {
            Some(peer::read_index_response::Result::LogId(log_id)) => Ok(wire::read_log_id(log_id)),
            Some(peer::read_index_response::Result::Refusal(refusal)) => {
                use peer::refusal::Reason;
                Err(match refusal.reason() {
                    Reason::SecondaryUnreachable => Error::SecondaryUnreachable,
                    Reason::Unspecified
                    | Reason::NotLeader
                    | Reason::OutcomeUnknown
                    | Reason::ClockOff
                    | Reason::Stopped
                    | Reason::Storage
                    | Reason::TooLarge => Error::NoLeader,
                })
            }
            None => Err(Error::NoLeader),
        }
    }
}

/// Clears the cached read once it expires, because it keeps an old state in memory.
async fn expire_cached_read(line: Line, age_max: Duration) {
    loop {
        tokio::time::sleep(age_max).await;
        let mut recent = line.recent();
        if recent
            .as_ref()
            .is_none_or(|recent| recent.started.monotonic.elapsed() >= age_max)
        {
            *recent = None;
            return;
        }
    }
}

/// Requests the read index for as long as the line runs. Each request serves all the reads that
/// were queued when it started.
pub(crate) async fn rounds(line: Line, mut queue: mpsc::Receiver<ReadReply>) {
    while let Some(first) = queue.recv().await {
        let mut waiting = vec![first];
        while let Ok(next) = queue.try_recv() {
            waiting.push(next);
        }
        let owned = line.clone();
        let round = async move {
            let result = owned.round(waiting.len()).await;
            reply(waiting, &result);
        };
        run_or_detach(&line, round).await;
    }
}

fn reply(waiting: Vec<ReadReply>, result: &Result<LogId, Error>) {
    for caller in waiting {
        // The caller may have timed out.
        let _gone = caller.send(result.clone());
    }
}

/// Awaits `round`, but moves it to a task of its own if it takes longer than `OVERLAP_AFTER`.
async fn run_or_detach(line: &Line, round: impl Future<Output = ()> + Send + 'static) {
    let mut round = Box::pin(round);
    let finished = tokio::time::timeout(OVERLAP_AFTER, &mut round).await;
    if finished.is_err() {
        let line = line.clone();
        tokio::spawn(async move { line.unless_stopped(round).await });
    }
}

/// For each batch of queued read index requests, checks with a quorum that this node still leads.
/// Runs for as long as the line does.
pub(crate) async fn confirmations(line: Line, mut queue: mpsc::Receiver<ReadRound>) {
    while let Some(first) = queue.recv().await {
        // Use the earliest deadline, so that every caller gets an error in time.
        let (mut callers, mut deadline) = (first.callers, first.deadline);
        let mut waiting = vec![first.reply_to];
        while let Ok(next) = queue.try_recv() {
            callers = callers.saturating_add(next.callers);
            deadline = deadline.min(next.deadline);
            waiting.push(next.reply_to);
        }
        let owned = line.clone();
        let round = async move {
            let confirmed = tokio::time::timeout_at(deadline, owned.confirm(deadline)).await;
            reply(waiting, &confirmed.unwrap_or(Err(Error::NoLeader)));
        };
        run_or_detach(&line, round).await;
        if callers > 1 {
            tokio::time::sleep(PAUSE).await;
        }
    }
}
