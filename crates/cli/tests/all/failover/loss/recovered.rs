//! Unattended backups, and recovery from them on the running cluster. Follows docs/runbooks/backup.md
//! and recover.md.

use std::fs;
use std::process::Command;

use tests::cast::{CHAN, LAU, NG, WONG};
use tests::cluster::EAST;

use super::harness::*;
use crate::cluster::{Cluster, TIDEMARK, code_and_text, repository, tidemark};
use crate::exit::{ALREADY, MISMATCH, USAGE};
use crate::grpc_clients::GrpcClients;

fn two_nodes() -> Cluster {
    let timetable = repository("deploy/demo/timetable.toml");
    Cluster::start_nodes(&[1, 2], || {
        Cluster::initialise_with(&timetable, &["--nodes", "1"])
    })
}

#[test]
fn a_deleted_firm_logs_in_again_after_a_key_rotation_and_other_removals_stay_i13() {
    let cluster = two_nodes();
    let grpc = GrpcClients::connect(&cluster);
    grpc.runtime
        .block_on(grpc.cluster.serves_at("2023-06-10 18:00"));
    grpc.runtime.block_on(grpc.cluster.sets_up_app(&WONG));
    let backup = back_up(&cluster).display().to_string();
    change(&cluster, &format!("account suspend {}", CHAN.id));
    let changed = run(
        &cluster,
        &format!("backup diff {backup} --participant C00001"),
    );
    assert_eq!(
        changed,
        serde_json::json!([{"kind": "account", "id": CHAN.id, "change": "changed", "details": ["suspension added"]}])
    );
    let reads = [1, 2].map(|node| {
        printed(
            &cluster,
            &format!("audit list --line reads --node {node} --output json"),
        )
    });
    assert!(
        reads.concat().contains("participant C00001: 1"),
        "{reads:?}"
    );
    approve_twice(&cluster, "participant delete C00001 --confirm C00001");

    let keys = cluster.path("nodes/1/keys.toml");
    assert!(
        tidemark(&["key", "add", keys.to_str().unwrap(), "--purpose", "seal"])
            .status
            .success()
    );
    fs::copy(keys, cluster.path("nodes/2/keys.toml")).unwrap();
    for step in ["key announce 3", "key use 3", "key retire 1 --confirm 1"] {
        crate::cluster::until_ok(step, || {
            let (code, text) = cluster.operator(&words(step));
            [0, ALREADY].contains(&code).then_some(()).ok_or(text)
        });
    }

    let recover =
        |file: &str| format!("backup recover {file} --participant C00001 --reason mistake");
    let mut bytes = fs::read(&backup).unwrap();
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    let other = two_nodes();
    for (file, cause) in [
        (save(&cluster, "altered", &bytes), "damaged"),
        (save(&cluster, "short", &bytes[..middle]), "truncated"),
        (back_up(&other).display().to_string(), "is of cluster"),
    ] {
        cluster.expect(&words(&recover(&file)), MISMATCH, &[cause]);
    }
    cluster.expect(&["backup", "recover", &backup], USAGE, &["--participant"]);
    let recover = recover(&backup);
    assert_eq!(run(&cluster, &recover)["done"], false);
    assert_prints(
        &cluster,
        &format!("{recover} --as bob --dry-run"),
        "SUSPENDED",
    );
    assert!(!card_works(&grpc, EAST, &NG));
    assert_eq!(run(&cluster, &format!("{recover} --as bob"))["accounts"], 7);
    assert!(app_works(&grpc, EAST, &WONG));
    assert_eq!(
        [&NG, &LAU, &CHAN].map(|one| card_works(&grpc, EAST, one)),
        [true, true, false]
    );
    cluster.expect(&words(&recover), ALREADY, &["is not deleted"]);
    let listed = printed(&cluster, "key list --output json");
    let keys = listed.split('"').filter(|word| word.len() == 64);
    let keys: String = keys.map(|key| format!(" --key {key}")).collect();
    run(
        &cluster,
        &format!("audit verify {}{keys}", export(&cluster, "trail")),
    );
}

#[test]
fn operators_name_an_account_by_its_login_name_even_after_its_deletion() {
    const NAME: &str = "ada@firm.example";
    let cluster = two_nodes();
    let firms = save(&cluster, "firms.csv", "participant,name\nF1,New firm\n");
    let people = format!(
        "participant,id,class,name,login_name\nF1,F1A1,da,Ada,{NAME}\nF1,F1U1,user,Ann,ann.lee\n"
    );
    let people = save(&cluster, "people.csv", people);
    cluster.import_with(&["account", "import", &people, "--participants", &firms]);

    // One operator's file has the name, and the other's the id. Both sign the same rows.
    approve_twice(&cluster, "application register ccms --role dealer");
    let roles = |user: &str| {
        save(
            &cluster,
            "roles.csv",
            format!("user_id,role\n{user},ccms/dealer\n"),
        )
    };
    change(
        &cluster,
        &format!("account import-roles {}", roles("Ann.Lee")),
    );
    let second = format!("account import-roles {} --as bob", roles("F1U1"));
    assert_eq!(change(&cluster, &second)["roles"], 1);

    cluster.wait_until_protected();
    let backup = back_up(&cluster).display().to_string();
    let made = change(&cluster, &format!("account delete {NAME} --confirm {NAME}"));
    let request = made["request"].as_str().unwrap();
    run(&cluster, &format!("request approve {request} --as bob"));
    assert_prints(&cluster, &format!("audit list --account {NAME}"), "F1A1");
    let changed = run(&cluster, &format!("backup diff {backup} --account {NAME}"));
    assert_eq!(changed[0]["id"], "F1A1");
    change(
        &cluster,
        &format!("backup recover {backup} --account {NAME}"),
    );
    let second = format!("backup recover {backup} --account F1A1 --as bob");
    assert_eq!(change(&cluster, &second)["accounts"], 1);
}

