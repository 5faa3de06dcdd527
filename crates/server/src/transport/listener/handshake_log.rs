//! Logs why TLS handshakes fail, with a rate limit.
//!
//! A listener sees certificate faults on both sides, because a client that rejects this node's
//! certificate sends a TLS alert. Every node connects to every other, so a fault between two nodes
//! is logged on both.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use rustls::{AlertDescription, CertificateError};

use crate::identity::Listener;

/// The same address and reason are logged at most once in this interval.
const INTERVAL: Duration = Duration::from_secs(60);
/// The maximum number of warnings per listener and interval.
const WARNINGS_MAX: usize = 16;

/// The failed handshakes of one listener. Clones share the rate limit.
#[derive(Debug, Clone)]
pub(super) struct HandshakeLog {
    listener: Listener,
    explain: fn(Listener, &rustls::Error) -> String,
    recent: Arc<Mutex<Vec<Warning>>>,
}

#[derive(Debug)]
struct Warning {
    at: Instant,
    from: IpAddr,
    reason: String,
}

impl HandshakeLog {
    pub(super) fn new(listener: Listener) -> Self {
        Self {
            listener,
            explain: reason,
            recent: Arc::default(),
        }
    }

    pub(super) fn for_witness() -> Self {
        Self {
            explain: witness_reason,
            ..Self::new(Listener::Peer)
        }
    }

    /// Logs a TLS error as a warning. Port probes and timeouts are not certificate faults, so they
    /// are logged at debug level.
    pub(super) fn failed(&self, from: Option<SocketAddr>, error: &io::Error) {
        let listener = self.listener;
        let tls = error.get_ref().and_then(|inner| inner.downcast_ref());
        match from.zip(tls.map(|tls| (self.explain)(listener, tls))) {
            Some((from, reason)) if self.admit(from.ip(), &reason, Instant::now()) => {
                tracing::warn!(%listener, from = %from.ip(), "a TLS handshake failed: {reason}");
            }
            Some(_) | None => tracing::debug!(%listener, %error, "a TLS handshake failed"),
        }
    }

    fn admit(&self, from: IpAddr, reason: &str, now: Instant) -> bool {
        let mut recent = self.recent.lock().unwrap_or_else(PoisonError::into_inner);
        recent.retain(|warning| now.duration_since(warning.at) < INTERVAL);
        let is_repeat = |warning: &Warning| warning.from == from && warning.reason == reason;
        if recent.len() >= WARNINGS_MAX || recent.iter().any(is_repeat) {
            return false;
        }
        recent.push(Warning {
            at: now,
            from,
            reason: reason.to_owned(),
        });
        true
    }
}

/// A node verifies a witness by its registered key, not by a CA.
fn witness_reason(listener: Listener, error: &rustls::Error) -> String {
    if matches!(error, rustls::Error::AlertReceived(_)) {
        return "the client expects another key or a node at this address; if this witness is \
                new, run tidemark witness replace"
            .to_owned();
    }
    reason(listener, error)
}

fn reason(listener: Listener, error: &rustls::Error) -> String {
    use AlertDescription::{BadCertificate, CertificateExpired, DecryptError, UnknownCA};
    use CertificateError::{BadSignature, ExpiredContext, NotValidYetContext, UnknownIssuer};
    use rustls::Error::{AlertReceived, InvalidCertificate, InvalidMessage};
    if matches!(error, InvalidCertificate(UnknownIssuer | BadSignature)) {
        format!(
            "the issuer of the client's certificate is not in anchors.{listener}; append any \
             intermediate certificates to the client's, or see docs/rules/certificates.md, \"Failed \
             handshakes\""
        )
    } else if matches!(error, InvalidCertificate(ExpiredContext { .. })) {
        "the client's certificate has expired; see tidemark certificate renew".to_owned()
    } else if matches!(error, InvalidCertificate(NotValidYetContext { .. })) {
        "the client's certificate is not valid yet; check the clocks".to_owned()
    } else if matches!(error, AlertReceived(UnknownCA | DecryptError)) {
        "the client does not trust the issuer of this node's certificate; give it the current \
         ca/peer.pem, or append any intermediate certificates to this node's"
            .to_owned()
    } else if matches!(error, AlertReceived(CertificateExpired)) {
        "by the client's clock, this node's certificate has expired or is not valid yet".to_owned()
    } else if matches!(error, AlertReceived(BadCertificate)) {
        let name = match listener {
            Listener::Peer => "node-N.tidemark.internal, where N is this node's number",
            Listener::Front | Listener::Back | Listener::Operator => "that the client expects",
        };
        format!("the client rejected this node's certificate; check that it has the name {name}")
    } else if matches!(error, InvalidMessage(_)) {
        "the client did not send valid TLS".to_owned()
    } else {
        error.to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tls_handshake_failure_is_logged_at_most_once_a_minute_per_address_and_reason() {
        let (log, start) = (HandshakeLog::new(Listener::Peer), Instant::now());
        let address = |last| IpAddr::from([192, 0, 2, last]);
        assert!(log.admit(address(0), "expired", start));
        assert!(!log.admit(address(0), "expired", start + INTERVAL / 2));
        assert!(log.admit(address(0), "unknown issuer", start));
        let flood = (1..=200).filter(|last| log.admit(address(*last), "expired", start));
        assert_eq!(flood.count(), WARNINGS_MAX - 2);
        assert!(log.admit(address(0), "expired", start + INTERVAL));
    }
}
