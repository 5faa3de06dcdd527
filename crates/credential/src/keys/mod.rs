//! The key file, and what its keys do: encrypt stored secrets and sign audit checkpoints.

pub mod associated;
pub mod attestation;
pub mod checkpoint;
pub mod encryption;
pub mod key_file;
pub mod keyring;
