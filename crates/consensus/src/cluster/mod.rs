//! Cluster layer: the node, its components and its background tasks.
//! 
//! `node::Node` creates the components. Each one owns its state and holds handles only to the
//! components that it uses. Background tasks that coordinate several components take the `Node`.

pub mod node;
pub(crate) mod maintenance;
pub mod service;
pub(crate) mod audit;
pub(crate) mod startup;
pub mod membership;
pub mod session;
pub mod failover;
pub mod monitor;
