//! Starts, stops and drops the branches on this node, and keeps their genesis.
//!
//! Every operation can be repeated after a crash. `reconcile` decides when to call them.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use domain::schedule::session::withdrawn;
use domain::state::State;
use domain::{Digest, LineId, LineRef, LogId, NodeId, SessionId};

use crate::cluster::audit::audit_error;
use crate::cluster::{Error, LocalNode, OrderStore, blocking, events};
use crate::replication::{Line, Machine, machine};
use crate::runtime::blocking::run_to_completion;
use crate::runtime::locks::lock;
use crate::storage::genesis::{self, VerifiedGenesis};
use crate::storage::{files, layout};

const REFUSED: &str = "refused";

/// The state at a boundary, kept in memory as an O(1) clone.
#[derive(Debug, Clone)]
pub(crate) struct BoundaryState {
    /// The boundary entry.
    pub(crate) at: LogId,
    /// The state right after that entry.
    pub(crate) state: State,
    /// The digest of the whole state.
    pub(crate) digest: Digest,
}

/// Starts and drops this node's branches, and keeps their genesis files.
#[derive(Clone)]
pub struct Branches {
    pub(super) local: Arc<LocalNode>,
    orders: Arc<OrderStore>,
    /// Locked while a branch is being started or deleted.
    pub(crate) change: Arc<tokio::sync::Mutex<()>>,
    /// The states at the boundaries that this node has applied since it started.
    forks: Arc<Mutex<BTreeMap<SessionId, BoundaryState>>>,
    /// The verified genesis files on this node.
    geneses: Arc<Mutex<BTreeMap<SessionId, VerifiedGenesis>>>,
}

impl Branches {
    pub(crate) fn new(local: &Arc<LocalNode>, orders: &Arc<OrderStore>) -> Self {
        Self {
            local: Arc::clone(local),
            orders: Arc::clone(orders),
            change: Arc::default(),
            forks: Arc::default(),
            geneses: Arc::default(),
        }
    }

    /// Builds the identity of the session's branch from its genesis digest. The identity uses the
    /// boundary's epoch, so a later promotion does not change it.
    #[must_use]
    pub fn branch_reference(&self, session: &SessionId, genesis: Digest) -> LineRef {
        LineRef {
            line: LineId::Branch {
                session: session.clone(),
                genesis,
            },
            epoch: self.epoch_of(session),
            cluster: self.local.cluster(),
        }
    }

    fn epoch_of(&self, session: &SessionId) -> u64 {
        let main = self.local.main();
        let state = main.state();
        let boundary = state.plan(session).and_then(|plan| plan.boundary);
        let planned = boundary.map(|boundary| boundary.epoch);
        let ordered = || self.orders.order(session).map(|order| order.epoch);
        planned
            .or_else(ordered)
            .unwrap_or_else(|| main.reference().epoch)
    }

    /// The verified genesis files on this node, each with the digest of its state.
    #[must_use]
    pub fn geneses(&self) -> Vec<(SessionId, Digest)> {
        lock(&self.geneses)
            .iter()
            .map(|(id, file)| (id.clone(), file.digest))
            .collect()
    }

    /// Keeps a boundary's state in memory, so that the branch can start without waiting for the
    /// disk. After a crash, the state is rebuilt from the log (replication.md, Opening).
    pub(crate) fn cache_boundary_state(&self, session: &SessionId, at: LogId, state: State) {
        let digest = state.digests().full;
        lock(&self.forks).insert(session.clone(), BoundaryState { at, state, digest });
    }

    /// The sessions whose genesis this node has verified, in memory or on disk.
    #[must_use]
    pub fn verified(&self) -> BTreeMap<SessionId, VerifiedGenesis> {
        let mut verified = lock(&self.geneses).clone();
        for (session, fork) in lock(&self.forks).iter() {
            let (boundary, digest) = (fork.at, fork.digest);
            verified.insert(session.clone(), VerifiedGenesis { boundary, digest });
        }
        verified
    }

    /// The digest of the session's verified genesis, if that genesis was taken at this boundary.
    #[must_use]
    pub fn verified_at(&self, session: &SessionId, boundary: LogId) -> Option<Digest> {
        let verified = self.verified().remove(session)?;
        (verified.boundary == boundary).then_some(verified.digest)
    }

