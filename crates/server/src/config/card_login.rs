//! The `[card_login]` table of `node.toml`: the listener at which browsers present smartcards.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};

use domain::FrontEndId;
use http::Uri;
use serde::Deserialize;

/// The maximum length of a URL in this table.
const URL_BYTES_MAX: usize = 512;

/// Settings of the card listener.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct CardLoginConfig {
    /// The address to listen at.
    pub listen: SocketAddr,
    /// The origin at which browsers reach the listener. Defaults to the bound address.
    pub url: Option<String>,
    /// The server certificate and its chain (PEM). Browsers must trust it.
    pub certificate: PathBuf,
    /// The certificate's private key (PEM).
    pub private_key: PathBuf,
    /// For each front end, the URL to which browsers return after presenting a card. A front end
    /// without one cannot use this listener.
    pub return_urls: BTreeMap<FrontEndId, String>,
}

impl CardLoginConfig {
    /// Validates the URLs, and resolves relative paths against `base`.
    pub(super) fn resolve(mut self, base: &Path) -> Result<Self, String> {
        if let Some(url) = &mut self.url {
            url.truncate(url.trim_end_matches('/').len());
            if !parse(url).is_some_and(|uri| is_https(&uri) && uri.path() == "/") {
                return Err(format!(
                    "card_login.url must be an https origin such as \
                     \"https://card.example.com:8443\", not {url:?}"
                ));
            }
        } else if self.listen.ip().is_unspecified() {
            return Err(format!(
                "card_login.url is required, because browsers cannot connect to {}",
                self.listen
            ));
        }
        for (front_end, url) in &self.return_urls {
            if !parse(url).is_some_and(|uri| is_https(&uri) || is_loopback_http(&uri)) {
                return Err(format!(
                    "card_login.return_urls.{front_end} must be an https URL without a query or \
                     fragment (http only on loopback), not {url:?}"
                ));
            }
        }
        self.certificate = base.join(self.certificate);
        self.private_key = base.join(self.private_key);
        Ok(self)
    }
}

fn parse(url: &str) -> Option<Uri> {
    let is_plain = url.len() <= URL_BYTES_MAX && url.is_ascii() && !url.contains(['?', '#', '@']);
    url.parse().ok().filter(|_| is_plain)
}

fn is_https(uri: &Uri) -> bool {
    uri.scheme_str() == Some("https")
}

fn is_loopback_http(uri: &Uri) -> bool {
    let host = uri.host().unwrap_or_default().trim_matches(['[', ']']);
    let is_loopback = host == "localhost" || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback());
    uri.scheme_str() == Some("http") && is_loopback
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a test may fail loudly")]
mod tests {
    use super::*;

    fn resolve(url: &str, return_url: &str) -> Result<CardLoginConfig, String> {
        let text = format!(
            "listen = '0.0.0.0:8443'\n{url}\ncertificate = 'a'\nprivate_key = 'b'\n\
             return_urls.web = '{return_url}'"
        );
        let table: CardLoginConfig = toml::from_str(&text).unwrap();
        table.resolve(Path::new("/etc"))
    }

    #[test]
    fn card_login_return_url_must_use_https_unless_it_is_a_loopback_address() {
        let url = "url = 'https://card.example.com/'";
        for good in ["https://a.example/card/return", "http://[::1]:80/r"] {
            let origin = resolve(url, good).unwrap().url.unwrap();
            assert_eq!(origin, "https://card.example.com");
        }
        for bad in [
            "http://a.example/r",
            "http://localhost@a.example/r",
            "https://a.example/r?x=1",
            "https://a.example/r#x",
            "/card/return",
        ] {
            assert!(resolve(url, bad).unwrap_err().contains("return_urls.web"));
        }
        for bad in [
            "",
            "url = 'http://a.example'",
            "url = 'https://a.example/x'",
        ] {
            let error = resolve(bad, "https://a.example/r").unwrap_err();
            assert!(error.starts_with("card_login.url"), "{error}");
        }
    }
}
