//! Puts on hold the removals that a promotion dropped, as soon as a node that has them responds
//! (I13).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use domain::apply::outcome;
use domain::audit::{Facts, Head, Row, Verdict};
use domain::removal::ledger::{self, Cause, Coverage, DroppedHistory};
use domain::removal::{self, ItemCollector, MustRepeat};
use domain::topology::centre::Centres;
use domain::topology::centre::nodes::Change;
use domain::{CentreName, LogId, NodeId, SessionId, State, UnixMs};
use failover_rules::membership::{Voters, is_unlisted};
use failover_rules::reinstatement;
use futures::stream::{FuturesUnordered, StreamExt as _};

use super::{PAGE, RECORDS_MAX, TailSummary, added, failed};
use crate::cluster::audit::transfer::{TrailId, TrailSource};
use crate::cluster::{Error, Node, blocking};
use crate::replication::Proposal;
use crate::replication::line::propose::outcome_name;
use crate::storage::{files, layout};

const POLL_EVERY: Duration = Duration::from_millis(200);
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// Iterates over this cluster's promotions whose dropped records were not all read, with the epoch
/// that each ended. An accepted gap or a signed loss of none does not show that there are none.
pub fn unread(state: &State) -> impl Iterator<Item = (&DroppedHistory, u64)> {
    ledger::histories(state).filter_map(|history| {
        let Cause::Promotion { epoch } = history.cause else {
            return None;
        };
        let is_read = history.coverage == Some(Coverage::Complete);
        (history.cluster == state.cluster() && !is_read).then_some((history, epoch))
    })
}

/// Whether this audit record is of a change to the centre's nodes.
fn changes_nodes(row: &Row, centre: &CentreName) -> bool {
    let change = row.read_facts().and_then(Facts::into_node_change);
    row.verdict == Verdict::Done && change.is_some_and(|change| change.centre == *centre)
}

/// Background task. The leader reads the retired nodes, and a wiped node its own former trail.
pub(crate) async fn follow(node: &Node) {
    let mut readers = BTreeMap::new();
    loop {
        let (state, mut pause) = (node.main().state(), POLL_EVERY);
        let histories: Vec<_> = unread(&state).collect();
        for (history, epoch) in histories {
            // Another promotion may drop what was recorded, so each epoch starts again.
            let key = (state.header().epoch, history.id.clone());
            let reader = readers
                .entry(key)
                .or_insert_with(|| RemovalReader::new(node, history, epoch));
            if let Err(error) = Box::pin(reader.poll(&state)).await {
                tracing::warn!(history = %history.id, %error, "cannot hold the dropped removals yet; retrying");
                pause = RETRY_AFTER;
            }
        }
        tokio::time::sleep(pause).await;
    }
}

/// Records the dropped removals of the nodes that a membership change would wipe.
///
/// # Errors
/// If such a node responds but cannot be read. One that is down keeps its trail through the wipe.
#[crate::boxed]
pub async fn record_before_wipe(node: &Node, change: &Change) -> Result<(), Error> {
    let state = node.main().state();
    let is_wiped = |old: &NodeId| change.add.iter().any(|new| new.id.slot() == old.slot());
    let wiped: Vec<NodeId> = node
        .peers()
        .other_and_removed_ids()
        .filter(is_wiped)
        .collect();
    let histories: Vec<_> = unread(&state).collect();
    for (history, epoch) in histories {
        let mut reader = RemovalReader::new(node, history, epoch);
        let tail = change.tail.as_ref().filter(|tail| tail.epoch == epoch);
        let mut sources: BTreeSet<NodeId> = wiped
            .iter()
            .copied()
            .filter(|id| reader.is_in_epoch(*id))
            .collect();
        sources.extend(tail.into_iter().flat_map(|tail| &tail.read));
        if let Err(error) = Box::pin(reader.read_peers(sources)).await {
            return Err(failed(format!(
                "the removals that {} dropped are not on hold yet ({error}). Repeat the command; if a \
                 node stays unreadable, stop it and keep its disk",
                history.id
            )));
        }
    }
    Ok(())
}

/// Reads one promotion's dropped records, and records their must-repeat items.
struct RemovalReader {
    node: Node,
    history: SessionId,
    head: Option<Head>,
    epoch: u64,
    /// The stopped or wiped nodes whose items are recorded.
    read: BTreeSet<NodeId>,
    /// The ends of their trails. Nodes usually share one, which is fetched once.
    heads: Vec<Head>,
    /// Whether the old primary changed its nodes, so that its majority is unknown.
    has_other_members: bool,
    /// The last entry of the best log that was read, and the Raft voters there.
    best: (LogId, Voters),
    is_complete: bool,
}

