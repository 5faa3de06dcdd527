//! Timetables and time zones.

pub(crate) mod always_open;
pub(crate) mod files;
pub(crate) mod reschedule;
pub(crate) mod time_zone;
pub(crate) mod timetable;
