//! Simulated clients, which send test writes (`Mark`) through each node and record the responses.
//!
//! Each test write creates or suspends a numbered participant, so the checks can find it in a
//! line's state. A paused main line rejects a creation but accepts a suspension.

pub(crate) mod overload;
pub(crate) mod registers;
pub(crate) mod requests;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use consensus::replication::line;
use consensus::simulated::dice;
use consensus::{Line, Node, Proposal};
use domain::apply::outcome;
use domain::audit::{Kind, Row};
use domain::directory::account;
use domain::directory::participant::{self, Participant};
use domain::schedule::session::shadow;
use domain::{
    Actor, Command, LineId, LineRef, OperatorId, Outcome, ParticipantId, Rejection, State,
};
use futures::future::join_all;

use crate::client::overload::RequestLog;
use crate::client::registers::History;
use crate::client::requests::SentRequest;
use crate::world::Shared;

/// The number of main-line clients per node.
pub(crate) const CLIENTS_PER_NODE: u64 = 2;
/// A client's maximum pause between two writes.
const PAUSE_MS_MAX: u64 = 800;
/// The number of writes that a client sends at once to a leader that has just been cut off.
const BURST: u64 = 300;
/// The odds (one in N) that a write has a request id, and that a client resends an earlier request.
const REQUEST_ID_ONCE_IN: u64 = 3;
const RESEND_ONCE_IN: u64 = 8;

/// The outcome of a test write, as known to the client that sent it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum MarkStatus {
    /// No response yet, or the outcome is unknown.
    Unknown,
    /// The write was acknowledged.
    Done,
    /// The request was rejected or never executed.
    NotExecuted,
}

impl MarkStatus {
    fn name(self) -> &'static str {
        match self {
            Self::Unknown => "unknown",
            Self::Done => "acknowledged",
            Self::NotExecuted => "not-executed",
        }
    }
}

/// A test write whose effect the checks can find in a line's state. A client issues each one at
/// most once per line.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Mark {
    /// Creates the participant with this number.
    Entered(u64),
    /// Suspends the participant with this number.
    Suspended(u64),
}

impl Mark {
    pub(crate) fn firm(self) -> Option<ParticipantId> {
        let (Self::Entered(number) | Self::Suspended(number)) = self;
        ParticipantId::parse(&format!("MARK{number:06}")).ok()
    }

    /// Whether `state` has the participant that this write creates or suspends.
    fn participant_exists_in(self, state: &State) -> bool {
        let firm = self.firm();
        firm.is_some_and(|firm| state.participant(&firm).is_some())
    }

    /// Whether this write has been applied to `state`.
    pub(crate) fn is_in(self, state: &State) -> bool {
        let firm = self.firm().and_then(|firm| state.participant(&firm));
        match self {
            Self::Entered(_) => firm.is_some(),
            Self::Suspended(_) => firm.is_some_and(|firm| !firm.active()),
        }
    }

    /// Returns the test write that an audit record describes, if any.
    pub(crate) fn from_audit_row(row: &Row) -> Option<Self> {
        let firm = row.participant.as_ref()?.as_str();
        let number = firm.strip_prefix("MARK")?.parse().ok()?;
        if row.kind == Kind::ParticipantSuspended {
            return Some(Self::Suspended(number));
        }
        (row.kind == Kind::ParticipantSet).then_some(Self::Entered(number))
    }

    pub(crate) fn command(self) -> Option<Command> {
        let firm = self.firm()?;
        Some(match self {
            Self::Entered(number) => Command::Account(account::Command::SetParticipant {
                participant: Participant::new(firm, format!("mark {number}")),
                new: true,
                seen: None,
            }),
            Self::Suspended(_) => Command::Participant(participant::Command::Suspend {
                participant: firm,
                reason: "a mark".to_owned(),
            }),
        })
    }
}

/// Whether clients suspend this participant only on branches. They suspend the others only on the
/// main line, so the checks can detect a suspension that leaks from a branch to the main line.
fn is_for_branches(number: u64) -> bool {
    !number.is_multiple_of(3)
}