/// Registers `script/backup`, without a grant.
pub(crate) fn with_script() -> Cluster {
    let cluster = two_nodes();
    let folder = cluster.path("").display().to_string();
    let issued = tidemark(&["certificate", "issue", "script/backup", "--dir", &folder]);
    assert!(issued.status.success(), "{issued:?}");
    approve_twice(
        &cluster,
        &format!("caller register {folder}/scripts/backup.pem"),
    );
    cluster
}

pub(crate) const GRANT: &str = "script grant backup --act backup --until 2024-05-01";

pub(crate) fn run_job(cluster: &Cluster, settings: &[(&str, &str)]) -> (i32, String) {
    let mut job = Command::new(repository("deploy/backup/run"));
    job.env("TIDEMARK_BIN", TIDEMARK)
        .env(
            "TIDEMARK_PROFILE",
            cluster.path("scripts/backup.profile.toml"),
        )
        .env("TIDEMARK_BACKUP_TO", cluster.path("stored backups"))
        .env("STATE_DIRECTORY", cluster.path("job"))
        .env("TIDEMARK_BACKUP_KEEP", "2");
    code_and_text(&job.envs(settings.iter().copied()).output().unwrap())
}

pub(super) fn back_up_three_times(cluster: &Cluster, settings: &[(&str, &str)]) -> Vec<String> {
    cluster.wait_until_protected();
    let names = (0..3).map(|_| {
        let (code, text) = run_job(cluster, settings);
        assert!(code == 0 && text.contains("verified: by node 2"), "{text}");
        text.lines()
            .find_map(|line| line.strip_prefix("stored "))
            .unwrap()
            .to_owned()
    });
    names.collect()
}

#[test]
fn the_backup_job_needs_a_grant_and_keeps_the_newest_verified_copies() {
    let cluster = with_script();
    let folder = cluster.path("stored backups");
    fs::create_dir(&folder).unwrap();
    fs::write(folder.join("a.backup"), "an operator's own file").unwrap();
    let stored = || {
        let mut names: Vec<_> = fs::read_dir(&folder)
            .unwrap()
            .map(|one| one.unwrap().file_name().into_string().unwrap())
            .collect();
        names.sort();
        names
    };
    let (code, text) = run_job(&cluster, &[]);
    assert!(code != 0 && text.contains("NOT_GRANTED"), "{text}");
    approve_twice(&cluster, GRANT);

    let store = repository("deploy/backup/store-folder");
    let lossy = save(
        &cluster,
        "lossy",
        format!("#!/bin/sh\n'{}' \"$@\" | head -c 999\n", store.display()),
    );
    fs::set_permissions(&lossy, fs::metadata(&store).unwrap().permissions()).unwrap();
    let fails = || assert_ne!(run_job(&cluster, &[("TIDEMARK_BACKUP_STORE", &lossy)]).0, 0);
    fails();
    assert_prints(&cluster, "doctor --all", "no node has verified one");
    let names = back_up_three_times(&cluster, &[]);
    fails();
    assert_eq!(stored(), ["a.backup", &names[1], &names[2]]);

    // A torn copy that a lock protects for a while displaces no good one.
    let locked = format!(
        "#!/bin/sh\n[ \"$1\" != delete ] && head -c 999 | '{}' \"$@\"\n",
        store.display()
    );
    fs::write(&lossy, locked).unwrap();
    fails();
    assert_eq!(stored().len(), 4);
    let (code, text) = run_job(&cluster, &[]);
    assert_eq!(code, 0, "{text}");
    let left = stored();
    assert!(left.len() == 3 && left[1] == names[2], "{left:?}");

    let (file, profile) = (
        folder.join(&names[2]),
        cluster.path("scripts/backup.profile.toml"),
    );
    let as_script = |command: &[&str]| {
        code_and_text(&tidemark(
            &[command, &["--profile", profile.to_str().unwrap()]].concat(),
        ))
    };
    assert!(
        as_script(&["backup", "diff", file.to_str().unwrap()])
            .1
            .contains("only operators")
    );
    assert_eq!(
        as_script(&["audit", "export", cluster.path("trail").to_str().unwrap()]).0,
        0
    );

    approve_twice(
        &cluster,
        "centre promote --to west --confirm west --accept-loss unknown --node 2",
    );
    wait_for(
        &cluster,
        "doctor --all --node 2",
        "the newest verified one is from",
    );
}
