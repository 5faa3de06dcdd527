//! The pages that everybody uses: landing, login, 2FA set-up and one's own account.
//!
//! They exist twice, at `/` for users and at `/dms` for delegated administrators.

mod account;
mod applications;
mod card_detour;
mod channel;
mod client_request;
mod dispatch;
mod enrol;
mod flow;
mod landing;
mod login;
mod refusal;
mod setup;
mod step_up;

use axum::Router;
use axum::routing::{get, post};

pub(crate) use account::{change_reason, end_browser_login};
pub(crate) use client_request::ClientRequest;
pub(crate) use flow::Operation;
pub(crate) use landing::begin_for_client;
pub(crate) use refusal::Refusal;
pub(crate) use step_up::begin as begin_step_up;

use crate::web::{Area, Visit};

/// The cluster's reason for any wrong password, code or card.
const REJECTED: &str = "CREDENTIALS_REJECTED";

pub(crate) fn routes() -> Router {
    let mut router = Router::new()
        .route("/card/return", get(dispatch::card_return))
        .route("/dms/", get(async |v: Visit| v.redirect(v.home())));
    for area in [Area::Ccms, Area::Dms] {
        router = router.route(area.home(), get(landing::show));
        for (path, handlers) in [
            ("/login", get(login::show).post(login::begin)),
            ("/logout", get(account::show_logout).post(account::log_out)),
            ("/setup", get(setup::show).post(setup::request_code)),
            ("/continue/{id}", get(dispatch::show).post(dispatch::submit)),
            ("/refused/{id}", get(refusal::show_for_proxy)),
            ("/account", get(account::show)),
            ("/account/email", post(account::confirm_email)),
            (
                "/account/password",
                get(account::show_password).post(account::change_password),
            ),
            (
                "/account/channel",
                get(channel::show_start).post(channel::start),
            ),
            (
                "/account/logins",
                get(account::show_logins).post(account::end_login),
            ),
        ] {
            router = router.route(&format!("{}{path}", area.base()), handlers);
        }
    }
    router
}
