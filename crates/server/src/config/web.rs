//! The gRPC-Web settings: `web_origins` and `web_address_header`.

use std::collections::BTreeSet;
use std::sync::Arc;

use http::{HeaderName, HeaderValue};

/// The maximum number of entries in `web_origins`.
pub const ORIGINS_MAX: usize = 64;

/// The browser origins that may call, and the header in which the proxy reports client addresses.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct WebOrigins {
    origins: Arc<BTreeSet<String>>,
    pub(crate) address_header: Option<HeaderName>,
}

impl WebOrigins {
    /// Validates `web_origins` and `web_address_header`. Both must be set, or neither. Each origin
    /// must be written exactly as a browser sends it.
    ///
    /// # Errors
    /// A message that names the setting and the expected form.
    pub fn parse(texts: &[String], address_header: Option<&str>) -> Result<Self, String> {
        if texts.len() > ORIGINS_MAX {
            return Err(format!(
                "web_origins must list at most {ORIGINS_MAX} origins"
            ));
        }
        for text in texts {
            let plain = |byte: u8| {
                byte.is_ascii_lowercase() || byte.is_ascii_digit() || b"-.:[]".contains(&byte)
            };
            let host = text.strip_prefix("https://").unwrap_or_default();
            if host.is_empty() || !host.bytes().all(plain) || host.ends_with(":443") {
                return Err(format!(
                    "web_origins: \"{text}\" is not an origin; write it as a browser sends it, \
                     https://host or https://host:port, in lower case and without a path"
                ));
            }
        }
        let address_header = address_header.map(str::parse).transpose();
        let address_header = address_header.map_err(|_| {
            "web_address_header must be a header name, such as \"x-real-ip\"".to_owned()
        })?;
        if address_header.is_some() == texts.is_empty() {
            return Err(
                "set both web_origins and web_address_header, or neither; your proxy must put the \
                 client's address in that header"
                    .to_owned(),
            );
        }
        Ok(Self {
            origins: Arc::new(texts.iter().cloned().collect()),
            address_header,
        })
    }

    /// Whether gRPC-Web is off.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.origins.is_empty()
    }

    /// Whether the origin exactly matches a listed one.
    pub(crate) fn allows(&self, origin: &HeaderValue) -> bool {
        origin
            .to_str()
            .is_ok_and(|text| self.origins.contains(text))
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a test may fail loudly")]
mod tests {
    use super::*;

    #[test]
    fn configured_cors_origin_must_have_the_exact_form_that_browsers_send() {
        let parse = |text: &str| WebOrigins::parse(&[text.to_owned()], Some("x-real-ip"));
        for good in ["https://www.ccass.com", "https://localhost:8443"] {
            let origins = parse(good).unwrap();
            assert!(origins.allows(&good.parse().unwrap()));
            for other in ["https://evil.example", "null", "https://www.ccass.com.evil"] {
                assert!(!origins.allows(&other.parse().unwrap()));
            }
        }
        for bad in [
            "*",
            "null",
            "",
            "https://",
            "https://*.ccass.com",
            "http://www.ccass.com",
            "https://www.ccass.com/",
            "https://www.ccass.com:443",
            "https://WWW.ccass.com",
            "https://user@www.ccass.com",
        ] {
            assert!(parse(bad).is_err(), "{bad}");
        }
        assert!(WebOrigins::parse(&[], None).unwrap().is_empty());
    }

    #[test]
    fn allowed_web_origins_and_the_client_address_header_must_be_configured_together() {
        let page = ["https://www.ccass.com".to_owned()];
        for (origins, header) in [
            (&page[..], None),
            (&page[..], Some("x real ip")),
            (&[], Some("x-real-ip")),
        ] {
            let wrong = WebOrigins::parse(origins, header).unwrap_err();
            assert!(wrong.contains("web_address_header"), "{wrong}");
        }
    }
}
