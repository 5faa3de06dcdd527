//! The proof steps of a drill file.
//!
//! They use the same signed statements as a live drill. The runner adds the checks that need its
//! people and their tokens, and a replay outside the nodes.

mod branch_tokens;
mod introspect;
mod replay;
mod rpc_catalog;

use std::collections::{BTreeMap, BTreeSet};
use std::slice;
use std::time::{Duration, Instant};

use client::{Endpoint, rpc};
use proto::line::v1::LogId;
use proto::operator::v1::cluster_service_client::ClusterServiceClient;
use proto::operator::v1::{GetDigestsRequest, GetDigestsResponse, GetStatusRequest, PlanStage};

use super::connections::pool;
use super::context::DrillContext;
use super::file::action::SessionArgs;
use super::journal::{Journal, LoginKey};
use super::people::HeldTokens;
use super::records;
use super::step::{POLL_INTERVAL, StepError, StepOutput, StepResult};
use super::words;
use crate::statements::{Attested, Attestors};
use branch_tokens::LiveTokens;
use evidence::{Proof, Verdict, counted, run::RunRecord};
pub(super) use introspect::introspect;
pub use replay::Replayed;
use toolkit::exit::Failure;
use toolkit::poll::Poller;
use toolkit::render::wire;

/// How long a node may take to restart or to catch up.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(10);

/// Runs the proof steps and collects their results.
pub(super) struct Prover<'a> {
    context: &'a DrillContext,
    attestors: Attestors,
    /// One result per proof step, for the summary.
    proofs: Vec<Proof>,
    /// The runner's own checks, for the bundle.
    observed: Vec<Proof>,
    boundary: Option<Attested>,
    discards: Option<Attested>,
    /// The result of the `branch-tokens-live` step, if there was one.
    live_tokens: Option<LiveTokens>,
}

impl<'a> Prover<'a> {
    pub(super) fn new(context: &'a DrillContext) -> Result<Self, Failure> {
        let (connection, session) = (context.connection(), context.drill.second_session.as_str());
        Ok(Self {
            context,
            attestors: Attestors::new(&connection, session, connection.timeout)?,
            proofs: Vec::new(),
            observed: Vec::new(),
            boundary: None,
            discards: None,
            live_tokens: None,
        })
    }

    /// Adds I3, which needs the whole drill. Returns the summary's proofs and, after a rollover,
    /// the proofs and statements for the bundle.
    pub(super) async fn finish(
        mut self,
        journal: &Journal,
    ) -> (Vec<Proof>, Option<Result<RunRecord, Failure>>) {
        let claim = "every person who set up 2FA in session 1 logged in with it after the rollover";
        let carried = &journal.carried;
        let holds = !carried.is_empty() && carried.iter().all(|row| row.found_after);
        self.observe(Proof::from_check("I3", claim, holds), None);
        let record = match journal.rolled_over {
            true => Some(Box::pin(self.run_record()).await),
            false => None,
        };
        (self.proofs, record)
    }

    /// Requests the signed statements that no step collected. Digests are always requested again,
    /// because the bundle needs them from after the rollover.
    async fn run_record(&mut self) -> Result<RunRecord, Failure> {
        let centre = self.context.centre_of(&self.context.drill.second_session)?;
        let boundary = match self.boundary.take() {
            Some(boundary) => boundary,
            None => self.attestors.boundary(centre.as_str()).await?,
        };
        self.attest_discards().await?;
        let initiations = self.attestors.initiations().await?;
        let all = [boundary, initiations, self.attestors.agreement().await?];
        let all = all.into_iter().chain(self.discards.take());
        Ok(RunRecord {
            statements: all.flat_map(|attested| attested.statements).collect(),
            proofs: std::mem::take(&mut self.observed),
            ..RunRecord::default()
        })
    }

    /// Has a node check the discard list, once. Called after the close too, because only the
    /// branch's states show a change that the audit trail lacks.
    pub(super) async fn attest_discards(&mut self) -> Result<(), Failure> {
        if self.discards.is_none() {
            let centre = self.context.centre_of(&self.context.drill.second_session)?;
            self.discards = Some(self.attestors.discards(centre.as_str()).await?);
        }
        Ok(())
    }

    /// Records the runner's own check of an invariant. If it passes but the nodes' signed proof
    /// fails, the summary shows the signed proof.
    fn observe(&mut self, own: Proof, signed: Option<Proof>) {
        let id = format!("{}, observed", own.id);
        self.observed.push(Proof { id, ..own.clone() });
        let failed = signed.filter(|signed| signed.result == Verdict::Fail);
        let failed = failed.filter(|_| own.result == Verdict::Pass);
        self.proofs.push(failed.unwrap_or(own));
    }

