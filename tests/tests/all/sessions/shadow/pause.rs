//! Tests that a change of line refuses only the codes and tokens that it must.

use domain::UnixMs;
use domain::auth::totp::{STEP_MS, step};
use futures::future::join_all;
use proto::auth::v1::verify_factor_request::Factor;
use proto::operator::v1::{Answer, Loss};
use proto::token::v1::watch_revocations_response::Event;
use tests::cast::{APP, CCMS_OTP, CHAN, LAU, LEE, OTP, TAM, WONG};
use tests::cluster::{TIMETABLE, WEST, local, refused, settled};
use tests::{By, Cluster};

use super::logins::NOBODY;
use crate::authentication::tokens::{back_endpoints, is_revocation_of, next, next_event, watch};
use crate::failover::centres::{assess, promote, wait_until_protected};
use crate::failover::promotion::accepting;

const SESSION_3: &str = r#"initiation = "allow"

[[day.session]]
id = "S3-2023-06-10"
centre = "east"
opens = "20:30"
closes = "21:00"
purpose = "connectivity-test"
"#;

/// Logs `WONG` in, and returns the code that is now used.
async fn use_code(cluster: &Cluster) -> String {
    let code = cluster.app_code(&WONG, APP).await;
    let login = settled(|| cluster.log_in(&WONG, CCMS_OTP, OTP, By::Code(code.clone())));
    Box::pin(login).await.unwrap();
    code
}

