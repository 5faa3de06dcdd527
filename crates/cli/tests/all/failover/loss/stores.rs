//! The backup and archive jobs on storage as banks set it up: a bucket with a retention lock, and
//! keys with the fewest rights. `scripts/backup` starts the server, and creates the keys.

use std::fs::{self, File};
use std::process::Command;

use super::harness::*;
use super::recovered::{GRANT, back_up_three_times, run_job, with_script};
use crate::cluster::{Cluster, TIDEMARK, code_and_text, repository, until_ok};
use crate::exit::PRE_CHECK;
use crate::grpc_clients::GrpcClients;

const FIRST_COPY: &str = "main-00000000000000000000.audit";

/// One of the shipped store programs, and its location.
struct Store {
    program: String,
    location: String,
}

impl Store {
    fn new(program: &str, location: &str) -> Self {
        let program = repository(&format!("deploy/backup/{program}"));
        Self {
            program: program.display().to_string(),
            location: location.to_owned(),
        }
    }

    /// `writer` may put, get and list. `deleter` may also delete, and `blind` may not get.
    fn s3(key: &str, prefix: &str) -> Self {
        Self::new("store-rclone", &format!("{key}:tidemark/{prefix}"))
    }

    fn command(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new(&self.program);
        command.args(arguments);
        command.env("TIDEMARK_BACKUP_TO", &self.location);
        command
    }

    fn read(&self, arguments: &[&str]) -> Vec<u8> {
        let output = self.command(arguments).output().unwrap();
        assert!(output.status.success(), "{}", code_and_text(&output).1);
        output.stdout
    }

    fn names(&self, extension: &str) -> Vec<String> {
        let listed = String::from_utf8(self.read(&["list"])).unwrap();
        let names = listed.lines().filter(|name| name.ends_with(extension));
        let mut names: Vec<String> = names.map(str::to_owned).collect();
        names.sort();
        names
    }

    /// The backup job's settings.
    fn settings<'a>(&'a self, keep: &'a str) -> [(&'a str, &'a str); 3] {
        [
            ("TIDEMARK_BACKUP_STORE", self.program.as_str()),
            ("TIDEMARK_BACKUP_TO", self.location.as_str()),
            ("TIDEMARK_BACKUP_KEEP", keep),
        ]
    }
}

/// A cluster with expired records, whose script may only back up and archive.
fn with_expired_records() -> Cluster {
    let cluster = with_script();
    let certificate = cluster.path("scripts/backup.pem");
    let limit = format!("caller register {} --limited", certificate.display());
    approve_twice(&cluster, &limit);
    approve_twice(&cluster, GRANT);
    approve_twice(&cluster, &GRANT.replace("--act backup", "--act archive"));
    approve_twice(&cluster, "audit retention --days 30");
    let grpc = GrpcClients::connect(&cluster);
    grpc.runtime
        .block_on(grpc.cluster.serves_at("2023-07-17 09:00"));
    cluster.wait_until_protected();
    cluster
}

/// Runs the archive job. With an empty `program`, the command writes to the folder itself.
fn archive(cluster: &Cluster, program: &str, location: &str) -> (i32, String) {
    let mut job = Command::new(repository("deploy/audit/archive"));
    let profile = cluster.path("scripts/backup.profile.toml");
    job.env("TIDEMARK_BIN", TIDEMARK)
        .env("TIDEMARK_PROFILE", profile)
        .env("TIDEMARK_ARCHIVE_STORE", program)
        .env("TIDEMARK_ARCHIVE_TO", location);
    code_and_text(&job.output().unwrap())
}

/// Archives beside the remains of an interrupted run, which the store refuses to delete.
fn assert_archives_despite_a_torn_file(cluster: &Cluster, store: &Store, program: &str) {
    let torn = File::open(save(cluster, "torn", "tidemark audit 1\n")).unwrap();
    let put = store.command(&["put", FIRST_COPY]).stdin(torn).status();
    assert!(put.unwrap().success());
    let deleted = store.command(&["delete", FIRST_COPY]).output().unwrap();
    assert!(!deleted.status.success());
    until_ok("the records are archived", || {
        let (code, text) = archive(cluster, program, &store.location);
        (code == 0 && text.contains("the nodes now delete them"))
            .then_some(())
            .ok_or(text)
    });
    let names = store.names(".audit");
    assert!(names.len() == 2 && names[1] == FIRST_COPY, "{names:?}");
    // A store program's names depend on the records, so that no upload replaces other ones.
    let copy = if program.is_empty() {
        2.into()
    } else {
        run(cluster, "audit retention")["first"].clone()
    };
    assert_eq!(
        names[0],
        FIRST_COPY.replace(".audit", &format!(".{copy}.audit"))
    );

    let folder = cluster.path("fetched");
    fs::create_dir(&folder).unwrap();
    for name in &names {
        fs::write(folder.join(name), store.read(&["get", name])).unwrap();
    }
    let verify = format!("audit verify --all-nodes --archives {}", folder.display());
    until_ok("the archive joins the live trail", || {
        let (code, text) = cluster.operator(&words(&verify));
        (code == 0 && text.contains("whole"))
            .then_some(())
            .ok_or(text)
    });
}

fn assert_backs_up_without_deleting(cluster: &Cluster, store: &Store) {
    let names = back_up_three_times(cluster, &store.settings("all"));
    assert_eq!(store.names(".backup"), names);
    let (code, text) = run_job(cluster, &store.settings("2"));
    assert!(code == 1 && text.contains("KEEP=all"), "{text}");
    assert_eq!(store.names(".backup").len(), 4);
}

#[test]
#[ignore = "needs rclone and an S3 server: scripts/backup test"]
fn s3_with_a_lock_and_the_fewest_rights_takes_archives_and_backups() {
    let cluster = with_expired_records();
    // A key that cannot read back must cost no record, and verifies no backup.
    let blind = Store::s3("blind", "pruned");
    let (code, text) = archive(&cluster, &blind.program, &blind.location);
    assert!(code == PRE_CHECK && text.contains("store-rclone"), "{text}");
    assert_eq!(run(&cluster, "audit retention")["first"], 0);

    let store = Store::s3("writer", "audit");
    change(&cluster, "audit retention --hold");
    let (code, text) = archive(&cluster, &store.program, &store.location);
    assert!(code == 0 && text.contains("legal hold"), "{text}");
    assert!(store.names(".audit").is_empty());
    approve_twice(&cluster, "audit retention --lift-hold");
    assert_archives_despite_a_torn_file(&cluster, &store, &store.program);

    let (code, text) = run_job(&cluster, &blind.settings("2"));
    assert!(code != 0 && !text.contains("verified: by"), "{text}");
    assert_backs_up_without_deleting(&cluster, &Store::s3("writer", "hourly"));
    // Under the lock, a deletion only hides the copy.
    let deleter = Store::s3("deleter", "pruned");
    let names = back_up_three_times(&cluster, &deleter.settings("2"));
    assert_eq!(deleter.names(".backup"), names[1..]);
}

#[test]
#[ignore = "needs rclone, an S3 server and FUSE: scripts/backup test"]
fn mounted_bucket_without_renames_takes_archives_and_backups() {
    let mount = std::env::var("TIDEMARK_TEST_MOUNT").expect("TIDEMARK_TEST_MOUNT");
    let (cluster, store) = (with_expired_records(), Store::new("store-folder", &mount));
    assert_archives_despite_a_torn_file(&cluster, &store, "");
    assert_backs_up_without_deleting(&cluster, &store);
}
