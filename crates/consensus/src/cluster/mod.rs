//! Cluster layer: the node, its components and its background tasks.
//!
//! `node::Node` creates the components. Each one owns its state and holds handles only to the
//! components that it uses. Background tasks that coordinate several components take the `Node`.

pub mod audit;
mod error;
mod events;
pub mod failover;
pub mod local;
mod maintenance;
pub mod membership;
pub mod monitor;
pub mod node;
pub mod service;
pub mod session;
mod startup;

use self::audit::AuditTrails;
use self::error::{Error, await_response, blocking, decode_response};
use self::failover::promotion::Failover;
use self::local::LocalNode;
use self::monitor::PeerMonitor;
use self::node::Node;
use self::session::branches::Branches;
use self::session::orders::OrderStore;
