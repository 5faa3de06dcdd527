//! Tests the London timetable: local times, an overnight drill, and resuming service afterwards.

use crate::cluster::{Cluster, code_and_text, repository, tidemark, until_ok};

fn wait_for(cluster: &Cluster, words: &str) {
    until_ok(words, || {
        let (_, status) = cluster.operator(&["status", "--nodes"]);
        status.contains(words).then_some(()).ok_or(status)
    });
}

#[test]
fn an_always_open_london_cluster_resumes_after_its_drill() {
    let timetable = repository("deploy/london/timetable.toml");
    let cluster = Cluster::start_nodes(&[1, 2], || {
        Cluster::initialise_with(&timetable, &["--nodes", "1"])
    });
    wait_for(&cluster, "primary session is open");
    // `--simulated-clock` was read as London time.
    cluster.expect(
        &["status", "--nodes"],
        0,
        &["clock 2023-06-10 17:5", "+01:00"],
    );
    let window = ["2030-06-08 23:00:00+01:00"];
    cluster.expect(&["calendar", "show"], 0, &window);

    // A backup's header names no zone, so only its decrypted state gives London time offline.
    let (backup, keys) = (
        cluster.path("main.backup"),
        cluster.path("nodes/1/keys.toml"),
    );
    let (backup, keys) = (backup.to_str().unwrap(), keys.to_str().unwrap());
    let take = ["backup", "take", "--out", backup, "--reason", "a test"];
    let offline = |arguments: &[&str]| code_and_text(&tidemark(arguments)).1;
    for (text, offset) in [
        (cluster.operator(&take).1, "+01:00"),
        (
            offline(&["backup", "verify", backup, "--keys", keys]),
            "+01:00",
        ),
        (offline(&["backup", "show", backup]), "+00:00"),
    ] {
        assert!(text.contains(offset) && !text.contains("+08:00"), "{text}");
    }

    let file = cluster.parent().join("timetable.toml");
    let set = ["calendar", "set", file.to_str().unwrap()];
    let drill = "always_open = true\n[[day]]\ndate = 2023-06-10\n[[day.session]]\nid = 'd'\n\
                 centre = 'west'\npurpose = 'drill'\nopens = '17:00'\ncloses = '01:00'\n\
                 overnight = true\n";
    std::fs::write(&file, drill).unwrap();
    let (code, refusal) = cluster.operator(&set);
    assert!(
        code != 0 && refusal.contains("zone: is missing"),
        "{refusal}"
    );
    std::fs::write(&file, format!("zone = 'Europe/London'\n{drill}")).unwrap();
    cluster.expect(&set, 0, &["2023-06-10 17:00 to 2023-06-11 01:00 at west"]);

    for operator in ["alice", "bob"] {
        cluster.expect(&["session", "approve", "d", "--as", operator], 0, &[]);
    }
    cluster.expect(&["session", "open", "d", "--confirm", "d"], 0, &[]);
    wait_for(&cluster, "session d is open");
    cluster.expect(&["session", "close", "d", "--confirm", "d"], 0, &[]);
    cluster.expect(&["session", "rollover", "d", "--confirm", "d"], 0, &[]);
    let resumed = "open-2023-06-11-0000Z";
    wait_for(&cluster, &format!("session {resumed} is open"));

    cluster.expect(&["session", "close", resumed, "--confirm", resumed], 0, &[]);
    wait_for(&cluster, "calendar set --reopen");
    cluster.expect(&["calendar", "set", "--reopen"], 0, &[]);
    wait_for(&cluster, &format!("session {resumed} is open"));
}
