//! Commands for the timetable, sessions and drills.

pub mod calendar;
pub mod drill;
pub mod session;