    /// Converts the last `count` equality proofs to a step's result.
    fn result(&self, count: usize) -> StepResult {
        let mut text = String::new();
        for proof in self
            .proofs
            .iter()
            .skip(self.proofs.len().saturating_sub(count))
        {
            let value = proof.equal.values().next();
            let Some(value) = value.filter(|_| proof.result == Verdict::Pass) else {
                let values = proof.equal.iter();
                let values: Vec<_> = values
                    .map(|(from, value)| format!("{from} = {value}"))
                    .collect();
                let text = format!("could not prove that {}: {}", proof.what, values.join(", "));
                return Err(Failure::mismatch(text).into());
            };
            text = format!("all {} values are {value}", proof.equal.len());
        }
        Ok(StepOutput::new(text))
    }

    /// Proves that the branch starts at the boundary (I1).
    pub(super) async fn branch_is_boundary(
        &mut self,
        args: &SessionArgs,
        journal: &Journal,
    ) -> StepResult {
        if journal.boundary.is_none() {
            return Err(Failure::pre_check("no earlier step opened the session").into());
        }
        let centre = self.context.centre_of(&args.session)?;
        let attested = self.attestors.boundary(centre.as_str()).await?;
        let proofs = attested.proofs.clone();
        self.boundary = Some(attested);
        // A wrong branch may never be confirmed, and the failed proof must reach the report.
        if proofs.iter().all(|proof| proof.result == Verdict::Pass) {
            self.wait_until_confirmed(args.session.as_str()).await?;
        }
        self.proofs.extend(proofs);
        self.result(1)
    }

    /// Waits until the main line has confirmed the branch. Otherwise the next step could advance
    /// the simulated clock before that.
    async fn wait_until_confirmed(&self, session: &str) -> Result<(), StepError> {
        let nodes = self.context.operator()?;
        let mut poller = Poller::new(CATCH_UP_TIMEOUT, POLL_INTERVAL);
        while poller.tick().await {
            let entries = records::sessions(&nodes).await?;
            let mut sessions = entries.iter().filter_map(|entry| entry.session.as_ref());
            if sessions.any(|found| found.session == session && found.stage() != PlanStage::Opening)
            {
                return Ok(());
            }
        }
        Err(Failure::pre_check("the branch was not confirmed in time").into())
    }

    pub(super) async fn nodes_agree(&mut self) -> StepResult {
        let proofs = self.attestors.agreement().await?.proofs.into_iter();
        self.proofs.extend(proofs.filter(|proof| proof.id != "I4"));
        self.result(2)
    }

    /// Proves that a replay gives the nodes' account digest (I4). The runner also replays one
    /// exported log of each centre, outside the nodes.
    pub(super) async fn replay_agrees(&mut self) -> StepResult {
        let endpoints = self.context.connections.operator(None)?;
        let (mut equal, mut centres) = (BTreeMap::new(), BTreeSet::new());
        for source in endpoints.iter().filter(|at| centres.insert(&at.centre)) {
            let replayed = replay::replay_log(source, &self.context.setting.replayer).await?;
            let last = LogId {
                term: replayed.term,
                node: replayed.node,
                index: replayed.index,
            };
            let entry = wire::log_id(&last);
            let name = format!("replay of {}'s log up to {entry}", source.centre);
            equal.insert(name, replayed.account);
            for endpoint in endpoints {
                let digests = main_digests(endpoint, last).await?.digests;
                equal.insert(
                    format!("node {} at {entry}", endpoint.node),
                    digests.unwrap_or_default().account,
                );
            }
        }
        let claim =
            "replaying the exported log in a separate process gives every node's account digest";
        let mut signed = self.attestors.agreement().await?.proofs.into_iter();
        let signed = signed.find(|proof| proof.id == "I4");
        self.observe(Proof::from_values("I4", claim, equal), signed);
        self.result(1)
    }

    /// Proves that the discard list has exactly the drill's changes on the branch (I5).
    pub(super) async fn forgotten_is_done(
        &mut self,
        args: &SessionArgs,
        journal: &Journal,
    ) -> StepResult {
        let nodes = self.context.operator()?;
        let evidence = records::session_evidence(&nodes, args.session.as_str()).await?;
        let listed = evidence.forgotten.iter();
        let listed = listed.map(|change| (change.kind.as_str(), wire::last(&change.account)));
        let made = journal.branch_changes.iter();
        let made = made.map(|(kind, account)| (*kind, account.as_str()));
        let equal = BTreeMap::from([
            ("changes made by the drill".to_owned(), change_list(made)),
            ("evidence".to_owned(), change_list(listed)),
        ]);
        let claim =
            "the rollover discarded exactly the changes made in session 2, and at least one";
        self.attest_discards().await?;
        let signed = self.discards.as_ref();
        let signed = signed.and_then(|attested| attested.proofs.first().cloned());
        self.observe(Proof::from_values("I5", claim, equal), signed);
        self.result(1)
    }

