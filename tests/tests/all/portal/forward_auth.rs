//! Tests the forward-auth endpoint, which a proxy calls for a protected application.

use proto::operator::v1::Answer;
use tests::cast::{OTP, WONG};

use super::{APPLICATION, Site};

const CHECK: &str = "/forward-auth/online";

#[tokio::test(flavor = "multi_thread")]
async fn reverse_proxy_auth_check_admits_production_logins_but_not_test_session_logins() {
    let site = Box::pin(Site::start()).await;
    site.cluster.sets_up_app(&WONG).await;
    let test_login = site.logged_in(&WONG).await;
    let refused = test_login.send(CHECK, "", None).await;
    assert_eq!(
        (refused.status, refused.header("x-tidemark-user")),
        (403, "")
    );

    Box::pin(site.cluster.session_2()).await;
    site.cluster.closed().await;
    site.cluster.rolled_over(Answer::Waive).await;
    site.cluster.serves_at("2023-06-12 10:00").await;
    site.portal.follow_clock(&site.cluster).await;

    let deep_link = format!("{APPLICATION}report?day=1");
    for (original, expected) in [
        (deep_link.as_str(), deep_link.as_str()),
        ("https://other.example/", APPLICATION),
    ] {
        let browser = site.browser();
        let refused = browser
            .send(CHECK, &format!("x-original-url: {original}\r\n"), None)
            .await;
        assert_eq!(refused.status, 401);
        let query = refused
            .header("location")
            .strip_prefix("http://localhost/?")
            .unwrap();
        let form = browser
            .get(&format!("/login?option=ccms-otp-online&{query}"))
            .await;
        let form = browser
            .submit(&form, &[("user_id", WONG.id), ("password", OTP)])
            .await;
        let done = site.finish_login(&browser, &form, &WONG).await;
        assert_eq!(done.header("location"), expected);

        let allowed = browser.send(CHECK, "cookie: theme=dark\r\n", None).await;
        assert_eq!(allowed.status, 200);
        assert_eq!(allowed.header("x-tidemark-user"), WONG.id);
        assert_eq!(allowed.header("x-tidemark-participant"), WONG.participant);
        assert_eq!(allowed.header("x-tidemark-cookie"), "theme=dark");
    }
    site.end().await;
}
