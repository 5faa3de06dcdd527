//! One case for each module of the OpenID Foundation's RP-initiated and back-channel logout plans.

use super::jwt::{self, ClientKey};
use super::relying_party::{
    AFTER_LOGOUT, DISCOVERY, SILENT, STATE, Tokens, body, decode_form, encode_form,
};
use super::{Browser, ISSUER, Page, Provider};

const HINT: &str = "id_token_hint";
const RETURN: (&str, &str) = ("post_logout_redirect_uri", AFTER_LOGOUT);

#[tokio::test(flavor = "multi_thread")]
async fn provider_passes_our_cases_for_the_logout_plans() {
    let provider = Box::pin(Provider::start()).await;
    run_cases!(
        &provider,
        [
            rp_initiated_discovery,
            rp_initiated_logout,
            bad_post_logout_redirect_uri,
            no_post_logout_redirect_uri,
            query_added_to_post_logout_redirect_uri,
            bad_id_token_hint,
            modified_id_token_hint,
            no_id_token_hint,
            no_params,
            no_state,
            only_state,
            backchannel_discovery,
            backchannel_rp_initiated_logout,
            hint_of_another_login_needs_a_confirmation,
            hint_ends_its_login_without_the_cookie,
            expired_hint_without_the_cookie_needs_a_confirmation,
        ]
    );
    provider.end().await;
}

async fn request_logout(browser: &Browser, fields: &[(&str, &str)]) -> Page {
    let url = format!("/oauth2/logout?{}", encode_form(fields));
    browser.get(url.trim_end_matches('?')).await
}

/// `browser` must have the cookies from before the logout, so that the cluster must refuse them.
async fn assert_logged_out(p: &Provider, browser: &Browser, tokens: &Tokens) {
    assert_eq!(p.app.error(browser, &[SILENT]).await, "login_required");
    p.app.assert_invalid(tokens).await;
}

/// Asserts that the request gets an error page, and that the person stays logged in.
async fn assert_rejected(p: &Provider, fields: &[(&str, &str)]) {
    let page = request_logout(&p.browser, fields).await;
    assert_eq!((page.status, page.header("location")), (400, ""));
    page.assert_has("id=\"problem\"");
    p.flow(&[SILENT]).await;
}

/// Asserts that the request logs the person out only after a confirmation. Returns the last page.
async fn confirm(p: &Provider, fields: &[(&str, &str)]) -> Page {
    let (browser, tokens) = p.new_login().await;
    let before = browser.snapshot();
    let form = request_logout(&browser, fields).await;
    assert_eq!(form.status, 200, "{form:#?}");
    p.app.assert_valid(&tokens).await;
    let last = browser.submit(&form, &[]).await;
    assert_logged_out(p, &before, &tokens).await;
    last
}

/// Asserts that the request, with the login's ID token, logs the person out at once.
async fn log_out_with_hint(p: &Provider, fields: &[(&str, &str)]) -> Page {
    let (browser, tokens) = p.new_login().await;
    let before = browser.snapshot();
    let mut fields = fields.to_vec();
    fields.push((HINT, tokens.id_token.as_str()));
    let last = request_logout(&browser, &fields).await;
    assert_logged_out(p, &before, &tokens).await;
    last
}

async fn rp_initiated_discovery(p: &Provider) {
    let document = body(&p.app.get(DISCOVERY, "").await, 200);
    let expected = format!("{ISSUER}/oauth2/logout");
    assert_eq!(document["end_session_endpoint"], expected);
}

async fn rp_initiated_logout(p: &Provider) {
    let redirect = log_out_with_hint(p, &[RETURN, ("state", STATE)]).await;
    let (target, query) = redirect.header("location").split_once('?').unwrap();
    assert_eq!((redirect.status, target), (303, AFTER_LOGOUT));
    assert_eq!(decode_form(query)["state"], STATE);
}

async fn bad_post_logout_redirect_uri(p: &Provider) {
    let hint = p.flow(&[]).await.id_token;
    let other = (RETURN.0, "https://other.invalid/goodbye");
    assert_rejected(p, &[(HINT, hint.as_str()), other]).await;
}

