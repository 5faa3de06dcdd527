//! Tests of `apply`, in one binary with one module per topic.
#![allow(
    clippy::wildcard_enum_match_arm,
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::indexing_slicing,
    reason = "a test may fail loudly"
)]

mod account_life;
mod always_open;
mod approval;
mod authenticators;
mod backup;
mod batch;
mod calendar_files;
mod canary;
mod card_rejection;
mod carry;
mod centre;
mod change_request;
mod clock_repair;
mod code_pause;
mod codes;
mod confirmed_email;
mod disaster;
mod drill_records;
mod encoding;
mod giving;
mod grant;
mod import;
mod initiation;
mod institution;
mod keys;
mod login;
mod migration;
mod must_repeat;
mod node_keys;
mod node_move;
mod notice;
mod outdated;
mod participant;
mod plan;
mod policy;
mod portals;
mod promotion_logins;
mod reminder;
mod request;
mod request_limits;
mod reschedule;
mod resume;
mod review;
mod revocation;
mod revocation_keys;
mod revocation_partitions;
mod roles;
mod rollover;
mod rules_version;
mod script;
mod shadow;
mod sso;
mod standards;
mod standing_grant;
mod taken;
mod thief;
mod time_zone;
mod timetable;
mod unplanned;
mod used_steps;
mod witness;
mod world;
