//! Loads a node's certificate and trust anchors, at start and again on a reload.

use consensus::cluster::monitor::facts;
use credential::pki::card::Anchors;
use input::file::InputFile;

use super::{Error, card_login, read};
use crate::config::Config;
use crate::config::reloadable::Reloadable;
use crate::edge::Edge;
use crate::transport::listener::{self, Credentials};

/// The contents of all files that a reload replaces.
pub(super) struct CertificateFiles {
    pub(super) credentials: Credentials,
    pub(super) card_anchors: Anchors,
    pub(super) card_tls: Option<rustls::ServerConfig>,
    pub(super) expiries: Vec<facts::CertificateExpiry>,
}

impl CertificateFiles {
    pub(super) fn read(config: &Config) -> Result<Self, Error> {
        let credentials = Credentials::read(config)?;
        let path = &config.anchors.cards;
        let card_anchors_pem = read(InputFile::Pem, path)?.to_string();
        let card_anchors = Anchors::from_pem(&card_anchors_pem).map_err(|source| Error::Cards {
            path: path.clone(),
            source,
        })?;
        let card_anchors = card_login::add_intermediates(card_anchors, &config.revocation_lists)?;
        for warning in card_anchors.warnings() {
            tracing::warn!(file = %path.display(), "{warning}");
        }
        let mut expiries = credentials.expiries();
        expiries.extend(listener::expiries("anchor/cards", &card_anchors_pem));
        let mut card_tls = None;
        if let Some(card_login) = &config.card_login {
            let (tls, chain) = card_login::read_tls(card_login, &card_anchors)?;
            expiries.extend(listener::expiries("card-listener", &chain));
            card_tls = Some(tls);
        }
        Ok(Self {
            card_tls,
            credentials,
            card_anchors,
            expiries,
        })
    }
}

/// Replaces the certificates that a running node uses.
#[derive(Debug)]
pub(super) struct CertificateReloader {
    pub(super) config: Config,
    pub(super) credentials: Reloadable<Credentials>,
    pub(super) card_tls: Option<Reloadable<rustls::ServerConfig>>,
    pub(super) expiries: Reloadable<Vec<facts::CertificateExpiry>>,
}

impl CertificateReloader {
    /// Reads and checks every file before it replaces anything.
    pub(super) async fn reload(&self, edge: &Edge) -> Result<(), Error> {
        let config = self.config.clone();
        let read =
            tokio::task::spawn_blocking(move || CertificateFiles::read(&config).map(Box::new));
        let files = read.await.map_err(|error| {
            Error::read(&self.config.certificate, std::io::Error::other(error))
        })??;
        let (node, credentials) = (edge.node(), files.credentials);
        credentials.check_replacement(
            Some(&self.credentials.get()),
            &self.config,
            node.cluster(),
        )?;
        // This is the last step that can fail, and a failure here changes nothing.
        let redialled = node
            .peers()
            .replace_tls(credentials.client(), credentials.peer_verifier());
        redialled.map_err(consensus::cluster::node::Error::from)?;
        self.credentials.set(credentials);
        if let (Some(current), Some(new)) = (&self.card_tls, files.card_tls) {
            current.set(new);
        }
        edge.parts().anchors.set(files.card_anchors);
        self.expiries.set(files.expiries);
        // Reload mail files separately: a bad one must not block a new certificate.
        if let Err(error) = edge.parts().outbox.reload() {
            tracing::error!(%error, "cannot reload the mail server's trust anchors or password; the previous ones stay in use");
        }
        Ok(())
    }
}