    /// Whether this node has the session's genesis file for this boundary.
    pub(crate) fn has_written(&self, session: &SessionId, boundary: LogId) -> bool {
        let files = lock(&self.geneses);
        files
            .get(session)
            .is_some_and(|file| file.boundary == boundary)
    }

    pub(crate) fn record_genesis(&self, session: &SessionId, boundary: LogId, digest: Digest) {
        lock(&self.geneses).insert(session.clone(), VerifiedGenesis { boundary, digest });
    }

    /// Durably writes a boundary's state as the session's genesis, and returns its digest. If a
    /// matching file already exists, it is verified and not rewritten.
    ///
    /// # Errors
    /// `Image` and `File` for disk errors.
    #[crate::boxed]
    pub async fn fork(
        &self,
        session: &SessionId,
        boundary: LogId,
        state: &State,
    ) -> Result<Digest, Error> {
        let full = state.digests().full;
        let path = layout::genesis(self.local.data(), session);
        let parent = self.local.main().reference();
        let state = state.clone();
        blocking(move || {
            if genesis::verify(&path, boundary, &full).is_err() {
                layout::create_parent(&path)?;
                genesis::write(&path, &parent, boundary, &state)?;
            }
            Ok(())
        })
        .await?;
        self.record_genesis(session, boundary, full);
        Ok(full)
    }

    /// Loads the session's verified genesis: its state, boundary and digest. `None` if this node
    /// does not have it.
    ///
    /// # Errors
    /// `Image` when the file is damaged. It can then be fetched from a peer.
    #[crate::boxed]
    pub async fn genesis(
        &self,
        session: &SessionId,
    ) -> Result<Option<(State, LogId, Digest)>, Error> {
        let fork = lock(&self.forks).get(session).cloned();
        if let Some(BoundaryState { at, state, digest }) = fork {
            return Ok(Some((state, at, digest)));
        }
        let path = layout::genesis(self.local.data(), session);
        let image = blocking(move || {
            if !files::exists(&path) {
                return Ok(None);
            }
            Ok(Some(genesis::read(&path)?))
        })
        .await?;
        let Some(image) = image else {
            return Ok(None);
        };
        let boundary = image.header.last.unwrap_or_default();
        self.record_genesis(session, boundary, image.digests.full);
        Ok(Some((image.state, boundary, image.digests.full)))
    }

    /// Finds and verifies the local genesis files, so that the status report can list them.
    pub(crate) async fn find_geneses(&self) {
        let sessions: Vec<SessionId> = files::read_dir(self.local.data().join("genesis"))
            .into_iter()
            .flatten()
            .flatten()
            .filter_map(|entry| {
                let name = entry.file_name();
                let name = Path::new(&name);
                let is_genesis = name.extension().is_some_and(|kind| kind == "genesis");
                let session = name.file_stem().filter(|_| is_genesis)?.to_str()?;
                SessionId::parse(session).ok()
            })
            .collect();
        for session in sessions {
            if let Err(error) = self.genesis(&session).await {
                tracing::warn!(%session, %error, "a local genesis file is unusable");
            }
        }
    }

    /// Starts the session's branch from a verified genesis, or returns it if it is already running.
    /// `voters` must be the same on every node. If `voters` is empty, or this node's clock
    /// disagrees with its peers', the node only joins the Raft group and does not initialise it.
    ///
    /// # Errors
    /// `Branch` when another branch is running, or this node has promised never to start this one.
    #[crate::boxed]
    pub async fn start_branch(
        &self,
        session: &SessionId,
        genesis: State,
        voters: &BTreeSet<NodeId>,
    ) -> Result<Line, Error> {
        // Run to completion: a cancelled caller must not leave a Raft group that cannot be stopped.
        let (this, session, voters) = (self.clone(), session.clone(), voters.clone());
        let start = async move { this.start_inner(&session, genesis, &voters).await };
        run_to_completion(Box::pin(start)).await
    }

