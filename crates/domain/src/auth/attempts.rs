//! Throttles failed logins without letting an attacker lock people out (S12, S13).
//!
//! An IP address with a recent successful login has its own failure counter, and all other
//! addresses share one. So an attack from elsewhere does not delay people at their usual address.

use std::collections::BTreeMap;
use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use crate::access::policy::Policy;
use crate::directory::account::login_name::Identifier;
use crate::primitives::time::UnixMs;

/// The number of failures at which throttling starts.
pub const FREE_FAILURES: u32 = 10;
/// The first wait that throttling imposes, unless the policy sets one. Each further failure doubles it.
pub const WAIT_MS_FIRST: u64 = 60_000;
/// The wait stops doubling here. A longer first wait stays as it is.
pub const WAIT_MS_MAX: u64 = 15 * 60_000;
/// Throttling starts from zero after this long without a failure. The count of consecutive
/// failures, which can lock the password, is not reset.
pub const FORGOTTEN_AFTER_MS: u64 = 24 * 3_600_000;
/// The number of consecutive failures that locks a factor until it is unlocked or reset (S12).
pub const CONSECUTIVE_FAILURES_MAX: u32 = 100;
/// How long an address keeps its own counter after a successful login.
pub const KNOWN_FOR_MS: u64 = 30 * 24 * 3_600_000;
/// Maximum number of addresses with their own failure counter, per password. The one with the
/// oldest successful login is evicted first.
pub const KNOWN_MAX: usize = 8;

/// Returns the wait that follows `FREE_FAILURES` failures.
#[must_use]
pub fn first_wait_ms(policy: &Policy) -> u64 {
    policy.password_first_wait_ms.unwrap_or(WAIT_MS_FIRST)
}

/// The failure counter of one IP address with a recent successful login, or of all other addresses
/// together.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FailureCounter {
    /// Failures since the last success, or since the counter was last reset.
    pub failures: u32,
    /// The time of the last failure.
    pub failed_at: UnixMs,
    /// Attempts before this time are rejected.
    pub wait_until: UnixMs,
}

impl FailureCounter {
    fn fail(&mut self, policy: &Policy, now: UnixMs) {
        if now.since(self.failed_at) >= FORGOTTEN_AFTER_MS {
            self.failures = 0;
        }
        self.failed_at = now;
        self.failures = self.failures.saturating_add(1);
        if let Some(doublings) = self.failures.checked_sub(FREE_FAILURES) {
            let first = first_wait_ms(policy);
            let wait = first.saturating_mul(1 << doublings.min(8));
            self.wait_until = now.plus(wait.min(WAIT_MS_MAX.max(first)));
        }
    }
}

/// An address from which a login recently succeeded.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct KnownAddress {
    /// The time of the last successful login.
    pub succeeded_at: UnixMs,
    /// The failures from this address since its last successful login.
    pub count: FailureCounter,
}

/// The failure counters of one password.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Attempts {
    /// The counter shared by all IP addresses without a recent successful login.
    pub strangers: FailureCounter,
    /// The separate counters of IP addresses with a recent successful login.
    pub known: BTreeMap<IpAddr, KnownAddress>,
    /// Failures from any address since the last success.
    pub consecutive: u32,
    /// When the counters were last cleared by an unlock.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unlocked_at: Option<UnixMs>,
    /// The waits of the account's login name. Shared waits would reveal which id a name belongs to.
    /// It needs rules version 6.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub by_name: Option<Box<Attempts>>,
    /// The waits of the second login name. It needs rules version 7.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub by_second_name: Option<Box<Attempts>>,
}

impl Attempts {
    /// Iterates over the counters of the login names.
    pub fn named(&self) -> impl Iterator<Item = &Self> {
        let names = self.by_name.iter().chain(&self.by_second_name);
        names.map(|named| &**named)
    }

    fn named_mut(&mut self) -> impl Iterator<Item = &mut Self> {
        let names = self.by_name.iter_mut().chain(&mut self.by_second_name);
        names.map(|named| &mut **named)
    }

    /// Returns the counters that decide the identifier's waits, if it has been tried.
    #[must_use]
    pub fn for_identifier(&self, identifier: Identifier) -> Option<&Self> {
        match identifier {
            Identifier::UserId => Some(self),
            Identifier::FirstName => self.by_name.as_deref(),
            Identifier::SecondName => self.by_second_name.as_deref(),
        }
    }

    fn known(&self, address: Option<IpAddr>, now: UnixMs) -> Option<&KnownAddress> {
        self.known
            .get(&address?)
            .filter(|known| now.since(known.succeeded_at) < KNOWN_FOR_MS)
    }

    /// Returns when this address may try again, or `None` if it may try now.
    #[must_use]
    pub fn wait_until(&self, address: Option<IpAddr>, now: UnixMs) -> Option<UnixMs> {
        let count = self
            .known(address, now)
            .map_or(self.strangers, |known| known.count);
        (now < count.wait_until).then_some(count.wait_until)
    }

    /// Whether the password is locked because of too many consecutive failures.
    #[must_use]
    pub fn locked(&self) -> bool {
        self.consecutive >= CONSECUTIVE_FAILURES_MAX
    }

    /// Whether all failure counters are zero.
    #[must_use]
    pub fn is_clear(&self) -> bool {
        let none = FailureCounter::default();
        self.consecutive == 0
            && self.strangers == none
            && self.named().all(Self::is_clear)
            && self.known.values().all(|known| known.count == none)
    }

