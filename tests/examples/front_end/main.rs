//! Runs every flow of a front end (docs/login/front-end.md), with one function per flow. It starts its own
//! cluster, and simulates people's cards, apps and mailboxes.
//!
//! `cargo run --release -p tests --example front_end`
#![allow(
    clippy::unwrap_used,
    clippy::print_stdout,
    reason = "an example shows the calls, and stops at the first that fails"
)]

mod admin;
mod back_end;
mod firm;
mod login;
mod set_up;
mod taking;
mod tokens;

use client::Pool;
use proto::auth::v1::verify_factor_request::Factor;
use tests::Cluster;
use tests::cast::{APP, CHAN, CHEUNG, LEE, MAK, NG, OTP, OTP_S2, SIT, WONG, YIP};
use tests::cluster::{EAST, WEST};

/// The user's IP address, as seen by the web server. Rate limits apply per address.
const CLIENT_ADDRESS: &str = "198.51.100.20";
/// The participant that the example's delegated administrators belong to.
const FIRM: &str = "participants/C00001";

/// A front end's connections, and the test cluster that simulates users' cards, apps and mail.
struct FrontEnd<'a> {
    /// Retries calls and follows the serving centre. The `client` crate documents the rules.
    pool: Pool,
    cluster: &'a Cluster,
}

impl FrontEnd<'_> {
    /// Returns the request id for a new change. This cluster's clock is simulated, so the id must
    /// carry that time; on a real clock, use `client::RequestIds::default()`.
    fn request_id(&self) -> String {
        self.cluster.id()
    }
}

#[tokio::main]
async fn main() {
    let cluster = Box::pin(Cluster::start()).await;
    cluster.serves_at("2023-06-10 18:00").await;
    let web = FrontEnd {
        pool: Pool::new([cluster.front_at(EAST), cluster.front_at(WEST)].concat()),
        cluster: &cluster,
    };
    web.landing_page().await;
    Box::pin(people(&web)).await;
    Box::pin(administrators(&web)).await;
    Box::pin(back_end::validate_and_watch(&web)).await;
    cluster.end().await;
}

/// Self-service flows.
async fn people(web: &FrontEnd<'_>) {
    let cluster = web.cluster;
    let token = web.log_in_by_card(&CHAN).await;
    web.log_out(&token).await;

    web.initiate_by_app(&WONG).await;
    let by_app = || {
        web.log_in(WONG.id, WONG.otp_option(), OTP, async |_| {
            Factor::Code(cluster.app_code(&WONG, APP).await)
        })
    };
    let _forgotten_at_another_desk = by_app().await.unwrap();
    let token = by_app().await.unwrap();
    println!(
        "login by app: {:?}, \"{}\"",
        token.scopes, token.function_status
    );
    web.own_tokens(&token.access_token).await;
    web.change_password(&token.access_token).await;
    web.replace_channel(&WONG, &token.access_token).await;

    web.initiate_by_mail(&LEE).await;
    web.log_in_by_mail(&LEE).await;

    // A wrong password and an unknown user get the same error.
    for (who, password) in [(WONG.id, OTP), ("NOBODY", OTP)] {
        let refused = web.log_in(who, WONG.otp_option(), password, async |_| {
            Factor::Code("12345678".to_owned())
        });
        let error = refused.await.unwrap_err();
        println!(
            "refused: {} ({}), reference {}",
            error.reason().unwrap(),
            error.message(),
            error.metadata("reference").unwrap().len()
        );
    }
}

/// Delegated administrators' flows, and the set-ups that follow from them.
async fn administrators(web: &FrontEnd<'_>) {
    let cheung = web.log_in_by_card(&CHEUNG).await;
    let sit = web.log_in_by_card(&SIT).await;
    Box::pin(grant_access(web, &cheung, &sit)).await;
    Box::pin(remove_access(web, &cheung, &sit)).await;
    web.read_the_audit(&cheung).await;

    let mak = web.log_in_by_card(&MAK).await;
    let half = web.issue_half_a_code(&MAK, &mak, &YIP).await;
    web.initiate_by_half(&YIP, half).await;
}

/// Granting access: one administrator makes a request, and the other approves it.
async fn grant_access(web: &FrontEnd<'_>, cheung: &str, sit: &str) {
    web.list_accounts(cheung).await;
    // A user without an e-mail address cannot set up 2FA.
    let unready = web.readiness(cheung).await;
    let first = unready.first().unwrap();
    let account = web.show_account(cheung, &first.name).await;
    let address = "ho@harbour.example";
    let request = web.register_an_email(cheung, &account, address).await;
    web.approve(&SIT, sit, &request).await;
    assert!(web.readiness(cheung).await.is_empty());

    let name = format!("{FIRM}/users/C00001U9");
    let request = web.create_a_user(cheung, &name).await;
    web.approve(&SIT, sit, &request).await;
    let new = web.show_account(cheung, &name).await;
    web.rename(cheung, &new, "Au Ka Man Carmen").await;

    let mistyped = web.log_in(CHAN.id, CHAN.card_option(), OTP, async |begun| {
        Factor::Card(web.cluster.sign(&CHAN, begun.card_challenge.as_ref()))
    });
    mistyped.await.unwrap_err();
    let request = web.unlock(cheung, &CHAN).await;
    web.approve(&SIT, sit, &request).await;

    let request = web.request_reset(cheung, &WONG).await;
    web.approve(&SIT, sit, &request).await;
    web.set_up_after_a_reset(&WONG, OTP_S2).await;
    let request = web.request_reset(cheung, &LEE).await;
    web.reject(sit, &request).await;
    let request = web.request_reset(cheung, &LEE).await;
    web.withdraw(cheung, &request).await;
}

/// Removing access: one administrator acts immediately, and the other reviews it afterwards.
/// Restoring access needs a change request.
async fn remove_access(web: &FrontEnd<'_>, cheung: &str, sit: &str) {
    web.suspend(cheung, &NG).await;
    web.revoke_card(cheung, &LEE).await;
    let _forgotten_at_a_desk = web.log_in_by_card(&CHAN).await;
    web.end_tokens(cheung, &CHAN).await;
    web.disable_method(cheung, &CHAN).await;
    web.review(sit).await;
    let request = web.resume(cheung, &NG).await;
    web.approve(&SIT, sit, &request).await;
}
