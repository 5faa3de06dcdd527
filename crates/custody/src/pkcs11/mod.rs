//! Keys on a PKCS#11 token: an AES key that wraps, or a private key that signs.

mod error;
mod key_pair;
mod pin;
mod signing;
mod token;
mod uri;
mod wrapping;

pub use error::Error;
pub use signing::TokenKey;
pub use uri::{Uri, may_hold_pin};
pub use wrapping::Token;
