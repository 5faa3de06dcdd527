//! The benchmark's load generator, workloads and metrics. The same generator drives the systems
//! that tidemark is compared with.

pub mod load;
pub mod metrics;
mod passkey;
pub mod plot;
mod population;
mod rush;
mod scenario;

pub use load::{Arrivals, LoadPlan, Workload, offer};
pub use metrics::LoadMetrics;
pub use passkey::PasskeyLogin;
pub use population::Population;
pub(crate) use population::verifier;
pub use rush::{RushMetrics, rush};
pub use scenario::{Change, Hashing, Initiation, Introspection, Login, Mixed};
