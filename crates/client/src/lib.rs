//! A gRPC client for tidemark: connections, request ids, retries and typed errors.
//!
//! This crate is also the reference for front-end authors in other languages:
//!
//! 1. Connect to the nodes of both centres with mutual TLS ([`Tls`]).
//! 2. Give every change one UUIDv7 request id, and keep it for every retry ([`RequestIds`]).
//! 3. Retry at another node, and follow the serving centre ([`Pool`]; the rules are in `retry.rs`).
//! 4. Match on an error's reason, never on its text ([`Error`], [`proto::ErrorReason`]).
//!
//! ```no_run
//! use client::{Pool, RequestIds, Tls, rpc};
//! use proto::auth::v1::{LogoutRequest, auth_service_client::AuthServiceClient};
//!
//! # async fn log_out(ca: &str, cert: &str, key: &str, token: &str) -> Result<(), Box<dyn std::error::Error>> {
//! let tls = Tls::from_pem(ca, cert, key, "tidemark.example");
//! let pool = Pool::new([
//!     tls.endpoint(1, "east", "10.0.1.1:7001")?,
//!     tls.endpoint(4, "west", "10.0.2.1:7001")?,
//! ]);
//! let message = LogoutRequest {
//!     request_id: RequestIds::default().mint().to_string(),
//!     ..LogoutRequest::default()
//! };
//! pool.with_token(token).send(message, rpc!(AuthServiceClient::logout)).await?;
//! # Ok(())
//! # }
//! ```

mod connect;
mod error;
mod pool;
mod request;
mod retry;

pub use connect::{ConnectError, Endpoint, Tls};
pub use error::Error;
pub use pool::{Pool, Timeouts};
pub use request::{ATTEMPT_TIMEOUT, RequestIds, is_degraded, request, request_as};
