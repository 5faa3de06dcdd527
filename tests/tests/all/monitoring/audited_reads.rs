//! Checks that each read RPC that can name a person leaves one audit record (accounts.md, "Audit").
//!
//! The RPCs come from the proto descriptors. A new one fails this test until it is classified here.

use client::{Endpoint, request, request_as};
use prost::Message;
use proto::admin::v1 as admin;
use proto::admin::v1::Plain;
use proto::admin::v1::change_act::Act;
use proto::audit::v1 as audit;
use proto::oidc::v1 as oidc;
use proto::operator::v1 as operator;
use server::transport::method_table::{MethodTable, Rpc};
use tests::Cluster;
use tests::administration::Admin;
use tests::cast::{CHAN, CHEUNG, LEE};
use tests::cluster::{S1, S2};
use tests::raw::{send, send_request};

/// An encoded request, and whether the call must leave an audit record.
enum ReadCase {
    /// The response names people or operators' actions, so the read is recorded.
    Recorded(Vec<u8>),
    /// The response is not sensitive and names no person's actions (see decision 9).
    NotRecorded(Vec<u8>),
}

/// The cluster, and the ids of existing resources to use in requests.
struct ReadFixture<'a> {
    cluster: &'a Cluster,
    request: String,
    token_id: String,
    access_token: String,
}

