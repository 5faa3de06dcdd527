//! Disasters that need more than one fault, or an operator's step before them.

use std::fs;
use std::process::Command;
use std::time::Duration;

use consensus::runtime::clock::{Clock as _, WallClock};
use credential::pki::authority::{Authority, Validity};

use super::harness::{
    DRILL, EAST, SWITCH_TO_WEST, WEST, Witness, advance, as_bob, create, is_serving,
    pass_minutes_until, rotate_key, schedule_drill, set_clock, start, succeed, until_done,
    wait_for_epoch, wait_for_firm, wait_for_text, wait_until_ready,
};

use crate::cluster::{Cluster, tidemark, until, with};
use crate::drill_runs::evidence::centre_report;
use crate::drill_runs::live_drills::shadow;
use crate::drill_runs::scripts::register_script;
use crate::exit::{DONE, LOSS, PRE_CHECK, USAGE};
use crate::portal::http::{Server, connect, exchange, status_code};

const REINSTATE: [&str; 8] = [
    "centre",
    "reinstate",
    "--centre",
    "east",
    "--node",
    "2",
    "--reason",
    "a test",
];
const PROMOTE: [&str; 8] = [
    "centre",
    "promote",
    "--to",
    "west",
    "--confirm",
    "west",
    "--reason",
    "lost",
];
const OPEN_ALONE: [&str; 8] = [
    "session",
    "open",
    DRILL,
    "--unplanned",
    "--confirm",
    "west",
    "--reason",
    "a test",
];

#[test]
fn both_centres_are_lost_in_turn_and_reinstatement_waits_for_a_rotated_key_i14() {
    let (mut cluster, _witness) = start("automatic", |_| ());
    cluster.expect(&create("C00081"), DONE, &[]);
    cluster.kill(&[EAST]);
    wait_for_epoch(&cluster, WEST, 2);
    let keys = [EAST, WEST].map(|node| cluster.path(&format!("nodes/{node}/keys.toml")));
    rotate_key(&cluster, WEST);
    cluster.spawn(&[EAST]);
    pass_minutes_until(&cluster, WEST, |text| {
        text.contains("node 1 lacks key 3") && text.contains("copy the key file to node 1")
    });
    cluster.expect(
        &with(&REINSTATE, &["--dry-run"]),
        PRE_CHECK,
        &["node 1 lacks key 3"],
    );
    fs::copy(&keys[1], &keys[0]).unwrap();
    pass_minutes_until(&cluster, WEST, |text| !text.contains("degraded since"));
    wait_until_ready(&cluster, EAST);
    cluster.expect(&create("C00082"), DONE, &[]);

    cluster.kill(&[WEST]);
    wait_for_epoch(&cluster, EAST, 3);
    for firm in ["C00081", "C00082"] {
        wait_for_firm(&cluster, EAST, firm);
    }
    wait_for_text(&cluster, EAST, "once a day");
}

#[test]
fn idle_time_is_no_outage_and_one_operator_pauses_the_reinstatement() {
    let (mut cluster, _witness) = start("automatic", |_| ());
    std::thread::sleep(Duration::from_secs(8));
    let lost = std::time::Instant::now();
    cluster.kill(&[EAST]);
    until("west serves", || is_serving(&cluster, WEST));
    let outage_ms = lost.elapsed().as_millis();
    let report = centre_report(&cluster, &["--node", "2"], DONE);
    let signed = u128::from(report["rto"]["measured_ms"].as_u64().unwrap());
    assert!(
        (3_000..outage_ms + 2_000).contains(&signed),
        "{signed} of {outage_ms}"
    );
    cluster.expect(&with(&REINSTATE, &["--pause"]), LOSS, &["keeps its data"]);
    wait_for_text(&cluster, WEST, "it is paused: operator/alice: a test");
}

