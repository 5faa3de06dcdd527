//! Finds and saves an old primary's dropped tail: its audit records that the new main line lacks
//! after a promotion.
//!
//! The records are read from the fenced nodes before those are wiped. Audit hashes show where the
//! two histories diverge. Log ids cannot, because a dropped entry may have a smaller id than the
//! last entry that the promotion kept.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use domain::apply::planted::{self, Fault};
use domain::audit::{Head, Row, retention};
use domain::primitives::encoding;
use domain::topology::centre::nodes::DroppedTail;
use domain::{CentreName, Digest, LineRef, LogId, NodeId, State};
use failover_rules::fence::LastMembers;
use failover_rules::membership::{self, Voters};
use failover_rules::reinstatement::{believed_logs, best_log};
use futures::future::join_all;
use proto::peer::v1 as peer;
use tokio::time::Instant;
use tonic::Status;

use crate::cluster::audit::transfer::{TrailId, TrailSource};
use crate::cluster::failover::promotion::client::await_promotion_response;
use crate::cluster::failover::promotion::{FailoverClient, PROMOTION_RPC_TIMEOUT};
use crate::cluster::failover::witness::protected;
use crate::cluster::membership::join::peer_messages;
use crate::cluster::{AuditTrails, Error, Failover, LocalNode, await_response, blocking};
use crate::replication::{Line, wire};
use crate::storage::audit::Trail;
use crate::storage::layout;

pub mod added;
mod log;
mod quorum;
pub mod removals;

/// The number of records that are read or fetched at once.
const PAGE: u32 = 4096;
/// The most dropped records that a node saves. An isolated old primary writes fewer in a day.
const RECORDS_MAX: u64 = 10_000_000;
/// The timeout for a node to copy the dropped records. A repeated request resumes the copy.
const KEEP_TIMEOUT: Duration = Duration::from_secs(60);

/// A fenced node's report of where its old main line ends.
#[derive(Debug, Clone, PartialEq, Eq)]
struct TailSummary {
    epoch: u64,
    applied: LogId,
    last: LogId,
    head: Head,
    uncommitted_from: u64,
    protected: Option<LogId>,
    nodes: BTreeMap<NodeId, String>,
    voters: Voters,
}

/// The result of reading the old main line at the old primary's nodes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FoundTail {
    /// The records that the new main line lacks, as found on the node with the greatest last log
    /// id.
    pub tail: DroppedTail,
    /// The sequence number of the first record whose entry is not known to be committed.
    pub uncommitted_from: u64,
    /// The latest entry that one of the nodes has stored as protected.
    pub protected: Option<LogId>,
    /// The error for each node that could not be read.
    pub problems: BTreeMap<NodeId, String>,
    /// The Raft voters at the end of the old main line.
    pub voters: Voters,
    /// Each node's centre at the end of the old main line.
    nodes: BTreeMap<NodeId, String>,
}

impl FoundTail {
    /// The centre's nodes after the dropped entries, which may have changed them. Empty if nothing
    /// was dropped.
    #[must_use]
    pub fn last_members(&self, centre: &CentreName) -> BTreeSet<NodeId> {
        let nodes = self.nodes.iter().filter(|_| self.tail.records() > 0);
        let members = nodes.filter(|(_, name)| *name == centre.as_str());
        members.map(|(id, _)| *id).collect()
    }
}

fn failed(why: impl Into<String>) -> Error {
    Error::Promotion(why.into())
}

/// Finds and saves an old primary's records that the new main line lacks after a promotion.
pub struct DroppedTails {
    local: Arc<LocalNode>,
    failover: Failover,
    client: Arc<FailoverClient>,
    audit: Arc<AuditTrails>,
    /// Locked while this node copies the log entries that a promotion dropped.
    keeping: tokio::sync::Mutex<()>,
    introductions: added::Introductions,
}

impl DroppedTails {
    pub(crate) fn new(
        local: &Arc<LocalNode>,
        failover: &Failover,
        client: &Arc<FailoverClient>,
        audit: &Arc<AuditTrails>,
    ) -> Self {
        Self {
            local: Arc::clone(local),
            failover: failover.clone(),
            client: Arc::clone(client),
            audit: Arc::clone(audit),
            keeping: tokio::sync::Mutex::default(),
            introductions: added::Introductions::default(),
        }
    }

