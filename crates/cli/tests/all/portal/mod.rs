//! Tests of `tidemark portal` and the browser demo.

mod demo;
pub(crate) mod http;
mod london;
mod reload;
mod status;
