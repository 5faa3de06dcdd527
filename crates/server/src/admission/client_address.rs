//! Parses a client's address as proxies write it, and derives the key for rate limits.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// Parses one address, ignoring a port, brackets and a zone id. An element of an RFC 7239
/// `Forwarded` header is accepted too. IPv6 forms of an IPv4 address give the IPv4 address.
pub(crate) fn parse(text: &str) -> Option<IpAddr> {
    let text = forwarded_for(text).unwrap_or(text).trim();
    let unquoted = text.strip_prefix('"').and_then(|it| it.strip_suffix('"'));
    let text = unquoted.unwrap_or(text);
    let address = match text.strip_prefix('[') {
        Some(bracketed) => {
            let (host, rest) = bracketed.split_once(']')?;
            let has_valid_end = rest.is_empty() || rest.strip_prefix(':').is_some_and(is_port);
            parse_host(host).filter(|_| has_valid_end)?
        }
        // An IPv6 address also contains colons. So look for a port only if the whole text is not an
        // address.
        None => parse_host(text).or_else(|| {
            let (host, port) = text.rsplit_once(':')?;
            parse_host(host).filter(|_| is_port(port))
        })?,
    };
    Some(canonical(address))
}

/// Returns the address under which a client is rate-limited. For IPv6 this is the /64 network,
/// because one client usually controls all of it. If many clients share that /64, the full address
/// is used.
pub(crate) fn rate_limit_key(address: IpAddr) -> IpAddr {
    match canonical(address) {
        IpAddr::V6(address) if !is_in_shared_network(address) => {
            Ipv6Addr::from(u128::from(address) & !u128::from(u64::MAX)).into()
        }
        address @ (IpAddr::V4(_) | IpAddr::V6(_)) => address,
    }
}

/// The value of the `for` parameter in `for=192.0.2.1;proto=https`.
fn forwarded_for(element: &str) -> Option<&str> {
    let mut parameters = element.split(';').filter_map(|pair| pair.split_once('='));
    let (_, value) = parameters.find(|(name, _)| name.trim().eq_ignore_ascii_case("for"))?;
    Some(value)
}

fn parse_host(text: &str) -> Option<IpAddr> {
    let Some((address, zone)) = text.split_once('%') else {
        return text.parse().ok();
    };
    let is_name = |byte: u8| byte.is_ascii_alphanumeric() || b"-._~".contains(&byte);
    let is_zone = !zone.is_empty() && zone.bytes().all(is_name);
    address.parse().ok().filter(|_| is_zone).map(IpAddr::V6)
}

fn is_port(text: &str) -> bool {
    text.bytes().all(|byte| byte.is_ascii_digit()) && text.parse::<u16>().is_ok()
}

fn canonical(address: IpAddr) -> IpAddr {
    let IpAddr::V6(v6) = address else {
        return address;
    };
    let [.., a, b, c, d] = v6.octets();
    match v6.segments() {
        // These prefixes embed an IPv4 address: IPv4-mapped, IPv4-translated and well-known NAT64.
        [0, 0, 0, 0, 0, 0xffff, ..]
        | [0, 0, 0, 0, 0xffff, 0, ..]
        | [0x64, 0xff9b, 0, 0, 0, 0, ..] => Ipv4Addr::new(a, b, c, d).into(),
        // The IPv4-compatible form `::a.b.c.d`. The guard excludes `::` and `::1`.
        [0, 0, 0, 0, 0, 0, ..] if a != 0 => Ipv4Addr::new(a, b, c, d).into(),
        _ => address,
    }
}

/// Whether many clients share this address's /64, as with link-local, Teredo and local-use NAT64
/// addresses.
fn is_in_shared_network(address: Ipv6Addr) -> bool {
    address.is_unicast_link_local()
        || matches!(address.segments(), [0x2001, 0, ..] | [0x64, 0xff9b, 1, ..])
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a test may fail loudly")]
mod tests {
    use super::*;

    fn assert_all_parse_to(expected: &str, spellings: &[&str]) {
        for text in spellings {
            assert_eq!(parse(text), Some(expected.parse().unwrap()), "{text}");
        }
    }

    #[test]
    fn different_notations_of_one_ip_address_parse_to_the_same_address() {
        assert_all_parse_to(
            "192.0.2.1",
            &[
                " 192.0.2.1\n",
                "192.0.2.1:51234",
                "::ffff:192.0.2.1",
                "::FFFF:c000:201",
                "::ffff:192.0.2.1:443",
                "[::ffff:192.0.2.1]:443",
                "::192.0.2.1",
                "64:ff9b::192.0.2.1",
                "proto=https; For=\"192.0.2.1:80\"",
            ],
        );
        assert_all_parse_to(
            "fe80::1",
            &[
                "[fe80::1]",
                "FE80:0:0:0:0:0:0:1:8080",
                "fe80::1%eth0",
                "fe80::1%eth0.100:8080",
                "[fe80::1%25en0]:443",
                "for=\"[fe80::1%3]:4711\";by=203.0.113.9",
            ],
        );
        assert_all_parse_to("::1", &["::1", "[::1]:80"]);
        assert_all_parse_to("2001:db8::1:80", &["2001:db8::1:80"]);
    }

    #[test]
    fn host_names_address_lists_and_malformed_text_are_rejected_as_client_addresses() {
        for text in [
            "",
            "unknown",
            "localhost:80",
            "192.0.2.1:",
            "192.0.2.1:65536",
            "192.0.2.1:+80",
            "192.0.2.1%eth0",
            "192.0.2.010",
            "192.0.2.1, 192.0.2.2",
            "fe80::1%eth0, 192.0.2.2",
            "fe80::1%",
            "[::1",
            "[::1]80",
            "for=_hidden",
        ] {
            assert_eq!(parse(text), None, "{text}");
        }
    }

    #[test]
    fn clients_behind_a_nat64_teredo_or_link_local_prefix_get_separate_rate_limits() {
        let key = |text| rate_limit_key(parse(text).unwrap());
        for (one, other) in [
            ("::ffff:192.0.2.1", "::ffff:192.0.2.2"),
            ("64:ff9b::192.0.2.1", "64:ff9b::192.0.2.2"),
            ("64:ff9b:1::192.0.2.1", "64:ff9b:1::192.0.2.2"),
            ("fe80::1%eth0", "fe80::2%eth0"),
            ("2001:0:c000:201::3fff:fdd2", "2001:0:c000:201::3fff:fdd3"),
        ] {
            assert_ne!(key(one), key(other), "{one}");
        }
        assert_eq!(key("[2001:db8::1]:1"), key("[2001:db8::2]:2"));
    }
}