    /// Reports where this node's fenced main line ends. It first writes the line's remaining
    /// records to the audit trail, so that other nodes can fetch them.
    pub(crate) async fn own_tail(&self) -> Result<peer::GetTailResponse, Error> {
        let main = self.fenced()?;
        let epoch = main.reference().epoch;
        let tail = self.failover.stopped_tail(&main).await?;
        let voters = tail.voters.0.iter().map(|set| peer::VoterSet {
            nodes: set.iter().map(|id| id.0).collect(),
        });
        Ok(peer::GetTailResponse {
            epoch,
            applied: Some(wire::log_id(tail.applied)),
            last: Some(wire::log_id(tail.last)),
            head: Some(wire::audit_head(tail.head)),
            uncommitted_from: tail.uncommitted_from,
            nodes: tail.centres.iter().flat_map(peer_messages).collect(),
            voters: voters.collect(),
            protected: protected::read(self.local.data(), epoch)
                .await?
                .map(wire::log_id),
        })
    }

    /// Returns this node's main line. Fails unless a promotion has stopped that line for good.
    fn fenced(&self) -> Result<Line, Error> {
        let main = self.local.main();
        if self.failover.standing().accepted_epoch() <= main.reference().epoch {
            return Err(failed(format!(
                "node {} has not received the promotion order, so its main line may still be running",
                self.local.id()
            )));
        }
        Ok(main)
    }

    /// The state from which the promotion to `epoch` continued, if this node has it.
    #[crate::boxed]
    pub async fn genesis(&self, epoch: u64) -> Option<Box<State>> {
        self.failover.initial_state(epoch).await.ok()
    }

    /// Whether the node had left the cluster before the promotion that began `epoch`. It then has
    /// nothing that the promotion dropped, and is not believed.
    #[crate::boxed]
    pub async fn was_removed_before(&self, node: NodeId, epoch: u64) -> bool {
        let genesis = self.genesis(epoch).await;
        genesis.is_some_and(|state| membership::was_removed_before(&state, node))
    }

    /// Finds the records that the old primary's nodes have and this node's main line lacks.
    /// `members` are its members at the promotion's boundary (see `believed_logs`).
    ///
    /// # Errors
    /// `Promotion` when none of the nodes can be read, or the point of divergence cannot be found.
    #[crate::boxed]
    pub async fn find_tail(
        &self,
        nodes: Vec<NodeId>,
        members: &BTreeSet<NodeId>,
    ) -> Result<FoundTail, Error> {
        let mut summaries = BTreeMap::new();
        let mut problems = BTreeMap::new();
        let requests = nodes.into_iter();
        let requests =
            requests.map(|node| async move { (node, self.request_tail_with_retry(node).await) });
        for (node, response) in join_all(requests).await {
            match response {
                Ok(summary) => drop(summaries.insert(node, summary)),
                Err(error) => drop(problems.insert(node, error.to_string())),
            }
        }
        let own = self.local.centre().map(|centre| centre.name.to_string());
        let logs = summaries.iter().map(|(node, summary)| {
            let nodes = summary.nodes.iter();
            let theirs = nodes.filter(|(_, centre)| Some(*centre) != own.as_ref());
            LastMembers {
                node: *node,
                end: (summary.epoch, summary.last),
                members: theirs.map(|(id, _)| *id).collect(),
                voters: summary.voters.clone(),
            }
        });
        let logs: Vec<LastMembers> = logs.collect();
        let believed = believed_logs(members, &logs);
        let best = best_log(&believed);
        let is_unknown = |node: &NodeId| believed.iter().all(|log| log.node != *node);
        for (node, _) in summaries.extract_if(.., |node, _| is_unknown(node)) {
            let problem = format!(
                "no member's log names node {node}, so its writes are not listed and it does not \
                 return; if the machine is yours, save them with tidemark audit export --node {node}"
            );
            problems.insert(node, problem);
        }
        let Some((node, best)) = best.and_then(|node| Some((node, summaries.get(&node)?.clone())))
        else {
            let messages: Vec<String> = problems.into_values().collect();
            let messages = messages.join("; ");
            return Err(failed(format!(
                "no node of the old primary is reachable: {messages}. If a node that is not listed here \
                 survives, run tidemark audit export there, and pass the file to tidemark session \
                 answer-holds --audit"
            )));
        };
        // The next epoch's initial state names the last audit record that the promotion kept.
        let began = self
            .failover
            .initial_audit_head(best.epoch.saturating_add(1))
            .await?;
        let (source, line) = (TrailSource::Peer(node), self.main_of(best.epoch));
        let from = self
            .divergence_point(source, &line, began, best.head.sequence)
            .await?;
        let mut from = from.ok_or_else(|| {
            failed(format!(
                "node {node} and this node have no audit record in common: run the command \
             against another node"
            ))
        })?;
        if from < best.head.sequence {
            // A gap in the source's trail looks like a divergence, and may be filled at any moment.
            let theirs = self.audit.fetch_audit(&line, from, 1, node).await?;
            let first = first_row(&theirs, from, node)?;
            if from < began.sequence
                && self.audit.audit_rows(&line, from, 1).await?.first() == Some(first)
            {
                return Err(lacks_record(node, from));
            }
        }
        if planted::is(Fault::ForgetTail) {
            from += best.head.sequence.saturating_sub(from).div_ceil(2);
        }
        let same_line = summaries.values().filter(|one| one.epoch == best.epoch);
        let protected = same_line.filter_map(|one| one.protected).max();
        let tail = DroppedTail {
            epoch: best.epoch,
            node,
            read: summaries.into_keys().collect(),
            applied: best.applied,
            last: best.last,
            from,
            head: best.head,
            lost: BTreeSet::new(),
        };
        if tail.records() > RECORDS_MAX {
            return Err(failed(format!(
                "node {node} has {} dropped records, which is too many to keep",
                tail.records()
            )));
        }
        Ok(FoundTail {
            tail,
            uncommitted_from: best.uncommitted_from,
            protected,
            problems,
            voters: best.voters,
            nodes: best.nodes,
        })
    }