/// Loses both centres, and starts west from a copy of its disk that lacks an acknowledged write.
fn restore_stale_secondary(cluster: &mut Cluster, before_write: impl FnOnce()) {
    let (data, copy) = (cluster.path("nodes/2/data"), cluster.path("snapshot"));
    cluster.pause(&[WEST]);
    assert!(
        Command::new("cp")
            .arg("-a")
            .args([&data, &copy])
            .status()
            .unwrap()
            .success()
    );
    cluster.kill_and_start(&[WEST]);
    assert!(cluster.ready());
    wait_until_ready(cluster, WEST);
    before_write();
    cluster.expect(&create("C00081"), DONE, &[]);
    // The leader reports the position twice a second.
    std::thread::sleep(Duration::from_secs(2));
    cluster.kill(&[EAST, WEST]);
    fs::remove_dir_all(&data).unwrap();
    fs::rename(&copy, &data).unwrap();
    cluster.spawn(&[WEST]);
    wait_for_epoch(cluster, WEST, 1);
}

#[test]
fn loss_that_the_witness_could_not_see_is_withdrawn_from_the_signed_report_i12() {
    let (mut cluster, witness) = start("manual", |_| ());
    restore_stale_secondary(&mut cluster, || drop(witness));
    let _witness = Witness::start(&cluster.path("witness"));
    wait_until_ready(&cluster, WEST);
    succeed(&cluster, &PROMOTE);
    succeed(&cluster, &as_bob(&PROMOTE));
    cluster.spawn(&[EAST]);
    let assess = with(&REINSTATE, &["--dry-run"]);
    until("the loss is found", || {
        cluster.operator(&assess).1.contains("they are lost")
    });
    let report = centre_report(&cluster, &["--node", "2"], LOSS);
    assert_eq!(report["loss_list"], "provisional");
}

#[test]
fn secondary_from_a_disk_snapshot_is_not_certified_as_lossless_i12() {
    let (mut cluster, _witness) = start("manual", |_| ());
    restore_stale_secondary(&mut cluster, || ());
    cluster.expect(
        &PROMOTE,
        USAGE,
        &["acknowledged writes that this centre lacks"],
    );
    let risky = with(
        &PROMOTE,
        &["--accept-loss", "unknown", "--accept-split-brain"],
    );
    succeed(&cluster, &risky);
    succeed(&cluster, &as_bob(&risky));
    wait_for_epoch(&cluster, WEST, 2);
}

#[test]
fn announced_drill_opens_without_the_primary_and_the_witness_r41() {
    let (mut cluster, witness) = start("automatic", |_| ());
    schedule_drill(&cluster);
    advance(&cluster, EAST, "18:55");
    let approve = ["session", "approve", DRILL, "--primary-off"];
    succeed(&cluster, &approve);
    succeed(&cluster, &as_bob(&approve));
    advance(&cluster, EAST, "19:00");
    wait_for_text(&cluster, WEST, "automatic promotion is off");
    cluster.kill(&[EAST]);
    wait_for_text(&cluster, WEST, "cannot be reached");
    drop(witness);
    until_done(&cluster, WEST, &OPEN_ALONE);
    until("the branch serves", || is_serving(&cluster, WEST));
    wait_for_epoch(&cluster, WEST, 1);
}

#[test]
fn drill_that_nobody_approved_is_announced_and_then_skipped_i14() {
    let (cluster, _witness) = start("automatic", |_| ());
    schedule_drill(&cluster);
    wait_for_text(&cluster, EAST, "no grant or approval");
    advance(&cluster, EAST, "18:59");
    wait_for_text(&cluster, EAST, "the primary will skip it");
    set_clock(&cluster, EAST, |now| now.plus(45_000)).unwrap();
    until("the drill is skipped", || {
        assert!(is_serving(&cluster, EAST));
        let (_, listed) = cluster.operator(&["drill", "list"]);
        listed.contains("skipped: it had no valid grant or approval")
    });
    advance(&cluster, EAST, "19:01");
    assert!(is_serving(&cluster, EAST));
}

