//! Mails notices, which tell people about events on their account. They wait in an outbox in each
//! line's state.
//!
//! The leader of a line sends its notices, and then commits which ones were sent. Only that commit
//! removes a notice from the state, so delivery is at least once, always with the same Message-ID.
//! Each delivery is a separate task, so a slow one does not block the loop.

use std::collections::BTreeMap;
use std::time::Duration;

use consensus::{Line, Proposal};
use domain::apply::outcome;
use domain::directory::notice;
use domain::{Actor, Command, LineId, State};
use tokio::sync::watch;
use tokio::task::{self, JoinError, JoinSet};
use tokio::time::Instant;

use super::{AFTER_RESPONSE, DeliveryError, DeliveryStep, Letter, MailContext, Notice, Outbox};

mod schedule;

pub use schedule::RetryPace;
use schedule::{LineProgress, RelayHealth};

/// The maximum number of concurrent deliveries per line.
const IN_FLIGHT_MAX: usize = 64;
/// How often each line's outbox is checked if no entry is applied and no delivery finishes.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The shortest time between two checks that applied entries cause.
const BUSY_INTERVAL: Duration = Duration::from_millis(20);
/// How long delivery results are collected before they are committed, so that one log entry covers
/// many notices.
const COLLECT_FOR: Duration = Duration::from_millis(100);
/// How long a notice that cannot be delivered is retried (RFC 5321 §4.5.4.1). Its age is measured
/// by the line's clock.
pub const REFUSED_FOR_MS_MAX: u64 = 5 * 24 * 3_600_000;
/// How long a closed branch retries a notice that the mail server rejects. The limit is short,
/// because the branch cannot be deleted while it has unsent mail.
pub const REFUSED_AFTER_CLOSE_MS_MAX: u64 = 10 * 60_000;

/// Mails the notices that wait in each line's outbox, until the node stops.
pub(crate) async fn run(
    node: consensus::Node,
    outbox: Outbox,
    pace: RetryPace,
    mut stopping: watch::Receiver<bool>,
) {
    let mut sender = NoticeSender {
        node,
        outbox,
        pace,
        relay: RelayHealth::default(),
        lines: BTreeMap::new(),
        tasks: JoinSet::new(),
        attempts: BTreeMap::new(),
    };
    let send = async {
        loop {
            sender.poll_lines().await;
            sender.wait().await;
        }
    };
    // Unfinished deliveries are aborted. The next leader repeats them.
    tokio::select! {
        () = send => {}
        _ = stopping.wait_for(|stop| *stop) => {}
    }
}

type DeliveryResult = Result<(), DeliveryError>;

/// A delivery in progress.
struct NoticeAttempt {
    line: String,
    notice: notice::Notice,
    began: Instant,
    age_ms: u64,
    line_closed: bool,
}

impl NoticeAttempt {
    /// Whether to abandon the notice after a failure that affects only this notice.
    fn is_final(&self, error: &DeliveryError) -> bool {
        let age_ms_max = match self.line_closed && error.is_refusal() {
            true => REFUSED_AFTER_CLOSE_MS_MAX,
            false => REFUSED_FOR_MS_MAX,
        };
        error.step == DeliveryStep::Compose || self.age_ms >= age_ms_max
    }
}

struct NoticeSender {
    node: consensus::Node,
    outbox: Outbox,
    pace: RetryPace,
    relay: RelayHealth,
    /// The delivery progress of each line, by [`line_key`].
    lines: BTreeMap<String, LineProgress>,
    tasks: JoinSet<DeliveryResult>,
    attempts: BTreeMap<task::Id, NoticeAttempt>,
}

impl NoticeSender {
    /// Collects the results of finished deliveries, until there may be a notice to send or a result
    /// to commit.
    async fn wait(&mut self) {
        let mut deadline = Instant::now() + POLL_INTERVAL;
        deadline = deadline.min(self.relay.paused_until().unwrap_or(deadline));
        let node = &self.node;
        let lines = std::iter::once(node.main()).chain(node.branch());
        let mut changed = futures::future::select_all(lines.map(|line| {
            let mut applied = line.applied();
            applied.mark_unchanged();
            Box::pin(async move {
                tokio::time::sleep(BUSY_INTERVAL).await;
                if applied.changed().await.is_err() {
                    // A stopped line must not turn the wait into a busy loop.
                    std::future::pending::<()>().await;
                }
            })
        }));
        loop {
            tokio::select! {
                biased;
                Some(joined) = self.tasks.join_next_with_id() => self.finish(joined),
                _ = &mut changed => return,
                () = tokio::time::sleep_until(deadline) => return,
            }
            if self.tasks.is_empty() {
                return;
            }
            deadline = deadline.min(Instant::now() + COLLECT_FOR);
        }
    }

    /// On each line that this node leads, starts mailing the notices that are due, and commits
    /// which ones are finished.
    async fn poll_lines(&mut self) {
        let node = self.node.clone();
        let lines: Vec<Line> = std::iter::once(node.main()).chain(node.branch()).collect();
        let keys: Vec<String> = lines.iter().map(line_key).collect();
        self.lines.retain(|key, _| keys.contains(key));
        let capacity = self.outbox.notice_capacity();
        for (line, key) in lines.iter().zip(keys) {
            let state = line.state();
            // Until a branch applies its first entry, its state is a copy of the main line's. The
            // notices in that copy are not the branch's to send.
            let has_started = state.header().line == line.reference().line;
            if !has_started || !line.is_leader() || state.outbox().is_empty() {
                continue;
            }
            // A notice confirms a change to the person. So, like a response, it waits until the
            // change is replicated.
            if line.reference().line == LineId::Main && line.read_index().await.is_err() {
                continue;
            }
            if !line.lease().is_held() {
                continue;
            }
            let mut progress = self.lines.remove(&key).unwrap_or_default();
            progress.retain_waiting(state.outbox());
            self.start_due(line, &state, &mut progress, capacity);
            self.commit(line, &state, &progress).await;
            self.lines.insert(key, progress);
        }
    }