    /// Calls `request_tail`, which only a fenced node answers. A node that was down during the
    /// promotion may not be fenced yet, so on failure this sends the promotion order and retries
    /// once.
    async fn request_tail_with_retry(&self, node: NodeId) -> Result<TailSummary, Error> {
        let began = Instant::now();
        let result = self.request_tail(node).await;
        // Do not retry after a timeout.
        let responded = began.elapsed() < PROMOTION_RPC_TIMEOUT;
        let accepted = self.failover.standing().accepted;
        let accepted = accepted.filter(|_| result.is_err() && responded);
        if let Some(order) = accepted
            && self
                .client
                .deliver_order(node, &order, true, None)
                .await
                .is_ok()
        {
            return self.request_tail(node).await;
        }
        result
    }

    async fn request_tail(&self, node: NodeId) -> Result<TailSummary, Error> {
        let mut client = self.client.peer_client(node)?;
        let request = peer::GetTailRequest {
            cluster: self.local.cluster().0.to_vec().into(),
        };
        let response = await_promotion_response(node, client.get_tail(request)).await?;
        read(response).map_err(|status| failed(format!("node {node}: {}", status.message())))
    }

    /// Returns the number of the source's first audit record that the current main line lacks, or
    /// `None` if they have none in common. The promotion kept the records up to `began`, and the
    /// source has none from `end` on.
    async fn divergence_point(
        &self,
        source: TrailSource,
        line: &LineRef,
        began: Head,
        end: u64,
    ) -> Result<Option<u64>, Error> {
        let trail = TrailId::Line(line.clone());
        let mut end = began.sequence.min(end);
        if end == began.sequence {
            let last = source
                .read(&self.audit, &trail, end.saturating_sub(1), 1)
                .await?;
            if end == 0 || last.first().map(Row::head) == Some(began) {
                return Ok(Some(end));
            }
        }
        // Archived records cannot be compared. A source that has no later ones was only behind.
        let floor = retention::floor_sequence(&self.local.main().state()).min(began.sequence);
        if floor > 0 && source.read(&self.audit, &trail, floor, 1).await?.is_empty() {
            return Ok(Some(floor.min(end)));
        }
        while end > 0 {
            let start = end.saturating_sub(u64::from(PAGE));
            let wanted = u32::try_from(end - start).unwrap_or(PAGE);
            let theirs = source.read(&self.audit, &trail, start, wanted).await?;
            let wanted = usize::try_from(wanted).unwrap_or(usize::MAX);
            let ours = self.audit.audit_rows(line, start, wanted).await?;
            let ours: BTreeMap<u64, Digest> =
                ours.iter().map(|row| (row.sequence, row.hash())).collect();
            let common = theirs
                .iter()
                .rev()
                .find(|row| ours.get(&row.sequence) == Some(&row.hash()));
            if let Some(row) = common {
                return Ok(Some(row.sequence.saturating_add(1)));
            }
            end = start;
        }
        Ok(None)
    }

    fn main_of(&self, epoch: u64) -> LineRef {
        let main = self.local.main().reference();
        LineRef { epoch, ..main }
    }

    /// Asks each node to copy the dropped records from `tail.node`. Returns the nodes that
    /// succeeded.
    #[crate::boxed]
    pub async fn replicate_tail(&self, tail: &DroppedTail, nodes: Vec<NodeId>) -> Vec<NodeId> {
        let requests = nodes.into_iter().map(|node| async move {
            match self.request_keep_tail(tail, node).await {
                Ok(()) => Some(node),
                Err(error) => {
                    tracing::error!(%node, %error, "cannot store the dropped records");
                    None
                }
            }
        });
        join_all(requests).await.into_iter().flatten().collect()
    }

