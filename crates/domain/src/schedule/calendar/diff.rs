//! Compares two calendars session by session, so that operators see the effect of a change.

use super::Session;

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
