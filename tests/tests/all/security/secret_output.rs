//! Checks the QR code of an authenticator key, and that `Debug` output hides secrets.

use proto::account::v1::Channel;
use proto::auth::v1::begin_initiation_request::Proof;
use proto::auth::v1::verify_factor_request::Factor;
use proto::auth::v1::{
    BeginInitiationResponse, BeginLoginRequest, BeginRecoveryRequest, ConfirmInitiationResponse,
    CreateRecoveryCodesResponse, LogInWithPasskeyResponse, VerifyFactorRequest,
    VerifyFactorResponse,
};
use tests::cast::{CARD, LEE, WONG};
use tests::{Cluster, Person};

async fn start_initiation(
    cluster: &Cluster,
    person: &Person,
    channel: Channel,
) -> BeginInitiationResponse {
    cluster.request_activation(person).await.unwrap();
    let code = cluster.mailed(person, "activation-code").await;
    let proof = Proof::CardPassword(CARD.to_owned());
    let begun = cluster.begin_initiation(person, &code, proof, channel);
    begun.await.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn totp_qr_code_and_secret_returned_by_initiation_are_hidden_in_debug_output() {
    let cluster = Box::pin(Cluster::pair()).await;
    cluster.serves_at("2023-06-10 18:00").await;
    let begun = start_initiation(&cluster, &WONG, Channel::Authenticator).await;
    let app = begun.authenticator.as_ref().unwrap();
    let drawn = credential::otp::qr::svg(&app.otpauth_uri).unwrap();
    assert_eq!(app.qr_code_svg, *drawn, "the QR code must encode this key");
    assert!(app.otpauth_uri.contains(&app.secret_base32));
    assert!(app.qr_code_svg.len() <= credential::otp::qr::SVG_BYTES_MAX);
    for printed in [
        format!("{begun:?}"),
        format!("{begun:#?}"),
        format!("{app:?}"),
    ] {
        for secret in [&*app.secret_base32, "otpauth", "<svg"] {
            assert!(!printed.contains(secret), "{printed}");
        }
    }
    // The e-mail channel has no authenticator key.
    let begun = start_initiation(&cluster, &LEE, Channel::Email).await;
    assert!(begun.authenticator.is_none());
    cluster.end().await;
}

#[test]
fn debug_output_of_a_message_with_secrets_shows_only_its_name_r52() {
    let request = BeginLoginRequest {
        user_id: "C00001U1".to_owned(),
        password: "ferry pier seven".to_owned(),
        ..BeginLoginRequest::default()
    };
    assert_eq!(format!("{request:?}"), "BeginLoginRequest { .. }");
    let request = VerifyFactorRequest {
        factor: Some(Factor::Code("755224".to_owned())),
        ..VerifyFactorRequest::default()
    };
    assert_eq!(format!("{request:?}"), "VerifyFactorRequest { .. }");
    assert_eq!(format!("{:?}", request.factor), "Some(Factor { .. })");
    let response = VerifyFactorResponse {
        access_token: "a token".to_owned(),
        ..VerifyFactorResponse::default()
    };
    assert_eq!(format!("{response:?}"), "VerifyFactorResponse { .. }");
    let login = Some(response);
    assert!(!format!("{:?}", LogInWithPasskeyResponse { login }).contains("a token"));
    for printed in [
        format!("{:?}", BeginRecoveryRequest::default()),
        format!("{:?}", ConfirmInitiationResponse::default()),
        format!("{:?}", CreateRecoveryCodesResponse::default()),
    ] {
        assert!(printed.ends_with(" { .. }"), "{printed}");
    }
}
