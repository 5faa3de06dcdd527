//! Moves sessions to the other centre, at an operator's request or when the primary changes.

use super::{Calendar, Purpose};
use crate::UnixMs;
use crate::primitives::id::CentreName;

/// Which of a centre's sessions move.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Which {
    /// All of them.
    All,
    /// Those of ordinary business: a drill or a test is of the centre that it names.
    Business,
}

impl Calendar {
    /// This calendar with the sessions at `from` that are not over held at `to`, and how many
    /// entries of the timetable that changed, weekly rules among them.
    #[must_use]
    pub fn moved(
        &self,
        from: &CentreName,
        to: &CentreName,
        now: UnixMs,
        which: Which,
    ) -> (Self, usize) {
        let mut calendar = self.clone();
        let mut changed = 0;
        for session in &mut calendar.timetable {
            let goes = match which {
                Which::All => true,
                Which::Business => session.purpose == Purpose::Business,
            };
            if goes && session.centre == *from && session.closes > now {
                session.centre = to.clone();
                changed += 1;
            }
        }
        for rule in &mut calendar.weekly {
            if rule.centre.as_ref() == Some(from) {
                rule.centre = Some(to.clone());
                changed += 1;
            }
        }
        (calendar, changed)
    }
}
