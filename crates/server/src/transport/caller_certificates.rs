//! Tracks when callers' certificates expire.
//!
//! Only a caller's key is registered, so the certificate that it presents is the only source of
//! this date.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use consensus::cluster::monitor::facts::Certificate;
use credential::pki::certificate;
use domain::access::registration::Holder;
use domain::{State, UnixMs};

use crate::identity::Caller;

/// The maximum number of tracked callers. Further callers are ignored.
const CALLERS_MAX: usize = 48;
/// How often a caller's certificate is parsed again.
const LOOK_EVERY: Duration = Duration::from_secs(60);

#[derive(Debug, Clone, Copy)]
struct CertificateExpiry {
    at: Instant,
    not_after: UnixMs,
}

/// The expiry of each caller's certificate, as last presented. Clones share it.
#[derive(Debug, Clone, Default)]
pub(crate) struct CallerCertificates(Arc<Mutex<BTreeMap<Holder, CertificateExpiry>>>);

impl CallerCertificates {
    /// Records the expiry of a caller's certificate, at most once per `REFRESH_INTERVAL`.
    pub(crate) fn note(&self, caller: &Caller, der: &[u8]) {
        let holder = match caller {
            Caller::FrontEnd(id, _) => Holder::FrontEnd(id.clone()),
            Caller::BackEnd(id) => Holder::BackEnd(id.clone()),
            Caller::Operator(id) => Holder::Operator(id.clone()),
            Caller::Script(id) => Holder::Script(id.clone()),
            // Nodes report their own certificates' expiry.
            Caller::Node(_) => return,
        };
        let mut seen = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let fresh = |seen: &CertificateExpiry| seen.at.elapsed() < LOOK_EVERY;
        let known = seen.get(&holder);
        if known.is_some_and(fresh) || (known.is_none() && seen.len() >= CALLERS_MAX) {
            return;
        }
        if let Ok(not_after) = certificate::not_after(der) {
            let at = Instant::now();
            seen.insert(holder, CertificateExpiry { at, not_after });
        }
    }

    /// The expiry of each still-registered caller's certificate, named `caller/<role>/<id>`.
    pub(crate) fn all(&self, state: &State) -> Vec<Certificate> {
        let seen = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        seen.iter()
            .filter(|(holder, _)| state.registered(holder).is_some())
            .map(|(holder, seen)| Certificate {
                name: format!("caller/{holder}"),
                not_after: seen.not_after,
            })
            .collect()
    }
}
