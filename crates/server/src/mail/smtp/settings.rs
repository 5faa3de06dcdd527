//! The `[mail.smtp]` settings, validated and with their files read.

use std::net::IpAddr;
use std::path::Path;
use std::time::Duration;

use input::email::{ascii_domain, is_qualified};
use input::file::InputFile;
use outbound::http::HttpClient;
use outbound::proxy::Proxy;
use outbound::tls::tls_connector;
use rustls::RootCertStore;
use rustls_pki_types::ServerName;
use tokio_rustls::TlsConnector;
use zeroize::Zeroizing;

use super::oauth::TokenSource;
use super::pace::RateLimit;
use crate::config::{Smtp, SmtpSecurity};
use crate::mail::Error;

const TIMEOUT_SECONDS_DEFAULT: u64 = 10;
/// The default number of connections. Microsoft 365 allows three at a time per sender.
const CONNECTIONS_DEFAULT: usize = 3;
const CODE_RESERVE_PERCENT_DEFAULT: u32 = 50;

/// The credentials for SMTP authentication.
pub(super) enum RelayLogin {
    Password {
        user: String,
        password: Zeroizing<String>,
    },
    Token {
        user: String,
        tokens: Box<TokenSource>,
    },
}

/// The settings needed to open an SMTP connection.
pub(super) struct RelaySettings {
    pub(super) host: ServerName<'static>,
    pub(super) port: u16,
    pub(super) security: SmtpSecurity,
    pub(super) tls: TlsConnector,
    pub(super) login: Option<RelayLogin>,
    /// The timeout for one step.
    pub(super) timeout: Duration,
    pub(super) connections: usize,
    pub(super) rate: RateLimit,
    ehlo_name: Option<String>,
}

impl RelaySettings {
    pub(super) fn from_config(config: &Smtp, proxy: Option<&Proxy>) -> Result<Self, Error> {
        let seconds = config.timeout_seconds.unwrap_or(TIMEOUT_SECONDS_DEFAULT);
        if !(1..=300).contains(&seconds) {
            return Err(Error::Setting("timeout_seconds must be from 1 to 300"));
        }
        let connections = config.connections.unwrap_or(CONNECTIONS_DEFAULT);
        if !(1..=16).contains(&connections) {
            return Err(Error::Setting("connections must be from 1 to 16"));
        }
        let host = ServerName::try_from(config.host.clone()).map_err(|_| {
            Error::Setting("host must be a host name or an IP address, without a port")
        })?;
        let ehlo_name = config.ehlo_name.as_deref().map(|name| {
            let invalid = "ehlo_name must be a host name, such as node1.clearing.example";
            ascii_domain(name).ok_or(Error::Setting(invalid))
        });
        let timeout = Duration::from_secs(seconds);
        Ok(Self {
            host,
            port: config.port,
            security: config.security,
            tls: read_anchors("mail.smtp.anchors", config.anchors.as_deref())?,
            login: read_login(config, timeout, proxy)?,
            timeout,
            rate: rate_limit(config)?,
            connections,
            ehlo_name: ehlo_name.transpose()?,
        })
    }

    /// The argument of `EHLO` on a connection with this local address.
    pub(super) fn ehlo_name(&self, local: IpAddr) -> String {
        self.ehlo_name.clone().unwrap_or_else(|| {
            let system = rustix::system::uname();
            default_ehlo_name(&system.nodename().to_string_lossy(), local)
        })
    }
}

/// Chooses the name to send in `EHLO`. RFC 5321 §4.1.4 requires the fully qualified host name, or
/// else the local IP address. If that address is loopback, which identifies nothing, even an
/// unqualified host name is preferred.
fn default_ehlo_name(host_name: &str, local: IpAddr) -> String {
    let usable = |name: &String| {
        local.is_loopback() || (is_qualified(name) && !name.starts_with("localhost."))
    };
    match (ascii_domain(host_name).filter(usable), local) {
        (Some(name), _) => name,
        (None, IpAddr::V4(address)) => format!("[{address}]"),
        (None, IpAddr::V6(address)) => format!("[IPv6:{address}]"),
    }
}

