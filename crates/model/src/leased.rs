//! A model of a leased branch, and of the primary that resumes without it. It runs the production
//! `witness-rules` code, and starts just after the primary has committed the opening entry.
//!
//! The primary is one committed log, and the secondary has applied some prefix of it. Each node of
//! the branch holds its own lease, and each lease rests on one request. So the model needs only one
//! node, with one request in flight. Any step may be delayed for ever.
//!
//! Time passes in ticks of half the primary's wait, and only ages are stored. The silence that
//! starts a resume is not modelled: the witness may end a lease right after it has renewed it.

use domain::primitives::encoding;
use stateright::{Model, Property};
use witness_rules::{
    BRANCH_LEASE_MS, BRANCH_SILENCE_MS, BRANCH_WAIT_MS, Opening, Operation, Request, Tenure,
    Witness,
};

/// The invariant against a split brain during a drill. It covers a branch that was opened alone.
pub const NOT_BESIDE_BRANCH: &str = "I12: the resumed primary never serves beside the branch";
/// The invariant against a split brain after a takeover.
pub const NOT_BESIDE_PROMOTED: &str = "I12: the resumed primary never serves beside a new one";

const WAIT_TICKS: u8 = 2;
const TICK_MS: u64 = BRANCH_WAIT_MS / WAIT_TICKS as u64;
/// The lowest rate of the branch's clock, against the primary's, that the protocol allows.
const CLOCK_RATE_PERCENT: u64 = 86;

/// A centre, named by whether it is the primary.
type Centre = bool;
const PRIMARY: Centre = true;
const SECONDARY: Centre = false;

/// The witness that the opening entry names.
const NAMED: usize = 0;
const REPLACEMENT: usize = 1;
const OPENING: Opening = Opening { epoch: 1, index: 9 };
const RESERVE: Operation = Operation::Reserve(1);

/// Deliberate bugs, which the checker must find.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LeaseFault {
    /// The primary resumes as soon as it has logged the end of the lease.
    NoWait,
    /// The wait begins at the witness's grant, while the primary still renews.
    WaitBeforeEntry,
    /// A new leader assumes that the previous one has waited.
    NewLeaderSkipsWait,
    /// The branch's clock runs one percent slower than the protocol allows.
    SlowerClock,
    /// A node counts its lease from the response.
    CountedFromResponse,
    /// A node checks its lease when a call arrives, and not before it responds.
    CheckedBeforeCommit,
    /// A deposed leader renews from its stale log.
    RenewalWithoutQuorum,
    /// The primary ends only its own renewals.
    EndWithoutWitness,
    /// The witness responds without making the end durable.
    EndNotStored,
    /// The lease outlives its witness, and the replacement may end it.
    EndFromOtherWitness,
    /// A node renews at the witness that its main line names now.
    RenewalFromOtherWitness,
    /// The primary ends a lease that it has released.
    EndAfterRelease,
    /// The primary releases a lease that it has ended.
    ReleaseAfterEnd,
    /// The primary does not reserve the session.
    NoReservation,
    /// The primary reserves the session only if the opening is unconfirmed.
    ConfirmedNotReserved,
    /// The resumed primary serves without either the secondary or a grant to degrade.
    ResumeWithoutDegrade,
    /// The primary degrades under a new witness, although the secondary can still claim the old one.
    ReplacementNotAwaited,
}

/// The model, with an optional deliberate bug.
#[derive(Debug, Clone, Copy)]
pub struct LeaseModel(pub Option<LeaseFault>);

/// A party that renews leases.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Grantor {
    /// The witness that the opening entry names.
    Witness,
    /// The primary's leader.
    Primary,
}

/// The lease, as the main line records it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
enum LeaseStatus {
    #[default]
    Renewable,
    /// The branch needs no grantor.
    Released,
    Ended,
}

/// The main line's state at one centre, from the opening entry on.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
struct MainLine {
    witness: usize,
    is_confirmed: bool,
    lease: LeaseStatus,
    is_abandoned: bool,
}