#[test]
fn leased_branch_stops_without_both_grantors_and_serves_again_with_one_i12() {
    let (mut cluster, witness) = start("automatic", |_| ());
    succeed(&cluster, &create("C00081"));
    schedule_drill(&cluster);
    advance(&cluster, EAST, "18:55");
    let approve = ["session", "approve", DRILL];
    succeed(&cluster, &approve);
    succeed(&cluster, &as_bob(&approve));
    advance(&cluster, EAST, "19:00");
    let open = ["session", "open", DRILL, "--confirm", DRILL];
    until_done(&cluster, EAST, &open);
    until("the branch serves", || is_serving(&cluster, WEST));
    wait_for_text(&cluster, EAST, "east resumes by itself within 15 s");
    drop(witness);
    cluster.kill(&[EAST]);
    wait_for_text(&cluster, WEST, "has lost its lease");
    assert!(!is_serving(&cluster, WEST));
    let suspend = ["participant", "suspend", "C00081", "--reason", "fraud"];
    let (code, text) = cluster.operator(&with(&suspend, &["--node", "2", "--timeout", "5s"]));
    assert!(code != DONE && text.contains("NO_LEADER"), "{text}");
    cluster.spawn(&[EAST]);
    until("the branch serves again", || is_serving(&cluster, WEST));
    until_done(&cluster, WEST, &suspend);
}

#[test]
fn secondary_cannot_open_a_session_that_the_primary_has_skipped_r18() {
    let (mut cluster, _witness) = start("automatic", |_| ());
    schedule_drill(&cluster);
    advance(&cluster, EAST, "18:55");
    let approve = ["session", "approve", DRILL];
    succeed(&cluster, &approve);
    succeed(&cluster, &as_bob(&approve));
    advance(&cluster, EAST, "19:00");
    wait_for_text(&cluster, WEST, "is due, but not open");
    cluster.kill(&[WEST]);
    until("the primary resumes", || is_serving(&cluster, EAST));
    cluster.kill(&[EAST]);
    cluster.spawn(&[WEST]);
    wait_for_text(&cluster, WEST, "is due, but not open");
    cluster.expect(
        &with(&OPEN_ALONE, &["--node", "2"]),
        PRE_CHECK,
        &["granted this session to the other centre"],
    );
}

#[test]
fn secondary_that_the_primary_cannot_call_reports_the_degradation() {
    let (mut cluster, _witness) = start("manual", |_| ());
    let file = cluster.path("nodes/1/node.toml");
    let (text, nowhere) = (
        fs::read_to_string(&file).unwrap(),
        testkit::ports::free_address(),
    );
    fs::write(
        &file,
        format!("{text}\n[peer_addresses]\n2 = \"{nowhere}\"\n"),
    )
    .unwrap();
    cluster.kill_and_start(&[EAST]);
    wait_for_text(&cluster, WEST, "degraded since");
    wait_for_text(&cluster, WEST, "data loss unknown");
}

#[test]
fn openid_connect_call_waits_through_a_takeover() {
    let (mut cluster, _witness) = start("automatic", |_| ());
    let config = "listen = '127.0.0.1:0'\npublic_url = 'http://localhost'\nprofile = 'profile.toml'\ncookie_key = 'portal.key'";
    fs::write(cluster.path("portal.toml"), config).unwrap();
    fs::write(cluster.path("portal.key"), "ab".repeat(32)).unwrap();
    let portal = Server::start(&cluster.path(""), &["portal", "--config", "portal.toml"]);
    let port = portal.port("portal listening on 127.0.0.1:", ";");
    let call = || {
        let request = "GET /oauth2/userinfo HTTP/1.0\r\nAuthorization: Bearer unknown\r\n\r\n";
        status_code(&exchange(connect(port), request).unwrap()).to_owned()
    };
    let usual = call();
    assert_ne!(usual, "503");
    cluster.kill(&[EAST]);
    assert_eq!(call(), usual);
    assert!(
        cluster.log(WEST).contains("promoting this centre"),
        "the call needed no node"
    );
}

