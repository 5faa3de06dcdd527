//! Logins, their factors and 2FA set-up.

pub(crate) mod authenticators;
pub(crate) mod code_pause;
pub(crate) mod confirmed_email;
pub(crate) mod initiation;
pub(crate) mod institution;
pub(crate) mod login;
pub(crate) mod mailed_codes;
pub(crate) mod migration;
pub(crate) mod password_policy;
pub(crate) mod portals;
pub(crate) mod standards;
pub(crate) mod used_steps;