fn rate_limit(config: &Smtp) -> Result<RateLimit, Error> {
    let reserve = config.code_reserve_percent;
    let problem = match (config.messages_per_minute, reserve) {
        (None, None) => return Ok(RateLimit::default()),
        (Some(rate @ 6..=60_000), None | Some(0..=90)) => {
            let reserve = reserve.unwrap_or(CODE_RESERVE_PERCENT_DEFAULT);
            return Ok(RateLimit::new(rate, reserve));
        }
        (None, Some(_)) => "code_reserve_percent needs mail.smtp.messages_per_minute",
        (Some(6..=60_000), Some(_)) => "code_reserve_percent must be from 0 to 90",
        (Some(_), _) => "messages_per_minute must be from 6 to 60000",
    };
    Err(Error::Setting(problem))
}

fn read_login(
    config: &Smtp,
    timeout: Duration,
    proxy: Option<&Proxy>,
) -> Result<Option<RelayLogin>, Error> {
    let Some(user) = config.user.clone() else {
        return Ok(None);
    };
    if let Some(oauth) = &config.oauth {
        let secret = read_secret(
            "mail.smtp.oauth.client_secret_file",
            &oauth.client_secret_file,
        )?;
        let setting = "mail.smtp.oauth.anchors";
        let tls = read_anchors(setting, oauth.anchors.as_deref())?;
        let http = HttpClient::new(tls, setting, proxy);
        let tokens = Box::new(TokenSource::new(oauth, &secret, http, timeout)?);
        return Ok(Some(RelayLogin::Token { user, tokens }));
    }
    let Some(file) = &config.password_file else {
        return Ok(None);
    };
    let password = read_secret("mail.smtp.password_file", file)?;
    Ok(Some(RelayLogin::Password { user, password }))
}

/// Builds a TLS client that trusts the certificates in `anchors`, or else the public authorities.
fn read_anchors(setting: &'static str, anchors: Option<&Path>) -> Result<TlsConnector, Error> {
    let Some(path) = anchors else {
        let public = RootCertStore::from_iter(webpki_roots::TLS_SERVER_ROOTS.iter().cloned());
        return Ok(tls_connector(public, Vec::new())?);
    };
    let pem = read_file(setting, InputFile::Pem, path)?;
    let (roots, pinned) = outbound::tls::read_anchors(&pem).map_err(|cause| Error::File {
        setting,
        path: path.to_owned(),
        source: std::io::Error::other(cause),
    })?;
    Ok(tls_connector(roots, pinned)?)
}

fn read_secret(setting: &'static str, path: &Path) -> Result<Zeroizing<String>, Error> {
    let text = read_file(setting, InputFile::Secret, path)?;
    Ok(Zeroizing::new(text.trim_end().to_owned()))
}

fn read_file(
    setting: &'static str,
    kind: InputFile,
    path: &Path,
) -> Result<Zeroizing<String>, Error> {
    kind.read_text(path)
        .map(Zeroizing::new)
        .map_err(|source| Error::File {
            setting,
            path: path.to_owned(),
            source,
        })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn default_ehlo_name_is_the_qualified_host_name_or_else_the_ip_address() {
        for (host_name, local, expected) in [
            ("n1.clearing.example", "192.0.2.7", "n1.clearing.example"),
            ("n1", "192.0.2.7", "[192.0.2.7]"),
            ("localhost.localdomain", "2001:db8::7", "[IPv6:2001:db8::7]"),
            ("n1", "127.0.0.1", "n1"),
            ("(none)", "127.0.0.1", "[127.0.0.1]"),
        ] {
            let name = default_ehlo_name(host_name, local.parse().unwrap());
            assert_eq!(name, expected);
        }
    }
}