/// The test writes that clients sent to one line, with their outcomes.
#[derive(Default)]
pub(crate) struct LineMarks {
    /// The line's epoch.
    pub(crate) epoch: u64,
    pub(crate) marks: BTreeMap<Mark, MarkStatus>,
}

/// The clients' record of requests and responses.
#[derive(Default)]
pub(crate) struct ClientRecord {
    next: u64,
    /// The test writes sent to each line, by the line's name. Each epoch's main line has its own
    /// entry.
    pub(crate) lines: BTreeMap<String, LineMarks>,
    /// The time at which each node last acknowledged a test write on the main line.
    pub(crate) done_at: BTreeMap<u64, u64>,
    /// The node whose client should next send many writes at once.
    pub(crate) burst_at: Option<u64>,
    pub(crate) history: History,
    /// The suspensions sent with request ids, oldest first.
    pub(crate) sent: Vec<SentRequest>,
    pub(crate) requests: RequestLog,
    /// The first invalid response that a client received. It fails the run.
    pub(crate) violation: Option<String>,
}

/// Returns the line's name, which is its key in `ClientRecord::lines`.
pub(crate) fn name_of(line: &LineRef) -> String {
    format!("{} in epoch {}", line.line, line.epoch)
}

impl ClientRecord {
    /// Returns the test writes that were sent to each epoch's main line.
    pub(crate) fn main_lines(&self) -> impl DoubleEndedIterator<Item = (&String, &LineMarks)> {
        let main = LineId::Main.to_string();
        self.lines
            .iter()
            .filter(move |(name, _)| name.starts_with(&main))
    }

    pub(crate) fn on_main(&self) -> impl DoubleEndedIterator<Item = (&String, Mark, MarkStatus)> {
        self.main_lines().flat_map(|(name, line_marks)| {
            line_marks
                .marks
                .iter()
                .map(move |(mark, status)| (name, *mark, *status))
        })
    }

    pub(crate) fn on_branches(&self) -> impl Iterator<Item = (&String, Mark, MarkStatus)> {
        let main = LineId::Main.to_string();
        let lines = self
            .lines
            .iter()
            .filter(move |(name, _)| !name.starts_with(&main));
        lines.flat_map(|(name, line_marks)| {
            line_marks
                .marks
                .iter()
                .map(move |(mark, status)| (name, *mark, *status))
        })
    }

    /// Whether the main line of `epoch` has acknowledged a test write.
    pub(crate) fn has_served(&self, epoch: u64) -> bool {
        let mut lines = self.main_lines().map(|(_, line_marks)| line_marks);
        lines.any(|line| {
            line.epoch == epoch && line.marks.values().any(|one| *one == MarkStatus::Done)
        })
    }

    /// Returns the test writes that were sent to this line and have the given status.
    pub(crate) fn status(&self, line: &LineRef, wanted: MarkStatus) -> Vec<Mark> {
        let marks = self
            .lines
            .get(&name_of(line))
            .into_iter()
            .flat_map(|line_marks| &line_marks.marks);
        marks
            .filter(|(_, status)| **status == wanted)
            .map(|(mark, _)| *mark)
            .collect()
    }

    /// Returns the clients' record for a restored cluster. A write counts as acknowledged if the
    /// backup has it, and otherwise as not executed.
    pub(crate) fn restored(&self, line: &LineRef, backup: &State) -> Self {
        let mut record = Self {
            next: self.next,
            history: self.history.restored(backup),
            ..Self::default()
        };
        for (_, mark, _) in self.on_main() {
            let status = match mark.is_in(backup) {
                true => MarkStatus::Done,
                false => MarkStatus::NotExecuted,
            };
            record.set(line, mark, status);
        }
        record
    }

    fn set(&mut self, line: &LineRef, mark: Mark, status: MarkStatus) {
        let line_marks = self.lines.entry(name_of(line)).or_default();
        line_marks.epoch = line.epoch;
        line_marks.marks.insert(mark, status);
    }

    fn new_mark(&mut self) -> Mark {
        self.next += 1;
        Mark::Entered(self.next)
    }

