//! Clients while no centre serves.

use std::time::Duration;

use tests::cluster::until;

use super::Provider;
use super::relying_party::SILENT;

/// Longer than a page waits.
const OUTAGE: Duration = Duration::from_millis(3_200);

#[tokio::test(flavor = "multi_thread")]
async fn silent_request_waits_through_an_outage_that_fails_a_page() {
    let mut p = Box::pin(Provider::start()).await;
    let before = p.flow(&[]).await;
    let (cluster, app, browser) = (&mut p.site.cluster, &p.app, &p.browser);
    Box::pin(cluster.stop_together(&[1, 2])).await;
    Box::pin(until("a page fails", async || {
        (app.authorize(browser, &[]).await.status == 503).then_some(())
    }))
    .await;
    let recover = Box::pin(async {
        tokio::time::sleep(OUTAGE).await;
        cluster.start_node(1).await.unwrap();
    });
    let (redirect, ()) = tokio::join!(app.authorize(browser, &[SILENT]), recover);
    let after = app.finish(&redirect).await;
    assert_eq!(after.claims["sid"], before.claims["sid"]);
    p.end().await;
}
