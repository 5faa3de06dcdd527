//! A model of the witness and both of its clients. It runs the production `witness-rules` code.
//!
//! The primary is one committed log, and the secondary has three nodes. Every request, response and
//! proposal can arrive at any later time, any number of times, or never. That also covers changes of
//! leader. Time is not modelled: the primary's read lease simply ends at some point, and the clock
//! assumption is that the secondary waits for that.

pub mod handover;
pub mod protected;

use std::collections::BTreeSet;

use stateright::{Model, Property};
use witness_rules::{
    Entry, Grant, Ledger, Operation, Record, Replication, Request, Step, Tenure, Voter, Witness,
    release_request,
};

/// The invariant that a promotion under a claim loses nothing.
pub const NO_LOSS: &str = "a promotion under a claim loses no acknowledged write";
/// The invariant against a split brain.
pub const ONE_PRIMARY: &str = "the old primary confirms nothing once the new one serves";

const NODES: usize = 3;
/// A centre, named by whether it is the first primary.
type Centre = bool;

/// The model's bounds, and an optional fault.
#[derive(Debug, Clone, Copy)]
pub struct WitnessModel {
    /// The highest sequence number of the witness.
    pub sequence_max: u64,
    /// Whether the centres may switch over once.
    pub switchover: bool,
    /// When the witness may be restored, once, from an old copy.
    pub restore: Restore,
    /// A fault that the checker must find.
    pub fault: Option<WitnessFault>,
}

/// The condition for restoring the witness from an old copy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Restore {
    /// Never.
    Never,
    /// After the main line and a majority of the secondary have stored its latest record.
    AfterBothSaw,
    /// At any time. This is unsafe.
    AnyTime,
}

/// Deliberate bugs in the witness and its clients.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WitnessFault {
    /// The witness responds without making a degrade durable.
    DegradeNotStored,
    /// The witness responds without making a claim durable.
    ClaimNotStored,
    /// The witness executes a request for an earlier record.
    LateRequestAccepted,
    /// The primary clears a degrade before the secondary has everything.
    EarlyClear,
    /// The primary degrades under a grant that it has given up.
    SpentGrantUsed,
    /// The secondary releases a claim that only one node has given up.
    EarlyRelease,
    /// A node does not store that it has given a claim up.
    SpendNotStored,
    /// The secondary's nodes do not store the records that they see.
    SequenceForgotten,
    /// The secondary serves before the primary's read lease has ended.
    LeaseIgnored,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct Node {
    voter: Voter<Centre>,
    /// Whether the node has the last acknowledged or pending write.
    has_write: bool,
    /// Whether it has the last `Entry::Settle`.
    has_settlement: bool,
    /// The last claims that it has reported as spent, and as used by an order.
    spent: u64,
    accepted: u64,
}

/// The progress of the model's only write, which may come at any point.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Write {
    NotYet,
    Committed,
    Acknowledged,
}

/// A state of the model.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct WitnessState {
    witness: Witness<Centre>,
    /// The witness's earlier states, while it may still be restored.
    copies: Option<Vec<Witness<Centre>>>,
    requests: BTreeSet<Request<Centre>>,
    /// Every record that the witness has sent.
    records: BTreeSet<Record<Centre>>,
    tenure: Tenure<Centre>,
    ledger: Ledger<Centre>,
    is_degraded: bool,
    has_lease: bool,
    write: Write,
    nodes: [Node; NODES],
    /// Once the secondary serves: whether its line has the write.
    promoted: Option<bool>,
}