    /// Returns a write that suspends the newest of the participants reserved for suspension on the
    /// main line. Returns `None` if there is none, or if that write was already sent.
    fn last_to_suspend(&self, state: &State) -> Option<Mark> {
        let entered = self.on_main().rev();
        let mut known = entered.filter_map(|(_, mark, status)| match mark {
            Mark::Entered(number) if status == MarkStatus::Done && !is_for_branches(number) => {
                Some(Mark::Suspended(number))
            }
            Mark::Entered(_) | Mark::Suspended(_) => None,
        });
        // Skip participants whose creation was lost in a promotion.
        let last = known.find(|mark| mark.participant_exists_in(state))?;
        let mut lines = self.main_lines();
        let is_requested = lines.any(|(_, line_marks)| line_marks.marks.contains_key(&last));
        (!is_requested).then_some(last)
    }
}

/// Sends test writes to the main line through a node, for as long as the node runs.
pub(crate) async fn on_main(id: u64, node: Node, shared: Arc<Shared>) {
    loop {
        tokio::time::sleep(Duration::from_millis(dice::between(5, PAUSE_MS_MAX))).await;
        if shared.quiet_at(id) {
            continue;
        }
        let line = node.main();
        if shared.record().burst_at.take_if(|at| *at == id).is_some() {
            burst(id, &line, &shared).await;
        }
        if dice::once_in(RESEND_ONCE_IN) {
            requests::resend(id, &line, &shared).await;
            overload::repeat(&line, &shared).await;
        }
        // A promotion may have replaced the line meanwhile. A real call looks its line up again.
        let line = node.main();
        let state = line.state();
        let mark = {
            let mut record = shared.record();
            let known = dice::once_in(5).then(|| record.last_to_suspend(&state));
            known.flatten().unwrap_or_else(|| record.new_mark())
        };
        let status = send_mark(id, &line, mark, &shared).await;
        if status == Some(MarkStatus::Done) {
            shared.record().done_at.insert(id, shared.now_ms());
        }
    }
}

/// Sends many test writes concurrently.
async fn burst(id: u64, line: &Line, shared: &Shared) {
    let marks: Vec<Mark> = {
        let mut record = shared.record();
        (0..BURST).map(|_| record.new_mark()).collect()
    };
    join_all(
        marks
            .into_iter()
            .map(|mark| send_mark(id, line, mark, shared)),
    )
    .await;
}

/// Sends test writes to the node's branch whenever it has one. Skips the branch of a shadow drill
/// (one that does not pause the main line), because it accepts no such writes.
pub(crate) async fn on_branch(id: u64, node: Node, shared: Arc<Shared>) {
    loop {
        tokio::time::sleep(Duration::from_millis(dice::between(5, PAUSE_MS_MAX))).await;
        let Some(line) = node.branch().filter(|_| !shared.quiet()) else {
            continue;
        };
        let state = line.state();
        if state.header().line == LineId::Main || state.header().ended || shadow::is_branch(&state)
        {
            continue;
        }
        if dice::once_in(RESEND_ONCE_IN) {
            requests::resend(id, &line, &shared).await;
            overload::repeat(&line, &shared).await;
        }
        let mark = {
            let mut record = shared.record();
            let name = name_of(&line.reference());
            let known = record.on_main().filter_map(|(_, mark, _)| match mark {
                Mark::Entered(number) if is_for_branches(number) => Some(Mark::Suspended(number)),
                Mark::Entered(_) | Mark::Suspended(_) => None,
            });
            let line_marks = record.lines.get(&name);
            let is_new = |mark: &Mark| {
                line_marks.is_none_or(|line_marks| !line_marks.marks.contains_key(mark))
            };
            let mut known = known.filter(|mark| is_new(mark) && mark.participant_exists_in(&state));
            let first = known.next();
            drop(known);
            // Sometimes try to create a participant instead, which a branch must reject.
            let first = first.filter(|_| !dice::once_in(8));
            first.unwrap_or_else(|| record.new_mark())
        };
        send_mark(id, &line, mark, &shared).await;
    }
}

