//! Calls every RPC that writes to the serving line during session 2, and checks that the rollover
//! leaves no trace of it (R46). The RPCs come from the proto descriptors, so a new one fails this
//! test until it is added here.

use client::{request, request_as};
use drill::scenario::at;
use proto::account::v1::{Channel as OtpChannel, Method};
use proto::admin::v1::change_act::Act;
use proto::admin::v1::{NewAccount, ParticipantState, Plain};
use proto::auth::v1::auth_service_client::AuthServiceClient;
use proto::auth::v1::begin_initiation_request::Proof;
use proto::auth::v1::verify_factor_request::Factor;
use proto::auth::v1::{EndOwnTokensRequest, ListOwnTokensRequest, ResendCodeRequest};
use proto::operator::v1::Answer;
use proto::token::v1::BatchIntrospectTokensRequest;
use proto::token::v1::IntrospectTokenRequest;
use proto::token::v1::token_service_client::TokenServiceClient;
use server::transport::method_table::{MethodTable, Target};
use tests::administration::Admin;
use tests::calls::call;
use tests::cast::{
    APP, CARD, CARD_S2, CCMS_CARD, CCMS_OTP, CCMS_REPORTS, CHAN, CHEUNG, HO, LAU, LEE, MAK, NG,
    OTP, OTP_S2, SIT, TAM, WONG, YIP,
};
use tests::cluster::{S2, refused};
use tests::token::ADDRESS;
use tests::{By, Cluster, Token};

use crate::authentication::passkeys::branch_writes as passkeys;

/// A participant without accounts.
const LONE_FIRM: &str = "C00009";

/// The tokens, codes and ids that people still hold after session 2.
#[derive(Default)]
struct BranchLeftovers {
    tokens: Vec<Token>,
    /// Pending logins, each with its mailed code.
    logins: Vec<(String, String)>,
    /// Pending initiations, each with its channel code.
    initiations: Vec<(String, String)>,
    /// An unused activation code of a card holder.
    activation: Option<String>,
    /// The unused second half of another activation code.
    half: Option<String>,
    step_up: Option<String>,
    replacement: Option<(String, String)>,
    /// An OpenID Connect client's refresh token.
    refresh_token: Option<String>,
}

#[tokio::test(flavor = "multi_thread")]
async fn every_kind_of_write_works_on_a_branch_and_none_survives_rollover_r46_i6() {
    let cluster = Box::pin(Cluster::start()).await;
    cluster.serves_at("2023-06-10 18:00").await;
    for person in [&WONG, &LAU, &TAM, &CHEUNG] {
        cluster.sets_up_app(person).await;
    }
    cluster.sets_up_mail(&LEE).await;
    let mut passkey = Box::pin(passkeys::prepare(&cluster)).await;
    cluster.create_firm(LONE_FIRM).await.unwrap();
    Box::pin(cluster.declares_roles(&[])).await;
    Box::pin(super::canaries::prepare(&cluster)).await;
    Box::pin(super::machines::prepare(&cluster)).await;
    Box::pin(crate::applications::provider_writes::prepare(&cluster)).await;
    let boundary = cluster.session_2().await;

    let mut leftovers = BranchLeftovers::default();
    let token = Box::pin(passkeys::write_on_branch(&cluster, &mut passkey)).await;
    leftovers.tokens.push(token);
    for path in serving_writes() {
        Box::pin(call_in_session_2(&cluster, &path, &mut leftovers)).await;
    }
    cluster.at("2023-06-10 23:00").await;
    for token in &leftovers.tokens {
        cluster.wait_until_invalid(token).await;
    }
    let done = cluster.rolled_over(Answer::Waive).await;
    let forgotten = done.evidence.unwrap().forgotten;
    for kind in [
        "PasswordChanged",
        "ChannelReplaced",
        "AuthenticatorAdded",
        "AuthenticatorRenamed",
        "AuthenticatorRemoved",
        "Initiated",
        "AccountSuspended",
        "AccountReportedStolen",
        "AccountCreated",
        "AccountRenamed",
        "CardRevoked",
        "ChangeRequested",
        "ParticipantSuspended",
    ] {
        let listed = forgotten
            .iter()
            .any(|change| normalise_kind(&change.kind) == normalise_kind(kind));
        assert!(listed, "{kind} is not listed as discarded");
    }

    // The accounts match the boundary in both centres, and in a replay of the exported log, which
    // has no branch entries (I4).
    let digests = cluster.agreed_digests().await;
    assert_eq!(digests.account, boundary.digests.unwrap().account);
    for node in [1, 4] {
        let log = cluster.export(node).await;
        let replayed = consensus::storage::export::replay(&log, None).unwrap();
        let account = replayed.state.digests().account.to_string();
        assert_eq!(account, digests.account, "node {node}");
    }

    cluster.serves_at("2023-06-12 08:00").await;
    assert_leftovers_rejected(&cluster, &leftovers).await;
    cluster.with_app(&WONG).await;
    cluster.with_app(&LAU).await;
    cluster.with_app(&CHEUNG).await;
    cluster.with_card(&CHAN).await;
    cluster.with_card(&NG).await;
    cluster.with_card(&HO).await;
    Box::pin(passkeys::assert_discarded(&cluster, &mut passkey)).await;
    cluster.end().await;
}