fn message(rpc: &Rpc, fixture: &ReadFixture<'_>) -> ReadCase {
    use ReadCase::{NotRecorded, Recorded};
    let all = "participants/-".to_owned();
    let name = CHAN.resource();
    match rpc.path.trim_start_matches("/tidemark.") {
        "admin.v1.AccountService/GetAccount" => {
            Recorded(admin::GetAccountRequest { name }.encode_to_vec())
        }
        "admin.v1.AccountService/ListAccounts" => {
            let parent = all;
            let message = admin::ListAccountsRequest {
                parent,
                ..Default::default()
            };
            Recorded(message.encode_to_vec())
        }
        "admin.v1.AccountService/SearchAccounts" => {
            let message = admin::SearchAccountsRequest {
                parent: "participants/C00001".to_owned(),
                ..Default::default()
            };
            Recorded(message.encode_to_vec())
        }
        "admin.v1.AccountService/ListRoles" => {
            NotRecorded(admin::ListRolesRequest { parent: all }.encode_to_vec())
        }
        "admin.v1.AccountService/ListAccountTokens" => {
            Recorded(admin::ListAccountTokensRequest { name }.encode_to_vec())
        }
        "admin.v1.AccountService/GetAccountToken" => {
            let token_id = fixture.token_id.clone();
            Recorded(admin::GetAccountTokenRequest { token_id }.encode_to_vec())
        }
        "admin.v1.ChangeRequestService/GetChangeRequest" => {
            let name = fixture.request.clone();
            Recorded(admin::GetChangeRequestRequest { name }.encode_to_vec())
        }
        "admin.v1.ChangeRequestService/ListChangeRequests" => {
            let parent = all;
            let message = admin::ListChangeRequestsRequest {
                parent,
                ..Default::default()
            };
            Recorded(message.encode_to_vec())
        }
        "admin.v1.ChangeRequestService/ListAccessReviews" => {
            let message = admin::ListAccessReviewsRequest {
                parent: all,
                ..Default::default()
            };
            NotRecorded(message.encode_to_vec())
        }
        "admin.v1.ChangeRequestService/ListAccountReviews" => {
            let message = admin::ListAccountReviewsRequest {
                parent: all,
                administrators: true,
                ..Default::default()
            };
            Recorded(message.encode_to_vec())
        }
        "admin.v1.ChangeRequestService/ListActReviews" => {
            let parent = all;
            let message = admin::ListActReviewsRequest {
                parent,
                ..Default::default()
            };
            Recorded(message.encode_to_vec())
        }
        "operator.v1.RegistrationService/GetRegistration" => {
            let caller = "operator/alice".to_owned();
            Recorded(operator::GetRegistrationRequest { caller }.encode_to_vec())
        }
        "admin.v1.ParticipantService/GetParticipant" => {
            let name = "participants/C00001".to_owned();
            Recorded(admin::GetParticipantRequest { name }.encode_to_vec())
        }
        "admin.v1.ReadinessService/GetReadinessReport" => {
            Recorded(admin::GetReadinessReportRequest { parent: all }.encode_to_vec())
        }
        "admin.v1.ReadinessService/ListUnreadyAccounts" => {
            let parent = all;
            let message = admin::ListUnreadyAccountsRequest {
                parent,
                ..Default::default()
            };
            Recorded(message.encode_to_vec())
        }
        "admin.v1.AccountService/WatchAccountTokens"
        | "admin.v1.ParticipantService/ListParticipants"
        | "admin.v1.ReadinessService/GetMigration"
        | "audit.v1.AuditService/WatchAuditEvents"
        | "operator.v1.ApplicationService/ListApplications"
        | "operator.v1.ApprovalService/ListApprovals"
        | "operator.v1.RegistrationService/ListRegistrations"
        | "operator.v1.ScriptService/ListGrants"
        | "token.v1.TokenService/WatchRevocations" => Recorded(Vec::new()),
        "audit.v1.AuditService/GetCompletionMatrix" => {
            let message = audit::GetCompletionMatrixRequest {
                sessions: vec![S1.to_owned()],
            };
            Recorded(message.encode_to_vec())
        }
        "audit.v1.AuditService/ListAuditEvents" => {
            let line = "main".to_owned();
            let message = audit::ListAuditEventsRequest {
                line,
                ..Default::default()
            };
            Recorded(message.encode_to_vec())
        }
        "audit.v1.AuditService/ListDroppedChanges" => Recorded(Vec::new()),
        "audit.v1.AuditService/ExportAccessReport" => {
            let message = audit::ExportAccessReportRequest {
                parent: all,
                ..Default::default()
            };
            Recorded(message.encode_to_vec())
        }
        "audit.v1.AuditService/GetCheckpoint" => {
            let line = "main".to_owned();
            Recorded(audit::GetCheckpointRequest { line }.encode_to_vec())
        }
        "audit.v1.AuditService/ExportAudit" => {
            let line = "main".to_owned();
            Recorded(audit::ExportAuditRequest { line }.encode_to_vec())
        }
        "audit.v1.AuditService/ExportEvidence" => {
            let message = audit::ExportEvidenceRequest {
                run_digest: "0".repeat(64),
                ..Default::default()
            };
            Recorded(message.encode_to_vec())
        }
        "operator.v1.ClusterService/ExportLog" => {
            let line = "main".to_owned();
            Recorded(operator::ExportLogRequest { line }.encode_to_vec())
        }
        "operator.v1.SessionService/ListHolds" => Recorded(Vec::new()),
        "operator.v1.SessionService/PreviewRollover" => {
            let session = S2.to_owned();
            let message = operator::PreviewRolloverRequest {
                session,
                ..Default::default()
            };
            Recorded(message.encode_to_vec())
        }
        "operator.v1.SessionService/AttestDrill" => {
            let message = operator::AttestDrillRequest {
                check: operator::DrillCheck::Initiations.into(),
                ..Default::default()
            };
            Recorded(message.encode_to_vec())
        }
        "operator.v1.SessionService/GetEvidence" => {
            let session = S2.to_owned();
            let message = operator::GetEvidenceRequest {
                session,
                ..Default::default()
            };
            Recorded(message.encode_to_vec())
        }
        "audit.v1.AuditService/ListAuditTrails"
        | "audit.v1.AuditService/GetHistory"
        | "audit.v1.AuditService/ListSecondarySessions"
        | "audit.v1.RetentionService/GetRetention"
        | "auth.v1.AuthService/ListLandingOptions"
        | "auth.v1.AuthenticatorService/GetPasskeyChallenge"
        | "operator.v1.CalendarService/GetCalendar"
        | "operator.v1.CalendarService/LintCalendar"
        | "operator.v1.CanaryService/GetCanaries"
        | "operator.v1.ClockService/GetClock"
        | "operator.v1.ClockService/RepairClock"
        | "operator.v1.ClusterService/GetStatus"
        | "operator.v1.ClusterService/TestKeyUnwrap"
        | "operator.v1.KeyService/ListKeys"
        | "operator.v1.PolicyService/GetPolicy"
        | "operator.v1.NodeService/ListNodes"
        | "operator.v1.RevocationListService/GetRevocationList"
        | "operator.v1.SessionService/ListDrills"
        | "operator.v1.SessionService/ListSessions" => NotRecorded(Vec::new()),
        "oidc.v1.ProviderService/BatchCallEndpoint"
        | "oidc.v1.ProviderService/CheckLogout"
        | "oidc.v1.ProviderService/GetKeySet" => NotRecorded(Vec::new()),
        "oidc.v1.ProviderService/ListOwnApplications" => {
            let access_token = fixture.access_token.clone();
            NotRecorded(oidc::ListOwnApplicationsRequest { access_token }.encode_to_vec())
        }
        "operator.v1.CentreService/CheckSwitchover" => {
            let centre = "west".to_owned();
            NotRecorded(operator::CheckSwitchoverRequest { centre }.encode_to_vec())
        }
        "operator.v1.ClusterService/GetDigests" => {
            let line = "main".to_owned();
            NotRecorded(
                operator::GetDigestsRequest {
                    line,
                    ..Default::default()
                }
                .encode_to_vec(),
            )
        }
        unknown => panic!("add {unknown} to this match as Recorded or NotRecorded"),
    }
}

/// The endpoint of `node` that serves this RPC.
fn endpoint_for(cluster: &Cluster, rpc: &Rpc, node: u64) -> Endpoint {
    let endpoints = match rpc.service {
        "tidemark.auth.v1.AuthService"
        | "tidemark.auth.v1.AuthenticatorService"
        | "tidemark.oidc.v1.ProviderService" => cluster.front(),
        "tidemark.token.v1.TokenService" => cluster.back().to_vec(),
        _ => cluster.operators(1).to_vec(),
    };
    let mut node_endpoints = endpoints
        .into_iter()
        .filter(|endpoint| endpoint.node == node);
    node_endpoints.next().unwrap()
}

