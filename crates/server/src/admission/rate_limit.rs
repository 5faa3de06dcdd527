//! What may be asked from one address by people who have proved nothing, before anything is hashed
//! or proposed for them (S13, S23): nobody fills the log, the audit or a front end's requests from
//! one address, nor tries one password on every account.
//!
//! It is the same whoever is asked about, so that a wait tells nothing of any account. Many people
//! sit behind one address: it may ask much at once, and whoever proves who they are gives back what
//! the login spent. What is refused to everybody alike, as while no session is open, costs nothing;
//! nor does going on with what was begun. Each node counts for itself, in memory.
//!
//! Deliberately absent: what holders of a good token ask. They are known by name, and can be ended.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::{Mutex, MutexGuard, PoisonError};

use domain::primitives::id::{AccountId, FrontEndId};
use domain::{Rejection, UnixMs};

use crate::convert::status::{Field, Refusal};
use crate::edge::Edge;
use crate::edge::request::Ask;
use crate::rpc::token;
use crate::transport::client_address::{self, rate_limit_key};
use crate::transport::identity::Caller;

/// What may be asked.
#[derive(Debug, Clone, Copy)]
struct Allowance {
    /// Calls at once.
    at_once_max: u64,
    /// How long until one of them comes back.
    back_every_ms: u64,
}