/// The paths of all RPCs that write to the serving line, with `CloseSession` last.
fn serving_writes() -> Vec<String> {
    let table = MethodTable::default();
    let rpcs = table
        .rpcs()
        .filter(|rpc| rpc.writes && rpc.line == Target::Serving);
    let mut paths: Vec<String> = rpcs.map(|rpc| rpc.path.to_owned()).collect();
    assert!(paths.len() > 15, "{paths:?}");
    // The stolen account is of no use to later calls.
    paths.sort_by_key(|path| (path.ends_with("/CloseSession"), path.ends_with("Stolen")));
    paths
}

/// Normalises an event kind to lower-case letters only.
fn normalise_kind(kind: &str) -> String {
    let letters = kind.chars().filter(char::is_ascii_alphabetic);
    letters.map(|letter| letter.to_ascii_lowercase()).collect()
}

/// Makes a successful call to the RPC. Panics if it fails, or if the RPC is not listed here.
async fn call_in_session_2(cluster: &Cluster, path: &str, leftovers: &mut BranchLeftovers) {
    let front = cluster.front();
    match path.trim_start_matches("/tidemark.") {
        // Called by `passkeys::write_on_branch`.
        "auth.v1.AuthenticatorService/LogInWithPasskey"
        | "auth.v1.AuthenticatorService/BeginAddAuthenticator"
        | "auth.v1.AuthenticatorService/ConfirmAddAuthenticator"
        | "auth.v1.AuthenticatorService/RenameAuthenticator"
        | "auth.v1.AuthenticatorService/RemoveAuthenticator"
        | "admin.v1.AccountService/RevokeAuthenticator" => {}
        // A branch refuses these, which `passkeys::write_on_branch` checks.
        "auth.v1.AuthenticatorService/CreateRecoveryCodes"
        | "auth.v1.AuthenticatorService/RequestPasswordReset"
        | "auth.v1.AuthenticatorService/BeginPasswordReset"
        | "auth.v1.AuthenticatorService/ConfirmPasswordReset"
        | "auth.v1.AuthenticatorService/BeginRecovery" => {}
        "operator.v1.CanaryService/BeginCanaryInitiation" => {
            Box::pin(super::canaries::write_on_branch(cluster)).await;
        }
        // Called with the initiation above.
        "operator.v1.CanaryService/ConfirmCanaryInitiation"
        | "operator.v1.CanaryService/LogInCanary"
        | "operator.v1.CanaryService/ChangeCanaryPassword" => {}
        "auth.v1.AuthService/BeginLogin" => {
            // Leave the login pending. It must not be usable on Monday.
            cluster.ignore_old_mail().await;
            let begun = cluster
                .begin(&front, &LEE, CCMS_REPORTS, OTP)
                .await
                .unwrap();
            let code = cluster.mailed(&LEE, "login-code").await;
            leftovers.logins.push((begun.login_id, code));
        }
        "audit.v1.AuditService/ExplainLogin" => {
            let admin = cluster.with_card(&CHEUNG).await;
            crate::portal::help_desk::explain(cluster, &admin, CHAN.id)
                .await
                .unwrap();
        }
        "auth.v1.AuthService/VerifyFactor" => {
            leftovers.tokens.push(cluster.with_card(&CHAN).await);
            leftovers.tokens.push(cluster.with_card(&MAK).await);
            leftovers.tokens.push(cluster.with_app(&WONG).await);
        }
        "auth.v1.AuthService/ResendCode" => {
            let begun = cluster
                .begin(&front, &LEE, CCMS_REPORTS, OTP)
                .await
                .unwrap();
            cluster.mailed(&LEE, "login-code").await;
            cluster.ignore_old_mail().await;
            let message = ResendCodeRequest {
                request_id: cluster.id(),
                login_id: begun.login_id.clone(),
                client_address: ADDRESS.to_owned(),
            };
            call(&front, |channel| {
                let message = message.clone();
                async move {
                    AuthServiceClient::new(channel)
                        .resend_code(request(message))
                        .await
                }
            })
            .await
            .unwrap();
            let code = cluster.mailed(&LEE, "login-code").await;
            leftovers.logins.push((begun.login_id, code));
        }
        "auth.v1.AuthService/Logout" => {
            let token = cluster.with_card(&CHAN).await;
            cluster.log_out(&token).await.unwrap();
            leftovers.tokens.push(token);
        }
        "auth.v1.AuthService/RequestActivation" => {
            cluster.request_activation(&CHAN).await.unwrap();
            leftovers.activation = Some(cluster.mailed(&CHAN, "activation-code").await);
        }
        "auth.v1.AuthService/BeginInitiation" => {
            cluster.request_activation(&MAK).await.unwrap();
            let code = cluster.mailed(&MAK, "activation-code").await;
            let proof = Proof::CardPassword(CARD.to_owned());
            let begun = cluster
                .begin_initiation(&MAK, &code, proof, OtpChannel::Email)
                .await
                .unwrap();
            let code = cluster.mailed(&MAK, "channel-code").await;
            leftovers.initiations.push((begun.initiation_id, code));
        }
        "auth.v1.AuthService/ConfirmInitiation" => {
            let proof = Proof::CardPassword(CARD.to_owned());
            cluster
                .initiate(&NG, proof, OtpChannel::Authenticator, OTP_S2)
                .await
                .unwrap();
            let by = By::App(APP);
            let token = cluster.log_in(&NG, CCMS_OTP, OTP_S2, by).await;
            leftovers.tokens.push(token.unwrap());
        }
        "auth.v1.AuthService/BeginStepUp" => {
            let token = cluster.with_app(&WONG).await;
            leftovers.step_up = Some(cluster.begin_step_up(&token).await.unwrap());
            leftovers.tokens.push(token);
        }
        "auth.v1.AuthService/VerifyStepUp" => {
            let token = cluster.with_app(&WONG).await;
            let step_up = cluster.begin_step_up(&token).await.unwrap();
            let code = cluster.app_code(&WONG, APP).await;
            cluster
                .verify_step_up(&token, &step_up, &code)
                .await
                .unwrap();
            leftovers.tokens.push(token);
        }
        "auth.v1.AuthService/BeginReplaceChannel" => {
            let token = cluster.with_app(&TAM).await;
            let step_up = cluster.begin_step_up(&token).await.unwrap();
            let code = cluster.app_code(&TAM, APP).await;
            cluster
                .verify_step_up(&token, &step_up, &code)
                .await
                .unwrap();
            let begun = cluster.begin_replace(&token, &step_up, OTP).await.unwrap();
            let enrolment = begun.authenticator.as_ref();
            let code = cluster.channel_code(&TAM, "never", enrolment).await;
            leftovers.replacement = Some((begun.replacement_id, code));
            leftovers.tokens.push(token);
        }
        "auth.v1.AuthService/ConfirmReplaceChannel" => {
            let token = cluster.with_app(&LAU).await;
            cluster.replace_app(&token, OTP, "app-s2").await.unwrap();
            let by = By::App("app-s2");
            let token = cluster.log_in(&LAU, CCMS_OTP, OTP, by).await.unwrap();
            leftovers.tokens.push(token);
        }
        "auth.v1.AuthService/ChangePassword" => {
            // A login with the new password shows that the change worked.
            let token = cluster.with_app(&CHEUNG).await;
            cluster.change_password(&token, OTP, OTP_S2).await.unwrap();
            let by = By::App(APP);
            let token = cluster
                .log_in(&CHEUNG, CHEUNG.otp_option(), OTP_S2, by)
                .await;
            leftovers.tokens.push(token.unwrap());
            let token = cluster.with_card(&TAM).await;
            cluster
                .change_password(&token, CARD, CARD_S2)
                .await
                .unwrap();
            let token = cluster.log_in(&TAM, CCMS_CARD, CARD_S2, By::Card).await;
            leftovers.tokens.push(token.unwrap());
        }
        "auth.v1.AuthService/EndOwnTokens" => {
            let token = cluster.with_card(&CHAN).await;
            let message = EndOwnTokensRequest {
                request_id: cluster.id(),
                token_id: String::new(),
                client_address: ADDRESS.to_owned(),
            };
            let ended = call(&front, |channel| {
                let message = message.clone();
                let text = token.text.clone();
                async move {
                    AuthServiceClient::new(channel)
                        .end_own_tokens(request_as(message, &text))
                        .await
                }
            })
            .await
            .unwrap();
            assert!(ended.ended_count > 0);
            leftovers.tokens.push(token);
        }
        "admin.v1.AccountService/SuspendAccount" => {
            let admin = cluster.with_card(&CHEUNG).await;
            cluster.suspend(&admin, &HO).await.unwrap();
            leftovers.tokens.push(admin);
        }
        "admin.v1.AccountService/ReportAccountStolen" => {
            Box::pin(passkeys::report_stolen(cluster, &WONG)).await;
        }
        "admin.v1.AccountService/UpdateAccount" => {
            let admin = cluster.with_card(&CHEUNG).await;
            cluster.rename(&admin, &LEE, "Lee", "").await.unwrap();
            leftovers.tokens.push(admin);
        }
        "admin.v1.AccountService/DisableMethod" => {
            let admin = cluster.with_card(&CHEUNG).await;
            let by = Admin::Token(&admin);
            let card = Method::Smartcard;
            let whose = HO.resource();
            let done = cluster.disable_method(by, &whose, card, false).await;
            done.unwrap();
            leftovers.tokens.push(admin);
        }
        "admin.v1.ParticipantService/SuspendParticipant" => {
            // Use the empty participant, so that the other users can continue.
            let done = cluster.suspend_firm(LONE_FIRM, false).await.unwrap();
            let state = done.participant.unwrap().state();
            assert_eq!(state, ParticipantState::Suspended);
        }
        "operator.v1.RevocationListService/SetRevocationListOnBranch" => {
            let now = domain::UnixMs(1_686_405_600_000);
            let valid = credential::pki::authority::Validity {
                not_before: now,
                not_after: now.plus(48 * 3_600_000),
            };
            let list = cluster.card_authority().revoke(3, &[], valid).unwrap();
            cluster.set_revocations_on_branch(&list).await.unwrap();
        }
        "admin.v1.AccountService/RevokeCard" => {
            let admin = cluster.with_card(&CHEUNG).await;
            cluster.revoke_card(&admin, &LEE).await.unwrap();
            leftovers.tokens.push(admin);
        }
        "admin.v1.ChangeRequestService/CreateChangeRequest"
        | "admin.v1.ChangeRequestService/ApproveChangeRequest" => {
            let maker = cluster.with_card(&CHEUNG).await;
            let checker = cluster.with_card(&SIT).await;
            let id = format!("C00001N{}", leftovers.tokens.len());
            let resource = format!("participants/C00001/users/{id}");
            let operation = Act::Create(NewAccount {
                title: "New".to_owned(),
                ..NewAccount::default()
            });
            cluster
                .apply_change([&maker, &checker], &resource, operation)
                .await;
            leftovers.tokens.extend([maker, checker]);
        }
        "admin.v1.ChangeRequestService/RejectChangeRequest"
        | "admin.v1.ChangeRequestService/WithdrawChangeRequest" => {
            let maker = cluster.with_card(&CHEUNG).await;
            let checker = cluster.with_card(&SIT).await;
            let operation = Act::Delete(Plain {});
            let resource = LEE.resource();
            let made = cluster
                .make(Admin::Token(&maker), &resource, operation)
                .await;
            let name = made.unwrap();
            if path.ends_with("RejectChangeRequest") {
                cluster.reject(Admin::Token(&checker), &name).await.unwrap();
            } else {
                cluster.withdraw(Admin::Token(&maker), &name).await.unwrap();
            }
            leftovers.tokens.extend([maker, checker]);
        }
        "admin.v1.ChangeRequestService/CreateEmailRequests"
        | "admin.v1.ChangeRequestService/DecideChangeRequests" => {
            let maker = cluster.with_card(&CHEUNG).await;
            Box::pin(cluster.upload_and_withdraw(&maker, &LEE)).await;
            leftovers.tokens.push(maker);
        }
        "admin.v1.ChangeRequestService/CreateStaffRequests" => {
            let maker = cluster.with_card(&CHEUNG).await;
            Box::pin(cluster.upload_leaver(&maker, &LEE)).await;
        }
        // Called with the removal below.
        "admin.v1.ChangeRequestService/CreateRoleRequests" => {}
        "admin.v1.AccountService/RemoveRole" => {
            let maker = cluster.with_card(&CHEUNG).await;
            let checker = cluster.with_card(&SIT).await;
            let (by, role) = (Admin::Token(&checker), "ccms/dealer");
            let name = cluster.request_roles(&maker, &[(&CHAN, role)]).await;
            cluster.approve_change(by, &name.unwrap()).await.unwrap();
            cluster.remove_role(by, &CHAN, role).await.unwrap();
            leftovers.tokens.extend([maker, checker]);
        }
        "admin.v1.ChangeRequestService/ReviewAct" => {
            let tokens = Box::pin(super::reviews::review_removal(cluster)).await;
            leftovers.tokens.extend(tokens);
        }
        "admin.v1.ChangeRequestService/CreateConfirmationRequests" => {
            Box::pin(super::reviews::access_review_is_refused(cluster)).await;
        }
        "admin.v1.AccountService/RemoveMachineKey" => super::machines::remove_key(cluster).await,
        "admin.v1.AccountService/IssueActivationCode" => {
            let admin = cluster.with_card(&MAK).await;
            let half = cluster.issue_half(&admin, &YIP).await.unwrap();
            leftovers.half = Some(half.second_half);
            leftovers.tokens.push(admin);
        }
        "admin.v1.AccountService/EndAccountTokens" => {
            let token = cluster.with_card(&CHAN).await;
            let admin = cluster.with_card(&CHEUNG).await;
            assert!(cluster.end_tokens_of(&admin, &CHAN).await.unwrap() > 0);
            leftovers.tokens.extend([token, admin]);
        }
        "oidc.v1.ProviderService/Authorize" => {
            let write = crate::applications::provider_writes::write_on_branch(cluster);
            leftovers.refresh_token = Some(Box::pin(write).await);
        }
        // Called with the authorization above.
        "oidc.v1.ProviderService/CallEndpoint" | "oidc.v1.ProviderService/ContinueLogin" => {}
        // Only a business session accepts it; `sso::real_days` shows that it is discarded.
        "operator.v1.ApplicationService/AdmitClient" => {}
        "token.v1.TokenService/IntrospectToken" => {
            let token = cluster.with_card(&CHAN).await;
            let message = token.introspection_request(token.scope(), true);
            assert!(all_active(cluster, vec![message], IntrospectionRpc::Single).await);
            leftovers.tokens.push(token);
        }
        "token.v1.TokenService/BatchIntrospectTokens" => {
            let token = cluster.with_card(&CHAN).await;
            let message = token.introspection_request(token.scope(), true);
            assert!(
                all_active(
                    cluster,
                    vec![message.clone(), message],
                    IntrospectionRpc::Batch
                )
                .await
            );
            leftovers.tokens.push(token);
        }
        "operator.v1.SessionService/CloseSession" => {
            let closed = cluster.close().await.unwrap();
            assert_eq!(closed.session.unwrap().session, S2);
        }
        unknown => panic!("add a call of {unknown} in session 2 to this match"),
    }
}

