//! Fixtures for Saturday's drill: session 2, which runs on a branch.

use domain::schedule::session::{Command as Plan, Evidence};

use super::{SATURDAY_1800, SATURDAY_2000, SATURDAY_2300, World, session};
use domain::{Command, NodeId};

/// The continuous session that follows session 2 in `always_open`.
pub const AFTER_DRILL: &str = "open-2023-06-10-1500Z";

/// An always-open service at 18:00. Its session `open` lasts until session 2.
pub fn always_open(version: u32) -> World {
    let drill = crate::calendar::time_zone::drill_on("2023-06-10", "S2", "22:00", "23:00");
    let timetable = format!("always_open = true\n{drill}");
    World::serving(&timetable, version, ("open", SATURDAY_1800))
}

/// The command that records the evidence without any answers, as the leader or a script sends it.
pub fn roll_over(evidence: Evidence) -> Command {
    Command::Session(Plan::RollOver {
        session: evidence.session.clone(),
        evidence: Box::new(evidence),
        replies: [].into(),
        gap_accepted: None,
    })
}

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
    drill_under(domain::state::RULES_VERSION)
}

/// Like `drill`, under this rules version.
pub fn drill_under(version: u32) -> (World, World) {
    let mut main = World::in_session_1_under(version);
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
