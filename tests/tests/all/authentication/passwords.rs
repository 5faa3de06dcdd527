//! Tests password rules, wrong passwords and mailed codes (S10, S15, S17, S18, S19, S40).

use client::{request, rpc};
use domain::access::policy::Policy;
use domain::auth::attempts::FREE_FAILURES;
use proto::account::v1::{ChangeReason, Channel};
use proto::admin::v1::Plain;
use proto::admin::v1::change_act::Act;
use proto::auth::v1::auth_service_client::AuthServiceClient;
use proto::auth::v1::begin_initiation_request::Proof;
use proto::auth::v1::verify_factor_request::Factor;
use proto::auth::v1::{BeginLoginRequest, ChangePasswordRequest, ResendCodeRequest};
use tests::administration::Admin;
use tests::calls::{call, send};
use tests::cast::{APP, CARD, CARD_S2, CCMS_OTP, CHAN, CHEUNG, LEE, OTP, OTP_S2, SIT, WONG};
use tests::cluster::{refused, settled};
use tests::{By, Cluster, Person, Token};
use tonic::Status;

/// A breached password, and a breach list that contains its SHA-1.
const STOLEN: &str = "harbour-lantern-17";
const LIST: &str = "0000000000000000000000000000000000000001:3\n\
    28BFB0C968D6E38817052FEBA205C76867CBE7A0:12\n\
    FFFFFFFFFFFFFFFFFFFFFFFFFFFFFFFFFFFFFFFF\n";

/// Invalid new passwords for `WONG`, with their rejection reasons (S15, S18).
fn invalid_passwords() -> Vec<(String, &'static str)> {
    let cases = [
        ("", "PASSWORD_TOO_SHORT"),
        ("7 chars", "PASSWORD_TOO_SHORT"),
        ("password", "PASSWORD_BLOCKED"),
        ("PassWord", "PASSWORD_BLOCKED"),
        (WONG.id, "PASSWORD_BLOCKED"),
        ("wong@harbour.example", "PASSWORD_BLOCKED"),
        (STOLEN, "PASSWORD_BREACHED"),
    ];
    let cases = cases.map(|(password, reason)| (password.to_owned(), reason));
    let long = [("x".repeat(4_097), "PASSWORD_TOO_LONG")];
    cases.into_iter().chain(long).collect()
}

/// Restarts east's nodes with the breached-password list configured.
async fn configure_breach_list(cluster: &mut Cluster) {
    for node in 1..=3 {
        let folder = cluster.folder().join(format!("nodes/{node}"));
        std::fs::write(folder.join("stolen.txt"), LIST).unwrap();
        let config = folder.join("node.toml");
        let text = std::fs::read_to_string(&config).unwrap();
        let text = format!("breached_passwords = \"stolen.txt\"\n{text}");
        std::fs::write(&config, text).unwrap();
        cluster.stop(node).await;
        cluster.restart(node).await;
    }
}

/// Asserts that the rejection has this reason, has both languages, and does not quote the password.
fn assert_password_rejected<T>(result: Result<T, Status>, password: &str, reason: &str) {
    let status = result.err().unwrap();
    // Every message contains the word "password" and the empty string.
    let is_distinctive = !["", "password"].contains(&password);
    let quoted = is_distinctive && status.message().contains(password);
    assert!(!quoted, "{status:?}");
    let mut words = status.details().windows(7);
    assert!(words.any(|word| word == b"zh-Hant"), "R12: {status:?}");
    assert_eq!(refused::<()>(Err(status)), reason, "{password}");
}

