//! Simulated clients, which write marks through each node and record the responses.
//!
//! A mark is a traceable write: it creates or suspends a participant. A paused main line rejects a
//! creation but accepts a suspension.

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
use domain::{
    Actor, Command, LineId, LineRef, OperatorId, Outcome, ParticipantId, Rejection, State,
};
use futures::future::join_all;

use crate::client::overload::RequestLog;
use crate::client::registers::History;
use crate::client::requests::Sent;
use crate::world::Shared;

/// The number of main-line clients per node.
pub(crate) const EACH: u64 = 2;
/// A client's maximum pause between two marks.
const PAUSE_MS_MAX: u64 = 800;
/// The number of concurrent marks in a burst.
const BURST: u64 = 300;
/// The odds that a mark has a request id, and that a client resends an earlier request.
const NAMED_ONCE_IN: u64 = 3;
const AGAIN_ONCE_IN: u64 = 8;

/// The outcome of a mark, as known to its client.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Told {
    /// No response yet, or the outcome is unknown.
    Nothing,
    /// The mark was acknowledged.
    Done,
    /// The request was rejected or never executed.
    NotExecuted,
}

impl Told {
    fn name(self) -> &'static str {
        match self {
            Self::Nothing => "unknown",
            Self::Done => "acknowledged",
            Self::NotExecuted => "not-executed",
        }
    }
}

