//! The `[mail.smtp]` settings, validated and with their files read.

use std::net::IpAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use rustls::{ClientConfig, RootCertStore};
use rustls_pki_types::pem::PemObject as _;
use rustls_pki_types::{CertificateDer, ServerName};
use tokio_rustls::TlsConnector;
use zeroize::Zeroizing;

use crate::config::input_file::InputFile;
use crate::config::{Smtp, SmtpSecurity};
use crate::mail::Error;
use crate::mail::address::{ascii_domain, is_qualified};

const TIMEOUT_SECONDS_DEFAULT: u64 = 10;
/// The default number of connections. Microsoft 365 allows three at a time per sender.
const CONNECTIONS_DEFAULT: usize = 3;

/// The settings needed to open an SMTP connection.
pub(super) struct RelaySettings {
    pub(super) host: ServerName<'static>,
    pub(super) port: u16,
    pub(super) security: SmtpSecurity,
    pub(super) tls: TlsConnector,
    /// The user name and password for SMTP authentication, if configured.
    pub(super) login: Option<(String, Zeroizing<String>)>,
    /// The timeout for one step.
    pub(super) timeout: Duration,
    pub(super) connections: usize,
    ehlo_name: Option<String>,
}

impl RelaySettings {
    pub(super) fn from_config(config: &Smtp) -> Result<Self, Error> {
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
        let login = match (&config.user, &config.password_file) {
            (Some(user), Some(file)) => Some((user.clone(), read_password(file)?)),
            _ => None,
        };
        Ok(Self {
            host,
            port: config.port,
            security: config.security,
            tls: tls_connector(config.anchors.as_deref())?,
            login,
            timeout: Duration::from_secs(seconds),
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

fn tls_connector(anchors: Option<&Path>) -> Result<TlsConnector, Error> {
    let mut roots = RootCertStore::empty();
    if let Some(path) = anchors {
        let pem = read_file("mail.smtp.anchors", InputFile::Pem, path)?;
        let certificates = CertificateDer::pem_slice_iter(pem.as_bytes());
        roots.add_parsable_certificates(certificates.filter_map(Result::ok));
        if roots.is_empty() {
            return Err(Error::File {
                setting: "mail.smtp.anchors",
                path: path.to_owned(),
                source: std::io::Error::other("the file holds no PEM certificate"),
            });
        }
    } else {
        roots.extend(webpki_roots::TLS_SERVER_ROOTS.iter().cloned());
    }
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let config = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()?
        .with_root_certificates(roots)
        .with_no_client_auth();
    Ok(TlsConnector::from(Arc::new(config)))
}

fn read_password(path: &Path) -> Result<Zeroizing<String>, Error> {
    let text = read_file("mail.smtp.password_file", InputFile::Secret, path)?;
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
