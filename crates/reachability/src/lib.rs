//! Probes an installation's public addresses, and joins the results into its status.
//!
//! The nodes cannot see a balancer or a proxy in front of them. So `status`, `doctor`, the status
//! page and the shadow drill each try the addresses in the profile's `[public]` table with a
//! [`Prober`], and add its [`Report`] to the nodes' status with [`join`].
//!
//! A probe presents no credential. It uses no code or rate limit, and leaves no audit record.

mod assessment;
mod balancer;
mod portal;
mod prober;
mod report;
mod settings;

pub use assessment::join;
pub use prober::{ClusterIdentity, Prober, TrustError};
pub use report::{AddressCheck, AddressKind, Outcome, Report};
pub use settings::{BalancerAddress, PortalUrl, PublicAddresses};
