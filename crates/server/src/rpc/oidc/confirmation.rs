//! Binds a person's confirmation of a native client to one request and one login.
//!
//! Any program on the person's device can pose as such a client (RFC 8252, section 8.6), so an
//! earlier confirmation says nothing about the next request, and none is remembered.

use domain::Digest;

/// Returns the value that confirms this request. It depends on the login's token, so the program
/// that made the request cannot compute it.
pub(super) fn expected(issuer: &str, parameters: &str, token: &str) -> String {
    let parts = [issuer, parameters, token].map(str::as_bytes);
    Digest::of("tidemark confirmation", &parts).to_string()
}
