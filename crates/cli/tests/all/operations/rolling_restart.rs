//! Checks that SIGTERM stops a node without failing or stalling its in-flight calls.

#![allow(clippy::print_stdout, reason = "the test prints its measurements")]

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use client::rpc;
use futures::future::join_all;
use proto::admin::v1::participant_service_client::ParticipantServiceClient;
use proto::admin::v1::{CreateParticipantRequest, Participant};
use proto::token::v1::token_service_client::TokenServiceClient;
use tests::Token;
use tests::calls::send;
use tests::cast::WONG;
use tests::cluster::EAST;

use crate::cluster::{Cluster, until};
use crate::grpc_clients::GrpcClients;

/// The target is one second; the margin is for a debug build on a busy machine. It must stay below
/// the three seconds that a stopping node waits for stuck calls.
const DELAY_MAX: Duration = Duration::from_millis(2_500);
const PAUSE: Duration = Duration::from_millis(10);

/// Alternates a write and a token check until `stop`, trying primary node `first` first. Returns
/// each call's duration. Avoids password hashing, which has low priority and waits for a free core.
async fn call_until(
    cluster: &tests::Cluster,
    first: usize,
    token: &Token,
    stop: &AtomicBool,
) -> Vec<Duration> {
    let mut operators = cluster.operators_at(EAST);
    let mut back = drill::scenario::at(cluster.back(), &cluster.centre());
    operators.rotate_left(first);
    back.rotate_left(first);
    let (introspect_request, mut durations) = (
        token.introspection_request(token.scope(), false),
        Vec::new(),
    );
    while !stop.load(Ordering::SeqCst) {
        let message = CreateParticipantRequest {
            request_id: cluster.id(),
            participant: Some(Participant {
                name: format!("participants/R{first}X{:05}", durations.len()),
                title: "A firm".to_owned(),
                ..Participant::default()
            }),
            ..CreateParticipantRequest::default()
        };
        let began = Instant::now();
        let create = rpc!(ParticipantServiceClient::create_participant);
        send(&operators, &message, create).await.unwrap();
        durations.push(began.elapsed());
        let began = Instant::now();
        let checked = send(
            &back,
            &introspect_request,
            rpc!(TokenServiceClient::introspect_token),
        )
        .await;
        assert!(checked.unwrap().introspection.unwrap().active);
        durations.push(began.elapsed());
        tokio::time::sleep(PAUSE).await;
    }
    durations
}

/// Ends the load even if the restarts panic.
struct SetOnDrop<'a>(&'a AtomicBool);

impl Drop for SetOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::SeqCst);
    }
}

#[test]
fn no_call_fails_or_stalls_during_a_rolling_restart() {
    let mut cluster = Cluster::start();
    let grpc = GrpcClients::connect(&cluster);
    let (runtime, api) = (&grpc.runtime, &grpc.cluster);
    runtime.block_on(api.serves_at("2023-06-10 18:00"));
    let token = runtime.block_on(api.with_card(&WONG));
    let stop = AtomicBool::new(false);
    let (calls, stops) = std::thread::scope(|scope| {
        let load = scope.spawn(|| {
            let clients = (0..3).map(|client| call_until(api, client, &token, &stop));
            runtime.block_on(join_all(clients)).concat()
        });
        let end_load = SetOnDrop(&stop);
        // Restart a learner, then every voter, so that the leader is restarted at least once.
        let stops = [4, 1, 2, 3].map(|node| {
            let began = Instant::now();
            let (code, log) = cluster.terminate(node);
            let took = began.elapsed();
            assert_eq!(code, 0, "node {node}: {log}");
            cluster.spawn(&[node]);
            until("the node is back", || {
                cluster.is_healthy(EAST, &node.to_string())
            });
            took
        });
        drop(end_load);
        (load.join().unwrap(), stops)
    });
    let slowest = calls.iter().max().unwrap();
    println!(
        "rolling restart: slowest of {} calls {slowest:.2?}; stops took {stops:.2?}",
        calls.len()
    );
    assert!(*slowest < DELAY_MAX, "{slowest:?}");
    assert!(stops.iter().all(|took| *took < DELAY_MAX), "{stops:?}");
}
