//! Commands that create and start a cluster.

pub mod certificate;
pub mod demo;
pub mod dev;
pub mod init;
pub mod manual;
pub(crate) mod notify;
pub mod portal;
pub mod protos;
pub mod serve;
pub(crate) mod stop;
pub mod witness;
