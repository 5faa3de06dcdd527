//! The operations that operators can grant to a script.

use serde::{Deserialize, Serialize};

/// An operation that a grant can allow a script to run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum ScriptOperation {
    /// Opening the session.
    Open,
    /// Closing the session.
    Close,
    /// Rolling the session over, if its must-repeat list is empty.
    RollOver,
    /// Opening the session while the primary is unreachable.
    OpenUnplanned,
    /// A switchover between the centres, in either direction.
    SwitchOver,
    /// Acting as a canary account. This does not count towards the grant's `runs` limit.
    Canary,
    /// Running shadow drills, which leave the primary serving: open, close and rollover. These do
    /// not count towards the grant's `runs` limit.
    Shadow,
    /// Taking backups, and having a node verify them. These do not count towards the `runs` limit.
    Backup,
    /// Archiving expired audit records, which the nodes then delete. It uses no runs either.
    Archive,
}

impl ScriptOperation {
    /// Returns the operation's stable name.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Open => "open",
            Self::Close => "close",
            Self::RollOver => "rollover",
            Self::OpenUnplanned => "open-unplanned",
            Self::SwitchOver => "switchover",
            Self::Canary => "canary",
            Self::Shadow => "shadow",
            Self::Backup => "backup",
            Self::Archive => "archive",
        }
    }
}