/// The number of this RPC's calls in the node's read log.
async fn recorded_reads(cluster: &Cluster, node: u64, rpc: &Rpc) -> usize {
    let mut endpoints = cluster.operators(1).iter();
    let endpoint = endpoints.find(|endpoint| endpoint.node == node).unwrap();
    let message = audit::ListAuditEventsRequest {
        line: "reads".to_owned(),
        page_size: 1_000,
        ..Default::default()
    };
    let mut client = audit::audit_service_client::AuditServiceClient::new(endpoint.channel.clone());
    let response = client.list_audit_events(request(message)).await.unwrap();
    let name = rpc.path.rsplit('/').next().unwrap();
    // Exclude this function's own listing of the read log, which is recorded too.
    let own = |detail: &str| detail.contains("line=reads");
    let events = response.into_inner().events;
    let rpc_events = events.iter().filter(|event| {
        let begun = event.kind == "Read" || event.kind == "WatchBegun";
        begun && event.detail_json.contains(&format!("{name} ")) && !own(&event.detail_json)
    });
    rpc_events.count()
}

#[tokio::test(flavor = "multi_thread")]
async fn read_rpc_is_audited_exactly_once_if_it_can_return_personal_data_and_otherwise_not() {
    let cluster = Box::pin(Cluster::start()).await;
    cluster.serves_at("2023-06-10 18:00").await;
    Box::pin(crate::authentication::passkeys::front_end::enable(&cluster)).await;
    let token = cluster.with_card(&CHEUNG).await;
    let operation = Act::Delete(Plain {});
    let made = cluster
        .make(Admin::Token(&token), &LEE.resource(), operation)
        .await;
    let live = cluster
        .tokens_of(Admin::Operator(1), &CHEUNG.resource())
        .await;
    let fixture = ReadFixture {
        cluster: &cluster,
        request: made.unwrap(),
        token_id: live.unwrap()[0].token_id.clone(),
        access_token: token.text.clone(),
    };
    let node = cluster.front()[0].node;
    let table = MethodTable::default();
    let (after_close, now): (Vec<&Rpc>, Vec<&Rpc>) = {
        // Skip the RPCs that need a lost primary, a promotion or expired records. Other tests cover them.
        let reads = table.rpcs().filter(|rpc| {
            !rpc.writes
                && ![
                    "/AssessPromotion",
                    "/Promote",
                    "/ReleaseSeals",
                    "/ExportArchive",
                    // It needs an upload first, so the recovery's own test checks its record.
                    "/DiffBackup",
                    // These return nothing but a number, and warnings about the caller's own files.
                    "/LoadArchives",
                    "/LoadTrail",
                    "/AssessReinstatement",
                    "/OpenUnplanned",
                ]
                .iter()
                .any(|end| rpc.path.ends_with(end))
        });
        reads.partition(|rpc| {
            rpc.path.ends_with("/PreviewRollover") || rpc.path.ends_with("/GetEvidence")
        })
    };
    assert!(now.len() > 25 && after_close.len() == 2);
    for rpc in now {
        let before = recorded_reads(fixture.cluster, node, rpc).await;
        let endpoint = endpoint_for(&cluster, rpc, node);
        let expected = if rpc.path.starts_with("/tidemark.auth.") && rpc.path.contains("/ListOwn") {
            // A person's own tokens or authenticators.
            let own = request_as(Vec::new(), &token.text);
            send_request(&endpoint, rpc.path, own).await.unwrap();
            1
        } else {
            let (bytes, expected) = match message(rpc, &fixture) {
                ReadCase::Recorded(bytes) => (bytes, 1),
                ReadCase::NotRecorded(bytes) => (bytes, 0),
            };
            let result = send(&endpoint, rpc.path, bytes).await;
            result.unwrap_or_else(|refused| panic!("{}: {refused:?}", rpc.path));
            expected
        };
        let after = recorded_reads(&cluster, node, rpc).await;
        assert_eq!(after - before, expected, "{}", rpc.path);
    }

    cluster.session_2().await;
    cluster.at("2023-06-10 23:00").await;
    cluster.closed().await;
    cluster.evidence().await;
    // The branch's audit trail is on the secondary's nodes.
    let node = cluster.operators_at("west")[0].node;
    for rpc in after_close {
        let before = recorded_reads(&cluster, node, rpc).await;
        let (ReadCase::Recorded(bytes) | ReadCase::NotRecorded(bytes)) = message(rpc, &fixture);
        let result = send(&endpoint_for(&cluster, rpc, node), rpc.path, bytes).await;
        result.unwrap_or_else(|refused| panic!("{}: {refused:?}", rpc.path));
        let after = recorded_reads(&cluster, node, rpc).await;
        assert_eq!(after - before, 1, "{}", rpc.path);
    }
    cluster.end().await;
}
