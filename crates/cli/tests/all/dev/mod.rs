//! Tests of `tidemark dev` and its controls.

mod clients;
mod events;
mod guards;
mod harness;
mod logins;
mod no_route;
mod own_settings;
mod published;
mod set_up;
mod silence;
