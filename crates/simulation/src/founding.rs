//! Builds the simulated cluster's initial configuration. Its timetable has one session per centre
//! every day, so there is always a next session at the secondary. In a `Scenario` run, the service
//! is always open instead.

use std::collections::BTreeSet;

use consensus::cluster::node::FIRST_EPOCH;
use consensus::simulated::dice;
use domain::access::approval::{Approval, ApprovalMap, TTL_MS_MAX};
use domain::access::policy::Policy;
use domain::schedule::calendar::{Calendar, Day, Initiation, Purpose, Role, Session, Timetable};
use domain::topology::backup::{self, Restored};
use domain::topology::cluster::{self, Centre, Founding, KeyPin, Operator};
use domain::topology::protection::Mode;
use domain::topology::witness::{Appointment, WitnessMode};
use domain::{CentreName, ClusterId, NodeId, OperatorId, SessionId, UnixMs};

use crate::edge::{self, Callers};
use crate::matrix::Cell;
use crate::operator::StoredBackup;
use crate::world::net;
use crate::world::{EAST, EPOCH_MS, Scenario, WEST, host, witness};

/// The number of days that the timetable covers. No run gets that far.
const DAYS: u64 = 90;
/// The number of days with a drill, in a `Scenario` whose timetable lists drills.
const DRILL_DAYS: u64 = 8;
pub(crate) const HOUR_MS: u64 = 3_600_000;
/// The local hour of the day at which every simulation begins.
const BEGINS_AT: u64 = 16;
/// Each operator's name, and a byte that is repeated to form the fingerprint of their key.
pub(crate) const OPERATORS: [(&str, u8); 2] = [("op1", 1), ("op2", 2)];

/// The hours at which a cell's drill opens and closes.
pub(crate) const DRILL_HOURS: [u64; 2] = [18, 19];

/// The time this many hours after the first day's local midnight.
pub(crate) fn local_hour(hour: u64) -> UnixMs {
    UnixMs(EPOCH_MS)
        .minus(BEGINS_AT * HOUR_MS)
        .plus(hour * HOUR_MS)
}

fn session(name: &str, day: u64, hour: u64) -> Option<Session> {
    let opens = local_hour(day * 24 + hour);
    Some(Session {
        id: SessionId::parse(&format!("{name}-{day}")).ok()?,
        centre: CentreName::parse(name).ok()?,
        day: Day::of(opens)?,
        opens,
        closes: opens.plus(HOUR_MS),
        purpose: Purpose::Drill,
        title: None,
        source: None,
        business_functions_open: false,
        enrolled_only: false,
        enrol_by: None,
        not_enrolled_text: None,
        not_enrolled_text_zh_hant: None,
        initiation: Initiation::Allow,
        role: None,
    })
}

fn cell_calendar(cell: Cell) -> Option<Calendar> {
    let text = cell.closes_at.map_or_else(|| "always_open = true".to_owned(), |hour| {
        format!("[[weekly]]\nid = 'day'\nweekdays = ['Mon', 'Fri']\nopens = '08:00'\ncloses = '{hour}:00'")
    });
    let mut timetable = Timetable::parse(&text).ok()?;
    let drill = Session {
        role: cell.has_role.then_some(Role::Secondary),
        ..session("west", 0, DRILL_HOURS[0])?
    };
    timetable.sessions.extend(cell.drill().map(|_| drill));
    Some(Calendar::new(timetable, BTreeSet::new()))
}

fn calendar(scenario: Option<Scenario>) -> Calendar {
    let sessions: Vec<Session> = match scenario {
        None => (0..DAYS)
            .flat_map(|day| [session("east", day, 9), session("west", day, 11)])
            .flatten()
            .collect(),
        Some(scenario) if scenario.has_scheduled_drills() => (1..=DRILL_DAYS)
            .filter_map(|day| session("west", day, 11))
            .collect(),
        Some(_) => Vec::new(),
    };
    let timetable = Timetable {
        days_named: sessions.iter().map(|session| session.day).collect(),
        sessions,
        always_open: scenario.is_some(),
        ..Timetable::default()
    };
    Calendar::new(timetable, BTreeSet::new())
}

