//! Tests of whole clusters and of the source tree, in one test binary with a module per topic.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::indexing_slicing,
    reason = "a test may fail loudly"
)]

mod administration;
mod api;
mod application_registry;
mod approvals;
mod audit;
mod backchannel;
mod backup;
mod canaries;
mod centres;
mod concurrency;
mod conflicts;
mod disaster;
mod distance;
mod early_codes;
mod flood;
mod granting_access;
mod initiation;
mod keys;
mod large_revocation_list;
mod leaders;
mod links;
mod lists;
mod manual;
mod messages;
mod metrics;
mod migration;
mod moves;
mod must_repeat;
mod node_keys;
mod node_rules;
mod notices;
mod one_client;
mod participants;
mod partition;
mod passkeys;
mod passwords;
mod portal;
mod power;
mod promotion;
mod protection;
mod provider_batch;
mod provider_writes;
mod reads;
mod reminders;
mod requirements;
mod resume;
mod roles;
mod rounds;
mod scripts;
mod secret_output;
mod secrets;
mod server;
mod shadow;
mod standards;
mod statements;
mod steering;
mod survivors;
mod tidy;
mod tokens;
mod typed;
mod uniform_responses;
mod unplanned;
mod writes;
