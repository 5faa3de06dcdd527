//! The runner of a restore drill: its folder, its canary, its record and its result.
//!
//! The caller restores and starts the copy, because only the binary can create a cluster. A restore
//! drill is never resumed. The journal always describes the run as it would stand after a kill, so
//! that the next run can submit it unchanged.

mod finish;
mod store;
mod submit;

use std::ffi::OsString;
use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant, SystemTime};

use domain::UnixMs;
use domain::drill::DrillKind;
use domain::topology::backup::Backup;
use evidence::Verdict;
use evidence::restore::{AGE_STAGE, CHECK_STAGE, RestoreClaim};
use evidence::run::{RestoreRecord, RestoredBackup, RestoredPeople, RunRecord, RunStep, Targets};
use printed_text::duration;
use toolkit::args::Connection;
use toolkit::exit::{Exit, Failure, file_failure};
use toolkit::operator::Operator;
use toolkit::profile::Profile;
use toolkit::render::{Output, local_time};

pub use self::finish::write_junit_without_run;
use self::store::BackupStore;
use super::args::Start;
use super::checks::Checks;
use super::journal::{Folder, Journal};
use super::shadow::new_id;
use crate::canary::{Canary, ReservedCanary};
use crate::millis;

const DEFAULT_HOME: &str = "restore-drills";
/// The start of each run's folder name.
const RUN_PREFIX: &str = "restore-";
/// The folder of the fetched backup and the temporary cluster.
const COPY: &str = "tidemark-copy";
/// PFMI principle 17 asks for service within two hours.
const DEFAULT_RTO: Duration = Duration::from_secs(2 * 3_600);
/// A daily backup passes, even if it comes an hour late.
const DEFAULT_RPO: Duration = Duration::from_secs(25 * 3_600);
const SEE_RUNBOOK: &str = "look this stage up in docs/runbooks/restore-drill.md#what-can-go-wrong";
/// The stage that opens the backup.
pub const VERIFY_STAGE: &str = "Decrypt and verify the backup";
/// The stage that reads the removals after the backup.
pub const AUDIT_STAGE: &str = "Read the audit records";
/// The stage that writes the copy.
pub const WRITE_STAGE: &str = "Restore the backup";
/// The stage that starts the copy's nodes.
pub const START_STAGE: &str = "Start the copy";
/// The stages that run a real restore's code.
const REAL_RESTORE_STAGES: [&str; 4] = [VERIFY_STAGE, AUDIT_STAGE, WRITE_STAGE, START_STAGE];
const LEFT_OUT: [&str; 5] = [
    "New machines, certificates for real callers, DNS and balancers",
    "The operators' part: their keys, their approvals and their answers to held items",
    "The recovery key, and the other centre's key source",
    "The portal, OpenID Connect, mail, the witness and the fence hook",
    "Logins with a passkey, a smartcard or a mailed code",
];

/// One run of `drill start --kind restore`.
pub struct RestoreRun<'a> {
    flags: &'a Start,
    output: Output,
    /// The folder of all runs, whose lock keeps out a second runner.
    home: Folder,
    folder: Folder,
    store: BackupStore,
    record: RunRecord,
    facts: RestoreRecord,
    /// Why production cannot be used, if it could not at the start.
    outage: Option<Failure>,
    /// The reserved canary, or why there is none.
    canary: Result<ReservedCanary, String>,
    checks: Option<Checks>,
    /// The time at the start: production's, or else this machine's.
    clock: (UnixMs, Instant),
    /// The stage that is running, and its start.
    stage: Option<(&'static str, Instant)>,
    fetch_began: Instant,
    /// The error that ended the drill early.
    cause: Option<Failure>,
}

