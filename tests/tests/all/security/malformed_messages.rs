//! Checks that every RPC rejects malformed and oversized messages clearly, and changes nothing.

use client::Endpoint;
use credential::pki::revocation::LIST_BYTES_MAX;
use proto::operator::v1::session_service_client::SessionServiceClient;
use server::transport::method_table::{MethodTable, Rpc};
use tests::Cluster;
use tests::raw::send;
use tidemark::render::refusal;
use tonic::{Code, Request};

/// An unterminated varint, which is invalid for every message type.
const GARBAGE: [u8; 48] = [0xff; 48];
/// Larger than a listener's message size limit.
const TOO_LARGE: usize = 2 * server::config::MESSAGE_BYTES_MAX;

fn endpoint_for(cluster: &Cluster, rpc: &Rpc) -> Endpoint {
    let endpoints = match rpc.service {
        "tidemark.auth.v1.AuthService"
        | "tidemark.auth.v1.AuthenticatorService"
        | "tidemark.oidc.v1.ProviderService" => cluster.front(),
        "tidemark.token.v1.TokenService" => cluster.back().to_vec(),
        _ => cluster.operators(1).to_vec(),
    };
    endpoints.into_iter().next().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn malformed_or_oversized_message_is_rejected_and_changes_nothing() {
    let cluster = Box::pin(Cluster::start()).await;
    cluster.serves_at("2023-06-10 18:00").await;
    Box::pin(crate::authentication::passkeys::front_end::enable(&cluster)).await;
    let before = cluster.agreed_digests().await;
    let table = MethodTable::default();
    for rpc in table.rpcs() {
        let endpoint = endpoint_for(&cluster, rpc);
        let too_large = match rpc.service {
            "tidemark.operator.v1.RevocationListService" => LIST_BYTES_MAX + TOO_LARGE,
            _ => TOO_LARGE,
        };
        for (bytes, expected) in [
            (GARBAGE.to_vec(), "MALFORMED_MESSAGE"),
            (vec![0; too_large], "MESSAGE_TOO_LARGE"),
        ] {
            let Err(refused) = send(&endpoint, rpc.path, bytes).await else {
                panic!(
                    "{}: the call succeeded instead of failing with {expected}",
                    rpc.path
                );
            };
            assert_eq!(
                refused.code(),
                Code::InvalidArgument,
                "{} {refused:?}",
                rpc.path
            );
            let reason = refusal::reason(&refused);
            assert_eq!(reason.as_deref(), Some(expected), "{}", rpc.path);
        }
        // Some RPCs accept an empty message. None may fail with an internal error.
        if let Err(refused) = send(&endpoint, rpc.path, Vec::new()).await {
            let reason = refusal::reason(&refused);
            assert!(reason.is_some(), "{}: {refused:?}", rpc.path);
            assert_ne!(refused.code(), Code::Internal, "{}", rpc.path);
        }
    }
    let after = cluster.agreed_digests().await;
    assert_eq!(after.account, before.account);
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn rpc_sent_to_the_wrong_listener_is_rejected_as_unknown() {
    let cluster = Box::pin(Cluster::start()).await;
    let front = cluster.front().into_iter().next().unwrap();
    let refused = SessionServiceClient::new(front.channel)
        .list_sessions(Request::new(Default::default()))
        .await
        .unwrap_err();
    assert_eq!(refusal::reason(&refused).as_deref(), Some("UNKNOWN_RPC"));
    cluster.end().await;
}
