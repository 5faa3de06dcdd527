//! The two OpenID Connect clients that `dev` comes with.

use credential::SystemEntropy;
use credential::jose::opaque;
use domain::sso::application::Settings;
use domain::sso::options::ClientOptions;
use serde_json::{Value, json};

use crate::commands::setup::demo;
use crate::exit::Failure;

/// A registered client and its secret. It has no `Debug`.
#[derive(Clone)]
pub(super) struct SampleClient {
    pub(super) settings: Settings,
    pub(super) secret: String,
}

impl SampleClient {
    fn new(settings: Settings) -> Self {
        let secret = opaque::new_client_secret(&SystemEntropy::new());
        Self { settings, secret }
    }

    /// The flags of `application register` by which it is laxer than a client with the defaults.
    pub(super) fn waivers(&self) -> Vec<&'static str> {
        let client = self.settings.client.iter();
        let waivers = client.flat_map(|client| {
            [
                client.waive_pkce.then_some("--waive-pkce"),
                client.allow_drills.then_some("--allow-drills"),
            ]
        });
        waivers.flatten().collect()
    }

    pub(super) fn document(&self) -> Value {
        let client = self.settings.client.as_ref();
        json!({
            "issuer": client.map(|client| &client.issuer),
            "client_id": self.settings.id,
            "client_secret": self.secret,
            "redirect_uris": client.map(|client| &client.redirect_uris),
            "waivers": self.waivers(),
        })
    }
}

/// Both clients. They differ only in their waivers.
#[derive(Clone)]
pub(super) struct SampleClients {
    /// Has the defaults of `application register`.
    pub(super) standard: SampleClient,
    /// The demo's client, which tests that were written for earlier releases use.
    pub(super) lenient: SampleClient,
}

impl SampleClients {
    pub(super) fn new(issuer: String, redirect_uris: &[String]) -> Result<Self, Failure> {
        let lenient = demo::application::settings(issuer, redirect_uris)?;
        let id = "standard-app".parse();
        let mut standard = Settings {
            id: id.map_err(|_| Failure::internal("the client has no valid id"))?,
            label: "Standard application".to_owned(),
            ..lenient.clone()
        };
        if let Some(client) = &mut standard.client {
            client.waive_pkce = false;
            client.allow_drills = false;
            client.options = ClientOptions {
                real_days: true,
                ..ClientOptions::default()
            };
            client.redirect_uris.sort_unstable();
        }
        Ok(Self {
            standard: SampleClient::new(standard),
            lenient: SampleClient::new(lenient),
        })
    }

    /// In the order in which they are offered.
    pub(super) fn both(&self) -> [&SampleClient; 2] {
        [&self.standard, &self.lenient]
    }
}
