//! Network addresses in configuration files and flags: an IP address or a DNS name, and a port.

use std::fmt;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::str::FromStr;
use std::time::Duration;

use domain::topology::centre::nodes::ADDRESS_BYTES_MAX;
use rustls_pki_types::DnsName;
use serde::Deserialize;

const RESOLVE_TIMEOUT: Duration = Duration::from_secs(15);
/// The maximum length of a DNS name. With a port appended, the name must still fit the limit for a
/// node's address.
const NAME_BYTES_MAX: usize = ADDRESS_BYTES_MAX - ":65535".len();

/// An IP address or a DNS name.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Host {
    /// An IP address.
    Ip(IpAddr),
    /// A DNS name, in lower case.
    Name(String),
}

impl Host {
    /// The IP address, unless this is a name.
    #[must_use]
    pub fn ip(&self) -> Option<IpAddr> {
        match self {
            Self::Ip(ip) => Some(*ip),
            Self::Name(_) => None,
        }
    }

    /// The DNS name without a final dot, as certificates write it. `None` for an IP address.
    #[must_use]
    pub fn name(&self) -> Option<&str> {
        match self {
            Self::Ip(_) => None,
            Self::Name(name) => Some(name.trim_end_matches('.')),
        }
    }

    /// Whether only this machine can reach it.
    #[must_use]
    pub fn is_loopback(&self) -> bool {
        self.ip().is_some_and(|ip| ip.is_loopback()) || self.name() == Some("localhost")
    }

    /// The address of a port on this host.
    #[must_use]
    pub fn with_port(&self, port: u16) -> HostPort {
        match self {
            Self::Ip(ip) => HostPort::Socket(SocketAddr::new(*ip, port)),
            Self::Name(name) => HostPort::Name(name.clone(), port),
        }
    }
}

impl FromStr for Host {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        if let Ok(ip) = text.parse() {
            return Ok(Self::Ip(ip));
        }
        if text.len() > NAME_BYTES_MAX || DnsName::try_from(text).is_err() {
            return Err(format!(
                "\"{text}\" is neither an IP address nor a DNS name, such as node-1.example.net"
            ));
        }
        Ok(Self::Name(text.to_ascii_lowercase()))
    }
}

impl fmt::Display for Host {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Ip(ip) => write!(f, "{ip}"),
            Self::Name(name) => f.write_str(name),
        }
    }
}

/// A host and a port.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(try_from = "String")]
pub enum HostPort {
    /// An IP address and a port.
    Socket(SocketAddr),
    /// A DNS name and a port.
    Name(String, u16),
}

impl HostPort {
    /// The host.
    #[must_use]
    pub fn host(&self) -> Host {
        match self {
            Self::Socket(address) => Host::Ip(address.ip()),
            Self::Name(name, _) => Host::Name(name.clone()),
        }
    }

    /// The port.
    #[must_use]
    pub fn port(&self) -> u16 {
        match self {
            Self::Socket(address) => address.port(),
            Self::Name(_, port) => *port,
        }
    }

    /// Resolves the address to bind. For a DNS name, this is its first IPv4 address, or else its
    /// first IPv6 address.
    pub(crate) async fn resolve(&self) -> io::Result<SocketAddr> {
        match self {
            Self::Socket(address) => Ok(*address),
            Self::Name(name, port) => {
                let lookup = tokio::net::lookup_host((name.as_str(), *port));
                let found = tokio::time::timeout(RESOLVE_TIMEOUT, lookup).await??;
                let preferred = found.min_by_key(SocketAddr::is_ipv6);
                preferred.ok_or_else(|| io::Error::other("the name has no address"))
            }
        }
    }
}

impl From<SocketAddr> for HostPort {
    fn from(address: SocketAddr) -> Self {
        Self::Socket(address)
    }
}

impl FromStr for HostPort {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        if let Ok(address) = text.parse() {
            return Ok(Self::Socket(address));
        }
        let named = text.rsplit_once(':').and_then(|(host, port)| {
            // An IPv6 address without brackets is ambiguous.
            let host = host
                .parse()
                .ok()
                .filter(|host: &Host| host.ip().is_none())?;
            Some(host.with_port(port.parse().ok()?))
        });
        named.ok_or_else(|| {
            format!(
                "\"{text}\" is not a host and a port, such as node-1.example.net:7446, \
                 10.1.0.1:7446 or [fd00::1]:7446"
            )
        })
    }
}

impl TryFrom<String> for HostPort {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        text.parse()
    }
}

impl fmt::Display for HostPort {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Socket(address) => write!(f, "{address}"),
            Self::Name(name, port) => write!(f, "{name}:{port}"),
        }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a test may fail loudly")]
mod tests {
    use super::*;

    #[test]
    fn parsed_host_and_port_are_displayed_exactly_as_they_were_written() {
        for text in [
            "10.1.0.1:7446",
            "[fd00::1]:0",
            "[fe80::1%2]:7446",
            "east_1:7446",
            "node-1.example.net.:65535",
        ] {
            assert_eq!(text.parse::<HostPort>().unwrap().to_string(), text);
        }
        let host: Host = "Node-1.Example.NET.".parse().unwrap();
        assert_eq!(host.name(), Some("node-1.example.net"));
    }

    #[test]
    fn malformed_host_and_port_is_rejected_rather_than_taken_for_a_dns_name() {
        let long = format!("{}example:1", "a.".repeat(122));
        for text in [
            "",
            ":7446",
            "node-1",
            "node-1:65536",
            "10.1.0.256:7446",
            "10.1.0:7446",
            "fd00::1:7446",
            "https://node-1:7446",
            "node 1:7446",
            "node\"1:7446",
            "*.example.net:7446",
            &long,
        ] {
            let error = text.parse::<HostPort>().unwrap_err();
            assert!(error.contains("is not a host and a port"), "{text}");
        }
    }
}
