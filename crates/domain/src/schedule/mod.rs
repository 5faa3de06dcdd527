//! The business calendar, and the life cycle of each session.

pub mod calendar;
pub mod clock_repair;
pub mod session;
