//! The only readers that turn a file's bytes into text, and PEM text into DER.
//!
//! They do no I/O: each caller limits the size of what it reads. Their errors never quote the
//! input, which may be secret.

pub mod pem;
pub mod text;
