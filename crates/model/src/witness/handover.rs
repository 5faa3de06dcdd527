//! A model of a switchover in which either centre may claim the witness at any step. It runs the
//! production `witness-rules` code. Each centre acts as one node; `witness` covers the majorities.

use std::collections::BTreeSet;

use stateright::{Model, Property};
use witness_rules::{
    Grant, Ledger, Operation, Record, Replication, Request, Step, Tenure, Voter, Witness,
    release_request,
};

use crate::witness::{NO_LOSS, ONE_PRIMARY};

const SOURCE: usize = 0;
const TARGET: usize = 1;
const OLD: Tenure<usize> = Tenure {
    epoch: 1,
    generation: 0,
    primary: SOURCE,
};
const NEW: Tenure<usize> = Tenure {
    epoch: 1,
    generation: 1,
    primary: TARGET,
};
/// The tenure in which each centre is the secondary.
const CLAIMED: [Tenure<usize>; 2] = [NEW, OLD];
const SEQUENCE_MAX: u64 = 7;

/// The model, with an optional fault.
#[derive(Debug, Clone, Copy)]
pub struct HandoverModel {
    /// Once the target votes, writes are acknowledged without the source.
    pub ignores_source: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Phase {
    Started,
    Cancelled,
    TargetVotes,
    Done,
}

/// A state of the model. The arrays have one element per centre.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct HandoverState {
    witness: Witness<usize>,
    requests: BTreeSet<(usize, Request<usize>)>,
    records: BTreeSet<Record<usize>>,
    phase: Phase,
    voters: [Voter<usize>; 2],
    has_write: [bool; 2],
    is_promoted: [bool; 2],
    is_acknowledged: bool,
    was_link_cut: bool,
}

/// A step of the model.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum HandoverAction {
    /// The witness handles a centre's request.
    Deliver(usize, Request<usize>),
    /// The switchover takes its next step.
    Advance,
    /// The leader cancels the switchover.
    Cancel,
    /// The leader acts on a record, and may find the secondary unreachable.
    Lead(Record<usize>, bool),
    /// A centre stores the write.
    Store(usize),
    /// The leader acknowledges the write.
    Acknowledge,
    /// A centre claims the witness, freezes, or promotes itself, as the record allows.
    Promote(usize, Record<usize>),
    /// A centre gives its claim back.
    Release(usize, Record<usize>),
}

impl HandoverState {
    fn tenure(&self) -> Tenure<usize> {
        if self.phase == Phase::Done { NEW } else { OLD }
    }

    fn runs(&self, centre: usize) -> bool {
        !self.voters[centre].is_frozen(&CLAIMED[centre])
    }

    fn may_degrade(&self) -> bool {
        self.records
            .iter()
            .any(|one| one.grants(Grant::Degrade, &self.tenure()))
    }

    fn promote(&mut self, centre: usize, record: &Record<usize>) -> Option<()> {
        let (voter, tenure) = (&mut self.voters[centre], &CLAIMED[centre]);
        if record.grant.is_none() {
            voter.observe(record).ok()?;
            self.requests
                .insert((centre, voter.claim_request(tenure, false)?));
        } else if voter.accept(tenure, record).is_ok() {
            self.is_promoted[centre] = true;
        } else {
            voter.freeze(tenure, record).ok()?;
        }
        Some(())
    }

    fn advance(&mut self) -> Option<()> {
        let has_caught_up = self.runs(SOURCE) && self.has_write[SOURCE] == self.has_write[TARGET];
        self.runs(TARGET).then_some(())?;
        self.phase = match self.phase {
            Phase::Started if has_caught_up => Phase::TargetVotes,
            Phase::TargetVotes => Phase::Done,
            Phase::Started | Phase::Cancelled | Phase::Done => return None,
        };
        Some(())
    }
}

impl Model for HandoverModel {
    type State = HandoverState;
    type Action = HandoverAction;

    fn init_states(&self) -> Vec<HandoverState> {
        let mut witness = Witness::default();
        for (seen, operation) in [(0, Operation::Degrade), (1, Operation::Clear)] {
            let request = Request {
                tenure: OLD,
                seen,
                operation,
            };
            assert_eq!(witness.handle(&SOURCE, &request, 0), Ok(()));
        }
        vec![HandoverState {
            records: witness.record().into_iter().cloned().collect(),
            witness,
            requests: BTreeSet::new(),
            phase: Phase::Started,
            voters: Default::default(),
            has_write: [false; 2],
            is_promoted: [false; 2],
            is_acknowledged: false,
            was_link_cut: false,
        }]
    }

