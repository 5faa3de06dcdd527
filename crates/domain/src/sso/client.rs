//! An application's OpenID Connect client: its settings and their validation.

use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use super::options::ClientOptions;
use crate::apply::outcome::{Answer, Rejection};
use crate::apply::{Context, Effect};
use crate::audit::{Event, Kind};
use crate::auth::login::front_end;
use crate::primitives::digest::Digest;
use crate::primitives::id::ApplicationId;
use crate::primitives::table::{Expires, Record};
use crate::primitives::time::UnixMs;
use crate::state::State;

/// The path of a shadow drill's issuer. A registered issuer has no path, so the two never match.
pub const SHADOW_ISSUER_PATH: &str = "/shadow";
/// Maximum length of a registered URL, in bytes.
pub const URL_BYTES_MAX: usize = 1_024;
/// Maximum number of redirect URIs, and of post-logout redirect URIs.
pub const URIS_MAX: usize = 16;
/// Maximum number of a client's public keys.
pub const PUBLIC_KEYS_MAX: usize = 4;
/// Maximum remaining lifetime of a client assertion.
pub const ASSERTION_LIFE_MS_MAX: u64 = 3_600_000 + 60_000;
const PUBLIC_KEY_BYTES_MAX: usize = 1_200;
const ASSERTIONS_MAX: usize = 500_000;

/// The settings of an OpenID Connect client. Its `client_id` is the application's id.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Client {
    /// The portal's public origin, such as `https://login.example.com`.
    pub issuer: String,
    /// How the client authenticates.
    pub authentication: Authentication,
    /// The URIs that may receive a code; see `is_registered_uri`.
    pub redirect_uris: Vec<String>,
    /// The exact URIs to which a person may return after logging out.
    pub post_logout_uris: Vec<String>,
    /// The URL that receives back-channel logouts.
    pub backchannel_logout_uri: Option<String>,
    /// The application's start page, for a person's list of applications.
    pub url: Option<String>,
    /// Whether a confidential client may omit PKCE.
    pub waive_pkce: bool,
    /// The algorithm of its ID tokens and logout tokens.
    pub algorithm: Algorithm,
    /// Whether it accepts logins on a branch, and in a session with closed business functions.
    pub allow_drills: bool,
    /// Its further settings.
    #[serde(default, skip_serializing_if = "ClientOptions::is_default")]
    pub options: ClientOptions,
}

/// How a client authenticates at the token endpoint.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Authentication {
    /// `client_secret_basic` or `client_secret_post`.
    Secret,
    /// `private_key_jwt`, with these keys.
    Keys(Vec<PublicKey>),
    /// A public client, which has no credential.
    None,
}

/// A client's public key, as a DER `SubjectPublicKeyInfo`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PublicKey(#[serde(with = "serde_bytes")] pub Vec<u8>);

/// A signature algorithm for ID tokens.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Algorithm {
    /// RSA PKCS #1 v1.5 with SHA-256.
    #[default]
    Rs256,
    /// ECDSA on P-256 with SHA-256.
    Es256,
}

impl Algorithm {
    /// Returns the JOSE name.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Rs256 => "RS256",
            Self::Es256 => "ES256",
        }
    }
}

impl Client {
    /// Whether the client has no credential.
    #[must_use]
    pub fn is_public(&self) -> bool {
        self.authentication == Authentication::None
    }

    /// Whether it works in a business session at the secondary.
    #[must_use]
    pub fn serves_real_days(&self) -> bool {
        self.allow_drills || self.options.real_days
    }

    /// Whether any program on a person's device could pose as this client. It needs no credential,
    /// and can receive the code at one of the redirect URIs (RFC 8252, section 8.6).
    #[must_use]
    pub fn is_native(&self) -> bool {
        self.is_public() && self.redirect_uris.iter().any(|uri| is_local_uri(uri))
    }

    /// Whether the person must confirm before a code goes to this redirect URI.
    #[must_use]
    pub fn needs_confirmation(&self, redirect_uri: &str) -> bool {
        self.options.confirms_logins && self.is_public() && is_local_uri(redirect_uri)
    }

    /// Whether it is native, and gets codes without the person's confirmation.
    #[must_use]
    pub fn lacks_confirmation(&self) -> bool {
        self.is_native() && !self.options.confirms_logins
    }

    /// Whether confirmation is the default for these settings, which replace `old`. A client that
    /// was native before keeps its choice.
    #[must_use]
    pub fn confirms_by_default(&self, old: Option<&Self>) -> bool {
        self.is_native() && !old.is_some_and(Self::is_native)
    }