/// A step of the model.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum WitnessAction {
    /// The witness handles a request.
    Deliver(Request<Centre>),
    /// The witness restarts from the copy with this index. Its connections close. The second
    /// value is a node that need not have seen the latest record.
    Restore(usize, usize),
    /// The leader acts on a record, and may find the secondary unreachable.
    Lead(Record<Centre>, bool),
    /// An entry that some leader once proposed is committed.
    Commit(Entry<Centre>),
    /// The write is committed, or else acknowledged.
    Write,
    /// A node receives the whole log.
    Replicate(usize),
    /// The read lease ends, or a majority of the secondary renews it.
    Lease,
    /// The centres switch over.
    Switch,
    /// A node that knows only this record claims the witness, if it can.
    Claim(Record<Centre>),
    /// A node receives a record.
    Observe(usize, Record<Centre>),
    /// A node freezes under a claim, or else accepts an order that uses it.
    Promote(usize, Record<Centre>),
    /// A node gives a claim up.
    Spend(usize, Record<Centre>),
    /// The secondary starts to serve.
    Serve,
}

impl WitnessState {
    fn majority(&self, holds: impl Fn(&Node) -> bool) -> bool {
        self.nodes.iter().filter(|node| holds(node)).count() > NODES / 2
    }

    fn is_following(&self, node: &Node) -> bool {
        !node.voter.is_frozen(&self.tenure)
    }

    fn sequence(&self) -> u64 {
        self.witness.record().map_or(0, |record| record.sequence)
    }

    fn count(&self, grant: Grant) -> usize {
        let all = self.records.iter();
        all.filter(|record| record.grant == Some(grant)).count()
    }
}

impl WitnessModel {
    fn has(&self, fault: WitnessFault) -> bool {
        self.fault == Some(fault)
    }

    fn deliver(&self, state: &mut WitnessState, mut request: Request<Centre>) -> Option<()> {
        if self.has(WitnessFault::LateRequestAccepted) {
            request.seen = state.sequence();
        }
        let is_secondary = matches!(
            request.operation,
            Operation::Claim { .. } | Operation::Release
        );
        let centre = request.tenure.primary != is_secondary;
        let before = state.witness.clone();
        let is_changed = state.witness.handle(&centre, &request, 0).is_ok();
        let Some(record) = state.witness.record().ok().filter(|_| is_changed).cloned() else {
            return Some(());
        };
        if let Some(copies) = &mut state.copies {
            copies.push(before.clone());
        }
        let is_lost = match record.grant {
            Some(Grant::Degrade) => self.has(WitnessFault::DegradeNotStored) && record.sequence > 1,
            Some(Grant::Promote) => self.has(WitnessFault::ClaimNotStored),
            None => false,
        };
        if is_lost {
            state.witness = before;
        }
        (record.sequence <= self.sequence_max).then_some(())?;
        state.records.insert(record);
        Some(())
    }

    fn restore(&self, state: &mut WitnessState, index: usize, unaware: usize) -> Option<()> {
        if self.restore == Restore::AfterBothSaw {
            let latest = state.witness.record().ok()?.clone();
            let remembers = !self.has(WitnessFault::SequenceForgotten);
            for index in (0..NODES).filter(|index| remembers && *index != unaware) {
                state.nodes[index].voter.observe(&latest).ok()?;
            }
            state
                .ledger
                .apply(&state.tenure, &Entry::Note(latest))
                .ok()?;
        }
        state.witness = state.copies.take()?.get(index)?.clone();
        state.requests.clear();
        Some(())
    }

    /// Sends the leader's request. Its proposals are covered by `WitnessAction::Commit`.
    fn lead(&self, state: &mut WitnessState, record: &Record<Centre>, is_cut: bool) -> Option<()> {
        let is_settled =
            state.majority(|node| node.has_settlement) || self.has(WitnessFault::EarlyClear);
        let secondary = match (is_cut, is_settled) {
            (true, _) => Replication::Unreachable,
            (false, false) => Replication::Following,
            (false, true) => Replication::Settled,
        };
        let line = (&state.tenure, state.is_degraded);
        match state.ledger.next_step(line, record, secondary).ok()?? {
            Step::Send(request) => state.requests.insert(request).then_some(()),
            Step::Propose(_) => None,
        }
    }

