//! The delegated administrators' console under `/dms`.

use axum::Router;

pub(crate) fn routes() -> Router {
    Router::new()
}
