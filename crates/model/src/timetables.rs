//! A model of one drill in which each centre has a timetable of its own.
//!
//! Both centres have real states, and `domain::apply` decides every entry. The secondary has some
//! prefix of the primary's log. Operators approve the drill and change the timetable at any time, the
//! secondary opens whatever its own state allows, and the leader proposes whatever `apply` accepts.

#![allow(clippy::expect_used, reason = "the fixtures are constants")]

use std::collections::BTreeSet;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

use domain::access::approval::{self, Signed};
use domain::primitives::encoding;
use domain::schedule::calendar::{self, Session};
use domain::schedule::session::unplanned::{BoundaryOutcome, Order};
use domain::schedule::session::withdrawn::{self, ReleaseGrounds};
use domain::schedule::session::{self, Act, Command as Step, Plan, resume};
use domain::topology::cluster::{self, Founding};
use domain::{Actor, Command, Digest, NodeId, OperatorId, SessionId, State, UnixMs};
use stateright::{Model, Property};

use crate::fixtures::{self, NOW, submit_at};

/// The primary and the branch never serve at the same time.
pub const ONE_CENTRE_SERVES: &str =
    "R18: at most one centre serves, whatever each has in its timetable";
/// A promise about one window stops no other.
pub const POSTPONED_OPENS: &str =
    "a drill opens at its new time, after its old window was given up";

const MINUTE_MS: u64 = 60_000;
/// The moments of the model, in minutes after 17:55: before, in and after each window.
const MOMENTS: [u64; 5] = [0, 6, 9, 12, 16];
/// The timetable changes only at the first moments: before the first window, and in it.
const CHANGING_MOMENTS: usize = 2;
/// The drill's windows: the first, a shorter one, an overlapping one, a later one, and none.
const WINDOWS: [Option<(&str, &str)>; 5] = [
    Some(("18:00", "18:06")),
    Some(("18:00", "18:03")),
    Some(("18:03", "18:09")),
    Some(("18:06", "18:09")),
    None,
];
const WEST: NodeId = NodeId(11);

/// Deliberate bugs in the secondary's promise, which the checker must find.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TimetableFault {
    /// It promises although it has opened that window.
    PromiseAfterOpening,
    /// It opens a window that it has given up.
    OpeningAfterPromise,
    /// A promise names only the session.
    PromiseBySession,
}

/// The model.
#[derive(Debug, Clone, Copy)]
pub struct TimetableModel {
    /// The cluster's rules version. Version 7 lets both centres serve.
    pub rules: u32,
    /// The most changes of the timetable.
    pub changes_max: u8,
    /// A deliberate bug.
    pub fault: Option<TimetableFault>,
}

/// A main-line state. Two are equal if they decide the drill alike, whatever their logs were.
#[derive(Debug, Clone)]
struct MainLine(Arc<State>, Digest);

impl MainLine {
    fn new(state: State) -> Self {
        let header = state.header();
        let plans = state
            .plans()
            .map(|plan| (&plan.session, plan.phase, plan.closed_at));
        let approvals = state.approvals(&Act::Open(drill()));
        let decisive = (
            (&state.calendar().timetable, &header.withdrawn),
            (
                &header.current,
                &header.paused_for,
                plans.collect::<Vec<_>>(),
            ),
            approvals.map(|all| (all.plan, all.was_complete)),
        );
        let digest = Digest::of("model", &[&encoding::encode(&decisive)]);
        Self(Arc::new(state), digest)
    }

    /// The secondary only opens, so two of its copies are equal if they allow the same at these times.
    fn as_copy(&self, times: impl Iterator<Item = UnixMs>) -> Self {
        let orders = times.map(|at| order(&self.0, at).map(|it| (it.session, it.revision)));
        let digest = Digest::of("model", &[&encoding::encode(&orders.collect::<Vec<_>>())]);
        Self(Arc::clone(&self.0), digest)
    }
}

impl PartialEq for MainLine {
    fn eq(&self, other: &Self) -> bool {
        self.1 == other.1
    }
}

impl Hash for MainLine {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        self.1.hash(hasher);
    }
}

/// A state of the model.
#[derive(Debug, Clone, PartialEq, Hash)]
pub struct TimetableState {
    primary: MainLine,
    secondary: MainLine,
    /// The index of the time in `MOMENTS`.
    moment: usize,
    changes: u8,
    /// The revisions that the secondary has promised not to open.
    promised: BTreeSet<u64>,
    /// The state from which the secondary opened the drill, and the time.
    opened: Option<(MainLine, UnixMs)>,
}

/// A step of the model.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TimetableAction {
    /// Two operators approve the drill as the primary has it.
    Approve,
    /// One operator gives the drill this entry of `WINDOWS`.
    SetTimetable(usize),
    /// The secondary receives the log.
    Replicate,
    /// Time passes.
    Advance,
    /// The secondary opens the drill alone.
    Open,
    /// The secondary gives this revision up.
    Promise(u64),
    /// The leader uses that promise for a withdrawn window.
    Release(u64),
    /// The leader uses it for a session that nobody opened.
    Miss,
    /// The leader learns of the opening.
    Adopt,
}

