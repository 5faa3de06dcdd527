//! Findings after a restore or a recovery: missing parts, held removals and gaps in the records.

use proto::health::Code;
use testkit::ports::free_address;

use super::reader::READER;
use super::upkeep::single_centre;
use crate::cluster::with;
use crate::failover::loss::harness::{
    approve_twice, back_up, change, export, restored, run, save, words,
};
use crate::failover::witness::harness::{EAST, WEST, Witness, start, wait_until_ready};

/// Recovering this many accounts takes seconds, which leaves time to interrupt it.
const FIRM_SIZE: usize = 4_000;

#[test]
fn printed_commands_complete_a_restored_cluster_and_keep_removed_access_removed_i13() {
    let (mut old, old_witness) = start("automatic", |_| ());
    old.import();
    approve_twice(&old, "audit retention --days 400");
    let backup = back_up(&old);
    change(&old, "account suspend C00001U1");
    let trail = export(&old, "old.audit");
    old.kill(&[EAST, WEST]);
    drop(old_witness);
    let address = free_address();
    let flags = format!("--by alice --witness manual --witness-address {address}");
    let cluster = restored(&old, &backup, &flags, "witness serve");
    let _witness = Witness::start(&cluster.path("witness"));
    wait_until_ready(&cluster, WEST);

    READER
        .sees(&cluster, Code::RestoreIncomplete)
        .advises("command", "the witness's mode")
        .run_command(&cluster)
        .goes(&cluster);
    READER
        .sees_with(&cluster, Code::BackupOverdue, "was restored")
        .run_command(&cluster)
        .goes(&cluster);

    // The gap may be accepted only after its records are supplied and their removals are repeated.
    let gap = READER
        .sees(&cluster, Code::RemovalGap)
        .advises("physical", "--audit and the file");
    let history = gap.document["next"]["command"][3].as_str().unwrap();
    let supply = format!("session answer-holds {history} --audit {trail}");
    assert_eq!(run(&cluster, &supply)["added"], 1);
    READER
        .sees_with(&cluster, Code::RemovalHeld, "account C00001U1")
        .advises("command", "repeat it")
        .run_command(&cluster)
        .goes(&cluster);
    gap.stays();
    READER
        .sees(&cluster, Code::RemovalGap)
        .checks_first("no more records exist")
        .run_command(&cluster)
        .goes(&cluster);
    READER
        .sees(&cluster, Code::ArchivingHeld)
        .checks_first("neither placed a hold")
        .run_command(&cluster)
        .goes(&cluster);
}

#[test]
fn interrupted_recovery_is_reported_until_its_command_is_repeated() {
    let mut cluster = single_centre();
    let mut rows = vec!["participant,id,class,name,email,card,card_password_phc".to_owned()];
    rows.extend((0..FIRM_SIZE).map(|number| format!("C00001,U{number},user,A person,,,")));
    let accounts = save(&cluster, "accounts.csv", rows.join("\n"));
    let firms = save(&cluster, "firms.csv", "participant,name\nC00001,A firm\n");
    cluster.import_with(&["account", "import", &accounts, "--participants", &firms]);
    let backup = back_up(&cluster);
    approve_twice(&cluster, "participant delete C00001 --confirm C00001");

    let recover = format!("backup recover {} --participant C00001", backup.display());
    change(&cluster, &recover);
    let as_bob = with(&words(&recover), &["--reason", "test", "--as", "bob"]);
    let command = cluster.begin(&as_bob);
    let running = READER.sees(&cluster, Code::RecoveryUnfinished);
    cluster.kill(&[EAST]);
    drop(command);
    running.stays();
    cluster.spawn(&[EAST]);
    assert!(cluster.ready());

    let unfinished = READER
        .sees(&cluster, Code::RecoveryUnfinished)
        .advises("physical", "repeat tidemark backup recover");
    change(&cluster, &recover);
    unfinished.goes(&cluster);
}
