//! The delegated administrators' console under `/dms`.
//!
//! Every call carries the administrator's own token, so the cluster decides what is allowed.

mod accounts;
mod actions;
mod audit;
mod batch;
mod offers;
mod readiness;
mod requests;
mod reviews;
mod upload;
mod users;

use axum::Router;
use axum::routing::get;

pub(crate) fn routes() -> Router {
    Router::new()
        .route("/dms/users", get(users::list))
        .route(
            "/dms/users/new",
            get(actions::show_create).post(actions::create),
        )
        .route("/dms/users/{id}", get(users::show))
        .route(
            "/dms/users/{id}/{action}",
            get(actions::show).post(actions::submit),
        )
        .route("/dms/requests", get(requests::list))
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
        .route("/dms/reviews", get(reviews::list).post(reviews::submit))
        .route("/dms/readiness", get(readiness::show))
        .route("/dms/readiness.csv", get(readiness::download))
        .route("/dms/audit", get(audit::list))
}
