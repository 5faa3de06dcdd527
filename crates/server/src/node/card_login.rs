//! Binds the card listener, and loads its TLS configuration and the cards' intermediates.

use credential::pki::card::Anchors;
use input::file::InputFile;
use rustls::ServerConfig;

use super::{Error, read};
use crate::card_listener;
use crate::config::card_login::CardLoginConfig;
use crate::config::reloadable::Reloadable;
use crate::config::revocation_lists::RevocationLists;
use crate::edge::browser_card::CardUrls;
use crate::transport::listener::{self, Port};

/// The maximum number of configured intermediate CAs. It bounds the search for a chain to a trust
/// anchor, and the size of the TLS handshake.
const INTERMEDIATES_MAX: usize = 32;

/// A card listener that is bound but not yet accepting connections.
pub(super) struct BoundCardListener {
    pub(super) port: Port,
    pub(super) urls: CardUrls,
    pub(super) tls: Reloadable<ServerConfig>,
}

impl BoundCardListener {
    pub(super) fn bind(config: &CardLoginConfig, tls: ServerConfig) -> Result<Self, Error> {
        let failed = |source| listener::Error::BindCard {
            address: config.listen,
            source,
        };
        let port = Port::reserve(config.listen).map_err(failed)?;
        let address = port.address();
        let default_url = || format!("https://{address}");
        let urls = CardUrls {
            listener: config.url.clone().unwrap_or_else(default_url),
            return_urls: config.return_urls.clone(),
        };
        Ok(Self {
            port,
            urls,
            tls: Reloadable::new(tls),
        })
    }
}

/// Reads the card listener's certificate and key. Returns its TLS configuration, and its
/// certificate chain as PEM.
pub(super) fn read_tls(
    config: &CardLoginConfig,
    anchors: &Anchors,
) -> Result<(ServerConfig, String), Error> {
    let chain = read(InputFile::Pem, &config.certificate)?;
    let key = read(InputFile::Pem, &config.private_key)?;
    let tls = card_listener::tls::server_config(&chain, &key, anchors);
    let path = config.certificate.clone();
    let tls = tls.map_err(|problem| listener::Error::Unusable { path, problem })?;
    Ok((tls, chain.to_string()))
}

/// Adds the configured intermediate CAs to the cards' trust anchors.
pub(super) fn add_intermediates(
    anchors: Anchors,
    config: &RevocationLists,
) -> Result<Anchors, Error> {
    let Some(path) = &config.intermediates else {
        return Ok(anchors);
    };
    let (_, certificates) = listener::read_certificates(path)?;
    if certificates.len() > INTERMEDIATES_MAX {
        let problem = format!("it holds more than {INTERMEDIATES_MAX} certificates");
        return Err(listener::unusable(path, problem).into());
    }
    let added = anchors.with_intermediates(&certificates);
    added.map_err(|source| Error::Cards {
        path: path.clone(),
        source,
    })
}
