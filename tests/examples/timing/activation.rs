//! Timing of activation code requests, which get the same response for every account.

use std::time::Duration;

use client::request;
use proto::account::v1::Portal;
use proto::auth::v1::RequestActivationRequest;
use proto::auth::v1::auth_service_client::AuthServiceClient;
use tests::Cluster;
use tokio::time::Instant;

use crate::code::People;
use crate::login::new_address;
use crate::{ResponseTimes, import, order};

const UNKNOWN: usize = 0;
const MAILED: usize = 1;
const SET_UP: usize = 2;
const KINDS: [&str; 4] = [
    "unknown user id",
    "account that is sent a code",
    "account that is set up",
    "locked account",
];

async fn time_request(cluster: &Cluster, user_id: &str, round: usize) -> Duration {
    let message = RequestActivationRequest {
        request_id: cluster.id(),
        user_id: user_id.to_owned(),
        portal: Portal::Ccms.into(),
        client_address: new_address(round),
    };
    let endpoint = cluster.front().into_iter().next().unwrap();
    let mut client = AuthServiceClient::new(endpoint.channel);
    let began = Instant::now();
    client.request_activation(request(message)).await.unwrap();
    began.elapsed()
}

/// Measures the response times for each kind of account.
pub(crate) async fn measure(cluster: &Cluster, tries: usize, people: &People) -> ResponseTimes {
    // Use a new account each time, because an account gets only three codes per hour.
    let fresh: Vec<String> = (0..tries).map(|number| format!("AFN{number:04}")).collect();
    import(cluster, &fresh, true).await;
    let mut timings = ResponseTimes::new("RequestActivation", &KINDS);
    for (round, fresh) in fresh.iter().enumerate() {
        for kind in order(round, KINDS.len()) {
            let unknown = format!("AUN{round:04}");
            let user_id = match kind {
                UNKNOWN => unknown.as_str(),
                MAILED => fresh,
                SET_UP => people.known[round % people.known.len()].id,
                _ => people.locked[round % people.locked.len()].id,
            };
            timings.record(kind, time_request(cluster, user_id, round).await);
        }
    }
    timings
}