async fn send_mark(id: u64, line: &Line, mark: Mark, shared: &Shared) -> Option<MarkStatus> {
    let reference = line.reference();
    let request = dice::once_in(REQUEST_ID_ONCE_IN).then(|| requests::key(mark, shared.time()));
    let caller = overload::pick_caller(shared, request.is_some());
    let proposal = Proposal {
        actor: Actor::Operator(OperatorId::parse(caller).ok()?),
        request,
        command: mark.command()?,
        address: None,
    };
    let name = name_of(&reference);
    {
        let mut record = shared.record();
        record.set(&reference, mark, MarkStatus::Unknown);
        let sent = request.and_then(|key| SentRequest::new(reference.line.clone(), mark, key));
        record.sent.extend(sent);
    }
    let is_main = reference.line == LineId::Main;
    let line_has_stopped = is_main
        && shared
            .operators()
            .promotions
            .stopped_epochs
            .contains(&reference.epoch);
    shared.note(&format!("node {id}: {mark:?} is sent to {name}"));
    let response = line.propose(proposal).await;
    if let (Ok(outcome), Some(key)) = (&response, request) {
        overload::note(shared, line, (caller, mark, key), outcome);
    }
    let status = match &response {
        Ok(outcome) => status(outcome, &reference, request.is_some()),
        Err(error) => Ok(status_from_error(error)),
    };
    let status = status.unwrap_or_else(|why| {
        let violation = format!("{mark:?} on {name}, sent once: {why}");
        shared.report_violation(violation);
        MarkStatus::Unknown
    });
    let is_overridden = shared
        .operators()
        .witness
        .overridden
        .contains(&reference.epoch);
    if status == MarkStatus::Done && line_has_stopped && !is_overridden {
        let violation =
            format!("I12: {mark:?} was acknowledged on {name} after that line had stopped");
        shared.report_violation(violation);
    }
    shared.record().set(&reference, mark, status);
    let on = if is_main { "main" } else { "branch" };
    shared.count(&format!("marks-on-{on}:{}", status.name()));
    let error = response.err().map(|error| error.to_string());
    shared.note(&format!(
        "node {id}: {mark:?} {status:?} {}",
        error.unwrap_or_default()
    ));
    Some(status)
}

/// Classifies an outcome. A request with an id is retried if no response comes, so its outcome
/// describes only the last attempt.
#[allow(
    clippy::wildcard_enum_match_arm,
    reason = "every rejection that is not listed is a violation"
)]
fn status(outcome: &Outcome, line: &LineRef, has_request_id: bool) -> Result<MarkStatus, String> {
    let refused = match &outcome.result {
        outcome::Result::Done(_) => return Ok(MarkStatus::Done),
        outcome::Result::FailedAttempt(answer) => return Err(format!("{answer:?}")),
        outcome::Result::Rejected(refused) => refused,
    };
    let on_branch = line.line != LineId::Main;
    Ok(match refused {
        // The line makes these rejections before it looks for a duplicate request id, so an earlier
        // attempt may have succeeded. `RequestFromTheFuture` comes from a leader whose clock is
        // behind.
        Rejection::ClockJump
        | Rejection::RequestTooOld
        | Rejection::RequestFromTheFuture
        | Rejection::LineEnded
            if has_request_id =>
        {
            MarkStatus::Unknown
        }
        // The line was idle for so long that it rejects entries until its clock is advanced.
        Rejection::ClockJump => MarkStatus::NotExecuted,
        // The request id dates from before this line took over, so the line did not execute it.
        Rejection::LineChanged if has_request_id => MarkStatus::NotExecuted,
        Rejection::BranchOpen { .. } if !on_branch => MarkStatus::NotExecuted,
        Rejection::MainLineOnly | Rejection::LineEnded if on_branch => MarkStatus::NotExecuted,
        refused => return Err(format!("{refused:?}")),
    })
}

pub(crate) fn status_from_error(error: &line::Error) -> MarkStatus {
    match error {
        line::Error::NoLeader
        | line::Error::ClockOff
        | line::Error::TooLarge { .. }
        | line::Error::Stopped => MarkStatus::NotExecuted,
        line::Error::OutcomeUnknown
        | line::Error::SecondaryUnreachable
        | line::Error::WrongLine { .. }
        | line::Error::Storage(_) => MarkStatus::Unknown,
    }
}
