//! Checks the expiry dates of a node's certificates. A file with several certificates has several
//! entries under one name.

use std::collections::BTreeMap;

use consensus::cluster::monitor::facts::CertificateExpiry;
use domain::UnixMs;

/// The earliest expiry under each name.
pub(crate) fn earliest(all: &[CertificateExpiry]) -> BTreeMap<&str, UnixMs> {
    by_name(all, Ord::min)
}

/// When the node's own chain expired, if it has. One expired link breaks the chain.
pub(crate) fn chain_expired_at(all: &[CertificateExpiry], now: UnixMs) -> Option<UnixMs> {
    earliest(all).remove("node").filter(|at| *at < now)
}

/// The TLS anchor files in which every anchor has expired. Card anchors are excluded, because they
/// are checked against the cluster's clock, which may be simulated.
pub(crate) fn expired_anchors(
    all: &[CertificateExpiry],
    now: UnixMs,
) -> impl Iterator<Item = (&str, UnixMs)> {
    let latest = by_name(all, Ord::max).into_iter();
    latest.filter(move |(name, at)| {
        name.starts_with("anchor/") && *name != "anchor/cards" && *at < now
    })
}

fn by_name(
    all: &[CertificateExpiry],
    pick: fn(UnixMs, UnixMs) -> UnixMs,
) -> BTreeMap<&str, UnixMs> {
    let mut dates = BTreeMap::new();
    for one in all {
        let date = dates.entry(one.name.as_str()).or_insert(one.not_after);
        *date = pick(*date, one.not_after);
    }
    dates
}

#[cfg(test)]
mod tests {
    use super::*;

    fn file(name: &str, dates: &[u64]) -> Vec<CertificateExpiry> {
        let certificate = |date: &u64| CertificateExpiry {
            name: name.to_owned(),
            not_after: UnixMs(*date),
        };
        dates.iter().map(certificate).collect()
    }

    #[test]
    fn a_chain_expires_with_its_earliest_certificate_in_any_order() {
        for dates in [[5, 7, 9], [9, 5, 7], [9, 7, 5]] {
            let chain = file("node", &dates);
            assert_eq!(chain_expired_at(&chain, UnixMs(5)), None);
            assert_eq!(chain_expired_at(&chain, UnixMs(6)), Some(UnixMs(5)));
        }
    }

    #[test]
    fn an_old_anchor_beside_a_valid_one_is_not_a_fault() {
        let anchors = file("anchor/front", &[5, 9]);
        assert_eq!(expired_anchors(&anchors, UnixMs(6)).count(), 0);
        assert_eq!(expired_anchors(&anchors, UnixMs(10)).count(), 1);
    }
}
