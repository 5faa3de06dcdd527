//! A restored cluster lists the old one's witness and jobs until each is back.

use crate::failover::backup::{restore_record, take_backup};
use crate::failover::witness::{change, settings};
use crate::operators::approval::{granted, registered, script_actor, script_holder, scripted};
use crate::operators::standing_grant::standing;
use crate::world::*;
use domain::access::script::ScriptOperation::{Archive, Backup};
use domain::apply::rules::V6;
use domain::audit::{Facts, Kind};
use domain::topology::backup::{self, BackupId};
use domain::topology::cluster::{self, Founding};
use domain::topology::shape::{self, Missing};
use domain::topology::witness::{Appointment, Change, WitnessMode};
use domain::{Command, Rejection, State};

/// A cluster with an automatic witness, and a script that takes backups and archives.
fn production() -> World {
    let mut world = scripted();
    change(&mut world, &set(WitnessMode::Automatic));
    for operation in [Backup, Archive] {
        let terms = standing(&world, &[operation]);
        granted(&mut world, &terms);
    }
    world
}

fn set(mode: WitnessMode) -> Change {
    Change::Set(settings(1, mode))
}

/// Takes a backup, and returns the bootstrap record of its restore, with this witness.
fn record(old: &mut World, witness: Option<WitnessMode>) -> Founding {
    let backup = take_backup(old);
    let appointment = |mode| Appointment {
        settings: settings(2, mode),
        by: Default::default(),
    };
    Founding {
        operators: founding().operators,
        witness: witness.map(appointment).map(Box::new),
        ..restore_record(&backup, &old.state)
    }
}

fn restore(old: &mut World, witness: Option<WitnessMode>) -> World {
    let record = Box::new(record(old, witness));
    let mut new = World::empty();
    (new.state, new.now) = (backup::base(&old.state), old.now);
    new.checked_from = u32::MAX;
    new.done(&node(), Command::Cluster(cluster::Command::Found(record)));
    new
}

#[test]
fn each_part_is_missing_until_it_is_back() {
    let mut old = production();
    assert_eq!(shape::missing(&old.state), []);
    assert_eq!(shape::restored_backup_time(&old.state), None);
    let mut new = restore(&mut old, None);
    assert_eq!(shape::restored_backup_time(&new.state), Some(old.now));
    let jobs = [Missing::BackupJob, Missing::ArchiveJob];
    let no_witness = Missing::Witness(WitnessMode::Automatic);
    let all = [no_witness, Missing::FirstBackup, jobs[0], jobs[1]];
    assert_eq!(shape::missing(&new.state), all);
    let reloaded = State::from_rows(new.state.rows()).unwrap();
    assert_eq!(shape::missing(&reloaded), all);

    change(&mut new, &set(WitnessMode::Manual));
    let weaker = Missing::WitnessMode(WitnessMode::Automatic);
    assert_eq!(shape::missing(&new.state)[0], weaker);
    change(&mut new, &set(WitnessMode::Automatic));
    take_backup(&mut new);
    assert_eq!(shape::missing(&new.state), jobs);

    registered(&mut new, script_holder(), 51, &[]);
    for operation in [Backup, Archive] {
        let terms = standing(&new, &[operation]);
        granted(&mut new, &terms);
    }
    // A grant does not show that the job runs.
    assert_eq!(shape::missing(&new.state), [Missing::BackupJob]);
    let take = cluster::Command::BackUp {
        id: BackupId([7; 16]),
        reason: "hourly".into(),
    };
    new.done(&script_actor(), Command::Cluster(take));
    assert_eq!(shape::missing(&new.state), []);

    // A later decision is not the restore's effect.
    change(&mut new, &Change::Remove(None));
    assert_eq!(shape::missing(&new.state), []);
}

#[test]
fn restore_can_start_with_a_witness_and_records_it() {
    let new = restore(&mut production(), Some(WitnessMode::Automatic));
    let wanted = settings(2, WitnessMode::Automatic);
    assert_eq!(new.state.witness().unwrap().settings(), &wanted);
    assert_eq!(shape::missing(&new.state)[0], Missing::FirstBackup);
    assert_eq!(new.rows[0].kind, Kind::Restored);
    let Some(Facts::RestoredWitness {
        settings,
        disruption,
    }) = new.rows[0].facts.as_deref()
    else {
        panic!("{:?}", new.rows[0]);
    };
    assert_eq!(*settings, wanted);
    assert!(disruption.is_some(), "a restore ends all tokens");
}

#[test]
fn restore_under_rules_version_6_cannot_start_with_a_witness() {
    let mut record = record(&mut production(), Some(WitnessMode::Manual));
    assert!(record.problems().is_empty());
    record.rules_version = Some(V6);
    let problem = "add the witness once this cluster is running";
    assert_eq!(record.problems(), [problem]);
}

#[test]
fn second_restore_still_lacks_the_parts_that_the_first_lacked() {
    let mut first = restore(&mut production(), None);
    let lacking = shape::missing(&first.state);
    assert_eq!(shape::missing(&restore(&mut first, None).state), lacking);
}

#[test]
fn two_operators_can_do_without_the_old_witness() {
    let mut new = restore(&mut production(), None);
    change(&mut new, &Change::Remove(None));
    assert_eq!(shape::missing(&new.state)[0], Missing::FirstBackup);
    let again = domain::topology::witness::check_change(&new.state, &Change::Remove(None));
    assert_eq!(again, Err(Rejection::AlreadySo));
}
