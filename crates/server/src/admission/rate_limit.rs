//! Per-address rate limit for unauthenticated calls (S13, S23).
//!
//! It keeps one address from flooding the log or trying a password on every account. The limit does
//! not depend on the user id, so a wait reveals nothing about an account. Many people may share an
//! address: the burst is large, and a successful login is refunded. Each node counts in memory, on
//! its own.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::{Mutex, MutexGuard, PoisonError};

use domain::UnixMs;
use domain::primitives::id::{AccountId, FrontEndId};

/// What may be asked.
#[derive(Debug, Clone, Copy)]
struct BucketLimit {
    /// Calls at once.
    at_once_max: u64,
    /// How long until one of them comes back.
    back_every_ms: u64,
}

/// Of an address: 30 a minute come back.
const ADDRESS: BucketLimit = BucketLimit {
    at_once_max: 600,
    back_every_ms: 2_000,
};
/// Of all people together for whom a front end states no address: a market's Monday morning, 50
/// logins a second for ten minutes, passes even if none of them succeeds.
const UNSTATED: BucketLimit = BucketLimit {
    at_once_max: 60_000,
    back_every_ms: 20,
};
/// What an account gives back beside its login's own call, once an hour: slips before it, and the
/// call for an activation code.
const SLIPS: u64 = 4;
/// Calls that go on with one login or initiation for nothing: its five codes, its two other mails,
/// and a few repeats. Repeats are not counted by what was begun, and each is written.
const GOING_ON_MAX: u8 = 10;
/// How long it is remembered who gave back, and what was gone on with.
const HOUR_MS: u64 = 3_600_000;
/// Accounts, and things begun, that are remembered in that time; with more, it begins anew.
const LATELY_MAX: usize = 100_000;
/// Addresses that are told apart; those that spent least make room.
const ADDRESSES_MAX: usize = 20_000;

/// A front end, and an address that it states.
pub(crate) type Origin = (FrontEndId, Option<IpAddr>);

impl BucketLimit {
    fn of((_, address): &Origin) -> Self {
        match address {
            Some(_) => ADDRESS,
            None => UNSTATED,
        }
    }
}

/// Calls that have not come back, as of a time.
#[derive(Debug, Clone, Copy)]
struct BucketUsage {
    calls: u64,
    at: UnixMs,
}

impl BucketUsage {
    fn as_of(self, now: UnixMs, allowance: BucketLimit) -> Self {
        let back = now.since(self.at) / allowance.back_every_ms;
        if back >= self.calls {
            return Self { calls: 0, at: now };
        }
        Self {
            calls: self.calls - back,
            at: self.at.plus(back * allowance.back_every_ms),
        }
    }
}

/// What is remembered of an hour.
#[derive(Debug, Default)]
struct RecentActivity {
    since: UnixMs,
    gave_back: BTreeSet<AccountId>,
    gone_on: BTreeMap<[u8; 16], u8>,
}

impl RecentActivity {
    fn as_of(&mut self, now: UnixMs) -> &mut Self {
        let full = self.gave_back.len().max(self.gone_on.len()) >= LATELY_MAX;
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
    lately: RecentActivity,
}

/// A token bucket for each front end and client address.
#[derive(Debug, Default)]
pub(crate) struct RateLimiter(Mutex<Counts>);

impl RateLimiter {
    fn counts(&self) -> MutexGuard<'_, Counts> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Takes one call from what the address may ask.
    ///
    /// # Errors
    /// When the next one comes back, if all are spent.
    pub(crate) fn spend(&self, origin: Origin, now: UnixMs) -> Result<(), UnixMs> {
        let allowance = BucketLimit::of(&origin);
        let mut counts = self.counts();
        let all = &mut counts.spent;
        if all.len() >= ADDRESSES_MAX && !all.contains_key(&origin) {
            make_room(all, now);
        }
        let spent = all
            .entry(origin)
            .or_insert(BucketUsage { calls: 0, at: now });
        *spent = spent.as_of(now, allowance);
        if spent.calls >= allowance.at_once_max {
            return Err(spent.at.plus(allowance.back_every_ms));
        }
        spent.calls += 1;
        Ok(())
    }

    /// Gives back what a success of the account is worth.
    pub(crate) fn give_back(&self, origin: &Origin, account: &AccountId, now: UnixMs) {
        let mut counts = self.counts();
        // Its own call always, and more but once an hour: else whoever has an account would buy
        // guesses at others by logging in.
        let first = counts.lately.as_of(now).gave_back.insert(account.clone());
        let back = if first { 1 + SLIPS } else { 1 };
        if let Some(spent) = counts.spent.get_mut(origin) {
            spent.calls = spent.calls.saturating_sub(back);
        }
    }

