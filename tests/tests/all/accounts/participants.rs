//! Tests participants through the gRPC API. One operator can suspend one at once; resuming
//! and deleting take two. A suspension on a branch goes on the must-repeat list.

use std::time::Duration;

use drill::scenario::at;
use proto::account::v1::{AccountStatus, Channel};
use proto::admin::v1::ParticipantState;
use proto::auth::v1::begin_initiation_request::Proof;
use proto::auth::v1::verify_factor_request::Factor;
use proto::line::v1::CarryForward;
use proto::operator::v1::Answer;
use proto::token::v1::token_service_client::TokenServiceClient;
use proto::token::v1::watch_revocations_response::Event;
use proto::token::v1::{WatchRevocationsRequest, WatchRevocationsResponse};
use tests::cast::{APP, CARD, CCMS_OTP, CHAN, CHEUNG, LAU, LEE, MAK, NG, OTP, TAM, WONG};
use tests::cluster::{refused, until};
use tests::{By, Cluster, Person};
use tonic::Streaming;

/// The time limit for a stream to deliver an event.
const EVENT_TIMEOUT: Duration = Duration::from_secs(20);
const FIRM: &str = "C00001";

/// Attempts a login with the correct card and this password. Returns the rejection reason.
async fn login_error(cluster: &Cluster, person: &'static Person, password: &str) -> String {
    let option = person.card_option();
    refused(cluster.log_in(person, option, password, By::Card).await)
}

async fn watch(cluster: &Cluster) -> Streaming<WatchRevocationsResponse> {
    let endpoints = at(cluster.back(), &cluster.centre());
    let message = WatchRevocationsRequest {
        position: String::new(),
    };
    let mut client = TokenServiceClient::new(endpoints[0].channel.clone());
    client
        .watch_revocations(message)
        .await
        .unwrap()
        .into_inner()
}

