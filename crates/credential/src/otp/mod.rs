//! One-time passwords: mailed codes, recovery codes, TOTP, and QR codes for authenticator apps.

pub mod app;
pub mod code;
pub mod qr;
pub mod recovery;
pub mod totp;
