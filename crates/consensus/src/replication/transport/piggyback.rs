//! Sends a new commit index with the next entries, instead of in a message of its own.
//!
//! openraft sends each member an empty append after every commit, which doubles the messages of
//! consecutive writes. Only a member whose clients wait for it needs the commit index at once.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use domain::NodeId;
use futures::stream::{self, Stream, StreamExt as _};
use openraft::raft::AppendEntriesRequest;
use tokio::time::Instant;

use crate::runtime::locks::lock;
use crate::storage::raft::TypeConfig;

/// How long an append without entries waits for one that replaces it.
const DELAY: Duration = Duration::from_millis(5);
/// How long after a forwarded write the member gets each commit index at once.
const AFTER_WRITE: Duration = Duration::from_secs(1);
/// The same after a read. Every member reads twice a second to detect outages, so a long period
/// would never end. A lone read waits for at most `DELAY`.
const AFTER_READ: Duration = Duration::from_millis(20);

type Append = AppendEntriesRequest<TypeConfig>;

/// Until when each member counts as waiting, by its last forwarded writes and reads. Clones share it.
#[derive(Debug, Clone, Default)]
pub(crate) struct LastForwards(Arc<Mutex<BTreeMap<NodeId, Instant>>>);

impl LastForwards {
    pub(crate) fn note_write(&self, node: NodeId) {
        self.extend(node, AFTER_WRITE);
    }

    pub(crate) fn note_read(&self, node: NodeId) {
        self.extend(node, AFTER_READ);
    }

    fn extend(&self, node: NodeId, period: Duration) {
        let end = Instant::now() + period;
        lock(&self.0)
            .entry(node.slot())
            .and_modify(|known| *known = end.max(*known))
            .or_insert(end);
    }

    fn contains(&self, node: NodeId) -> bool {
        let end = lock(&self.0).get(&node.slot()).copied();
        end.is_some_and(|end| Instant::now() < end)
    }
}

/// Drops each append without entries that is followed by another append within `DELAY`. The later
/// one starts at the same position, and its commit index is at least as high.
pub(super) fn piggyback(
    appends: impl Stream<Item = Append> + Send + Unpin + 'static,
    target: NodeId,
    last_forwards: LastForwards,
) -> impl Stream<Item = Append> + Send + Unpin {
    let next = move |mut appends: stream::Fuse<_>| {
        let last_forwards = last_forwards.clone();
        async move {
            let append: Append = appends.next().await?;
            if !append.entries.is_empty() || last_forwards.contains(target) {
                return Some((append, appends));
            }
            let later = tokio::time::timeout(DELAY, appends.next()).await;
            Some((later.ok().flatten().unwrap_or(append), appends))
        }
    };
    Box::pin(stream::unfold(appends.fuse(), next))
}

#[cfg(test)]
mod tests {
    use tokio::sync::mpsc;
    use tokio_stream::wrappers::ReceiverStream;

    use super::*;
    use crate::storage::raft::{self, Vote};
    use crate::storage::sample;

    const TARGET: NodeId = NodeId(1_002);

    fn append(entries: u64) -> Append {
        Append {
            vote: Vote::new_committed(1, 1),
            prev_log_id: Some(raft::raft_log_id(sample::at(3))),
            entries: (4..4 + entries).map(sample::blank).collect(),
            leader_commit: Some(raft::raft_log_id(sample::at(3))),
        }
    }

    /// Returns the number of entries in the first append that is sent, and how long it waited.
    async fn first_sent(queued: &[u64], last_forwards: &LastForwards) -> (usize, Duration) {
        let (queue, appends) = mpsc::channel(2);
        for entries in queued {
            queue.try_send(append(*entries)).unwrap();
        }
        let began = Instant::now();
        let mut sent = piggyback(ReceiverStream::new(appends), TARGET, last_forwards.clone());
        (sent.next().await.unwrap().entries.len(), began.elapsed())
    }

    #[tokio::test(start_paused = true)]
    async fn only_an_append_without_entries_waits_or_is_replaced() {
        let nobody = LastForwards::default();
        assert_eq!(first_sent(&[0, 2], &nobody).await, (2, Duration::ZERO));
        assert_eq!(first_sent(&[0], &nobody).await, (0, DELAY));
        assert_eq!(first_sent(&[1, 2], &nobody).await, (1, Duration::ZERO));
    }

    #[tokio::test(start_paused = true)]
    async fn member_that_has_just_forwarded_a_write_gets_the_commit_index_at_once() {
        let last_forwards = LastForwards::default();
        last_forwards.note_write(TARGET.slot());
        last_forwards.note_read(TARGET.slot());
        tokio::time::advance(AFTER_WRITE / 2).await;
        assert_eq!(first_sent(&[0], &last_forwards).await, (0, Duration::ZERO));
        tokio::time::advance(AFTER_WRITE / 2).await;
        assert_eq!(first_sent(&[0], &last_forwards).await, (0, DELAY));
    }

    #[tokio::test(start_paused = true)]
    async fn member_that_reads_only_twice_a_second_does_not_keep_getting_it_at_once() {
        let last_forwards = LastForwards::default();
        last_forwards.note_read(TARGET.slot());
        assert_eq!(first_sent(&[0], &last_forwards).await, (0, Duration::ZERO));
        tokio::time::advance(Duration::from_millis(50)).await;
        assert_eq!(first_sent(&[0], &last_forwards).await, (0, DELAY));
    }

    #[tokio::test]
    async fn last_append_of_a_stream_is_sent() {
        let sent = piggyback(stream::iter([append(0)]), TARGET, LastForwards::default());
        assert_eq!(sent.count().await, 1);
    }
}
