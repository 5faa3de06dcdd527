//! The status page and the browser demo, through the built binary.

mod demo;
pub(crate) mod http;
mod london;
mod reload;
mod status;
