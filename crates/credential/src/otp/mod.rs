//! One-time passwords: mailed codes, TOTP, and QR codes for authenticator apps.

pub mod code;
pub mod qr;
pub mod totp;
