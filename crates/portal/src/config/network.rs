//! Trusted proxies, and the client address that follows from them.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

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

    pub(super) fn is_loopback(self) -> bool {
        self.address.is_loopback() || self.contains(Ipv4Addr::LOCALHOST.into())
    }

    /// Returns why no peer can be in this network.
    pub(super) fn problem(self) -> Option<String> {
        let (address, canonical) = (self.address, self.address.to_canonical());
        let is_single = self.prefix == if address.is_ipv4() { 32 } else { 128 };
        if canonical != address {
            Some(format!(
                "{address} matches no connection; write {canonical}"
            ))
        } else {
            (address.is_unspecified() && is_single)
                .then(|| format!("{address} matches no connection; list the proxy's address"))
        }
    }
}

impl TryFrom<String> for Network {
    type Error = String;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        let invalid = |why: String| {
            format!(
                "expected an IP address or a range such as \"10.0.0.0/24\", not \"{text}\": {why}"
            )
        };
        let mut parts = text.splitn(2, '/');
        let address = parts.next().unwrap_or_default().parse::<IpAddr>();
        let address = address.map_err(|error| invalid(error.to_string()))?;
        let bits: u32 = if address.is_ipv4() { 32 } else { 128 };
        match parts.next().map_or(Ok(bits), str::parse) {
            Ok(0) => Err("a /0 range would let anybody choose their own address".to_owned()),
            Ok(prefix) if prefix <= bits => Ok(Self { address, prefix }),
            Ok(_) | Err(_) => Err(invalid(format!("the prefix must be from 1 to {bits}"))),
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
        self.follow_hops(peer, headers).0
    }

    /// Returns a proxy whose clients all appear under its own address, and a warning about it.
    pub(crate) fn problem(
        &self,
        peer: IpAddr,
        headers: &HeaderMap,
    ) -> Option<(IpAddr, &'static str)> {
        let (client, has_more_hops) = self.follow_hops(peer, headers);
        let has_hops = headers.contains_key("x-forwarded-for");
        let has_other_header =
            headers.contains_key("forwarded") || headers.contains_key("x-real-ip");
        let problem = match (self.contains(client), has_more_hops) {
            (false, true) => {
                "ignored X-Forwarded-For from an address that is not in trusted_proxies; if it is your proxy, add it, or everybody behind it shares one rate limit"
            }
            (true, true) => {
                "a trusted proxy sent an X-Forwarded-For entry that is not an IP address, so everybody behind it shares one rate limit"
            }
            (true, false) if !has_hops => {
                "a trusted proxy sent no X-Forwarded-For; set it there, or everybody behind it shares one rate limit"
            }
            (false, false) if !has_hops && has_other_header => {
                "ignored Forwarded or X-Real-IP; if this address is your proxy, add it to trusted_proxies and have it set X-Forwarded-For, or everybody behind it shares one rate limit"
            }
            (_, false) => return None,
        };
        Some((client, problem))
    }

    /// Returns the client's address, and whether entries to its left were ignored.
    fn follow_hops(&self, peer: IpAddr, headers: &HeaderMap) -> (IpAddr, bool) {
        let lines = headers.get_all("x-forwarded-for").iter().rev();
        let hops = lines.flat_map(|line| line.as_bytes().rsplit(|byte| *byte == b','));
        let mut client = peer;
        for hop in hops {
            let hop = str::from_utf8(hop).unwrap_or_default().trim();
            let with_port = |_| hop.parse::<SocketAddr>().map(|socket| socket.ip());
            match hop.parse::<IpAddr>().or_else(with_port) {
                Ok(address) if self.contains(client) => client = address,
                _ => return (client.to_canonical(), true),
            }
        }
        (client.to_canonical(), false)
    }
}
