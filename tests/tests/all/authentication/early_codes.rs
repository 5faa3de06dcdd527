//! Checks that an authenticator whose clock is a few seconds fast can log in (S8).

use domain::UnixMs;
use domain::auth::totp::{STEP_MS, step};
use tests::cast::{APP, CCMS_OTP, OTP, WONG};
use tests::cluster::refused;
use tests::{By, Cluster};

#[tokio::test(flavor = "multi_thread")]
async fn by_default_a_totp_code_is_accepted_up_to_five_seconds_before_its_time_step_s8() {
    let cluster = Cluster::pair().await;
    cluster.serves_at("2023-06-10 18:00").await;
    cluster.sets_up_app(&WONG).await;
    let next = step(cluster.now().await) + 4;
    let log_in = async || {
        let code = cluster.authenticators().code(&WONG, APP, next);
        cluster.log_in(&WONG, CCMS_OTP, OTP, By::Code(code)).await
    };
    cluster.until(UnixMs(next * STEP_MS - 25_000)).await;
    assert_eq!(refused(log_in().await), "CREDENTIALS_REJECTED");
    cluster.until(UnixMs(next * STEP_MS - 4_900)).await;
    log_in().await.unwrap();
    assert_eq!(refused(log_in().await), "CREDENTIALS_REJECTED");
    cluster.end().await;
}
