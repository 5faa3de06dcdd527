//! Rate-limited warnings about proxies that are not set up correctly.

use std::net::IpAddr;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

/// An address is reported once in this time.
const INTERVAL: Duration = Duration::from_secs(600);
const ADDRESSES_MAX: usize = 16;

/// The addresses that were reported recently.
#[derive(Debug, Default)]
pub(crate) struct ProxyLog(Mutex<Vec<(Instant, IpAddr)>>);

impl ProxyLog {
    pub(crate) fn warn(&self, proxy: IpAddr, problem: &str) {
        if self.admit(proxy, Instant::now()) {
            tracing::warn!(%proxy, "{problem}");
        }
    }

    fn admit(&self, proxy: IpAddr, now: Instant) -> bool {
        let mut recent = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        recent.retain(|(at, _)| now.duration_since(*at) < INTERVAL);
        let is_new = recent.len() < ADDRESSES_MAX && recent.iter().all(|(_, seen)| *seen != proxy);
        if is_new {
            recent.push((now, proxy));
        }
        is_new
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn warnings_are_limited_for_each_address_and_in_total() {
        let (log, now) = (ProxyLog::default(), Instant::now());
        let address = |last: u8| IpAddr::from([192, 0, 2, last]);
        assert!(log.admit(address(0), now));
        assert!(!log.admit(address(0), now));
        let others = (1..100).filter(|last| log.admit(address(*last), now));
        assert_eq!(others.count(), ADDRESSES_MAX - 1);
        assert!(log.admit(address(0), now + INTERVAL));
    }
}
