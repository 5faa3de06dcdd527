//! Value types and containers that the rest of the crate is built on.

pub(crate) mod card_number;
pub mod digest;
pub mod encoding;
pub mod id;
pub mod table;
pub mod text;
pub mod time;
