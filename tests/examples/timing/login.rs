//! Helpers that time failing logins, for both methods.

use std::time::Duration;

use client::request;
use domain::auth::attempts::KNOWN_MAX;
use proto::auth::v1::auth_service_client::AuthServiceClient;
use proto::auth::v1::verify_factor_request::Factor;
use proto::auth::v1::{BeginLoginRequest, BeginLoginResponse, VerifyFactorRequest};
use tests::cast::{CARD, CCMS_CARD, CCMS_OTP, OTP};
use tests::lock::address;
use tests::{Cluster, Person};
use tokio::time::Instant;
use tonic::Status;

/// A login method.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum LoginMethod {
    Card,
    Code,
}

impl LoginMethod {
    fn option(self) -> &'static str {
        match self {
            Self::Card => CCMS_CARD,
            Self::Code => CCMS_OTP,
        }
    }

    /// Returns the password that all accounts have for this method, or a wrong one.
    pub(crate) fn password(self, right: bool) -> &'static str {
        match (self, right) {
            (Self::Card, true) | (Self::Code, false) => CARD,
            (Self::Card, false) | (Self::Code, true) => OTP,
        }
    }
}

/// An address that has never logged in. Each round gets a new one, to avoid the per-address rate
/// limit.
pub(crate) fn new_address(round: usize) -> String {
    format!("198.18.{}.{}", round / 250, round % 250 + 1)
}

pub(crate) async fn begin(
    cluster: &Cluster,
    method: LoginMethod,
    (user_id, password): (&str, &str),
    client_address: &str,
) -> (BeginLoginResponse, Duration) {
    let message = BeginLoginRequest {
        request_id: cluster.id(),
        user_id: user_id.to_owned(),
        option: method.option().to_owned(),
        password: password.to_owned(),
        client_address: client_address.to_owned(),
    };
    let endpoint = cluster.front().into_iter().next().unwrap();
    let mut client = AuthServiceClient::new(endpoint.channel);
    let began = Instant::now();
    let response = client.begin_login(request(message)).await.unwrap();
    let took = began.elapsed();
    (response.into_inner(), took)
}

pub(crate) async fn verify(
    cluster: &Cluster,
    login_id: &str,
    factor: Factor,
    client_address: &str,
) -> (Result<(), Status>, Duration) {
    let message = VerifyFactorRequest {
        request_id: cluster.id(),
        login_id: login_id.to_owned(),
        factor: Some(factor),
        client_address: client_address.to_owned(),
        user_agent: String::new(),
    };
    let endpoint = cluster.front().into_iter().next().unwrap();
    let mut client = AuthServiceClient::new(endpoint.channel);
    let began = Instant::now();
    let response = client.verify_factor(request(message)).await;
    (response.map(drop), began.elapsed())
}

/// The number of attempts on locked accounts before every failure counter imposes a delay.
pub(crate) fn tries_between_delays(people: usize) -> usize {
    people * (KNOWN_MAX + 1)
}

/// Returns the locked account and the address for a round. Each round uses another failure counter.
pub(crate) fn locked(people: &[&Person], round: usize) -> (String, String) {
    let turn = round % tries_between_delays(people.len());
    let person = people[turn / (KNOWN_MAX + 1)];
    (person.id.to_owned(), address(turn % (KNOWN_MAX + 1)))
}
