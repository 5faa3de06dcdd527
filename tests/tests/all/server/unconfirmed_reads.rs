//! Operators' reads of the main line, with and without a peer that can confirm that they are
//! current (replication.md, "Protection").

use std::time::Duration;

use consensus::Proposal;
use consensus::replication::line;
use domain::access::approval::Act;
use domain::access::policy::Policy;
use domain::topology::protection::Mode;
use domain::{Actor, Command};
use proto::audit::v1::audit_service_client::AuditServiceClient;
use proto::audit::v1::watch_audit_events_response::What;
use proto::audit::v1::{ListAuditEventsRequest, WatchAuditEventsRequest};
use proto::header::{PROTECTION, UNCONFIRMED};
use proto::operator::v1::calendar_service_client::CalendarServiceClient;
use proto::operator::v1::policy_service_client::PolicyServiceClient;
use proto::operator::v1::session_service_client::SessionServiceClient;
use proto::operator::v1::{
    GetCalendarRequest, GetPolicyRequest, ListSessionsRequest, SetPolicyRequest,
};
use tests::cluster::{Cluster, Shape, until};
use tonic::{Request, Response, Status};

use super::support::{EAST, WEST};

/// The deadline for each read. It is shorter than the time that a call waits for a leader.
const READ_TIMEOUT: Duration = Duration::from_secs(4);

fn with_timeout<T>(message: T) -> Request<T> {
    let mut request = Request::new(message);
    request.set_timeout(READ_TIMEOUT);
    request
}

/// Returns a response's protection header, if any.
fn protection_header<T>(response: &Result<Response<T>, Status>) -> Option<String> {
    let value = response.as_ref().unwrap().metadata().get(PROTECTION)?;
    Some(value.to_str().unwrap().to_owned())
}

/// Returns the protection headers of a node's policy, calendar, session and audit responses.
async fn protection_headers(cluster: &Cluster, node: u64) -> [Option<String>; 4] {
    let channel = cluster.dial_operator(1, node);
    let policy = PolicyServiceClient::new(channel.clone())
        .get_policy(with_timeout(GetPolicyRequest {}))
        .await;
    let calendar = CalendarServiceClient::new(channel.clone())
        .get_calendar(with_timeout(GetCalendarRequest {}))
        .await;
    let sessions = SessionServiceClient::new(channel.clone())
        .list_sessions(with_timeout(ListSessionsRequest::default()))
        .await;
    let list = ListAuditEventsRequest {
        line: "main".to_owned(),
        ..ListAuditEventsRequest::default()
    };
    let events = AuditServiceClient::new(channel)
        .list_audit_events(with_timeout(list))
        .await;
    [
        protection_header(&policy),
        protection_header(&calendar),
        protection_header(&sessions),
        protection_header(&events),
    ]
}

async fn wait_until_confirmed(cluster: &Cluster, node: u64) {
    until("everything is confirmed", async || {
        let protection_headers = protection_headers(cluster, node).await;
        protection_headers.iter().all(Option::is_none).then_some(())
    })
    .await;
}

fn unconfirmed() -> [Option<String>; 4] {
    [(); 4].map(|()| Some(UNCONFIRMED.to_owned()))
}

async fn set_strict_mode(cluster: &Cluster) {
    let state = cluster.node(EAST).lines().main().state();
    let policy = Policy {
        protection: Mode::Strict,
        ..state.policy().clone()
    };
    let act = Act::Policy(Box::new(policy.clone()), None);
    for operator in [1, 2] {
        let request = SetPolicyRequest {
            request_id: cluster.id(),
            policy_toml: toml::to_string(&policy).unwrap(),
            approval: Some(cluster.signed(operator, &act).await),
            ..SetPolicyRequest::default()
        };
        let mut client = PolicyServiceClient::new(cluster.dial_operator(operator, EAST));
        client
            .set_policy(tests::calls::update(request))
            .await
            .unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn read_that_cannot_reach_the_other_centre_returns_local_state_flagged_as_unconfirmed() {
    let mut cluster = Cluster::small(Shape::TwoCentres).await;
    set_strict_mode(&cluster).await;
    for node in [EAST, WEST] {
        wait_until_confirmed(&cluster, node).await;
    }

    // Without the secondary, a write is committed but its caller gets no acknowledgement.
    cluster.stop_node(WEST).await;
    let main = cluster.node(EAST).lines().main();
    let mut calendar = main.state().calendar().clone();
    calendar.holidays.insert("2023-06-22".parse().unwrap());
    let set = Proposal {
        actor: Actor::Operator("alice".parse().unwrap()),
        request: None,
        command: Command::SetCalendar(Box::new(calendar)),
        address: None,
    };
    let set = main.propose(set).await;
    assert!(matches!(set, Err(line::Error::OutcomeUnknown)), "{set:?}");
    let channel = cluster.dial_operator(2, EAST);
    let shown = CalendarServiceClient::new(channel)
        .get_calendar(with_timeout(GetCalendarRequest {}))
        .await;
    assert_eq!(protection_header(&shown).as_deref(), Some(UNCONFIRMED));
    assert_eq!(shown.unwrap().into_inner().holidays, ["2023-06-22"]);
    assert_eq!(protection_headers(&cluster, EAST).await, unconfirmed());

    // Without the primary, the secondary returns its local state within the deadline.
    cluster.start_node(WEST).await.unwrap();
    wait_until_confirmed(&cluster, WEST).await;
    cluster.stop_node(EAST).await;
    assert_eq!(protection_headers(&cluster, WEST).await, unconfirmed());
    let watch = WatchAuditEventsRequest {
        line: "main".to_owned(),
        from_start: true,
        ..WatchAuditEventsRequest::default()
    };
    let mut watch = AuditServiceClient::new(cluster.dial_operator(1, WEST))
        .watch_audit_events(watch)
        .await
        .unwrap()
        .into_inner();
    let first = watch.message().await.unwrap().unwrap();
    assert!(matches!(first.what, Some(What::Event(_))), "{first:?}");
    assert!(first.unconfirmed);
    drop(watch);
    cluster.end().await;
}