/// Of an address: 30 a minute come back.
const ADDRESS: Allowance = Allowance {
    at_once_max: 600,
    back_every_ms: 2_000,
};
/// Of all people together for whom a front end states no address: a market's Monday morning, 50
/// logins a second for ten minutes, passes even if none of them succeeds.
const UNSTATED: Allowance = Allowance {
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
type Origin = (FrontEndId, Option<IpAddr>);

impl Allowance {
    fn of((_, address): &Origin) -> Self {
        match address {
            Some(_) => ADDRESS,
            None => UNSTATED,
        }
    }
}

/// Calls that have not come back, as of a time.
#[derive(Debug, Clone, Copy)]
struct Spent {
    calls: u64,
    at: UnixMs,
}

impl Spent {
    fn as_of(self, now: UnixMs, allowance: Allowance) -> Self {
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
struct Lately {
    since: UnixMs,
    gave_back: BTreeSet<AccountId>,
    gone_on: BTreeMap<[u8; 16], u8>,
}

impl Lately {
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
    spent: BTreeMap<Origin, Spent>,
    lately: Lately,
}

/// What the addresses have spent here.
#[derive(Debug, Default)]
pub(crate) struct Allowances(Mutex<Counts>);

impl Allowances {
    fn counts(&self) -> MutexGuard<'_, Counts> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Takes one call from what the address may ask.
    ///
    /// # Errors
    /// When the next one comes back, if all are spent.
    fn spend(&self, origin: Origin, now: UnixMs) -> Result<(), UnixMs> {
        let allowance = Allowance::of(&origin);
        let mut counts = self.counts();
        let all = &mut counts.spent;
        if all.len() >= ADDRESSES_MAX && !all.contains_key(&origin) {
            make_room(all, now);
        }
        let spent = all.entry(origin).or_insert(Spent { calls: 0, at: now });
        *spent = spent.as_of(now, allowance);
        if spent.calls >= allowance.at_once_max {
            return Err(spent.at.plus(allowance.back_every_ms));
        }
        spent.calls += 1;
        Ok(())
    }

    /// Gives back what a success of the account is worth.
    fn give_back(&self, origin: &Origin, account: &AccountId, now: UnixMs) {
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
    fn goes_on(&self, begun: [u8; 16], now: UnixMs) -> bool {
        let mut counts = self.counts();
        let calls = counts.lately.as_of(now).gone_on.entry(begun).or_default();
        *calls = calls.saturating_add(1);
        *calls <= GOING_ON_MAX
    }
}

/// Forgets the half that spent least: what is lost with it is little, and it is not done again for
/// as many addresses more.
fn make_room(all: &mut BTreeMap<Origin, Spent>, now: UnixMs) {
    let left = |origin: &Origin, spent: &Spent| spent.as_of(now, Allowance::of(origin)).calls;
    let mut calls: Vec<u64> = all
        .iter()
        .map(|(origin, spent)| left(origin, spent))
        .collect();
    let half = calls.len() / 2;
    let (_, median, _) = calls.select_nth_unstable(half);
    let median = *median;
    all.retain(|origin, spent| left(origin, spent) > median);
}

impl Edge {
    /// Takes a call from what the address may ask, of somebody who need not have proved anything,
    /// whatever token is shown. Asked once it is known that the service would do it for anybody.
    ///
    /// # Errors
    /// `RATE_LIMITED` when all is spent, which is counted and leaves no record of its own.
    pub fn hear<B>(&self, ask: &Ask<B>, address: Option<IpAddr>) -> Result<(), Refusal> {
        let Some(origin) = origin(ask, address) else {
            return Ok(());
        };
        let now = self.node().time();
        self.allowances().spend(origin, now).map_err(|until| {
            self.unheard().count(address);
            Refusal::Rejected {
                rejection: Rejection::RateLimited { until },
                clock: now,
            }
        })
    }

    /// As `hear`, where the call goes on with a login or an initiation: with one that is under way
    /// at the same front end it costs nothing, so that who has begun can end, whatever others
    /// behind the address spend. Whether one is under way must depend on nothing but what its
    /// caller did (S23).
    ///
    /// # Errors
    /// As `hear`.
    pub fn hear_on<B>(
        &self,
        ask: &Ask<B>,
        address: Option<IpAddr>,
        under_way: Option<[u8; 16]>,
    ) -> Result<(), Refusal> {
        let now = self.node().time();
        match under_way.is_some_and(|begun| self.allowances().goes_on(begun, now)) {
            true => Ok(()),
            false => self.hear(ask, address),
        }
    }

    /// The person's address. As `hear`, where the call is for the holder of a token alone: with a
    /// good one it costs nothing.
    ///
    /// # Errors
    /// `MALFORMED_CLIENT_ADDRESS`; as `hear`, and as `line`.
    pub fn hear_holder<B>(&self, ask: &Ask<B>, stated: &str) -> Result<Option<IpAddr>, Refusal> {
        let address = address(ask, stated)?;
        let state = self.serving_line().state();
        let now = self.now(&state);
        let good = ask
            .token
            .is_some_and(|token| token::shown(&state, &ask.caller, &token, now).is_ok());
        if !good && origin(ask, address).is_some() {
            self.line(ask)?;
            self.hear(ask, address)?;
        }
        Ok(address)
    }

    /// Notes that the account's holder, at the address, proved who they are.
    pub fn proved<B>(&self, ask: &Ask<B>, address: Option<IpAddr>, account: &AccountId) {
        if let Some(origin) = origin(ask, address) {
            let now = self.node().time();
            self.allowances().give_back(&origin, account, now);
        }
    }
}

/// Who is counted; nobody where an operator asks.
fn origin<B>(ask: &Ask<B>, address: Option<IpAddr>) -> Option<Origin> {
    match &ask.caller {
        Caller::FrontEnd(id, _) => Some((id.clone(), address.map(rate_limit_key))),
        Caller::BackEnd(_) | Caller::Operator(_) | Caller::Node(_) | Caller::Script(_) => None,
    }
}

/// The person's address: as the proxy saw it if a page calls, else as the front end states it; none
/// when it says nothing.
///
/// # Errors
/// `MALFORMED_CLIENT_ADDRESS`.
pub(crate) fn address<B>(ask: &Ask<B>, stated: &str) -> Result<Option<IpAddr>, Refusal> {
    let malformed = || {
        Refusal::malformed(
            Field::ClientAddress,
            "one IP address, with or without a port",
        )
    };
    let address = match ask.seen_at {
        Some(seen) => Some(seen),
        None if stated.is_empty() => None,
        None => Some(client_address::parse(stated).ok_or_else(malformed)?),
    };
    if let Some(address) = address {
        // Read again, it is the same.
        let _known = ask.address.set(address);
    }
    Ok(address)
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a test may fail loudly")]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    fn at(address: &str) -> Origin {
        let address: IpAddr = address.parse().unwrap();
        ("web-1".parse().unwrap(), Some(rate_limit_key(address)))
    }

    fn spend_all(allowances: &Allowances, origin: &Origin, now: UnixMs) -> u64 {
        let mut calls = 0;
        while allowances.spend(origin.clone(), now).is_ok() {
            calls += 1;
        }
        calls
    }

    #[test]
    fn an_address_that_spent_all_waits_and_another_does_not_s13() {
        let allowances = Allowances::default();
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
        let allowances = Allowances::default();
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
        let allowances = Allowances::default();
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
        let allowances = Allowances::default();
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
        let allowances = Allowances::default();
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
        let allowances = Allowances::default();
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