/// A traceable write. Each is requested at most once per line.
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

    /// Whether the mark's participant exists in `state`.
    fn is_known_to(self, state: &State) -> bool {
        let firm = self.firm();
        firm.is_some_and(|firm| state.participant(&firm).is_some())
    }

    /// Whether the mark has been applied to `state`.
    pub(crate) fn is_in(self, state: &State) -> bool {
        let firm = self.firm().and_then(|firm| state.participant(&firm));
        match self {
            Self::Entered(_) => firm.is_some(),
            Self::Suspended(_) => firm.is_some_and(|firm| !firm.active()),
        }
    }

    /// Returns the mark that an audit record describes, if any.
    pub(crate) fn of(row: &Row) -> Option<Self> {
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

/// Whether this participant is suspended only on branches. The others are suspended only on the
/// main line, so a suspension shows where it was applied.
fn is_for_branches(number: u64) -> bool {
    !number.is_multiple_of(3)
}

/// The marks that were requested on one line.
#[derive(Default)]
pub(crate) struct Asked {
    /// The line's epoch.
    pub(crate) epoch: u64,
    pub(crate) marks: BTreeMap<Mark, Told>,
}

/// The clients' record of requests and responses.
#[derive(Default)]
pub(crate) struct Record {
    next: u64,
    /// The marks by line: each epoch's main line, and each branch.
    pub(crate) lines: BTreeMap<String, Asked>,
    /// The time of the last acknowledged main-line mark, by node.
    pub(crate) done_at: BTreeMap<u64, u64>,
    /// The node whose client should send a burst next.
    pub(crate) burst_at: Option<u64>,
    pub(crate) history: History,
    /// The suspensions sent with request ids, oldest first.
    pub(crate) sent: Vec<Sent>,
    pub(crate) requests: RequestLog,
    /// The first invalid response that a client received. It fails the run.
    pub(crate) wrong: Option<String>,
}

/// Returns the line's key in the record.
pub(crate) fn name_of(line: &LineRef) -> String {
    format!("{} in epoch {}", line.line, line.epoch)
}

impl Record {
    /// Returns the marks of each epoch's main line.
    pub(crate) fn main_lines(&self) -> impl DoubleEndedIterator<Item = (&String, &Asked)> {
        let main = LineId::Main.to_string();
        self.lines
            .iter()
            .filter(move |(name, _)| name.starts_with(&main))
    }

    pub(crate) fn on_main(&self) -> impl DoubleEndedIterator<Item = (&String, Mark, Told)> {
        self.main_lines().flat_map(|(name, asked)| {
            asked
                .marks
                .iter()
                .map(move |(mark, told)| (name, *mark, *told))
        })
    }

    pub(crate) fn on_branches(&self) -> impl Iterator<Item = (&String, Mark, Told)> {
        let main = LineId::Main.to_string();
        let lines = self
            .lines
            .iter()
            .filter(move |(name, _)| !name.starts_with(&main));
        lines.flat_map(|(name, asked)| {
            asked
                .marks
                .iter()
                .map(move |(mark, told)| (name, *mark, *told))
        })
    }

    /// Returns the line's marks that have the given status.
    pub(crate) fn told(&self, line: &LineRef, what: Told) -> Vec<Mark> {
        let marks = self
            .lines
            .get(&name_of(line))
            .into_iter()
            .flat_map(|asked| &asked.marks);
        marks
            .filter(|(_, told)| **told == what)
            .map(|(mark, _)| *mark)
            .collect()
    }

    /// Returns the record for a restored line, which must have exactly the backup's marks.
    pub(crate) fn restored(&self, line: &LineRef, backup: &State) -> Self {
        let mut record = Self {
            next: self.next,
            history: self.history.restored(backup),
            ..Self::default()
        };
        for (_, mark, _) in self.on_main() {
            let told = match mark.is_in(backup) {
                true => Told::Done,
                false => Told::NotExecuted,
            };
            record.set(line, mark, told);
        }
        record
    }

    fn set(&mut self, line: &LineRef, mark: Mark, told: Told) {
        let asked = self.lines.entry(name_of(line)).or_default();
        asked.epoch = line.epoch;
        asked.marks.insert(mark, told);
    }

    fn new_mark(&mut self) -> Mark {
        self.next += 1;
        Mark::Entered(self.next)
    }

    /// Returns the suspension of the newest participant that may be suspended on the main line,
    /// unless it was already requested.
    fn last_to_suspend(&self, state: &State) -> Option<Mark> {
        let entered = self.on_main().rev();
        let mut known = entered.filter_map(|(_, mark, told)| match mark {
            Mark::Entered(number) if told == Told::Done && !is_for_branches(number) => {
                Some(Mark::Suspended(number))
            }
            Mark::Entered(_) | Mark::Suspended(_) => None,
        });
        // Skip participants that a promotion has lost.
        let last = known.find(|mark| mark.is_known_to(state))?;
        let mut lines = self.main_lines();
        let is_asked_for = lines.any(|(_, asked)| asked.marks.contains_key(&last));
        (!is_asked_for).then_some(last)
    }
}

/// Writes marks to the main line through a node, for as long as the node runs.
pub(crate) async fn on_main(id: u64, node: Node, shared: Arc<Shared>) {
    loop {
        tokio::time::sleep(Duration::from_millis(dice::between(5, PAUSE_MS_MAX))).await;
        if shared.quiet() {
            continue;
        }
        let line = node.main();
        if shared.record().burst_at.take_if(|at| *at == id).is_some() {
            burst(id, &line, &shared).await;
        }
        let state = line.state();
        if dice::once_in(AGAIN_ONCE_IN) {
            requests::again(id, &line, &shared).await;
            overload::repeat(&line, &shared).await;
        }
        let mark = {
            let mut record = shared.record();
            let known = dice::once_in(5).then(|| record.last_to_suspend(&state));
            known.flatten().unwrap_or_else(|| record.new_mark())
        };
        let told = ask(id, &line, mark, &shared).await;
        if told == Some(Told::Done) {
            shared.record().done_at.insert(id, shared.now_ms());
        }
    }
}

/// Sends many marks concurrently.
async fn burst(id: u64, line: &Line, shared: &Shared) {
    let marks: Vec<Mark> = {
        let mut record = shared.record();
        (0..BURST).map(|_| record.new_mark()).collect()
    };
    join_all(marks.into_iter().map(|mark| ask(id, line, mark, shared))).await;
}

/// Writes marks to the node's branch whenever it has one.
pub(crate) async fn on_branch(id: u64, node: Node, shared: Arc<Shared>) {
    loop {
        tokio::time::sleep(Duration::from_millis(dice::between(5, PAUSE_MS_MAX))).await;
        let Some(line) = node.branch().filter(|_| !shared.quiet()) else {
            continue;
        };
        let state = line.state();
        if state.header().line == LineId::Main || state.header().ended {
            continue;
        }
        if dice::once_in(AGAIN_ONCE_IN) {
            requests::again(id, &line, &shared).await;
            overload::repeat(&line, &shared).await;
        }
        let mark = {
            let mut record = shared.record();
            let name = name_of(&line.reference());
            let known = record.on_main().filter_map(|(_, mark, _)| match mark {
                Mark::Entered(number) if is_for_branches(number) => Some(Mark::Suspended(number)),
                Mark::Entered(_) | Mark::Suspended(_) => None,
            });
            let asked = record.lines.get(&name);
            let is_new = |mark: &Mark| asked.is_none_or(|asked| !asked.marks.contains_key(mark));
            let mut known = known.filter(|mark| is_new(mark) && mark.is_known_to(&state));
            let first = known.next();
            drop(known);
            // Sometimes try a creation, which a branch must reject.
            let first = first.filter(|_| !dice::once_in(8));
            first.unwrap_or_else(|| record.new_mark())
        };
        ask(id, &line, mark, &shared).await;
    }
}

async fn ask(id: u64, line: &Line, mark: Mark, shared: &Shared) -> Option<Told> {
    let reference = line.reference();
    let request = dice::once_in(NAMED_ONCE_IN).then(|| requests::key(mark, shared.time()));
    let caller = overload::pick_caller(shared, request.is_some());
    let proposal = Proposal {
        actor: Actor::Operator(OperatorId::parse(caller).ok()?),
        request,
        command: mark.command()?,
    };
    let name = name_of(&reference);
    {
        let mut record = shared.record();
        record.set(&reference, mark, Told::Nothing);
        let sent = request.and_then(|key| Sent::new(reference.line.clone(), mark, key));
        record.sent.extend(sent);
    }
    let is_main = reference.line == LineId::Main;
    let is_silent = is_main && shared.desk().promotions.silent.contains(&reference.epoch);
    shared.note(&format!("node {id}: {mark:?} is asked for on {name}"));
    let answer = line.propose(proposal).await;
    if let (Ok(outcome), Some(key)) = (&answer, request) {
        overload::note(shared, line, (caller, mark, key), outcome);
    }
    let told = match &answer {
        Ok(outcome) => told(outcome, &reference, request.is_some()),
        Err(error) => Ok(told_of(error)),
    };
    let told = told.unwrap_or_else(|why| {
        let wrong = format!("{mark:?} on {name}, asked for once: {why}");
        shared.wrong(wrong);
        Told::Nothing
    });
    if told == Told::Done && is_silent {
        let wrong = format!("I12: {mark:?} was asked for on {name} once it had stopped, and done");
        shared.wrong(wrong);
    }
    shared.record().set(&reference, mark, told);
    let on = if is_main { "main" } else { "branch" };
    shared.count(&format!("marks-on-{on}:{}", told.name()));
    let error = answer.err().map(|error| error.to_string());
    shared.note(&format!(
        "node {id}: {mark:?} {told:?} {}",
        error.unwrap_or_default()
    ));
    Some(told)
}

/// Classifies an outcome. A request with an id is retried if no response comes, so its outcome
/// describes only the last attempt.
#[allow(
    clippy::wildcard_enum_match_arm,
    reason = "a refusal that is not listed is one too many"
)]
fn told(outcome: &Outcome, line: &LineRef, is_named: bool) -> Result<Told, String> {
    let refused = match &outcome.result {
        outcome::Result::Done(_) => return Ok(Told::Done),
        outcome::Result::FailedAttempt(answer) => return Err(format!("{answer:?}")),
        outcome::Result::Rejected(refused) => refused,
    };
    let on_branch = line.line != LineId::Main;
    Ok(match refused {
        // These rejections precede deduplication, so an earlier attempt may have succeeded. A
        // leader whose clock is behind sees a request as coming from the future.
        Rejection::ClockJump
        | Rejection::RequestTooOld
        | Rejection::RequestFromTheFuture
        | Rejection::LineEnded
            if is_named =>
        {
            Told::Nothing
        }
        // The line was idle, and its clock must be advanced first.
        Rejection::ClockJump => Told::NotExecuted,
        // The serving line changed before it received the request.
        Rejection::LineChanged if is_named => Told::NotExecuted,
        Rejection::BranchOpen { .. } if !on_branch => Told::NotExecuted,
        Rejection::MainLineOnly | Rejection::LineEnded if on_branch => Told::NotExecuted,
        refused => return Err(format!("{refused:?}")),
    })
}

pub(crate) fn told_of(error: &line::Error) -> Told {
    match error {
        line::Error::NoLeader
        | line::Error::ClockOff
        | line::Error::TooLarge { .. }
        | line::Error::Stopped => Told::NotExecuted,
        line::Error::OutcomeUnknown
        | line::Error::SecondaryUnreachable
        | line::Error::WrongLine { .. }
        | line::Error::Storage(_) => Told::Nothing,
    }
}
