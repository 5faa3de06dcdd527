//! Tests of `tidemark portal` and the browser demo.

mod check;
mod demo;
pub(crate) mod http;
pub(crate) mod london;
pub(crate) mod public_addresses;
mod reload;
mod status;