impl<'a> RestoreRun<'a> {
    /// Validates the flags, locks the folder, and clears up after earlier runs.
    ///
    /// # Errors
    /// If the drill cannot begin. Nothing is recorded then.
    pub async fn prepare(flags: &'a Start, output: Output) -> Result<Self, Failure> {
        let store = validate(flags)?;
        let home = Folder::lock(flags.dir.as_deref().unwrap_or(Path::new(DEFAULT_HOME)))?;
        // First of all, because a later error must not leave production's keys lying there.
        let had_copy = erase(&home.path().join(COPY))?;
        let checks = Checks::from_flags(flags)?;
        let profile = Profile::read(&flags.connection.profile)?;
        profile.actor(flags.connection.operator.as_deref())?;
        let cluster = profile.cluster().to_string();
        let production = Operator::connect(&flags.connection).await;
        if production.is_err() {
            // The cluster's zone is unknown until the backup is open.
            local_time::use_utc();
        }
        let is_backup_chosen = store.is_one_file();
        let since_1970 = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
        let now = (production.as_ref()).map_or(UnixMs(millis(since_1970)), |node| node.now());
        let mut run = Self {
            flags,
            output,
            folder: new_folder(home.path(), now)?,
            home,
            store,
            record: RunRecord {
                kind: DrillKind::Restore.name().to_owned(),
                started: now,
                targets: Targets {
                    rto_ms: Some(millis(flags.rto.unwrap_or(DEFAULT_RTO))),
                    rpo_ms: Some(millis(flags.rpo.unwrap_or(DEFAULT_RPO))),
                },
                checks: Vec::from_iter(checks.iter().map(Checks::single_record)),
                ..RunRecord::default()
            },
            facts: RestoreRecord {
                cluster,
                is_backup_chosen,
                backup: None,
                people: None,
                login_after_ms: None,
                signed_until: None,
                left_out: LEFT_OUT.map(str::to_owned).into(),
            },
            outage: production.err(),
            canary: Err(String::new()),
            checks,
            clock: (now, Instant::now()),
            stage: None,
            fetch_began: Instant::now(),
            cause: None,
        };
        if had_copy {
            run.note("erased the copy that an interrupted run had left");
        }
        match &run.outage {
            Some(outage) => run.report(&format!("going on without production: {}", outage.what)),
            None => Box::pin(run.submit_earlier()).await,
        }
        Ok(run)
    }

    async fn submit_earlier(&self) {
        let (connection, cluster) = (&self.flags.connection, &self.facts.cluster);
        submit::submit_earlier(connection, self.home.path(), cluster, self.output).await;
    }

    /// The private folder that [`Self::erase_copy`] deletes.
    #[must_use]
    pub fn copy_folder(&self) -> PathBuf {
        self.home.path().join(COPY)
    }

    fn now(&self) -> UnixMs {
        self.clock.0.plus(millis(self.clock.1.elapsed()))
    }

    fn report(&self, text: &str) {
        let now = local_time::format(self.now());
        self.output.note(&format!("{now}  {text}"));
    }

    /// Reports an unusual event, and keeps it for the evidence.
    pub fn note(&mut self, text: &str) {
        self.report(&format!("note: {text}"));
        self.record.notes.push(text.to_owned());
    }

    /// Adds a claim's result. `values` must all be equal.
    pub fn prove(
        &mut self,
        claim: RestoreClaim,
        result: Verdict,
        detail: &str,
        values: &[(String, String)],
    ) {
        self.record.proofs.push(claim.proof(result, detail, values));
    }

    /// The journal of the run so far.
    fn journal(&self) -> Journal {
        let mut record = self.record.clone();
        record.finished = self.now();
        record.restore = Some(self.facts.clone());
        record
            .steps
            .extend(self.step(Verdict::Fail, "the runner was killed"));
        Journal {
            subject: self.facts.cluster.clone(),
            record,
            ..Journal::default()
        }
    }

    fn step(&self, result: Verdict, detail: &str) -> Option<RunStep> {
        let (title, began) = self.stage?;
        let took_ms = millis(began.elapsed());
        Some(RunStep {
            title: title.to_owned(),
            at: self.now().minus(took_ms),
            took_ms,
            result,
            detail: detail.to_owned(),
        })
    }

    /// Begins a stage. It yields first, so that a signal can end the drill between two stages that block.
    pub async fn begin(&mut self, title: &'static str) {
        self.stage = Some((title, Instant::now()));
        // On a full disk the stage itself fails, and the record is saved once the copy is erased.
        let _saved_at_the_end = self.folder.save(&self.journal());
        tokio::task::yield_now().await;
    }

    /// Ends the running stage.
    pub fn end(&mut self, result: Verdict, detail: &str) {
        if let Some(step) = self.step(result, detail) {
            let (word, took) = (result.word(), duration(step.took_ms));
            self.report(&format!("{word}  {} ({took}): {detail}", step.title));
            self.record.steps.push(step);
        }
        self.stage = None;
    }

    /// Ends the running stage, and with it the drill.
    pub fn fail(&mut self, mut failure: Failure) {
        let is_reading = self.record.proofs.is_empty();
        if is_reading && failure.exit == Exit::Mismatch {
            self.prove(RestoreClaim::Inputs, Verdict::Fail, &failure.what, &[]);
        }
        let (title, _) = *self
            .stage
            .get_or_insert(("Finish the drill", Instant::now()));
        self.end(Verdict::Fail, &failure.what);
        failure.what = format!("the stage \"{title}\" failed: {}", failure.what);
        // The advice of the restore's own code is meant for a real restore.
        if failure.next.is_none() || REAL_RESTORE_STAGES.contains(&title) {
            failure = failure.next(SEE_RUNBOOK);
        }
        self.cause
            .get_or_insert(failure.with_detail("stage", title.into()));
    }

