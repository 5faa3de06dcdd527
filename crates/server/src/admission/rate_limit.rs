//! Per-address rate limit for unauthenticated calls (S13, S23).
//!
//! It stops one address from flooding the Raft log or trying a password on every account. The limit
//! does not depend on the user id, so it reveals nothing about an account. Many people may share an
//! address, so the burst is large and successful logins do not count. Each node counts separately,
//! in memory.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::{Mutex, MutexGuard, PoisonError};

use domain::UnixMs;
use domain::primitives::id::{AccountId, FrontEndId};

/// The parameters of a token bucket.
#[derive(Debug, Clone, Copy)]
struct BucketLimit {
    /// The maximum burst of calls.
    burst: u64,
    /// The time after which the bucket allows one more call.
    refill_every_ms: u64,
}

/// The limit for one client address: a burst of 600 calls, then 30 calls a minute.
const PER_ADDRESS_LIMIT: BucketLimit = BucketLimit {
    burst: 600,
    refill_every_ms: 2_000,
};
/// If a front end does not report its clients' addresses, they all share this limit. It admits 50
/// logins a second for ten minutes, even if all of them fail.
const NO_ADDRESS_LIMIT: BucketLimit = BucketLimit {
    burst: 60_000,
    refill_every_ms: 20,
};
/// The extra calls that an address gets back when an account first logs in successfully in an hour.
/// They cover typing mistakes and the request for an activation code.
const BONUS_REFUND: u64 = 4;
/// How many later calls of one login or initiation are exempt from the rate limit: enough for five
/// code entries, two resent mails and a few retries. A cap is needed because a login allows
/// unlimited retries, and each adds a log entry.
const FREE_FOLLOW_UPS_MAX: u8 = 10;
/// The period after which `RecentActivity` is cleared: one hour.
const HOUR_MS: u64 = 3_600_000;
/// The maximum number of accounts or logins in `RecentActivity`. At this size, it is reset.
const RECENT_MAX: usize = 100_000;
/// The maximum number of tracked addresses. The least active ones are evicted first.
const ADDRESSES_MAX: usize = 20_000;

/// A rate-limit key: a front end, and the client address that it reports.
pub(crate) type Origin = (FrontEndId, Option<IpAddr>);

impl BucketLimit {
    fn for_origin((_, address): &Origin) -> Self {
        match address {
            Some(_) => PER_ADDRESS_LIMIT,
            None => NO_ADDRESS_LIMIT,
        }
    }
}

/// The number of calls that count against a bucket at the time `at`.
#[derive(Debug, Clone, Copy)]
struct BucketUsage {
    calls: u64,
    at: UnixMs,
}

impl BucketUsage {
    fn as_of(self, now: UnixMs, limit: BucketLimit) -> Self {
        let refilled = now.since(self.at) / limit.refill_every_ms;
        if refilled >= self.calls {
            return Self { calls: 0, at: now };
        }
        Self {
            calls: self.calls - refilled,
            at: self.at.plus(refilled * limit.refill_every_ms),
        }
    }
}

/// The current hour's activity: the accounts that have earned `BONUS_REFUND`, and the number of
/// follow-up calls of each login or initiation.
#[derive(Debug, Default)]
struct RecentActivity {
    since: UnixMs,
    refunded: BTreeSet<AccountId>,
    follow_ups: BTreeMap<[u8; 16], u8>,
}

impl RecentActivity {
    fn as_of(&mut self, now: UnixMs) -> &mut Self {
        let full = self.refunded.len().max(self.follow_ups.len()) >= RECENT_MAX;
        if full || now.since(self.since) >= HOUR_MS {
            *self = Self {
                since: now,
                ..Self::default()
            };
        }
        self
    }
}

#[derive(Debug, Default)]
struct Counts {
    spent: BTreeMap<Origin, BucketUsage>,
    recent: RecentActivity,
}

impl Counts {
    fn give_back(&mut self, origin: &Origin, calls: u64) {
        if let Some(spent) = self.spent.get_mut(origin) {
            spent.calls = spent.calls.saturating_sub(calls);
        }
    }
}

/// A token bucket for each front end and client address.
#[derive(Debug, Default)]
pub(crate) struct RateLimiter(Mutex<Counts>);

