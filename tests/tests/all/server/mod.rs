//! Tests of a server's start-up, listeners and handlers, on clusters of one or two nodes.

mod breached;
mod card;
mod card_identity;
mod card_listener;
mod clock_repair;
mod node;
mod password;
mod policy;
mod probes;
mod readiness;
mod reload;
mod revocation;
mod revocation_fetch;
mod rollover;
mod session;
mod smtp;
mod supervision;
mod support;
mod transport;
mod unconfirmed_reads;
mod web;
mod web_client;
