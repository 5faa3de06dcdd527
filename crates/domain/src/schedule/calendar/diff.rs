//! Compares two calendars session by session, so that operators see the effect of a change.

use std::collections::BTreeMap;

use super::{Calendar, Day, SEARCH_DAYS_MAX, Session};
use crate::UnixMs;
use crate::primitives::id::{CentreName, SessionId};

/// A session that differs between two calendars.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SessionChange {
    /// Only the new calendar has it.
    Added(Session),
    /// Its times or its centre differ.
    Moved {
        /// The session in the old calendar.
        from: Box<Session>,
        /// The session in the new one.
        to: Box<Session>,
    },
    /// Only the old calendar has it.
    Removed(Session),
}

impl SessionChange {
    /// The session as it will be, or as it was if it is removed.
    #[must_use]
    pub fn session(&self) -> &Session {
        match self {
            Self::Added(session) | Self::Removed(session) => session,
            Self::Moved { to, .. } => to,
        }
    }
}

impl Calendar {
    /// Lists the sessions that `new` adds, moves and removes, by opening time. Sessions that are
    /// over in both calendars are left out, and weekly rules are compared for 400 days.
    #[must_use]
    pub fn changes_to(&self, new: &Self, now: UnixMs, primary: &CentreName) -> Vec<SessionChange> {
        let mut old = self.sessions_from(now, primary);
        let mut changes = Vec::new();
        for (id, to) in new.sessions_from(now, primary) {
            let slot = |session: &Session| (session.opens, session.closes, session.centre.clone());
            match old.remove(&id) {
                None if to.closes > now => changes.push(SessionChange::Added(to)),
                Some(from) if slot(&from) != slot(&to) && from.closes.max(to.closes) > now => {
                    let (from, to) = (Box::new(from), Box::new(to));
                    changes.push(SessionChange::Moved { from, to });
                }
                Some(_) | None => {}
            }
        }
        let removed = old.into_values().filter(|session| session.closes > now);
        changes.extend(removed.map(SessionChange::Removed));
        changes.sort_by_key(|change| change.session().opens);
        changes
    }

    fn sessions_from(&self, now: UnixMs, primary: &CentreName) -> BTreeMap<SessionId, Session> {
        std::iter::successors(Day::of(now), |day| day.tomorrow())
            .take(SEARCH_DAYS_MAX)
            .flat_map(|day| self.sessions_on(day, primary))
            .chain(self.timetable.iter().cloned())
            .map(|session| (session.id.clone(), session))
            .collect()
    }
}
