//! Counts refused login attempts by client address, so that they can be audited as totals.
//!
//! If every attempt got its own audit record, anyone could fill the log without knowing a password.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Mutex, PoisonError};

use domain::auth::login::UNCHECKED_ADDRESSES_MAX;

/// How many refused attempts from one address get their own audit record each minute. Further ones
/// are only counted.
const INDIVIDUAL_RECORDS_MAX: u32 = 60;
/// The maximum number of addresses tracked per interval. Further addresses share one count.
const ADDRESSES_MAX: usize = 10_000;

#[derive(Debug, Default, Clone, Copy)]
struct Count {
    individual: u32,
    aggregated: u32,
}

/// The refused attempts that have not been written to the audit trail yet, by client address.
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
            count.aggregated = count.aggregated.saturating_add(1);
        });
    }

    /// Whether this attempt gets its own audit record. If not, adds it to the aggregate count.
    pub(crate) fn record_individually(&self, address: Option<IpAddr>) -> bool {
        self.with(address, |count| {
            let individual = count.individual < INDIVIDUAL_RECORDS_MAX;
            if individual {
                count.individual += 1;
            } else {
                count.aggregated = count.aggregated.saturating_add(1);
            }
            individual
        })
    }

    /// Restores counts that `take` returned but that could not be recorded.
    pub(crate) fn put_back(&self, counts: Vec<(Option<IpAddr>, u32)>) {
        for (address, aggregated) in counts {
            self.with(address, |count| {
                count.aggregated = count.aggregated.saturating_add(aggregated);
            });
        }
    }

    /// Returns and resets the counts, highest first. If there are too many addresses for one
    /// record, the smallest counts are summed into an entry without an address.
    pub(crate) fn take(&self) -> Vec<(Option<IpAddr>, u32)> {
        let counts = std::mem::take(&mut *self.0.lock().unwrap_or_else(PoisonError::into_inner));
        let mut totals: Vec<_> = counts
            .into_iter()
            .filter(|(_, count)| count.aggregated > 0)
            .map(|(address, count)| (address, count.aggregated))
            .collect();
        totals.sort_by_key(|(_, aggregated)| std::cmp::Reverse(*aggregated));
        let rest = totals.split_off(totals.len().min(UNCHECKED_ADDRESSES_MAX - 1));
        let rest = rest.iter().fold(0_u32, |sum, (_, aggregated)| {
            sum.saturating_add(*aggregated)
        });
        totals.extend((rest > 0).then_some((None, rest)));
        totals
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
    fn refused_attempts_from_one_address_are_audited_singly_up_to_a_limit_and_then_counted() {
        let attempts = RefusedAttempts::default();
        let individual =
            (0..INDIVIDUAL_RECORDS_MAX + 7).filter(|_| attempts.record_individually(at(1)));
        assert_eq!(individual.count(), INDIVIDUAL_RECORDS_MAX as usize);
        assert!(
            attempts.record_individually(at(2)),
            "each address has its own limit"
        );
        assert_eq!(attempts.take(), [(at(1), 7)]);
        assert!(attempts.take().is_empty());
    }

    #[test]
    fn summary_of_refused_attempts_lists_the_top_addresses_and_totals_the_rest() {
        let attempts = RefusedAttempts::default();
        for last in 0..100 {
            for _ in 0..=last {
                attempts.count(at(last));
            }
        }
        let totals = attempts.take();
        assert_eq!(totals.len(), UNCHECKED_ADDRESSES_MAX);
        assert_eq!(totals.first(), Some(&(at(99), 100)));
        let sum: u32 = totals.iter().map(|(_, count)| count).sum();
        assert_eq!(sum, (1..=100).sum::<u32>());
        assert_eq!(totals.last().map(|(address, _)| *address), Some(None));
    }

    #[test]
    fn refused_attempts_are_all_counted_even_when_the_address_table_is_full() {
        let attempts = RefusedAttempts::default();
        let addresses = (0..=u32::try_from(ADDRESSES_MAX).unwrap_or(u32::MAX)).map(Ipv4Addr::from);
        for address in addresses {
            attempts.count(Some(IpAddr::V4(address)));
        }
        let held = attempts.0.lock().unwrap_or_else(PoisonError::into_inner);
        assert!(held.len() <= ADDRESSES_MAX + 1);
        drop(held);
        let sum: u32 = attempts.take().iter().map(|(_, count)| count).sum();
        assert_eq!(usize::try_from(sum).unwrap_or(0), ADDRESSES_MAX + 1);
    }
}