/// The primary's part in the choice between a degrade and a promotion.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
struct Protection {
    /// The witness whose grant to degrade is on its way into the log.
    granted_by: Option<usize>,
    is_degraded: bool,
    /// Whether responses wait until the secondary knows that the witness was replaced.
    awaits_secondary: bool,
}

/// The memory of the primary's leader. A change of leader loses it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
struct Leader {
    has_reserved: bool,
    end_granted_by: Option<usize>,
    waited_ticks: Option<u8>,
}

/// A request for a lease, or the lease that it got.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct Renewal {
    /// The time since the request was sent.
    age_ticks: u8,
    granted_by: Option<Grantor>,
}

/// The memory of a node of the planned branch.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
struct BranchNode {
    in_flight: Option<Renewal>,
    lease: Option<Renewal>,
    /// Whether a call has passed an early check of the lease. Only a fault sets this.
    has_admitted: bool,
}

/// The progress of a takeover by the secondary.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
enum Takeover {
    #[default]
    NotBegun,
    Claimed,
    Promoted,
}

/// A state of the model.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct LeaseState {
    witnesses: [Witness<Centre>; 2],
    primary: MainLine,
    protection: Protection,
    leader: Leader,
    /// Whether a deposed leader renews from a log that lacks the end. Only a fault sets this.
    stale_leader_renews: bool,
    /// `None` while the secondary has not applied the opening entry.
    secondary: Option<MainLine>,
    node: BranchNode,
    /// Whether the secondary may run an unleased branch of the session, now or at any later time.
    may_open_alone: bool,
    takeover: Takeover,
}

/// A step of the model.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LeaseAction {
    /// One tick passes.
    Tick,
    /// The secondary applies the whole log.
    Replicate,
    /// The primary logs that the secondary has verified the genesis.
    Confirm,
    /// The secondary loses power before it has saved the opening entry's commit index.
    PowerCut,
    /// The secondary begins to open the session without the primary.
    OpenAlone,
    /// The node requests a lease. Its previous request is lost.
    Send,
    /// A grantor handles that request.
    Renew(Grantor),
    /// The response arrives.
    Receive,
    /// The leader reserves the session at the witness.
    Reserve,
    /// The leader has the witness end its renewals.
    RequestEnd,
    /// The primary logs the end of the lease.
    CommitEnd,
    /// The leader sees that entry applied, and begins to wait.
    BeginWait,
    /// The primary logs that it abandons the session.
    Abandon,
    /// The primary elects another leader. The old one does not notice.
    ChangeLeader,
    /// Operators replace the witness.
    ReplaceWitness,
    /// Operators remove the power from the standing order.
    WithdrawPower,
    /// The leader requests the grant to degrade.
    RequestDegrade,
    /// The primary logs that replication is degraded.
    Degrade,
    /// The secondary claims the witness that it knows.
    Claim,
    /// The secondary drops the branch, and serves as the new primary.
    Promote,
}

/// Sends a request from a node that has seen the witness's record. Returns `None` if it is refused.
fn call(witness: &mut Witness<Centre>, centre: Centre, operation: Operation) -> Option<()> {
    let request = Request {
        tenure: Tenure {
            epoch: 1,
            generation: 0,
            primary: PRIMARY,
        },
        seen: witness.record().ok()?.sequence,
        operation,
    };
    let is_end = matches!(operation, Operation::EndLease(_));
    let uptime_ms = if is_end { BRANCH_SILENCE_MS } else { 0 };
    witness.handle(&centre, &request, uptime_ms).ok()
}

impl LeaseState {
    fn branch_serves(&self) -> bool {
        let is_allowed = |line: MainLine| {
            line.lease == LeaseStatus::Released
                || self.node.lease.is_some()
                || self.node.has_admitted
        };
        let runs = self.secondary.filter(|line| !line.is_abandoned);
        self.takeover != Takeover::Promoted && (self.may_open_alone || runs.is_some_and(is_allowed))
    }

