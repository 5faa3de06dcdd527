//! Compares two calendars session by session, so that operators see the effect of a change.

use super::Session;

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
