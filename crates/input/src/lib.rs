//! Reads and validates what people supply: files, e-mail addresses and holiday calendars.

pub mod email;
pub mod file;
pub mod holidays;
pub mod key_permissions;