impl RemovalReader {
    fn new(node: &Node, history: &DroppedHistory, epoch: u64) -> Self {
        Self {
            node: node.clone(),
            history: history.id.clone(),
            head: history.head,
            epoch,
            read: BTreeSet::new(),
            heads: Vec::new(),
            has_other_members: false,
            best: Default::default(),
            is_complete: false,
        }
    }

    fn is_in_epoch(&self, peer: NodeId) -> bool {
        let mut lines = self.node.monitor().main_lines(peer);
        lines.any(|line| line.epoch == self.epoch)
    }

    async fn poll(&mut self, state: &State) -> Result<(), Error> {
        let main = self.node.main();
        let Some(centres) = state.centres().filter(|_| main.running().is_ok()) else {
            return Ok(());
        };
        let mut peers = BTreeSet::new();
        let added = added::known(&self.node);
        let ids: Vec<NodeId> = centres
            .retired
            .keys()
            .copied()
            .chain(added.iter().map(|peer| peer.node))
            .collect();
        for id in ids {
            if self.read.contains(&id) {
                continue;
            }
            // A wiped machine's former trail is on its own disk, so it reads that even as a
            // follower.
            if id.slot() == self.node.id().slot() {
                self.read_former_trail(id).await?;
            } else if main.is_leader() && centres.node_in_slot(id).is_none() && self.is_in_epoch(id)
            {
                peers.insert(id);
            }
        }
        self.read_peers(peers).await
    }

    /// A machine that was believed lost is wiped when it returns, but keeps its audit trails.
    async fn read_former_trail(&mut self, id: NodeId) -> Result<(), Error> {
        let name = layout::line_name(&self.node.dropped_tails().main_of(self.epoch));
        let folder = layout::former_audit(self.node.data(), id).join(name);
        if blocking(move || Ok(files::is_dir(&folder))).await? {
            let (items, _) = self.collect(TrailSource::FormerNode(id), None).await?;
            self.record(items, None).await?;
        }
        self.read.insert(id);
        Ok(())
    }

    /// Reads each node as soon as it has stopped, so that a silent one delays no hold.
    async fn read_peers(&mut self, peers: BTreeSet<NodeId>) -> Result<(), Error> {
        let node = self.node.clone();
        let (tails, mut requests) = (node.dropped_tails(), FuturesUnordered::new());
        for id in peers {
            if tails
                .was_removed_before(id, self.epoch.saturating_add(1))
                .await
            {
                continue;
            }
            requests.push(async move { (id, tails.request_tail_with_retry(id).await) });
        }
        let mut result = Ok(());
        while let Some((id, response)) = requests.next().await {
            let read = match response {
                Ok(summary) if summary.epoch == self.epoch => self.read_peer(id, summary).await,
                Ok(_) => Ok(()),
                Err(error) => Err(error),
            };
            if self.is_complete {
                return Ok(());
            }
            result = result.and(read);
        }
        result
    }

    async fn read_peer(&mut self, id: NodeId, summary: TailSummary) -> Result<(), Error> {
        // An unlisted node may be an impostor. It can add holds, but cannot narrow or close the gap.
        if is_unlisted(&self.node.centres(), id) {
            let (items, _) = self.collect(TrailSource::Peer(id), Some(&summary)).await?;
            self.record(items, None).await?;
            self.read.insert(id);
            return Ok(());
        }
        if !self.heads.contains(&summary.head) {
            let (items, until) = self.collect(TrailSource::Peer(id), Some(&summary)).await?;
            self.record(items, until.map(Coverage::Until)).await?;
            self.heads.push(summary.head);
        }
        if (summary.last, summary.voters.0.len()) > (self.best.0, self.best.1.0.len()) {
            self.best = (summary.last, summary.voters);
        }
        // This node's items are on hold by now. Close the gap only once the nodes that were read
        // overlap every quorum of the old line: until then, another may have a removal that they
        // lack (I13).
        let (_, centres) = self.start().await?;
        if centres.is_some_and(|centres| self.completes_majority(&centres, id)) {
            self.record(Vec::new(), Some(Coverage::Complete)).await?;
            self.is_complete = true;
        }
        self.read.insert(id);
        Ok(())
    }

