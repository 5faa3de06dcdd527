//! Counts refused attempts by address.
//!
//! With one audit record per attempt, anyone could fill the log without a password.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Mutex, PoisonError};

use domain::auth::login::UNHEARD_MAX;

/// The number of attempts per address and interval that get their own audit record.
const SINGLY_MAX: u32 = 60;
/// The maximum number of addresses tracked per interval. Further addresses share one count.
const ADDRESSES_MAX: usize = 10_000;

#[derive(Debug, Default, Clone, Copy)]
struct Count {
    singly: u32,
    unheard: u32,
}

/// Refused attempts since the counts were last recorded.
#[derive(Debug, Default)]
pub(crate) struct RefusedAttempts(Mutex<BTreeMap<Option<IpAddr>, Count>>);

impl RefusedAttempts {
    fn with<T>(&self, address: Option<IpAddr>, change: impl FnOnce(&mut Count) -> T) -> T {
        let mut counts = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let full = counts.len() >= ADDRESSES_MAX && !counts.contains_key(&address);
        change(counts.entry(address.filter(|_| !full)).or_default())
    }

    /// Adds an attempt to the address's aggregate count.
    pub(crate) fn count(&self, address: Option<IpAddr>) {
        self.with(address, |count| {
            count.unheard = count.unheard.saturating_add(1);
        });
    }

    /// Whether this attempt gets its own audit record. If not, adds it to the aggregate count.
    pub(crate) fn recorded_singly(&self, address: Option<IpAddr>) -> bool {
        self.with(address, |count| {
            let singly = count.singly < SINGLY_MAX;
            if singly {
                count.singly += 1;
            } else {
                count.unheard = count.unheard.saturating_add(1);
            }
            singly
        })
    }

    /// Restores counts that `take` returned but that could not be recorded.
    pub(crate) fn put_back(&self, counts: Vec<(Option<IpAddr>, u32)>) {
        for (address, unheard) in counts {
            self.with(address, |count| {
                count.unheard = count.unheard.saturating_add(unheard);
            });
        }
    }

    /// Returns and resets the counts, highest first. If there are too many, merges the smallest.
    pub(crate) fn take(&self) -> Vec<(Option<IpAddr>, u32)> {
        let counts = std::mem::take(&mut *self.0.lock().unwrap_or_else(PoisonError::into_inner));
        let mut told: Vec<_> = counts
            .into_iter()
            .filter(|(_, count)| count.unheard > 0)
            .map(|(address, count)| (address, count.unheard))
            .collect();
        told.sort_by_key(|(_, unheard)| std::cmp::Reverse(*unheard));
        let rest = told.split_off(told.len().min(UNHEARD_MAX - 1));
        let rest = rest
            .iter()
            .fold(0_u32, |sum, (_, unheard)| sum.saturating_add(*unheard));
        told.extend((rest > 0).then_some((None, rest)));
        told
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    fn at(last: u8) -> Option<IpAddr> {
        Some(IpAddr::V4(Ipv4Addr::new(10, 0, 0, last)))
    }

    #[test]
    fn attempts_are_recorded_individually_up_to_a_limit_then_aggregated() {
        let unheard = RefusedAttempts::default();
        let singly = (0..SINGLY_MAX + 7).filter(|_| unheard.recorded_singly(at(1)));
        assert_eq!(singly.count(), SINGLY_MAX as usize);
        assert!(
            unheard.recorded_singly(at(2)),
            "another address has its own"
        );
        assert_eq!(unheard.take(), [(at(1), 7)]);
        assert!(unheard.take().is_empty());
    }

    #[test]
    fn the_most_frequent_addresses_are_named_and_the_others_counted_together() {
        let unheard = RefusedAttempts::default();
        for last in 0..100 {
            for _ in 0..=last {
                unheard.count(at(last));
            }
        }
        let told = unheard.take();
        assert_eq!(told.len(), UNHEARD_MAX);
        assert_eq!(told.first(), Some(&(at(99), 100)));
        let sum: u32 = told.iter().map(|(_, count)| count).sum();
        assert_eq!(sum, (1..=100).sum::<u32>());
        assert_eq!(told.last().map(|(address, _)| *address), Some(None));
    }

    #[test]
    fn tracked_addresses_are_bounded_and_no_attempt_is_lost() {
        let unheard = RefusedAttempts::default();
        let addresses = (0..=u32::try_from(ADDRESSES_MAX).unwrap_or(u32::MAX)).map(Ipv4Addr::from);
        for address in addresses {
            unheard.count(Some(IpAddr::V4(address)));
        }
        let held = unheard.0.lock().unwrap_or_else(PoisonError::into_inner);
        assert!(held.len() <= ADDRESSES_MAX + 1);
        drop(held);
        let sum: u32 = unheard.take().iter().map(|(_, count)| count).sum();
        assert_eq!(usize::try_from(sum).unwrap_or(0), ADDRESSES_MAX + 1);
    }
}
