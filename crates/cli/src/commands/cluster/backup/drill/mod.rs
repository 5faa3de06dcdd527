//! `drill start --kind restore`: restores the newest backup into a temporary cluster, and checks it.

mod copy;

use std::path::Path;

use domain::access::canary;
use domain::auth::login::barrier::{self, Barrier};
use domain::directory::account::{Account, Class};
use domain::drill::restore::RestoreCheck;
use domain::removal::{AccessTarget, hold};
use domain::{ParticipantId, State};
use drill::live::Start;
use drill::live::restore::{
    AUDIT_STAGE, RestoreRun, START_STAGE, VERIFY_STAGE, WRITE_STAGE, write_junit_without_run,
};
use evidence::restore::RestoreClaim;
use evidence::run::RestoredPeople;
use evidence::{Verdict, counted};

use self::copy::{CopyNodes, DrillCopy};
use super::file;
use super::restore::PlannedRestore;
use crate::commands::cluster::key::args::UnwrapWith;
use crate::commands::cluster::key::file::{KeyFile, parse_source};
use crate::commands::interrupt::Interrupts;
use crate::exit::Failure;
use crate::profile::Profile;
use crate::render::{Output, local_time};

/// A written copy, and the facts against which it is checked once it runs.
struct RestoredCopy {
    copy: DrillCopy,
    check: RestoreCheck,
    account_digest: String,
}

pub(crate) async fn run(flags: &Start, output: Output) -> Result<(), Failure> {
    let mut interrupts = Interrupts::catch()?;
    let prepared = async {
        refuse_recovery_key(flags)?;
        Box::pin(RestoreRun::prepare(flags, output)).await
    };
    let mut run = prepared
        .await
        .map_err(|it| write_junit_without_run(flags, it))?;
    // The nodes outlive the stages, so that they are stopped in order however those end.
    let mut nodes = CopyNodes::default();
    let result = tokio::select! {
        biased;
        () = interrupts.recv() => Err(Failure::internal("the runner was interrupted")),
        result = Box::pin(stages(flags, &mut run, &mut nodes)) => result,
    };
    if let Err(failure) = result {
        run.fail(failure);
    }
    run.begin("Erase the copy").await;
    Box::pin(nodes.stop()).await;
    run.erase_copy();
    Box::pin(run.finish()).await
}

/// A recovery key opens every copy of the key file, so it must never be on a machine with a timer.
fn refuse_recovery_key(flags: &Start) -> Result<(), Failure> {
    let source = flags
        .restore
        .unwrap_with
        .as_deref()
        .filter(|it| !it.is_empty());
    let source = source.map(|text| parse_source("--unwrap-with", text));
    if source.transpose()?.is_some_and(|it| it.is_recovery_key()) {
        return Err(Failure::usage("a restore drill never uses a recovery key")
            .next("keep that key offline, and pass this centre's pkcs11: URI or hook:PROGRAM"));
    }
    Ok(())
}

async fn stages(
    flags: &Start,
    run: &mut RestoreRun<'_>,
    nodes: &mut CopyNodes,
) -> Result<(), Failure> {
    Box::pin(run.prepare_canary()).await?;
    let restored = Box::pin(restore(flags, run)).await?;
    let copy = restored.copy.release_ports();
    run.begin(START_STAGE).await;
    Box::pin(nodes.start(&copy, flags.settle)).await?;
    run.end(
        Verdict::Pass,
        &format!("{} on loopback", counted(nodes.states().len(), "node")),
    );
    let served = async {
        compare(run, nodes, &restored.check, &restored.account_digest, flags).await;
        run.begin("Count the people").await;
        run.set_people(count_people(&*nodes.state()?));
        let canaries = AccessTarget::Participant(ParticipantId::canary());
        if nodes
            .states()
            .iter()
            .any(|it| hold::blocks_all(it, &canaries))
        {
            run.without_canary("canaries were disabled after the backup, so they are on hold");
        }
        run.begin("Admit the runner").await;
        if !canary::is_enabled(&*nodes.state()?) {
            run.note("canaries were disabled in the backup, so they were enabled on the copy");
        }
        let script = Box::pin(copy.admit_script(nodes, flags.settle)).await?;
        run.end(Verdict::Pass, "throwaway operators granted it the canary");
        Box::pin(run.log_in(&script)).await?;
        if flags.check.is_some() {
            run.begin("Open the copy for people").await;
            Box::pin(copy.open_for_people(nodes, flags.settle)).await?;
            let profile = Profile::read(&copy.profile())?;
            run.end(Verdict::Pass, "a business session is open there");
            Box::pin(run.run_check(profile, copy.caller())).await;
        }
        Ok(())
    };
    tokio::select! {
        biased;
        fault = nodes.failed() => Err(fault),
        result = Box::pin(served) => result,
    }
}