async fn next_event(stream: &mut Streaming<WatchRevocationsResponse>) -> Event {
    loop {
        let received = tokio::time::timeout(EVENT_TIMEOUT, stream.message()).await;
        // Skip the heartbeats, which carry only the stream's position.
        if let Some(event) = received.unwrap().unwrap().unwrap().event {
            return event;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn firm_suspension_is_immediate_and_revealed_only_after_authentication_s23_s32_s33() {
    let cluster = Box::pin(Cluster::start()).await;
    cluster.serves_at("2023-06-10 18:00").await;
    cluster.sets_up_app(&WONG).await;
    let chan = cluster.with_card(&CHAN).await;
    let wong = cluster.with_app(&WONG).await;
    let admin = cluster.with_card(&CHEUNG).await;
    let other = cluster.with_card(&LAU).await;
    cluster.request_activation(&LEE).await.unwrap();
    let code = cluster.mailed(&LEE, "activation-code").await;
    let mut revocations = watch(&cluster).await;

    // A dry run is validated, and changes nothing.
    let dry_run = cluster.suspend_firm(FIRM, true).await.unwrap();
    let state = dry_run.participant.unwrap().state();
    assert_eq!(state, ParticipantState::Active);
    assert!(cluster.is_valid(&chan, chan.scope()).await);

    let done = cluster.suspend_firm(FIRM, false).await.unwrap();
    for token in [&chan, &wong, &admin] {
        cluster.assert_invalid_at_once(token).await;
    }
    assert_eq!(done.carry_forward(), CarryForward::CarriedForward);
    assert!(
        cluster.is_valid(&other, other.scope()).await,
        "another participant's token must stay valid"
    );
    let Event::ParticipantEnded(ending) = next_event(&mut revocations).await else {
        panic!("expected a ParticipantEnded event");
    };
    assert_eq!(ending.participant, "participants/C00001");
    let again = cluster.suspend_firm(FIRM, false).await;
    assert_eq!(refused(again), "ALREADY_SO");

    // The suspension is revealed only after authentication. Administrators are locked out too.
    assert_eq!(
        login_error(&cluster, &CHAN, "a guess").await,
        "CREDENTIALS_REJECTED"
    );
    assert_eq!(
        login_error(&cluster, &CHAN, CARD).await,
        "PARTICIPANT_SUSPENDED"
    );
    assert_eq!(
        login_error(&cluster, &CHEUNG, CARD).await,
        "PARTICIPANT_SUSPENDED"
    );
    let by = By::App(APP);
    let wrong = cluster.log_in(&WONG, CCMS_OTP, "a guess", by).await;
    assert_eq!(refused(wrong), "CREDENTIALS_REJECTED");
    cluster.at("2023-06-10 18:01").await;
    let right = cluster.log_in(&WONG, CCMS_OTP, OTP, By::App(APP)).await;
    assert_eq!(refused(right), "PARTICIPANT_SUSPENDED");
    let suspension = cluster.suspend(&admin, &NG).await;
    assert_eq!(refused(suspension), "TOKEN_EXPIRED");
    let proof = Proof::CardPassword(CARD.to_owned());
    let begun = cluster.begin_initiation(&LEE, &code, proof, Channel::Email);
    assert_eq!(refused(begun.await), "CREDENTIALS_REJECTED");
    let activation = cluster.request_activation(&LEE).await.unwrap();
    let text = activation.message.unwrap().en;
    assert!(text.contains("If this account can be set up"), "{text}");

    // The accounts are unchanged, and the readiness report shows the suspension.
    let account = cluster.account(&CHAN).await.unwrap();
    assert_eq!(account.status(), AccountStatus::Active);
    let report = cluster.readiness().await;
    let state = |firm: &str| {
        let name = format!("participants/{firm}");
        report
            .iter()
            .find(|row| row.participant == name)
            .unwrap()
            .state()
    };
    assert_eq!(state(FIRM), ParticipantState::Suspended);
    assert_eq!(state("C00002"), ParticipantState::Active);

    // The audit trail records the suspension, and the valid logins that it blocked.
    let events = cluster.audit(cluster.operators(1), "main").await;
    let suspended = |event: &&proto::audit::v1::AuditEvent| event.kind == "ParticipantSuspended";
    let by = events
        .iter()
        .filter(suspended)
        .find(|event| event.verdict == "Done");
    let by = by.unwrap();
    assert_eq!((by.participant.as_str(), by.account.as_str()), (FIRM, ""));
    assert!(by.detail_json.contains("by order of the board"));
    let was_blocked = events.iter().any(|event| {
        event.kind == "LoginVerified"
            && event.account == CHAN.id
            && event.detail_json.contains("ParticipantSuspended")
    });
    assert!(was_blocked);
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn resuming_or_deleting_a_firm_takes_two_operators_s34() {
    let cluster = Box::pin(Cluster::start()).await;
    cluster.serves_at("2023-06-10 18:00").await;
    let before = cluster.with_card(&CHAN).await;
    let stale = cluster.firm(FIRM).await.unwrap().etag;
    let done = cluster.suspend_firm(FIRM, false).await.unwrap();
    let firm = done.participant.unwrap();
    assert_eq!(firm.state(), ParticipantState::Suspended);
    assert_ne!(firm.etag, stale);

    let wrong = cluster.resume_firm(1, FIRM, &stale).await;
    assert_eq!(refused(wrong), "ETAG_MISMATCH");
    assert_eq!(
        cluster.resume_firm(1, FIRM, &firm.etag).await.unwrap(),
        (1, 2)
    );
    assert_eq!(
        cluster.resume_firm(1, FIRM, &firm.etag).await.unwrap(),
        (1, 2)
    );
    assert_eq!(
        login_error(&cluster, &CHAN, CARD).await,
        "PARTICIPANT_SUSPENDED"
    );
    assert_eq!(
        cluster.resume_firm(2, FIRM, &firm.etag).await.unwrap(),
        (2, 2)
    );
    let again = cluster.with_card(&CHAN).await;
    assert!(cluster.is_valid(&again, again.scope()).await);
    assert!(
        !cluster.is_valid(&before, before.scope()).await,
        "resuming must not restore revoked tokens"
    );
    let active = cluster.resume_firm(1, FIRM, "").await;
    assert_eq!(refused(active), "ALREADY_SO");

    assert_eq!(cluster.delete_firm(1, FIRM).await.unwrap(), (1, 2));
    assert!(cluster.is_valid(&again, again.scope()).await);
    assert_eq!(cluster.delete_firm(2, FIRM).await.unwrap(), (2, 2));
    cluster.assert_invalid_at_once(&again).await;
    let firm = cluster.firm(FIRM).await.unwrap();
    assert_eq!(firm.state(), ParticipantState::Deleted);
    assert_eq!(
        login_error(&cluster, &CHAN, CARD).await,
        "CREDENTIALS_REJECTED"
    );
    let gone = cluster.account(&CHAN).await.unwrap();
    assert_eq!(gone.status(), AccountStatus::Deleted);
    assert!(gone.email.is_empty() && gone.title.is_empty() && !gone.has_card);
    let entered = cluster.create_firm(FIRM).await;
    assert_eq!(refused(entered), "PARTICIPANT_ID_USED");
    let resumed = cluster.resume_firm(1, FIRM, "").await;
    assert_eq!(refused(resumed), "OTHER_PARTICIPANT");
    let report = cluster.readiness().await;
    assert!(
        report
            .iter()
            .all(|row| row.participant != "participants/C00001")
    );
    cluster.with_card(&MAK).await;
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn firm_suspension_on_a_branch_can_be_repeated_at_rollover_r44() {
    let cluster = Box::pin(Cluster::start()).await;
    cluster.serves_at("2023-06-10 18:00").await;
    cluster.session_2().await;
    let chan = cluster.with_card(&CHAN).await;
    let tam = cluster.with_card(&TAM).await;
    let lau = cluster.with_card(&LAU).await;
    let done = cluster.suspend_firm(FIRM, false).await.unwrap();
    cluster.assert_invalid_at_once(&chan).await;
    assert_eq!(done.carry_forward(), CarryForward::DiscardedAtRollover);
    assert_eq!(
        login_error(&cluster, &CHAN, CARD).await,
        "PARTICIPANT_SUSPENDED"
    );
    assert!(cluster.is_valid(&lau, lau.scope()).await);
    // The branch holds a removal that is made at the main line.
    let main = cluster.suspend_firm_main("C00003").await.unwrap();
    assert_eq!(main.carry_forward(), CarryForward::CarriedForward);
    assert!(main.notice.contains("--both-lines"), "{}", main.notice);
    until("the branch holds the suspension", async || {
        (!cluster.is_valid(&tam, tam.scope()).await).then_some(())
    })
    .await;
    let paused = cluster.resume_firm(1, "C00003", "").await;
    assert_eq!(refused(paused), "BRANCH_OPEN");

    cluster.at("2023-06-10 23:00").await;
    cluster.closed().await;
    let state = cluster.firm(FIRM).await.unwrap().state();
    assert_eq!(
        state,
        ParticipantState::Active,
        "a branch change must not reach the main line by itself"
    );
    let preview = until("the rollover preview is available", async || {
        cluster.preview().await.ok()
    });
    let preview = preview.await;
    let item = preview.must_repeat.first().unwrap();
    let change = item.change.clone().unwrap();
    assert_eq!(
        (change.kind.as_str(), change.account.as_str()),
        ("ParticipantSuspension", "participants/C00001")
    );
    assert_eq!(preview.must_repeat.len(), 1);
    cluster.rolled_over(Answer::Repeat).await;
    for firm in [FIRM, "C00003"] {
        let state = cluster.firm(firm).await.unwrap().state();
        assert_eq!(state, ParticipantState::Suspended, "{firm}");
    }
    cluster.serves_at("2023-06-12 08:00").await;
    assert_eq!(
        login_error(&cluster, &CHAN, CARD).await,
        "PARTICIPANT_SUSPENDED"
    );
    assert_eq!(
        login_error(&cluster, &TAM, CARD).await,
        "PARTICIPANT_SUSPENDED"
    );
    cluster.with_card(&LAU).await;
    cluster.end().await;
}

/// Like any fact about an account or firm, a disabled method is revealed only after authentication.
#[tokio::test(flavor = "multi_thread")]
async fn disabled_login_method_is_reported_only_after_authentication_s23() {
    use proto::account::v1::{Method, MethodState};
    use tests::administration::Admin;
    let cluster = Box::pin(Cluster::start()).await;
    cluster.serves_at("2023-06-10 18:00").await;
    cluster.sets_up_app(&WONG).await;
    let admin = cluster.with_card(&CHEUNG).await;
    let otp = Method::Otp;
    let off = cluster
        .disable_method(Admin::Token(&admin), &WONG.resource(), otp, false)
        .await;
    off.unwrap();
    for operator in [1, 2] {
        let (card, off) = (Method::Smartcard, MethodState::Off);
        let result = cluster.set_method(operator, "participants/C00003", card, off);
        result.await.unwrap();
    }
    cluster.at("2023-06-10 18:01").await;

    // A wrong password or a wrong code gets the generic rejection.
    let guess = cluster
        .log_in(&WONG, CCMS_OTP, "a guess", By::App(APP))
        .await;
    assert_eq!(refused(guess), "CREDENTIALS_REJECTED");
    let begun = cluster.begin(&cluster.front(), &WONG, CCMS_OTP, OTP).await;
    let login_id = begun.unwrap().login_id;
    let code = Factor::Code("000000".to_owned());
    let wrong = cluster.verify(&cluster.front(), &login_id, code).await;
    assert_eq!(refused(wrong), "CREDENTIALS_REJECTED");
    assert_eq!(
        login_error(&cluster, &TAM, "a guess").await,
        "CREDENTIALS_REJECTED"
    );

    // With both factors correct, the error names the disabled method and the alternative.
    let right = cluster.log_in(&WONG, CCMS_OTP, OTP, By::App(APP)).await;
    let status = right.err().unwrap();
    assert!(
        status.message().contains("two-factor login is disabled")
            && status.message().contains("log in with your smartcard"),
        "{}",
        status.message()
    );
    assert_eq!(refused::<()>(Err(status)), "METHOD_OFF");
    assert_eq!(login_error(&cluster, &TAM, CARD).await, "METHOD_OFF");

    let events = cluster.audit(cluster.operators(1), "main").await;
    let verified = |who: &Person| {
        let matching: Vec<_> = events
            .iter()
            .filter(|event| event.kind == "LoginVerified" && event.account == who.id)
            .collect();
        let last = matching.last().unwrap();
        (
            last.verdict.clone(),
            last.detail_json.contains("refused: MethodOff"),
        )
    };
    assert_eq!(verified(&WONG), ("Failed".to_owned(), true));
    assert_eq!(verified(&TAM), ("Failed".to_owned(), true));
    let method_off_events = events
        .iter()
        .filter(|event| event.detail_json.contains("MethodOff"));
    assert_eq!(
        method_off_events.count(),
        2,
        "attempts with wrong credentials must not record MethodOff"
    );
    let switched = events.iter().filter(|event| event.kind == "MethodsSet");
    let whose: Vec<_> = switched
        .map(|event| (event.account.as_str(), event.participant.as_str()))
        .collect();
    assert_eq!(whose, [(WONG.id, FIRM), ("", "C00003")]);
    cluster.end().await;
}