    fn serves_under(&self, grantor: Grantor) -> bool {
        let granted_by = self.node.lease.and_then(|lease| lease.granted_by);
        self.branch_serves() && granted_by == Some(grantor)
    }

    /// Whether the secondary has the whole log, and acknowledges the primary. The `witness` model
    /// checks that a promotion outlasts the last acknowledgement.
    fn is_in_sync(&self) -> bool {
        self.secondary == Some(self.primary) && self.takeover != Takeover::Promoted
    }
}

impl LeaseModel {
    fn has(self, fault: LeaseFault) -> bool {
        self.0 == Some(fault)
    }

    fn primary_serves(self, state: &LeaseState) -> bool {
        let may_serve_alone = state.protection.is_degraded && !state.protection.awaits_secondary;
        state.primary.is_abandoned
            && (may_serve_alone || state.is_in_sync() || self.has(LeaseFault::ResumeWithoutDegrade))
    }

    fn tick(self, state: &mut LeaseState) {
        let rate = CLOCK_RATE_PERCENT - u64::from(self.has(LeaseFault::SlowerClock));
        let older = |renewal: Renewal| {
            let age_ticks = renewal.age_ticks + 1;
            let is_valid = u64::from(age_ticks) * TICK_MS * rate / 100 < BRANCH_LEASE_MS;
            is_valid.then_some(Renewal {
                age_ticks,
                ..renewal
            })
        };
        state.node.lease = state.node.lease.and_then(older);
        if !self.has(LeaseFault::CountedFromResponse) {
            state.node.in_flight = state.node.in_flight.and_then(older);
        }
        if let Some(ticks) = &mut state.leader.waited_ticks {
            *ticks = WAIT_TICKS.min(*ticks + 1);
        }
    }

    fn renew(self, state: &mut LeaseState, grantor: Grantor) -> Option<()> {
        let request = state.node.in_flight.as_mut()?;
        match grantor {
            Grantor::Witness => {
                let witness = if self.has(LeaseFault::RenewalFromOtherWitness) {
                    state.secondary?.witness
                } else {
                    NAMED
                };
                let renewal = Operation::Renew(OPENING);
                call(&mut state.witnesses[witness], SECONDARY, renewal)?;
            }
            Grantor::Primary => {
                let is_ended = state.primary.lease == LeaseStatus::Ended;
                (!is_ended || state.stale_leader_renews).then_some(())?;
            }
        }
        request.granted_by = Some(grantor);
        Some(())
    }

    fn request_end(self, state: &mut LeaseState) -> Option<()> {
        let is_reserved = state.leader.has_reserved
            || self.has(LeaseFault::NoReservation)
            || (state.primary.is_confirmed && self.has(LeaseFault::ConfirmedNotReserved));
        is_reserved.then_some(())?;
        let index = if self.has(LeaseFault::EndFromOtherWitness) {
            state.primary.witness
        } else {
            NAMED
        };
        if !self.has(LeaseFault::EndWithoutWitness) {
            let mut witness = state.witnesses[index].clone();
            call(&mut witness, PRIMARY, Operation::EndLease(OPENING))?;
            // The witness restarts at the worst time, and keeps only its stored format.
            if !self.has(LeaseFault::EndNotStored) && witness != state.witnesses[index] {
                state.witnesses[index] = encoding::decode(&encoding::encode(&witness)).ok()?;
            }
        }
        state.leader.end_granted_by = Some(index);
        if self.has(LeaseFault::WaitBeforeEntry) {
            state.leader.waited_ticks.get_or_insert(0);
        }
        Some(())
    }

    fn commit_end(self, state: &mut LeaseState) -> Option<()> {
        let is_granted =
            state.leader.end_granted_by? == NAMED || self.has(LeaseFault::EndFromOtherWitness);
        let is_released = state.primary.lease == LeaseStatus::Released;
        (is_granted && (!is_released || self.has(LeaseFault::EndAfterRelease)))
            .then(|| state.primary.lease = LeaseStatus::Ended)
    }

