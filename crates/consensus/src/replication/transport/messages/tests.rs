//! Pins each message to the shape that the previous release sends. JSON shows the same names as
//! MessagePack.

use serde_json::{Value, json};

use super::*;
use crate::storage::sample;

fn vote(term: u64) -> Value {
    json!({"leader_id": {"term": term, "node_id": 2}, "committed": true})
}

fn log_id(index: u64) -> Value {
    json!({"leader_id": {"term": 3, "node_id": 2}, "index": index})
}

fn members() -> Value {
    json!({"configs": [[2]], "nodes": {"2": {"address": "a:1", "centre": "east"}}})
}

/// Converts a message to openraft's type, sends it, and checks that it arrives unchanged.
fn round_trip<T: RaftMessage>(message: &Value) -> T {
    let read = T::from_wire(serde_json::from_value(message.clone()).unwrap()).unwrap();
    let received: T = decode(&encode(&read)).unwrap();
    assert_eq!(&json!(received.to_wire()), message);
    received
}

#[test]
fn appends_and_their_results_keep_their_shape() {
    let EntryPayload::Normal(Proposed(envelope)) = sample::bootstrap(1).payload else {
        panic!("the sample has no command");
    };
    let payloads = [
        json!("Blank"),
        json!({"Normal": envelope}),
        json!({"Membership": members()}),
    ];
    let entries: Vec<Value> = (5..)
        .zip(payloads)
        .map(|(index, payload)| json!({"log_id": log_id(index), "payload": payload}))
        .collect();
    let append: AppendEntriesRequest<TypeConfig> = round_trip(&json!({
        "vote": vote(3), "prev_log_id": log_id(4), "entries": entries, "leader_commit": log_id(1),
    }));
    assert_eq!(append.vote, Vote::new_committed(3, 2));
    assert_eq!(append.prev_log_id.unwrap().index, 4);
    for result in [
        json!({"Ok": null}),
        json!({"Ok": log_id(7)}),
        json!({"Err": {"Conflict": log_id(4)}}),
        json!({"Err": {"HigherVote": vote(4)}}),
    ] {
        let _same: AppendResult<TypeConfig> = round_trip(&result);
    }
}

#[test]
fn conflict_keeps_its_hint() {
    let mut conflict = log_id(4);
    conflict["hint"] = json!([log_id(1), log_id(2)]);
    let _same: AppendResult<TypeConfig> = round_trip(&json!({"Err": {"Conflict": conflict}}));
}

#[test]
fn vote_responses_snapshots_and_transfers_keep_their_shape() {
    round_trip::<VoteResponse<TypeConfig>>(
        &json!({"vote": vote(3), "vote_granted": true, "last_log_id": log_id(9)}),
    );
    round_trip::<SnapshotMeta>(&json!({
        "last_log_id": log_id(9),
        "last_membership": {"log_id": log_id(2), "membership": members()},
    }));
    round_trip::<SnapshotResponse<TypeConfig>>(&json!({"vote": vote(3)}));
    round_trip::<TransferLeaderRequest<TypeConfig>>(
        &json!({"from_leader": vote(3), "to_node_id": 1, "last_log_id": log_id(9)}),
    );
    for result in [
        json!({"Ok": null}),
        json!({"Err": {"VoteChanged": {"expected": vote(3), "actual": vote(4)}}}),
        json!({"Err": {"LogNotFlushed": {"expected": log_id(9), "actual": null}}}),
    ] {
        let _same: TransferLeaderResponse<TypeConfig> = round_trip(&result);
    }
}

#[test]
fn vote_request_names_the_leader_that_handed_over() {
    let mut sent = json!({
        "vote": vote(4), "last_log_id": log_id(9), "leadership_transfer_from": vote(3),
    });
    let request: VoteRequest<TypeConfig> = round_trip(&sent);
    let leader = Some(Vote::new_committed(3, 2));
    assert_eq!(request.leadership_transfer_from, leader);

    // Release 0.6.0 also sends a flag, which it does not need to receive.
    sent["leadership_transfer"] = json!(true);
    let wire: WireVoteRequest = encoding::decode(&encoding::encode(&sent)).unwrap();
    assert_eq!(wire.leadership_transfer_from.map(Vote::from), leader);
}

#[test]
fn membership_with_an_unknown_voter_is_refused() {
    let wire = json!({
        "log_id": log_id(1),
        "payload": {"Membership": {"configs": [[2]], "nodes": {}}},
    });
    assert!(Entry::from_wire(serde_json::from_value(wire).unwrap()).is_err());
}
