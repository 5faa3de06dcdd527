//! Facts about a node's host that it reports to its peers: disk space, certificate expiry, and
//! problems with its key file or fencing program. The code that reads a report decides when to
//! warn.

use domain::{Digest, UnixMs};
use proto::operator::v1::{KeyWrapping, MailDelivery, RevocationFetchFailure};
use proto::peer::v1 as peer;

/// This binary's version, as reported to peers.
pub const VERSION: &str = env!("CARGO_PKG_VERSION");
/// The maximum number of certificates that are read from a peer's report.
const CERTIFICATES_MAX: usize = 64;
/// The same for failing downloads, and for uncovered card issuers.
const REVOCATION_PROBLEMS_MAX: usize = 64;

/// The space on the file system that holds the data folder.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DiskSpace {
    /// Bytes that the node may still write.
    pub free_bytes: u64,
    /// The file system's size.
    pub total_bytes: u64,
    /// The recent growth of the used space; `None` until it has been measured.
    pub growth_bytes_per_day: Option<u64>,
}

/// The expiry of an X.509 certificate that the node uses.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CertificateExpiry {
    /// The certificate's purpose: `node`, or `anchor/` followed by the trust anchor's name.
    pub name: String,
    /// The start of its validity.
    pub not_before: UnixMs,
    /// The expiry time.
    pub not_after: UnixMs,
}

/// The state of the node's fence hook, the program that stops the other centre in a promotion.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum FenceHook {
    /// No fencing program is configured.
    #[default]
    None,
    /// The fencing program is executable.
    Ok,
    /// The fencing program cannot be run, for this reason.
    Problem(String),
}

/// The facts that a node reports about its host.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct HostFacts {
    /// The results of its mail deliveries, if it reports them.
    pub mail_delivery: Option<MailDelivery>,
    /// The revocation lists whose last download failed.
    pub revocation_fetch_failures: Vec<RevocationFetchFailure>,
    /// The issuers of presented cards that no revocation list covers.
    pub uncovered_card_issuers: Vec<String>,
    /// The disk space, if it could be read.
    pub disk: Option<DiskSpace>,
    /// The certificates that the node uses.
    pub certificates: Vec<CertificateExpiry>,
    /// The problem with the node's key file, if any.
    pub key_problem: Option<String>,
    /// The fingerprint of each key in the key file; empty if unknown.
    pub key_proofs: Vec<Digest>,
    /// The state of the node's key file, if it is wrapped.
    pub key_wrapping: Option<KeyWrapping>,
    /// The state of the program that stops the other centre in a promotion.
    pub fence_hook: FenceHook,
}

impl HostFacts {
    /// Converts from the wire form.
    #[must_use]
    pub fn read(message: peer::NodeFacts) -> Self {
        let certificates = message.certificates.into_iter().take(CERTIFICATES_MAX);
        Self {
            disk: (message.disk_total_bytes > 0).then_some(DiskSpace {
                free_bytes: message.disk_free_bytes,
                total_bytes: message.disk_total_bytes,
                growth_bytes_per_day: message.disk_growth_bytes_per_day,
            }),
            certificates: certificates
                .map(|certificate| CertificateExpiry {
                    name: certificate.name,
                    not_before: UnixMs(certificate.not_before_ms),
                    not_after: UnixMs(certificate.not_after_ms),
                })
                .collect(),
            key_problem: Some(message.key_problem).filter(|problem| !problem.is_empty()),
            key_wrapping: message.key_wrapping,
            mail_delivery: message.mail_delivery,
            revocation_fetch_failures: (message.revocation_fetch_failures.into_iter())
                .take(REVOCATION_PROBLEMS_MAX)
                .collect(),
            uncovered_card_issuers: (message.uncovered_card_issuers.into_iter())
                .take(REVOCATION_PROBLEMS_MAX)
                .collect(),
            key_proofs: message
                .key_proofs
                .iter()
                .filter_map(|code| code.as_ref().try_into().ok().map(Digest))
                .collect(),
            fence_hook: match (message.fence_hook, message.fence_hook_problem) {
                (false, _) => FenceHook::None,
                (true, problem) if problem.is_empty() => FenceHook::Ok,
                (true, problem) => FenceHook::Problem(problem),
            },
        }
    }

    /// Converts to the wire form.
    #[must_use]
    pub fn message(self) -> peer::NodeFacts {
        let (fence_hook, fence_hook_problem) = self.fence_hook.wire_fields();
        peer::NodeFacts {
            contacts: None,
            disk_free_bytes: self.disk.map_or(0, |disk| disk.free_bytes),
            disk_total_bytes: self.disk.map_or(0, |disk| disk.total_bytes),
            disk_growth_bytes_per_day: self.disk.and_then(|disk| disk.growth_bytes_per_day),
            certificates: self
                .certificates
                .into_iter()
                .map(|certificate| peer::CertificateFact {
                    name: certificate.name,
                    not_before_ms: certificate.not_before.0,
                    not_after_ms: certificate.not_after.0,
                })
                .collect(),
            key_problem: self.key_problem.unwrap_or_default(),
            key_wrapping: self.key_wrapping,
            mail_delivery: self.mail_delivery,
            revocation_fetch_failures: self.revocation_fetch_failures,
            uncovered_card_issuers: self.uncovered_card_issuers,
            key_proofs: self
                .key_proofs
                .iter()
                .map(|code| code.0.to_vec().into())
                .collect(),
            fence_hook,
            fence_hook_problem,
        }
    }
}

impl FenceHook {
    /// Converts to the wire form: whether a fencing program is configured, and its problem (empty
    /// if none).
    #[must_use]
    pub fn wire_fields(&self) -> (bool, String) {
        match self {
            Self::None => (false, String::new()),
            Self::Ok => (true, String::new()),
            Self::Problem(problem) => (true, problem.clone()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn disk_certificate_and_key_status_of_a_host_round_trips_through_protobuf() {
        let facts = HostFacts {
            mail_delivery: Some(MailDelivery::default()),
            revocation_fetch_failures: vec![RevocationFetchFailure::default()],
            uncovered_card_issuers: vec!["CN=cards".to_owned()],
            disk: Some(DiskSpace {
                free_bytes: 1,
                total_bytes: 2,
                growth_bytes_per_day: Some(3),
            }),
            certificates: vec![CertificateExpiry {
                name: "node".to_owned(),
                not_before: UnixMs(2),
                not_after: UnixMs(3),
            }],
            key_problem: Some("gone".to_owned()),
            key_wrapping: Some(KeyWrapping::default()),
            key_proofs: vec![Digest::ZERO],
            fence_hook: FenceHook::Problem("gone too".to_owned()),
        };
        assert_eq!(HostFacts::read(facts.clone().message()), facts);
        let healthy = HostFacts {
            fence_hook: FenceHook::Ok,
            ..HostFacts::default()
        };
        assert_eq!(HostFacts::read(healthy.clone().message()), healthy);
        assert_eq!(
            HostFacts::read(peer::NodeFacts::default()),
            HostFacts::default()
        );
    }
}
