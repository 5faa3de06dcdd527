//! Checks the expiry dates of a node's certificates. Each date is labelled with a name for its
//! file, such as `node` or `anchor/cards`, so several dates can share a name.

use std::collections::BTreeMap;

use consensus::cluster::monitor::facts::CertificateExpiry;
use credential::pki::certificate;
use domain::UnixMs;

/// The notice before a long-lived certificate expires.
pub(crate) const CERTIFICATE_SOON_MS: u64 = 30 * 86_400_000;

/// Reads a certificate's dates, or returns `None` if it is damaged.
pub(crate) fn expiry(name: &str, der: &[u8]) -> Option<CertificateExpiry> {
    Some(CertificateExpiry {
        name: name.to_owned(),
        not_before: certificate::not_before(der).ok()?,
        not_after: certificate::not_after(der).ok()?,
    })
}

/// Returns the earliest expiry date in each certificate file.
pub(crate) fn earliest(all: &[CertificateExpiry]) -> BTreeMap<&str, UnixMs> {
    by_name(all, Ord::min)
}

/// Returns when the node's own certificate chain expired, or `None` if it is still valid. A chain
/// expires with its earliest certificate.
pub(crate) fn chain_expired_at(all: &[CertificateExpiry], now: UnixMs) -> Option<UnixMs> {
    earliest(all).remove("node").filter(|at| *at < now)
}

/// Returns the files of trusted TLS CAs in which every certificate has expired. Smartcard CAs are
/// skipped, because cards are checked against the cluster's clock, which may be simulated.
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
            not_before: UnixMs(0),
            not_after: UnixMs(*date),
        };
        dates.iter().map(certificate).collect()
    }

    #[test]
    fn certificate_chain_expires_when_its_earliest_certificate_does_whatever_the_order() {
        for dates in [[5, 7, 9], [9, 5, 7], [9, 7, 5]] {
            let chain = file("node", &dates);
            assert_eq!(chain_expired_at(&chain, UnixMs(5)), None);
            assert_eq!(chain_expired_at(&chain, UnixMs(6)), Some(UnixMs(5)));
        }
    }

    #[test]
    fn expired_trust_anchor_is_not_a_fault_while_its_bundle_has_a_valid_one() {
        let anchors = file("anchor/front", &[5, 9]);
        assert_eq!(expired_anchors(&anchors, UnixMs(6)).count(), 0);
        assert_eq!(expired_anchors(&anchors, UnixMs(10)).count(), 1);
    }
}
