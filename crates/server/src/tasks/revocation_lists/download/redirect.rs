//! Decides where a redirect may lead.
//!
//! Anyone on the path of a plain HTTP download can redirect it. That must not give them a way to
//! send requests to services that only this machine can reach.

use std::net::IpAddr;

use url::Url;

use super::DownloadError;
use crate::config::revocation_lists::ListUrl;

/// The maximum length of a redirect's target. Signed URLs of object stores are long.
const TARGET_BYTES_MAX: usize = 8 * 1024;

/// Resolves a `Location` header against the URL that returned it.
pub(super) fn target(from: &ListUrl, location: &[u8]) -> Result<ListUrl, DownloadError> {
    let resolve = || {
        let base = Url::parse(&from.text).ok()?;
        let mut url = base.join(std::str::from_utf8(location).ok()?).ok()?;
        url.set_fragment(None);
        ListUrl::parse_within(url.into(), TARGET_BYTES_MAX)
    };
    let target = resolve().ok_or(DownloadError::BadRedirect)?;
    if from.is_https && !target.is_https {
        return Err(DownloadError::Downgrade);
    }
    Ok(target)
}

#[derive(PartialEq, Eq)]
enum Reach {
    Machine,
    Link,
    Network,
}

fn reach(address: IpAddr) -> Reach {
    let address = address.to_canonical();
    let is_link_local = match address {
        IpAddr::V4(address) => address.is_link_local(),
        IpAddr::V6(address) => address.is_unicast_link_local(),
    };
    if address.is_loopback() || address.is_unspecified() {
        Reach::Machine
    } else if is_link_local {
        Reach::Link
    } else {
        Reach::Network
    }
}

/// Whether the server at `from` may redirect to `to`. A loopback or link-local address is allowed
/// only for a server of the same kind. A server behind a proxy has no address, and counts as remote.
pub(super) fn is_allowed(from: Option<IpAddr>, to: IpAddr) -> bool {
    reach(to) == Reach::Network || Some(reach(to)) == from.map(reach)
}

/// These tests open no connection.
#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn redirect_target_is_resolved_and_must_not_weaken_the_scheme() {
        let follow = |from: &str, location: &str| {
            let from = ListUrl::try_from(from.to_owned()).unwrap();
            let target = target(&from, location.as_bytes());
            target.map_or_else(|error| error.to_string(), |url| url.text)
        };
        let (plain, secure) = ("http://a.example/x/a.crl", "https://a.example/x/a.crl");
        for (from, location, expected) in [
            (plain, "b c.crl#part", "http://a.example/x/b%20c.crl"),
            (plain, "https://b.example/b?c", "https://b.example/b?c"),
            (secure, "//b.example/b", "https://b.example/b"),
            (secure, "http://a.example/x/a.crl", "from https to http"),
            (plain, "ldap://b.example/b", "not an http"),
            (plain, "http://user:secret@b.example/", "not an http"),
        ] {
            let result = follow(from, location);
            assert!(result.contains(expected), "{location}: {result}");
        }
    }

    #[test]
    fn remote_server_cannot_redirect_to_a_loopback_or_link_local_address() {
        let allowed =
            |from: &str, to: &str| is_allowed(Some(from.parse().unwrap()), to.parse().unwrap());
        for to in [
            "127.0.0.1",
            "::ffff:127.0.0.1",
            "0.0.0.0",
            "169.254.1.1",
            "fe80::1",
        ] {
            assert!(!allowed("192.0.2.1", to), "{to}");
        }
        assert!(allowed("192.0.2.1", "198.51.100.1"));
        assert!(allowed("127.0.0.1", "::1"));
        assert!(!allowed("127.0.0.1", "169.254.1.1"));
    }
}
