//! Derives the cluster's history from the main line's audit records: its takeovers, switchovers,
//! drills, degraded periods, restores and node changes.
//!
//! No figure depends on the present timetable or another setting.

mod outage;

use domain::UnixMs;
use domain::audit::outage::Outage;
use domain::audit::{Facts, Kind, Row, Verdict};
use domain::topology::promotion::Loss;

pub use self::outage::{NearbyRows, attribute};
use crate::detail::{self, is_shadow_step};

/// A shorter pause for a withdrawn window is an ordinary change-over, and no event.
const PAUSE_MS_MIN: u64 = 3_000;
/// A restore drill that is recorded later than this after its end is shown with both times.
const LATE_RECORD_MS: u64 = 60_000;

/// The type of an event in the history.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EventKind {
    /// A promotion.
    Takeover,
    /// A planned change of primary.
    Switchover,
    /// A session at the secondary, or a recorded drill without a session.
    Drill,
    /// A period in which writes did not wait for the secondary.
    Degraded,
    /// The cluster's start from a backup.
    Restore,
    /// A change of a centre's nodes, which includes a reinstatement.
    NodeChange,
    /// A period in which both centres were open for logins.
    BothServed,
}

/// The end of an event.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EventEnd {
    /// The event is a single record, or no record shows its end.
    Unrecorded,
    /// It has not ended.
    Ongoing,
    /// It ended at this time.
    At(UnixMs),
}

/// The time in which an event kept people from logging in, in milliseconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EventOutage {
    /// The event does not move the service.
    NotApplicable,
    /// The records give no bound.
    Unknown,
    /// The records show the start and the end.
    Exactly(u64),
    /// The figure may include idle time, or time in which no session was due.
    AtMost(u64),
    /// A drill's planned handovers. The records show no fault in between.
    Handovers(u64),
}

/// The acknowledged writes that an event lost.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EventLoss {
    /// The event drops no records.
    NotApplicable,
    /// The records give no bound.
    Unknown,
    /// Nothing was lost.
    Nothing,
    /// A rollover discarded the branch's changes, as planned.
    Discarded,
    /// At most this many log entries, as the operators accepted.
    Entries(u64),
    /// At most this many audit records, as the reinstatement counted them.
    Records(u64),
    /// Whatever happened after the backup.
    AfterBackup,
}

/// One line of the history.
#[derive(Debug, Clone)]
pub struct HistoryEvent {
    /// Its type.
    pub kind: EventKind,
    /// Its first record.
    pub first: Row,
    /// Its end.
    pub end: EventEnd,
    /// What happened, in English. It has no operator's reason, and names no person.
    pub summary: String,
    /// Its outage. See [`Self::measure`].
    pub outage: EventOutage,
    /// Its loss.
    pub loss: EventLoss,
    /// The record that ended it.
    last: Option<Row>,
    /// The outages that the nodes recorded during it.
    recorded: Vec<Outage>,
}

impl HistoryEvent {
    fn new(kind: EventKind, first: &Row, summary: String) -> Self {
        Self {
            kind,
            first: first.clone(),
            end: EventEnd::Unrecorded,
            summary,
            outage: EventOutage::NotApplicable,
            loss: EventLoss::NotApplicable,
            last: None,
            recorded: Vec::new(),
        }
    }

    fn ongoing(mut self) -> Self {
        self.end = EventEnd::Ongoing;
        self
    }

    fn with_effect(mut self, outage: EventOutage, loss: EventLoss) -> Self {
        (self.outage, self.loss) = (outage, loss);
        self
    }

    fn finish(&mut self, row: &Row, how: &str) {
        self.end = EventEnd::At(row.at);
        self.last = Some(row.clone());
        self.summary.push_str(how);
    }

    /// A drill's session, if it has one.
    #[must_use]
    pub fn session(&self) -> Option<domain::SessionId> {
        self.first.subject_session()
    }

    /// The sequence number of the event's last record.
    #[must_use]
    pub fn last_sequence(&self) -> u64 {
        self.last.as_ref().unwrap_or(&self.first).sequence
    }

