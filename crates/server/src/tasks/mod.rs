//! Background tasks of a node.

pub mod checkpoints;
pub(crate) mod key_loader;
pub(crate) mod key_watcher;
pub(crate) mod leavers;
pub(crate) mod logouts;
pub(crate) mod node_facts;
pub(crate) mod node_key;
pub(crate) mod outages;
pub(crate) mod refused_attempts;
pub(crate) mod revocation_lists;
pub(crate) mod trust;
pub(crate) mod unused_accounts;