    fn commit(&self, state: &mut WitnessState, entry: &Entry<Centre>) -> Option<()> {
        if self.has(WitnessFault::SpentGrantUsed) && matches!(entry, Entry::Degrade(_)) {
            state.ledger = Ledger::default();
        }
        state.ledger.apply(&state.tenure, entry).ok()?;
        match entry {
            Entry::Note(_) => {}
            Entry::Degrade(_) => state.is_degraded = true,
            Entry::Settle(_) => {
                state.is_degraded = false;
                for node in &mut state.nodes {
                    node.has_settlement = false;
                }
            }
        }
        Some(())
    }

    fn spend(&self, state: &mut WitnessState, index: usize, claim: &Record<Centre>) -> Option<()> {
        let node = &mut state.nodes[index];
        let mut voter = node.voter.clone();
        voter.spend(&state.tenure, claim).ok()?;
        if !self.has(WitnessFault::SpendNotStored) {
            node.voter = voter;
        }
        node.spent = claim.sequence;
        let spent = state.nodes.iter().filter(|one| one.spent == claim.sequence);
        let spent = spent.count() + usize::from(self.has(WitnessFault::EarlyRelease));
        state.requests.extend(release_request(claim, spent, NODES));
        Some(())
    }

    fn serve(&self, state: &mut WitnessState) -> Option<()> {
        let claim = state.nodes.iter().map(|node| node.accepted).max()?;
        let is_named = |node: &Node| claim > 0 && node.accepted == claim;
        let has_waited = !state.has_lease || self.has(WitnessFault::LeaseIgnored);
        (state.promoted.is_none() && state.majority(is_named) && has_waited).then(|| {
            let mut named = state.nodes.iter().filter(|node| is_named(node));
            state.promoted = Some(named.any(|node| node.has_write));
        })
    }

    /// The new voters must have the whole log, and frozen nodes do not vote.
    fn switch(state: &mut WitnessState) -> Option<()> {
        let has_write = state.write != Write::NotYet;
        let is_ready = |node: &Node| state.is_following(node) && node.has_write == has_write;
        (state.tenure.generation == 0 && state.majority(is_ready)).then_some(())?;
        state.tenure.generation += 1;
        state.tenure.primary = !state.tenure.primary;
        state.nodes = std::array::from_fn(|_| Node {
            has_write,
            ..Node::default()
        });
        Some(())
    }

    fn step(&self, state: &mut WitnessState, action: WitnessAction) -> Option<()> {
        match action {
            WitnessAction::Deliver(request) => self.deliver(state, request)?,
            WitnessAction::Restore(index, unaware) => self.restore(state, index, unaware)?,
            WitnessAction::Lead(record, is_cut) => self.lead(state, &record, is_cut)?,
            WitnessAction::Commit(entry) => self.commit(state, &entry)?,
            WitnessAction::Write if state.write == Write::NotYet => state.write = Write::Committed,
            WitnessAction::Write => {
                let may_respond = state.is_degraded || state.majority(|node| node.has_write);
                state.write = may_respond.then_some(Write::Acknowledged)?;
            }
            WitnessAction::Replicate(index) => {
                state.is_following(&state.nodes[index]).then_some(())?;
                state.nodes[index].has_write = state.write != Write::NotYet;
                state.nodes[index].has_settlement = true;
            }
            WitnessAction::Lease => {
                let is_renewed = state.majority(|node| state.is_following(node));
                state.has_lease = !state.has_lease && is_renewed;
            }
            WitnessAction::Switch => Self::switch(state)?,
            WitnessAction::Observe(index, record) => {
                state.nodes[index].voter.observe(&record).ok()?
            }
            WitnessAction::Claim(record) => {
                let mut voter = Voter::default();
                voter.observe(&record).ok()?;
                let claim = voter.claim_request(&state.tenure, false);
                state.requests.extend(claim);
            }
            WitnessAction::Promote(index, claim) => {
                let node = &mut state.nodes[index];
                match node.voter.accept(&state.tenure, &claim) {
                    Ok(()) => node.accepted = claim.sequence,
                    Err(_) => node.voter.freeze(&state.tenure, &claim).ok()?,
                }
            }
            WitnessAction::Spend(index, claim) => self.spend(state, index, &claim)?,
            WitnessAction::Serve => self.serve(state)?,
        }
        Some(())
    }
}