    pub(super) fn arguments(&self) -> Vec<(&'static str, String)> {
        let authentication = match &self.authentication {
            Authentication::Secret => "secret".to_owned(),
            Authentication::None => "none (public client)".to_owned(),
            Authentication::Keys(keys) => {
                let digest = |key: &PublicKey| Digest::of("tidemark client key", &[&key.0]);
                let keys: Vec<_> = keys.iter().map(|key| digest(key).to_string()).collect();
                format!("keys {}", keys.join(" "))
            }
        };
        let backchannel = self.backchannel_logout_uri.clone();
        let mut arguments = vec![
            ("issuer", self.issuer.clone()),
            ("authentication", authentication),
            ("redirect URIs", self.redirect_uris.join(" ")),
            ("post-logout URIs", self.post_logout_uris.join(" ")),
            ("back-channel logout URI", backchannel.unwrap_or_default()),
            ("URL", self.url.clone().unwrap_or_default()),
            ("waive PKCE", self.waive_pkce.to_string()),
            ("algorithm", self.algorithm.name().to_owned()),
            ("allow drills", self.allow_drills.to_string()),
        ];
        arguments.extend(self.options.arguments());
        arguments
    }

    pub(super) fn problems(&self) -> Vec<String> {
        let mut problems = Vec::new();
        let mut check = |name: &str, url: &str, rule: UrlRule| {
            let problem = url_problem(url, rule);
            problems.extend(problem.map(|problem| format!("the {name} {problem}: {url:.100}")));
        };
        check("issuer", &self.issuer, UrlRule::Origin);
        let redirect = match self.is_public() {
            true => UrlRule::SecureOrNative,
            false => UrlRule::Secure,
        };
        for uri in self.redirect_uris.iter().take(URIS_MAX) {
            check("redirect URI", uri, redirect);
        }
        for uri in self.post_logout_uris.iter().take(URIS_MAX) {
            check("post-logout URI", uri, redirect);
        }
        if let Some(uri) = &self.backchannel_logout_uri {
            check("back-channel logout URI", uri, UrlRule::Web);
        }
        if let Some(url) = &self.url {
            check("URL", url, UrlRule::Web);
        }
        if self.options.is_api {
            if self.is_public() || !self.redirect_uris.is_empty() {
                problems.push("an API has a secret or a key, and no redirect URI".to_owned());
            }
        } else if !(1..=URIS_MAX).contains(&self.redirect_uris.len()) {
            problems.push(format!("a client has 1 to {URIS_MAX} redirect URIs"));
        }
        if self.post_logout_uris.len() > URIS_MAX {
            problems.push(format!("a client has at most {URIS_MAX} post-logout URIs"));
        }
        if self.is_public() && self.waive_pkce {
            problems.push("a public client must use PKCE".to_owned());
        }
        if let Authentication::Keys(keys) = &self.authentication
            && (!(1..=PUBLIC_KEYS_MAX).contains(&keys.len())
                || keys.iter().any(|key| key.0.len() > PUBLIC_KEY_BYTES_MAX))
        {
            problems.push(format!(
                "a client has 1 to {PUBLIC_KEYS_MAX} public keys of at most 8,192 bits"
            ));
        }
        problems
    }
}

/// Whether `uri` is one of `registered`. Only a loopback URI's port may differ, because a native
/// application listens on any free one (RFC 8252, section 7.3).
#[must_use]
pub fn is_registered_uri(state: &State, registered: &[String], uri: &str) -> bool {
    let loopback = split_loopback(uri).filter(|_| state.rules().allows_any_loopback_port());
    registered
        .iter()
        .any(|one| one == uri || (loopback.is_some() && split_loopback(one) == loopback))
}

/// Whether a valid redirect URI leads to the person's own device. Only a remote HTTPS host does not:
/// plain HTTP is valid only on loopback, and every other scheme is for private use.
fn is_local_uri(uri: &str) -> bool {
    let Some(rest) = uri.strip_prefix("https://") else {
        return true;
    };
    let host = split_host(rest).1.to_ascii_lowercase();
    let host = host.trim_matches(['[', ']', '.']);
    let is_loopback = |address: IpAddr| address.to_canonical().is_loopback();
    host == "localhost" || host.ends_with(".localhost") || host.parse().is_ok_and(is_loopback)
}