    fn start_due(
        &mut self,
        line: &Line,
        state: &State,
        progress: &mut LineProgress,
        capacity: usize,
    ) {
        let room = IN_FLIGHT_MAX.saturating_sub(progress.in_flight());
        let room = self.relay.admit(room.min(capacity));
        // Use the node's time too. A closed branch's clock has stopped, so its notices would
        // otherwise never age.
        let now = self.node.time().max(state.header().clock);
        for notice in progress.take_due(state.outbox(), room) {
            let letter =
                Letter::Notice(Notice::for_line(notice, &line.reference()).addressed(state));
            let context = MailContext::for_entry(state, notice.id.entry);
            let (outbox, to) = (self.outbox.clone(), notice.address.clone());
            let replaces_code = matches!(
                notice.kind,
                notice::Kind::NextStep(_) | notice::Kind::LoginNextStep(_)
            );
            let send = async move {
                if replaces_code {
                    tokio::time::sleep(AFTER_RESPONSE).await;
                }
                outbox.send(&to, &letter, &context).await
            };
            let attempt = NoticeAttempt {
                line: line_key(line),
                notice: notice.clone(),
                began: Instant::now(),
                age_ms: now.since(notice.at),
                line_closed: state.header().ended,
            };
            self.attempts.insert(self.tasks.spawn(send).id(), attempt);
        }
    }

    fn finish(&mut self, joined: Result<(task::Id, DeliveryResult), JoinError>) {
        let task = joined.as_ref().map_or_else(JoinError::id, |(id, _)| *id);
        let Some(attempt) = self.attempts.remove(&task) else {
            return;
        };
        let Some(progress) = self.lines.get_mut(&attempt.line) else {
            return;
        };
        let (notice, account) = (attempt.notice.id, &attempt.notice.account);
        match joined.map(|(_, result)| result) {
            Ok(Ok(())) => {
                self.relay.record_success();
                progress.record_sent(notice);
            }
            Ok(Err(error)) if error.affects_all_mail() => {
                pause_notices(&mut self.relay, &attempt, &error, self.pace);
                if error.step.involves_message() {
                    // The reply may depend on the recipient after all, so try other notices first.
                    progress.defer(notice, self.pace);
                } else {
                    progress.requeue(notice);
                }
            }
            Ok(Err(error)) => {
                if error.is_refusal() {
                    self.relay.record_success();
                } else if error.may_affect_other_mail() && !progress.has_failed(notice) {
                    // Only a first attempt counts, so that one refused domain cannot keep all
                    // notices paused.
                    pause_notices(&mut self.relay, &attempt, &error, self.pace);
                }
                if attempt.is_final(&error) {
                    tracing::warn!(%notice, %account, %error, "a notice could not be delivered and will not be retried");
                    self.outbox.stats().record_abandoned("notice");
                    progress.record_given_up(notice);
                } else {
                    tracing::warn!(%notice, %account, %error, "a notice will be retried");
                    progress.defer(notice, self.pace);
                }
            }
            Err(error) => {
                tracing::error!(%notice, %account, %error, "a delivery task failed");
                progress.defer(notice, self.pace);
            }
        }
    }

    /// Removes finished notices from the line's outbox. A failed proposal is repeated later.
    async fn commit(&self, line: &Line, state: &State, progress: &LineProgress) {
        if state.header().ended {
            // A closed branch accepts no more entries. So only this node's memory records that its
            // notices were sent.
            if let LineId::Branch { session, .. } = &state.header().line
                && progress.finished_all(state.outbox())
            {
                self.node.branch_mail().mark_mailed(session);
            }
            return;
        }
        let (sent, given_up) = progress.finished(notice::SETTLED_MAX / 2);
        if sent.is_empty() && given_up.is_empty() {
            return;
        }
        let proposed = line.propose(Proposal {
            actor: Actor::Node(self.node.id()),
            request: None,
            command: Command::Notice(notice::Command::Sent { sent, given_up }),
            address: None,
        });
        let line = line.reference().line;
        match proposed.await.map(|outcome| outcome.result) {
            Ok(outcome::Result::Done(_) | outcome::Result::FailedAttempt(_)) => {}
            Ok(outcome::Result::Rejected(rejection)) => {
                tracing::debug!(%line, ?rejection, "the record of sent notices was rejected");
            }
            Err(error) => tracing::debug!(%line, %error, "sent notices are not recorded yet"),
        }
    }
}

fn pause_notices(
    relay: &mut RelayHealth,
    attempt: &NoticeAttempt,
    error: &DeliveryError,
    pace: RetryPace,
) {
    if relay.record_failure(attempt.began, pace) {
        let next = error.advice();
        tracing::warn!(%error, next, "notices are queued until the mail server recovers");
    }
}

fn line_key(line: &Line) -> String {
    let reference = line.reference();
    format!("{} {}", reference.epoch, reference.line)
}
