//! Findings about routine work: backups, drills, lists, mail, settings and second approvals.

use std::fs;

use credential::pki::authority::{Authority, Validity};
use domain::UnixMs;
use proto::health::Code;

use super::reader::READER;
use crate::cluster::{Cluster, tidemark, until_ok};
use crate::drill_runs::live_drills::shadow;
use crate::drill_runs::scripts::register_script;
use crate::exit::DONE;
use crate::failover::loss::harness::{approve_twice, back_up, change, run, save};
use crate::failover::loss::recovered::{GRANT, run_job, with_script};
use crate::failover::protection::set_replication_mode;
use crate::failover::witness::harness::{EAST, WEST, initialise, set_clock, set_timetable};

const MINUTE_MS: u64 = 60_000;
pub(super) const HOUR_MS: u64 = 60 * MINUTE_MS;
pub(super) const DAY_MS: u64 = 24 * HOUR_MS;
/// The start of the simulated clock: 17:55 on 10 June 2023 in London.
pub(super) const BEGINS: UnixMs = UnixMs(1_686_416_100_000);

/// Starts an always-open service in London that has only one node.
pub(super) fn single_centre() -> Cluster {
    let folder = tempfile::tempdir().unwrap();
    let timetable = folder.path().join("timetable.toml");
    fs::write(&timetable, "zone = 'Europe/London'\nalways_open = true\n").unwrap();
    Cluster::start_nodes(&[EAST], || {
        Cluster::initialise_with(&timetable, &["--single-centre", "--nodes", "1"])
    })
}

/// Advances the simulated clock.
pub(super) fn pass(cluster: &Cluster, ms: u64) {
    until_ok("the clock advances", || {
        set_clock(cluster, EAST, |now| now.plus(ms))
    });
}

/// Loads an empty revocation list that is valid for two days.
pub(super) fn load_revocation_list(cluster: &Cluster, number: u64, from: UnixMs) {
    let read = |name: &str| fs::read_to_string(cluster.path(name)).unwrap();
    let authority = Authority::load(&read("ca/card.pem"), &read("ca/card.key")).unwrap();
    let days = Validity {
        not_before: from,
        not_after: from.plus(2 * DAY_MS),
    };
    let list = authority.revoke(number, &[], days).unwrap();
    let file = save(cluster, "list.pem", list);
    run(cluster, &format!("revocation set {file}"));
}

#[test]
fn overdue_backup_revocation_list_and_go_live_each_end_with_their_step() {
    let cluster = single_centre();
    back_up(&cluster);
    load_revocation_list(&cluster, 1, BEGINS);
    approve_twice(&cluster, "method go-live schedule 2023-06-12");
    pass(&cluster, 9 * DAY_MS);

    READER
        .sees(&cluster, Code::BackupOverdue)
        .advises("command", "take a backup")
        .run_command(&cluster)
        .goes(&cluster);
    READER
        .sees(&cluster, Code::GoLiveUnapproved)
        .advises("command", "withdraw it")
        .run_command(&cluster)
        .goes(&cluster);
    let list = READER
        .sees(&cluster, Code::RevocationListOverdue)
        .advises("physical", "tidemark revocation set");
    load_revocation_list(&cluster, 2, BEGINS.plus(9 * DAY_MS));
    list.goes(&cluster);
}

#[test]
fn hourly_backup_job_that_stops_is_reported_until_it_runs_again() {
    let cluster = with_script();
    fs::create_dir(cluster.path("stored backups")).unwrap();
    approve_twice(&cluster, GRANT);
    let job = || {
        cluster.wait_until_protected();
        until_ok("the job stores a backup", || {
            let (code, text) = run_job(&cluster, &[]);
            (code == DONE).then_some(()).ok_or(text)
        });
    };
    for _ in 0..3 {
        job();
        pass(&cluster, HOUR_MS);
    }
    pass(&cluster, 3 * HOUR_MS);
    let stopped = READER
        .sees_with(&cluster, Code::BackupOverdue, "the backup job ran every")
        .advises("physical", "repair its timer");
    job();
    stopped.goes(&cluster);
}

#[test]
fn approval_and_review_are_reported_until_a_second_operator_gives_them() {
    let cluster = single_centre();
    cluster.import();
    let schedule = "method go-live schedule 2023-06-12";
    change(&cluster, schedule);
    let approval = READER
        .sees(&cluster, Code::ApprovalPending)
        .run_command(&cluster);
    change(&cluster, &format!("{schedule} --as bob"));
    approval.goes(&cluster);

    change(&cluster, "account suspend C00001U1");
    let review = READER
        .sees(&cluster, Code::ReviewPending)
        .run_command(&cluster);
    let listed = run(&cluster, "account reviews");
    let act = listed["acts"][0]["act"].as_str().unwrap();
    change(&cluster, &format!("account review {act} --as bob"));
    review.goes(&cluster);
}