impl RateLimiter {
    fn counts(&self) -> MutexGuard<'_, Counts> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Counts one call against the rate limit of this front end and client address.
    ///
    /// # Errors
    /// The time of the next refill, if the bucket is empty.
    pub(crate) fn spend(&self, origin: Origin, now: UnixMs) -> Result<(), UnixMs> {
        let limit = BucketLimit::for_origin(&origin);
        let mut counts = self.counts();
        let all = &mut counts.spent;
        if all.len() >= ADDRESSES_MAX && !all.contains_key(&origin) {
            evict_least_used(all, now);
        }
        let spent = all
            .entry(origin)
            .or_insert(BucketUsage { calls: 0, at: now });
        *spent = spent.as_of(now, limit);
        if spent.calls >= limit.burst {
            return Err(spent.at.plus(limit.refill_every_ms));
        }
        spent.calls += 1;
        Ok(())
    }

    /// Gives calls back to the client address's bucket after a successful login, so that the login
    /// does not count against the limit.
    pub(crate) fn refund(&self, origin: &Origin, account: &AccountId, now: UnixMs) {
        let mut counts = self.counts();
        // Always give back the login's own call, but add `BONUS_REFUND` only once an hour per
        // account. Otherwise someone could log in repeatedly to earn password guesses against other
        // accounts.
        let first = counts.recent.as_of(now).refunded.insert(account.clone());
        let refund_calls = if first { 1 + BONUS_REFUND } else { 1 };
        counts.give_back(origin, refund_calls);
    }

    /// Gives back one call that the node was too busy to serve.
    pub(crate) fn refund_unserved(&self, origin: &Origin) {
        self.counts().give_back(origin, 1);
    }

    /// Counts a later call of a login or initiation in progress. Returns whether the call is still
    /// exempt from the rate limit.
    pub(crate) fn try_free_follow_up(&self, flow_id: [u8; 16], now: UnixMs) -> bool {
        let mut counts = self.counts();
        let calls = counts
            .recent
            .as_of(now)
            .follow_ups
            .entry(flow_id)
            .or_default();
        *calls = calls.saturating_add(1);
        *calls <= FREE_FOLLOW_UPS_MAX
    }
}

