//! The delegated administrators' console under `/dms`.
//!
//! Every call carries the administrator's own token, so the cluster decides what is allowed.

mod access_review;
mod accounts;
mod actions;
mod audit;
mod authenticators;
mod batch;
mod codes;
mod downloads;
mod home;
mod lists;
mod machines;
mod offers;
mod readiness;
mod requests;
mod reviews;
mod upload;
mod user_list;
mod users;

use axum::Router;
use axum::routing::get;

use crate::batch::codes::{CHECK_PATH, ISSUED_PATH};

pub(crate) fn routes() -> Router {
    Router::new()
        .route("/dms/home", get(home::show))
        .route("/dms/users", get(user_list::list).post(user_list::grant))
        .route("/dms/users.csv", get(downloads::users))
        .route("/dms/administrators.csv", get(downloads::administrators))
        .route(
            "/dms/users/new",
            get(actions::show_create).post(actions::create),
        )
        .route(CHECK_PATH, get(codes::show).post(codes::submit))
        .route(ISSUED_PATH, get(codes::show_issued))
        .route("/dms/users/{id}", get(users::show))
        .route(
            "/dms/users/{id}/{action}",
            get(actions::show).post(actions::submit),
        )
        .route(machines::PATH, get(machines::list))
        .route("/dms/machines.csv", get(downloads::machines))
        .route(
            "/dms/machines/new",
            get(machines::show_create).post(machines::create),
        )
        .route("/dms/machines/{id}", get(users::show))
        .route(
            "/dms/machines/{id}/{action}",
            get(actions::show).post(actions::submit),
        )
        .route("/dms/requests", get(requests::list))
        .route("/dms/requests.csv", get(downloads::requests))
        .route(
            "/dms/requests/{id}",
            get(requests::show).post(requests::decide),
        )
        .route(
            "/dms/requests/{id}/batch",
            get(batch::show).post(batch::decide),
        )
        .route(
            crate::web::UPLOAD_PATH,
            get(upload::show).post(upload::submit),
        )
        .route("/dms/help", get(audit::help_desk::show))
        .route("/dms/reviews", get(reviews::list).post(reviews::submit))
        .route("/dms/reviews.csv", get(downloads::removals))
        .route(
            "/dms/readiness",
            get(readiness::show).post(readiness::remind),
        )
        .route("/dms/readiness.csv", get(readiness::download))
        .route("/dms/missing-email.csv", get(readiness::download_missing))
        .merge(access_review::routes())
        .route("/dms/audit", get(audit::list))
        .route("/dms/audit.csv", get(audit::download))
        .route(audit::access::PATH, get(audit::access::show))
        .route("/dms/audit/access.csv", get(audit::access::download))
        .route(audit::dropped::PATH, get(audit::dropped::list))
        .route("/dms/audit/dropped.csv", get(audit::dropped::download))
        .route("/dms/audit/sessions", get(audit::sessions::list))
        .route("/dms/audit/sessions/{id}", get(audit::sessions::show))
        .route(
            "/dms/audit/sessions/{id}/users.csv",
            get(audit::sessions::download),
        )
}