    /// Proves that the completion matrix has every login of the drill (R51).
    pub(super) async fn matrix_agrees(&mut self, journal: &mut Journal) -> StepResult {
        let cells = records::matrix(&self.context.operator()?).await?;
        let mut missing = Vec::new();
        for (key, &logins) in &journal.logins {
            let LoginKey {
                session,
                account,
                method,
            } = key;
            let cell = cells.iter().find(|cell| {
                cell.session == *session && cell.account == *account && cell.method == *method
            });
            let recorded = cell.map_or(0, |cell| cell.passed);
            let text = format!(
                "{account} by {method} in {session}: the drill counted {}, the server {recorded}",
                counted(logins, "login")
            );
            if recorded < logins || cell.is_none_or(|cell| !cell.completed) {
                missing.push(text);
            } else if recorded > logins {
                // A response was lost, so the person logged in again.
                journal.anomalies.push(text);
            }
        }
        let claim = "the audit records show every login of the test as completed";
        let holds = missing.is_empty() && !journal.logins.is_empty();
        self.observe(Proof::from_check("R51", claim, holds), None);
        if holds {
            Ok(StepOutput::new(format!(
                "{} matched",
                counted(journal.logins.len(), "matrix row")
            )))
        } else {
            Err(Failure::mismatch(missing.join("; ")).into())
        }
    }

    pub(super) async fn branch_tokens_live(&mut self, tokens: &HeldTokens<'_>) -> StepResult {
        // If this step fails, I6 must fail too, and not fall back to expired tokens.
        self.live_tokens = Some(LiveTokens::default());
        let live = LiveTokens::query(self.context, tokens).await?;
        let output = StepOutput::new(live.summary()?);
        self.live_tokens = Some(live);
        Ok(output)
    }

    /// Proves that every node has deleted the branch, and accepts none of its tokens (I6).
    pub(super) async fn branch_secrets_dead(
        &mut self,
        args: &SessionArgs,
        tokens: &HeldTokens<'_>,
        journal: &mut Journal,
    ) -> StepResult {
        // Nodes delete the branch shortly after the rollover.
        let deadline = Instant::now() + CATCH_UP_TIMEOUT;
        let mut holders = Vec::new();
        for endpoint in self.context.connections.operator(None)? {
            if !wait_for_removal(endpoint, args.session.as_str(), deadline).await? {
                holders.push(endpoint.node.to_string());
            }
        }
        let trial = branch_tokens::try_all(self.context, tokens, self.live_tokens.as_ref()).await?;
        let mut problems = trial.problems;
        let claim = "no node holds the branch after the rollover";
        self.observe(
            Proof::from_check("branch gone", claim, holders.is_empty()),
            None,
        );
        let mut proof = Proof::from_check("I6", &trial.claim, problems.is_empty());
        if self.live_tokens.is_none() {
            proof = proof.not_tested("no token is known to have been live");
            journal.anomalies.push(
                "I6 may have tried expired tokens only: close the session early, and add a \
                 branch-tokens-live step before the close"
                    .to_owned(),
            );
        }
        self.observe(proof, None);
        if !holders.is_empty() {
            problems.push(format!("nodes {} hold the branch", holders.join(", ")));
        }
        if problems.is_empty() {
            Ok(StepOutput::new(trial.claim))
        } else {
            Err(Failure::mismatch(problems.join("; ")).into())
        }
    }
}

/// Formats (kind, account) pairs in a canonical order and spelling.
fn change_list<'c>(changes: impl Iterator<Item = (&'c str, &'c str)>) -> String {
    let texts = changes.map(|(kind, account)| format!("{} {account}", words::plain(kind)));
    let mut texts: Vec<String> = texts.collect();
    texts.sort();
    texts.join(", ")
}

/// Reads a node's digests of the main line, at this entry.
async fn main_digests(endpoint: &Endpoint, log_id: LogId) -> Result<GetDigestsResponse, StepError> {
    let message = GetDigestsRequest {
        line: "main".to_owned(),
        log_id: Some(log_id),
        wait: true,
    };
    let node = pool(slice::from_ref(endpoint));
    Ok(node
        .send(message, rpc!(ClusterServiceClient::get_digests))
        .await?)
}

/// Polls a node until it has deleted the session's branch. Returns false if the node still has it
/// at the deadline.
async fn wait_for_removal(
    endpoint: &Endpoint,
    session: &str,
    deadline: Instant,
) -> Result<bool, StepError> {
    let node = pool(slice::from_ref(endpoint));
    loop {
        let status = node
            .send(
                GetStatusRequest::default(),
                rpc!(ClusterServiceClient::get_status),
            )
            .await?;
        let mut lines = status.lines.iter().filter_map(|line| line.line.as_ref());
        let is_removed = lines.all(|line| words::genesis(line, session).is_none());
        if is_removed || Instant::now() >= deadline {
            return Ok(is_removed);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
