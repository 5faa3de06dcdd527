//! The addresses at which callers reach the ports of `dev`, when a container publishes them.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::ops::RangeInclusive;
use std::str::FromStr;

use server::config::address::Host;

use super::ports::LOOPBACK;
use crate::exit::Failure;

/// One value of `--publish`, in the syntax of Docker and podman.
#[derive(Debug, Clone)]
pub struct PortMapping {
    host: Option<Host>,
    published: RangeInclusive<u16>,
    own: RangeInclusive<u16>,
}

impl FromStr for PortMapping {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let mut parts = text.strip_suffix("/tcp").unwrap_or(text).rsplitn(3, ':');
        let (Some(own), Some(published)) = (parts.next(), parts.next()) else {
            return Err("write [HOST:]PUBLISHED:OWN, such as 18400-18403:8400-8403".to_owned());
        };
        let (published, own) = (parse_range(published)?, parse_range(own)?);
        if published.len() != own.len() {
            let (published, own) = (published.len(), own.len());
            return Err(format!(
                "the ranges must be equally long, but have {published} and {own} ports"
            ));
        }
        let host = parts.next().map(|host| {
            let parsed = host.trim_matches(['[', ']']).parse::<Host>();
            parsed.map_err(|_| format!("\"{host}\" is no host name or IP address"))
        });
        let is_specific = |host: &Host| !host.ip().is_some_and(|ip| ip.is_unspecified());
        Ok(Self {
            host: host.transpose()?.filter(is_specific),
            published,
            own,
        })
    }
}

fn parse_range(text: &str) -> Result<RangeInclusive<u16>, String> {
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    match (first.parse(), last.parse()) {
        (Ok(first), Ok(last)) if 0 < first && first <= last => Ok(first..=last),
        _ => Err(format!(
            "\"{text}\" is no port from 1 to 65535, and no range such as 8400-8403"
        )),
    }
}

/// The host, if one was given, and the published port of each own port. Without `--publish` it is
/// empty, and callers use the own ports.
pub(super) struct Published(BTreeMap<u16, (Option<Host>, u16)>);

impl Published {
    /// `essential` are the own ports without which the service is of no use.
    pub(super) fn new(mappings: &[PortMapping], essential: [u16; 4]) -> Result<Self, Failure> {
        let (mut by_own, mut by_published) = (BTreeMap::new(), BTreeMap::new());
        for mapping in mappings {
            let host = mapping.host.as_ref().map(url_host);
            for (own, port) in mapping.own.clone().zip(mapping.published.clone()) {
                if by_own.insert(own, (mapping.host.clone(), port)).is_some() {
                    return Err(Failure::usage(format!("--publish names port {own} twice")));
                }
                if let Some(other) = by_published.insert((host.clone(), port), own) {
                    let what = format!("--publish leads port {port} to both {other} and {own}");
                    return Err(Failure::usage(what));
                }
            }
        }
        let missing = essential.iter().find(|own| !by_own.contains_key(*own));
        if let Some(missing) = missing.filter(|_| !mappings.is_empty()) {
            let [first, .., last] = essential;
            let what = format!("--publish leads nothing to port {missing}");
            return Err(Failure::usage(what).next(format!(
                "publish at least the portal, the controls and both balancers. Write the published \
                 ports first, as in --publish 18400-18403:{first}-{last}"
            )));
        }
        Ok(Self(by_own))
    }

    /// The port that callers use, or `None` if it is not published.
    pub(super) fn port(&self, own: u16) -> Option<u16> {
        let published = self.0.get(&own).map(|(_, port)| *port);
        published.or(self.0.is_empty().then_some(own))
    }

    /// The port's host, unless that is the caller's own machine.
    pub(super) fn remote_host(&self, own: u16) -> Option<&Host> {
        let host = self.0.get(&own)?.0.as_ref();
        host.filter(|host| !is_loopback(&url_host(host)))
    }

    /// Returns `HOST:PORT`, or `None` if the port is not published. `called` is the host at which
    /// the caller found the controls, if it leads to the other ports too.
    pub(super) fn address(&self, own: SocketAddr, called: Option<&str>) -> Option<String> {
        let port = self.port(own.port())?;
        let given = self.0.get(&own.port()).and_then(|(host, _)| host.as_ref());
        let ip = if self.0.is_empty() {
            own.ip()
        } else {
            LOOPBACK
        };
        let host = given.map(url_host).or(called.map(str::to_owned));
        let host = host.unwrap_or_else(|| url_host(&Host::Ip(ip)));
        Some(format!("{host}:{port}"))
    }
}

/// The host as a URL has it.
pub(super) fn url_host(host: &Host) -> String {
    match host.ip() {
        Some(ip) if ip.is_ipv6() => format!("[{ip}]"),
        Some(ip) => ip.to_string(),
        None => host.name().unwrap_or_default().to_owned(),
    }
}

/// Whether `localhost` leads to a URL's host. It leads to no other loopback address than these.
pub(super) fn is_loopback(host: &str) -> bool {
    host.eq_ignore_ascii_case("localhost") || matches!(host, "127.0.0.1" | "[::1]")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn publish(values: &str) -> Result<Published, String> {
        let mappings: Result<Vec<_>, _> = values.split_whitespace().map(str::parse).collect();
        Published::new(&mappings?, [8400, 8401, 8402, 8403]).map_err(|failure| failure.what)
    }

    #[test]
    fn dev_names_a_port_as_it_is_published_or_not_at_all() {
        for (values, called, front, node) in [
            ("", None, "127.0.0.1:8402", Some("127.0.0.1:8411")),
            ("", Some("box"), "box:8402", Some("box:8411")),
            ("9400-9403:8400-8403/tcp", None, "127.0.0.1:9402", None),
            (
                "0.0.0.0:1-37:8400-8436",
                Some("box"),
                "box:3",
                Some("box:12"),
            ),
            (
                "CI.example:1-4:8400-8403",
                Some("box"),
                "ci.example:3",
                None,
            ),
            ("9:8400 7:8401 [::1]:5:8402 3:8403", None, "[::1]:5", None),
        ] {
            let published = publish(values).unwrap();
            let at = |port| published.address(SocketAddr::new(LOOPBACK, port), called);
            assert_eq!(at(8402).as_deref(), Some(front), "{values}");
            assert_eq!(at(8411).as_deref(), node, "{values}");
        }
    }

    #[test]
    fn dev_refuses_a_mapping_that_cannot_work() {
        for (values, words) in [
            ("8400", "write [HOST:]PUBLISHED:OWN"),
            ("127.0.0.1::8400", "\"\" is no port"),
            ("0:8400", "is no port"),
            ("4-1:8400-8403", "is no port"),
            ("1-3:8400-8403", "have 3 and 4 ports"),
            ("https://box:1-4:8400-8403", "no host name"),
            ("8400-8403:9400-9403", "nothing to port 8400"),
            ("1-3:8400-8402", "nothing to port 8403"),
            ("1-4:8400-8403 9:8400", "port 8400 twice"),
            ("1-3:8400-8402 3:8403", "both 8402 and 8403"),
        ] {
            let refusal = publish(values).err().unwrap_or_default();
            assert!(refusal.contains(words), "{values}: {refusal}");
        }
    }
}
