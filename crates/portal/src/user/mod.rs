//! The pages that everybody uses: landing, login, 2FA set-up and one's own account.
//!
//! They exist twice, at `/` for users and at `/dms` for delegated administrators.

mod account;
mod applications;
mod authenticators;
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
mod tries;

use axum::Router;
use axum::routing::{get, post};
use proto::ErrorReason;

pub(crate) use account::{change_reason, end_browser_login};
pub(crate) use authenticators::holds::HoldNote;
pub(crate) use client_request::ClientRequest;
pub(crate) use flow::Operation;
pub(crate) use landing::begin_for_client;
pub(crate) use refusal::Refusal;
pub(crate) use step_up::begin as begin_step_up;

use self::authenticators::{forgotten, passkey, recovery};
use crate::web::{Area, Visit};

/// The cluster's reason for any wrong password, code, passkey or card.
const REJECTED: ErrorReason = ErrorReason::CredentialsRejected;

pub(crate) fn routes() -> Router {
    let mut router = Router::new()
        .route("/card/return", get(dispatch::card_return))
        .route(passkey::CHALLENGE_PATH, get(passkey::serve_challenge))
        .route("/dms/", get(async |v: Visit| v.redirect(v.home())));
    for area in [Area::Ccms, Area::Dms] {
        router = router.route(area.home(), get(landing::show));
        for (path, handlers) in [
            ("/login", get(login::show).post(login::begin)),
            ("/logout", get(account::show_logout).post(account::log_out)),
            ("/setup", get(setup::show).post(setup::request_code)),
            ("/forgot", get(forgotten::show).post(forgotten::start)),
            ("/recover", get(recovery::show).post(recovery::begin)),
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
                "/account/authenticators",
                get(authenticators::show).post(authenticators::start_addition),
            ),
            (
                "/account/authenticators/recovery-codes",
                post(authenticators::start_recovery_codes),
            ),
            (
                "/account/authenticators/{id}/rename",
                get(authenticators::show_rename).post(authenticators::rename),
            ),
            (
                "/account/authenticators/{id}/remove",
                get(authenticators::show_removal).post(authenticators::start_removal),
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