fn times() -> impl Iterator<Item = UnixMs> {
    MOMENTS.iter().map(|minutes| NOW.plus(minutes * MINUTE_MS))
}

fn drill() -> SessionId {
    SessionId::parse("drill").expect("the id is valid")
}

fn operator() -> Actor {
    Actor::Operator(OperatorId::parse("ann").expect("the id is valid"))
}

fn timetable(window: Option<(&str, &str)>) -> String {
    let listed = window.map(|(opens, closes)| {
        format!(
            "[[day]]\ndate = 2023-06-10\n[[day.session]]\nid = 'drill'\ncentre = 'west'\n\
             purpose = 'drill'\nopens = '{opens}'\ncloses = '{closes}'\n"
        )
    });
    format!("always_open = true\n{}", listed.unwrap_or_default())
}

fn lead(state: &mut State, now: UnixMs, step: Step) -> Option<()> {
    submit_at(state, now, Actor::Node(NodeId(1)), Command::Session(step)).map(drop)
}

/// Takes the leader's steps that need nobody else, as early as the rules allow.
fn follow_timetable(state: &mut State, now: UnixMs) {
    let passed = withdrawn::kept(state).filter(|window| window.session.closes <= now);
    for revision in passed.map(|window| window.revision).collect::<Vec<_>>() {
        lead(state, now, release(revision, ReleaseGrounds::Passed));
    }
    let current = state
        .header()
        .current
        .as_ref()
        .and_then(|id| state.plan(id));
    if let Some(over) = current.filter(|plan| plan.session.closes <= now) {
        let session = over.session.id.clone();
        lead(state, now, Step::Close { session });
    }
    let due = calendar::due_session(state, now).filter(|_| state.header().current.is_none());
    if let Some(Session { id: session, .. }) = due {
        lead(state, now, Step::Start { session });
    }
}

fn release(revision: u64, grounds: ReleaseGrounds) -> Step {
    Step::ReleaseWindow {
        session: drill(),
        revision,
        grounds,
    }
}

/// Returns the order that the secondary would make from this state.
fn order(genesis: &State, at: UnixMs) -> Option<Order> {
    let (session, approved_by) =
        session::may_open_unplanned(genesis, at, &operator(), &drill()).ok()?;
    let header = genesis.header();
    Some(Order {
        session,
        boundary: header.applied,
        epoch: header.epoch,
        genesis: Digest::ZERO,
        clock: header.clock,
        committed: header.applied,
        used: Vec::new(),
        used_count: 0,
        degraded_since: None,
        approved_by,
        by: operator(),
        reason: "the primary is off".to_owned(),
        at,
        revision: withdrawn::revision(genesis, &drill()),
    })
}

impl TimetableState {
    fn now(&self) -> UnixMs {
        times().nth(self.moment).expect("the moment exists")
    }

    fn order(&self) -> Option<Order> {
        let (genesis, at) = self.opened.as_ref()?;
        order(&genesis.0, *at)
    }

    fn branch_serves(&self) -> bool {
        self.order()
            .is_some_and(|order| order.session.holds(self.now()))
    }

    fn primary_serves(&self) -> bool {
        self.primary.0.open_session(self.now()).is_ok()
    }

    fn change_primary(
        &mut self,
        change: impl FnOnce(&mut State, UnixMs) -> Option<()>,
    ) -> Option<()> {
        let (mut state, now) = (State::clone(&self.primary.0), self.now());
        change(&mut state, now)?;
        follow_timetable(&mut state, now);
        self.primary = MainLine::new(state);
        Some(())
    }
}

fn approve(state: &mut State, now: UnixMs) -> Option<()> {
    let session = state.calendar().timetable.first()?;
    let (act, plan) = (Act::Open(drill()), Plan::digest_of(session));
    let signed = approval::Act::Session(act.clone(), plan);
    let command = Command::Session(Step::Approve { act, plan });
    for (id, approval) in fixtures::approvals(state, &signed) {
        let command = command.clone();
        let signed = Command::Signed(Box::new(Signed { command, approval }));
        submit_at(state, now, Actor::Operator(id), signed)?;
    }
    Some(())
}

impl TimetableModel {
    fn has(self, fault: TimetableFault) -> bool {
        self.fault == Some(fault)
    }

    fn is_refused(self, state: &TimetableState, revision: u64) -> bool {
        let is_refused = state.promised.contains(&revision)
            || (self.has(TimetableFault::PromiseBySession) && !state.promised.is_empty());
        is_refused && !self.has(TimetableFault::OpeningAfterPromise)
    }
}

impl Model for TimetableModel {
    type State = TimetableState;
    type Action = TimetableAction;

    fn init_states(&self) -> Vec<TimetableState> {
        let founding = Founding {
            rules_version: Some(self.rules),
            ..fixtures::founding([1, 1], &timetable(WINDOWS[0]))
        };
        let (mut state, found) = (
            State::unfounded(),
            cluster::Command::Found(Box::new(founding)),
        );
        submit_at(
            &mut state,
            NOW,
            Actor::Node(NodeId(1)),
            Command::Cluster(found),
        )
        .expect("the bootstrap record is valid");
        follow_timetable(&mut state, NOW);
        let line = MainLine::new(state);
        vec![TimetableState {
            primary: line.clone(),
            secondary: line.as_copy(times()),
            moment: 0,
            changes: 0,
            promised: BTreeSet::new(),
            opened: None,
        }]
    }

