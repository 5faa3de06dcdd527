//! Clients that read and write registers for the linearizability check. A register is a test value,
//! stored as a participant's title. Each value is written only once, so a read identifies the write
//! that it saw.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use consensus::cluster::node::FIRST_EPOCH;
use consensus::simulated::dice;
use consensus::{Node, Proposal};
use domain::apply::outcome;
use domain::directory::account;
use domain::directory::participant::Participant;
use domain::{Actor, Command, OperatorId, ParticipantId, State};
use futures::future::join;

use crate::client::{MarkStatus, status_from_error};
use crate::world::{Shared, Theme};

/// The number of registers: the test values that clients read and write to check linearizability.
pub(crate) const KEYS: u64 = 2;
/// A client's maximum pause between two writes, and between two reads.
const WRITES_MS_MAX: u64 = 1_500;
const READS_MS_MAX: u64 = 700;

/// A read or a write of a test value, for the linearizability check.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RegisterOp {
    /// A write of this value.
    Wrote(u64),
    /// A read that returned this value. It returns 0 if nothing has been written yet.
    Read(u64),
}

/// One read or write of the test value `key`. `began` and `ended` are logical timestamps.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Operation {
    pub(crate) key: u64,
    /// The epoch of the main line that received the request.
    pub(crate) epoch: u64,
    pub(crate) node: u64,
    pub(crate) kind: RegisterOp,
    pub(crate) began: u64,
    /// The logical time of the response, or `None` if the outcome is unknown.
    pub(crate) ended: Option<u64>,
}

/// All reads and writes of the test values, as input for the linearizability check.
#[derive(Default)]
pub(crate) struct History {
    moment: u64,
    values: u64,
    operations: BTreeMap<u64, Operation>,
}

impl History {
    /// Returns the next logical timestamp.
    pub(crate) fn moment(&mut self) -> u64 {
        self.moment += 1;
        self.moment
    }

    pub(crate) fn operations(&self) -> impl Iterator<Item = &Operation> {
        self.operations.values()
    }

    /// Whether every test value has a completed read or write that began at or after `moment`.
    pub(crate) fn is_read_since(&self, moment: u64) -> bool {
        let later = self.operations.range(moment..);
        let read = later.filter(|(_, one)| one.ended.is_some());
        let keys: BTreeSet<u64> = read.map(|(_, one)| one.key).collect();
        (0..KEYS).all(|key| keys.contains(&key))
    }

    /// Returns the initial history of a restored cluster, which writes each test value as the
    /// backup has it.
    pub(crate) fn restored(&self, backup: &State) -> Self {
        let mut history = Self {
            values: self.values,
            ..Self::default()
        };
        for key in 0..KEYS {
            let kind = RegisterOp::Wrote(value(backup, key));
            let began = history.begin(key, FIRST_EPOCH, 0, kind);
            history.end(began, kind);
        }
        history
    }

    fn new_value(&mut self) -> u64 {
        self.values += 1;
        self.values
    }

    fn begin(&mut self, key: u64, epoch: u64, node: u64, kind: RegisterOp) -> u64 {
        let began = self.moment();
        let operation = Operation {
            key,
            epoch,
            node,
            kind,
            began,
            ended: None,
        };
        self.operations.insert(began, operation);
        began
    }

    fn end(&mut self, began: u64, kind: RegisterOp) {
        let ended = self.moment();
        if let Some(operation) = self.operations.get_mut(&began) {
            (operation.kind, operation.ended) = (kind, Some(ended));
        }
    }

    /// Removes an operation that is known not to have executed.
    fn discard(&mut self, began: u64) {
        self.operations.remove(&began);
    }
}

fn firm(key: u64) -> Option<ParticipantId> {
    ParticipantId::parse(&format!("REGISTER{key}")).ok()
}

fn value(state: &State, key: u64) -> u64 {
    let firm = firm(key).and_then(|firm| state.participant(&firm));
    firm.and_then(|firm| firm.title.parse().ok()).unwrap_or(0)
}

/// Writes and reads the test values through a node, for as long as the node runs. While the
/// simulation has stopped the clients (`Shared::quiet`), only the reads continue.
pub(crate) async fn run(id: u64, node: Node, shared: Arc<Shared>) {
    // Reads do not wait for this client's writes. A read can therefore arrive while a write has not
    // yet reached the secondary.
    join(writes(id, &node, &shared), reads(id, &node, &shared)).await;
}

async fn writes(id: u64, node: &Node, shared: &Arc<Shared>) {
    loop {
        pause(WRITES_MS_MAX).await;
        if shared.quiet_at(id) {
            continue;
        }
        let (node, owned, key) = (node.clone(), Arc::clone(shared), dice::below(KEYS));
        let write = async move { write(id, &node, &owned, key).await };
        // A write that waits for the old leader must not keep the next one from its successor.
        if shared.theme() == Theme::Elections {
            tokio::spawn(write);
        } else {
            write.await;
        }
    }
}

async fn reads(id: u64, node: &Node, shared: &Arc<Shared>) {
    loop {
        pause(READS_MS_MAX).await;
        // No read waits for an earlier one, so that a leader that is cut off gets new reads too.
        let (node, shared, key) = (node.clone(), Arc::clone(shared), dice::below(KEYS));
        tokio::spawn(async move { read(id, &node, &shared, key).await });
    }
}

async fn pause(most_ms: u64) {
    tokio::time::sleep(Duration::from_millis(dice::between(5, most_ms))).await;
}

async fn write(id: u64, node: &Node, shared: &Shared, key: u64) -> Option<()> {
    let firm = firm(key)?;
    let line = node.main();
    let is_new = line.state().participant(&firm).is_none();
    let (began, value) = {
        let history = &mut shared.record().history;
        let value = history.new_value();
        let epoch = line.reference().epoch;
        (
            history.begin(key, epoch, id, RegisterOp::Wrote(value)),
            value,
        )
    };
    let command = account::Command::SetParticipant {
        participant: Participant::new(firm, value.to_string()),
        new: is_new,
        seen: None,
    };
    let proposal = Proposal {
        actor: Actor::Operator(OperatorId::parse("op1").ok()?),
        request: None,
        command: Command::Account(command),
        address: None,
    };
    let status = match line.propose(proposal).await {
        Ok(done) => match done.result {
            outcome::Result::Done(_) => MarkStatus::Done,
            outcome::Result::Rejected(_) | outcome::Result::FailedAttempt(_) => {
                MarkStatus::NotExecuted
            }
        },
        Err(error) => status_from_error(&error),
    };
    let history = &mut shared.record().history;
    match status {
        MarkStatus::Done => history.end(began, RegisterOp::Wrote(value)),
        MarkStatus::NotExecuted => history.discard(began),
        MarkStatus::Unknown => {}
    }
    Some(())
}

async fn read(id: u64, node: &Node, shared: &Shared, key: u64) -> Option<()> {
    let line = node.main();
    let epoch = line.reference().epoch;
    let began = shared
        .record()
        .history
        .begin(key, epoch, id, RegisterOp::Read(0));
    let state = line.read_state().await;
    let history = &mut shared.record().history;
    let Ok(state) = state else {
        history.discard(began);
        return None;
    };
    history.end(began, RegisterOp::Read(value(&state, key)));
    Some(())
}