    fn change_leader(self, state: &mut LeaseState) {
        let is_ended = state.primary.lease == LeaseStatus::Ended;
        // The old leader's log stays as it is, but no quorum confirms its reads.
        state.stale_leader_renews |= !is_ended && self.has(LeaseFault::RenewalWithoutQuorum);
        state.leader = Leader::default();
        if is_ended && self.has(LeaseFault::NewLeaderSkipsWait) {
            state.leader.waited_ticks = Some(WAIT_TICKS);
        }
    }

    fn release(self, state: &mut LeaseState) {
        if state.primary.lease != LeaseStatus::Ended || self.has(LeaseFault::ReleaseAfterEnd) {
            state.primary.lease = LeaseStatus::Released;
        }
    }

    fn replace_witness(self, state: &mut LeaseState) -> Option<()> {
        (state.primary.witness == NAMED).then_some(())?;
        state.primary.witness = REPLACEMENT;
        // If replication is degraded, the old witness keeps that grant and refuses every claim.
        state.protection.awaits_secondary =
            !state.protection.is_degraded && !self.has(LeaseFault::ReplacementNotAwaited);
        if !self.has(LeaseFault::EndFromOtherWitness) {
            self.release(state);
        }
        Some(())
    }

    fn step(self, state: &mut LeaseState, action: LeaseAction) -> Option<()> {
        let (primary, secondary) = (state.primary, state.secondary);
        let is_ended = primary.lease == LeaseStatus::Ended;
        match action {
            LeaseAction::Tick => self.tick(state),
            LeaseAction::Replicate => {
                (state.takeover != Takeover::Promoted).then_some(())?;
                (state.secondary, state.protection.awaits_secondary) = (Some(primary), false);
            }
            LeaseAction::Confirm => {
                state.primary.is_confirmed |= secondary.is_some() && !state.may_open_alone;
            }
            LeaseAction::PowerCut => {
                (secondary? == MainLine::default()).then_some(())?;
                (state.secondary, state.node) = (None, BranchNode::default());
            }
            LeaseAction::OpenAlone => {
                secondary.is_none().then_some(())?;
                call(&mut state.witnesses[NAMED], SECONDARY, RESERVE)?;
                state.may_open_alone = true;
            }
            LeaseAction::Send => {
                state.node.in_flight = secondary.map(|_| Renewal {
                    age_ticks: 0,
                    granted_by: None,
                });
            }
            LeaseAction::Renew(grantor) => self.renew(state, grantor)?,
            LeaseAction::Receive => {
                let response = state.node.in_flight.take();
                state.node.lease = Some(response.filter(|one| one.granted_by.is_some())?);
                state.node.has_admitted = self.has(LeaseFault::CheckedBeforeCommit);
            }
            LeaseAction::Reserve => {
                call(&mut state.witnesses[NAMED], PRIMARY, RESERVE)?;
                state.leader.has_reserved = true;
            }
            LeaseAction::RequestEnd => self.request_end(state)?,
            LeaseAction::CommitEnd => self.commit_end(state)?,
            LeaseAction::BeginWait => {
                is_ended.then_some(())?;
                state.leader.waited_ticks.get_or_insert(0);
            }
            LeaseAction::Abandon => {
                let has_waited = state.leader.waited_ticks == Some(WAIT_TICKS);
                state.primary.is_abandoned |=
                    is_ended && (has_waited || self.has(LeaseFault::NoWait));
            }
            LeaseAction::ChangeLeader => self.change_leader(state),
            LeaseAction::ReplaceWitness => self.replace_witness(state)?,
            LeaseAction::WithdrawPower => self.release(state),
            LeaseAction::RequestDegrade => {
                (state.protection.granted_by != Some(primary.witness)).then_some(())?;
                let witness = &mut state.witnesses[primary.witness];
                call(witness, PRIMARY, Operation::Degrade)?;
                state.protection.granted_by = Some(primary.witness);
            }
            LeaseAction::Degrade => {
                state.protection.is_degraded |= state.protection.granted_by? == primary.witness;
            }
            LeaseAction::Claim => {
                (state.takeover == Takeover::NotBegun).then_some(())?;
                let witness = &mut state.witnesses[secondary.map_or(NAMED, |line| line.witness)];
                call(witness, SECONDARY, Operation::Claim { automatic: false })?;
                state.takeover = Takeover::Claimed;
            }
            LeaseAction::Promote => {
                // The nodes check the claim against the witness that they know.
                let is_known = secondary.is_none_or(|line| line.witness == NAMED);
                (state.takeover == Takeover::Claimed && is_known).then_some(())?;
                (state.takeover, state.node) = (Takeover::Promoted, BranchNode::default());
            }
        }
        Some(())
    }
}

