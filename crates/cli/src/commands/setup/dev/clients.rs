//! The two OpenID Connect clients and the API that `dev` comes with.

use credential::SystemEntropy;
use credential::jose::opaque;
use domain::sso::application::Settings;
use domain::sso::options::ClientOptions;
use proto::account::v1::Portal;
use proto::operator::v1::{ApplicationSettings, ClientSettings};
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
    /// The demo's client, which waives PKCE and allows drills.
    pub(super) lenient: SampleClient,
    /// It accepts machines, and the lenient client's tokens.
    pub(super) api: SampleClient,
}

impl SampleClients {
    pub(super) fn new(issuer: String, redirect_uris: &[String]) -> Result<Self, Failure> {
        let api = api_settings(issuer.clone())?;
        let mut lenient = demo::application::settings(issuer, redirect_uris)?;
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
        if let Some(client) = &mut lenient.client {
            client.options.audiences.insert(api.id.clone());
        }
        Ok(Self {
            api: SampleClient::new(api),
            standard: SampleClient::new(standard),
            lenient: SampleClient::new(lenient),
        })
    }

    /// In the order in which they are offered.
    pub(super) fn both(&self) -> [&SampleClient; 2] {
        [&self.standard, &self.lenient]
    }
}

fn api_settings(issuer: String) -> Result<Settings, Failure> {
    let message = ApplicationSettings {
        application: super::machine::API.to_owned(),
        label: "Demo API".to_owned(),
        portal: Portal::Ccms.into(),
        roles: vec!["reader".to_owned(), "writer".to_owned()],
        client: Some(ClientSettings {
            issuer,
            api: true,
            machines: true,
            allow_drills: true,
            ..ClientSettings::default()
        }),
        ..ApplicationSettings::default()
    };
    server::convert::application::read_settings(&message).map_err(Failure::internal)
}
