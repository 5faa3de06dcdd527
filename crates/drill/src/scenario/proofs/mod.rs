//! The proofs of a drill: checks of the invariants against digests, evidence and audit records.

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
use branch_tokens::LiveTokens;
use evidence::{Proof, Verdict, statements as claims};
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
    proofs: Vec<Proof>,
    /// The result of the `branch-tokens-live` step, if there was one.
    live_tokens: Option<LiveTokens>,
}

impl<'a> Prover<'a> {
    pub(super) fn new(context: &'a DrillContext) -> Self {
        Self {
            context,
            proofs: Vec::new(),
            live_tokens: None,
        }
    }

    /// Adds I3, which needs the whole drill, and returns all proofs.
    pub(super) fn finish(mut self, journal: &Journal) -> Vec<Proof> {
        let claim = "every person who set up 2FA in session 1 logged in with it after the rollover";
        let carried = &journal.carried;
        let holds = !carried.is_empty() && carried.iter().all(|row| row.found_after);
        self.proofs.push(Proof::from_check("I3", claim, holds));
        self.proofs
    }

    /// Records an equality proof, and returns it as a step's result.
    fn record(&mut self, proof: Proof) -> StepResult {
        let result = match proof.equal.values().next() {
            Some(value) if proof.result == Verdict::Pass => Ok(StepOutput::new(format!(
                "all {} values are {value}",
                proof.equal.len()
            ))),
            Some(_) | None => {
                let values = proof.equal.iter();
                let values: Vec<_> = values
                    .map(|(from, value)| format!("{from} = {value}"))
                    .collect();
                let text = format!("could not prove that {}: {}", proof.what, values.join(", "));
                Err(Failure::mismatch(text).into())
            }
        };
        self.proofs.push(proof);
        result
    }

    /// I1. A branch's name contains the digest that the node verified before starting it.
    pub(super) async fn branch_is_boundary(
        &mut self,
        args: &SessionArgs,
        journal: &Journal,
    ) -> StepResult {
        let boundary = journal.boundary.as_ref();
        let boundary =
            boundary.ok_or_else(|| Failure::pre_check("no earlier step opened the session"))?;
        let row = records::boundary(boundary);
        let (session, centre) = (
            args.session.as_str(),
            self.context.centre_of(&args.session)?,
        );
        let mut equal = BTreeMap::from([("boundary".to_owned(), row.digest)]);
        for endpoint in self.context.connections.operator(None)? {
            let node = endpoint.node;
            let main = main_digests(endpoint, boundary.log_id).await?.digests;
            equal.insert(
                format!("node {node} main line at {}", row.log_id),
                main.unwrap_or_default().full,
            );
            if endpoint.centre == centre.as_str() {
                let deadline = Instant::now() + CATCH_UP_TIMEOUT;
                let genesis = poll_genesis(endpoint, session, true, deadline).await?;
                let genesis = genesis.unwrap_or_else(|| "no branch".to_owned());
                equal.insert(format!("node {node} branch at start"), genesis);
            }
        }
        let proof = claims::branch_starts_at_boundary(equal);
        // A wrong branch may never be confirmed, and the failed proof must reach the report.
        if proof.result == Verdict::Pass {
            self.wait_until_confirmed(session).await?;
        }
        self.record(proof)
    }

    /// Waits until the main line has confirmed the branch. A simulated clock could outrun that.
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
        let endpoints = self.context.connections.operator(None)?;
        let first = endpoints
            .first()
            .ok_or_else(|| Failure::pre_check("the profile has no nodes"))?;
        let last = main_digests(first, None).await?.log_id;
        let entry = last.as_ref().map(wire::log_id).unwrap_or_default();
        let (mut account, mut full) = (BTreeMap::new(), BTreeMap::new());
        for endpoint in endpoints {
            let digests = main_digests(endpoint, last)
                .await?
                .digests
                .unwrap_or_default();
            let source = format!("node {} at {entry}", endpoint.node);
            account.insert(source.clone(), digests.account);
            full.insert(source, digests.full);
        }
        // Record both, even if the first fails.
        let [full, account] = claims::nodes_agree(full, account);
        let full = self.record(full);
        full.and(self.record(account))
    }

    /// I4, with the log of one node from each centre.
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
                let digests = main_digests(endpoint, Some(last)).await?.digests;
                equal.insert(
                    format!("node {} at {entry}", endpoint.node),
                    digests.unwrap_or_default().account,
                );
            }
        }
        let replay = "the exported log in a separate process";
        self.record(claims::replay_agrees(replay, equal))
    }

    /// I5.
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
        self.record(Proof::from_values("I5", claim, equal))
    }

    /// R51.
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
                "{account} by {method} in {session}: the drill counted {logins} logins, the server {recorded}"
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
        self.proofs.push(Proof::from_check("R51", claim, holds));
        if holds {
            Ok(StepOutput::new(format!(
                "{} matrix rows match",
                journal.logins.len()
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

    /// I6, and that every node has deleted the branch.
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
            let genesis = poll_genesis(endpoint, args.session.as_str(), false, deadline).await?;
            holders.extend(genesis.map(|_| endpoint.node.to_string()));
        }
        let trial = branch_tokens::try_all(self.context, tokens, self.live_tokens.as_ref()).await?;
        let mut problems = trial.problems;
        let claim = "no node holds the branch after the rollover";
        self.proofs.extend([
            Proof::from_check("branch gone", claim, holders.is_empty()),
            Proof::from_check("I6", &trial.claim, problems.is_empty()),
        ]);
        if self.live_tokens.is_none() {
            journal.anomalies.push(
                "I6 may have tried expired tokens only: close the session early, and add a \
                 branch-tokens-live step before the close"
                    .to_owned(),
            );
        }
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

/// Reads a node's digests of the main line, at this entry or its latest one.
async fn main_digests(
    endpoint: &Endpoint,
    log_id: Option<LogId>,
) -> Result<GetDigestsResponse, StepError> {
    let message = GetDigestsRequest {
        line: "main".to_owned(),
        log_id,
        wait: true,
    };
    let node = pool(slice::from_ref(endpoint));
    Ok(node
        .send(message, rpc!(ClusterServiceClient::get_digests))
        .await?)
}

/// Polls a node until it has the session's branch (or, without `present`, no longer has it), or
/// until the deadline. Returns the branch's genesis digest as last seen.
async fn poll_genesis(
    endpoint: &Endpoint,
    session: &str,
    present: bool,
    deadline: Instant,
) -> Result<Option<String>, StepError> {
    let node = pool(slice::from_ref(endpoint));
    loop {
        let status = node
            .send(GetStatusRequest {}, rpc!(ClusterServiceClient::get_status))
            .await?;
        let mut lines = status.lines.iter().filter_map(|line| line.line.as_ref());
        let genesis = lines.find_map(|line| words::genesis(line, session));
        if genesis.is_some() == present || Instant::now() >= deadline {
            return Ok(genesis.map(str::to_owned));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