/// Forgets the less active half of the addresses, or more if there are ties. Their counts are the
/// lowest, so this barely loosens the limit, and the table is not full again soon.
fn evict_least_used(all: &mut BTreeMap<Origin, BucketUsage>, now: UnixMs) {
    let left = |origin: &Origin, spent: &BucketUsage| {
        spent.as_of(now, BucketLimit::for_origin(origin)).calls
    };
    let mut calls: Vec<u64> = all
        .iter()
        .map(|(origin, spent)| left(origin, spent))
        .collect();
    let half = calls.len() / 2;
    let (_, median, _) = calls.select_nth_unstable(half);
    let median = *median;
    all.retain(|origin, spent| left(origin, spent) > median);
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a test may fail loudly")]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;
    use crate::admission::client_address::rate_limit_key;

    fn at(address: &str) -> Origin {
        let address: IpAddr = address.parse().unwrap();
        ("web-1".parse().unwrap(), Some(rate_limit_key(address)))
    }

    fn spend_all(limiter: &RateLimiter, origin: &Origin, now: UnixMs) -> u64 {
        let mut calls = 0;
        while limiter.spend(origin.clone(), now).is_ok() {
            calls += 1;
        }
        calls
    }

    #[test]
    fn ip_address_that_exceeds_its_rate_limit_does_not_affect_other_addresses_s13() {
        let limiter = RateLimiter::default();
        let (flood, desk) = (at("198.51.100.7"), at("192.0.2.1"));
        let now = UnixMs(1_000_000);
        assert_eq!(spend_all(&limiter, &flood, now), PER_ADDRESS_LIMIT.burst);
        let until = limiter.spend(flood.clone(), now).unwrap_err();
        assert_eq!(until, now.plus(PER_ADDRESS_LIMIT.refill_every_ms));
        assert_eq!(limiter.spend(desk, now), Ok(()));
        let other = ("web-2".parse().unwrap(), flood.1);
        assert_eq!(limiter.spend(other, now), Ok(()), "another front end");
        // After a minute, exactly one minute's calls have been refilled.
        let later = now.plus(60_000);
        assert_eq!(
            spend_all(&limiter, &flood, later),
            60_000 / PER_ADDRESS_LIMIT.refill_every_ms
        );
        let rested = later.plus(PER_ADDRESS_LIMIT.burst * PER_ADDRESS_LIMIT.refill_every_ms * 3);
        assert_eq!(spend_all(&limiter, &flood, rested), PER_ADDRESS_LIMIT.burst);
    }

    fn person(number: u64) -> AccountId {
        AccountId::parse(&format!("C00001U{number}")).unwrap()
    }

    #[test]
    fn office_ip_address_shared_by_many_successful_logins_is_never_rate_limited() {
        let limiter = RateLimiter::default();
        let (office, now) = (at("192.0.2.1"), UnixMs(0));
        // Every half hour, 500 people start a login before any of them completes it.
        for round in 0..20 {
            let now = now.plus(round * HOUR_MS / 2);
            for _ in 0..500 {
                assert_eq!(limiter.spend(office.clone(), now), Ok(()));
            }
            for number in 0..500 {
                limiter.refund(&office, &person(number), now);
            }
        }
        // The limit is never reached if each person mistypes once and then logs in, however many
        // people there are.
        for number in 0..PER_ADDRESS_LIMIT.burst * 10 {
            for _ in 0..2 {
                assert_eq!(limiter.spend(office.clone(), now), Ok(()));
            }
            limiter.refund(&office, &person(number + 500), now);
        }
    }

    #[test]
    fn logging_in_repeatedly_to_one_account_earns_no_unlimited_guesses_at_others_s13() {
        let limiter = RateLimiter::default();
        let (origin, now) = (at("198.51.100.7"), UnixMs(0));
        let mut guesses = 0;
        while limiter.spend(origin.clone(), now).is_ok() {
            limiter.refund(&origin, &person(1), now);
            guesses += u64::from(limiter.spend(origin.clone(), now).is_ok());
        }
        assert!(
            guesses <= PER_ADDRESS_LIMIT.burst + BONUS_REFUND,
            "{guesses}"
        );
    }

    #[test]
    fn front_end_that_sends_no_client_addresses_is_not_rate_limited_at_peak_load() {
        let limiter = RateLimiter::default();
        let everybody: Origin = ("web-1".parse().unwrap(), None);
        for second in 0..600 {
            let now = UnixMs(second * 1_000);
            for _ in 0..50 {
                assert_eq!(limiter.spend(everybody.clone(), now), Ok(()));
            }
        }
    }

    #[test]
    fn limited_number_of_later_steps_of_each_login_is_exempt_from_the_rate_limit() {
        let limiter = RateLimiter::default();
        let free = |flow_id| {
            let calls = (0..100).filter(|_| limiter.try_free_follow_up([flow_id; 16], UnixMs(0)));
            calls.count()
        };
        assert_eq!(free(1), usize::from(FREE_FOLLOW_UPS_MAX));
        assert_eq!(free(2), usize::from(FREE_FOLLOW_UPS_MAX));
    }

    #[test]
    fn addresses_in_one_ipv6_subnet_share_a_rate_limit() {
        assert_eq!(at("2001:db8::1"), at("2001:db8::ffff:1"));
        assert_ne!(at("2001:db8::1"), at("2001:db8:0:1::1"));
        assert_eq!(at("::ffff:192.0.2.1"), at("192.0.2.1"));
    }

    #[test]
    fn full_rate_limit_table_does_not_evict_the_address_that_used_the_most() {
        let limiter = RateLimiter::default();
        let flood = at("198.51.100.7");
        let now = UnixMs(0);
        spend_all(&limiter, &flood, now);
        for number in 0..u32::try_from(ADDRESSES_MAX * 2).unwrap() {
            let address = Some(IpAddr::V4(Ipv4Addr::from(number)));
            let origin = ("web-1".parse().unwrap(), address);
            assert_eq!(limiter.spend(origin, now), Ok(()));
        }
        assert!(limiter.counts().spent.len() <= ADDRESSES_MAX);
        assert!(limiter.spend(flood, now).is_err());
    }
}