#[derive(PartialEq)]
enum IntrospectionRpc {
    Single,
    Batch,
}

/// Introspects the tokens, recording activity. Returns whether all are active.
async fn all_active(
    cluster: &Cluster,
    requests: Vec<IntrospectTokenRequest>,
    which: IntrospectionRpc,
) -> bool {
    let endpoints = at(cluster.back(), &cluster.centre());
    if which == IntrospectionRpc::Single {
        let response = call(&endpoints, |channel| {
            let message = requests[0].clone();
            async move {
                TokenServiceClient::new(channel)
                    .introspect_token(request(message))
                    .await
            }
        });
        return response.await.unwrap().introspection.unwrap().active;
    }
    let response = call(&endpoints, |channel| {
        let message = BatchIntrospectTokensRequest {
            requests: requests.clone(),
            ..BatchIntrospectTokensRequest::default()
        };
        async move {
            TokenServiceClient::new(channel)
                .batch_introspect_tokens(request(message))
                .await
        }
    });
    let found = response.await.unwrap().introspections;
    found.len() == requests.len() && found.iter().all(|token| token.active)
}

/// Asserts that on Monday no token, code, id or password from the branch is accepted (I6).
async fn assert_leftovers_rejected(cluster: &Cluster, leftovers: &BranchLeftovers) {
    let front = cluster.front();
    assert!(leftovers.tokens.len() > 15);
    for token in &leftovers.tokens {
        assert!(!cluster.is_valid(token, token.scope()).await);
        let own = call(&front, |channel| {
            let text = token.text.clone();
            async move {
                AuthServiceClient::new(channel)
                    .list_own_tokens(request_as(ListOwnTokensRequest::default(), &text))
                    .await
            }
        });
        assert_eq!(refused(own.await), "TOKEN_EXPIRED");
        let changed = cluster.change_password(token, CARD, CARD_S2).await;
        assert_eq!(refused(changed), "TOKEN_EXPIRED");
        let stepped = cluster.begin_step_up(token).await;
        assert_eq!(refused(stepped), "TOKEN_EXPIRED");
        assert_eq!(refused(cluster.suspend(token, &LEE).await), "TOKEN_EXPIRED");
        assert_eq!(
            refused(cluster.issue_half(token, &YIP).await),
            "TOKEN_EXPIRED"
        );
        assert_eq!(
            refused(cluster.end_tokens_of(token, &LEE).await),
            "TOKEN_EXPIRED"
        );
        assert_eq!(refused(cluster.log_out(token).await), "TOKEN_EXPIRED");
    }
    let token = leftovers.refresh_token.as_deref().unwrap();
    let refreshed = Box::pin(crate::applications::provider_writes::refresh(
        cluster, token,
    ))
    .await;
    assert_eq!(refreshed["error"], "invalid_grant");
    assert_eq!(leftovers.logins.len(), 2);
    for (login, code) in &leftovers.logins {
        let done = cluster
            .verify(&front, login, Factor::Code(code.clone()))
            .await;
        assert_eq!(refused(done), "CREDENTIALS_REJECTED");
    }
    assert_eq!(leftovers.initiations.len(), 1);
    for (initiation, code) in &leftovers.initiations {
        let done = cluster.confirm_initiation(initiation, code, OTP_S2).await;
        assert_eq!(refused(done), "PROCEDURE_ENDED");
    }
    let code = leftovers.activation.clone().unwrap();
    let proof = Proof::CardPassword(CARD.to_owned());
    let done = cluster
        .begin_initiation(&CHAN, &code, proof, OtpChannel::Email)
        .await;
    assert_eq!(refused(done), "CREDENTIALS_REJECTED");

    // Saturday's second half does not work with Monday's mailed half.
    cluster.request_activation(&YIP).await.unwrap();
    let code = cluster.mailed(&YIP, "activation-code").await;
    let proof = Proof::SecondHalf(leftovers.half.clone().unwrap());
    let done = cluster
        .begin_initiation(&YIP, &code, proof, OtpChannel::Email)
        .await;
    assert_eq!(refused(done), "CREDENTIALS_REJECTED");

    // The branch's ids do not work with Monday's token.
    let token = cluster.with_app(&WONG).await;
    let step_up = leftovers.step_up.clone().unwrap();
    let code = cluster.app_code(&WONG, APP).await;
    refused(cluster.verify_step_up(&token, &step_up, &code).await);
    refused(cluster.begin_replace(&token, &step_up, OTP).await);
    let token = cluster.with_app(&TAM).await;
    let (replacement, code) = leftovers.replacement.clone().unwrap();
    refused(cluster.confirm_replace(&token, &replacement, &code).await);

    for (person, password, by) in [
        (&CHEUNG, OTP_S2, By::App(APP)),
        (&NG, OTP_S2, By::App(APP)),
        (&LAU, OTP, By::App("app-s2")),
    ] {
        let done = cluster
            .log_in(person, person.otp_option(), password, by)
            .await;
        assert_eq!(refused(done), "CREDENTIALS_REJECTED", "{person:?}");
    }
    let done = cluster.log_in(&TAM, CCMS_CARD, CARD_S2, By::Card).await;
    assert_eq!(refused(done), "CREDENTIALS_REJECTED");
}
