//! Clients during a connectivity test, a drill, a shadow drill and a switchover.

use client::Pool;
use proto::operator::v1::Answer;
use serde_json::json;
use tests::cast::WONG;
use tests::cluster::WEST;

use super::relying_party::{DISCOVERY, RelyingParty, SILENT, Tokens, assert_error, body};
use super::{Browser, ISSUER, Instance, Provider, assert_refusal_page, confirm, log_in, native};
use crate::failover::centres::wait_until_protected;
use crate::failover::under_load::switch_with_retry;

/// Registers a client that has not opted in to drills.
async fn register_stock_client(p: &Provider) -> RelyingParty {
    let stock = p.register("stock", |_, client| client.allow_drills = false);
    stock.await
}

/// Asserts that the client gets no code, whether or not the person has logged in.
async fn assert_not_available(client: &RelyingParty, logged_in: &Browser) {
    for browser in [logged_in, &Browser::new(client.portal)] {
        let page = client.authorize(browser, &[]).await;
        assert_refusal_page(&page, 403, "not available in this session");
        assert_eq!(client.error(browser, &[SILENT]).await, "access_denied");
    }
}

/// The claims `carry_forward` and `business_functions_open`.
fn session_flags(tokens: &Tokens) -> [bool; 2] {
    let names = ["carry_forward", "business_functions_open"];
    names.map(|name| tokens.claims[name].as_bool().unwrap())
}

#[tokio::test(flavor = "multi_thread")]
async fn only_clients_that_opted_in_take_part_in_a_drill_and_its_end_logs_them_out() {
    let p = Box::pin(Provider::start()).await;
    let (cluster, stock) = (&p.site.cluster, register_stock_client(&p).await);
    assert_not_available(&stock, &p.browser).await;
    let desktop = native::register(&p).await;
    let at_primary = p.flow(&[]).await;
    assert_eq!(session_flags(&at_primary), [true, false]);

    Box::pin(cluster.session_2()).await;
    p.receiver.wait_for(&p.app, &at_primary).await;
    let (browser, on_branch) = Box::pin(p.new_login()).await;
    assert_eq!(session_flags(&on_branch), [false, false]);
    assert_eq!(on_branch.claims["sub"], at_primary.claims["sub"]);
    p.app.assert_invalid(&at_primary).await;
    p.app.assert_valid(&on_branch).await;
    let question = desktop.authorize(&browser, &[native::LOOPBACK]).await;
    native::returned(&confirm(&browser, &question).await, "code");
    assert_not_available(&stock, &browser).await;

    Box::pin(cluster.closed()).await;
    Box::pin(cluster.rolled_over(Answer::Waive)).await;
    p.receiver.wait_for(&p.app, &on_branch).await;
    Box::pin(cluster.serves_at("2023-06-12 10:00")).await;
    let (monday, _) = Box::pin(p.new_login()).await;
    p.app.assert_invalid(&on_branch).await;
    assert_eq!(p.app.error(&browser, &[SILENT]).await, "login_required");
    let real = stock.flow(&monday, &[]).await;
    assert_eq!(session_flags(&real), [true, true]);
    assert_eq!(real.claims["sub"], at_primary.claims["sub"]);
    p.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn production_tokens_survive_a_shadow_drill_and_a_switchover() {
    let p = Box::pin(Provider::start()).await;
    let (production, key_set) = (p.flow(&[]).await, p.app.key_set().await);
    Box::pin(run_shadow_drill(&p, &production)).await;
    p.app.assert_valid(&production).await;

    let cluster = &p.site.cluster;
    Box::pin(wait_until_protected(cluster)).await;
    Box::pin(switch_with_retry(cluster, WEST)).await;
    cluster.send_to(WEST);
    p.app.assert_valid(&production).await;
    assert_eq!(p.app.key_set().await, key_set);
    let later = p.flow(&[SILENT]).await;
    assert_eq!(later.claims["sid"], production.claims["sid"]);
    assert_eq!(p.receiver.find(&production), None);
    p.end().await;
}

/// Checks that a shadow drill has its own issuer, and that no code or token crosses over.
async fn run_shadow_drill(p: &Provider, production: &Tokens) {
    const DRILL: &str = "shadow-1";
    let (cluster, stock) = (&p.site.cluster, register_stock_client(p).await);
    let callers = Box::pin(cluster.prepare_shadow(&[WONG.participant])).await;
    Box::pin(cluster.open_shadow(&callers, DRILL, true)).await;
    let (front, back) = (callers.front.clone(), callers.back.clone());
    let nodes = portal::Cluster::new(&Pool::new(front), &Pool::new(back));
    let instance = Box::pin(Instance::start_with(cluster, nodes)).await;
    let [app, stock] = [p.app.clone(), stock].map(|client| RelyingParty {
        issuer: format!("{ISSUER}/shadow"),
        portal: instance.address,
        ..client
    });
    let discovery = format!("/shadow{DISCOVERY}");
    let document = body(&app.get(&discovery, "").await, 200);
    assert_eq!(document["issuer"], app.issuer);
    assert_eq!(app.get(DISCOVERY, "").await.status, 404);
    assert_eq!(p.app.get(&discovery, "").await.status, 404);

    let browser = Browser::new(instance.address);
    let page = app.authorize(&browser, &[]).await;
    let redirect = Box::pin(log_in((cluster, &instance), &browser, page, &WONG)).await;
    let in_drill = app.finish(&redirect).await;
    assert_eq!(session_flags(&in_drill), [false, false]);
    assert_not_available(&stock, &browser).await;

    let code = app.code(&browser, &[]).await;
    assert_error(&p.app.redeem(&code).await, 400, "invalid_grant");
    p.app.assert_invalid(&in_drill).await;
    let report = p.app.introspect(&in_drill.access).await;
    assert_eq!(report, json!({ "active": false }));
    let hint = [("id_token_hint", in_drill.id_token.as_str())];
    assert_eq!(p.app.error(&p.browser, &hint).await, "invalid_request");
    app.assert_invalid(production).await;
    app.accept(&app.redeem(&code).await).await;
    app.assert_valid(&in_drill).await;

    Box::pin(cluster.close_shadow(&callers, DRILL)).await;
    Box::pin(cluster.roll_over_shadow(&callers, DRILL)).await;
    p.receiver.wait_for(&app, &in_drill).await;
    p.app.assert_invalid(&in_drill).await;
}
