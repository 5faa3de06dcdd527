//! The format of `portal.toml`. Paths in it are relative to the file.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustls_pki_types::pem::PemObject as _;
use rustls_pki_types::{CertificateDer, PrivateKeyDer};
use serde::Deserialize;

use super::application::{AbsoluteUrl, Application};
use super::brand::{Brand, Colour, Logo};
use super::input::{self, ConfigError};
use super::network::Network;
use crate::i18n::Translated;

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
    #[serde(default)]
    pub(super) application: Vec<Application>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct TlsSection {
    cert: PathBuf,
    key: PathBuf,
}

impl TlsSection {
    pub(super) fn load(self, folder: &Path) -> Result<Arc<rustls::ServerConfig>, ConfigError> {
        let (cert_path, key_path) = (folder.join(self.cert), folder.join(self.key));
        let chain = CertificateDer::pem_slice_iter(&input::read("tls.cert", &cert_path)?)
            .collect::<Result<Vec<_>, _>>()
            .ok()
            .filter(|chain| !chain.is_empty())
            .ok_or_else(|| ConfigError::in_file("tls.cert", &cert_path, "no PEM certificate"))?;
        let key = PrivateKeyDer::from_pem_slice(input::read_text("tls.key", &key_path)?.as_bytes())
            .map_err(|_| ConfigError::in_file("tls.key", &key_path, "no PEM private key"))?;
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let mut config = rustls::ServerConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .and_then(|builder| builder.with_no_client_auth().with_single_cert(chain, key))
            .map_err(|_| {
                let why = "the key does not match the certificate, or its type is not supported";
                ConfigError::in_file("tls.key", &key_path, why)
            })?;
        config.alpn_protocols = vec![b"http/1.1".to_vec()];
        Ok(Arc::new(config))
    }
}

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct BrandSection {
    name: Option<Translated>,
    logo: Option<PathBuf>,
    colour: Option<Colour>,
    accent: Option<Colour>,
}

impl BrandSection {
    pub(super) fn load(self, folder: &Path) -> Result<Brand, ConfigError> {
        let default = Brand::default();
        let logo = self.logo.map(|path| Logo::load(&folder.join(path)));
        Ok(Brand {
            name: self.name.unwrap_or(default.name),
            logo: logo.transpose()?.unwrap_or(default.logo),
            colour: self.colour.unwrap_or(default.colour),
            accent: self.accent.unwrap_or(default.accent),
        })
    }
}
