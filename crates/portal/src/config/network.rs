//! Trusted proxies, and the client address that follows from them.

use std::net::{IpAddr, SocketAddr};

use axum::http::HeaderMap;
use serde::Deserialize;

/// An IP address or a CIDR range.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(try_from = "String")]
pub struct Network {
    address: IpAddr,
    prefix: u32,
}

impl Network {
    fn contains(self, address: IpAddr) -> bool {
        let common_bits = match (self.address, address.to_canonical()) {
            (IpAddr::V4(a), IpAddr::V4(b)) => (a.to_bits() ^ b.to_bits()).leading_zeros(),
            (IpAddr::V6(a), IpAddr::V6(b)) => (a.to_bits() ^ b.to_bits()).leading_zeros(),
            (IpAddr::V4(_), IpAddr::V6(_)) | (IpAddr::V6(_), IpAddr::V4(_)) => return false,
        };
        common_bits >= self.prefix
    }
}

impl TryFrom<String> for Network {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        const EXPECTED: &str = "expected an IP address or a range such as \"10.0.0.0/24\"";
        let mut parts = text.splitn(2, '/');
        let address = parts.next().unwrap_or_default();
        let address: IpAddr = address.parse().map_err(|_| EXPECTED)?;
        let bits = if address.is_ipv4() { 32 } else { 128 };
        match parts.next().map_or(Ok(bits), str::parse) {
            Ok(0) => Err("a /0 range would let anybody choose their own address"),
            Ok(prefix) if prefix <= bits => Ok(Self { address, prefix }),
            _ => Err(EXPECTED),
        }
    }
}

/// The proxies that may report a client's address.
#[derive(Debug, Clone, Default)]
pub struct TrustedProxies(pub Vec<Network>);

impl TrustedProxies {
    pub(crate) fn contains(&self, address: IpAddr) -> bool {
        self.0.iter().any(|network| network.contains(address))
    }

    /// Returns the nearest hop that is not a trusted proxy. Entries of `X-Forwarded-For` further
    /// left were written by the client.
    pub(crate) fn client_address(&self, peer: IpAddr, headers: &HeaderMap) -> IpAddr {
        let lines = headers.get_all("x-forwarded-for").iter().rev();
        let hops = lines.flat_map(|line| line.as_bytes().rsplit(|byte| *byte == b','));
        let mut client = peer;
        for hop in hops {
            let hop = str::from_utf8(hop).unwrap_or_default().trim();
            let with_port = |_| hop.parse::<SocketAddr>().map(|socket| socket.ip());
            match hop.parse::<IpAddr>().or_else(with_port) {
                Ok(address) if self.contains(client) => client = address,
                _ => break,
            }
        }
        client.to_canonical()
    }
}
