//! Tests keys in an HSM, and timestamps. `scripts/custody test` runs the tests that need SoftHSM or
//! openssl.

mod files;
mod nodes;
mod operator;
mod softhsm;
mod timestamp;
mod vendors;
