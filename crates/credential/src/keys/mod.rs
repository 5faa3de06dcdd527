//! The key file and its uses: encrypting stored secrets and signing audit checkpoints.

pub mod associated;
pub mod attestation;
pub mod checkpoint;
pub mod encryption;
pub mod key_file;
pub(crate) mod key_pairs;
pub mod keyring;
pub mod node_key;
pub mod wrapped;