    /// Whether another call that goes on with this costs nothing; it is counted.
    pub(crate) fn goes_on(&self, begun: [u8; 16], now: UnixMs) -> bool {
        let mut counts = self.counts();
        let calls = counts.lately.as_of(now).gone_on.entry(begun).or_default();
        *calls = calls.saturating_add(1);
        *calls <= GOING_ON_MAX
    }
}

/// Forgets the half that spent least: what is lost with it is little, and it is not done again for
/// as many addresses more.
fn make_room(all: &mut BTreeMap<Origin, BucketUsage>, now: UnixMs) {
    let left =
        |origin: &Origin, spent: &BucketUsage| spent.as_of(now, BucketLimit::of(origin)).calls;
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

    fn spend_all(allowances: &RateLimiter, origin: &Origin, now: UnixMs) -> u64 {
        let mut calls = 0;
        while allowances.spend(origin.clone(), now).is_ok() {
            calls += 1;
        }
        calls
    }

    #[test]
    fn an_address_that_spent_all_waits_and_another_does_not_s13() {
        let allowances = RateLimiter::default();
        let (flood, desk) = (at("198.51.100.7"), at("192.0.2.1"));
        let now = UnixMs(1_000_000);
        assert_eq!(spend_all(&allowances, &flood, now), ADDRESS.at_once_max);
        let until = allowances.spend(flood.clone(), now).unwrap_err();
        assert_eq!(until, now.plus(ADDRESS.back_every_ms));
        assert_eq!(allowances.spend(desk, now), Ok(()));
        let other = ("web-2".parse().unwrap(), flood.1);
        assert_eq!(allowances.spend(other, now), Ok(()), "another front end");
        // A minute later it has a minute's worth again, and no more.
        let later = now.plus(60_000);
        assert_eq!(
            spend_all(&allowances, &flood, later),
            60_000 / ADDRESS.back_every_ms
        );
        let rested = later.plus(ADDRESS.at_once_max * ADDRESS.back_every_ms * 3);
        assert_eq!(spend_all(&allowances, &flood, rested), ADDRESS.at_once_max);
    }

    fn person(number: u64) -> AccountId {
        AccountId::parse(&format!("C00001U{number}")).unwrap()
    }

    #[test]
    fn an_office_whose_people_log_in_never_waits() {
        let allowances = RateLimiter::default();
        let (office, now) = (at("192.0.2.1"), UnixMs(0));
        // All of them begin before the first has typed a code; every hour anew, and twice in it.
        for round in 0..20 {
            let now = now.plus(round * HOUR_MS / 2);
            for _ in 0..500 {
                assert_eq!(allowances.spend(office.clone(), now), Ok(()));
            }
            for number in 0..500 {
                allowances.give_back(&office, &person(number), now);
            }
        }
        // One slip each, however many they are.
        for number in 0..ADDRESS.at_once_max * 10 {
            for _ in 0..2 {
                assert_eq!(allowances.spend(office.clone(), now), Ok(()));
            }
            allowances.give_back(&office, &person(number + 500), now);
        }
    }

    #[test]
    fn who_logs_in_again_and_again_buys_no_guesses_at_others_s13() {
        let allowances = RateLimiter::default();
        let (origin, now) = (at("198.51.100.7"), UnixMs(0));
        let mut guesses = 0;
        while allowances.spend(origin.clone(), now).is_ok() {
            allowances.give_back(&origin, &person(1), now);
            guesses += u64::from(allowances.spend(origin.clone(), now).is_ok());
        }
        assert!(guesses <= ADDRESS.at_once_max + SLIPS, "{guesses}");
    }

    #[test]
    fn a_market_without_addresses_logs_in_on_monday_morning() {
        let allowances = RateLimiter::default();
        let everybody: Origin = ("web-1".parse().unwrap(), None);
        for second in 0..600 {
            let now = UnixMs(second * 1_000);
            for _ in 0..50 {
                assert_eq!(allowances.spend(everybody.clone(), now), Ok(()));
            }
        }
    }

    #[test]
    fn what_was_begun_is_gone_on_with_for_nothing_but_not_for_ever() {
        let allowances = RateLimiter::default();
        let free = |begun| {
            let calls = (0..100).filter(|_| allowances.goes_on([begun; 16], UnixMs(0)));
            calls.count()
        };
        assert_eq!(free(1), usize::from(GOING_ON_MAX));
        assert_eq!(free(2), usize::from(GOING_ON_MAX));
    }

    #[test]
    fn addresses_of_one_ipv6_network_are_one() {
        assert_eq!(at("2001:db8::1"), at("2001:db8::ffff:1"));
        assert_ne!(at("2001:db8::1"), at("2001:db8:0:1::1"));
        assert_eq!(at("::ffff:192.0.2.1"), at("192.0.2.1"));
    }

    #[test]
    fn however_many_addresses_come_who_spent_most_is_not_forgotten() {
        let allowances = RateLimiter::default();
        let flood = at("198.51.100.7");
        let now = UnixMs(0);
        spend_all(&allowances, &flood, now);
        for number in 0..u32::try_from(ADDRESSES_MAX * 2).unwrap() {
            let address = Some(IpAddr::V4(Ipv4Addr::from(number)));
            let origin = ("web-1".parse().unwrap(), address);
            assert_eq!(allowances.spend(origin, now), Ok(()));
        }
        assert!(allowances.counts().spent.len() <= ADDRESSES_MAX);
        assert!(allowances.spend(flood, now).is_err());
    }
}
