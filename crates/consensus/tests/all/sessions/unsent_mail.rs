//! Finished branches with notices that no mail server has accepted yet (accounts.md, "Mail").

use std::collections::BTreeSet;

use crate::harness::drill::{Drill, TIMETABLE, account_id, at, id};
use crate::harness::until;
use domain::directory::account;
use domain::schedule::calendar::{Calendar, Timetable};
use domain::schedule::session::{Command, Phase};
use domain::{LineId, SessionId};

/// A session at the secondary on the morning after session 2.
const SUNDAY: &str = r#"
[[day]]
heading = "11 June 2023 (Sunday)"

[[day.session]]
id = "S3"
centre = "west"
opens = "10:00"
closes = "11:00"
purpose = "connectivity-test"
"#;

/// Rolls session 2 over while the notice of a suspension in it is still unsent.
async fn rolled_over_unmailed() -> Drill {
    let mut drill = Drill::begin().await;
    drill.cluster.mails_notices = true;
    let timetable = Timetable::parse(&format!("{TIMETABLE}{SUNDAY}")).unwrap();
    drill.cluster.founding.calendar = Calendar::new(timetable, BTreeSet::new());
    let drill = Box::pin(drill.started()).await;
    drill.open_session_2().await;
    drill.serve_session_2().await;
    drill.suspend_on_branch(1).await;
    drill.roll_over().await;
    drill
}

/// Returns the session whose branch has begun on a node, if any.
fn running_session(drill: &Drill, node: u64) -> Option<SessionId> {
    let branch = drill.cluster.node(node).branch()?;
    match branch.state().header().line.clone() {
        LineId::Main => None,
        LineId::Branch { session, .. } => Some(session),
    }
}

async fn all_run(drill: &Drill, session: &str) {
    let session = id(session);
    until(&format!("{session} runs at the secondary"), async || {
        (4..=6).all(|node| running_session(drill, node).as_ref() == Some(&session))
    })
    .await;
}

fn all_keep(drill: &Drill, session: &str) -> bool {
    (4..=6).all(|node| {
        let kept = drill.cluster.node(node).branches().verified();
        kept.iter().any(|(stored, _)| *stored == id(session))
    })
}

#[tokio::test(flavor = "multi_thread")]
async fn unsent_mail_of_one_branch_is_kept_through_the_next_drill_without_delaying_that_drill() {
    let drill = Box::pin(rolled_over_unmailed()).await;
    drill.set_clocks(at(15));
    // Approvals expire 30 minutes after the line's time, so advance that time with a write.
    let suspend = domain::Command::Account(account::Command::Suspend {
        account: account_id(4),
        token: None,
        reason: "test".into(),
    });
    drill.operator("op1", suspend).await;
    drill.approve_session("S3").await;
    drill.plan(Command::Open { session: id("S3") }).await;
    drill.wait_for_phase("S3", Phase::Open).await;
    all_run(&drill, "S3").await;
    drill.set_clocks(at(17));
    drill.wait_for_phase("S3", Phase::Closed).await;
    assert!(all_keep(&drill, "S2"));
    let rollover = drill.rollover_command("S3").await;
    drill.plan(rollover).await;
    // The branch of session 2 runs again, with its unsent notice.
    all_run(&drill, "S2").await;
    until("the notice is in every node's outbox", async || {
        (4..=6).all(|node| {
            let branch = drill.cluster.node(node).branch();
            branch.is_some_and(|branch| branch.state().outbox().len() == 1)
        })
    })
    .await;
    assert!(!all_keep(&drill, "S3"), "S3 had no notices to mail");
    drill.cluster.node(5).branch_mail().mark_mailed(&id("S2"));
    drill.wait_for_branch_removal().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn branch_with_unsent_mail_is_kept_for_at_most_five_days() {
    let drill = Box::pin(rolled_over_unmailed()).await;
    // Session 2 was rolled over at 23:00 on Saturday.
    for day in 1..=4 {
        drill.set_clocks(at(5 + 24 * day));
        drill.cluster.assert_nodes_agree().await;
    }
    assert!(all_keep(&drill, "S2"));
    drill.set_clocks(at(5 + 24 * 5));
    drill.wait_for_branch_removal().await;
}