#[tokio::test(flavor = "multi_thread")]
async fn password_rules_apply_to_initiation_and_password_change_s15_s17_s18_s19() {
    let mut cluster = Box::pin(Cluster::start()).await;
    cluster.serves_at("2023-06-10 18:00").await;
    configure_breach_list(&mut cluster).await;

    // During initiation, a rejected password does not use up the code.
    settled(|| cluster.request_activation(&WONG)).await.unwrap();
    let code = cluster.mailed(&WONG, "activation-code").await;
    let proof = Proof::CardPassword(CARD.to_owned());
    let app = Channel::Authenticator;
    let begun = cluster.begin_initiation(&WONG, &code, proof, app).await;
    let begun = begun.unwrap();
    let enrolment = begun.authenticator.as_ref();
    let code = cluster.channel_code(&WONG, APP, enrolment).await;
    for (password, reason) in invalid_passwords() {
        let result = cluster
            .confirm_initiation(&begun.initiation_id, &code, &password)
            .await;
        assert_password_rejected(result, &password, reason);
    }
    cluster
        .confirm_initiation(&begun.initiation_id, &code, OTP)
        .await
        .unwrap();

    // In a password change, for either method, the current password stays valid.
    let by_card = cluster.with_card(&WONG).await;
    let by_app = cluster.with_app(&WONG).await;
    for (token, current, new) in [(&by_card, CARD, CARD_S2), (&by_app, OTP, OTP_S2)] {
        for (password, reason) in invalid_passwords() {
            let result = cluster.change_password(token, current, &password).await;
            assert_password_rejected(result, &password, reason);
        }
        let result = cluster.change_password(token, "a guess", new).await;
        assert_eq!(refused(result), "CREDENTIALS_REJECTED", "S19");
        // The other method's password is not accepted as the current one (S38).
        let other = if current == CARD { OTP } else { CARD };
        let result = cluster.change_password(token, other, new).await;
        assert_eq!(refused(result), "CREDENTIALS_REJECTED", "S19");
    }
    cluster.with_card(&WONG).await;
    let by_app = cluster.with_app(&WONG).await;
    cluster.change_password(&by_app, OTP, OTP_S2).await.unwrap();
    let old = cluster.log_in(&WONG, CCMS_OTP, OTP, By::App(APP)).await;
    assert_eq!(refused(old), "CREDENTIALS_REJECTED");
    let new = cluster.log_in(&WONG, CCMS_OTP, OTP_S2, By::App(APP)).await;
    // Without a history in the policy, an earlier password may be reused (S17).
    let back = cluster.change_password(&new.unwrap(), OTP_S2, OTP).await;
    back.unwrap();
    cluster.with_app(&WONG).await;
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn wrong_passwords_in_a_password_change_count_towards_the_login_rate_limit_s13_s19_s37() {
    let cluster = Box::pin(Cluster::start()).await;
    cluster.serves_at("2023-06-10 18:00").await;
    let token: Token = cluster.with_card(&CHAN).await;
    for _ in 0..FREE_FAILURES {
        let result = cluster.change_password(&token, "a guess", CARD_S2).await;
        assert_eq!(refused(result), "CREDENTIALS_REJECTED");
    }
    let result = cluster.change_password(&token, CARD, CARD_S2).await;
    assert_eq!(refused(result), "RATE_LIMITED");
    let login = cluster
        .log_in(&CHAN, CHAN.card_option(), CARD, By::Card)
        .await;
    assert_eq!(
        refused(login),
        "RATE_LIMITED",
        "logins and password changes must share one failure counter"
    );
    cluster.until(cluster.now().await.plus(61_000)).await;
    cluster
        .change_password(&token, CARD, CARD_S2)
        .await
        .unwrap();
    cluster.end().await;
}

/// Begins a login with the e-mail channel. Returns the login id and the mailed code.
async fn by_mail(cluster: &Cluster, person: &Person) -> (String, String) {
    cluster.ignore_old_mail().await;
    let front = cluster.front();
    let begun = cluster
        .begin(&front, person, person.otp_option(), OTP)
        .await;
    let login_id = begun.unwrap().login_id;
    (login_id, cluster.mailed(person, "login-code").await)
}

async fn verify_code(cluster: &Cluster, login_id: &str, code: &str) -> Result<(), Status> {
    let factor = Factor::Code(code.to_owned());
    let front = cluster.front();
    cluster.verify(&front, login_id, factor).await.map(drop)
}

async fn resend(cluster: &Cluster, login_id: &str) -> Result<(), Status> {
    let message = ResendCodeRequest {
        request_id: cluster.id(),
        login_id: login_id.to_owned(),
        client_address: tests::token::ADDRESS.to_owned(),
    };
    let front = cluster.front();
    let response = send(&front, &message, rpc!(AuthServiceClient::resend_code));
    response.await.map(drop)
}

/// The number of login codes mailed to the person so far.
fn codes_mailed(cluster: &Cluster, person: &Person) -> usize {
    let mails = cluster.mails().into_iter();
    let own = mails.filter(|mail| Some(&*mail.to) == person.email);
    own.filter(|mail| mail.kind == "login-code").count()
}

/// Asserts that a code is mailed only for the correct password, and only once despite retries.
async fn assert_one_code_per_login(cluster: &Cluster) {
    let before = codes_mailed(cluster, &LEE);
    let front = cluster.front();
    let wrong = cluster.begin(&front, &LEE, CCMS_OTP, OTP_S2).await;
    wrong.unwrap();
    cluster.ignore_old_mail().await;
    let message = BeginLoginRequest {
        request_id: cluster.id(),
        user_id: LEE.id.to_owned(),
        option: CCMS_OTP.to_owned(),
        password: OTP.to_owned(),
        client_address: tests::token::ADDRESS.to_owned(),
    };
    let mut opened = Vec::new();
    for endpoint in front {
        let mut client = AuthServiceClient::new(endpoint.channel);
        let response = client.begin_login(request(message.clone())).await;
        opened.push(response.unwrap().into_inner());
    }
    assert!(opened.iter().all(|one| *one == opened[0]), "{opened:?}");
    let code = cluster.mailed(&LEE, "login-code").await;
    verify_code(cluster, &opened[0].login_id, &code)
        .await
        .unwrap();
    // Mail is sent in order, so a later login's code shows that no earlier mail is pending.
    by_mail(cluster, &LEE).await;
    assert_eq!(codes_mailed(cluster, &LEE), before + 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn emailed_code_works_only_once_only_for_its_own_login_and_only_until_it_expires_s10_s11() {
    let cluster = Box::pin(Cluster::start()).await;
    cluster.serves_at("2023-06-10 18:00").await;
    let longest = Policy::for_new_cluster();
    let longer = Policy {
        code_life_ms: longest.code_life_ms + 1,
        ..longest.clone()
    };
    let set = cluster.set_policy(1, &longer).await;
    assert_eq!(
        refused(set),
        "BAD_POLICY",
        "a code may be valid for at most ten minutes"
    );
    assert_eq!(cluster.policy().await, longest);
    cluster.sets_up_mail(&LEE).await;
    assert_one_code_per_login(&cluster).await;
    let rejected = "CREDENTIALS_REJECTED";

    // Another login's code is rejected, even for the same person.
    let (first, code_of_first) = by_mail(&cluster, &LEE).await;
    let (second, code_of_second) = by_mail(&cluster, &LEE).await;
    assert_ne!(code_of_first, code_of_second);
    let result = verify_code(&cluster, &second, &code_of_first).await;
    assert_eq!(refused(result), rejected);
    let result = verify_code(&cluster, &first, &code_of_second).await;
    assert_eq!(refused(result), rejected);
    // A login's own code works once.
    verify_code(&cluster, &second, &code_of_second)
        .await
        .unwrap();
    let result = verify_code(&cluster, &second, &code_of_second).await;
    assert_eq!(refused(result), rejected);
    let result = verify_code(&cluster, &first, &code_of_second).await;
    assert_eq!(refused(result), rejected);
    verify_code(&cluster, &first, &code_of_first).await.unwrap();

    // A resent code replaces the previous code.
    let (login, before) = by_mail(&cluster, &LEE).await;
    cluster.ignore_old_mail().await;
    resend(&cluster, &login).await.unwrap();
    let again = cluster.mailed(&LEE, "login-code").await;
    let result = verify_code(&cluster, &login, &before).await;
    assert_eq!(refused(result), rejected);
    verify_code(&cluster, &login, &again).await.unwrap();

    // A code can expire before its login does.
    let short = Policy {
        code_life_ms: 60_000,
        login_life_ms: 10 * 60_000,
        ..longest
    };
    cluster.apply_policy(&short).await;
    let (login, code) = by_mail(&cluster, &LEE).await;
    cluster.until(cluster.now().await.plus(60_000)).await;
    let result = verify_code(&cluster, &login, &code).await;
    assert_eq!(refused(result), rejected);
    cluster.ignore_old_mail().await;
    resend(&cluster, &login).await.unwrap();
    let again = cluster.mailed(&LEE, "login-code").await;
    verify_code(&cluster, &login, &again).await.unwrap();
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn otp_channel_defaults_to_the_authenticator_app_s40() {
    let cluster = Box::pin(Cluster::start()).await;
    cluster.serves_at("2023-06-10 18:00").await;
    cluster.request_activation(&WONG).await.unwrap();
    let code = cluster.mailed(&WONG, "activation-code").await;
    let proof = Proof::CardPassword(CARD.to_owned());
    let unspecified = Channel::Unspecified;
    let begun = cluster
        .begin_initiation(&WONG, &code, proof, unspecified)
        .await;
    let begun = begun.unwrap();
    assert!(begun.authenticator.is_some(), "the app is the default");
    let enrolment = begun.authenticator.as_ref();
    let code = cluster.channel_code(&WONG, APP, enrolment).await;
    let confirmed = cluster
        .confirm_initiation(&begun.initiation_id, &code, OTP)
        .await;
    confirmed.unwrap();
    cluster.sets_up_mail(&LEE).await;
    cluster.with_app(&WONG).await;
    let mail = cluster.log_in(&LEE, LEE.otp_option(), OTP, By::Mail).await;
    mail.unwrap();
    for (person, channel) in [(&WONG, Channel::Authenticator), (&LEE, Channel::Email)] {
        let resource = person.resource();
        let tokens = cluster.tokens_of(Admin::Operator(1), &resource).await;
        let tokens = tokens.unwrap();
        let channels: Vec<_> = tokens.iter().map(|one| one.channel()).collect();
        assert_eq!(channels, [channel]);
    }
    cluster.end().await;
}

async fn change_as_lost(
    cluster: &Cluster,
    token: &Token,
    current: &str,
    new: &str,
) -> Result<(), Status> {
    let message = ChangePasswordRequest {
        request_id: cluster.id(),
        current_password: current.to_owned(),
        new_password: new.to_owned(),
        reason: ChangeReason::LostOrCompromised.into(),
        client_address: "192.0.2.7".to_owned(),
        ..ChangePasswordRequest::default()
    };
    let front = cluster.front();
    let changed = call(&front, |channel| {
        let message = client::request_as(message.clone(), &token.text);
        async move {
            AuthServiceClient::new(channel)
                .change_password(message)
                .await
        }
    });
    changed.await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn reported_password_cannot_be_chosen_again_and_only_a_full_proof_reveals_that_i13() {
    let cluster = Box::pin(Cluster::start()).await;
    cluster.serves_at("2023-06-10 18:00").await;
    cluster.sets_up_app(&WONG).await;
    let by_card = cluster.with_card(&WONG).await;
    let same = change_as_lost(&cluster, &by_card, CARD, CARD).await;
    assert_password_rejected(same, CARD, "PASSWORD_BLOCKED");
    change_as_lost(&cluster, &by_card, CARD, CARD_S2)
        .await
        .unwrap();
    let guess = cluster.change_password(&by_card, "a guess", CARD).await;
    assert_eq!(refused(guess), "CREDENTIALS_REJECTED");
    let back = cluster.change_password(&by_card, CARD_S2, CARD).await;
    assert_password_rejected(back, CARD, "PASSWORD_BLOCKED");

    let admins = [
        &cluster.with_card(&CHEUNG).await,
        &cluster.with_card(&SIT).await,
    ];
    let reset = Act::ResetPassword(Plain {});
    cluster.apply_change(admins, &WONG.resource(), reset).await;
    cluster.request_activation(&WONG).await.unwrap();
    let mailed = cluster.mailed(&WONG, "activation-code").await;
    let proof = Proof::CardPassword(CARD_S2.to_owned());
    let begun = cluster.begin_initiation(&WONG, &mailed, proof, Channel::Unspecified);
    let id = begun.await.unwrap().initiation_id;
    let guess = cluster.confirm_initiation(&id, "12", OTP).await;
    assert_eq!(refused(guess), "CREDENTIALS_REJECTED");
    let code = cluster.app_code(&WONG, APP).await;
    for reported in [OTP, CARD] {
        let result = cluster.confirm_initiation(&id, &code, reported).await;
        assert_password_rejected(result, reported, "PASSWORD_BLOCKED");
    }
    cluster
        .confirm_initiation(&id, &code, OTP_S2)
        .await
        .unwrap();
    let login = cluster.log_in(&WONG, CCMS_OTP, OTP_S2, By::App(APP)).await;
    login.unwrap();
    cluster.end().await;
}
