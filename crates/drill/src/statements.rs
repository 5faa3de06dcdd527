//! Collects the nodes' signed statements, from which the proofs are derived.
//!
//! Every kind of drill gets its proofs here. A statement that shows a difference is kept like any
//! other; only a call that failed is retried.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use data_encoding::BASE64;
use domain::LogId;
use domain::drill::statement::{Finding, Statement};
use futures::future::join_all;
use proto::operator::v1::{AttestDrillRequest, DrillCheck};

use evidence::Proof;
use evidence::statements::{parse, proofs};
use toolkit::args::Connection;
use toolkit::exit::Failure;
use toolkit::operator::{Operator, read_response};
use toolkit::poll::{Poller, timed_out};
use toolkit::profile::Profile;
use toolkit::render::refusal::malformed;

/// How long a drill waits for the last nodes, once a majority of each centre has responded.
const STRAGGLER_WAIT: Duration = Duration::from_secs(15);
/// How long a node may take for a check that reads no disk. A frozen node never responds.
const QUICK_CHECK: Duration = Duration::from_secs(7);
/// How long a node may take to list a branch's files, because it also waits for its key source.
const UNWRAP_CHECK: Duration = Duration::from_secs(15);
/// The longest pause between two rounds of requests.
const RETRY_PAUSE: Duration = Duration::from_millis(250);

/// A statement with the bytes that the node sent.
struct Signed {
    bytes: Vec<u8>,
    statement: Statement,
}

/// The statements of one check, and the proofs that follow from them.
pub struct Attested {
    /// The signed statements in Base64, for the bundle's run record.
    pub statements: Vec<String>,
    /// The proofs that follow from them.
    pub proofs: Vec<Proof>,
}

impl From<Vec<Signed>> for Attested {
    fn from(signed: Vec<Signed>) -> Self {
        let statements = signed.iter().map(|one| BASE64.encode(&one.bytes)).collect();
        let parsed: Vec<Statement> = signed.into_iter().map(|one| one.statement).collect();
        let proofs = proofs(&parsed);
        Self { statements, proofs }
    }
}

/// Every node of the profile, regardless of `--node`.
pub struct Attestors {
    /// Each node with its centre.
    nodes: Vec<(String, Operator)>,
    session: String,
    settle: Duration,
}

impl Attestors {
    /// Prepares the connections. Each check is retried for up to `settle`.
    pub fn new(connection: &Connection, session: &str, settle: Duration) -> Result<Self, Failure> {
        let connection = Connection {
            node: None,
            timeout: settle.max(UNWRAP_CHECK),
            ..connection.clone()
        };
        let profile = Profile::read(&connection.profile)?;
        let centres = profile.nodes().iter().map(|node| node.centre.to_string());
        Ok(Self {
            nodes: centres
                .zip(Operator::each(&connection, &profile)?)
                .collect(),
            session: session.to_owned(),
            settle,
        })
    }

    /// Proves that the branch starts at the boundary (I1). Waits until the centre runs the branch.
    pub async fn boundary(&self, centre: &str) -> Result<Attested, Failure> {
        let (mut poller, began) = (self.poller(), Instant::now());
        while poller.tick().await {
            let statements = self.request_all(None, DrillCheck::Boundary, None).await;
            // A node that knows only its branch's digest has nothing to compare it with.
            let complete = statements.iter().filter(|signed| {
                matches!(
                    &signed.statement.finding,
                    Finding::Boundary { recorded, main, branch: Some(_), .. }
                        if recorded.is_some() || main.is_some()
                )
            });
            if self.are_enough(centre, complete, began.elapsed()) {
                return Ok(statements.into());
            }
        }
        Err(timed_out(&format!("{centre} to start the branch"), None))
    }

