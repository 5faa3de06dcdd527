//! Nodes that come, go and come back (replication.md, "Reinstate").

use std::collections::BTreeSet;
use std::time::Duration;

use crate::harness::hindrance::Hindrance;
use crate::harness::{Cluster, asked, marking, purged, until};
use crate::promotion::{certified, certified_for, has_mark, seal, seal_of, serves, show, six};
use consensus::replication::transport::wire;
use consensus::storage::{export, layout};
use domain::apply::outcome::Result as Came;
use domain::directory::account::Command::SetParticipant;
use domain::topology::centre::Command;
use domain::topology::centre::nodes::{Change, Tail};
use domain::topology::cluster::Node;
use domain::topology::protection::Mode;
use domain::{CentreName, NodeId};
use proto::peer::v1::VoteRequest;

pub(crate) fn ids(ids: &[u64]) -> BTreeSet<NodeId> {
    ids.iter().copied().map(NodeId).collect()
}

pub(crate) fn change(centre: &str, add: &[(u64, String)], remove: &[u64]) -> Change {
    Change {
        centre: CentreName::parse(centre).unwrap(),
        add: add
            .iter()
            .map(|(id, address)| Node {
                id: NodeId(*id),
                address: address.clone(),
            })
            .collect(),
        remove: ids(remove),
        tail: None,
        moved: None,
    }
}

pub(crate) fn address_of(cluster: &Cluster, at: u64, id: u64) -> String {
    let state = cluster.main(at).state();
    let centres = state.centres().unwrap();
    let mut nodes = centres.all().flat_map(|centre| &centre.nodes);
    let node = nodes.find(|node| node.id == NodeId(id));
    node.map_or_else(
        || centres.retired[&NodeId(id)].address.clone(),
        |node| node.address.clone(),
    )
}

/// Has two operators say it, as soon as the line takes it.
pub(crate) async fn say(cluster: &Cluster, at: u64, change: &Change) {
    let command = || {
        domain::Command::Centre(Command::ChangeNodes {
            change: Box::new(change.clone()),
            reason: "a test".to_owned(),
        })
    };
    for name in ["op1", "op2"] {
        until("an operator's word is taken", async || {
            let main = cluster.main(at);
            let done = main.propose(asked(&main, name, command())).await;
            done.is_ok_and(|outcome| matches!(outcome.result, Came::Done(_)))
        })
        .await;
    }
}

