//! Clients at a session's close, and between sessions.

use proto::operator::v1::Answer;
use serde_json::json;
use tests::cluster::local;

use super::relying_party::{INTROSPECT, SILENT, assert_error};
use super::{Provider, RelyingParty};

const REVOKE: &str = "/oauth2/revoke";

#[tokio::test(flavor = "multi_thread")]
async fn id_token_ends_with_the_drill_and_clients_are_verified_between_sessions() {
    let p = Box::pin(Provider::start()).await;
    let cluster = &p.site.cluster;
    Box::pin(cluster.session_2()).await;
    Box::pin(cluster.at("2023-06-10 22:56")).await;
    let (browser, tokens) = Box::pin(p.new_login()).await;
    assert_eq!(tokens.claims["exp"], local("2023-06-10 23:00").0 / 1_000);

    Box::pin(cluster.at("2023-06-10 23:00")).await;
    Box::pin(cluster.closed()).await;
    Box::pin(cluster.rolled_over(Answer::Waive)).await;
    assert_eq!(p.app.error(&browser, &[SILENT]).await, "login_required");
    for wrong in [
        ("redirect_uri", "https://other.invalid/"),
        ("client_id", "nobody"),
    ] {
        let page = p.app.authorize(&browser, &[SILENT, wrong]).await;
        assert_eq!((page.status, page.header("location")), (503, ""));
    }
    let fields = [("token", tokens.access.as_str())];
    assert_eq!(
        p.app.introspect(&tokens.access).await,
        json!({ "active": false })
    );
    assert_eq!(p.app.call(REVOKE, &fields).await.status, 200);
    let stranger = RelyingParty {
        secret: "wrong".to_owned(),
        ..p.app.clone()
    };
    for path in [INTROSPECT, REVOKE] {
        assert_error(&stranger.call(path, &fields).await, 401, "invalid_client");
    }
    p.end().await;
}
