//! Runs shadow drills on one node per centre, while the primary serves a session.

use std::fs;
use std::path::{Path, PathBuf};

use client::Endpoint;
use tests::By;
use tests::cast::{CARD, CHAN, LAU};
use tidemark::operator::dial;
use tidemark::profile::Profile;

use super::{claims, enable_canaries, report, start};
use crate::cluster::{Cluster, RunningCommand, code_and_text, repository, tidemark, with};
use crate::drill_runs::scripts::register_script;
use crate::exit::{ALREADY, DONE, MISMATCH, REFUSED, USAGE};
use crate::grpc_clients::GrpcClients;
use crate::key_management::unwrapping::{node_file, with_wraps};
use crate::portal::http::Server;
use crate::portal::public_addresses::front_port;

/// The exit code of a drill whose evidence is written, but which did not complete a step.
pub(super) const INCOMPLETE: i32 = 1;
const SHADOW: [&str; 2] = ["--kind", "shadow"];

/// Starts a cluster whose script may use canaries. `fault` is injected into both nodes.
pub(super) fn cluster_with(fault: &str) -> (Cluster, GrpcClients) {
    let timetable = repository("deploy/demo/timetable.toml");
    let initialise = || Cluster::initialise_with(&timetable, &["--nodes", "1"]);
    let mut cluster = Cluster::start_nodes(&[1, 2], initialise);
    if !fault.is_empty() {
        cluster.kill(&[1, 2]);
        cluster.spawn_in(&[1, 2], &[("TIDEMARK_PLANTED_FAULT", Path::new(fault))]);
        assert!(cluster.ready());
    }
    prepare(cluster)
}

fn prepare(cluster: Cluster) -> (Cluster, GrpcClients) {
    let grpc = GrpcClients::connect(&cluster);
    cluster.wait_until_protected();
    register_script(&cluster);
    enable_canaries(&cluster);
    (cluster, grpc)
}

pub(crate) fn grant(cluster: &Cluster) {
    let grant = [
        "script", "grant", "saturday", "--shadow", "--reason", "daily",
    ];
    let grant = with(&grant, &["--until", "2024-06-01"]);
    cluster.expect(&grant, DONE, &["1 of 2", "unlimited"]);
    cluster.expect(&with(&grant, &["--as", "bob"]), DONE, &["2 of 2"]);
}

pub(crate) fn begin(cluster: &Cluster, flags: &[&str]) -> RunningCommand {
    RunningCommand::start(start(cluster, &with(&SHADOW, flags)))
}

/// The work folder that a drill made for itself.
fn own_folder(cluster: &Cluster) -> PathBuf {
    let entries = fs::read_dir(cluster.path("")).unwrap();
    let mut paths = entries.map(|entry| entry.unwrap().path());
    paths.find(|path| path.join("evidence").exists()).unwrap()
}

#[test]
fn shadow_drill_that_is_refused_before_it_begins_is_listed() {
    let (cluster, _grpc) = cluster_with("");
    grant(&cluster);
    let mut first = begin(&cluster, &["shadow-first", "--close-after", "10m"]);
    first.until("shadow-first is open");
    let (code, output) = begin(&cluster, &["shadow-second"]).end();
    assert_eq!(code, REFUSED, "{output}");
    let wanted = ["shadow-second", "FAIL", "refused: "];
    let listed = cluster.expect(&["drill", "list"], DONE, &wanted);
    assert!(!listed.contains("000000000000"), "{listed}");
}

#[test]
fn a_shadow_drill_passes_and_logs_nobody_out() {
    let (cluster, grpc) = cluster_with("");
    let (code, output) = begin(&cluster, &[]).end();
    assert_eq!(code, REFUSED, "{output}");
    assert!(output.contains("NOT_GRANTED"), "{output}");
    grant(&cluster);
    let (code, output) = begin(&cluster, &["--with-participants"]).end();
    assert_eq!(code, USAGE, "{output}");
    let people = &grpc.cluster;
    let token = grpc.runtime.block_on(people.with_card(&LAU));

    let (code, output) = begin(&cluster, &["--require-canary", "--rpo", "0s"]).end();
    assert_eq!(code, DONE, "{output}");
    assert!(
        grpc.runtime
            .block_on(people.is_valid(&token, token.scope()))
    );
    let folder = own_folder(&cluster);
    let id = folder.file_name().unwrap().to_str().unwrap();
    assert!(id.starts_with("shadow-2023-06-10-180"), "{id}");
    let report = report(&folder);
    assert!(
        report.to_string().contains("no node has verified a backup"),
        "{output}"
    );
    let passed = claims(&report, "PASS");
    for claim in [
        "I1",
        "I5",
        "rpo",
        "readiness-secrets",
        "branch-files",
        "primary-undisturbed",
        "canary-branch-login",
        "canary-live-token",
        "canary-main-token-boundary",
        "canary-main-token-rollover",
        "canary-old-password",
        "canary-new-password",
    ] {
        assert!(passed.contains(&claim), "{claim}: {output}");
    }
    // The prober stayed on the main line, and never failed.
    let probes = fs::read_to_string(folder.join("probes.jsonl")).unwrap();
    assert!(
        probes.contains("east") && !probes.contains("west"),
        "{probes}"
    );
    assert!(!probes.contains("\"error\""), "{probes}");
    assert!(!folder.join("canary-secrets.json").exists());
    let bundle = folder.join("evidence/evidence.tmk");
    let (bundle, key) = (bundle.to_str().unwrap(), report["key"].as_str().unwrap());
    let (code, output) = code_and_text(&tidemark(&["drill", "verify", bundle, "--key", key]));
    assert_eq!(code, DONE, "{output}");

    let (code, output) = begin(&cluster, &["--dir", id]).end();
    assert_eq!(code, ALREADY, "{output}");
    let listed = cluster.expect(&["drill", "list"], DONE, &[id]);
    assert_eq!(listed.matches("PASS").count(), 1, "{listed}");
}

