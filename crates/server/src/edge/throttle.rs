//! Applies the per-address rate limit to calls, and counts the calls that it refuses.

use std::net::IpAddr;

use consensus::Node;
use domain::auth::used_steps;
use domain::{AccountId, Rejection, State};

use crate::admission::client_address::rate_limit_key;
use crate::admission::hashing;
use crate::admission::rate_limit::{Origin, RateLimiter};
use crate::admission::refused_attempts::RefusedAttempts;
use crate::convert::status::Refusal;
use crate::edge::request::CallHead;
use crate::identity::Caller;

/// The rate limits of one node. Only calls from front ends are limited.
pub(crate) struct Throttle {
    node: Node,
    limiter: RateLimiter,
    /// Refused attempts that have no audit record yet.
    pub(crate) refused: RefusedAttempts,
}

impl Throttle {
    pub(super) fn new(node: Node) -> Self {
        Self {
            node,
            limiter: RateLimiter::default(),
            refused: RefusedAttempts::default(),
        }
    }

    /// Counts one call against the address's rate limit, or fails with `RATE_LIMITED`. Call it
    /// after the checks that refuse everybody, so that calls refused there do not use up the limit.
    pub(crate) fn charge(&self, call: &CallHead, address: Option<IpAddr>) -> Result<(), Refusal> {
        let Some(origin) = origin(call, address) else {
            return Ok(());
        };
        let now = self.node.time();
        self.limiter.spend(origin, now).map_err(|until| {
            self.refused.count(address);
            Refusal::rejected(Rejection::RateLimited { until }, now)
        })
    }

    /// As `charge`, but does not count the steps of a login or initiation that is in progress.
    /// Other people at the same address then cannot block it by using up the limit. `in_progress`
    /// must not depend on whether the account exists (S23).
    pub(crate) fn charge_step(
        &self,
        call: &CallHead,
        address: Option<IpAddr>,
        in_progress: Option<[u8; 16]>,
    ) -> Result<(), Refusal> {
        let now = self.node.time();
        match in_progress.is_some_and(|id| self.limiter.try_free_follow_up(id, now)) {
            true => Ok(()),
            false => self.charge(call, address),
        }
    }

    /// As `charge_step`, for a step that checks a one-time code from an account's existing channel.
    /// Nothing is counted while the line temporarily refuses all codes. During that pause, an
    /// address's first few attempts pass, so that the state machine rejects and audits them. Later
    /// ones are refused here.
    pub(crate) fn charge_code(
        &self,
        call: &CallHead,
        address: Option<IpAddr>,
        in_progress: [u8; 16],
        state: &State,
    ) -> Result<(), Refusal> {
        let now = self.node.time().max(state.header().clock);
        match used_steps::paused_until(state, now) {
            None => self.charge_step(call, address, Some(in_progress)),
            Some(_) if self.refused.record_individually(address) => Ok(()),
            Some(until) => Err(Refusal::rejected(Rejection::CodesPaused { until }, now)),
        }
    }

    /// Gives back part of the address's rate limit after the account's holder has authenticated.
    pub(crate) fn refund(&self, call: &CallHead, address: Option<IpAddr>, account: &AccountId) {
        if let Some(origin) = origin(call, address) {
            self.limiter.refund(&origin, account, self.node.time());
        }
    }

    /// Gives back a charged call if the hashing queue refused it. It tested no password, and an
    /// office that retries during a rush would otherwise use up its limit.
    pub(crate) fn refund_if_busy(&self, call: &CallHead, address: Option<IpAddr>, why: &Refusal) {
        if let (Refusal::Hashing(hashing::Error::QueueFull), Some(origin)) =
            (why, origin(call, address))
        {
            self.refused.count(address);
            self.limiter.refund_unserved(&origin);
        }
    }
}

pub(super) fn origin(call: &CallHead, address: Option<IpAddr>) -> Option<Origin> {
    match &call.caller {
        Caller::FrontEnd(id, _) => Some((id.clone(), address.map(rate_limit_key))),
        Caller::BackEnd(_) | Caller::Operator(_) | Caller::Node(_) | Caller::Script(_) => None,
    }
}
