//! Tests the audit API: filters, delegated administrators' access, watches across lines, the read
//! log, and signed checkpoints.

use std::time::Duration;

use client::{Endpoint, request, request_as};
use credential::keys::checkpoint::{Checkpoint, Claim, PublicKey};
use proto::audit::v1::audit_service_client::AuditServiceClient;
use proto::audit::v1::watch_audit_events_response::What;
use proto::audit::v1::{
    AuditEvent, AuditFilter, ExportAuditRequest, GetCheckpointRequest, ListAuditEventsRequest,
    ListAuditEventsResponse, WatchAuditEventsRequest, WatchAuditEventsResponse,
};
use proto::operator::v1::Answer;
use tests::cast::{CHEUNG, LAU, NG};
use tests::cluster::{S1, S2, refused, until};
use tests::{Cluster, Token};
use tonic::{Request, Status, Streaming};

/// The time limit for a watch to deliver an event.
const WATCH_TIMEOUT: Duration = Duration::from_secs(20);

async fn list(
    endpoint: &Endpoint,
    token: Option<&Token>,
    line: &str,
    filter: AuditFilter,
) -> Result<ListAuditEventsResponse, Status> {
    let message = ListAuditEventsRequest {
        line: line.to_owned(),
        page_size: 1_000,
        page_token: String::new(),
        filter: Some(filter),
        newest_first: false,
    };
    let request = match token {
        Some(token) => request_as(message, &token.text),
        None => request(message),
    };
    let mut client = AuditServiceClient::new(endpoint.channel.clone());
    client
        .list_audit_events(request)
        .await
        .map(tonic::Response::into_inner)
}