#[test]
fn a_broken_key_source_at_either_centre_fails_the_shadow_drill() {
    let started = Cluster::start_nodes(&[1, 2], || with_wraps(&["east", "west"]));
    let (cluster, _grpc) = prepare(started);
    grant(&cluster);
    for (node, folder) in [(1, "east-down"), (2, "west-down")] {
        let down = node_file(&cluster, node, "hook.down");
        fs::write(&down, "").unwrap();
        let (code, output) = begin(&cluster, &["--dir", folder]).end();
        assert_ne!(code, DONE, "{output}");
        let report = report(&cluster.path(folder));
        assert!(
            claims(&report, "FAIL").contains(&"readiness-unwrap"),
            "{output}"
        );
        assert!(
            claims(&report, "PASS").contains(&"branch-files"),
            "{output}"
        );
        fs::remove_file(down).unwrap();
    }
    let (code, output) = begin(&cluster, &["--dir", "working"]).end();
    assert_eq!(code, DONE, "{output}");
    let report = report(&cluster.path("working"));
    assert!(
        claims(&report, "PASS").contains(&"readiness-unwrap"),
        "{output}"
    );
}

#[test]
fn a_boundary_that_ends_tokens_fails_the_shadow_drill() {
    let (cluster, _grpc) = cluster_with("ShadowEndsTokens");
    grant(&cluster);
    let (code, output) = begin(&cluster, &["--dir", "faulty"]).end();
    assert_eq!(code, MISMATCH, "{output}");
    let report = report(&cluster.path("faulty"));
    let failed = claims(&report, "FAIL");
    assert!(failed.contains(&"canary-main-token-boundary"), "{output}");
    cluster.expect(&["drill", "list"], DONE, &["FAIL"]);
}

#[test]
fn a_killed_shadow_drill_resumes_and_a_cancelled_one_fails_with_the_reason() {
    let (cluster, _grpc) = cluster_with("");
    grant(&cluster);
    let mut killed = begin(&cluster, &["--dir", "killed", "--close-after", "10m"]);
    killed.until("Prove that the branch starts");
    drop(killed);
    let (code, output) = begin(&cluster, &["--dir", "killed"]).end();
    assert_eq!(code, DONE, "{output}");
    assert!(!output.contains("Open the shadow branch ("), "{output}");

    let id = "shadow-cancelled";
    let mut run = begin(&cluster, &[id, "--close-after", "10m"]);
    run.until(&format!("{id} is open"));
    let cancel = ["session", "abandon", id, "--confirm", id];
    cluster.expect(&with(&cancel, &["--reason", "a patch is due"]), DONE, &[]);
    let reason = format!("{id} was cancelled: a patch is due");
    for (code, output) in [run.end(), begin(&cluster, &[id]).end()] {
        assert_eq!(code, INCOMPLETE, "{output}");
        assert!(output.contains(&format!("tidemark: {reason}")), "{output}");
    }
    let listed = cluster.expect(&["drill", "list"], DONE, &["FAIL", &reason]);
    assert_eq!(listed.matches("PASS").count(), 1, "{listed}");
}

/// Registers a front end and a back end for drills. Returns the portal's settings for them.
fn register_drill_portal(cluster: &Cluster) -> &'static str {
    let (dir, mut profile) = (
        cluster.path(""),
        fs::read_to_string(cluster.profile()).unwrap(),
    );
    for role in ["front", "back"] {
        let caller = format!("{role}-end/drill");
        let issue = [
            "certificate",
            "issue",
            &caller,
            "--dir",
            dir.to_str().unwrap(),
        ];
        let (code, output) = code_and_text(&tidemark(&issue));
        assert_eq!(code, DONE, "{output}");
        let file = format!("{role}-ends/drill");
        let certificate = cluster.path(&format!("{file}.pem"));
        let register = ["caller", "register", certificate.to_str().unwrap()];
        for who in ["alice", "bob"] {
            let flags = ["--drill", "--reason", "drills", "--as", who];
            cluster.expect(&with(&register, &flags), DONE, &[]);
        }
        profile.push_str(&format!(
            "\n[{role}_ends.drill]\ncert = '{file}.pem'\nkey = '{file}.key'\n"
        ));
    }
    fs::write(cluster.path("drill.profile.toml"), profile).unwrap();
    "profile = '../drill.profile.toml'\nfront_end = 'drill'\nback_end = 'drill'"
}

