//! Collects the nodes' proofs during a session at the secondary, and publishes the signed evidence.
//!
//! A proof that cannot be collected does not stop the demo. It becomes a failed step of the report.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use domain::drill::DrillKind;
use tokio::sync::watch;

use super::cluster::SECONDARY;
use crate::args::Connection;
use crate::commands::setup::init;
use crate::exit::Failure;
use crate::profile::Profile;
use drill::report::{Subject, publish};
use drill::statements::{Attested, Attestors};
use evidence::rows::Change;
use evidence::run::{RunRecord, RunStep};
use evidence::{Proof, Verdict};

const TIMEOUT: Duration = Duration::from_secs(30);

/// The summary of a verified bundle for the demo page.
#[derive(Clone)]
pub(super) struct SignedReport {
    /// Holds the bundle and `report.html`.
    pub(super) folder: PathBuf,
    pub(super) result: Verdict,
    pub(super) discarded: Vec<Change>,
    pub(super) key: String,
    pub(super) cluster: String,
}

/// The report of the latest rollover, or why it could not be made.
pub(super) type LatestReport = Option<Result<SignedReport, Failure>>;

/// Keeps the run record of the current session at the secondary.
pub(super) struct Recorder {
    connection: Connection,
    folder: PathBuf,
    record: RunRecord,
    latest: watch::Sender<LatestReport>,
}

impl Recorder {
    /// Each session's evidence goes into a subfolder of `folder`.
    pub(super) fn new(profile: &Profile, folder: PathBuf) -> Self {
        Self {
            connection: Connection {
                profile: profile.source().to_owned(),
                operator: None,
                node: None,
                timeout: TIMEOUT,
            },
            folder,
            record: RunRecord::default(),
            latest: watch::Sender::new(None),
        }
    }

    pub(super) fn subscribe(&self) -> watch::Receiver<LatestReport> {
        self.latest.subscribe()
    }

    /// Starts a new record, and withdraws the previous session's report.
    pub(super) fn begin(&mut self) -> Result<(), Failure> {
        self.latest.send_replace(None);
        self.record = RunRecord {
            kind: DrillKind::Planned.name().to_owned(),
            started: init::now()?,
            ..RunRecord::default()
        };
        Ok(())
    }

    pub(super) async fn after_opening(&mut self, session: &str) {
        let title = "Prove that the branch starts at the boundary";
        let check = async |nodes: Attestors| nodes.boundary(SECONDARY).await;
        self.prove(session, title, check).await;
    }

    /// Must run before the rollover, while the nodes still have the branch's last state.
    pub(super) async fn after_closing(&mut self, session: &str) {
        let title = "Prove that the discard list is exact";
        let check = async |nodes: Attestors| nodes.discards(SECONDARY).await;
        self.prove(session, title, check).await;
    }

    pub(super) async fn after_rollover(&mut self, session: &str) {
        let title = "Prove that every initiation is carried forward";
        let check = async |nodes: Attestors| nodes.initiations().await;
        self.prove(session, title, check).await;
        let title = "Prove that the nodes agree with each other and with a replay";
        let check = async |nodes: Attestors| nodes.agreement().await;
        self.prove(session, title, check).await;
        let report = Box::pin(self.publish(session)).await;
        self.latest.send_replace(Some(report));
    }

    /// Runs a check as a step, unless an earlier attempt at the same stage did.
    async fn prove(
        &mut self,
        session: &str,
        title: &str,
        check: impl AsyncFnOnce(Attestors) -> Result<Attested, Failure>,
    ) {
        if self.record.steps.iter().any(|step| step.title == title) {
            return;
        }
        let (at, began) = (init::now().unwrap_or_default(), Instant::now());
        let attested = match Attestors::new(&self.connection, session, TIMEOUT) {
            Ok(nodes) => Box::pin(check(nodes)).await,
            Err(failure) => Err(failure),
        };
        let (holds, detail) = match attested {
            Ok(Attested { statements, proofs }) => {
                self.record.statements.extend(statements);
                let verdict = |proof: &Proof| format!("{} {}", proof.id, proof.result.word());
                let verdicts: Vec<_> = proofs.iter().map(verdict).collect();
                (proofs.iter().all(Proof::holds), verdicts.join("; "))
            }
            Err(failure) => (false, failure.what),
        };
        self.record.steps.push(RunStep {
            title: title.to_owned(),
            at,
            took_ms: u64::try_from(began.elapsed().as_millis()).unwrap_or(u64::MAX),
            result: Verdict::of(holds),
            detail,
        });
    }

    async fn publish(&mut self, session: &str) -> Result<SignedReport, Failure> {
        self.record.finished = init::now()?;
        let (subject, folder) = (
            Subject::Session(session.to_owned()),
            self.folder.join(session),
        );
        let assessment =
            Box::pin(publish(&self.connection, &subject, &self.record, &folder)).await?;
        Ok(SignedReport {
            folder,
            result: assessment.result,
            discarded: assessment.contents.discarded,
            key: assessment.key,
            cluster: assessment.cluster,
        })
    }
}