#[test]
fn shadow_drill_reports_that_automatic_promotion_is_off() {
    let (cluster, witness) = start("automatic", |_| ());
    register_script(&cluster);
    shadow::grant(&cluster);
    drop(witness);
    wait_for_text(&cluster, EAST, "automatic promotion is off");
    shadow::begin(&cluster, &[]).until("automatic promotion is off");
}

#[test]
fn switchover_keeps_the_role_of_a_past_session() {
    let (cluster, _witness) = start("automatic", |_| ());
    schedule_drill(&cluster);
    advance(&cluster, EAST, "18:55");
    let approve = ["session", "approve", DRILL];
    succeed(&cluster, &approve);
    succeed(&cluster, &as_bob(&approve));
    advance(&cluster, EAST, "19:00");
    until_done(
        &cluster,
        EAST,
        &["session", "open", DRILL, "--confirm", DRILL],
    );
    advance(&cluster, EAST, "20:01");
    until_done(&cluster, EAST, &SWITCH_TO_WEST);
    cluster.expect(&["session", "show", DRILL], DONE, &["west (secondary)"]);
}

#[test]
fn source_of_a_switchover_takes_over_again_when_the_voting_target_dies_i14() {
    let (mut cluster, _witness) = start("automatic", |_| ());
    cluster.expect(&create("C00081"), DONE, &[]);
    let profile = cluster.profile();
    let switch = std::thread::spawn(move || {
        tidemark(&with(
            &SWITCH_TO_WEST,
            &["--node", "1", "--profile", &profile],
        ))
    });
    // The window lasts milliseconds, so do not sleep.
    while !switch.is_finished() && !cluster.log(EAST).contains("changing the voters") {}
    let lost = std::time::Instant::now();
    cluster.kill(&[WEST]);
    wait_for_epoch(&cluster, EAST, 2);
    until("east serves", || is_serving(&cluster, EAST));
    let outage_ms = lost.elapsed().as_millis();
    wait_for_firm(&cluster, EAST, "C00081");
    eprintln!("{:?}", switch.join().unwrap());
    let report = centre_report(&cluster, &["--node", "1"], DONE);
    let signed = u128::from(report["rto"]["measured_ms"].as_u64().unwrap());
    assert!(
        (2_000..outage_ms + 2_000).contains(&signed),
        "{signed} of {outage_ms}"
    );
    cluster.spawn(&[WEST]);
    pass_minutes_until(&cluster, EAST, |text| !text.contains("degraded since"));
    wait_until_ready(&cluster, WEST);
}

#[test]
fn primary_whose_certificate_expires_is_replaced() {
    let (cluster, _witness) = start("automatic", |cluster| {
        let now = WallClock.now();
        let validity = Validity {
            not_before: now,
            not_after: now.plus(20_000),
        };
        let (file, brief) = (
            cluster.path("nodes/1/node.pem"),
            Authority::create("brief", validity).unwrap(),
        );
        fs::write(
            &file,
            fs::read_to_string(&file).unwrap() + brief.certificate_pem(),
        )
        .unwrap();
    });
    until("west serves", || is_serving(&cluster, WEST));
    assert!(
        cluster
            .log(EAST)
            .contains("letting the secondary take over")
    );
}

mod flood {
    use std::time::Instant;

    use super::*;

    #[test]
    fn full_cpu_load_causes_no_promotion() {
        let (cluster, _witness) = start("automatic", |_| ());
        let end = Instant::now() + Duration::from_secs(20);
        std::thread::scope(|scope| {
            for _ in 0..4 * std::thread::available_parallelism().unwrap().get() {
                scope.spawn(|| while Instant::now() < end {});
            }
            for number in (100..).take_while(|_| Instant::now() < end) {
                succeed(&cluster, &create(&format!("C{number:05}")));
            }
        });
        wait_until_ready(&cluster, WEST);
        wait_for_epoch(&cluster, WEST, 1);
    }
}
