//! Reads and validates what people supply: files and e-mail addresses. Also reads mail.

pub mod email;
pub mod file;
pub mod key_permissions;
pub mod mail;