    fn actions(&self, state: &HandoverState, actions: &mut Vec<HandoverAction>) {
        use HandoverAction::{
            Acknowledge, Advance, Cancel, Deliver, Lead, Promote, Release, Store,
        };
        actions.extend([Advance, Cancel, Acknowledge, Store(SOURCE), Store(TARGET)]);
        actions.extend(
            state
                .requests
                .iter()
                .map(|(from, one)| Deliver(*from, one.clone())),
        );
        for record in &state.records {
            actions.extend([false, true].map(|is_cut| Lead(record.clone(), is_cut)));
            actions.extend([SOURCE, TARGET].map(|centre| Promote(centre, record.clone())));
            actions.extend([SOURCE, TARGET].map(|centre| Release(centre, record.clone())));
        }
    }

    fn next_state(&self, last: &HandoverState, action: HandoverAction) -> Option<HandoverState> {
        let (mut state, tenure) = (last.clone(), last.tenure());
        match action {
            HandoverAction::Deliver(centre, request) => {
                state.witness.handle(&centre, &request, 0).ok()?;
                state.records.insert(state.witness.record().ok()?.clone());
            }
            HandoverAction::Advance => state.advance()?,
            HandoverAction::Cancel => {
                state.phase = (state.phase == Phase::Started && state.runs(SOURCE))
                    .then_some(Phase::Cancelled)?;
            }
            HandoverAction::Lead(record, is_cut) => {
                let secondary = if is_cut {
                    Replication::Unreachable
                } else {
                    Replication::Following
                };
                let step = Ledger::default().next_step((&tenure, false), &record, secondary);
                let Step::Send(request) = step.ok()?? else {
                    return None;
                };
                state.requests.insert((tenure.primary, request));
                // A claim also shows that a centre has lost contact.
                state.was_link_cut |= is_cut || record.grant.is_some();
            }
            HandoverAction::Store(centre) => state.has_write[centre] |= state.runs(centre),
            HandoverAction::Acknowledge => {
                let is_early = self.ignores_source && state.phase == Phase::TargetVotes;
                state.is_acknowledged |= (state.has_write[TARGET]
                    && (state.has_write[SOURCE] || is_early))
                    || (state.may_degrade() && state.has_write[tenure.primary]);
            }
            HandoverAction::Promote(centre, record) => state.promote(centre, &record)?,
            HandoverAction::Release(centre, claim) => {
                state.voters[centre].spend(&CLAIMED[centre], &claim).ok()?;
                state
                    .requests
                    .insert((centre, release_request(&claim, 1, 1)?));
            }
        }
        let sequence = state.witness.record().ok()?.sequence;
        state
            .requests
            .retain(|(_, request)| request.seen >= sequence);
        (sequence <= SEQUENCE_MAX && state != *last).then_some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(NO_LOSS, |_, state: &HandoverState| {
                let lacks = |centre: usize| state.is_promoted[centre] && !state.has_write[centre];
                !(state.is_acknowledged && (lacks(SOURCE) || lacks(TARGET)))
            }),
            Property::always(ONE_PRIMARY, |_, state: &HandoverState| {
                let old = state.may_degrade() && state.runs(state.tenure().primary);
                state
                    .is_promoted
                    .into_iter()
                    .chain([old])
                    .filter(|serves| *serves)
                    .count()
                    <= 1
            }),
            Property::always(
                "a centre holds a claim, or each may get one",
                |_, state: &HandoverState| {
                    state.was_link_cut
                        || state.witness.record().is_ok_and(|record| {
                            record.grant == Some(Grant::Promote)
                                || (record.is_in_sync(&NEW) && record.is_in_sync(&state.tenure()))
                        })
                },
            ),
            Property::sometimes("the source takes over again", |_, state: &HandoverState| {
                state.is_promoted[SOURCE]
                    && state.is_acknowledged
                    && state.phase == Phase::TargetVotes
            }),
        ]
    }
}