pub(crate) async fn has_members(cluster: &Cluster, voters: &[u64], learners: &[u64]) {
    until("the group has these members", async || {
        let Some(leader) = cluster.leader() else {
            return false;
        };
        let members = cluster.main(leader).group().membership();
        let settled = cluster.main(leader).state();
        let settled = settled.centres().unwrap().former.is_none();
        settled
            && !members.joint
            && members.voters == ids(voters)
            && members.learners == ids(learners)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_voter_whose_disk_is_lost_comes_back_under_the_next_id() {
    let mut cluster = six(Mode::Sync).await;
    cluster.main(1).propose(marking(1)).await.unwrap();
    cluster.stop(2).await;
    cluster.lose_disk(2);
    let address = address_of(&cluster, 1, 2);
    let change = change("east", &[(1_002, address)], &[2]);
    say(&cluster, 1, &change).await;
    cluster.main(1).propose(marking(2)).await.unwrap();
    cluster.start(2).await;
    assert_eq!(cluster.node(2).id(), NodeId(1_002));
    has_members(&cluster, &[1, 3, 1_002], &[4, 5, 6]).await;
    until("it has all of it", async || {
        has_mark(&cluster, 2, 1) && has_mark(&cluster, 2, 2)
    })
    .await;
    // It counts: with another one gone, it and the third go on.
    cluster.stop(3).await;
    until("two of three go on", async || {
        cluster.main(1).propose(marking(3)).await.is_ok()
    })
    .await;
    cluster.stop(2).await;
    cluster.start(2).await;
    assert_eq!(cluster.node(2).id(), NodeId(1_002), "a restart keeps it");
}

#[tokio::test(flavor = "multi_thread")]
async fn while_one_voter_is_replaced_no_other_may_give_up_its_disk() {
    let mut cluster = six(Mode::Sync).await;
    cluster.main(1).propose(marking(1)).await.unwrap();
    let replaced = |id: u64| {
        let centre = if id < 4 { "east" } else { "west" };
        change(centre, &[(id + 1_000, address_of(&cluster, 1, id))], &[id])
    };
    let (second, third, fifth) = (replaced(2), replaced(3), replaced(5));
    assert!(cluster.node(1).membership().goes_on_through(&third));
    cluster.stop(2).await;
    cluster.lose_disk(2);
    say(&cluster, 1, &second).await;
    assert!(!cluster.node(1).membership().goes_on_through(&third));
    assert!(
        !cluster
            .node(1)
            .membership()
            .goes_on_through(&change("east", &[], &[3]))
    );
    assert!(
        cluster.node(1).membership().goes_on_through(&fifth),
        "it does not vote"
    );
    cluster.start(2).await;
    has_members(&cluster, &[1, 3, 1_002], &[4, 5, 6]).await;
    until("the third may go", async || {
        cluster.node(1).membership().goes_on_through(&third)
    })
    .await;
    let gone = change("east", &[], &[3]);
    assert!(
        cluster.node(1).membership().goes_on_through(&gone),
        "nobody is waited for"
    );
    // One that is removed may be switched off, and votes until the one that comes instead does.
    let address = cluster.machine(7).await;
    say(&cluster, 1, &change("east", &[(7, address)], &[3])).await;
    let address = address_of(&cluster, 1, 1_002);
    let again = change("east", &[(2_002, address)], &[1_002]);
    assert!(!cluster.node(1).membership().goes_on_through(&again));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_disk_that_was_lost_while_all_nodes_were_off_does_not_come_back_under_its_id() {
    let mut cluster = six(Mode::Sync).await;
    cluster.main(1).propose(marking(1)).await.unwrap();
    let others = [1, 2, 3, 4, 6];
    until("all have seen it", async || {
        let mut others = others.iter();
        others.all(|at| cluster.node(*at).membership().has_seen(NodeId(5)))
    })
    .await;
    for node in 1..=6 {
        cluster.stop(node).await;
    }
    cluster.lose_disk(5);
    for node in others {
        cluster.start(node).await;
    }
    cluster.main(1).propose(marking(2)).await.unwrap();
    let came = tokio::time::timeout(Duration::from_secs(3), cluster.start(5)).await;
    assert!(came.is_err(), "nobody that runs now has heard it");
    let address = address_of(&cluster, 1, 5);
    say(&cluster, 1, &change("west", &[(1_005, address)], &[5])).await;
    cluster.start(5).await;
    assert_eq!(cluster.node(5).id(), NodeId(1_005));
    has_members(&cluster, &[1, 2, 3], &[4, 6, 1_005]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_disk_that_is_lost_does_not_come_back_under_its_id_though_nobody_can_be_asked_i11() {
    let mut cluster = six(Mode::Sync).await;
    cluster.main(1).propose(marking(1)).await.unwrap();
    cluster.stop(2).await;
    cluster.lose_disk(2);
    let others = [1, 3, 4, 5, 6];
    for id in others {
        cluster.hinder(id, "Join", Hindrance::Stalls);
    }
    let came = tokio::time::timeout(Duration::from_secs(3), cluster.start(2)).await;
    assert!(came.is_err(), "nobody told it who it is");
    for id in others {
        cluster.clear(id);
    }
    let address = address_of(&cluster, 1, 2);
    say(&cluster, 1, &change("east", &[(1_002, address)], &[2])).await;
    cluster.start(2).await;
    assert_eq!(cluster.node(2).id(), NodeId(1_002));
    has_members(&cluster, &[1, 3, 1_002], &[4, 5, 6]).await;
}

/// It begins where nobody answers: else no cluster would.
#[tokio::test(flavor = "multi_thread")]
async fn the_first_node_takes_part_in_nothing_once_its_disk_is_lost_i11() {
    let mut cluster = six(Mode::Sync).await;
    cluster.main(1).propose(marking(1)).await.unwrap();
    cluster.stop(1).await;
    cluster.lose_disk(1);
    for id in 2..=6 {
        cluster.hinder(id, "Join", Hindrance::Stalls);
    }
    cluster.start(1).await;
    assert_eq!(cluster.node(1).id(), NodeId(1));
    let vote = VoteRequest {
        line: Some(wire::line_ref(&cluster.main(2).reference())),
        ..VoteRequest::default()
    };
    until("it says why it does not vote", async || {
        let mut client = cluster.node(2).peers().client(NodeId(1)).unwrap();
        let refused = client.vote(vote.clone()).await.unwrap_err();
        refused.message().contains("tidemark node replace 1")
    })
    .await;
    for id in 2..=6 {
        cluster.clear(id);
    }
    let address = address_of(&cluster, 2, 1);
    say(&cluster, 2, &change("east", &[(1_001, address)], &[1])).await;
    cluster.comes_back(1).await;
    assert_eq!(cluster.node(1).id(), NodeId(1_001));
    has_members(&cluster, &[2, 3, 1_001], &[4, 5, 6]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_is_replaced_while_it_runs_gives_up_all_but_its_audit() {
    let mut cluster = six(Mode::Strict).await;
    cluster.main(1).propose(marking(1)).await.unwrap();
    let address = address_of(&cluster, 1, 5);
    say(&cluster, 1, &change("west", &[(1_005, address)], &[5])).await;
    cluster.comes_back(5).await;
    assert_eq!(cluster.node(5).id(), NodeId(1_005));
    has_members(&cluster, &[1, 2, 3], &[4, 6, 1_005]).await;
    assert!(cluster.data(5).join("audit.5/main.e1").is_dir());
    // Strict: nothing is answered that two of the west do not have, the new one among them.
    cluster.stop(6).await;
    cluster.main(1).propose(marking(2)).await.unwrap();
    until("it has it", async || has_mark(&cluster, 5, 2)).await;
    cluster.agree().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_on_a_new_machine_joins_and_one_that_is_removed_is_gone_from_the_group() {
    let mut cluster = six(Mode::Sync).await;
    let address = cluster.machine(7).await;
    say(&cluster, 1, &change("east", &[(7, address)], &[])).await;
    cluster.start(7).await;
    has_members(&cluster, &[1, 2, 3, 7], &[4, 5, 6]).await;
    cluster.main(7).propose(marking(1)).await.unwrap();
    say(&cluster, 1, &change("east", &[], &[3])).await;
    has_members(&cluster, &[1, 2, 7], &[4, 5, 6]).await;
    say(&cluster, 1, &change("west", &[], &[6])).await;
    has_members(&cluster, &[1, 2, 7], &[4, 5]).await;
    cluster.stop(3).await;
    cluster.stop(6).await;
    cluster.main(7).propose(marking(2)).await.unwrap();
    cluster.agree().await;
}

/// Another machine is in the place of node 6, which has yet to start, and its centre knows of it.
async fn replaced_at_six(cluster: &mut Cluster) {
    cluster.stop(6).await;
    cluster.lose_disk(6);
    let address = address_of(cluster, 1, 6);
    say(cluster, 1, &change("west", &[(1_006, address)], &[6])).await;
    until("the west knows", async || {
        let states = [4, 5].map(|id| cluster.main(id).state());
        let nodes = states.map(|state| state.secondary_nodes().any(|id| id == NodeId(1_006)));
        // The directory follows the state up to half a second later.
        let peers = cluster.node(4).peers().all();
        nodes == [true; 2] && peers.iter().any(|peer| peer.node == NodeId(1_006))
    })
    .await;
}

/// The east is lost and the west promoted, of which so many nodes are sealed; node 6 goes on with it
/// once it can be reached.
async fn the_west_goes_on(cluster: &mut Cluster, sealed: usize) {
    for id in 1..=3 {
        cluster.stop(id).await;
    }
    let west = [4, 5, 1_006].map(NodeId);
    let found = seal_of(cluster, 4, west.to_vec()).await;
    assert_eq!(found.len(), sealed, "nobody goes on from nothing");
    let certificate = certified_for(cluster, 4, "west", &west, &found);
    show(cluster, 4, &certificate).await;
    serves(cluster, &[4, 5], 2).await;
    cluster.clear(6);
    serves(cluster, &[6], 2).await;
    cluster.main(6).propose(marking(1)).await.unwrap();
    cluster.agree().await;
}

/// It has nothing to judge the certificate by.
#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_nothing_had_reached_before_a_promotion_is_in_the_new_line() {
    let mut cluster = six(Mode::Sync).await;
    replaced_at_six(&mut cluster).await;
    cluster.hinder(6, "Append", Hindrance::Refuses);
    cluster.hinder(6, "InstallSnapshot", Hindrance::Refuses);
    cluster.start(6).await;
    assert_eq!(cluster.node(6).id(), NodeId(1_006));
    the_west_goes_on(&mut cluster, 2).await;
}

/// A snapshot has reached it that is older than what made it a node, and nothing after that.
#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_does_not_find_itself_in_what_it_has_is_in_the_new_line() {
    let mut cluster = six(Mode::Sync).await;
    let before = cluster.agree().await;
    for id in 1..=3 {
        purged(&cluster.main(id), before.index).await;
    }
    replaced_at_six(&mut cluster).await;
    cluster.hinder(6, "InstallSnapshot", Hindrance::LeavesNoEntries);
    cluster.start(6).await;
    until("a snapshot has come", async || {
        cluster.main(6).state().founding().is_some()
    })
    .await;
    let own = cluster.main(6).state();
    assert!(own.secondary_nodes().all(|id| id != NodeId(1_006)));
    the_west_goes_on(&mut cluster, 3).await;
}

pub(crate) async fn found_tail(cluster: &Cluster, at: u64) -> Tail {
    let east = cluster.founding.primary.nodes.iter().map(|node| node.id);
    let mut tail = None;
    until("the old primary says what it has", async || {
        let east: Vec<NodeId> = east.clone().collect();
        let all = east.len();
        let found = cluster.node(at).dropped_tails().find_tail(east);
        tail = found.await.ok().map(|found| found.tail);
        tail.as_ref().is_some_and(|tail| tail.read.len() == all)
    })
    .await;
    tail.unwrap()
}

/// The firms that the kept log of a tail enters.
fn logged(cluster: &Cluster, id: u64, tail: &Tail) -> Vec<String> {
    let path = layout::dropped_log(cluster.data(id), &layout::dropped_name(tail));
    let log = export::read_log(&path).unwrap();
    assert_eq!(log.header().last, tail.last);
    let entries = log.map(Result::unwrap).filter_map(|(_, envelope)| envelope);
    entries
        .filter_map(|envelope| {
            let domain::Command::Account(SetParticipant { participant, .. }) = &envelope.command
            else {
                return None;
            };
            Some(participant.id.to_string())
        })
        .collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn an_old_primary_comes_back_with_what_it_alone_had_kept_and_told_i11() {
    let mut cluster = six(Mode::Sync).await;
    cluster.main(1).propose(marking(1)).await.unwrap();
    let found = seal(&cluster, 4).await;
    // The west listens no more: the east gives it up, and answers alone.
    for mark in 2..=4 {
        let alone = cluster.main(1).propose(marking(mark)).await;
        assert!(alone.is_ok(), "{alone:?}");
    }
    let certificate = certified(&cluster, 4, &found);
    show(&cluster, 4, &certificate).await;
    serves(&cluster, &[4, 5, 6], 2).await;
    cluster.main(5).propose(marking(5)).await.unwrap();
    until("the old primary has stopped", async || {
        (1..=3).all(|id| cluster.main(id).running().is_err())
    })
    .await;

    let tail = found_tail(&cluster, 6).await;
    let west = ids(&[4, 5, 6]).into_iter().collect();
    let kept = cluster
        .node(6)
        .dropped_tails()
        .have_tail_kept(&tail, west)
        .await;
    assert_eq!(kept.len(), 3);
    let rows = cluster
        .node(5)
        .dropped_tails()
        .kept_tail(&tail, 0, 1_000)
        .await
        .unwrap();
    assert_eq!(u64::try_from(rows.len()).unwrap(), tail.records());
    let told: Vec<&str> = rows
        .iter()
        .filter_map(|row| row.participant.as_ref().map(|firm| firm.as_str()))
        .collect();
    assert_eq!(told, ["MARK0002", "MARK0003", "MARK0004"]);
    for id in 4..=6 {
        assert_eq!(logged(&cluster, id, &tail), told, "node {id}");
    }
    let other = Tail {
        head: rows[0].head(),
        ..tail.clone()
    };
    assert!(
        cluster
            .node(4)
            .dropped_tails()
            .keep_tail(&other)
            .await
            .is_ok(),
        "a part of it is kept for itself"
    );

    let back = [1_001, 1_002, 1_003].map(|id| (id, address_of(&cluster, 4, id - 1_000)));
    let change = Change {
        tail: Some(Box::new(tail.clone())),
        ..change("east", &back, &[])
    };
    say(&cluster, 4, &change).await;
    for id in 1..=3 {
        cluster.comes_back(id).await;
        assert_eq!(cluster.node(id).id(), NodeId(id + 1_000));
        assert!(
            cluster
                .data(id)
                .join(format!("audit.{id}/main.e1"))
                .is_dir()
        );
    }
    has_members(&cluster, &[4, 5, 6], &[1_001, 1_002, 1_003]).await;
    until("the east protects again", async || {
        let state = cluster.main(4).state();
        state.header().protection.degraded_since.is_none()
    })
    .await;
    assert!(has_mark(&cluster, 1, 1) && has_mark(&cluster, 1, 5));
    assert!(!has_mark(&cluster, 1, 2), "what was dropped is nowhere");
    cluster.agree().await;

    // And the role goes back.
    let to = CentreName::parse("east").unwrap();
    until("the switchover begins", async || {
        let main = cluster.main(4);
        let start = domain::Command::Centre(Command::SwitchStart {
            to: to.clone(),
            reason: "a test".to_owned(),
        });
        let done = main.propose(asked(&main, "op1", start)).await;
        done.is_ok_and(|outcome| matches!(outcome.result, Came::Done(_)))
    })
    .await;
    until("the east is the primary", async || {
        (1..=6).all(|id| cluster.main(id).state().primary().unwrap().name == to)
    })
    .await;
    cluster.main(2).propose(marking(6)).await.unwrap();
    cluster.agree().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_line_that_may_go_on_tells_nothing_of_a_tail() {
    let cluster = six(Mode::Sync).await;
    let found = cluster
        .node(4)
        .dropped_tails()
        .find_tail(vec![NodeId(1), NodeId(2)])
        .await;
    let told = found.unwrap_err().to_string();
    assert!(
        told.contains("has not received the promotion order"),
        "{told}"
    );
}