#[test]
fn only_the_granted_participants_people_log_in_on_the_branch() {
    let (cluster, grpc) = cluster_with("");
    register_drill_portal(&cluster);
    let grant = [
        "script", "grant", "saturday", "--shadow", "--reason", "test",
    ];
    let terms = [
        "--participant",
        LAU.participant,
        "--until",
        "2023-06-11 18:00",
    ];
    cluster.expect_two_approvals(&with(&grant, &terms), DONE, "2 of 2");
    let flags = ["--dir", "people", "--with-participants", "--close-after"];
    let mut run = begin(&cluster, &with(&flags, &["10m"]));
    run.until("Prove that the secondary is ready");

    let profile = Profile::read(&cluster.path("drill.profile.toml")).unwrap();
    let mut front_ends = profile.file().front_ends.iter();
    let (_, identity) = front_ends.find(|(id, _)| id.as_str() == "drill").unwrap();
    let (people, node) = (&grpc.cluster, &profile.nodes()[1]);
    grpc.runtime.block_on(async {
        let west = [Endpoint {
            node: node.id,
            centre: node.centre.to_string(),
            channel: dial(&profile, identity, &node.front).unwrap(),
        }];
        let granted = people.log_in_at(&west, &LAU, LAU.card_option(), CARD, By::Card);
        let token = granted.await.unwrap();
        assert!(!people.is_valid(&token, token.scope()).await);
        let other = people.log_in_at(&west, &CHAN, CHAN.card_option(), CARD, By::Card);
        assert!(other.await.is_err());
    });

    drop(run);
    let (code, output) = begin(&cluster, &with(&flags, &["0s"])).end();
    assert_eq!(code, DONE, "{output}");
}

/// Starts a portal with a node's certificate. Returns it with its address.
fn start_portal(cluster: &Cluster, name: &str, settings: &str) -> (Server, String) {
    let folder = cluster.path(name);
    fs::create_dir(&folder).unwrap();
    let config = format!(
        "listen = '127.0.0.1:0'\npublic_url = 'https://localhost'\ncookie_key = 'portal.key'\n\
         {settings}\n[tls]\ncert = '../nodes/1/node.pem'\nkey = '../nodes/1/node.key'\n"
    );
    fs::write(folder.join("portal.toml"), config).unwrap();
    fs::write(folder.join("portal.key"), "ab".repeat(32)).unwrap();
    let portal = ["portal", "--config", "portal.toml"];
    let server = Server::start(
        &folder,
        &with(&portal, &["--follow-clock", "../profile.toml"]),
    );
    let port = server.port("portal listening on 127.0.0.1:", ";");
    (server, format!("https://127.0.0.1:{port}"))
}

#[test]
fn a_canary_logs_in_through_the_drills_portal_but_not_through_productions() {
    let (cluster, _grpc) = cluster_with("");
    grant(&cluster);
    let (_drill, drill) = start_portal(&cluster, "drill-portal", register_drill_portal(&cluster));
    let (_production, production) = start_portal(&cluster, "portal", "profile = '../profile.toml'");
    let via = |url: &str, dir: &str| {
        let flags = ["--via", url, "--via-ca", "ca/peer.pem", "--dir", dir];
        let (code, output) = begin(&cluster, &flags).end();
        assert!(cluster.path(dir).join("evidence").exists(), "{output}");
        (code, output, report(&cluster.path(dir)))
    };

    let (code, output, report) = via(&drill, "admitted");
    assert_eq!(code, DONE, "{output}");
    assert!(
        claims(&report, "PASS").contains(&"canary-portal-login"),
        "{output}"
    );

    let (code, output, report) = via(&production, "refused");
    assert_eq!(code, INCOMPLETE, "{output}");
    assert!(output.contains("the portal refused the canary"), "{output}");
    assert_eq!(claims(&report, "FAIL"), ["steps"], "{output}");
}

#[test]
fn an_unreachable_public_address_fails_the_shadow_drill() {
    let (cluster, _grpc) = cluster_with("");
    grant(&cluster);
    let [east, west] = [1, 2].map(|node| format!("127.0.0.1:{}", front_port(&cluster, node)));
    let profile = cluster.path("scripts/saturday.profile.toml");
    let text = fs::read_to_string(&profile).unwrap();
    fs::write(
        profile,
        format!("{text}\n[public]\nbalancers = ['{east}', '{west}']\n"),
    )
    .unwrap();
    let (code, output) = begin(&cluster, &["--dir", "astray"]).end();
    assert_eq!(code, INCOMPLETE, "{output}");
    let report = report(&cluster.path("astray"));
    assert_eq!(claims(&report, "FAIL"), ["steps"], "{output}");
    let detail = format!(
        "the balancer {east} works; the balancer {west} leads to west, but east serves; not \
         checked: portals (none in the profile)"
    );
    assert!(report.to_string().contains(&detail), "{output}");
    cluster.expect(&["drill", "list"], DONE, &["FAIL"]);
}
