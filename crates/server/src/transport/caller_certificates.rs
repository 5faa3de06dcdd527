//! Tracks when callers' certificates expire.
//!
//! A caller's registration holds only its key's fingerprint, so the expiry date must be read from
//! the certificate that the caller presents.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use consensus::cluster::monitor::facts::CertificateExpiry;
use credential::pki::certificate;
use domain::access::registration::CallerId;
use domain::{State, UnixMs};

use crate::identity::Caller;

/// The maximum number of tracked callers. Further callers are ignored.
const CALLERS_MAX: usize = 48;
/// How often a caller's certificate is parsed again.
const REFRESH_INTERVAL: Duration = Duration::from_secs(60);

#[derive(Debug, Clone, Copy)]
struct PresentedCertificate {
    at: Instant,
    not_after: UnixMs,
}

/// The expiry of each caller's certificate, as last presented. Clones share it.
#[derive(Debug, Clone, Default)]
pub(crate) struct CallerCertificates(Arc<Mutex<BTreeMap<CallerId, PresentedCertificate>>>);

impl CallerCertificates {
    /// Records the expiry of a caller's certificate, at most once per `REFRESH_INTERVAL`.
    pub(crate) fn record(&self, caller: &Caller, der: &[u8]) {
        // Nodes have no `CallerId`. They report their own certificates' expiry.
        let Some(holder) = CallerId::from_actor(&caller.actor()) else {
            return;
        };
        let mut presented = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let fresh = |presented: &PresentedCertificate| presented.at.elapsed() < REFRESH_INTERVAL;
        let known = presented.get(&holder);
        if known.is_some_and(fresh) || (known.is_none() && presented.len() >= CALLERS_MAX) {
            return;
        }
        if let Ok(not_after) = certificate::not_after(der) {
            let at = Instant::now();
            presented.insert(holder, PresentedCertificate { at, not_after });
        }
    }

    /// The expiry of each still-registered caller's certificate, named `caller/<role>/<id>`.
    pub(crate) fn all(&self, state: &State) -> Vec<CertificateExpiry> {
        let presented = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        presented
            .iter()
            .filter(|(holder, _)| state.registered(holder).is_some())
            .map(|(holder, presented)| CertificateExpiry {
                name: format!("caller/{holder}"),
                not_after: presented.not_after,
            })
            .collect()
    }
}
