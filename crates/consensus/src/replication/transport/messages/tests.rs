//! Pins each message to the shape that release 0.4.0 sends. JSON shows the same names as MessagePack.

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
fn conflict_with_a_hint_is_a_plain_log_id_to_an_older_leader() {
    #[derive(Deserialize)]
    enum OlderError {
        Conflict(WireLogId),
    }
    let mut conflict = log_id(4);
    conflict["hint"] = json!([log_id(1), log_id(2)]);
    let result: AppendResult<TypeConfig> = round_trip(&json!({"Err": {"Conflict": conflict}}));
    let older: Result<(), OlderError> = encoding::decode(&encode(&result)).unwrap();
    let OlderError::Conflict(at) = older.err().unwrap();
    assert_eq!(json!(at), log_id(4));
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
fn handover_is_understood_in_both_directions() {
    let leader = Vote::new_committed(3, 2);
    let request = VoteRequest {
        vote: Vote::new(4, 1),
        last_log_id: None,
        leadership_transfer_from: Some(leader),
    };
    let mut sent = json!(WireVoteRequest::new(&request));
    assert_eq!(sent["leadership_transfer"], true, "an older voter reads it");
    let from = |sent: &Value, own| {
        let wire: WireVoteRequest = serde_json::from_value(sent.clone()).unwrap();
        wire.at_voter(own).leadership_transfer_from
    };
    let later = Vote::new_committed(4, 3);
    assert_eq!(from(&sent, later), Some(leader));

    // An older candidate names no leader.
    let fields = sent.as_object_mut().unwrap();
    fields.remove("leadership_transfer_from").unwrap();
    assert_eq!(from(&sent, leader), Some(leader));
    assert_eq!(from(&sent, later), None, "the request was delayed");
    sent["leadership_transfer"] = json!(false);
    assert_eq!(from(&sent, leader), None);
}

#[test]
fn membership_with_an_unknown_voter_is_refused() {
    let wire = json!({
        "log_id": log_id(1),
        "payload": {"Membership": {"configs": [[2]], "nodes": {}}},
    });
    assert!(Entry::from_wire(serde_json::from_value(wire).unwrap()).is_err());
}
