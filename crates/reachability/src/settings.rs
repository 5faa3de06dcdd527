//! The profile's `[public]` table.

use std::fmt;
use std::path::PathBuf;

use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize};
use url::{Host, Url};

const ADDRESSES_MAX: usize = 16;

/// The addresses that people, front ends and back ends use.
///
/// An absent list is unknown, and the status says that it was not checked. An empty list means that
/// the installation has no such address.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, expecting = "a [public] table")]
pub struct PublicAddresses {
    /// The portals' URLs.
    #[serde(default, deserialize_with = "distinct")]
    pub portals: Option<Vec<PortalUrl>>,
    /// The balancers' name, once for each port.
    #[serde(default, deserialize_with = "distinct")]
    pub balancers: Option<Vec<BalancerAddress>>,
    /// The CA of the portals' certificates, in place of the system's.
    pub ca: Option<PathBuf>,
    /// Whether this machine is outside the network of these addresses, and must not probe them.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub outside: bool,
}

impl PublicAddresses {
    /// Whether nothing is set. Such a table is not written.
    #[must_use]
    pub fn is_unset(&self) -> bool {
        *self == Self::default()
    }
}

/// A repeated address would be a repeated series in the metrics.
fn distinct<'de, D, T>(deserializer: D) -> Result<Option<Vec<T>>, D::Error>
where
    D: Deserializer<'de>,
    T: Deserialize<'de> + PartialEq + fmt::Display,
{
    let listed = Vec::<T>::deserialize(deserializer)?;
    if listed.len() > ADDRESSES_MAX {
        let problem = format!("list at most {ADDRESSES_MAX} addresses");
        return Err(D::Error::custom(problem));
    }
    let mut addresses = Vec::new();
    for address in listed {
        if addresses.contains(&address) {
            return Err(D::Error::custom(format!("{address} is listed twice")));
        }
        addresses.push(address);
    }
    Ok(Some(addresses))
}

/// A host and a port.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Server {
    pub(crate) host: Host,
    pub(crate) port: u16,
}

impl Server {
    fn new(host: Host, port: u16) -> Option<Self> {
        let is_name = |name: &str| {
            let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte);
            let mut labels = name.strip_suffix('.').unwrap_or(name).split('.');
            name.len() <= 254 && labels.all(|it| !it.is_empty() && it.bytes().all(is_plain))
        };
        let is_valid = match &host {
            Host::Domain(name) => is_name(name),
            Host::Ipv4(address) => !address.is_unspecified(),
            Host::Ipv6(address) => !address.is_unspecified(),
        };
        (is_valid && port != 0).then_some(Self { host, port })
    }
}

/// A portal's origin, such as `https://login.example.com`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct PortalUrl {
    origin: String,
    pub(crate) server: Server,
}

impl TryFrom<String> for PortalUrl {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        let parse = || {
            let url = Url::parse(&text).ok()?;
            let origin = url.origin().ascii_serialization();
            let server = Server::new(url.host()?.to_owned(), url.port_or_known_default()?)?;
            let is_origin = url.as_str() == format!("{origin}/");
            (is_origin && ["https", "http"].contains(&url.scheme()))
                .then_some(Self { origin, server })
        };
        // The text is not quoted, because a URL may hold a password.
        parse().ok_or("write a portal's URL without a path, such as \"https://login.example.com\"")
    }
}

impl fmt::Display for PortalUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.origin)
    }
}

impl From<PortalUrl> for String {
    fn from(url: PortalUrl) -> Self {
        url.origin
    }
}

/// A balancer's host and port, such as `login-api.example.com:7443`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct BalancerAddress(pub(crate) Server);

impl TryFrom<String> for BalancerAddress {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        let parse = || {
            let (host, port) = text.trim().rsplit_once(':')?;
            Server::new(Host::parse(host).ok()?, port.parse().ok()?).map(Self)
        };
        parse().ok_or("write a balancer as HOST:PORT, such as \"login-api.example.com:7443\"")
    }
}

impl fmt::Display for BalancerAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.0.host, self.0.port)
    }
}

impl From<BalancerAddress> for String {
    fn from(address: BalancerAddress) -> Self {
        address.to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Result<PublicAddresses, String> {
        toml::from_str(text).map_err(|error| error.message().to_owned())
    }

    #[test]
    fn addresses_are_written_back_in_their_usual_form() {
        let read = parse(
            r#"portals = ["HTTPS://Login.Example.com:443/", "http://localhost:8400"]
               balancers = ["API.example.com:7443", "[::1]:7444"]"#,
        );
        assert_eq!(
            toml::to_string(&read.unwrap()).unwrap(),
            "portals = [\"https://login.example.com\", \"http://localhost:8400\"]\n\
             balancers = [\"api.example.com:7443\", \"[::1]:7444\"]\n"
        );
    }

    #[test]
    fn a_bad_value_is_refused_with_the_right_form() {
        for url in [
            "",
            "login.example.com",
            "ftp://login.example.com",
            "https://login.example.com/login",
            "https://login.example.com?a",
            "https://me:secret@login.example.com",
            "https://*.example.com",
            "https://login.example.com:0",
        ] {
            let error = parse(&format!("portals = [\"{url}\"]")).unwrap_err();
            assert!(error.starts_with("write a portal's URL"), "{url}: {error}");
        }
        for address in [
            "api",
            ":7443",
            "api:0",
            "api:70000",
            "https://api:7443",
            "::1:7443",
            "0.0.0.0:7443",
            "a..b:7443",
        ] {
            let error = parse(&format!("balancers = [\"{address}\"]")).unwrap_err();
            assert!(error.contains("HOST:PORT"), "{address}: {error}");
        }
        let twice = parse(r#"balancers = ["a:1", "A:1"]"#).unwrap_err();
        assert_eq!(twice, "a:1 is listed twice");
        let many: Vec<_> = (1..=17).map(|port| format!("a:{port}")).collect();
        let many = parse(&format!("balancers = {many:?}")).unwrap_err();
        assert_eq!(many, "list at most 16 addresses");
    }
}