#[tokio::test(flavor = "multi_thread")]
async fn each_audit_filter_returns_exactly_the_matching_records() {
    let cluster = Box::pin(Cluster::start()).await;
    cluster.serves_at("2023-06-10 18:00").await;
    cluster.with_card(&NG).await;
    cluster.serves_at("2023-06-10 18:05").await;
    let cheung = cluster.with_card(&CHEUNG).await;
    cluster.end_tokens_of(&cheung, &NG).await.unwrap();
    cluster.with_card(&LAU).await;
    let endpoint = &cluster.operators(1)[0];
    let all = list(endpoint, None, "main", AuditFilter::default()).await;
    let all = all.unwrap().events;
    let seconds = |event: &AuditEvent| event.time.as_ref().unwrap().seconds;
    let half = seconds(all.iter().rfind(|event| event.account == LAU.id).unwrap()) - 60;
    let time = |seconds| Some(prost_types::Timestamp { seconds, nanos: 0 });
    let session = |event: &AuditEvent| {
        let detail: serde_json::Value = serde_json::from_str(&event.detail_json).unwrap();
        detail["session"] == S1 || detail["detail"] == S1
    };
    let none = AuditFilter::default;
    type EventPredicate<'a> = Box<dyn Fn(&AuditEvent) -> bool + 'a>;
    let filters: [(AuditFilter, EventPredicate<'_>); 6] = [
        (
            AuditFilter {
                account: NG.id.into(),
                ..none()
            },
            Box::new(|one| one.account == NG.id),
        ),
        (
            AuditFilter {
                participant: "C00002".into(),
                ..none()
            },
            Box::new(|one| one.participant == "C00002"),
        ),
        (
            AuditFilter {
                kinds: vec!["TokensEnded".into(), "LoginBegun".into()],
                ..none()
            },
            Box::new(|one| ["TokensEnded", "LoginBegun"].contains(&&*one.kind)),
        ),
        (
            AuditFilter {
                from_time: time(half),
                ..none()
            },
            Box::new(|one| seconds(one) >= half),
        ),
        (
            AuditFilter {
                until_time: time(half),
                ..none()
            },
            Box::new(|one| seconds(one) < half),
        ),
        (
            AuditFilter {
                session: S1.into(),
                ..none()
            },
            Box::new(session),
        ),
    ];
    for (filter, is_match) in filters {
        let expected: Vec<u64> = all
            .iter()
            .filter(|one| is_match(one))
            .map(|one| one.sequence)
            .collect();
        assert!(
            !expected.is_empty() && expected.len() < all.len(),
            "{filter:?}"
        );
        let found = list(endpoint, None, "main", filter.clone())
            .await
            .unwrap()
            .events;
        let last = all.last().unwrap().sequence;
        let found: Vec<u64> = found
            .iter()
            .map(|one| one.sequence)
            .filter(|at| *at <= last)
            .collect();
        assert_eq!(found, expected, "{filter:?}");
    }
    // A malformed filter is an error, not an empty list.
    for bad in [
        AuditFilter {
            kinds: vec!["Nonsense".into()],
            ..none()
        },
        AuditFilter {
            account: "a b".into(),
            ..none()
        },
        AuditFilter {
            session: "../x".into(),
            ..none()
        },
    ] {
        let result = list(endpoint, None, "main", bad.clone()).await;
        assert!(refused(result).starts_with("MALFORMED_"), "{bad:?}");
    }
    cluster.end().await;
}

async fn watch(endpoint: &Endpoint, position: &str) -> Streaming<WatchAuditEventsResponse> {
    let message = WatchAuditEventsRequest {
        line: String::new(),
        position: position.to_owned(),
        from_start: false,
        filter: None,
    };
    let mut client = AuditServiceClient::new(endpoint.channel.clone());
    let response = client.watch_audit_events(Request::new(message)).await;
    response.unwrap().into_inner()
}

/// Returns the watch's next response that satisfies the predicate.
async fn next_matching(
    watch: &mut Streaming<WatchAuditEventsResponse>,
    what: &str,
    is_wanted: impl Fn(&str, &What) -> bool,
) -> WatchAuditEventsResponse {
    let search = async {
        loop {
            let response = watch
                .message()
                .await
                .unwrap()
                .expect("the watch must stay open");
            if is_wanted(&response.line, response.what.as_ref().unwrap()) {
                return response;
            }
        }
    };
    let found = tokio::time::timeout(WATCH_TIMEOUT, search).await;
    found.unwrap_or_else(|_| panic!("the watch did not deliver {what}"))
}

fn is_event(line: &str, kind: &str) -> impl Fn(&str, &What) -> bool {
    let (line, kind) = (line.to_owned(), kind.to_owned());
    move |at, what| at == line && matches!(what, What::Event(event) if event.kind == kind)
}

#[tokio::test(flavor = "multi_thread")]
async fn administrator_can_read_only_the_audit_records_of_their_own_firm() {
    let cluster = Box::pin(Cluster::start()).await;
    cluster.serves_at("2023-06-10 18:00").await;
    let token = cluster.with_card(&CHEUNG).await;
    cluster.suspend(&token, &NG).await.unwrap();
    let front = cluster.front().into_iter().next().unwrap();
    let none = AuditFilter::default;

    let own = list(&front, Some(&token), "main", none()).await.unwrap();
    assert!(
        own.events
            .iter()
            .any(|event| event.kind == "AccountSuspended")
    );
    assert!(own.events.iter().all(|event| event.participant == "C00001"));
    let other = AuditFilter {
        participant: "C00002".to_owned(),
        ..none()
    };
    let other_firm = list(&front, Some(&token), "main", other).await.unwrap();
    assert!(other_firm.events.is_empty());
    let nobody = list(&front, None, "main", none()).await;
    assert_eq!(refused(nobody), "TOKEN_EXPIRED");
    let reads = list(&front, Some(&token), "reads", none()).await;
    assert_eq!(refused(reads), "NOT_ALLOWED");
    let message = ExportAuditRequest {
        line: "main".to_owned(),
    };
    let exported = AuditServiceClient::new(front.channel.clone())
        .export_audit(request_as(message, &token.text))
        .await;
    assert_eq!(refused(exported), "NOT_ALLOWED");

    // The serving node records both successful lists in its read log, with the reader's id.
    let here = |endpoint: &&Endpoint| endpoint.node == front.node;
    let endpoint = cluster.operators(1).iter().find(here).unwrap();
    let recorded = list(endpoint, None, "reads", none()).await.unwrap().events;
    let by: Vec<_> = recorded
        .iter()
        .filter(|event| event.kind == "Read" && event.by == "C00001A1")
        .collect();
    assert_eq!(by.len(), 2, "{recorded:?}");
    assert!(by[0].detail_json.contains("ListAuditEvents line=main"));
    assert_eq!(by[0].participant, "C00001");
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn audit_stream_resumes_from_a_saved_position_and_follows_a_branch_from_start_to_end() {
    let cluster = Box::pin(Cluster::start()).await;
    cluster.serves_at("2023-06-10 18:00").await;
    let endpoint = cluster.operators_at("west").into_iter().next().unwrap();
    let mut watching = watch(&endpoint, "").await;
    let token = cluster.with_card(&CHEUNG).await;
    cluster.suspend(&token, &NG).await.unwrap();
    let suspension = next_matching(
        &mut watching,
        "a suspension",
        is_event("main", "AccountSuspended"),
    )
    .await;
    drop(watching);

    cluster.session_2().await;
    let mut watching = watch(&endpoint, &suspension.position).await;
    next_matching(
        &mut watching,
        "the boundary",
        is_event("main", "SessionOpened"),
    )
    .await;
    let began = |line: &str, what: &What| line == S2 && matches!(what, What::LineBegan(_));
    next_matching(&mut watching, "the branch", began).await;
    next_matching(
        &mut watching,
        "the branch's first event",
        is_event(S2, "BranchStarted"),
    )
    .await;
    cluster.with_card(&CHEUNG).await;
    next_matching(
        &mut watching,
        "a login on the branch",
        is_event(S2, "LoginVerified"),
    )
    .await;
    cluster.at("2023-06-10 23:00").await;
    cluster.closed().await;
    cluster.rolled_over(Answer::Waive).await;
    next_matching(
        &mut watching,
        "the rollover",
        is_event("main", "RolledOver"),
    )
    .await;
    let ended = |line: &str, what: &What| line == S2 && matches!(what, What::LineEnded(_));
    next_matching(&mut watching, "the branch's end", ended).await;
    drop(watching);
    let recorded = list(&endpoint, None, "reads", AuditFilter::default())
        .await
        .unwrap();
    let begun = recorded
        .events
        .iter()
        .filter(|event| event.kind == "WatchBegun");
    assert_eq!(begun.count(), 2);
    // The node detects a dropped watch after a short delay.
    let ended = until("the read log records the end of both watches", async || {
        let recorded = list(&endpoint, None, "reads", AuditFilter::default()).await;
        let mut recorded = recorded.unwrap().events;
        recorded.retain(|event| event.kind == "WatchEnded");
        (recorded.len() == 2).then_some(recorded)
    })
    .await;
    for event in ended {
        let detail: serde_json::Value = serde_json::from_str(&event.detail_json).unwrap();
        let detail = detail["detail"].as_str().unwrap();
        let event_count = detail.strip_prefix("WatchAuditEvents told ").unwrap();
        assert!(event_count.parse::<u64>().unwrap() > 0, "{detail}");
    }
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn signed_audit_checkpoint_verifies_with_the_cluster_public_key() {
    let cluster = Box::pin(Cluster::start()).await;
    let mut keys = Vec::new();
    for endpoint in cluster.operators(1) {
        let message = GetCheckpointRequest {
            line: "main".to_owned(),
        };
        let response = until("the node knows the cluster", async || {
            let mut client = AuditServiceClient::new(endpoint.channel.clone());
            client.get_checkpoint(request(message.clone())).await.ok()
        });
        let response = response.await.into_inner();
        let signed: Checkpoint =
            domain::primitives::encoding::decode(&response.checkpoint).unwrap();
        let key: PublicKey = response.public_key.parse().unwrap();
        assert!(signed.signed_by(&key));
        assert_eq!(signed.seen.claim, Claim::End);
        assert_eq!(signed.seen.head.sequence, response.event_count);
        assert_eq!(signed.seen.head.hash.to_string(), response.hash);
        keys.push(key);
    }
    // Every node signs with the key that was created at initialisation.
    assert!(keys.windows(2).all(|two| two[0] == two[1]));
    cluster.end().await;
}

/// Exports a line's audit trail, and returns the first error, if any.
async fn export_error(endpoint: &Endpoint, line: &str) -> Option<Status> {
    let message = ExportAuditRequest {
        line: line.to_owned(),
    };
    let mut client = AuditServiceClient::new(endpoint.channel.clone());
    let mut parts = match client.export_audit(request(message)).await {
        Ok(parts) => parts.into_inner(),
        Err(status) => return Some(status),
    };
    loop {
        match parts.message().await {
            Ok(Some(_)) => {}
            Ok(None) => return None,
            Err(status) => return Some(status),
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn audit_export_error_for_a_damaged_checkpoint_names_its_folder() {
    let cluster = Box::pin(Cluster::start()).await;
    let endpoint = &cluster.operators(1)[0];
    let trails = cluster
        .folder()
        .join(format!("nodes/{}/data/audit", endpoint.node));
    let signatures = until("the node has signed its trail", async || {
        let trails = std::fs::read_dir(&trails).ok()?.filter_map(Result::ok);
        let mut trails =
            trails.filter(|trail| trail.file_name().to_string_lossy().starts_with("main"));
        let signatures = trails.next()?.path().join("checkpoints");
        signatures.exists().then_some(signatures)
    })
    .await;
    assert!(export_error(endpoint, "main").await.is_none());
    let mut bytes = std::fs::read(&signatures).unwrap();
    *bytes.last_mut().unwrap() ^= 1;
    std::fs::write(&signatures, bytes).unwrap();
    let error = export_error(endpoint, "main").await.unwrap();
    let folder = signatures.parent().unwrap().to_string_lossy();
    assert!(error.message().contains(&*folder), "{error:?}");
    cluster.end().await;
}