    /// Whether every quorum of the old line includes a node that was read, counting `last`.
    fn completes_majority(&self, old: &Centres, last: NodeId) -> bool {
        let is_read = |id: NodeId| {
            // A former trail lacks the entries that were not applied.
            let is_whole = self.read.contains(&id) && id.slot() != self.node.id().slot();
            (id == last || is_whole) && !self.node.monitor().is_behind_predecessor(id)
        };
        let (now, (_, voters)) = (self.node.centres(), &self.best);
        reinstatement::holds_every_removal(old, &now, self.has_other_members, voters, is_read)
    }

    /// The audit head and the centres at the promotion. A node that joined after a later promotion
    /// does not know those centres.
    async fn start(&self) -> Result<(Head, Option<Centres>), Error> {
        let next = self.epoch.saturating_add(1);
        match self.node.failover().initial_state(next).await {
            Ok(state) => Ok((state.header().audit, state.centres().cloned())),
            Err(error) => Ok((self.head.ok_or(error)?, None)),
        }
    }

    /// Returns the source's items, and the time of its last record that is known to be committed.
    /// Later records count too: another node may have acknowledged them.
    async fn collect(
        &mut self,
        source: TrailSource,
        summary: Option<&TailSummary>,
    ) -> Result<(Vec<MustRepeat>, Option<UnixMs>), Error> {
        let (began, centres) = self.start().await?;
        let (tails, end) = (
            self.node.dropped_tails(),
            summary.map(|one| one.head.sequence),
        );
        let line = tails.main_of(self.epoch);
        let from = tails
            .divergence_point(source, &line, began, end.unwrap_or(u64::MAX))
            .await?;
        if from.is_none() {
            // A rival promotion's line shares no record with this one, if this one is whole.
            tails.audit.durable_audit(&line).await?;
        }
        let primary = centres.as_ref().map(|all| &all.primary.name);
        let (trail, mut next) = (TrailId::Line(line), from);
        let (mut collector, mut until, mut count) = (ItemCollector::default(), None, 0);
        let mut head: Option<Head> = None;
        let lacks =
            |at: Option<u64>| failed(format!("{source} lacks audit record {}", at.unwrap_or(0)));
        while count <= RECORDS_MAX {
            let rows = source
                .read(&tails.audit, &trail, next.unwrap_or(0), PAGE)
                .await?;
            if rows.is_empty() {
                return match next.is_some() && next < end {
                    true => Err(lacks(next)),
                    false => Ok((collector.finish(), until)),
                };
            }
            for row in rows {
                // A missing record could be a removal, so the numbers and the hash chain must be
                // unbroken.
                if next.is_some_and(|next| next != row.sequence)
                    || head.is_some_and(|head| !row.follows(&head))
                {
                    return Err(lacks(next));
                }
                (head, next) = (Some(row.head()), Some(row.sequence.saturating_add(1)));
                count += 1;
                collector.add(&row);
                // Only a committed record narrows the gap: a later leader may have replaced any
                // other.
                if summary.is_some_and(|one| row.sequence < one.uncommitted_from) {
                    until = Some(row.at);
                }
                self.has_other_members |= primary.is_none_or(|name| changes_nodes(&row, name));
            }
        }
        Err(failed(format!("{source} has too many dropped records")))
    }

    /// Proposes whatever the main line does not have yet.
    async fn record(
        &self,
        mut items: Vec<MustRepeat>,
        coverage: Option<Coverage>,
    ) -> Result<(), Error> {
        let (main, id) = (self.node.main(), &self.history);
        let state = main.state();
        items.retain(|item| !ledger::is_stored(&state, id, item));
        let gap = ledger::history(&state, id).and_then(|history| history.gap);
        let coverage = coverage.filter(|coverage| match coverage {
            Coverage::Until(at) => gap.is_some_and(|gap| gap.from < *at),
            Coverage::Complete => true,
        });
        for command in removal::record_commands(id, items, coverage) {
            let outcome = main
                .propose(Proposal::by_node(self.node.id(), command))
                .await?;
            if !matches!(outcome.result, outcome::Result::Done(_)) {
                let why = outcome_name(&outcome);
                return Err(failed(format!(
                    "the main line did not store the items: {why}"
                )));
            }
        }
        Ok(())
    }
}