    /// Proves that the centre could serve a real failover. Its nodes must be running the branch.
    pub(crate) async fn readiness(&self, centre: &str) -> Result<Attested, Failure> {
        let (mut poller, began, mut last) = (self.poller(), Instant::now(), None);
        // The check reads every account and contacts the mail relay, so no node runs it twice.
        let mut waiting: Vec<&Operator> = self.nodes_in(Some(centre)).collect();
        let mut statements = Vec::new();
        while poller.tick().await {
            let calls = waiting.iter();
            let calls = calls.map(|node| self.request(node, DrillCheck::Readiness, None));
            let results = join_all(calls).await;
            for (node, result) in std::mem::take(&mut waiting).into_iter().zip(results) {
                match result {
                    Ok(signed) => statements.push(signed),
                    Err(failure) => {
                        waiting.push(node);
                        last = Some(failure);
                    }
                }
            }
            if self.are_enough(centre, statements.iter(), began.elapsed()) {
                return Ok(statements.into());
            }
        }
        Err(timed_out(&format!("{centre} to check its readiness"), last))
    }

    /// Proves that the finished branch's files are gone, and that wrapped key files unwrap. Nodes
    /// delete the files shortly after the rollover, so any that are left count only once the time
    /// is up.
    pub(crate) async fn branch_files(&self) -> Result<Attested, Failure> {
        let (mut poller, began, mut last) = (self.poller(), Instant::now(), None);
        while poller.tick().await {
            let statements = self.request_all(None, DrillCheck::BranchFiles, None).await;
            if self.short_centre(&statements, began.elapsed()).is_some() {
                continue;
            }
            let attested = Attested::from(statements);
            let mut proofs = attested.proofs.iter();
            if proofs.all(|proof| proof.holds() || proof.id == "readiness-unwrap") {
                return Ok(attested);
            }
            last = Some(attested);
        }
        last.ok_or_else(|| timed_out("the nodes to list the branch's files", None))
    }

    /// Proves that the discard list is exact (I5). Before the rollover, the node also compares the
    /// branch's first and last state.
    pub async fn discards(&self, centre: &str) -> Result<Attested, Failure> {
        self.retry_any(Some(centre), DrillCheck::Discards).await
    }

    /// Proves that every 2FA set-up was carried forward (I3).
    pub async fn initiations(&self) -> Result<Attested, Failure> {
        self.retry_any(None, DrillCheck::Initiations).await
    }

    /// The proofs that the nodes agree with each other, and with a replay (I4).
    pub async fn agreement(&self) -> Result<Attested, Failure> {
        let (mut poller, began, mut last) = (self.poller(), Instant::now(), None);
        while poller.tick().await {
            // Each round takes a new entry: nodes keep the digests of recent entries only.
            match self.try_agreement(began.elapsed()).await {
                Ok(statements) => return Ok(statements.into()),
                Err(failure) => last = Some(failure),
            }
        }
        Err(timed_out("the nodes' digests", last))
    }

    fn poller(&self) -> Poller {
        Poller::new(self.settle, RETRY_PAUSE)
    }

    fn nodes_in<'w>(&'w self, centre: Option<&'w str>) -> impl Iterator<Item = &'w Operator> {
        let nodes = self.nodes.iter();
        let there = nodes.filter(move |(at, _)| centre.is_none_or(|centre| at == centre));
        there.map(|(_, node)| node)
    }

    async fn request(
        &self,
        node: &Operator,
        check: DrillCheck,
        entry: Option<LogId>,
    ) -> Result<Signed, Failure> {
        let message = AttestDrillRequest {
            check: check.into(),
            session: self.session.clone(),
            log_id: entry.map(|LogId { term, node, index }| proto::line::v1::LogId {
                term,
                node,
                index,
            }),
        };
        let limit = if matches!(check, DrillCheck::Boundary | DrillCheck::Digests) {
            QUICK_CHECK
        } else if check == DrillCheck::BranchFiles {
            UNWRAP_CHECK
        } else {
            node.timeout()
        };
        let mut client = node.session();
        let call = client.attest_drill(node.request(message, None));
        let response = tokio::time::timeout(limit, call).await.map_err(|_| {
            Failure::pre_check(format!("node {} did not respond in time", node.node()))
        })?;
        let bytes = read_response(response)?.statement;
        let (_, statement) = parse(&bytes).map_err(|_| malformed("statement"))?;
        Ok(Signed { bytes, statement })
    }

