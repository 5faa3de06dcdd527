//! Load that is offered to a running cluster, and how it answers. The same engine drives whatever
//! it is compared with. Deliberately absent: any judgement of the figures.

mod crowd;
pub mod load;
pub mod plot;
mod scenario;
pub mod tally;

pub use crowd::Crowd;
pub use load::{Arrivals, Plan, Work, offer};
pub use scenario::{Change, Hashing, Initiation, Introspection, Login, Mixed};
pub use tally::Measured;