async fn no_post_logout_redirect_uri(p: &Provider) {
    let page = log_out_with_hint(p, &[("state", STATE)]).await;
    page.assert_has("You are logged out");
}

async fn query_added_to_post_logout_redirect_uri(p: &Provider) {
    let (hint, uri) = (p.flow(&[]).await.id_token, format!("{AFTER_LOGOUT}?a=b"));
    assert_rejected(p, &[(HINT, hint.as_str()), (RETURN.0, uri.as_str())]).await;
}

async fn bad_id_token_hint(p: &Provider) {
    let claims = p.flow(&[]).await.claims;
    let hint = ClientKey::generate().sign(&claims);
    assert_rejected(p, &[(HINT, hint.as_str()), RETURN]).await;
}

async fn modified_id_token_hint(p: &Provider) {
    let hint = jwt::unsigned(&p.flow(&[]).await.claims);
    assert_rejected(p, &[(HINT, hint.as_str()), RETURN]).await;
}

async fn no_id_token_hint(p: &Provider) {
    assert_rejected(p, &[RETURN, ("state", STATE)]).await;
    let redirect = confirm(p, &[RETURN, ("client_id", p.app.id)]).await;
    assert_eq!(redirect.header("location"), AFTER_LOGOUT);
}

async fn no_params(p: &Provider) {
    confirm(p, &[]).await.assert_has("You are logged out");
}

async fn no_state(p: &Provider) {
    let redirect = log_out_with_hint(p, &[RETURN]).await;
    assert_eq!(redirect.header("location"), AFTER_LOGOUT);
}

async fn only_state(p: &Provider) {
    let page = confirm(p, &[("state", STATE)]).await;
    page.assert_has("You are logged out");
}

async fn backchannel_discovery(p: &Provider) {
    let document = body(&p.app.get(DISCOVERY, "").await, 200);
    assert_eq!(document["backchannel_logout_supported"], true);
    assert_eq!(document["backchannel_logout_session_supported"], true);
}

async fn backchannel_rp_initiated_logout(p: &Provider) {
    let elsewhere = p.flow(&[]).await;
    let (browser, first) = p.new_login().await;
    let second = p.other.flow(&browser, &[]).await;
    let redirect = request_logout(&browser, &[(HINT, first.id_token.as_str()), RETURN]).await;
    assert_eq!(redirect.header("location"), AFTER_LOGOUT);
    let one = p.receiver.wait_for(&p.app, &first).await;
    let other = p.receiver.wait_for(&p.other, &second).await;
    assert_ne!(one["jti"], other["jti"]);
    p.other.assert_invalid(&second).await;
    // The same person's login in another browser goes on.
    assert_eq!(p.receiver.find(&elsewhere), None);
    p.app.assert_valid(&elsewhere).await;
    // A logout token is signed by the same key, but is no ID token.
    let token = p.receiver.find(&first).unwrap();
    assert_rejected(p, &[(HINT, token.as_str()), RETURN]).await;
}

async fn hint_of_another_login_needs_a_confirmation(p: &Provider) {
    let other = p.flow(&[]).await;
    confirm(p, &[(HINT, other.id_token.as_str())]).await;
    p.app.assert_valid(&other).await;
}

async fn hint_ends_its_login_without_the_cookie(p: &Provider) {
    let (browser, tokens) = p.new_login().await;
    let page = request_logout(&p.site.browser(), &[(HINT, tokens.id_token.as_str())]).await;
    page.assert_has("You are logged out");
    assert_logged_out(p, &browser, &tokens).await;
}

async fn expired_hint_without_the_cookie_needs_a_confirmation(p: &Provider) {
    let (browser, tokens) = p.new_login().await;
    p.skip_seconds(301).await;
    let restarted = p.site.browser();
    let form = request_logout(&restarted, &[(HINT, tokens.id_token.as_str()), RETURN]).await;
    assert_eq!(form.status, 200, "{form:#?}");
    p.app.flow(&browser, &[SILENT]).await;
    assert_eq!(
        restarted.submit(&form, &[]).await.header("location"),
        AFTER_LOGOUT
    );
    assert_logged_out(p, &browser, &tokens).await;
}
