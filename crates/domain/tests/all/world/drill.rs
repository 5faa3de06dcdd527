//! Fixtures for Saturday's drill: session 2, which runs on a branch.

use domain::schedule::session::Command as Plan;

use super::{SATURDAY_2000, SATURDAY_2300, World, session};
use domain::{Command, NodeId};

/// The command that abandons session 2. `refused` lists the nodes that refused to start its branch.
pub fn abandon(refused: Vec<NodeId>) -> Command {
    Command::Session(Plan::Abandon {
        session: session("S2"),
        refused,
        reason: "the branch is lost".into(),
    })
}

/// Returns the main line and the serving branch of session 2. `AU1` set up 2FA in session 1.
pub fn drill() -> (World, World) {
    let mut main = World::in_session_1();
    main.initiate("AU1", "first", false);
    main.close("S1", SATURDAY_2000);
    main.open_session_2(SATURDAY_2000);
    let branch = main.branch();
    (main, branch)
}

/// Closes session 2 on both lines.
pub fn close_both(main: &mut World, branch: &mut World) {
    branch.close("S2", SATURDAY_2300);
    main.close("S2", SATURDAY_2300);
}
