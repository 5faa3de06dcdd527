//! A node that gives up its disk, or joins, is lost at each step of it.

use std::path::Path;
use std::time::Duration;

use super::ends_at;
use crate::harness::hindrance::Hindrance;
use crate::harness::{Cluster, marking, purged, until};
use crate::nodes::{address_of, change, found_tail, has_members, ids, say};
use crate::promotion::{certified, seal, serves, show, six};
use domain::NodeId;
use domain::apply::outcome::Result as Came;
use domain::topology::centre::nodes::Change;
use domain::topology::protection::Mode;

/// What a wipe removes, in its order; before it the audit is put aside, after it the marker goes.
const REMOVED: [&str; 6] = [
    "wal",
    "snapshots",
    "genesis",
    "acknowledged",
    "standing",
    "identity",
];

/// The node at this place is given another id in its centre.
async fn replace(cluster: &Cluster, at: u64, centre: &str, id: u64) {
    let address = address_of(cluster, at, id);
    say(
        cluster,
        at,
        &change(centre, &[(id + 1_000, address)], &[id]),
    )
    .await;
}

/// Does the first steps of a wipe that a crash then cuts short.
fn wipe_begun(data: &Path, id: u64, steps: usize) {
    assert!(data.join("wiping").is_file(), "the marker is durable");
    std::fs::rename(data.join("audit"), data.join(format!("audit.{id}"))).unwrap();
    for name in &REMOVED[..steps] {
        let path = data.join(name);
        if path.is_dir() {
            std::fs::remove_dir_all(path).unwrap();
        } else if path.exists() {
            std::fs::remove_file(path).unwrap();
        }
    }
}

