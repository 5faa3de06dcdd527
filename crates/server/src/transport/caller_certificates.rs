//! Tracks when callers' certificates expire.
//!
//! A caller's registration holds only its key's fingerprint, so the expiry date must be read from
//! the certificate that the caller presents.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use consensus::cluster::monitor::facts::CertificateExpiry;
use domain::State;
use domain::access::registration::CallerId;

use crate::config::certificates::{self, CERTIFICATE_SOON_MS};
use crate::identity::Caller;

/// The maximum number of tracked callers. Further callers are ignored.
const CALLERS_MAX: usize = 48;
/// How often a caller's certificate is parsed again.
const REFRESH_INTERVAL: Duration = Duration::from_secs(60);

#[derive(Debug)]
struct PresentedCertificate {
    at: Instant,
    expiry: CertificateExpiry,
}

/// How long a certificate is reported after it was last presented. A short-lived one is renewed a
/// twelfth of its lifetime before its warning, and an idle caller does not present the new one.
fn reported_for(expiry: &CertificateExpiry) -> Duration {
    let lifetime_ms = expiry.not_after.since(expiry.not_before);
    match lifetime_ms / 4 < CERTIFICATE_SOON_MS {
        true => Duration::from_millis(lifetime_ms / 12),
        false => Duration::MAX,
    }
}

/// The expiry of each caller's certificate, as last presented. Clones share it.
#[derive(Debug, Clone, Default)]
pub(crate) struct CallerCertificates(Arc<Mutex<BTreeMap<CallerId, PresentedCertificate>>>);

impl CallerCertificates {
    /// Records the expiry of a caller's certificate, unless that was done recently.
    pub(crate) fn record(&self, caller: &Caller, der: &[u8]) {
        // Nodes have no `CallerId`. They report their own certificates' expiry.
        let Some(holder) = CallerId::from_actor(&caller.actor()) else {
            return;
        };
        let mut presented = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let fresh = |presented: &PresentedCertificate| {
            presented.at.elapsed() < REFRESH_INTERVAL.min(reported_for(&presented.expiry) / 2)
        };
        let known = presented.get(&holder);
        if known.is_some_and(fresh) || (known.is_none() && presented.len() >= CALLERS_MAX) {
            return;
        }
        if let Some(expiry) = certificates::expiry(&format!("caller/{holder}"), der) {
            let at = Instant::now();
            presented.insert(holder, PresentedCertificate { at, expiry });
        }
    }

    /// The expiry of each still-registered caller's certificate, named `caller/<role>/<id>`.
    pub(crate) fn all(&self, state: &State) -> Vec<CertificateExpiry> {
        let presented = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        presented
            .iter()
            .filter(|(holder, _)| state.registered(holder).is_some())
            .filter(|(_, one)| one.at.elapsed() < reported_for(&one.expiry))
            .map(|(_, one)| one.expiry.clone())
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use domain::UnixMs;

    use super::*;

    #[test]
    fn only_a_short_lived_certificate_of_an_idle_caller_is_forgotten() {
        let reported = |days: u64| {
            reported_for(&CertificateExpiry {
                name: String::new(),
                not_before: UnixMs(1),
                not_after: UnixMs(1 + days * 86_400_000),
            })
        };
        assert_eq!(reported(1).as_secs(), 2 * 3_600);
        assert_eq!(reported(120), Duration::MAX);
    }
}
