//! The format of `portal.toml`. Paths in it are relative to the file.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use client::Endpoint;
use decode::pem;
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::ClientCertVerifier;
use rustls::{RootCertStore, ServerConfig};
use rustls_pki_types::CertificateDer;
use serde::Deserialize;
use texts::ENGLISH;

use super::application::{AbsoluteUrl, Protected};
use super::brand::{Brand, Font, FooterLink, Logo};
use super::colour::Colour;
use super::input::{self, ConfigError};
use super::network::Network;
use super::profile::{connect_as_script, prober};
use crate::i18n::{Language, Languages, Translated};

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct ConfigFile {
    pub(super) listen: SocketAddr,
    pub(super) public_url: AbsoluteUrl,
    pub(super) profile: PathBuf,
    pub(super) front_end: Option<String>,
    pub(super) back_end: Option<String>,
    pub(super) cookie_key: PathBuf,
    #[serde(default)]
    pub(super) trusted_proxies: Vec<Network>,
    pub(super) tls: Option<TlsSection>,
    #[serde(default)]
    pub(super) brand: BrandSection,
    pub(super) texts: Option<PathBuf>,
    #[serde(default)]
    pub(super) application: Vec<Protected>,
    pub(super) status: Option<StatusSection>,
    pub(super) health: Option<ListenerSection>,
    pub(super) metrics: Option<ListenerSection>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct ListenerSection {
    pub(super) listen: SocketAddr,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct TlsSection {
    pub(super) cert: PathBuf,
    key: PathBuf,
}

impl TlsSection {
    pub(super) fn load(self, folder: &Path) -> Result<Arc<ServerConfig>, ConfigError> {
        server_config(
            ("tls.cert", &folder.join(self.cert)),
            ("tls.key", &folder.join(self.key)),
            WebPkiClientVerifier::no_client_auth(),
        )
    }
}

/// The settings of the operators' status page.
#[derive(Debug)]
pub struct StatusConfig {
    /// The address to listen on.
    pub listen: SocketAddr,
    /// Requires a client certificate from the operators' authority.
    pub(crate) tls: Arc<ServerConfig>,
    /// The operator listener of every node, called as a script.
    pub(crate) nodes: Vec<Endpoint>,
    /// Probes the public addresses in the same profile, whatever its `outside` says.
    pub(crate) prober: reachability::Prober,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct StatusSection {
    listen: SocketAddr,
    pub(super) cert: PathBuf,
    key: PathBuf,
    pub(super) operator_ca: PathBuf,
    pub(super) profile: PathBuf,
    pub(super) script: Option<String>,
}

impl StatusSection {
    pub(super) fn load(self, folder: &Path) -> Result<StatusConfig, ConfigError> {
        let (setting, path) = ("status.operator_ca", folder.join(self.operator_ca));
        let mut roots = RootCertStore::empty();
        for (index, certificate) in certificates(setting, &path)?.into_iter().enumerate() {
            roots.add(certificate).map_err(|error| {
                let why = format!(
                    "certificate {} cannot be used: {}",
                    index + 1,
                    tls_problem(&error)
                );
                ConfigError::in_file(setting, &path, why)
            })?;
        }
        let provider = tls_provider::ring();
        let operators = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider)
            .build()
            .map_err(|error| ConfigError::in_file(setting, &path, error))?;
        Ok(StatusConfig {
            listen: self.listen,
            tls: server_config(
                ("status.cert", &folder.join(self.cert)),
                ("status.key", &folder.join(self.key)),
                operators,
            )?,
            nodes: connect_as_script(&folder.join(&self.profile), self.script.as_deref())?,
            prober: prober("status.profile", &folder.join(self.profile))?,
        })
    }
}

pub(super) fn certificates(
    setting: &'static str,
    path: &Path,
) -> Result<Vec<CertificateDer<'static>>, ConfigError> {
    pem::certificates(&input::read_pem(setting, path)?).map_err(|error| {
        let why = format!("expected PEM certificates, but {error}");
        ConfigError::in_file(setting, path, why)
    })
}

fn tls_problem(error: &rustls::Error) -> String {
    if matches!(error, rustls::Error::InconsistentKeys(_)) {
        "the key does not match the first certificate".to_owned()
    } else if let rustls::Error::InvalidCertificate(cause) = error {
        format!("not a valid X.509 version 3 certificate ({cause})")
    } else if let rustls::Error::General(cause) = error {
        cause.clone()
    } else {
        error.to_string()
    }
}

fn server_config(
    (cert_setting, cert_path): (&'static str, &Path),
    (key_setting, key_path): (&'static str, &Path),
    clients: Arc<dyn ClientCertVerifier>,
) -> Result<Arc<ServerConfig>, ConfigError> {
    let chain = certificates(cert_setting, cert_path)?;
    let key = pem::private_key(&input::read_pem(key_setting, key_path)?).map_err(|error| {
        let why = format!("expected a usable PEM private key, but {error}");
        ConfigError::in_file(key_setting, key_path, why)
    })?;
    let mut config = tls_provider::server()
        .with_client_cert_verifier(clients)
        .with_single_cert(chain, key)
        .map_err(|error| {
            let (setting, path) = match matches!(error, rustls::Error::InvalidCertificate(_)) {
                true => (cert_setting, cert_path),
                false => (key_setting, key_path),
            };
            ConfigError::in_file(setting, path, tls_problem(&error))
        })?;
    config.alpn_protocols = vec![b"http/1.1".to_vec()];
    Ok(Arc::new(config))
}

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct BrandSection {
    name: Option<Translated>,
    logo: Option<PathBuf>,
    wordmark: Option<PathBuf>,
    font: Option<PathBuf>,
    colour: Option<String>,
    accent: Option<String>,
    language: Option<String>,
    #[serde(default)]
    links: Vec<FooterLink>,
}

impl BrandSection {
    pub(super) fn load(self, folder: &Path, texts: Option<PathBuf>) -> Result<Brand, ConfigError> {
        let languages = Languages::load(texts.map(|path| folder.join(path)).as_deref());
        let languages = languages.map_err(|error| ConfigError::new("texts", error.to_string()))?;
        let image = |setting, path: Option<PathBuf>| {
            let loaded = path.map(|path| Logo::load(setting, &folder.join(path)));
            loaded.transpose()
        };
        let parse_colour = |setting, text: Option<String>| {
            let parsed = text.map(Colour::try_from).transpose();
            parsed.map_err(|why| ConfigError::new(setting, why))
        };
        let default = Brand::default();
        let colour = parse_colour("brand.colour", self.colour)?.unwrap_or(default.colour);
        let (for_links, ratio) = (colour.readable(), colour.contrast(Colour::WHITE));
        if for_links != colour {
            tracing::warn!(
                "brand.colour {colour} has a contrast of {ratio:.1}:1 with white, so links use the darker {for_links}"
            );
        }
        let font = self.font.map(|path| Font::load(&folder.join(path)));
        Ok(Brand {
            name: self.name.unwrap_or(default.name),
            logo: image("brand.logo", self.logo)?.unwrap_or(default.logo),
            wordmark: image("brand.wordmark", self.wordmark)?,
            font: font.transpose()?,
            links: self.links,
            colour,
            accent: parse_colour("brand.accent", self.accent)?.unwrap_or(default.accent),
            languages: with_default(&languages, self.language.as_deref().unwrap_or(ENGLISH))?,
        })
    }
}

fn with_default(languages: &Languages, tag: &str) -> Result<Languages, ConfigError> {
    languages.with_default(tag).ok_or_else(|| {
        let known = Vec::from_iter(languages.iter().map(Language::tag)).join(", ");
        let why = format!("\"{tag}\" has no catalogue; use one of {known}, or add it to `texts`");
        ConfigError::new("brand.language", why)
    })
}