impl Model for WitnessModel {
    type State = WitnessState;
    type Action = WitnessAction;

    fn init_states(&self) -> Vec<WitnessState> {
        let witness = Witness::default();
        vec![WitnessState {
            records: witness.record().into_iter().cloned().collect(),
            witness,
            copies: (self.restore != Restore::Never).then(Vec::new),
            requests: BTreeSet::new(),
            tenure: Tenure {
                epoch: 1,
                generation: 0,
                primary: true,
            },
            ledger: Ledger::default(),
            is_degraded: false,
            has_lease: false,
            write: Write::NotYet,
            nodes: Default::default(),
            promoted: None,
        }]
    }

    fn actions(&self, state: &WitnessState, actions: &mut Vec<WitnessAction>) {
        actions.extend([
            WitnessAction::Write,
            WitnessAction::Lease,
            WitnessAction::Serve,
        ]);
        actions.extend(self.switchover.then_some(WitnessAction::Switch));
        for index in 0..state.copies.as_ref().map_or(0, Vec::len) {
            actions.extend((0..NODES).map(|unaware| WitnessAction::Restore(index, unaware)));
        }
        actions.extend((0..NODES).map(WitnessAction::Replicate));
        actions.extend(state.requests.iter().cloned().map(WitnessAction::Deliver));
        for record in &state.records {
            let entries = [Entry::Degrade, Entry::Settle];
            actions.extend(entries.map(|entry| WitnessAction::Commit(entry(record.clone()))));
            for index in (0..NODES).filter(|_| record.grant == Some(Grant::Promote)) {
                actions.push(WitnessAction::Promote(index, record.clone()));
                actions.push(WitnessAction::Spend(index, record.clone()));
            }
            // An earlier record leads only to requests that the witness refuses.
            if record.sequence < state.sequence() {
                continue;
            }
            actions.extend([false, true].map(|is_cut| WitnessAction::Lead(record.clone(), is_cut)));
            actions.push(WitnessAction::Claim(record.clone()));
            // Apart from a restore, a record matters only to a frozen node.
            for (index, node) in state.nodes.iter().enumerate() {
                if !state.is_following(node) {
                    actions.push(WitnessAction::Observe(index, record.clone()));
                }
            }
        }
    }

    fn next_state(&self, last: &WitnessState, action: WitnessAction) -> Option<WitnessState> {
        let mut state = last.clone();
        self.step(&mut state, action)?;
        // The nodes are interchangeable, so keep them in one order.
        state.nodes.sort();
        // A request for an earlier record can have no effect, so forget it.
        if !self.has(WitnessFault::LateRequestAccepted) {
            let sequence = state.sequence();
            state.requests.retain(|request| request.seen >= sequence);
        }
        (state != *last).then_some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(NO_LOSS, |_, state: &WitnessState| {
                state.promoted != Some(false) || state.write != Write::Acknowledged
            }),
            Property::always(ONE_PRIMARY, |_, state: &WitnessState| {
                state.promoted.is_none() || !(state.is_degraded || state.has_lease)
            }),
            Property::sometimes(
                "the secondary promotes",
                |model: &Self, state: &WitnessState| {
                    let generation = u64::from(model.switchover);
                    state.promoted == Some(true) && state.tenure.generation == generation
                },
            ),
            Property::sometimes(
                "the primary degrades after a claim",
                |_, state: &WitnessState| state.is_degraded && state.count(Grant::Promote) > 0,
            ),
        ]
    }
}
