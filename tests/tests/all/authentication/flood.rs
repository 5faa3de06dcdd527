//! Floods a node with logins at the production hashing cost (accounts.md, "Login").
//!
//! Excess calls are shed with a retry delay. A flood through one front end, on one account or from
//! one address must not block other users. Rate-limited calls must not fill the log.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use client::{Endpoint, request, request_as};
use credential::password::phc::Params;
use futures::future::join_all;
use proto::account::v1::{Channel as OtpChannel, Portal};
use proto::admin::v1::Plain;
use proto::admin::v1::change_act::Act;
use proto::auth::v1::auth_service_client::AuthServiceClient;
use proto::auth::v1::verify_factor_request::Factor;
use proto::auth::v1::{
    BeginInitiationRequest, BeginLoginRequest, ConfirmInitiationRequest, LogoutRequest,
    RequestActivationRequest, ResendCodeRequest, VerifyFactorRequest,
};
use tests::Cluster;
use tests::administration::Admin;
use tests::cast::{CARD, CCMS_CARD, CHAN, CHEUNG, NG, OTP, SIT};
use tests::cluster::{TIMETABLE, refused};
use tests::token::ADDRESS;
use tidemark::render::refusal;
use tonic::transport::Channel;
use tonic::{Request, Status};

/// The flood's connections, and concurrent calls on each. Together they exceed the hashing queue.
const CONNECTIONS: usize = 4;
const CALLS: usize = 120;
/// The time limit for a normal login, while the flood's calls wait for many seconds.
const LOGIN_TIME_MAX: Duration = Duration::from_secs(2);
/// The number of normal logins during the flood.
const LOGINS: usize = 12;

/// The client addresses of the flood and of the normal users.
const FLOOD: &str = "198.51.100.7";
const OTHERS: &str = "192.0.2.1";

async fn begin(
    channel: &Channel,
    id: String,
    (who, from): (String, &str),
    password: &str,
) -> Result<(), Status> {
    let mut request = Request::new(BeginLoginRequest {
        request_id: id,
        user_id: who,
        option: CCMS_CARD.to_owned(),
        password: password.to_owned(),
        client_address: from.to_owned(),
    });
    request.set_timeout(Duration::from_secs(60));
    AuthServiceClient::new(channel.clone())
        .begin_login(request)
        .await
        .map(drop)
}

/// Floods node 1 through `web-1` with the user ids from `user_id_for`, while a normal user logs in
/// through `others`. Returns the number of flood calls served, and the rejections by reason.
async fn log_in_during_flood(
    cluster: &Cluster,
    others: &Channel,
    user_id_for: impl Fn(usize, usize) -> String,
) -> (usize, BTreeMap<String, usize>) {
    let chan = || (CHAN.id.to_owned(), OTHERS);
    begin(others, cluster.id(), chan(), CARD).await.unwrap();
    let mut flood = Vec::new();
    for connection in 0..CONNECTIONS {
        let channel = cluster.dial_front("web-1", 1);
        for call in 0..CALLS {
            let (channel, id) = (channel.clone(), cluster.id());
            let who = (user_id_for(connection, call), FLOOD);
            let began = async move { begin(&channel, id, who, OTP).await };
            flood.push(tokio::spawn(began));
        }
    }
    let mut slowest = Duration::ZERO;
    for _ in 0..LOGINS {
        let began = Instant::now();
        begin(others, cluster.id(), chan(), CARD).await.unwrap();
        slowest = slowest.max(began.elapsed());
    }
    let under_way = flood.iter().filter(|call| !call.is_finished()).count();
    assert!(
        under_way > 0,
        "the flood was over before the others logged in"
    );
    assert!(
        slowest < LOGIN_TIME_MAX,
        "a login took {slowest:?} during the flood"
    );

    let (mut served, mut refused) = (0, BTreeMap::new());
    for ended in join_all(flood).await {
        match ended.unwrap() {
            Ok(()) => served += 1,
            Err(status) => {
                let reason = refusal::reason(&status).unwrap();
                assert!(refusal::retry_after(&status).is_some(), "{status:?}");
                *refused.entry(reason).or_default() += 1;
            }
        }
    }
    (served, refused)
}