/// Picks the initial replication mode: sometimes `strict`, otherwise `sync`. Scheduled drills need
/// `sync`, because under `strict` a primary that is cut off can do nothing.
fn protection(scenario: Option<Scenario>) -> Mode {
    if let Some(Scenario::Cell(cell)) = scenario {
        return cell.protection;
    }
    let is_strict = match scenario.and_then(Scenario::witness_plan) {
        Some(plan) => plan.is_strict,
        None => !scenario.is_some_and(Scenario::has_scheduled_drills) && dice::once_in(3),
    };
    if is_strict { Mode::Strict } else { Mode::Sync }
}

/// Returns the first witness. In automatic mode, it has a standing order without signatures.
fn appointment(cluster: ClusterId, mode: WitnessMode) -> Option<Appointment> {
    let settings = witness::settings(0, mode)?;
    let (act, expires_at) = (settings.act(), UnixMs(EPOCH_MS).plus(TTL_MS_MAX));
    let mut by = ApprovalMap::new();
    if mode == WitnessMode::Automatic {
        for (name, key) in OPERATORS {
            let approval = Approval {
                statement: act.statement((cluster, FIRST_EPOCH), 0, expires_at),
                key: KeyPin([key; 32]),
                certificate: Vec::new(),
                signature: Vec::new(),
            };
            by.insert(OperatorId::parse(name).ok()?, approval);
        }
    }
    Some(Appointment { settings, by })
}

/// Picks how long a line remembers request ids for deduplication. Half of the time this is the
/// maximum, so that the ids are still remembered after a drill.
pub(crate) fn request_life_ms() -> u64 {
    if dice::once_in(2) {
        24 * HOUR_MS
    } else {
        Policy::default().request_life_ms
    }
}

/// Returns a cluster's initial configuration, with two centres of three nodes, and two operators.
pub(crate) fn founding(callers: &Callers, scenario: Option<Scenario>) -> Option<Founding> {
    let centre = |name: &str, nodes: [u64; 3]| {
        let node = |id| cluster::Node {
            id: NodeId(id),
            address: format!("{}:{}", host(id), net::PORT),
        };
        Some(Centre {
            name: CentreName::parse(name).ok()?,
            nodes: nodes.into_iter().map(node).collect(),
        })
    };
    let operators = OPERATORS.iter().map(|(name, key)| {
        Some(Operator {
            id: OperatorId::parse(name).ok()?,
            key: KeyPin([*key; 32]),
        })
    });
    let witness = match scenario.and_then(Scenario::witness_plan) {
        Some(plan) => Some(Box::new(appointment(callers.cluster, plan.mode)?)),
        None => None,
    };
    Some(Founding {
        cluster: callers.cluster,
        title: "simulation".to_owned(),
        primary: centre("east", EAST)?,
        secondary: Some(centre("west", WEST)?),
        operators: operators.collect::<Option<_>>()?,
        front_ends: vec![callers.front_end()?],
        back_ends: vec![callers.back_end()?],
        policy: Policy {
            protection: protection(scenario),
            request_life_ms: request_life_ms(),
            ..Policy::default()
        },
        calendar: match scenario.and_then(Scenario::cell) {
            Some(cell) => cell_calendar(cell)?,
            None => calendar(scenario),
        },
        simulated_clock: false,
        clock_offset_ms: 0,
        keys: Vec::new(),
        restored: None,
        rules_version: Some(Scenario::rules(scenario)),
        witness,
    })
}

/// Returns the initial configuration of a cluster restored from this backup, on the same machines.
pub(crate) fn restored(stored: &StoredBackup, now: UnixMs) -> Option<Founding> {
    let restored = Restored {
        backup: stored.backup.clone(),
        base: backup::base(&stored.state).digests().full,
        roles: backup::BackupRoles::from_state(&stored.state),
        at: now,
        by: OperatorId::parse("op1").ok()?,
        reason: "chance".to_owned(),
    };
    Some(Founding {
        policy: stored.state.policy().clone(),
        restored: Some(Box::new(restored)),
        ..founding(&edge::RESTORED, None)?
    })
}
