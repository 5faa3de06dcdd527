//! The findings about a scheduled drill that nobody may open, and about overdue restore drills.

use proto::health::Code;

use super::outages::{start_without_witness, wait_until_serving};
use super::reader::READER;
use super::upkeep::{DAY_MS, pass};
use crate::cluster::{Cluster, repository, tidemark};
use crate::drill_runs::restore::{WITH_JOBS, approve_jobs, back_up, expect_drill};
use crate::drill_runs::scripts::register_script;
use crate::exit::DONE;
use crate::failover::loss::harness::{approve_twice, save};
use crate::failover::witness::harness::{
    DRILL, EAST, WEST, advance, schedule_drill, set_timetable, until_done,
};

/// The clock starts at 17:55 on the day before.
const TOMORROW: &str = "zone = 'Europe/London'\nalways_open = true\n[[day]]\ndate = 2023-06-11\n\
    [[day.session]]\nid = 'D'\ncentre = 'west'\npurpose = 'drill'\n\
    opens = '19:00'\ncloses = '20:00'\n";

#[test]
fn drill_without_a_grant_is_a_warning_from_a_day_ahead_until_the_printed_grant() {
    let cluster = start_without_witness();
    register_script(&cluster);
    // The drill is 25 hours away. Its `source` is optional, so that is only a note.
    set_timetable(&cluster, TOMORROW);
    let findings = READER.status(&cluster)["findings"].to_string();
    let unapproved = Code::DrillUnapproved.as_str();
    assert!(!findings.contains(unapproved), "{findings}");
    let source = READER.sees_with(&cluster, Code::TimetableProblem, "no source");
    assert_eq!(source.document["impact"], "note");
    source.stays();

    advance(&cluster, EAST, "19:01");
    let forgotten = READER
        .sees(&cluster, Code::DrillUnapproved)
        .advises("command", "grant it to script/saturday")
        .checks_first("runs the drills");
    assert_eq!(READER.status(&cluster)["verdict"], "WARNING");
    forgotten.run_command(&cluster).goes(&cluster);

    // The grant covers the session only as it was planned.
    set_timetable(&cluster, &TOMORROW.replace("20:00", "20:30"));
    READER
        .sees(&cluster, Code::DrillUnapproved)
        .run_command(&cluster)
        .goes(&cluster);
}

#[test]
fn drill_by_hand_is_a_note_until_it_can_be_approved_and_is_listed_afterwards() {
    let cluster = start_without_witness();
    schedule_drill(&cluster);
    READER
        .sees(&cluster, Code::DrillUnapproved)
        .advises("wait", "wait until 18:40")
        .stays();
    let reasons = READER.status(&cluster)["reasons"].to_string();
    assert!(reasons.contains("\"DRILL_UNAPPROVED: "), "{reasons}");

    advance(&cluster, EAST, "18:45");
    let due = READER
        .sees_with(&cluster, Code::DrillUnapproved, "or remove it")
        .advises("command", "approve its opening");
    assert_eq!(READER.status(&cluster)["verdict"], "WARNING");
    due.run_command(&cluster).goes(&cluster);

    advance(&cluster, EAST, "19:00");
    let run = |step: &str| {
        until_done(
            &cluster,
            EAST,
            &["session", step, DRILL, "--confirm", DRILL],
        )
    };
    run("open");
    wait_until_serving(&cluster, WEST);
    until_done(
        &cluster,
        WEST,
        &["session", "close", DRILL, "--confirm", DRILL],
    );
    run("rollover");
    let words = ["planned", "not tested", "approved by alice, bob"];
    cluster.expect(&["drill", "list"], DONE, &words);
}

#[test]
fn overdue_restore_drill_ends_with_a_login_on_the_copy_and_leaves_other_drills_overdue() {
    let timetable = repository("deploy/demo/timetable.toml");
    let cluster = Cluster::start_nodes(&[EAST, WEST], || {
        Cluster::initialise_with(&timetable, &WITH_JOBS)
    });
    cluster.wait_until_protected();
    approve_jobs(&cluster);
    let shown = tidemark(&["policy", "show", "--profile", &cluster.profile()]);
    let shown = String::from_utf8(shown.stdout).unwrap();
    let policy =
        format!("drill_interval_ms = {DAY_MS}\nrestore_drill_interval_ms = {DAY_MS}\n{shown}");
    approve_twice(
        &cluster,
        &format!("policy set {}", save(&cluster, "policy.toml", policy)),
    );
    back_up(&cluster);
    // Nobody logs in during the first one.
    expect_drill(&cluster, "", DONE, &["not tested  Restore drill"]);
    let overdue = READER
        .sees(&cluster, Code::RestoreDrillOverdue)
        .advises("physical", "hold a restore drill");
    back_up(&cluster);
    expect_drill(&cluster, "", DONE, &["PASS  Restore drill"]);
    overdue.goes(&cluster);
    READER
        .sees_with(&cluster, Code::DrillOverdue, "no drill has passed")
        .stays();

    pass(&cluster, 360 * DAY_MS);
    READER
        .sees_with(&cluster, Code::RestoreDrillOverdue, "the last passed")
        .stays();
    READER
        .sees_with(&cluster, Code::GrantUnusable, "script/restore")
        .stays();
}