async fn assert_only_the_used_code_is_refused(cluster: &Cluster, used: String) {
    let again = settled(|| cluster.log_in(&WONG, CCMS_OTP, OTP, By::Code(used.clone())));
    assert_eq!(refused(Box::pin(again).await), "CREDENTIALS_REJECTED");
    let fresh = cluster.log_in(&LAU, CCMS_OTP, OTP, By::App(APP));
    Box::pin(fresh).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_planned_opening_and_a_rollover_refuse_a_used_code_and_accept_a_fresh_one_at_once() {
    // Each session begins as the previous one ends.
    let timetable = TIMETABLE
        .replace("opens = \"22:00\"", "opens = \"20:00\"")
        .replace("closes = \"23:00\"", "closes = \"20:30\"")
        .replace("initiation = \"allow\"\n", SESSION_3);
    let cluster = Box::pin(Cluster::with_timetable(&timetable)).await;
    cluster.serves_at("2023-06-10 18:00").await;
    cluster.sets_up_app(&WONG).await;
    cluster.sets_up_app(&LAU).await;

    cluster.until(local("2023-06-10 20:00").minus(20_000)).await;
    cluster.approved().await;
    let used = use_code(&cluster).await;
    cluster.at("2023-06-10 20:00").await;
    cluster.opened().await;
    cluster.serves_at("2023-06-10 20:00").await;
    assert_only_the_used_code_is_refused(&cluster, used).await;

    cluster.until(local("2023-06-10 20:30").minus(20_000)).await;
    let used = use_code(&cluster).await;
    cluster.at("2023-06-10 20:30").await;
    cluster.closed().await;
    cluster.rolled_over(Answer::Waive).await;
    cluster.serves_at("2023-06-10 20:30").await;
    assert_only_the_used_code_is_refused(&cluster, used).await;
    cluster.end().await;
}

/// Promotes the west, stops the fenced east, and waits until a card can log in. It starts late in a
/// TOTP step, so that a pause would last about half a minute.
pub(crate) async fn promote_west(cluster: &mut Cluster, loss: Loss) {
    let next_step = UnixMs((step(cluster.now().await) + 1) * STEP_MS);
    cluster.until(next_step.minus(6_000)).await;
    wait_until_protected(cluster).await;
    let terms = accepting(&assess(cluster, 4).await.unwrap(), loss, 0);
    for operator in [1, 2] {
        promote(cluster, operator, 4, &terms).await.unwrap();
    }
    cluster.stop_together(&[1, 2, 3]).await;
    cluster.send_to(WEST);
    cluster.with_card(&CHAN).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_promotion_without_loss_keeps_tokens_fresh_codes_and_revocation_watches() {
    let mut cluster = Box::pin(Cluster::start()).await;
    cluster.serves_at("2023-06-10 18:00").await;
    cluster.sets_up_app(&WONG).await;
    cluster.sets_up_app(&LAU).await;
    let (kept, ended) = (cluster.with_card(&LEE).await, cluster.with_card(&TAM).await);
    let mut stream = watch(&back_endpoints(&cluster)[0], "").await.unwrap();
    let position = next(&mut stream).await.unwrap().position;
    drop(stream);
    cluster.log_out(&ended).await.unwrap();
    let used = use_code(&cluster).await;

    Box::pin(promote_west(&mut cluster, Loss::None)).await;
    assert!(cluster.is_valid(&kept, kept.scope()).await);
    assert!(!cluster.is_valid(&ended, ended.scope()).await);
    assert_only_the_used_code_is_refused(&cluster, used).await;
    let west = back_endpoints(&cluster);
    let mut stream = settled(|| watch(&west[0], &position)).await.unwrap();
    let missed = next_event(&mut stream).await;
    assert!(is_revocation_of(&ended, &missed), "{missed:?}");
    cluster.log_out(&kept).await.unwrap();
    let later = next_event(&mut stream).await;
    assert!(is_revocation_of(&kept, &later), "{later:?}");
    drop(stream);
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn after_a_possible_loss_every_user_id_gets_the_same_uncounted_wait() {
    let mut cluster = Box::pin(Cluster::start()).await;
    cluster.serves_at("2023-06-10 18:00").await;
    cluster.sets_up_app(&WONG).await;
    cluster.sets_up_mail(&LEE).await;
    let mut stream = watch(&back_endpoints(&cluster)[0], "").await.unwrap();
    let position = next(&mut stream).await.unwrap().position;
    drop(stream);
    Box::pin(promote_west(&mut cluster, Loss::Unknown)).await;
    let front = cluster.front();
    let attempt = async |login_id: &str, code: &str| {
        let code = Factor::Code(code.to_owned());
        cluster.verify(&front, login_id, code).await
    };

    let mut ends = Vec::new();
    for (person, password) in [(&WONG, "not it"), (&LEE, OTP), (&NOBODY, OTP)] {
        let begun = cluster.begin(&front, person, CCMS_OTP, password).await;
        let paused = attempt(&begun.unwrap().login_id, "000000").await;
        let paused = client::Error::from(paused.unwrap_err());
        let wait = paused.codes_paused_for().unwrap().as_secs();
        assert!((1..=37).contains(&wait), "{paused:?}");
        assert_eq!(paused.metadata("wait_seconds"), Some(&*wait.to_string()));
        ends.push(paused.metadata("until").unwrap().to_owned());
    }
    ends.dedup();
    assert_eq!(ends.len(), 1, "{ends:?}");

    // More attempts than a login may fail, or than an address may make at once.
    let begun = cluster.begin(&front, &WONG, CCMS_OTP, OTP).await.unwrap();
    for _ in 0..14 {
        let attempts = (0..50).map(|_| attempt(&begun.login_id, "000000"));
        for paused in join_all(attempts).await {
            assert_eq!(refused(paused), "CODES_PAUSED");
        }
    }
    let state = cluster.node(4).lines().main().read_state().await.unwrap();
    let wong = state.account(&WONG.id.parse().unwrap()).unwrap();
    assert_eq!(wong.otp.as_ref().unwrap().failures, 0);
    cluster.until(cluster.now().await.plus(37_000)).await;
    let code = cluster.app_code(&WONG, APP).await;
    attempt(&begun.login_id, &code).await.unwrap();

    let west = back_endpoints(&cluster);
    let mut stream = settled(|| watch(&west[0], &position)).await.unwrap();
    let all = next_event(&mut stream).await;
    assert!(matches!(all.event, Some(Event::AllEnded(_))), "{all:?}");
    drop(stream);
    cluster.end().await;
}