    async fn start_inner(
        &self,
        session: &SessionId,
        genesis: State,
        voters: &BTreeSet<NodeId>,
    ) -> Result<Line, Error> {
        let _one_at_a_time = self.change.lock().await;
        // `Node::stop` stops the main line and then takes this lock. So this check ensures that no
        // branch starts on a stopped node.
        self.local.main().running()?;
        let reference = self.branch_reference(session, genesis.digests().full);
        if let Some(running) = self.local.branch() {
            return if running.reference() == reference {
                Ok(running)
            } else {
                let runs = running.reference().line;
                Err(Error::BranchConflict(format!(
                    "{runs} is still running on this node: drop it first"
                )))
            };
        }
        if self.has_refused_window(session, withdrawn::revision(&genesis, session)) {
            return Err(Error::BranchConflict(format!(
                "this node refused to start the branch of {session}"
            )));
        }
        let (disk, trails) = (self.local.disk.clone(), self.local.trails.clone());
        let opened = reference.clone();
        let (log, machine) = blocking(move || {
            let log = disk.log(&opened)?;
            // No session opens on a branch, so it needs only the hook that logs events.
            let hook = events::hook(&log);
            let trail = trails.for_line(&opened).map_err(machine::Error::from)?;
            let machine = Machine::open(log.clone(), trail, genesis, hook)?;
            Ok((log, machine))
        })
        .await?;
        let line = Line::start(self.local.line_start(reference, log, machine), None).await?;
        // Initialising starts an election. A node whose clock disagrees with its peers' leaves that
        // to the others, or to a later attempt.
        if line.clock_is_ok() && !voters.is_empty() {
            line.group().initialize(voters).await?;
        }
        *self.local.branch_slot() = Some(line.clone());
        tracing::info!(line = %line.reference().line, "started the branch on this node");
        Ok(line)
    }

    /// Stops the session's branch if it is running on this node. Its files are kept.
    pub(crate) async fn stop_branch(&self, session: &SessionId) {
        let _one_at_a_time = self.change.lock().await;
        self.stop_running(session).await;
    }

    async fn stop_running(&self, session: &SessionId) {
        let running = {
            let mut branch = self.local.branch_slot();
            branch.take_if(|line| is_branch_of(&line.reference(), session))
        };
        if let Some(line) = running {
            line.stop().await;
        }
    }

    /// Stops the session's branch if it is running, and deletes its log, snapshots and genesis.
    /// Keeps its audit trail. Idempotent.
    ///
    /// # Errors
    /// Disk errors.
    #[crate::boxed]
    pub async fn drop_branch(&self, session: &SessionId) -> Result<(), Error> {
        self.drop_branch_if(session, || true).await.map(drop)
    }

    /// Like `drop_branch`, but only if `is_unwanted` returns true. While that check runs, no branch
    /// can start and no Paxos vote on opening one can change. Returns whether the branch was
    /// deleted.
    pub(crate) async fn drop_branch_if(
        &self,
        session: &SessionId,
        is_unwanted: impl FnOnce() -> bool,
    ) -> Result<bool, Error> {
        let _one_at_a_time = self.change.lock().await;
        let _no_order_meanwhile = self.orders.change.lock().await;
        if !is_unwanted() {
            return Ok(false);
        }
        self.stop_running(session).await;
        let lines = self.local.disk.lines();
        for line in lines.iter().filter(|line| is_branch_of(line, session)) {
            // Fsync the trail first: without the log, its last rows cannot be rebuilt.
            self.sync_audit(line).await?;
            self.local.disk.remove_line(line).await?;
        }
        // A crash may have deleted a log but left its snapshots.
        let (data, id) = (self.local.data().to_owned(), session.clone());
        blocking(move || {
            for folder in layout::branch_snapshots(&data, &id) {
                layout::remove_folder(&folder)?;
            }
            // Fsync the deletion before removing the genesis. Otherwise a power cut could bring
            // back snapshots that nothing would ever clean up.
            let snapshots = data.join("snapshots");
            if files::is_dir(&snapshots) {
                layout::sync_folder(&snapshots)?;
            }
            Ok(())
        })
        .await?;
        lock(&self.geneses).remove(session);
        lock(&self.forks).remove(session);
        genesis::remove(self.local.data(), session)?;
        self.orders.forget_order(session).await?;
        Ok(true)
    }