    /// The records of the commands that started and ended the event, as far as somebody ordered them.
    pub fn orders(&self) -> impl Iterator<Item = &Row> {
        let is_order =
            |row: &&Row| matches!(row.kind, Kind::SessionAbandoned | Kind::ShadowCancelled);
        let is_ordered = match self.kind {
            EventKind::Degraded => self.outage != EventOutage::NotApplicable,
            EventKind::BothServed => false,
            EventKind::Takeover | EventKind::NodeChange => {
                detail::standing_order(&self.first).is_none()
            }
            EventKind::Switchover | EventKind::Drill | EventKind::Restore => true,
        };
        let first = is_ordered.then_some(&self.first);
        first.into_iter().chain(self.last.iter().filter(is_order))
    }
}

/// Builds the history from the main line's records.
#[derive(Debug, Default)]
pub struct HistoryBuilder {
    events: Vec<HistoryEvent>,
    /// Whether the policy changed during the latest degraded period. A change to `strict` mode
    /// ends that period without a record of its own.
    has_policy_changed: bool,
}

impl HistoryBuilder {
    /// Adds the next record. An end whose start was not added is ignored.
    #[allow(
        clippy::wildcard_enum_match_arm,
        reason = "most kinds are not part of the history"
    )]
    pub fn add(&mut self, row: &Row) {
        if row.verdict != Verdict::Done {
            return;
        }
        match row.kind {
            Kind::Promoted => self.add_takeover(row),
            Kind::LossFound => self.add_found_loss(row),
            Kind::NodesChanged => self.add_node_change(row),
            Kind::SwitchStarted => {
                let to = detail::switchover_target(row);
                let to = to.as_ref().map_or("the other centre", |it| it.as_str());
                let event = HistoryEvent::new(EventKind::Switchover, row, format!("to {to}"));
                let event = event.with_effect(EventOutage::Unknown, EventLoss::Nothing);
                self.events.push(event.ongoing());
            }
            Kind::SwitchDone => self.end_switchover(row, ""),
            Kind::SwitchGivenUp => self.end_switchover(row, "; cancelled"),
            Kind::ProtectionDegraded => self.add_degradation(row),
            Kind::ProtectionRecovered => self.end_degraded(row, ""),
            Kind::PolicySet => self.has_policy_changed = true,
            Kind::Restored => {
                let summary = "this cluster began from a backup".to_owned();
                let event = HistoryEvent::new(EventKind::Restore, row, summary);
                let event = event.with_effect(EventOutage::Unknown, EventLoss::AfterBackup);
                self.events.push(event);
            }
            Kind::SessionOpened | Kind::SessionAdopted => {
                self.events.extend(both_served_event(row));
                self.events.push(drill_event(row).ongoing());
            }
            Kind::SessionWithdrawn => self.events.extend(pause_event(row)),
            Kind::RolledOver => self.end_drill(row, "", EventLoss::Discarded),
            Kind::ShadowCancelled => self.end_drill(row, "; cancelled", EventLoss::Nothing),
            Kind::SessionAbandoned if detail::accepts_split_brain(row) => {
                let how = "; abandoned, accepting a split brain";
                self.end_drill(row, how, EventLoss::Unknown);
            }
            Kind::SessionAbandoned => self.end_drill(row, "; abandoned", EventLoss::Unknown),
            Kind::SessionMissed => self.end_drill(row, "; missed", EventLoss::Nothing),
            Kind::DrillRecorded => self.add_drill_result(row),
            _ => {}
        }
    }

    /// Returns the events, newest first. `is_degraded` is the state after the last record.
    #[must_use]
    pub fn finish(mut self, is_degraded: bool) -> Vec<HistoryEvent> {
        if !is_degraded && let Some(period) = self.ongoing(EventKind::Degraded) {
            period.end = EventEnd::Unrecorded;
        }
        self.events.reverse();
        self.events
    }

    fn ongoing(&mut self, kind: EventKind) -> Option<&mut HistoryEvent> {
        let latest = self.events.iter_mut().rfind(|event| event.kind == kind);
        latest.filter(|event| event.end == EventEnd::Ongoing)
    }

    /// The takeover that ended this epoch.
    fn takeover(&mut self, epoch: u64) -> Option<&mut HistoryEvent> {
        self.events.iter_mut().rfind(|event| {
            event.kind == EventKind::Takeover && detail::ended_epoch(&event.first) == Some(epoch)
        })
    }

    /// The latest drill of the session that the record is about.
    fn drill(&mut self, row: &Row) -> Option<&mut HistoryEvent> {
        let session = row.subject_session()?;
        let mut events = self.events.iter_mut();
        events.rfind(|event| {
            event.kind == EventKind::Drill && event.session().as_ref() == Some(&session)
        })
    }

    fn add_takeover(&mut self, row: &Row) {
        self.end_switchover(row, "; ended by a takeover");
        if !self.has_policy_changed {
            self.end_degraded(row, "; ended by a takeover");
        }
        let loss = match row.read_facts() {
            // The witness's grant proves this, even if the operators would have accepted a loss.
            Some(Facts::Promotion { claim: Some(_), .. }) => EventLoss::Nothing,
            Some(Facts::Promotion { loss, .. }) => match loss {
                Loss::None => EventLoss::Nothing,
                Loss::AtMost(entries) => EventLoss::Entries(entries),
                Loss::Unknown => EventLoss::Unknown,
            },
            Some(_) | None => EventLoss::Unknown,
        };
        let how = match detail::standing_order(row) {
            Some(_) => "automatically",
            None => "on the operators' order",
        };
        let summary = format!("{} took over {how}", detail::new_primary(row));
        let event = HistoryEvent::new(EventKind::Takeover, row, summary);
        self.events
            .push(event.with_effect(EventOutage::Unknown, loss));
        self.start_degraded(row, "no secondary after the takeover");
    }

    fn add_found_loss(&mut self, row: &Row) {
        if let Some(Facts::Loss { epoch }) = row.read_facts()
            && let Some(takeover) = self.takeover(epoch)
        {
            takeover.loss = EventLoss::Unknown;
            let note = "; acknowledged writes were found at the old primary";
            takeover.summary.push_str(note);
        }
    }

    fn add_node_change(&mut self, row: &Row) {
        let mut summary = row.node_change_text();
        let mut events = self.events.iter();
        let facts = match events.rfind(|event| event.kind == EventKind::Takeover) {
            Some(takeover) => detail::node_change_facts(row, &takeover.first),
            None => row.read_facts(),
        };
        if let Some(Facts::Reinstatement {
            epoch,
            records,
            complete,
            standing_order,
            nodes,
            ..
        }) = facts
        {
            let centre = nodes.as_ref().map_or("", |it| it.centre.as_str());
            summary = format!("{centre} was reinstated");
            if let Some(takeover) = self.takeover(epoch).filter(|_| complete) {
                // An override of the witness voids its proof, and only the dropped records show
                // one. An automatic reinstatement has checked them.
                let is_unchecked =
                    detail::witness_claim(&takeover.first).is_some() && standing_order.is_none();
                if records == 0 {
                    takeover.loss = EventLoss::Nothing;
                } else if takeover.loss != EventLoss::Nothing || is_unchecked {
                    takeover.loss = EventLoss::Records(records);
                }
            }
        }
        let event = HistoryEvent::new(EventKind::NodeChange, row, summary);
        self.events.push(event);
    }

    fn end_switchover(&mut self, row: &Row, how: &str) {
        let Some(switchover) = self.ongoing(EventKind::Switchover) else {
            return;
        };
        switchover.finish(row, how);
        let (started, is_takeover) = (&switchover.first, row.kind == Kind::Promoted);
        let ms = row.at.since(started.at);
        let was_due = row.session.is_some() && row.session == started.session;
        switchover.outage = if was_due && !is_takeover {
            EventOutage::Exactly(ms)
        } else {
            EventOutage::AtMost(ms)
        };
        if is_takeover {
            switchover.loss = EventLoss::NotApplicable;
        }
    }

    fn add_degradation(&mut self, row: &Row) {
        // A witness's second grant within one period is recorded too.
        if self.has_policy_changed || self.ongoing(EventKind::Degraded).is_none() {
            self.start_degraded(row, "writes did not wait for the secondary");
        }
        if let Some(period) = self.ongoing(EventKind::Degraded)
            && detail::is_override(row)
        {
            "the primary had stopped, and operators overrode the witness"
                .clone_into(&mut period.summary);
            period.outage = EventOutage::Unknown;
        }
    }

    fn end_degraded(&mut self, row: &Row, how: &str) {
        if let Some(period) = self.ongoing(EventKind::Degraded) {
            period.finish(row, how);
        }
    }

    fn start_degraded(&mut self, row: &Row, summary: &str) {
        if let Some(earlier) = self.ongoing(EventKind::Degraded) {
            earlier.end = EventEnd::Unrecorded;
        }
        self.has_policy_changed = false;
        let event = HistoryEvent::new(EventKind::Degraded, row, summary.to_owned());
        self.events.push(event.ongoing());
    }

    fn end_drill(&mut self, row: &Row, how: &str, loss: EventLoss) {
        let open = self.drill(row);
        if let Some(drill) = open.filter(|drill| drill.end == EventEnd::Ongoing) {
            drill.finish(row, how);
            if !is_shadow_step(row) {
                drill.loss = loss;
            }
        } else if matches!(row.kind, Kind::SessionAbandoned | Kind::SessionMissed) {
            // Such a session may never have been opened.
            let mut drill = drill_event(row);
            drill.summary.push_str(how);
            drill.loss = loss;
            self.events.push(drill);
        }
    }

    fn add_drill_result(&mut self, row: &Row) {
        let result = if detail::is_drill_passed(row) {
            "; passed"
        } else {
            "; did not pass"
        };
        if let Some(Facts::RestoreDrill { ended, .. }) = row.read_facts() {
            let mut summary = format!("restore of a backup into a temporary cluster{result}");
            if row.at.since(ended) > LATE_RECORD_MS {
                summary.push_str(&format!("; it had ended at {ended}"));
            }
            let event = HistoryEvent::new(EventKind::Drill, row, summary);
            self.events.push(event);
        } else if let Some(drill) = self.drill(row) {
            drill.summary.push_str(result);
        } else if row.subject_session().is_none() {
            // Its two switchovers have the figures.
            let summary = format!("failover and return{result}");
            let event = HistoryEvent::new(EventKind::Drill, row, summary);
            self.events.push(event);
        }
    }
}