impl Model for LeaseModel {
    type State = LeaseState;
    type Action = LeaseAction;

    fn init_states(&self) -> Vec<LeaseState> {
        let mut state = LeaseState::default();
        let mut begin = [Operation::Degrade, Operation::Clear].into_iter();
        let in_sync = begin.try_for_each(|one| call(&mut state.witnesses[NAMED], PRIMARY, one));
        in_sync.map(|()| state).into_iter().collect()
    }

    fn actions(&self, _: &LeaseState, actions: &mut Vec<LeaseAction>) {
        use LeaseAction::{
            Abandon, BeginWait, ChangeLeader, Claim, CommitEnd, Confirm, Degrade, OpenAlone,
            PowerCut, Promote, Receive, Renew, ReplaceWitness, Replicate, RequestDegrade,
            RequestEnd, Reserve, Send, Tick, WithdrawPower,
        };
        actions.extend([Tick, Replicate, Confirm, PowerCut, OpenAlone, Send, Receive]);
        actions.extend([Grantor::Witness, Grantor::Primary].map(Renew));
        actions.extend([Reserve, RequestEnd, CommitEnd, BeginWait, Abandon]);
        actions.extend([ChangeLeader, ReplaceWitness, WithdrawPower]);
        actions.extend([RequestDegrade, Degrade, Claim, Promote]);
    }

    fn next_state(&self, last: &LeaseState, action: LeaseAction) -> Option<LeaseState> {
        let mut state = last.clone();
        self.step(&mut state, action)?;
        (state != *last).then_some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(NOT_BESIDE_BRANCH, |model: &Self, state: &LeaseState| {
                !(model.primary_serves(state) && state.branch_serves())
            }),
            Property::always(NOT_BESIDE_PROMOTED, |model: &Self, state: &LeaseState| {
                !(model.primary_serves(state) && state.takeover == Takeover::Promoted)
            }),
            Property::sometimes(
                "the primary resumes without the secondary",
                |model: &Self, state: &LeaseState| {
                    let is_unaware = |line: MainLine| line.lease == LeaseStatus::Renewable;
                    model.primary_serves(state) && state.secondary.is_some_and(is_unaware)
                },
            ),
            Property::sometimes(
                "the branch serves on the witness's lease alone",
                |_, state: &LeaseState| {
                    state.serves_under(Grantor::Witness) && state.protection.is_degraded
                },
            ),
            Property::sometimes(
                "the branch serves on the primary's lease alone",
                |_, state: &LeaseState| {
                    state.serves_under(Grantor::Primary) && state.leader.end_granted_by.is_some()
                },
            ),
            Property::sometimes("the secondary opens alone", |_, state: &LeaseState| {
                state.may_open_alone
            }),
            Property::sometimes(
                "the secondary takes over from a primary that tried to resume",
                |_, state: &LeaseState| {
                    state.takeover == Takeover::Promoted && state.primary.is_abandoned
                },
            ),
        ]
    }
}