    /// Sets the reserved canary up in production, unless that still has the saved credentials.
    ///
    /// # Errors
    /// With `--require-canary`, if there are no credentials, or production refuses canaries.
    pub async fn prepare_canary(&mut self) -> Result<(), Failure> {
        self.begin("Prepare the canary").await;
        let canary = Canary::open(&self.flags.connection, self.home.path())?;
        let saved = canary.load_reserved(&self.facts.cluster)?;
        let renewed = match self.outage.clone() {
            Some(outage) => Err(outage),
            None => Box::pin(self.renew_canary(&canary, saved.as_ref())).await,
        };
        // Saved credentials carry a drill through production's outage, but not through its refusal.
        let is_refused = |it: &Failure| self.outage.is_none() && it.exit == Exit::PreCheck;
        let (result, detail) = match &renewed {
            Ok(Some(_)) if saved.is_some() => (
                Verdict::Pass,
                "it had been reset, and is set up again".to_owned(),
            ),
            Ok(Some(_)) => (Verdict::Pass, "it is now set up in production".to_owned()),
            Ok(None) => (
                Verdict::Pass,
                "production still has its credentials".to_owned(),
            ),
            Err(failure)
                if self.flags.require_canary && (saved.is_none() || is_refused(failure)) =>
            {
                return Err(failure.clone());
            }
            Err(failure) => (Verdict::NotTested, failure.what.clone()),
        };
        self.end(result, &detail);
        let reserved = renewed.ok().flatten().or(saved);
        self.canary = reserved.ok_or(format!("the canary could not be set up: {detail}"));
        Ok(())
    }

    /// Returns new credentials, or `None` if the saved ones still hold.
    async fn renew_canary(
        &self,
        canary: &Canary,
        saved: Option<&ReservedCanary>,
    ) -> Result<Option<ReservedCanary>, Failure> {
        canary.pre_check().await?;
        if saved.map(|it| it.password_version) == Some(canary.reserved_version().await?) {
            return Ok(None);
        }
        canary.set_up_reserved(&self.facts.cluster).await.map(Some)
    }

    /// Copies the newest backup into the private folder.
    ///
    /// # Errors
    /// If the store has none, or cannot be read.
    pub async fn fetch(&mut self) -> Result<PathBuf, Failure> {
        let title = match self.facts.is_backup_chosen {
            true => "Fetch the chosen backup",
            false => "Fetch the newest backup",
        };
        self.begin(title).await;
        self.fetch_began = Instant::now();
        let folder = self.copy_folder().join("store");
        let created = DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(&folder);
        created.map_err(|error| file_failure("create", &folder, &error))?;
        let file = self
            .store
            .fetch_newest(&self.facts.cluster, &folder)
            .await?;
        let bytes = file.metadata().map_or(0, |found| found.len());
        self.end(
            Verdict::Pass,
            &format!("{}, {bytes} bytes", file_name(&file)),
        );
        Ok(file)
    }

    /// Ends the stage that verified the backup, and checks its age.
    ///
    /// # Errors
    /// If the backup is another cluster's.
    pub async fn accept_backup(&mut self, file: &Path, backup: &Backup) -> Result<(), Failure> {
        if backup.cluster.to_string() != self.facts.cluster {
            let (name, own) = (file_name(file), &self.facts.cluster);
            let what = format!(
                "{name} is a backup of cluster {}, not of {own}",
                backup.cluster
            );
            return Err(Failure::mismatch(what).next("check --store and --profile"));
        }
        self.facts.backup = Some(RestoredBackup {
            name: file_name(file),
            id: backup.id.to_string(),
            at: backup.clock,
            accounts: backup.accounts,
        });
        self.end(
            Verdict::Pass,
            "its digests match, and every secret decrypts",
        );
        self.begin(AGE_STAGE).await;
        let age_ms = self.record.started.since(backup.clock);
        let limit_ms = self.record.targets.rpo_ms.unwrap_or(u64::MAX);
        let detail = format!(
            "it is {} old; the limit is {}",
            duration(age_ms),
            duration(limit_ms)
        );
        self.end(Verdict::of(age_ms <= limit_ms), &detail);
        Ok(())
    }

    /// Notes up to when signed audit records show every removal.
    pub fn set_signed_until(&mut self, until: UnixMs) {
        let backup = self.facts.backup.as_ref();
        self.facts.signed_until = backup.is_some_and(|it| it.at < until).then_some(until);
    }

    /// Ends the stage that counted the copy's people.
    pub fn set_people(&mut self, people: RestoredPeople) {
        self.facts.people = Some(people);
        let detail = format!("{} of {} could log in", people.admitted, people.total);
        self.end(Verdict::Pass, &detail);
    }

    /// Leaves the login untested, for this reason.
    pub fn without_canary(&mut self, why: &str) {
        self.canary = Err(why.to_owned());
    }

