//! An online session: a window in which one centre serves (R15, R16, R18).

use std::ops::Range;

use serde::{Deserialize, Serialize};

use super::{Day, Role, Zone};
use crate::UnixMs;
use crate::primitives::id::{CentreName, SessionId};

/// The purpose of a session.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Purpose {
    /// Ordinary business.
    Business,
    /// A test of participants' connectivity, like the one that the circular announces (R51).
    ConnectivityTest,
    /// An internal drill of the clearing house.
    Drill,
}

impl Purpose {
    /// Returns the keyword used in the timetable file.
    #[must_use]
    pub fn keyword(self) -> &'static str {
        match self {
            Self::Business => "business",
            Self::ConnectivityTest => "connectivity-test",
            Self::Drill => "drill",
        }
    }
}

/// Whether people may initiate 2FA in a session (R42). At the secondary, they are warned that the
/// initiation will be discarded.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Initiation {
    /// Initiation is allowed.
    #[default]
    Allow,
    /// Initiation is refused.
    Deny,
}

/// A time window, `opens..closes`, in which one centre serves logins.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Session {
    /// The session's id, unique in the calendar.
    pub id: SessionId,
    /// The centre that serves.
    pub centre: CentreName,
    /// Set if the timetable names a role, so that `centre` follows that role.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub role: Option<Role>,
    /// The local day on which the session opens. If a weekly session is split into parts, every
    /// part has the day on which the whole session opens.
    pub day: Day,
    /// The start time, inclusive.
    pub opens: UnixMs,
    /// The end time, exclusive.
    pub closes: UnixMs,
    /// The session's purpose.
    pub purpose: Purpose,
    /// The display name.
    #[serde(default)]
    pub title: Option<String>,
    /// The circular that announced the session (R57).
    #[serde(default)]
    pub source: Option<String>,
    /// Whether the business application (CCMS) can be used after login. If not, it shows "Function
    /// not available" (R27).
    pub business_functions_open: bool,
    /// Whether only participants that have enrolled for this session may log in (R5).
    #[serde(default)]
    pub enrolled_only: bool,
    /// The last local day on which a participant can be enrolled for this session (R6). Defaults to
    /// the session's day.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub enrol_by: Option<Day>,
    /// The message shown to users of a participant that is not enrolled.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub not_enrolled_text: Option<String>,
    /// `not_enrolled_text` in Traditional Chinese (R12).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub not_enrolled_text_zh_hant: Option<String>,
    /// Whether 2FA can be set up during the session (R42).
    #[serde(default)]
    pub initiation: Initiation,
}

impl Session {
    /// Creates a business session with default settings.
    pub(super) fn business(
        id: SessionId,
        centre: CentreName,
        day: Day,
        window: Range<UnixMs>,
    ) -> Self {
        Self {
            id,
            centre,
            role: None,
            day,
            opens: window.start,
            closes: window.end,
            purpose: Purpose::Business,
            title: None,
            source: None,
            business_functions_open: true,
            enrolled_only: false,
            enrol_by: None,
            not_enrolled_text: None,
            not_enrolled_text_zh_hant: None,
            initiation: Initiation::Allow,
        }
    }

    /// Creates the session of a shadow drill, which runs while the primary goes on serving. No
    /// timetable lists it, and only the accounts admitted to the drill can log in.
    pub(crate) fn shadow(
        id: SessionId,
        centre: CentreName,
        zone: &Zone,
        window: Range<UnixMs>,
    ) -> Result<Self, crate::Rejection> {
        let day = zone
            .day_of(window.start)
            .ok_or(crate::Rejection::ClockJump)?;
        Ok(Self {
            purpose: Purpose::Drill,
            title: Some("Shadow drill".to_owned()),
            business_functions_open: false,
            enrolled_only: true,
            initiation: Initiation::Deny,
            ..Self::business(id, centre, day, window)
        })
    }

    /// Whether the session closes on a later day than `day`.
    pub(super) fn is_overnight(&self, zone: &Zone) -> bool {
        zone.day_of(self.closes) > Some(self.day)
    }

    /// Whether `at` is in `opens..closes` (R15).
    #[must_use]
    pub fn holds(&self, at: UnixMs) -> bool {
        self.opens <= at && at < self.closes
    }

    /// Returns the last local day on which a participant can be enrolled for this session (R6).
    #[must_use]
    pub fn last_day_to_enrol(&self) -> Day {
        self.enrol_by.unwrap_or(self.day)
    }

    /// Whether the two sessions overlap in time.
    #[must_use]
    pub fn overlaps(&self, other: &Self) -> bool {
        self.opens < other.closes && other.opens < self.closes
    }

    /// Returns the parts of this session that do not overlap `others`, which must be sorted by
    /// opening time. The first part keeps the id; later ones get `.2`, `.3` and so on.
    pub(super) fn around(&self, others: &[Self]) -> Vec<Self> {
        let mut free = Vec::new();
        let mut from = self.opens;
        for other in others.iter().filter(|other| other.overlaps(self)) {
            free.push((from, other.opens));
            from = other.closes;
        }
        free.push((from, self.closes));
        let free = free.into_iter().filter(|(opens, closes)| opens < closes);
        let part = |((opens, closes), number): ((UnixMs, UnixMs), u32)| {
            let id = match number {
                1 => self.id.clone(),
                _ => SessionId::parse(&format!("{}.{number}", self.id)).ok()?,
            };
            Some(Self {
                id,
                opens,
                closes,
                ..self.clone()
            })
        };
        free.zip(1..).filter_map(part).collect()
    }

    /// Formats the window in local time and UTC (R14): `Sat 10 Jun 2023 18:00–20:00 HKT
    /// (10:00–12:00 UTC)`.
    #[must_use]
    pub fn window(&self, zone: &Zone) -> String {
        let name = match zone {
            Zone::HongKong => "HKT",
            Zone::Rules(rules) => &rules.name,
        };
        format!(
            "{} {}–{} {name} ({}–{} UTC)",
            self.day.long(),
            zone.time_of(self.opens),
            zone.time_of(self.closes),
            utc(self.opens),
            utc(self.closes),
        )
    }
}

/// The UTC time of day, `10:00`.
fn utc(at: UnixMs) -> String {
    let minutes = at.0 / 60_000;
    format!("{:02}:{:02}", minutes / 60 % 24, minutes % 60)
}

/// A session that differs between two calendars.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SessionChange {
    /// The session is only in the new calendar.
    Added(Session),
    /// The session's times or centre differ.
    Moved {
        /// The session in the old calendar.
        from: Box<Session>,
        /// The session in the new calendar.
        to: Box<Session>,
    },
    /// The session is only in the old calendar.
    Removed(Session),
}

impl SessionChange {
    /// Returns the new version of the session, or the old one if it is removed.
    #[must_use]
    pub fn session(&self) -> &Session {
        match self {
            Self::Added(session) | Self::Removed(session) => session,
            Self::Moved { to, .. } => to,
        }
    }
}
