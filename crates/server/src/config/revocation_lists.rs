//! The `[revocation_lists]` table of `node.toml`: where the node fetches revocation lists.

use std::path::{Path, PathBuf};

use http::Uri;
use serde::Deserialize;

use crate::config::address::HostPort;

const URLS_MAX: usize = 256;
const URL_BYTES_MAX: usize = 1024;

/// Settings of the scheduled download.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct RevocationLists {
    /// One URL for each list. Without any, nothing is fetched.
    pub urls: Vec<ListUrl>,
    /// The time between two downloads of a list.
    pub interval_seconds: u64,
    /// The timeout for a whole download.
    pub timeout_seconds: u64,
    /// A PEM file of CAs to trust for `https` downloads. If set, it replaces the public CAs.
    pub anchors: Option<PathBuf>,
    /// A PEM file of the certificates that link cards and the lists' signers to the trusted card
    /// CAs. It is used even without any URL.
    pub intermediates: Option<PathBuf>,
}

impl Default for RevocationLists {
    fn default() -> Self {
        Self {
            urls: Vec::new(),
            interval_seconds: 900,
            timeout_seconds: 30,
            anchors: None,
            intermediates: None,
        }
    }
}

impl RevocationLists {
    /// Checks the limits, and resolves relative paths against `base`.
    pub(super) fn resolve(mut self, base: &Path) -> Result<Self, String> {
        if self.urls.len() > URLS_MAX {
            return Err(format!(
                "revocation_lists.urls must list at most {URLS_MAX} URLs"
            ));
        }
        let mut seen = std::collections::BTreeSet::new();
        if let Some(url) = self.urls.iter().find(|url| !seen.insert(&url.text)) {
            return Err(format!("revocation_lists.urls lists {} twice", url.text));
        }
        for (key, value, max) in [
            ("interval_seconds", self.interval_seconds, 86_400),
            ("timeout_seconds", self.timeout_seconds, 300),
        ] {
            if !(1..=max).contains(&value) {
                return Err(format!("revocation_lists.{key} must be from 1 to {max}"));
            }
        }
        self.anchors = self.anchors.map(|path| base.join(path));
        self.intermediates = self.intermediates.map(|path| base.join(path));
        Ok(self)
    }
}

/// The `http` or `https` URL of a list. It is safe to use as a metric's label.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(try_from = "String")]
pub struct ListUrl {
    pub(crate) text: String,
    pub(crate) uri: Uri,
    pub(crate) server: HostPort,
    pub(crate) is_https: bool,
}

impl ListUrl {
    fn parse(text: String) -> Option<Self> {
        Self::parse_within(text, URL_BYTES_MAX)
    }

    pub(crate) fn parse_within(text: String, bytes_max: usize) -> Option<Self> {
        let is_plain = |byte: u8| byte.is_ascii_graphic() && !b"\"\\#".contains(&byte);
        if text.len() > bytes_max || !text.bytes().all(is_plain) {
            return None;
        }
        let uri: Uri = text.parse().ok()?;
        let (is_https, default_port) = match uri.scheme_str()? {
            "http" => (false, 80),
            "https" => (true, 443),
            _ => return None,
        };
        // Both attempts to parse fail if the URL has a user name or a port that is out of range.
        let authority = uri.authority()?.as_str();
        let with_default = |_| format!("{authority}:{default_port}").parse::<HostPort>();
        let server = authority.parse::<HostPort>().or_else(with_default).ok()?;
        Some(Self {
            text,
            uri,
            server,
            is_https,
        })
    }
}

impl TryFrom<String> for ListUrl {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        Self::parse(text).ok_or_else(|| {
            format!(
                "revocation_lists.urls takes http:// and https:// URLs of at most {URL_BYTES_MAX} \
                 ASCII characters, without a user name or fragment; write a space as %20"
            )
        })
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a test may fail loudly")]
mod tests {
    use super::*;

    #[test]
    fn host_and_port_are_extracted_from_a_crl_url() {
        for (url, server) in [
            ("http://crl.example/Card%20CA.crl", "crl.example:80"),
            ("https://crl.example/get?issuer=CN%3Da", "crl.example:443"),
            ("http://[::1]:8080/a.crl", "[::1]:8080"),
            ("http://[::1]/a.crl", "[::1]:80"),
        ] {
            let parsed = ListUrl::parse(url.to_owned()).unwrap();
            assert_eq!(parsed.server.to_string(), server);
        }
    }

    #[test]
    fn invalid_crl_download_setting_is_rejected_with_the_name_of_its_key() {
        for (text, key) in [
            ("urls = ['ldap://crl.example/a']", "urls"),
            ("urls = ['file:///a.crl']", "urls"),
            ("urls = ['crl.example/a.crl']", "urls"),
            ("urls = ['http://user:secret@crl.example/a']", "urls"),
            ("urls = ['http://crl.example:99999/a']", "urls"),
            ("urls = ['http://crl.example/a b']", "urls"),
            ("urls = ['http://crl.example/\"']", "urls"),
            ("urls = ['http://a/a', 'http://a/a']", "urls"),
            ("interval_seconds = 0", "interval_seconds"),
            ("timeout_seconds = 301", "timeout_seconds"),
        ] {
            let parsed = toml::from_str::<RevocationLists>(text).map_err(|error| error.to_string());
            let error = parsed.and_then(|table| table.resolve(Path::new("/etc")));
            let named = format!("revocation_lists.{key}");
            assert!(error.unwrap_err().contains(&named), "{text}");
        }
    }
}