    fn actions(&self, state: &TimetableState, actions: &mut Vec<TimetableAction>) {
        use TimetableAction::{Adopt, Advance, Approve, Miss, Open, Promise, Release, Replicate};
        let (primary, now) = (&*state.primary.0, state.now());
        if state.opened.is_none() {
            actions.extend([Replicate, Open]);
        } else if primary
            .plan(&drill())
            .is_none_or(|plan| plan.unplanned.is_none())
        {
            actions.push(Adopt);
        }
        if state.moment + 1 < MOMENTS.len() {
            actions.extend([Advance, Approve]);
        }
        if state.changes < self.changes_max && state.moment < CHANGING_MOMENTS {
            actions.extend((0..WINDOWS.len()).map(TimetableAction::SetTimetable));
        }
        for window in withdrawn::windows(primary).filter(|window| !window.is_settled) {
            actions.extend([Promise(window.revision), Release(window.revision)]);
        }
        if resume::overdue(primary, now).is_some() {
            actions.extend([Promise(withdrawn::revision(primary, &drill())), Miss]);
        }
    }

    fn next_state(&self, last: &TimetableState, action: TimetableAction) -> Option<TimetableState> {
        let mut state = last.clone();
        match action {
            TimetableAction::Approve => state.change_primary(approve)?,
            TimetableAction::SetTimetable(index) => {
                let new = fixtures::calendar(&timetable(*WINDOWS.get(index)?));
                (new != *last.primary.0.calendar()).then_some(())?;
                let set = Command::SetCalendar(Box::new(new));
                state
                    .change_primary(|main, now| submit_at(main, now, operator(), set).map(drop))?;
                state.changes += 1;
            }
            TimetableAction::Replicate => state.secondary = last.primary.as_copy(times()),
            TimetableAction::Advance => {
                state.moment += 1;
                state.change_primary(|main, now| {
                    let advance = cluster::Command::AdvanceClock {
                        to: now,
                        offset_ms: None,
                    };
                    submit_at(main, now, Actor::Node(NodeId(1)), Command::Cluster(advance))
                        .map(drop)
                })?;
            }
            TimetableAction::Open => {
                let order =
                    order(&last.secondary.0, last.now()).filter(|_| last.opened.is_none())?;
                (!self.is_refused(last, order.revision)).then_some(())?;
                let genesis = last.secondary.as_copy(std::iter::once(last.now()));
                state.opened = Some((genesis, last.now()));
            }
            TimetableAction::Promise(revision) => {
                let is_open = last.order().is_some_and(|order| order.revision == revision);
                (!is_open || self.has(TimetableFault::PromiseAfterOpening)).then_some(())?;
                state.promised.insert(revision);
            }
            TimetableAction::Release(revision) => {
                last.promised.get(&revision)?;
                let step = release(revision, ReleaseGrounds::Promised(vec![WEST]));
                state.change_primary(|main, now| lead(main, now, step))?;
            }
            TimetableAction::Miss => {
                last.promised
                    .get(&withdrawn::revision(&last.primary.0, &drill()))?;
                let (session, refused) = (drill(), vec![WEST]);
                state
                    .change_primary(|main, now| lead(main, now, Step::Miss { session, refused }))?;
            }
            TimetableAction::Adopt => {
                let (order, found) = (Box::new(last.order()?), BoundaryOutcome::OnMainLine);
                state.change_primary(|main, now| lead(main, now, Step::Adopt { order, found }))?;
            }
        }
        (state != *last).then_some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(ONE_CENTRE_SERVES, |_, state: &TimetableState| {
                !(state.primary_serves() && state.branch_serves())
            }),
            Property::always(POSTPONED_OPENS, |model: &Self, state: &TimetableState| {
                order(&state.secondary.0, state.now()).is_none_or(|order| {
                    state.promised.contains(&order.revision)
                        || !model.is_refused(state, order.revision)
                })
            }),
            Property::sometimes("a postponed drill serves", |_, state: &TimetableState| {
                state.promised.contains(&0)
                    && state.branch_serves()
                    && state.order().is_some_and(|order| order.revision > 0)
            }),
            Property::sometimes(
                "the primary serves in a window that was given up",
                |_, state: &TimetableState| {
                    let is_current =
                        |window: &withdrawn::WithdrawnWindow| window.session.holds(state.now());
                    state.primary_serves()
                        && !state.promised.is_empty()
                        && withdrawn::windows(&state.primary.0).any(is_current)
                },
            ),
            Property::sometimes(
                "the branch serves in a withdrawn window",
                |_, state: &TimetableState| {
                    state.branch_serves()
                        && withdrawn::pausing(&state.primary.0, state.now()).is_some()
                },
            ),
        ]
    }
}