#[tokio::test(flavor = "multi_thread")]
async fn login_flood_through_one_front_end_does_not_block_another_front_end() {
    let cluster = Box::pin(Cluster::with_cost(TIMETABLE, Params::STANDARD)).await;
    cluster.serves_at("2023-06-10 18:00").await;
    let other = cluster.dial_front("web-2", 1);
    let nobody = |connection, call| format!("NOBODY{connection}N{call}");
    let (served, refused) = log_in_during_flood(&cluster, &other, nobody).await;
    assert!(served > 0, "{refused:?}");
    let reasons: Vec<&str> = refused.keys().map(String::as_str).collect();
    assert_eq!(reasons, ["HASHING_QUEUE_FULL"]);
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn login_flood_from_one_ip_address_does_not_block_other_users_of_that_front_end() {
    let cluster = Box::pin(Cluster::with_cost(TIMETABLE, Params::STANDARD)).await;
    cluster.serves_at("2023-06-10 18:00").await;
    let same = cluster.dial_front("web-1", 1);
    let nobody = |connection, call| format!("NOBODY{connection}N{call}");
    let (served, refused) = log_in_during_flood(&cluster, &same, nobody).await;
    assert!(served > 0, "{refused:?}");
    let reasons: Vec<&str> = refused.keys().map(String::as_str).collect();
    assert_eq!(reasons, ["HASHING_QUEUE_FULL"]);
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn login_flood_on_one_account_does_not_block_other_users_of_that_front_end() {
    let cluster = Box::pin(Cluster::with_cost(TIMETABLE, Params::STANDARD)).await;
    cluster.serves_at("2023-06-10 18:00").await;
    let same = cluster.dial_front("web-1", 1);
    let one = |_, _| NG.id.to_owned();
    let (served, refused) = log_in_during_flood(&cluster, &same, one).await;
    assert!(served > 0, "{refused:?}");
    assert!(refused.contains_key("HASHING_QUEUE_FULL"), "{refused:?}");
    // Guesses on one account can also hit the account's rate limit.
    let known = ["HASHING_QUEUE_FULL", "RATE_LIMITED"];
    let unknown = refused
        .keys()
        .find(|reason| !known.contains(&reason.as_str()));
    assert_eq!(unknown, None, "{refused:?}");
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn logins_that_the_hashing_queue_refuses_do_not_use_up_an_offices_rate_limit() {
    let cluster = Box::pin(Cluster::with_cost(TIMETABLE, Params::STANDARD)).await;
    cluster.serves_at("2023-06-10 18:00").await;
    let channels: Vec<_> = (0..CONNECTIONS)
        .map(|_| cluster.dial_front("web-1", 1))
        .collect();
    let calls = (0..TOO_MANY).zip(channels.iter().cycle());
    let calls = calls.map(|(number, channel)| {
        let who = (format!("NOBODY{number}"), FLOOD);
        begin(channel, cluster.id(), who, OTP)
    });
    let ended = join_all(calls).await.into_iter();
    let reasons: BTreeSet<String> = ended.filter_map(rejection_reason).collect();
    assert_eq!(Vec::from_iter(reasons), ["HASHING_QUEUE_FULL"]);
    let colleague = (CHAN.id.to_owned(), FLOOD);
    let begun = begin(&channels[0], cluster.id(), colleague, CARD).await;
    assert_eq!(rejection_reason(begun), None);
    cluster.end().await;
}

/// An id that matches no login or initiation.
const UNKNOWN_ID: &str = "07070707070707070707070707070707";
/// More calls than one address's rate limit allows in a burst.
const TOO_MANY: usize = 800;

async fn request_activation_from(
    cluster: &Cluster,
    channel: Channel,
    from: &str,
) -> Result<(), Status> {
    let message = RequestActivationRequest {
        request_id: cluster.id(),
        user_id: "NOBODY".to_owned(),
        portal: Portal::Ccms.into(),
        client_address: from.to_owned(),
    };
    let mut rpc_request = request(message);
    rpc_request.set_timeout(Duration::from_secs(60));
    AuthServiceClient::new(channel)
        .request_activation(rpc_request)
        .await
        .map(drop)
}

/// Sends concurrent activation requests from one address. Returns how many were served.
async fn flood_with_activations(cluster: &Cluster, from: &str, calls: usize) -> usize {
    let channels: Vec<_> = (0..CONNECTIONS)
        .map(|_| cluster.dial_front("web-1", 1))
        .collect();
    let requests = (0..calls)
        .zip(channels.iter().cycle())
        .map(|(_, channel)| request_activation_from(cluster, channel.clone(), from));
    let mut served = 0;
    for ended in join_all(requests).await {
        match ended {
            Ok(()) => served += 1,
            Err(status) => {
                assert!(refusal::retry_after(&status).is_some(), "{status:?}");
                assert_eq!(refusal::reason(&status).unwrap(), "RATE_LIMITED");
            }
        }
    }
    served
}

fn rejection_reason<T>(result: Result<T, Status>) -> Option<String> {
    refusal::reason(&result.err()?)
}

/// Calls each unauthenticated RPC once, with made-up values. Returns each rejection reason, if any.
async fn call_unauthenticated_rpcs(
    cluster: &Cluster,
    channel: &Channel,
    who: &str,
) -> Vec<Option<String>> {
    let mut client = AuthServiceClient::new(channel.clone());
    let address = || FLOOD.to_owned();
    let login = begin(channel, cluster.id(), (who.to_owned(), FLOOD), CARD);
    let mut reasons = vec![rejection_reason(login.await)];
    let verify = VerifyFactorRequest {
        request_id: cluster.id(),
        login_id: UNKNOWN_ID.to_owned(),
        factor: None,
        client_address: address(),
        user_agent: String::new(),
    };
    reasons.push(rejection_reason(
        client.verify_factor(request(verify)).await,
    ));
    let resend = ResendCodeRequest {
        request_id: cluster.id(),
        login_id: UNKNOWN_ID.to_owned(),
        client_address: address(),
    };
    reasons.push(rejection_reason(client.resend_code(request(resend)).await));
    let initiation = BeginInitiationRequest {
        request_id: cluster.id(),
        user_id: who.to_owned(),
        portal: Portal::Ccms.into(),
        activation_code: "AAAA-AAAA".to_owned(),
        channel: OtpChannel::Authenticator.into(),
        client_address: address(),
        proof: None,
        ..BeginInitiationRequest::default()
    };
    reasons.push(rejection_reason(
        client.begin_initiation(request(initiation)).await,
    ));
    let confirmation = ConfirmInitiationRequest {
        request_id: cluster.id(),
        initiation_id: UNKNOWN_ID.to_owned(),
        code: "12345678".to_owned(),
        new_password: OTP.to_owned(),
        client_address: address(),
        ..ConfirmInitiationRequest::default()
    };
    reasons.push(rejection_reason(
        client.confirm_initiation(request(confirmation)).await,
    ));
    let logout = LogoutRequest {
        request_id: cluster.id(),
        client_address: address(),
    };
    reasons.push(rejection_reason(
        client.logout(request_as(logout, "invented")).await,
    ));
    reasons
}

#[tokio::test(flavor = "multi_thread")]
async fn flood_from_a_rate_limited_ip_address_does_not_fill_the_raft_log_s13_s23() {
    let mut cluster = Box::pin(Cluster::start()).await;
    cluster.serves_at("2023-06-10 18:00").await;
    let channel = cluster.dial_front("web-1", 1);
    let served = flood_with_activations(&cluster, FLOOD, TOO_MANY).await;
    assert!((1..TOO_MANY).contains(&served), "{served}");

    // The rate limit admits one call every two seconds. Exhaust it, so at most one passes below.
    while flood_with_activations(&cluster, FLOOD, 20).await > 0 {}
    for who in [CHAN.id, "NOBODY"] {
        let reasons = call_unauthenticated_rpcs(&cluster, &channel, who).await;
        let waits = reasons
            .iter()
            .flatten()
            .filter(|reason| *reason == "RATE_LIMITED");
        assert!(waits.count() + 1 >= reasons.len(), "{who}: {reasons:?}");
    }
    let entries = || {
        cluster
            .node(1)
            .lines()
            .main()
            .state()
            .header()
            .applied
            .index
    };
    let before = entries();
    let again = flood_with_activations(&cluster, FLOOD, TOO_MANY).await;
    assert!(again < TOO_MANY / 10, "{again} were served");
    let written = entries() - before;
    assert!(written < 100, "{written} entries");

    let normal_user = (CHAN.id.to_owned(), OTHERS);
    begin(&channel, cluster.id(), normal_user, CARD)
        .await
        .unwrap();
    // Rejected calls are counted per address, and recorded each minute or when the node stops.
    cluster.stop(1).await;
    let events = cluster.audit(cluster.operators(1), "main").await;
    let counted = events
        .iter()
        .filter(|event| event.kind == "AttemptsUnheard");
    let from_flood = counted.filter(|event| event.detail_json.contains(FLOOD));
    let records = from_flood.count();
    assert!((1..10).contains(&records), "{records}");
    cluster.end().await;
}

/// An endpoint for node 1 only, because rate limits are per node.
fn first_endpoint(cluster: &Cluster) -> [Endpoint; 1] {
    [Endpoint {
        node: 1,
        centre: cluster.centre().to_string(),
        channel: cluster.dial_front("web-1", 1),
    }]
}

#[tokio::test(flavor = "multi_thread")]
async fn login_attempts_before_the_session_opens_do_not_use_up_the_rate_limit() {
    let cluster = Box::pin(Cluster::start()).await;
    cluster.at("2023-06-10 17:59").await;
    let endpoint = first_endpoint(&cluster);
    let [Endpoint { channel, .. }] = &endpoint;
    let early = cluster.begin(&endpoint, &CHAN, CCMS_CARD, CARD).await;
    assert_eq!(refused(early), "SESSION_CLOSED");
    let person = |number| (format!("OFFICE{number}"), ADDRESS);
    for number in 0..TOO_MANY {
        let early = begin(channel, cluster.id(), person(number), CARD).await;
        assert_eq!(refused(early), "SESSION_CLOSED");
    }

    cluster.serves_at("2023-06-10 18:00").await;
    for number in 0..500 {
        let begun = begin(channel, cluster.id(), person(number), CARD).await;
        begun.unwrap();
    }
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn login_in_progress_completes_even_if_its_ip_address_becomes_rate_limited() {
    let cluster = Box::pin(Cluster::start()).await;
    cluster.serves_at("2023-06-10 18:00").await;
    let endpoint = first_endpoint(&cluster);
    let begun = cluster
        .begin(&endpoint, &CHAN, CCMS_CARD, CARD)
        .await
        .unwrap();
    let served = flood_with_activations(&cluster, ADDRESS, TOO_MANY).await;
    assert!((1..TOO_MANY).contains(&served), "{served}");
    while flood_with_activations(&cluster, ADDRESS, 20).await > 0 {}

    let signed = cluster.sign(&CHAN, begun.card_challenge.as_ref());
    let ended = cluster.verify(&endpoint, &begun.login_id, Factor::Card(signed));
    ended.await.unwrap();
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn administrators_at_a_rate_limited_address_still_reset_and_suspend_an_account() {
    let cluster = Box::pin(Cluster::start()).await;
    cluster.serves_at("2023-06-10 18:00").await;
    cluster.sets_up_app(&CHAN).await;
    let maker = cluster.with_card(&CHEUNG).await;
    let checker = cluster.with_card(&SIT).await;
    flood_with_activations(&cluster, ADDRESS, TOO_MANY).await;
    while flood_with_activations(&cluster, ADDRESS, 20).await > 0 {}

    let (name, reset) = (CHAN.resource(), Act::ResetBoth(Plain {}));
    let made = cluster
        .make(Admin::Token(&maker), &name, reset)
        .await
        .unwrap();
    cluster
        .approve_change(Admin::Token(&checker), &made)
        .await
        .unwrap();
    cluster.suspend(&maker, &CHAN).await.unwrap();
    cluster.end().await;
}
