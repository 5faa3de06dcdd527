//! Reads and validates what people supply: files and e-mail addresses.

pub mod email;
pub mod file;
pub mod key_permissions;
