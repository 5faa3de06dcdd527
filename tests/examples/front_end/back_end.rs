//! A back end: it validates users' tokens, and watches for revocations.

use proto::account::v1::Portal;
use proto::token::v1::token_service_client::TokenServiceClient;
use proto::token::v1::watch_revocations_response::Event;
use proto::token::v1::{IntrospectTokenRequest, Introspection, WatchRevocationsRequest};
use tests::cast::TAM;

use super::FrontEnd;

/// Checks whether the token is valid for the scope that the back end needs.
async fn introspect(service: &TokenServiceClient, token: &str) -> Introspection {
    let message = IntrospectTokenRequest {
        access_token: token.to_owned(),
        portal: Portal::Ccms.into(),
        scope: "online-functions".to_owned(),
        // The user was active, so reset the token's idle timeout.
        activity: true,
        ..IntrospectTokenRequest::default()
    };
    let mut service = service.clone();
    let response = service.introspect_token(client::request(message)).await;
    response.unwrap().into_inner().introspection.unwrap()
}

/// Validates a token, logs its user out, and receives the revocation from the stream.
pub(super) async fn validate_and_watch(web: &FrontEnd<'_>) {
    let endpoints = drill::scenario::at(web.cluster.back(), &web.cluster.centre());
    let service = TokenServiceClient::new(endpoints.first().unwrap().channel.clone());
    // Streams have no deadline. After a disconnect, resume from the last position at any node.
    let now = WatchRevocationsRequest::default();
    let mut revocations = service.clone().watch_revocations(now).await;
    let revocations = revocations.as_mut().unwrap().get_mut();

    let token = web.log_in_by_card(&TAM).await;
    let found = introspect(&service, &token).await;
    println!("back end: active {}, {}", found.active, found.account);
    assert!(found.active);
    web.log_out(&token).await;
    // A heartbeat without an event arrives each second. After two seconds of silence or an error,
    // do not trust cached results until the stream resumes at another node.
    let event = loop {
        let message = revocations.message().await.unwrap().unwrap();
        if let Some(event) = message.event {
            break event;
        }
    };
    match event {
        Event::TokenEnded(one) => {
            println!("back end: ended {}…", one.token_digest.get(..16).unwrap())
        }
        Event::ParticipantEnded(firm) => {
            println!("back end: revalidate the tokens of {}", firm.participant)
        }
        Event::AllEnded(_) => println!("back end: clear the cache"),
    }
    assert!(!introspect(&service, &token).await.active);
}
