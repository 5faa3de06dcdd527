//! The texts of pages and mails, from one Fluent catalogue per language (docs/login/languages.md).
//!
//! English and Traditional Chinese are built in. A folder can add languages and reword texts.
//! Every text is plain text: the template or the mail that shows it does the escaping.

mod catalogue;
mod language;
mod languages;
mod matching;
mod outline;

pub use catalogue::{CatalogueError, is_tag};
pub use language::*;
pub use languages::Languages;

#[cfg(test)]
mod tests;
