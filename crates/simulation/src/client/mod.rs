//! Clients: at each node some that set marks through it, one after the other, and a record of what
//! they asked and what they were told. A mark is a firm that is entered, or one that is suspended:
//! the former is refused by a main line whose session is at the secondary, the latter is not.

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

/// Clients of the main line at each node.
pub(crate) const EACH: u64 = 2;
/// Longest pause of a client between two marks.
const PAUSE_MS_MAX: u64 = 800;
/// Marks that are asked for at once where many are.
const BURST: u64 = 300;
/// Of how many marks one is asked for under a request id, and how often one of those is asked for
/// again.
const NAMED_ONCE_IN: u64 = 3;
const AGAIN_ONCE_IN: u64 = 8;

/// What a client knows of a mark.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Told {
    /// Nothing yet, or that the outcome is unknown.
    Nothing,
    /// That it is set.
    Done,
    /// That nothing was executed, or that it was refused.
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

/// A mark. Each is asked for once at most on a line.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Mark {
    /// The firm of this number is entered.
    Entered(u64),
    /// The firm of this number is suspended.
    Suspended(u64),
}

impl Mark {
    /// The firm that it is about.
    pub(crate) fn firm(self) -> Option<ParticipantId> {
        let (Self::Entered(number) | Self::Suspended(number)) = self;
        ParticipantId::parse(&format!("MARK{number:06}")).ok()
    }

    /// Whether its firm is there.
    fn is_known_to(self, state: &State) -> bool {
        let firm = self.firm();
        firm.is_some_and(|firm| state.participant(&firm).is_some())
    }

    /// Whether it is set.
    pub(crate) fn is_in(self, state: &State) -> bool {
        let firm = self.firm().and_then(|firm| state.participant(&firm));
        match self {
            Self::Entered(_) => firm.is_some(),
            Self::Suspended(_) => firm.is_some_and(|firm| !firm.active()),
        }
    }

    /// The mark that an audit record is of, if it is of one.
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

/// Who may suspend a firm: so that a suspension says where it was done.
fn is_for_branches(number: u64) -> bool {
    !number.is_multiple_of(3)
}

/// What was asked of one line.
#[derive(Default)]
pub(crate) struct Asked {
    /// The line's epoch.
    pub(crate) epoch: u64,
    pub(crate) marks: BTreeMap<Mark, Told>,
}

/// What was asked and told.
#[derive(Default)]
pub(crate) struct Record {
    next: u64,
    /// By line: the main line of each epoch, and each branch.
    pub(crate) lines: BTreeMap<String, Asked>,
    /// When the last mark of the main line was acknowledged to a client of this node.
    pub(crate) done_at: BTreeMap<u64, u64>,
    /// At which node many marks are to be asked for at once.
    pub(crate) burst_at: Option<u64>,
    pub(crate) history: History,
    /// What was asked for under request ids, the latest last.
    pub(crate) sent: Vec<Sent>,
    pub(crate) requests: RequestLog,
    /// What no client should ever hear.
    pub(crate) wrong: Option<String>,
}

/// The name of a line in the record.
pub(crate) fn name_of(line: &LineRef) -> String {
    format!("{} in epoch {}", line.line, line.epoch)
}

impl Record {
    /// What was asked of the main line of each epoch.
    pub(crate) fn main_lines(&self) -> impl DoubleEndedIterator<Item = (&String, &Asked)> {
        let main = LineId::Main.to_string();
        self.lines
            .iter()
            .filter(move |(name, _)| name.starts_with(&main))
    }

    /// All that was asked of main lines.
    pub(crate) fn on_main(&self) -> impl DoubleEndedIterator<Item = (&String, Mark, Told)> {
        self.main_lines().flat_map(|(name, asked)| {
            asked
                .marks
                .iter()
                .map(move |(mark, told)| (name, *mark, *told))
        })
    }

    /// All that was asked of branches.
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

    /// The marks of a line of which clients were told this.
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

    /// What clients know of a line that begins with a backup: what that has stays, and no more comes.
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

    /// The suspension of the last firm that was entered and can be suspended on a main line, if
    /// nobody asked for it yet.
    fn last_to_suspend(&self, state: &State) -> Option<Mark> {
        let entered = self.on_main().rev();
        let mut known = entered.filter_map(|(_, mark, told)| match mark {
            Mark::Entered(number) if told == Told::Done && !is_for_branches(number) => {
                Some(Mark::Suspended(number))
            }
            Mark::Entered(_) | Mark::Suspended(_) => None,
        });
        // A promotion may have lost it.
        let last = known.find(|mark| mark.is_known_to(state))?;
        let mut lines = self.main_lines();
        let is_asked_for = lines.any(|(_, asked)| asked.marks.contains_key(&last));
        (!is_asked_for).then_some(last)
    }
}

/// Sets marks on the main line through a node for as long as it runs.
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

/// Asks for many marks at once.
async fn burst(id: u64, line: &Line, shared: &Shared) {
    let marks: Vec<Mark> = {
        let mut record = shared.record();
        (0..BURST).map(|_| record.new_mark()).collect()
    };
    join_all(marks.into_iter().map(|mark| ask(id, line, mark, shared))).await;
}

/// Sets marks on the branch that runs at a node, if one does.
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
            // Firms are entered on the main line alone: it must be refused.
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

/// What an outcome tells a client. A request with a name is sent again where no answer comes, and
/// this is what came of the last try alone.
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
        // Nothing that was answered before is looked up for these: an earlier try may be done.
        // A leader whose clock is behind takes a request for one of the future.
        Rejection::ClockJump
        | Rejection::RequestTooOld
        | Rejection::RequestFromTheFuture
        | Rejection::LineEnded
            if is_named =>
        {
            Told::Nothing
        }
        // A line that was idle, whose clock is to be moved first.
        Rejection::ClockJump => Told::NotExecuted,
        // The line gave way before it had heard of the request.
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