/// Returns the event for an adoption that found both centres serving.
fn both_served_event(row: &Row) -> Option<HistoryEvent> {
    let step = row.read_facts()?.into_session_step()?;
    let (from, until) = step.both_served?;
    let summary = format!(
        "both centres were open for logins from {from} to {until}: the secondary had opened {}",
        step.id
    );
    Some(HistoryEvent::new(EventKind::BothServed, row, summary))
}

/// Returns the event for a record that ends the primary's pause for a withdrawn window.
fn pause_event(row: &Row) -> Option<HistoryEvent> {
    let Facts::Withdrawal(window) = row.read_facts()? else {
        return None;
    };
    let ms = row.at.since(window.paused_since?);
    let summary = format!(
        "the primary stayed out of the old window of {}",
        window.session
    );
    let event = HistoryEvent::new(EventKind::Drill, row, summary);
    let event = event.with_effect(EventOutage::AtMost(ms), EventLoss::NotApplicable);
    (ms >= PAUSE_MS_MIN).then_some(event)
}

fn drill_event(row: &Row) -> HistoryEvent {
    let session = row.subject_session();
    let session = session.as_ref().map_or("", |id| id.as_str());
    if is_shadow_step(row) {
        let event = HistoryEvent::new(EventKind::Drill, row, session.to_owned());
        return event.with_effect(EventOutage::Exactly(0), EventLoss::Nothing);
    }
    let summary = if row.kind == Kind::SessionAdopted {
        format!("{session}, opened earlier without the primary")
    } else {
        format!("{session} at the secondary")
    };
    let event = HistoryEvent::new(EventKind::Drill, row, summary);
    event.with_effect(EventOutage::Unknown, EventLoss::Unknown)
}