/// Waits until a node has noted that it gives its disk up, and stops it there.
async fn marked_to_wipe(cluster: &mut Cluster, id: u64) {
    let life = cluster.node(id).membership().another_life();
    tokio::time::timeout(Duration::from_secs(30), life)
        .await
        .expect("the node hears of its other life");
    cluster.stop(id).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_was_lost_as_it_was_replaced_hears_of_it_when_it_is_back() {
    let mut cluster = six(Mode::Sync).await;
    cluster.main(1).propose(marking(1)).await.unwrap();
    cluster.agree().await;
    // The change is committed, and the node does not know it yet.
    cluster.stop(5).await;
    replace(&cluster, 1, "west", 5).await;
    cluster.start(5).await;
    assert_eq!(cluster.node(5).id(), NodeId(5), "as its disk has it");
    cluster.comes_back(5).await;
    assert_eq!(cluster.node(5).id(), NodeId(1_005));
    has_members(&cluster, &[1, 2, 3], &[4, 6, 1_005]).await;
    ends_at(&cluster, "east", &[1, 2, 3], &[1]).await;
}

/// The east comes back in the epoch of the west, and its nodes are lost at different steps of that.
#[tokio::test(flavor = "multi_thread")]
async fn an_old_primary_whose_nodes_are_lost_in_the_middle_of_the_wipe_comes_back_whole() {
    let mut cluster = six(Mode::Sync).await;
    cluster.main(1).propose(marking(1)).await.unwrap();
    let found = seal(&cluster, 4).await;
    cluster.main(1).propose(marking(2)).await.unwrap();
    show(&cluster, 4, &certified(&cluster, 4, &found)).await;
    serves(&cluster, &[4, 5, 6], 2).await;
    until("the old primary has stopped", async || {
        (1..=3).all(|id| cluster.main(id).running().is_err())
    })
    .await;
    let tail = found_tail(&cluster, 6).await;
    let west = ids(&[4, 5, 6]).into_iter().collect();
    assert_eq!(
        cluster
            .node(6)
            .dropped_tails()
            .have_tail_kept(&tail, west)
            .await
            .len(),
        3
    );
    // A keeper that is lost right after has it still.
    super::crash(&mut cluster, 5).await;
    let rows = cluster
        .node(5)
        .dropped_tails()
        .kept_tail(&tail, 0, 1_000)
        .await
        .unwrap();
    assert_eq!(u64::try_from(rows.len()).unwrap(), tail.records());

    let back = [1_001, 1_002, 1_003].map(|id| (id, address_of(&cluster, 4, id - 1_000)));
    let back = Change {
        tail: Some(Box::new(tail.clone())),
        ..change("east", &back, &[])
    };
    say(&cluster, 4, &back).await;
    // The marker alone; in the middle; all but the marker.
    for (id, steps) in [(1, 0), (2, 3), (3, REMOVED.len())] {
        marked_to_wipe(&mut cluster, id).await;
        if id > 1 {
            wipe_begun(cluster.data(id), id, steps);
        }
        cluster.start(id).await;
        assert_eq!(cluster.node(id).id(), NodeId(id + 1_000));
        let data = cluster.data(id);
        assert!(data.join(format!("audit.{id}/main.e1")).is_dir());
        assert!(!data.join("wiping").exists());
    }
    has_members(&cluster, &[4, 5, 6], &[1_001, 1_002, 1_003]).await;
    ends_at(&cluster, "west", &[4, 5, 6], &[1]).await;
}

/// Records that are fetched of a tail at once.
const PAGE: u64 = 4_096;

#[tokio::test(flavor = "multi_thread")]
async fn a_keeper_lost_in_the_middle_of_a_tail_goes_on_where_it_was() {
    let mut cluster = six(Mode::Async).await;
    let found = seal(&cluster, 4).await;
    // The west listens no more, and nobody waits for it: more than a page is answered alone.
    let leader = cluster.wait_leader().await;
    let marks: Vec<u64> = (1..=PAGE + 100).collect();
    for some in marks.chunks(128) {
        let main = cluster.main(leader);
        let all = some.iter().map(|mark| main.propose(marking(*mark)));
        for done in futures::future::join_all(all).await {
            assert!(matches!(done.unwrap().result, Came::Done(_)));
        }
    }
    show(&cluster, 4, &certified(&cluster, 4, &found)).await;
    serves(&cluster, &[4, 5, 6], 2).await;
    until("the old primary has stopped", async || {
        (1..=3).all(|id| cluster.main(id).running().is_err())
    })
    .await;
    let tail = found_tail(&cluster, 6).await;
    assert!((PAGE + 1..2 * PAGE).contains(&tail.records()));

    let kept = async |cluster: &Cluster| {
        let rows = cluster
            .node(5)
            .dropped_tails()
            .kept_tail(&tail, 0, 10_000)
            .await
            .unwrap();
        u64::try_from(rows.len()).unwrap()
    };
    // One page comes, and the next one does not.
    let giver = tail.node.0;
    cluster.hinder(giver, "FetchAudit", Hindrance::StallsAfter(1));
    let keeper = cluster.node(5).clone();
    let asked = tail.clone();
    let keeping = tokio::spawn(async move { keeper.dropped_tails().keep_tail(&asked).await });
    until("a page is kept", async || kept(&cluster).await > 0).await;
    assert_eq!(kept(&cluster).await, PAGE);
    assert!(!keeping.is_finished(), "it waits for the rest");
    keeping.abort();
    let _lost = keeping.await;
    cluster.stop(5).await;
    cluster.start(5).await;
    assert_eq!(kept(&cluster).await, PAGE, "it is on its disk");
    // The one page that comes now is all that it needs.
    cluster.hinder(giver, "FetchAudit", Hindrance::StallsAfter(1));
    let again = cluster.node(5).dropped_tails().keep_tail(&tail);
    let again = tokio::time::timeout(Duration::from_secs(30), again).await;
    again.expect("it began anew").unwrap();
    assert_eq!(kept(&cluster).await, tail.records());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_is_lost_before_it_knows_who_it_is_asks_again() {
    let mut cluster = six(Mode::Sync).await;
    cluster.main(1).propose(marking(1)).await.unwrap();
    replace(&cluster, 1, "west", 5).await;
    marked_to_wipe(&mut cluster, 5).await;
    let others = [1, 2, 3, 4, 6];
    for id in others {
        cluster.hinder(id, "Join", Hindrance::Stalls);
    }
    // Wiped, and nobody answers: it waits, or comes up as nobody's place.
    let came = tokio::time::timeout(Duration::from_secs(2), cluster.start(5)).await;
    assert!(came.is_err(), "nobody told it who it is");
    let data = cluster.data(5);
    assert!(!data.join("wal").exists() && !data.join("wiping").exists());
    assert!(data.join("audit.5/main.e1").is_dir());
    for id in others {
        cluster.clear(id);
    }
    cluster.start(5).await;
    assert_eq!(cluster.node(5).id(), NodeId(1_005));
    has_members(&cluster, &[1, 2, 3], &[4, 6, 1_005]).await;
    ends_at(&cluster, "east", &[1, 2, 3], &[1]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_is_lost_before_its_first_snapshot_joins_as_the_same() {
    let mut cluster = six(Mode::Sync).await;
    for mark in 1..=5 {
        cluster.main(1).propose(marking(mark)).await.unwrap();
    }
    let upto = cluster.agree().await;
    // Nobody has the first entries any more: who joins needs a snapshot.
    for id in 1..=6 {
        purged(&cluster.main(id), upto.index).await;
    }
    cluster.hinder(5, "InstallSnapshot", Hindrance::Refuses);
    replace(&cluster, 1, "west", 5).await;
    cluster.comes_back(5).await;
    assert_eq!(cluster.node(5).id(), NodeId(1_005));
    assert!(cluster.main(5).applied().borrow().is_none());
    super::crash(&mut cluster, 5).await;
    assert_eq!(cluster.node(5).id(), NodeId(1_005), "as its disk has it");
    has_members(&cluster, &[1, 2, 3], &[4, 6, 1_005]).await;
    ends_at(&cluster, "east", &[1, 2, 3], &[1, 2, 3, 4, 5]).await;
}
