//! Keeps each listed session with the role that it was scheduled for.

use serde::{Deserialize, Serialize};

use super::{Calendar, Purpose};
use crate::UnixMs;
use crate::primitives::id::CentreName;
use crate::state::State;
use crate::topology::witness::WitnessMode;

/// A centre's role, which a timetable can name in place of the centre.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Role {
    /// The centre that runs the main line.
    Primary,
    /// The other centre.
    Secondary,
}

impl Role {
    /// Returns the keyword used in the timetable file.
    #[must_use]
    pub fn keyword(self) -> &'static str {
        match self {
            Self::Primary => "primary",
            Self::Secondary => "secondary",
        }
    }

    pub(super) fn pick<T>(self, primary: T, secondary: T) -> T {
        match self {
            Self::Primary => primary,
            Self::Secondary => secondary,
        }
    }
}

/// Updates the upcoming sessions after the primary role has moved.
///
/// In automatic mode, no operator may be there to decide on tests and drills that name a centre.
/// The old primary's then follow the role, and the old secondary's are displaced.
pub(crate) fn follow_roles(
    calendar: &mut Calendar,
    state: &State,
    (from, to): (&CentreName, &CentreName),
    now: UnixMs,
) {
    let mode = state.witness().map(|witness| witness.settings().mode);
    let is_automatic = state.rules().moves_sessions_with_automatic_witness()
        && mode == Some(WitnessMode::Automatic);
    let listed = calendar.timetable.iter_mut();
    for session in listed.filter(|one| one.closes > now && state.plan(&one.id).is_none()) {
        if let Some(role) = session.role {
            session.centre = role.pick(to, from).clone();
            continue;
        }
        let is_back = calendar.displaced.remove(&session.id) && session.centre == *from;
        if is_automatic && !is_back && session.purpose != Purpose::Business {
            calendar
                .displaced
                .extend((session.centre == *to).then(|| session.id.clone()));
            session.centre = to.clone();
        }
    }
}
