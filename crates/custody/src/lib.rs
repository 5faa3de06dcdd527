//! Uses keys that tidemark does not hold itself: on a PKCS#11 token, behind a command hook, or in
//! offline storage.
//!
//! Every call blocks. PKCS#11 modules and hooks that wrap a key file run in child processes, with
//! a time limit.

mod child;
mod error;
mod hook;
mod key_file;
pub mod pkcs11;
mod source;

pub use child::run_if_child;
pub use error::Error;
pub use hook::run as run_hook;
pub use key_file::{Opened, WrapInfo, open, wraps};
pub use source::KeySource;
