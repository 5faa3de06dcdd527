//! Builds the HTTP client for a server outside the cluster from its `anchors` setting.

use std::path::Path;

use outbound::http::HttpClient;
use outbound::proxy::Proxy;
use outbound::tls::tls_connector;
use rustls::RootCertStore;

use crate::config::timestamp::{TimestampClient, TimestampConfig};
use crate::transport::listener::{self, read_certificates, unusable};

/// Builds the client of the timestamp authority, if one is configured.
pub(crate) fn timestamp_client(
    config: Option<&TimestampConfig>,
    proxy: Option<&Proxy>,
) -> Result<Option<TimestampClient>, listener::Error> {
    let Some(config) = config else {
        return Ok(None);
    };
    let http = http_client("timestamp.anchors", config.anchors.as_deref(), proxy)?;
    Ok(Some(TimestampClient::new(config, http)))
}

/// Trusts the certificates in `anchors`, or else the public authorities. `key` names the setting.
pub(super) fn http_client(
    key: &str,
    anchors: Option<&Path>,
    proxy: Option<&Proxy>,
) -> Result<HttpClient, listener::Error> {
    let (mut roots, mut pinned) = (RootCertStore::empty(), Vec::new());
    match anchors {
        Some(path) => {
            (_, pinned) = read_certificates(path)?;
            let (_, damaged) = roots.add_parsable_certificates(pinned.iter().cloned());
            if damaged > 0 {
                return Err(unusable(path, "one of its certificates is damaged"));
            }
        }
        None => roots.extend(webpki_roots::TLS_SERVER_ROOTS.iter().cloned()),
    }
    let tls = tls_connector(roots, pinned).map_err(|error| unusable(Path::new(key), error))?;
    let setting = format!("{key}, and restart after a change");
    Ok(HttpClient::new(tls, &setting, proxy))
}
