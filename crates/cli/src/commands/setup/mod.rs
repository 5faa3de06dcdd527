//! Commands that create and start a cluster.

pub mod certificate;
pub mod demo;
pub mod init;
pub(crate) mod notify;
pub mod manual;
pub mod portal;
pub mod serve;