#[test]
fn firm_without_an_administrator_is_a_note_until_it_has_one() {
    let cluster = single_centre();
    let firms = save(&cluster, "firms.csv", "participant,name\nF1,New firm\n");
    let people = "participant,id,class,name,email\nF1,F1U1,user,Ann,ann@firm.example\n";
    let people = save(&cluster, "people.csv", people);
    cluster.import_with(&["account", "import", &people, "--participants", &firms]);
    let create = "account create participants/F1/delegatedAdmins/";
    let missing = READER.sees_with(&cluster, Code::AdministratorMissing, create);
    cluster.expect(&["status"], DONE, &["no active administrator in F1"]);

    let made = change(
        &cluster,
        &format!("{create}F1A1 --title Ada --email ada@firm.example"),
    );
    let request = made["request"].as_str().unwrap();
    run(&cluster, &format!("request approve {request} --as bob"));
    missing.goes(&cluster);
}

#[test]
fn late_mail_is_reported_until_it_is_delivered() {
    let cluster = single_centre();
    cluster.import();
    // A file in place of the outbox folder makes every delivery fail.
    let outbox = cluster.path("nodes/1/data/outbox");
    fs::create_dir_all(&outbox).unwrap();
    fs::remove_dir_all(&outbox).unwrap();
    fs::write(&outbox, "").unwrap();
    change(&cluster, "account suspend C00001U1");
    pass(&cluster, 11 * MINUTE_MS);
    let late = READER
        .sees(&cluster, Code::MailLate)
        .advises("physical", "check the mail server");
    fs::remove_file(&outbox).unwrap();
    fs::create_dir_all(&outbox).unwrap();
    late.goes(&cluster);
}

#[test]
fn lifetime_in_seconds_is_reported_until_it_is_corrected() {
    let cluster = Cluster::start_nodes(&[EAST, WEST], || initialise(&[]));
    let shown = tidemark(&["policy", "show", "--profile", &cluster.profile()]);
    let shown = String::from_utf8(shown.stdout).unwrap();
    let set = |policy: String| {
        let file = save(&cluster, "policy.toml", policy);
        approve_twice(&cluster, &format!("policy set {file}"));
    };
    let in_seconds = shown.replace("login_life_ms = 300000", "login_life_ms = 300");
    let file = save(&cluster, "policy.toml", in_seconds.clone());
    let warning = "warning: login_life_ms = 300 is too short";
    cluster.expect(&["policy", "set", &file, "--dry-run"], DONE, &[warning]);
    set(in_seconds);
    let too_short = READER
        .sees_with(&cluster, Code::SettingUnsafe, "login_life_ms = 300 is")
        .advises("physical", "policy set");
    let (_, status) = cluster.operator(&["status"]);
    assert!(status.contains("But a value in the policy"), "{status}");
    set(shown);
    too_short.goes(&cluster);
}

#[test]
fn overdue_drill_ends_with_a_shadow_drill_which_is_reported_while_it_runs() {
    let cluster = Cluster::start_nodes(&[EAST, WEST], || initialise(&[]));
    cluster.wait_until_protected();
    register_script(&cluster);
    approve_twice(&cluster, "canary enable");
    shadow::grant(&cluster);
    let shown = tidemark(&["policy", "show", "--profile", &cluster.profile()]);
    let shown = String::from_utf8(shown.stdout).unwrap();
    let policy = format!("drill_interval_ms = {HOUR_MS}\n{shown}");
    let file = save(&cluster, "policy.toml", policy);
    approve_twice(&cluster, &format!("policy set {file}"));
    let overdue = READER
        .sees(&cluster, Code::DrillOverdue)
        .advises("physical", "hold a drill");

    let drill = shadow::begin(&cluster, &[]);
    let running = READER.sees(&cluster, Code::ShadowDrillRunning);
    let (code, output) = drill.end();
    assert_eq!(code, DONE, "{output}");
    running.goes(&cluster);
    overdue.goes(&cluster);
}

#[test]
fn doubtful_timetable_and_async_replication_are_reported_until_they_are_corrected() {
    let cluster = Cluster::start_nodes(&[EAST, WEST], || initialise(&[]));
    cluster.wait_until_protected();
    let only_today = "zone = 'Europe/London'\n[[day]]\ndate = 2023-06-10\n[[day.session]]\n\
        id = 'B'\nrole = 'primary'\npurpose = 'business'\nopens = '17:00'\ncloses = '23:00'\n";
    set_timetable(&cluster, only_today);
    let problem = READER
        .sees_with(&cluster, Code::TimetableProblem, "no weekly rule")
        .advises("physical", "correct the timetable");
    set_timetable(&cluster, "zone = 'Europe/London'\nalways_open = true\n");
    problem.goes(&cluster);

    set_replication_mode(&cluster, "async");
    let mode = READER
        .sees(&cluster, Code::ReplicationAsync)
        .advises("physical", "protection = \"sync\"");
    set_replication_mode(&cluster, "sync");
    mode.goes(&cluster);
}