/// Returns the authority and the host, from the text after a URL's `//`.
fn split_host(rest: &str) -> (&str, &str) {
    let authority = rest.split(['/', '?']).next().unwrap_or_default();
    match authority.rsplit_once(':') {
        Some((host, port)) if port.parse::<u16>().is_ok() => (authority, host),
        Some(_) | None => (authority, authority),
    }
}

/// Returns the text before and after the port of an HTTP loopback URI.
fn split_loopback(uri: &str) -> Option<(&str, &str)> {
    let mut origins = ["http://127.0.0.1", "http://[::1]", "http://localhost"].into_iter();
    let (origin, rest) = origins.find_map(|one| Some((one, uri.strip_prefix(one)?)))?;
    let (port, path) = rest.split_at_checked(rest.find(['/', '?']).unwrap_or(rest.len()))?;
    let is_port = |text: &str| !text.starts_with(['+', '0']) && text.parse::<u16>().is_ok();
    (port.is_empty() || port.strip_prefix(':').is_some_and(is_port)).then_some((origin, path))
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum UrlRule {
    /// HTTP or HTTPS.
    Web,
    /// HTTPS, or HTTP on the loopback interface.
    Secure,
    /// `Secure`, or a native application's scheme such as `com.example.app:`.
    SecureOrNative,
    /// `Secure`, without a path.
    Origin,
}

fn url_problem(url: &str, rule: UrlRule) -> Option<&'static str> {
    let is_plain = |byte: u8| byte.is_ascii_graphic() && !b"\\\"<>".contains(&byte);
    if url.len() > URL_BYTES_MAX || !url.bytes().all(is_plain) {
        return Some("must be at most 1,024 ASCII characters, without spaces, quotes or brackets");
    }
    if url.contains(['#', '*']) {
        return Some("must be exact, without a wildcard or a fragment");
    }
    let (scheme, rest) = url.split_once(':').unwrap_or_default();
    let Some(rest) = rest
        .strip_prefix("//")
        .filter(|_| matches!(scheme, "http" | "https"))
    else {
        let is_native = rule == UrlRule::SecureOrNative && scheme.contains('.');
        return (!is_native).then_some("must start with https://");
    };
    let (authority, host) = split_host(rest);
    if host.is_empty() || authority.contains('@') {
        return Some("must name a host, without a user name");
    }
    if host.contains(':') && !host.ends_with(']') {
        return Some("must have a valid port, or none");
    }
    let is_loopback =
        matches!(host, "localhost" | "127.0.0.1" | "[::1]") || host.ends_with(".localhost");
    if scheme == "http" && rule != UrlRule::Web && !is_loopback {
        return Some("must use https, except on localhost");
    }
    (rule == UrlRule::Origin && authority != rest)
        .then_some("must be the portal's public_url, without a path or a final slash")
}

/// A `private_key_jwt` assertion that has been accepted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UsedAssertion {
    /// The client.
    pub client: ApplicationId,
    /// The hash of the assertion's `jti`.
    pub id: Digest,
    /// When the assertion expires, with the allowance for clock skew.
    pub ends_at: UnixMs,
}

impl Record for UsedAssertion {
    type Key = (ApplicationId, Digest);
    const TABLE: &'static str = "client assertion";
    fn key(&self) -> Self::Key {
        (self.client.clone(), self.id)
    }
}

impl Expires for UsedAssertion {
    fn expires(&self) -> UnixMs {
        self.ends_at
    }
}

/// Whether the client has already used an assertion with this id.
#[must_use]
pub fn is_assertion_used(state: &State, used: &UsedAssertion, now: UnixMs) -> bool {
    state.sso.assertions.get(&used.key(), now).is_some()
}

pub(super) fn use_assertion(
    state: &mut State,
    context: &Context<'_>,
    used: &UsedAssertion,
) -> Result<Effect, Rejection> {
    front_end(context)?;
    let sso = &mut state.sso;
    sso.application(&used.client)
        .ok_or(Rejection::NoSuchApplication)?;
    let life = 1..=ASSERTION_LIFE_MS_MAX;
    let is_new = sso.assertions.get(&used.key(), context.now).is_none();
    if !is_new || !life.contains(&used.ends_at.since(context.now)) {
        return Err(Rejection::InvalidGrant);
    }
    if sso.assertions.len() >= ASSERTIONS_MAX {
        return Err(Rejection::TooMany);
    }
    sso.assertions.set(used.clone());
    let event = Event::new(Kind::ClientAuthenticated).detail(used.client.as_str());
    Ok(Effect::done(Answer::Nothing, event))
}
