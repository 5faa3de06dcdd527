//! Tests of `tidemark dev` and its controls.

mod events;
mod guards;
mod harness;
mod logins;
mod no_route;
