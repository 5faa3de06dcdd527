//! After a restore, the help desk explains failed logins from the audit files that were supplied.

use client::rpc;
use proto::audit::v1::ListDroppedChangesRequest;
use proto::audit::v1::audit_service_client::AuditServiceClient;
use serde_json::Value;
use tests::calls::send;
use tests::cast::{CARD, CARD_S2, CHAN, Person, TAM, WONG};
use tests::cluster::EAST;
use tests::login::By;

use super::harness::*;
use crate::cluster::{ALL, Cluster, until};
use crate::grpc_clients::GrpcClients;

fn explain(cluster: &Cluster, person: &Person) -> Value {
    run(cluster, &format!("account explain {}", person.id))
}

fn missing(cluster: &Cluster, person: &Person) -> Vec<String> {
    let found = explain(cluster, person);
    let all = found["missing_changes"].as_array().unwrap().iter();
    all.map(|one| one["cause"].as_str().unwrap().to_owned())
        .collect()
}

/// The kind and the account of each change that the console lists as dropped.
fn listed(grpc: &GrpcClients) -> Vec<(String, String)> {
    let operators = grpc.cluster.operators_at(EAST);
    let call = rpc!(AuditServiceClient::list_dropped_changes);
    let message = ListDroppedChangesRequest::default();
    let page = grpc.runtime.block_on(send(&operators, &message, call));
    let events = page
        .unwrap()
        .changes
        .into_iter()
        .filter_map(|one| one.event);
    events.map(|event| (event.kind, event.account)).collect()
}

#[test]
fn password_that_a_restore_lost_is_explained_from_the_supplied_export_or_feed() {
    let (mut old, mut grpc) = start();
    let backup = back_up(&old);
    let log_in = |grpc: &GrpcClients, password| {
        let front = grpc.cluster.front_at(EAST);
        let option = CHAN.card_option();
        let login = grpc
            .cluster
            .log_in_at(&front, &CHAN, option, password, By::Card);
        grpc.runtime.block_on(login)
    };
    let token = log_in(&grpc, CARD).unwrap();
    let changed = grpc.cluster.change_password(&token, CARD, CARD_S2);
    grpc.runtime.block_on(changed).unwrap();
    let trail = export(&old, "old.audit");
    let events = save(
        &old,
        "old.jsonl",
        feed(&old, &["PasswordChanged"]).join("\n"),
    );
    old.kill(&ALL);

    for (at_restore, later, time) in [
        (format!("--audit {trail}"), None, "2023-06-10 18:20"),
        (String::new(), Some(&events), "2023-06-10 18:40"),
    ] {
        let new = restored(
            &old,
            &backup,
            &format!("--by alice {at_restore}"),
            "restored",
        );
        move_people(&mut grpc, &new);
        grpc.runtime.block_on(grpc.cluster.at(time));
        until("people log in", || card_works(&grpc, EAST, &TAM));
        assert!(log_in(&grpc, CARD_S2).is_err());
        let (_, answer) = history(&new, "restore");
        if let Some(file) = later {
            assert_eq!(missing(&new, &CHAN), ["ChangesLost"]);
            assert_eq!(listed(&grpc), []);
            for _ in 0..2 {
                run(&new, &format!("{answer} --audit {file}"));
            }
        }
        let found = explain(&new, &CHAN);
        let result = &found["attempts"][0]["result"];
        assert_eq!(result["cause"], "DiscardedCardPassword", "{found}");
        assert!(missing(&new, &CHAN).is_empty(), "{found}");
        assert_eq!(
            listed(&grpc),
            [("PasswordChanged".to_owned(), CHAN.id.to_owned())]
        );
        // The files show nothing about Wong, but they end before the restore.
        assert_eq!(missing(&new, &WONG), ["LastChangesLost"]);
        approve_twice(&new, &format!("{answer} --accept-gap"));
        assert!(missing(&new, &WONG).is_empty());
    }
}
