//! Makes each write to authenticators on a branch, for the test in `writes.rs`.

use client::rpc;
use credential::webauthn::software::SoftwarePasskey;
use proto::account::v1::Channel;
use proto::admin::v1::account_service_client::AccountServiceClient;
use proto::admin::v1::{ReportAccountStolenRequest, RevokeAuthenticatorRequest};
use proto::auth::v1::{self as auth, authenticator_service_client::AuthenticatorServiceClient};
use proto::line::v1::CarryForward;
use tests::calls::send;
use tests::cast::{OTP, Person, SIT};
use tests::cluster::{WEST, refused};
use tests::{Cluster, Token};

use super::front_end::{
    StepUpBy, add_app, begin_recovery, create_codes, enable, id_of, log_in_alone, remove, rename,
    set_up, step_up, titles,
};

/// `SIT`'s passkey and recovery codes from the primary.
pub(crate) struct Credentials {
    passkey: SoftwarePasskey,
    codes: Vec<String>,
}

pub(crate) async fn prepare(cluster: &Cluster) -> Credentials {
    Box::pin(enable(cluster)).await;
    let (passkey, codes) = set_up(cluster, &SIT).await;
    Credentials { passkey, codes }
}

async fn assert_no_password_reset(cluster: &Cluster) {
    let message = auth::RequestPasswordResetRequest {
        request_id: cluster.id(),
        user_id: SIT.id.to_owned(),
        portal: proto::account::v1::Portal::Dms.into(),
        ..Default::default()
    };
    let call = rpc!(AuthenticatorServiceClient::request_password_reset);
    assert_eq!(
        refused(send(&cluster.front(), &message, call).await),
        "PASSWORD_RESET_REFUSED"
    );
    let message = auth::BeginPasswordResetRequest {
        request_id: cluster.id(),
        ..Default::default()
    };
    let call = rpc!(AuthenticatorServiceClient::begin_password_reset);
    assert_eq!(
        refused(send(&cluster.front(), &message, call).await),
        "PASSWORD_RESET_REFUSED"
    );
    let message = auth::ConfirmPasswordResetRequest {
        request_id: cluster.id(),
        ..Default::default()
    };
    let call = rpc!(AuthenticatorServiceClient::confirm_password_reset);
    assert_eq!(
        refused(send(&cluster.front(), &message, call).await),
        "PASSWORD_RESET_REFUSED"
    );
}

/// Returns the token with which the changes were made.
pub(crate) async fn write_on_branch(cluster: &Cluster, held: &mut Credentials) -> Token {
    let Credentials { passkey, codes } = held;
    let begun = begin_recovery(cluster, &SIT, (OTP, &codes[0]), Channel::Authenticator).await;
    assert_eq!(refused(begun), "RECOVERY_ON_BRANCH");
    Box::pin(assert_no_password_reset(cluster)).await;
    let token = log_in_alone(cluster, &SIT, passkey).await.unwrap();
    for app in ["first", "second"] {
        let stepped = step_up(cluster, &token, StepUpBy::Passkey(passkey)).await;
        stepped.unwrap();
        let created = create_codes(cluster, &token).await;
        assert_eq!(refused(created), "RECOVERY_ON_BRANCH");
        let added = add_app(cluster, &token, "", app).await.unwrap();
        assert_eq!(added.carry_forward(), CarryForward::DiscardedAtRollover);
    }
    rename(cluster, &token, ("first", "Tablet")).await.unwrap();
    let stepped = step_up(cluster, &token, StepUpBy::Passkey(passkey)).await;
    stepped.unwrap();
    remove(cluster, &token, "second").await.unwrap();

    let message = RevokeAuthenticatorRequest {
        authenticator_id: id_of(cluster, &SIT, "Phone").await,
        request_id: cluster.id(),
        name: SIT.resource(),
        reason: "left in a taxi".to_owned(),
        ..RevokeAuthenticatorRequest::default()
    };
    let call = rpc!(AccountServiceClient::revoke_authenticator);
    let operator = cluster.operators_at(WEST);
    Box::pin(send(&operator, &message, call)).await.unwrap();
    assert_eq!(titles(cluster, &SIT).await, ["Tablet"]);
    token
}

pub(crate) async fn report_stolen(cluster: &Cluster, person: &Person) {
    let message = ReportAccountStolenRequest {
        request_id: cluster.id(),
        name: person.resource(),
        reason: "phished".to_owned(),
        ..ReportAccountStolenRequest::default()
    };
    let call = rpc!(AccountServiceClient::report_account_stolen);
    let operator = cluster.operators_at(WEST);
    let done = Box::pin(send(&operator, &message, call)).await.unwrap();
    assert_eq!(done.carry_forward(), CarryForward::DiscardedAtRollover);
    assert!(done.next_steps.concat().contains("resume the account"));
    assert!(titles(cluster, person).await.is_empty());
}

/// Asserts that, after the revocation was waived, the account is as it was at the boundary.
pub(crate) async fn assert_discarded(cluster: &Cluster, held: &mut Credentials) {
    assert_eq!(titles(cluster, &SIT).await, ["Phone"]);
    let login = log_in_alone(cluster, &SIT, &mut held.passkey).await;
    login.unwrap();
    let proofs = (OTP, held.codes[0].as_str());
    let begun = begin_recovery(cluster, &SIT, proofs, Channel::Authenticator).await;
    assert_eq!(begun.unwrap().codes_left_count, 9);
}