    async fn request_keep_tail(&self, tail: &DroppedTail, node: NodeId) -> Result<(), Error> {
        if node == self.local.id() {
            return self.keep_tail(tail).await;
        }
        let mut client = self.client.peer_client(node)?;
        let request = peer::KeepTailRequest {
            cluster: self.local.cluster().0.to_vec().into(),
            tail: encoding::encode(tail).into(),
        };
        let response = client.keep_tail(request);
        await_response(node, KEEP_TIMEOUT, response, Error::Promotion).await?;
        Ok(())
    }

    /// Copies the records that a promotion dropped from `tail.node` into a separate audit trail,
    /// and fsyncs it. Calling this again resumes an interrupted copy.
    ///
    /// # Errors
    /// `Promotion` when the records are missing or do not match `tail`.
    #[crate::boxed]
    pub async fn keep_tail(&self, tail: &DroppedTail) -> Result<(), Error> {
        let trail = self.kept_trail(tail).await?;
        let line = self.main_of(tail.epoch);
        loop {
            let at = trail.head().sequence.max(tail.from);
            let left = tail.head.sequence.saturating_sub(at);
            if left == 0 {
                break;
            }
            let wanted = u32::try_from(left).unwrap_or(PAGE).min(PAGE);
            let rows = self.audit.fetch_audit(&line, at, wanted, tail.node).await?;
            let first = first_row(&rows, at, tail.node)?;
            let begins = Head {
                sequence: first.sequence,
                hash: first.previous,
            };
            let trail = trail.clone();
            blocking(move || {
                if begins.sequence > trail.head().sequence {
                    trail.begin_at(begins).map_err(audit_error)?;
                }
                trail.append(&rows).map_err(audit_error)
            })
            .await?;
        }
        let (head, held) = (tail.head, trail.clone());
        blocking(move || held.sync().map_err(audit_error)).await?;
        if tail.records() > 0 && trail.head() != head {
            return Err(failed(
                "the received records do not match the assessment: assess again",
            ));
        }
        match self.kept_tail(tail, tail.from, 1).await?.first() {
            Some(first) => self.keep_log(tail, first.log.index).await,
            None => Ok(()),
        }
    }

    /// Reads at most `max` of the dropped records that this node has saved, starting at `from`.
    ///
    /// # Errors
    /// `Promotion` when the dropped records are not stored on this node, or are damaged.
    #[crate::boxed]
    pub async fn kept_tail(
        &self,
        tail: &DroppedTail,
        from: u64,
        max: usize,
    ) -> Result<Vec<Row>, Error> {
        let trail = self.kept_trail(tail).await?;
        let end = tail.head.sequence;
        blocking(move || trail.rows(from..end, max).map_err(audit_error)).await
    }

    async fn kept_trail(&self, tail: &DroppedTail) -> Result<Trail, Error> {
        let trails = self.local.trails.clone();
        let name = layout::dropped_name(tail);
        let folder = layout::dropped(self.local.data(), &name);
        blocking(move || trails.in_folder(folder, name).map_err(audit_error)).await
    }
}

/// Returns the first of the rows that were requested from `at` on. A read skips gaps silently.
fn first_row(rows: &[Row], at: u64, source: NodeId) -> Result<&Row, Error> {
    let first = rows.first().filter(|row| row.sequence == at);
    first.ok_or_else(|| lacks_record(source, at))
}

fn lacks_record(node: NodeId, at: u64) -> Error {
    failed(format!(
        "node {node} lacks audit record {at}: start the other nodes of its centre, and repeat the \
         command; if that does not help, stop node {node} and keep its disk"
    ))
}

fn audit_error(error: crate::storage::audit::Error) -> Error {
    Error::Promotion(error.to_string())
}

fn read(response: peer::GetTailResponse) -> Result<TailSummary, Status> {
    let missing = || Status::data_loss("the response is incomplete");
    let head = response.head.ok_or_else(missing)?;
    let hash = <[u8; 32]>::try_from(head.hash.as_ref()).map_err(|_| missing())?;
    let nodes = response.nodes.into_iter();
    let voters = response.voters.into_iter();
    let voters = voters.map(|set| set.nodes.into_iter().map(NodeId).collect());
    Ok(TailSummary {
        epoch: response.epoch,
        applied: wire::read_log_id(response.applied.ok_or_else(missing)?),
        last: wire::read_log_id(response.last.ok_or_else(missing)?),
        head: Head {
            sequence: head.sequence,
            hash: Digest(hash),
        },
        uncommitted_from: response.uncommitted_from,
        protected: response.protected.map(wire::read_log_id),
        nodes: nodes.map(|one| (NodeId(one.node), one.centre)).collect(),
        voters: Voters(voters.collect()),
    })
}