/// The stages up to the written copy. They are those of `backup restore`, with its code.
async fn restore(flags: &Start, run: &mut RestoreRun<'_>) -> Result<RestoredCopy, Failure> {
    let sources = &flags.restore;
    let file = Box::pin(run.fetch()).await?;
    run.begin("Open the key file").await;
    let key_path = sources.keys.as_deref().unwrap_or(Path::new(""));
    let unwrap_with = sources.unwrap_with.clone();
    let keys = KeyFile::read(key_path, &UnwrapWith { unwrap_with })?;
    run.end(
        Verdict::Pass,
        &counted(keys.opened.keyring.keys().count(), "key"),
    );

    run.begin(VERIFY_STAGE).await;
    let opened = file::open(&file, &keys)?;
    run.accept_backup(&file, &opened.backup).await?;

    run.begin("Plan the copy").await;
    let copy = DrillCopy::reserve(run.copy_folder().join("cluster"))?;
    let restore_flags = copy.restore_flags(&file, key_path, &sources.audit)?;
    let mut restore =
        PlannedRestore::new(&restore_flags, &keys, &opened, |plan| copy.adjust(plan))?;
    run.end(
        Verdict::Pass,
        &format!("a node for each centre, {}", restore.plan.centres()),
    );

    run.begin(AUDIT_STAGE).await;
    let mut later = restore.read_trails()?;
    let check = RestoreCheck::new(&opened.state, std::mem::take(&mut later.from_trails));
    // Every restore lacks the time after the last signed record, so that is only reported.
    run.set_signed_until(later.covered_until);
    if sources.audit.is_empty() {
        run.prove(
            RestoreClaim::Inputs,
            Verdict::NotTested,
            "the backup is, but no audit file was given",
            &[],
        );
        run.end(Verdict::NotTested, "no --audit was given");
    } else {
        for warning in &later.trail_warnings {
            run.note(warning);
        }
        run.prove(
            RestoreClaim::Inputs,
            Verdict::Pass,
            "only an export has signatures; the notes name any skipped part",
            &[],
        );
        let signed = local_time::format(later.covered_until.max(opened.backup.clock));
        let removals = counted(later.count, "removal");
        run.end(
            Verdict::Pass,
            &format!("{removals} of access; signed up to {signed}"),
        );
    }

    run.begin(WRITE_STAGE).await;
    restore.write(later, |_| ())?;
    let accounts = usize::try_from(opened.backup.accounts).unwrap_or(usize::MAX);
    run.end(Verdict::Pass, &counted(accounts, "account"));
    Ok(RestoredCopy {
        copy,
        check,
        account_digest: opened.backup.digests.account.to_string(),
    })
}

/// Predicts each person's login. The rules exempt canaries from the switches that shut people out.
fn count_people(state: &State) -> RestoredPeople {
    let (mut people, canaries) = (RestoredPeople::default(), ParticipantId::canary());
    let is_person = |it: &&Account| it.class != Class::Machine && it.participant != canaries;
    for account in state.accounts().filter(is_person) {
        let barrier = barrier::for_person(state, account);
        people.total += u64::from(barrier != Some(Barrier::Deleted));
        people.admitted += u64::from(barrier.is_none());
    }
    people
}

/// Checks each node's state, before anything has been changed in the copy.
async fn compare(
    run: &mut RestoreRun<'_>,
    nodes: &CopyNodes,
    check: &RestoreCheck,
    digest: &str,
    flags: &Start,
) {
    run.begin("Compare the accounts").await;
    let states = nodes.states();
    let mut values = vec![("backup".to_owned(), digest.to_owned())];
    for (number, state) in (1..).zip(&states) {
        values.push((
            format!("node {number}"),
            check.account_digest(state).to_string(),
        ));
    }
    let result = Verdict::of(values.iter().all(|(_, value)| value == digest));
    run.prove(RestoreClaim::Digest, result, "account digests", &values);
    run.end(result, &format!("the backup's digest is {digest}"));

    run.begin("Check the holds").await;
    let tallies = states.iter().map(|state| check.holds(state));
    let tally = tallies.max_by_key(|tally| tally.failed).unwrap_or_default();
    let (result, detail) = match (tally.checked, tally.failed) {
        (0, _) if flags.restore.audit.is_empty() => {
            (Verdict::NotTested, "no audit file was given".to_owned())
        }
        (0, _) => (
            Verdict::NotTested,
            "the audit records remove no access that the backup would bring back".to_owned(),
        ),
        (checked, 0) => (Verdict::Pass, format!("removals checked: {checked}")),
        (checked, failed) => {
            let first = tally.problems.join("; ");
            (
                Verdict::Fail,
                format!("{failed} of {checked} removals are not held: {first}"),
            )
        }
    };
    run.prove(RestoreClaim::Holds, result, &detail, &[]);
    run.end(result, &detail);
}
