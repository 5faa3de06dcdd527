//! Authentication: logins, factors, 2FA set-up, password changes and tokens.

pub mod attempts;
pub mod authenticator;
pub mod card;
pub mod change;
pub mod factor;
pub mod initiation;
pub mod institution;
pub mod login;
pub mod migration;
pub mod portal;
pub mod refused_passwords;
pub mod revocation;
pub mod token;
pub mod totp;
pub mod used_steps;
