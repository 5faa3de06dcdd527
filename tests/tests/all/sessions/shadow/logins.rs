//! Tests people's logins on a shadow branch, where the main line has the last word.

use client::{Endpoint, request, request_as, rpc};
use domain::auth::attempts::FREE_FAILURES;
use proto::auth::v1::auth_service_client::AuthServiceClient;
use proto::auth::v1::verify_factor_request::Factor;
use proto::auth::v1::{BeginLoginRequest, ListOwnTokensRequest, LogoutRequest, ResendCodeRequest};
use proto::token::v1::token_service_client::TokenServiceClient;
use tests::calls::send;
use tests::cast::{APP, CARD, CARD_S2, CCMS_CARD, CCMS_OTP, CHAN, LAU, LEE, NG, OTP, WONG};
use tests::cluster::refused;
use tests::token::ADDRESS;
use tests::{By, Cluster, Person};

use super::{DRILL, by_card, is_active, prepared};

pub(super) const NOBODY: Person = Person {
    id: "C00001U9",
    ..CHAN
};

#[tokio::test(flavor = "multi_thread")]
async fn a_code_works_on_only_one_line_and_failures_count_on_the_main_line() {
    let (cluster, callers) = Box::pin(prepared()).await;
    cluster.sets_up_app(&WONG).await;
    cluster.open_shadow(&callers, DRILL, true).await;
    let (primary, drill) = (cluster.front(), cluster.at_secondary(&callers.front));
    let by_code = async |front: &[Endpoint], code: &str| {
        let code = By::Code(code.to_owned());
        Box::pin(cluster.log_in_at(front, &WONG, CCMS_OTP, OTP, code)).await
    };

    let code = cluster.app_code(&WONG, APP).await;
    let token = by_code(&drill, &code).await.unwrap();
    assert!(is_active(&cluster.at_secondary(&callers.back), &token).await);
    assert!(!cluster.is_valid(&token, token.scope()).await);
    let again = by_code(&primary, &code).await;
    assert_eq!(refused(again), "CREDENTIALS_REJECTED");

    let code = cluster.app_code(&WONG, APP).await;
    by_code(&primary, &code).await.unwrap();
    let again = by_code(&drill, &code).await;
    assert_eq!(refused(again), "CREDENTIALS_REJECTED");
    let main = cluster.node(1).lines().main().read_state().await.unwrap();
    let wong = main.account(&WONG.id.parse().unwrap()).unwrap();
    assert_eq!(wong.otp.as_ref().unwrap().failures, 1);

    // Wrong passwords at the drill delay the primary, alike for an unknown user id.
    for person in [&NG, &NOBODY] {
        for _ in 0..FREE_FAILURES {
            let begun = cluster.begin(&drill, person, CCMS_CARD, "not it").await;
            begun.unwrap();
        }
        for front in [&primary, &drill] {
            let delayed = cluster.begin(front, person, CCMS_CARD, CARD).await;
            assert_eq!(refused(delayed), "RATE_LIMITED", "{}", person.id);
        }
    }
    let unknown = cluster.log_in_at(&drill, &NOBODY, CCMS_OTP, OTP, By::Code(code));
    assert_eq!(refused(unknown.await), "CREDENTIALS_REJECTED");
    let other_firm = by_card(&cluster, &drill, &LAU).await;
    assert_eq!(refused(other_firm), "NOT_ENROLLED");
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_retried_step_on_a_shadow_branch_runs_once_and_mails_one_code() {
    let (cluster, callers) = Box::pin(prepared()).await;
    cluster.sets_up_mail(&LEE).await;
    cluster.open_shadow(&callers, DRILL, true).await;
    let drill = cluster.at_secondary(&callers.front);

    let begin = BeginLoginRequest {
        request_id: cluster.id(),
        user_id: LEE.id.to_owned(),
        option: CCMS_OTP.to_owned(),
        password: OTP.to_owned(),
        client_address: ADDRESS.to_owned(),
    };
    let begun = send(&drill, &begin, rpc!(AuthServiceClient::begin_login)).await;
    let login_id = begun.unwrap().login_id;
    let retried = send(&drill[1..], &begin, rpc!(AuthServiceClient::begin_login)).await;
    assert_eq!(retried.unwrap().login_id, login_id);
    cluster.mailed(&LEE, "login-code").await;

    cluster.ignore_old_mail().await;
    let resend = ResendCodeRequest {
        request_id: cluster.id(),
        login_id: login_id.clone(),
        client_address: ADDRESS.to_owned(),
    };
    for front in [&drill[..], &drill[1..]] {
        let sent = send(front, &resend, rpc!(AuthServiceClient::resend_code)).await;
        sent.unwrap();
    }
    let code = cluster.mailed(&LEE, "login-code").await;
    let verify = cluster.verification(&login_id, Factor::Code(code));
    let verified = send(&drill, &verify, rpc!(AuthServiceClient::verify_factor)).await;
    verified.unwrap();
    let retried = send(&drill, &verify, rpc!(AuthServiceClient::verify_factor)).await;
    assert_eq!(refused(retried), "ALREADY_DONE");

    let mut mails = cluster.mails();
    mails.retain(|mail| mail.kind == "login-code");
    let marks: Vec<bool> = mails.iter().map(|mail| mail.drill).collect();
    assert_eq!(marks, [true, true], "{mails:?}");
    cluster.end().await;
}

/// Logs out at one node, without a retry.
async fn log_out(cluster: &Cluster, front: &Endpoint, token: &str) -> Result<(), tonic::Status> {
    let message = LogoutRequest {
        request_id: cluster.id(),
        client_address: ADDRESS.to_owned(),
    };
    let mut client = AuthServiceClient::new(front.channel.clone());
    client.logout(request_as(message, token)).await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_suspension_a_new_password_or_a_lost_primary_refuses_logins_and_tokens_on_the_branch() {
    let (mut cluster, callers) = Box::pin(prepared()).await;
    cluster.open_shadow(&callers, DRILL, true).await;
    let front = cluster.at_secondary(&callers.front);
    let back = cluster.at_secondary(&callers.back);
    let mut auth = AuthServiceClient::new(front[0].channel.clone());
    let suspended = by_card(&cluster, &front, &NG).await.unwrap();
    let changed = by_card(&cluster, &front, &CHAN).await.unwrap();
    let untouched = by_card(&cluster, &front, &WONG).await.unwrap();
    assert!(is_active(&back, &suspended).await && is_active(&back, &changed).await);

    cluster.suspend_serving(&NG).await.unwrap();
    let at_primary = cluster.with_card(&CHAN).await;
    let change = cluster.change_password(&at_primary, CARD, CARD_S2).await;
    change.unwrap();
    for token in [&suspended, &changed] {
        assert!(!is_active(&back, token).await, "{}", token.person.id);
        let own = request_as(ListOwnTokensRequest::default(), &token.text);
        assert_eq!(refused(auth.list_own_tokens(own).await), "TOKEN_EXPIRED");
        let login = by_card(&cluster, &front, token.person).await;
        assert_eq!(refused(login), "CREDENTIALS_REJECTED");
    }
    let new = cluster.log_in_at(&front, &CHAN, CCMS_CARD, CARD_S2, By::Card);
    assert_eq!(refused(new.await), "CREDENTIALS_REJECTED");
    assert!(is_active(&back, &untouched).await);

    cluster.stop_together(&[1, 2, 3]).await;
    let mut tokens = TokenServiceClient::new(back[0].channel.clone());
    let check = request(untouched.introspection_request(untouched.scope(), false));
    let begin = request(BeginLoginRequest {
        request_id: cluster.id(),
        user_id: WONG.id.to_owned(),
        option: CCMS_CARD.to_owned(),
        password: CARD.to_owned(),
        client_address: ADDRESS.to_owned(),
    });
    let (check, begin) = tokio::join!(tokens.introspect_token(check), auth.begin_login(begin));
    assert_eq!(refused(check), "NO_LEADER");
    assert_eq!(refused(begin), "NO_LEADER");
    log_out(&cluster, &front[0], &untouched.text).await.unwrap();
    let again = log_out(&cluster, &front[0], &untouched.text).await;
    assert_eq!(refused(again), "TOKEN_EXPIRED");
    cluster.end().await;
}
