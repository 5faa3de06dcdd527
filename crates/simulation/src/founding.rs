//! The record that the simulated cluster is founded from, and its timetable: every day one session
//! at each centre, so that whichever is the secondary has one that can be opened.

use std::collections::BTreeSet;

use consensus::simulated::dice;
use domain::access::policy::Policy;
use domain::schedule::calendar::{Calendar, Day, Initiation, Purpose, Session, Timetable};
use domain::topology::backup::{self, Restored};
use domain::topology::cluster::{self, Centre, Founding, KeyPin, Operator};
use domain::topology::protection::Mode;
use domain::{CentreName, NodeId, OperatorId, SessionId, UnixMs};

use crate::edge::{self, Callers};
use crate::operator::Kept;
use crate::world::net;
use crate::world::{EAST, EPOCH_MS, WEST, host};

/// Days with sessions: more than a simulation comes to.
const DAYS: u64 = 90;
pub(crate) const HOUR_MS: u64 = 3_600_000;
/// The local hour of the day at which every simulation begins.
const BEGINS_AT: u64 = 16;
/// The operators, each with what names the key.
pub(crate) const OPERATORS: [(&str, u8); 2] = [("op1", 1), ("op2", 2)];

fn session(name: &str, day: u64, hour: u64) -> Option<Session> {
    let midnight = UnixMs(EPOCH_MS)
        .minus(BEGINS_AT * HOUR_MS)
        .plus(day * 24 * HOUR_MS);
    let opens = midnight.plus(hour * HOUR_MS);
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
    })
}

fn calendar() -> Calendar {
    let sessions: Vec<Session> = (0..DAYS)
        .flat_map(|day| [session("east", day, 9), session("west", day, 11)])
        .flatten()
        .collect();
    let timetable = Timetable {
        days_named: sessions.iter().map(|session| session.day).collect(),
        sessions,
        ..Timetable::default()
    };
    Calendar::new(timetable, BTreeSet::new())
}

/// The protection that policy asks for at first: `strict` now and then.
fn protection() -> Mode {
    if dice::once_in(3) {
        Mode::Strict
    } else {
        Mode::Sync
    }
}

/// How long requests are remembered: as long as can be now and then, so that Saturday's are known on
/// Monday.
pub(crate) fn request_life_ms() -> u64 {
    if dice::once_in(2) {
        24 * HOUR_MS
    } else {
        Policy::default().request_life_ms
    }
}

/// Three nodes in each of two centres, and two operators.
pub(crate) fn founding(callers: &Callers) -> Option<Founding> {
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
    Some(Founding {
        cluster: callers.cluster,
        title: "simulation".to_owned(),
        primary: centre("east", EAST)?,
        secondary: Some(centre("west", WEST)?),
        operators: operators.collect::<Option<_>>()?,
        front_ends: vec![callers.front_end()?],
        back_ends: vec![callers.back_end()?],
        policy: Policy {
            protection: protection(),
            request_life_ms: request_life_ms(),
            ..Policy::default()
        },
        calendar: calendar(),
        simulated_clock: false,
        clock_offset_ms: 0,
        keys: Vec::new(),
        restored: None,
        rules_version: Some(domain::state::RULES_VERSION),
    })
}

/// Another cluster on the same machines, which begins with this backup.
pub(crate) fn restored(kept: &Kept, now: UnixMs) -> Option<Founding> {
    let restored = Restored {
        backup: kept.backup.clone(),
        base: backup::base(&kept.state).digests().full,
        at: now,
        by: OperatorId::parse("op1").ok()?,
        reason: "chance".to_owned(),
    };
    Some(Founding {
        policy: kept.state.policy().clone(),
        restored: Some(Box::new(restored)),
        ..founding(&edge::RESTORED)?
    })
}