    /// Logs the canary in at the copy, which `copy` reaches as a script with a grant for canaries.
    ///
    /// # Errors
    /// If the copy cannot be called.
    pub async fn log_in(&mut self, copy: &Connection) -> Result<(), Failure> {
        self.begin("Log the canary in").await;
        let client = Canary::open(copy, &self.copy_folder())?;
        let version = client.reserved_version().await?;
        let taken = self.facts.backup.as_ref().map(|backup| backup.at);
        let (result, detail) = match &self.canary {
            Err(why) => (Verdict::NotTested, why.as_str()),
            Ok(own) if version != own.password_version && taken < Some(own.set_up_by) => (
                Verdict::NotTested,
                "the backup is older than the canary's set-up",
            ),
            Ok(own) if version > own.password_version => (
                Verdict::NotTested,
                "another runner had reset the canary before the backup",
            ),
            Ok(own) => match Box::pin(client.log_in_reserved(own)).await? {
                true => (
                    Verdict::Pass,
                    "its password and its app's code were accepted",
                ),
                false => (Verdict::Fail, "its credentials were rejected"),
            },
        };
        let detail = detail.to_owned();
        if result == Verdict::Pass {
            self.facts.login_after_ms = Some(millis(self.fetch_began.elapsed()));
        }
        self.prove(RestoreClaim::Login, result, &detail, &[]);
        self.end(result, &detail);
        Ok(())
    }

    /// Runs `--check` as the front end and back end `caller` of the copy.
    pub async fn run_check(&mut self, copy: Profile, caller: &str) {
        self.begin(CHECK_STAGE).await;
        let now = self.now();
        let Some((checks, record)) = self.checks.take().zip(self.record.checks.first_mut()) else {
            return self.end(Verdict::NotTested, "no --check was given");
        };
        record.at = Some(now);
        "the runner ended before it had the result".clone_into(&mut record.detail);
        checks
            .run_on_copy(copy, caller, self.flags.check_timeout, record)
            .await;
        let (result, detail) = (record.result, format!("{}: {}", record.name, record.detail));
        self.end(result, &detail);
    }

    /// Deletes the copy, whose nodes must have stopped, and ends the running stage.
    pub fn erase_copy(&mut self) {
        match erase(&self.copy_folder()) {
            Ok(_) => {
                let detail = "its folder is deleted";
                self.prove(RestoreClaim::Erased, Verdict::Pass, detail, &[]);
                self.end(Verdict::Pass, detail);
            }
            Err(failure) => {
                self.prove(RestoreClaim::Erased, Verdict::Fail, &failure.what, &[]);
                self.fail(failure);
            }
        }
    }
}

/// Refuses the flags of other kinds of drill, and returns the store.
fn validate(flags: &Start) -> Result<BackupStore, Failure> {
    let others = [
        ("SESSION", flags.session.is_some()),
        ("--close-after", flags.close_after.is_some()),
        ("--via", flags.via.is_some()),
        ("--wait-for-off", flags.wait_for_off.is_some()),
        ("--to", flags.to.is_some()),
    ];
    if let Some((flag, _)) = others.iter().find(|(_, is_given)| *is_given) {
        return Err(Failure::usage(format!("a restore drill takes no {flag}")));
    }
    let given =
        |text: &Option<OsString>| text.as_ref().filter(|it| !it.is_empty()).map(PathBuf::from);
    let place = given(&flags.restore.store).ok_or_else(|| {
        Failure::usage("a restore drill needs the backup store")
            .next("pass --store, or set TIDEMARK_BACKUP_TO as for the backup job")
    })?;
    let program = given(&flags.restore.store_program);
    Ok(BackupStore { place, program })
}

/// Creates a run's own folder, even if another run began in the same second.
fn new_folder(home: &Path, now: UnixMs) -> Result<Folder, Failure> {
    let name = new_id(RUN_PREFIX, now);
    let numbered = (2..=u16::MAX).map(|number| format!("{name}.{number}"));
    let mut paths = [name.clone()]
        .into_iter()
        .chain(numbered)
        .map(|it| home.join(it));
    let free = paths.find(|path| !path.exists());
    Folder::lock(
        &free.ok_or_else(|| Failure::pre_check(format!("too many runs are named {name}")))?,
    )
}

/// Deletes a folder. Returns whether it existed.
fn erase(folder: &Path) -> Result<bool, Failure> {
    match fs::remove_dir_all(folder) {
        Ok(()) => Ok(true),
        Err(error) if error.kind() == io::ErrorKind::NotFound && !folder.exists() => Ok(false),
        Err(error) => Err(file_failure("erase", folder, &error)
            .next("delete that folder now: it has a copy of the cluster's keys")),
    }
}

fn file_name(path: &Path) -> String {
    path.file_name()
        .unwrap_or_default()
        .to_string_lossy()
        .into_owned()
}
