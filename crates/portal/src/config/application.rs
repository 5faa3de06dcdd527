//! Applications behind forward authentication, and the allow-list of redirect targets.

use serde::{Deserialize, Deserializer};
use url::{Position, Url};

use super::input::ConfigError;
use crate::i18n::Translated;

/// Percent-encoding can triple it, and the proxies in `deploy/portal` accept lines of 32 KiB.
const DESTINATION_MAX: usize = 8192;
/// Where a login for an OpenID Connect client ends, below an area's base.
pub(crate) const RESUME_PATH: &str = "/oauth2/resume";

/// An application that a proxy protects with `/forward-auth/{id}`.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Application {
    /// The last segment of its forward-auth path.
    pub id: String,
    /// Its name on the account page.
    pub name: Translated,
    /// Its start page. After login, people may be sent to any URL below it.
    #[serde(deserialize_with = "absolute_url")]
    pub url: Url,
    /// The id of the scope that a login needs. The cluster defines it.
    pub scope: String,
}

impl Application {
    /// Whether `url` is the application's start page or below it.
    pub(crate) fn covers(&self, url: &Url) -> bool {
        url.as_str().starts_with(self.url.as_str())
    }
}

#[derive(Deserialize)]
#[serde(try_from = "String")]
pub(super) struct AbsoluteUrl(pub(super) Url);

impl TryFrom<String> for AbsoluteUrl {
    type Error = String;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        const EXPECTED: &str = "expected a URL such as \"https://login.example.com\"";
        match Url::parse(&text) {
            Ok(url) if url.has_host() => Ok(Self(url)),
            Ok(_) => Err(format!("{EXPECTED}: it has no host")),
            Err(error) => Err(format!("{EXPECTED}: {error}")),
        }
    }
}

fn absolute_url<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Url, D::Error> {
    Ok(AbsoluteUrl::deserialize(deserializer)?.0)
}

pub(super) fn validate(applications: &[Application], portal: &Url) -> Result<(), ConfigError> {
    for Application { id, url, .. } in applications {
        let plain = |c: char| c.is_ascii_alphanumeric() || c == '-';
        let directory = format!("{}{}", url.origin().ascii_serialization(), url.path());
        let problem = if id.is_empty() || !id.chars().all(plain) {
            "id may hold only letters, digits and hyphens"
        } else if applications.iter().filter(|other| other.id == *id).count() > 1 {
            "id is used twice"
        } else if url.scheme() != portal.scheme() || url.host() != portal.host() {
            "url must have the scheme and host of public_url, because browsers send the login cookie to no other host. The port and path may differ"
        } else if url.as_str() != directory || !directory.ends_with('/') {
            "url must end with / and have no query"
        } else if url == portal {
            "url is the portal's own. Use another port or a path"
        } else {
            continue;
        };
        let problem = format!("\"{id}\": {problem}");
        return Err(ConfigError::new("application", problem));
    }
    Ok(())
}

/// Returns `next` in normalised form if it is allow-listed. Redirect to the result, never to `next`.
pub(super) fn allowed_destination(
    applications: &[Application],
    portal: &Url,
    next: &str,
) -> Option<String> {
    let url = portal.join(next).ok()?;
    // An encrypted authorization request is longer than its parameters, but needs no escaping.
    let factor = if url.path().ends_with(RESUME_PATH) {
        3
    } else {
        1
    };
    if url.as_str().len() > factor * DESTINATION_MAX {
        return None;
    }
    if applications.iter().any(|known| known.covers(&url)) {
        return Some(url.into());
    }
    let page = url.as_str().strip_prefix(portal.as_str())?;
    (url.path() == RESUME_PATH || page.starts_with("account") || page.starts_with("dms/"))
        .then(|| url[Position::BeforePath..].to_owned())
}
