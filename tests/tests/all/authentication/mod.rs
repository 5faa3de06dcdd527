//! Logins, their factors and their tokens.

pub(crate) mod concurrency;
pub(crate) mod early_codes;
pub(crate) mod flood;
pub(crate) mod full_width_input;
pub(crate) mod initiation;
pub(crate) mod large_revocation_list;
pub(crate) mod migration;
pub(crate) mod passkeys;
mod password_policy;
pub(crate) mod passwords;
pub(crate) mod tokens;
pub(crate) mod uniform_responses;