    /// Like `refuse_window`, for the session as this node knows it.
    ///
    /// # Errors
    /// As `refuse_window`.
    #[crate::boxed]
    pub async fn refuse_branch(&self, session: &SessionId) -> Result<(), Error> {
        self.refuse_window(session, self.revision(session)).await
    }

    /// Durably promises never to start the branch of this revision of the session, so that the primary
    /// can serve in its window (replication.md, Abandon).
    ///
    /// # Errors
    /// `Branch` when that branch has already started on this node. Also disk errors.
    #[crate::boxed]
    pub async fn refuse_window(&self, session: &SessionId, revision: u64) -> Result<(), Error> {
        let (this, session) = (self.clone(), session.clone());
        run_to_completion(async move { this.refuse_inner(&session, revision).await }).await
    }

    async fn refuse_inner(&self, session: &SessionId, revision: u64) -> Result<(), Error> {
        let _one_at_a_time = self.change.lock().await;
        let lines = self.local.disk.lines();
        // The branch is of another window only if the main line shows that.
        let is_known = self.local.main().state().plan(session).is_some();
        let is_other = is_known && self.revision(session) != revision;
        if !is_other && lines.iter().any(|line| is_branch_of(line, session)) {
            return Err(Error::BranchConflict(format!(
                "the branch of {session} has already started on this node"
            )));
        }
        // A node never both votes to open a session without the primary and promises not to open
        // it. So a majority of promises rules out such an opening. Once the main line knows the
        // session, the node may promise despite its vote.
        let _no_order_meanwhile = self.orders.change.lock().await;
        if self.orders.may_be_ordered(session)
            && self.orders.voted_revision(session) == Some(revision)
            && self.local.main().state().plan(session).is_none()
        {
            return Err(Error::BranchConflict(format!(
                "{session} is being opened without the primary"
            )));
        }
        self.write_refusal(session, revision).await
    }

    /// Stores the promise. The caller holds the lock of the Paxos records.
    pub(super) async fn write_refusal(
        &self,
        session: &SessionId,
        revision: u64,
    ) -> Result<(), Error> {
        let path = self.refusal(session, revision);
        blocking(move || {
            layout::create_parent(&path)?;
            files::File::create(&path)?.sync_all()?;
            if let Some(folder) = path.parent() {
                layout::sync_folder(folder)?;
            }
            Ok(())
        })
        .await
    }

    /// The revision of the session that this node would run.
    fn revision(&self, session: &SessionId) -> u64 {
        match self.orders.order(session) {
            Some(order) => order.revision,
            None => withdrawn::revision(&self.local.main().state(), session),
        }
    }

    /// Whether this node promised never to start the session's branch.
    #[must_use]
    pub fn has_refused(&self, session: &SessionId) -> bool {
        self.has_refused_window(session, self.revision(session))
    }

    /// Whether this node promised never to start the branch of this revision of the session.
    #[must_use]
    pub fn has_refused_window(&self, session: &SessionId, revision: u64) -> bool {
        files::exists(&self.refusal(session, revision))
    }

    fn refusal(&self, session: &SessionId, revision: u64) -> PathBuf {
        let genesis = layout::genesis(self.local.data(), session);
        match revision {
            0 => genesis.with_extension(REFUSED),
            _ => genesis.with_extension(format!("{REFUSED}-{revision}")),
        }
    }

    /// Fsyncs a line's audit trail, if this node has one.
    ///
    /// # Errors
    /// `Branch` when the trail is damaged or the disk fails.
    pub(crate) async fn sync_audit(&self, line: &LineRef) -> Result<(), Error> {
        if !self.local.trails.has(line) {
            return Ok(());
        }
        let (trails, line) = (self.local.trails.clone(), line.clone());
        let trail = blocking(move || trails.for_line(&line).map_err(audit_error)).await?;
        blocking(move || trail.sync().map_err(audit_error)).await
    }
}

pub(crate) fn is_branch_of(line: &LineRef, session: &SessionId) -> bool {
    match &line.line {
        LineId::Main => false,
        LineId::Branch { session: id, .. } => id == session,
    }
}
