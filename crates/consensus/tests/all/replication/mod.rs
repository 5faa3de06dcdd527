//! One line on several nodes, and its protection by the secondary.

pub(crate) mod cluster;
pub(crate) mod protection;
pub(crate) mod sizes;
pub(crate) mod tls;