    /// Clears all failure counters. Addresses with a recent successful login keep their separate
    /// counters.
    pub fn unlock(&mut self, now: UnixMs) {
        for named in self.named_mut() {
            named.unlock(now);
        }
        self.unlocked_at = Some(now);
        self.consecutive = 0;
        self.strangers = FailureCounter::default();
        for known in self.known.values_mut() {
            known.count = FailureCounter::default();
        }
    }

    /// Whether a failure is dated after `now`, which only a wrong clock can cause.
    pub(crate) fn failed_after(&self, now: UnixMs) -> bool {
        let known = self.known.values().map(|known| &known.count);
        let mut counts = known.chain([&self.strangers]);
        counts.any(|count| count.failed_at > now)
            || self.named().any(|named| named.failed_after(now))
    }

    /// Corrects for a clock that was ahead: moves each failure dated after `now` back by `ms`,
    /// together with the end of its wait.
    pub(crate) fn set_back(&mut self, now: UnixMs, ms: u64) {
        for named in self.named_mut() {
            named.set_back(now, ms);
        }
        let known = self.known.values_mut().map(|known| &mut known.count);
        for count in known.chain([&mut self.strangers]) {
            if count.failed_at > now {
                count.failed_at = count.failed_at.minus(ms);
                count.wait_until = count.wait_until.minus(ms);
            }
        }
    }

    pub(crate) fn forget_addresses(&mut self) {
        self.known.clear();
        for named in self.named_mut() {
            named.forget_addresses();
        }
    }

    /// Records an attempt in the waits of the identifier, and in the lock that all of them share.
    pub(crate) fn record(&mut self, identifier: Identifier, attempt: impl FnOnce(&mut Self)) {
        let named = match identifier {
            Identifier::UserId => return attempt(self),
            Identifier::FirstName => self.by_name.get_or_insert_default(),
            Identifier::SecondName => self.by_second_name.get_or_insert_default(),
        };
        named.consecutive = self.consecutive;
        attempt(named);
        self.consecutive = std::mem::take(&mut named.consecutive);
    }

    /// Counts a failure.
    pub fn fail(&mut self, policy: &Policy, address: Option<IpAddr>, now: UnixMs) {
        self.consecutive = self.consecutive.saturating_add(1);
        let is_known = self.known(address, now).is_some();
        match address.and_then(|address| self.known.get_mut(&address)) {
            Some(known) if is_known => known.count.fail(policy, now),
            Some(_) | None => self.strangers.fail(policy, now),
        }
    }

    /// Records a successful login: resets the count of consecutive failures, and gives the address
    /// its own counter.
    ///
    /// The counter that other addresses share is reset only if this address was using it. Otherwise
    /// each login by the account's owner would give an attacker ten more attempts.
    pub fn succeed(&mut self, address: Option<IpAddr>, now: UnixMs) {
        self.consecutive = 0;
        if self.known(address, now).is_none() {
            self.strangers = FailureCounter::default();
        }
        let Some(address) = address else { return };
        let fresh = KnownAddress {
            succeeded_at: now,
            count: FailureCounter::default(),
        };
        if !self.known.contains_key(&address) && self.known.len() >= KNOWN_MAX {
            let oldest = self
                .known
                .iter()
                .min_by_key(|(_, known)| known.succeeded_at)
                .map(|(address, _)| *address);
            if let Some(oldest) = oldest {
                self.known.remove(&oldest);
            }
        }
        self.known.insert(address, fresh);
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a test may fail loudly")]
mod tests {
    use super::*;

    fn usual_address() -> Option<IpAddr> {
        Some("192.0.2.1".parse().unwrap())
    }
    fn unknown_address() -> Option<IpAddr> {
        Some("198.51.100.9".parse().unwrap())
    }

    #[test]
    fn delay_after_repeated_login_failures_doubles_from_one_to_fifteen_minutes_s13() {
        let mut attempts = Attempts::default();
        let now = UnixMs(0);
        let mut waits = Vec::new();
        for _ in 0..16 {
            attempts.fail(&Policy::default(), usual_address(), now);
            waits.push(
                attempts
                    .wait_until(usual_address(), now)
                    .map_or(0, |t| t.0 / 60_000),
            );
        }
        assert_eq!(waits[..9], [0; 9]);
        assert_eq!(waits[9..], [1, 2, 4, 8, 15, 15, 15]);
    }

    #[test]
    fn login_failures_from_new_ip_addresses_do_not_throttle_a_previously_used_address_s13() {
        let mut attempts = Attempts::default();
        attempts.succeed(usual_address(), UnixMs(0));
        for _ in 0..30 {
            attempts.fail(&Policy::default(), unknown_address(), UnixMs(1));
        }
        assert!(attempts.wait_until(unknown_address(), UnixMs(1)).is_some());
        assert_eq!(attempts.wait_until(usual_address(), UnixMs(1)), None);
        // After 30 days, the address is unknown again.
        let later = UnixMs(KNOWN_FOR_MS);
        for _ in 0..30 {
            attempts.fail(&Policy::default(), unknown_address(), later);
        }
        assert!(attempts.wait_until(usual_address(), later).is_some());
    }

    #[test]
    fn password_locks_after_100_consecutive_failures_s12() {
        let mut attempts = Attempts::default();
        for _ in 0..CONSECUTIVE_FAILURES_MAX - 1 {
            attempts.fail(&Policy::default(), unknown_address(), UnixMs(0));
        }
        assert!(!attempts.locked());
        attempts.fail(&Policy::default(), usual_address(), UnixMs(0));
        assert!(attempts.locked());
    }
}