    /// Requests a check from all nodes, or a centre's, at once. Returns the statements received.
    async fn request_all(
        &self,
        centre: Option<&str>,
        check: DrillCheck,
        entry: Option<LogId>,
    ) -> Vec<Signed> {
        let calls = self
            .nodes_in(centre)
            .map(|node| self.request(node, check, entry));
        join_all(calls).await.into_iter().flatten().collect()
    }

    /// Returns the statement of the first node that can run the check.
    async fn request_any(
        &self,
        centre: Option<&str>,
        check: DrillCheck,
        entry: Option<LogId>,
    ) -> Result<Signed, Failure> {
        let mut last = Failure::pre_check("the profile has no node in that centre");
        for node in self.nodes_in(centre) {
            // A frozen node would use up the whole time for a slow check.
            let alive = tokio::time::timeout(QUICK_CHECK, node.status()).await;
            if !matches!(alive, Ok(Ok(_))) {
                last = Failure::pre_check(format!("node {} does not respond", node.node()));
                continue;
            }
            match self.request(node, check, entry).await {
                Ok(signed) => return Ok(signed),
                Err(failure) => last = failure,
            }
        }
        Err(last)
    }

    async fn retry_any(
        &self,
        centre: Option<&str>,
        check: DrillCheck,
    ) -> Result<Attested, Failure> {
        let (mut poller, mut last) = (self.poller(), None);
        while poller.tick().await {
            match self.request_any(centre, check, None).await {
                Ok(signed) => return Ok(vec![signed].into()),
                Err(failure) => last = Some(failure),
            }
        }
        Err(timed_out("a node to run the check", last))
    }

    /// Whether these statements are from enough nodes of a centre: all, or after a while a majority.
    fn are_enough<'s>(
        &self,
        centre: &str,
        statements: impl Iterator<Item = &'s Signed>,
        waited: Duration,
    ) -> bool {
        let there = statements.filter(|signed| signed.statement.centre == centre);
        let (count, all) = (there.count(), self.nodes_in(Some(centre)).count());
        count >= all || (count > all / 2 && waited >= STRAGGLER_WAIT.min(self.settle / 2))
    }

    fn centres(&self) -> BTreeSet<&str> {
        self.nodes.iter().map(|(at, _)| at.as_str()).collect()
    }

    /// A centre of which too few nodes made these statements.
    fn short_centre(&self, statements: &[Signed], waited: Duration) -> Option<&str> {
        let mut centres = self.centres().into_iter();
        centres.find(|centre| !self.are_enough(centre, statements.iter(), waited))
    }

    /// Every node's digests at one entry, and a replay up to that entry in each centre.
    async fn try_agreement(&self, waited: Duration) -> Result<Vec<Signed>, Failure> {
        let latest = self.request_any(None, DrillCheck::Digests, None).await?;
        let Finding::Digests { entry, .. } = latest.statement.finding else {
            return Err(malformed("statement"));
        };
        let mut statements = self
            .request_all(None, DrillCheck::Digests, Some(entry))
            .await;
        if let Some(centre) = self.short_centre(&statements, waited) {
            let what = format!("too few nodes of {centre} have entry {entry}");
            return Err(Failure::pre_check(what));
        }
        let replays = self.centres().into_iter();
        let replays = replays.map(|at| self.request_any(Some(at), DrillCheck::Replay, Some(entry)));
        for replay in join_all(replays).await {
            statements.push(replay?);
        }
        Ok(statements)
    }
}
