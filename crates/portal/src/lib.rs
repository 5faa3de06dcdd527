//! The web portal: login pages, the administrators' console, forward authentication, the OpenID
//! Connect endpoints and the operators' status page.
//!
//! The portal is an ordinary front end that uses only the public gRPC API. All state is in the
//! cluster or in encrypted cookies.
//!
//! ```no_run
//! # async fn run() -> Result<(), Box<dyn std::error::Error>> {
//! let config = portal::Config::load("portal.toml".as_ref())?;
//! let listener = tokio::net::TcpListener::bind(config.listen).await?;
//! portal::Portal::new(config)?.serve(listener, std::future::pending()).await;
//! # Ok(())
//! # }
//! ```
//!
//! To add pages, pass a router to [`Portal::merge`]. Its handlers take a [`Visit`], get their
//! texts from [`mod@texts`] and wrap their HTML with [`Visit::page`].

mod batch;
mod cluster;
pub mod config;
mod console;
mod forward_auth;
mod i18n;
mod keys;
mod listener;
mod oidc;
mod proxy_log;
mod server;
mod status;
mod user;
mod web;

pub use cluster::Cluster;
pub use config::{Config, ConfigError};
pub use i18n::{CommonTexts, Language, Languages, Translated};
pub use keys::CookieKeys;
pub use server::{Monitoring, Portal};
pub use status::{AddressMonitor, StatusPage};
pub use web::{
    Assets, Failure, FieldErrors, Layout, Notice, Reply, Tone, Visit, WaitingRoom, Width,
    secure_headers,
};
