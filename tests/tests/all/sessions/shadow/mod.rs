//! Tests shadow drills, and the codes and tokens that survive a change of line.

mod isolation;
mod life_cycle;
mod logins;
pub(crate) mod pause;

use client::{Endpoint, rpc};
use proto::auth::v1::auth_service_client::AuthServiceClient;
use proto::auth::v1::{ListLandingOptionsRequest, ListLandingOptionsResponse};
use proto::token::v1::token_service_client::TokenServiceClient;
use tests::calls::send;
use tests::cast::CARD;
use tests::shadow::DrillCallers;
use tests::{By, Cluster, Person, Token};
use tonic::Status;

const DRILL: &str = "shadow-1";
/// The participant whose people may log in during a drill.
const ENROLLED: &str = "C00001";

/// A cluster whose primary is serving, with everything that a shadow drill needs.
async fn prepared() -> (Cluster, DrillCallers) {
    let cluster = Box::pin(Cluster::start()).await;
    cluster.serves_at("2023-06-10 18:00").await;
    let callers = Box::pin(cluster.prepare_shadow(&[ENROLLED])).await;
    (cluster, callers)
}

/// Checks that a drill's front end gets the institution's settings, but nothing to log in to.
async fn assert_between_drills(front: &[Endpoint]) {
    let shown = landing(front).await.unwrap();
    assert!(shown.for_drills && shown.institution.is_some(), "{shown:?}");
    assert_eq!((shown.session, shown.options), (None, Vec::new()));
}

async fn landing(front: &[Endpoint]) -> Result<ListLandingOptionsResponse, Status> {
    let list = rpc!(AuthServiceClient::list_landing_options);
    send(front, &ListLandingOptionsRequest::default(), list).await
}

pub(crate) async fn is_active(back: &[Endpoint], token: &Token) -> bool {
    let message = token.introspection_request(token.scope(), true);
    let response = send(back, &message, rpc!(TokenServiceClient::introspect_token)).await;
    response.unwrap().introspection.unwrap().active
}

/// Makes one login attempt with the card and its initial password.
async fn by_card(
    cluster: &Cluster,
    front: &[Endpoint],
    person: &'static Person,
) -> Result<Token, Status> {
    let option = person.card_option();
    Box::pin(cluster.log_in_at(front, person, option, CARD, By::Card)).await
}
