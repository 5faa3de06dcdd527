//! Decides which commands a line's rules version lets into its log.
//!
//! A node of another release may be unable to decode a command, or may apply it differently. So nodes
//! check this before they propose. `apply` does not, because a refused command never reaches it.

use super::{FLOOR, V1, V5};
use crate::apply::envelope::Command;
use crate::apply::outcome::Rejection;
use crate::schedule::session::{self, Act};
use crate::state::State;
use crate::topology::{centre, cluster};

/// Whether the line's rules are too old to serve under. The main line's leader then raises them, and
/// a branch closes.
#[must_use]
pub fn is_below_floor(state: &State) -> bool {
    state.founding.is_some() && state.header.rules_version < FLOOR
}

/// Checks that the command may be proposed to a line with this state.
///
/// # Errors
/// `UpgradeIncomplete`, with the version that the command needs.
pub fn admit(state: &State, command: &Command) -> Result<(), Rejection> {
    let needed = version_needed(command);
    // A node that has not applied the first entry knows no version, so its leader decides.
    if state.founding.is_some() && state.header.rules_version < needed {
        return Err(Rejection::UpgradeIncomplete { needed });
    }
    Ok(())
}

/// Below the floor, only the commands that lead out of there work, and those for a disaster. A command
/// that the last release does not know gets an arm here, with the newest version.
#[allow(
    clippy::wildcard_enum_match_arm,
    reason = "all commands that are not named need the floor"
)]
fn version_needed(command: &Command) -> u32 {
    match command {
        Command::Signed(signed) => version_needed(&signed.command),
        Command::Promote(_)
        | Command::Cluster(
            cluster::Command::Found(_)
            | cluster::Command::AdvanceClock { .. }
            | cluster::Command::RaiseRules { .. }
            | cluster::Command::BackUp { .. },
        )
        | Command::Session(
            session::Command::BranchStart { .. }
            | session::Command::BeginUnplanned { .. }
            | session::Command::Close { .. }
            | session::Command::Abandon { .. }
            | session::Command::Approve {
                act: Act::Abandon(_),
                ..
            },
        ) => V1,
        Command::Session(
            session::Command::Resume { .. }
            | session::Command::Approve {
                act: Act::Resume(_),
                ..
            },
        ) => V5,
        Command::Centre(centre::Command::ChangeNodes { change, .. }) if change.moved.is_none() => {
            V1
        }
        _ => FLOOR,
    }
}
