//! Request deduplication: a repeated request id returns the first result and is not executed again.
//!
//! Each executed request has a record, which lives for the policy's `request_life_ms`. The number
//! of records is limited. From rules version 4 on, reaching a limit evicts a caller's oldest
//! record, and its [`RequestFloor`] stores the time in the evicted id. The caller's ids from that
//! time or earlier are refused, so no request runs twice. Earlier versions refuse new requests
//! instead.

use std::borrow::Cow;
use std::cmp::Ordering;
use std::sync::Arc;

use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use crate::apply::outcome::{Outcome, Rejection};
use crate::apply::planted::{self, Fault};
use crate::apply::rules::Rules;
use crate::auth::token::TokenId;
use crate::line::LineId;
use crate::primitives::digest::{Digest, SetHash};
use crate::primitives::id::RequestId;
use crate::primitives::table::{Expires, Expiring, Record};
use crate::primitives::time::UnixMs;
use crate::state::Header;

/// Limits on the number of records kept for request deduplication.
#[derive(Debug, Clone, Copy)]
pub struct RecordLimits {
    /// The limit for one caller.
    pub per_caller: usize,
    /// The limit for all callers on a line together.
    pub total: usize,
}

/// The limits that `apply` enforces.
pub const LIMITS: RecordLimits = RecordLimits {
    per_caller: 100_000,
    total: 1_000_000,
};
/// How far a request id's timestamp may be ahead of the line's clock. Keep it short: a
/// future-dated id looks new on a line that lacks the evidence of the line on which it has run.
pub const AHEAD_MS_MAX: u64 = 5_000;

/// Identifies a request for deduplication.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Key {
    /// The request id, a UUIDv7 chosen by the caller.
    pub id: RequestId,
    /// The hash of the request's body as the caller sent it.
    pub body: Digest,
}

/// The name of an API method. It borrows a static string, unless it was read from a snapshot.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct MethodName(pub(crate) Cow<'static, str>);

impl From<&'static str> for MethodName {
    fn from(name: &'static str) -> Self {
        Self(Cow::Borrowed(name))
    }
}

/// The deduplication record of an executed request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExecutedRequest {
    /// The caller's name.
    pub caller: Arc<str>,
    /// The request id.
    pub id: RequestId,
    /// The name of the method called.
    pub method: MethodName,
    /// The hash of the request's body.
    pub body: Digest,
    /// The line that executed the request.
    pub line: LineId,
    /// The outcome, without any secret.
    pub outcome: Outcome,
    /// The token that the request issued, if any. A retry ends this token, because it shows that
    /// the caller never received the response.
    pub token: Option<TokenId>,
    /// Whether the response contained a secret, which is not stored.
    pub held_secret: bool,
    /// When the record expires.
    pub ends_at: UnixMs,
}

/// A record's map key: caller, request id and method. A UUIDv7 begins with its time, so a caller's
/// records sort by age. Cloning a key must not allocate, because the persistent maps clone every
/// key in a tree node when they change it.
type RecordKey = (CallerKey, RequestId, MethodName);

/// A caller's name in a map key. Its records share one copy, so most comparisons need not read it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CallerKey(Arc<str>);

impl Ord for CallerKey {
    fn cmp(&self, other: &Self) -> Ordering {
        match Arc::ptr_eq(&self.0, &other.0) {
            true => Ordering::Equal,
            false => self.0.cmp(&other.0),
        }
    }
}

impl PartialOrd for CallerKey {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Record for ExecutedRequest {
    type Key = RecordKey;
    const TABLE: &'static str = "request";
    fn key(&self) -> RecordKey {
        (CallerKey(self.caller.clone()), self.id, self.method.clone())
    }
}

impl Expires for ExecutedRequest {
    fn expires(&self) -> UnixMs {
        self.ends_at
    }
}

/// A caller's cut-off time for request ids. Ids created at or before it are refused, because their
/// deduplication records may have been evicted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RequestFloor {
    caller: Arc<str>,
    through: UnixMs,
}

impl Record for RequestFloor {
    type Key = Arc<str>;
    const TABLE: &'static str = "request floor";
    fn key(&self) -> Arc<str> {
        self.caller.clone()
    }
}

/// A caller's cut-off becomes redundant once the line-wide cut-off, `Header::requests_from`,
/// reaches it.
impl Expires for RequestFloor {
    fn expires(&self) -> UnixMs {
        self.through
    }
}

/// The records of recent requests.
#[derive(Debug, Clone, Default)]
pub struct Requests {
    records: Expiring<ExecutedRequest>,
    floors: Expiring<RequestFloor>,
    counts: OrdMap<Arc<str>, usize>,
}

/// The result of looking a request up.
pub(crate) enum RequestStatus<'a> {
    /// The request has not been seen before.
    New,
    /// The request was already executed.
    ExecutedRequest(&'a ExecutedRequest),
    /// The request must not be executed.
    Refused(Rejection),
}

/// A request to look up.
pub(crate) struct RequestLookup<'a> {
    pub(crate) caller: &'a Arc<str>,
    pub(crate) method: &'static str,
    pub(crate) key: Key,
    pub(crate) line: &'a LineId,
}

fn evicts(header: &Header) -> bool {
    Rules::from_version(header.rules_version).evicts_request_records()
}

impl Requests {
    pub(crate) fn records(&self) -> &Expiring<ExecutedRequest> {
        &self.records
    }

    /// Iterates over a caller's records, from this id on.
    pub(crate) fn records_from<'a>(
        &'a self,
        caller: &'a Arc<str>,
        id: RequestId,
    ) -> impl Iterator<Item = &'a ExecutedRequest> {
        let first = (CallerKey(caller.clone()), id, "".into());
        (self.records.iter_from(&first)).take_while(move |record| record.caller == *caller)
    }

    /// Iterates over the records whose ids are dated at or after this time.
    pub(crate) fn dated_from(&self, from: UnixMs) -> impl Iterator<Item = &ExecutedRequest> {
        let [_, _, a, b, c, d, e, f] = from.0.to_be_bytes();
        let first = RequestId([a, b, c, d, e, f, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0]);
        (self.counts.keys()).flat_map(move |caller| self.records_from(caller, first))
    }

    pub(crate) fn floors(&self) -> impl Iterator<Item = &RequestFloor> {
        self.floors.iter()
    }

    pub(crate) fn hashes(&self) -> [&SetHash; 2] {
        let Self {
            records,
            floors,
            counts: _, // Derived from `records`.
        } = self;
        [records.hash(), floors.hash()]
    }

    pub(crate) fn look_up(&self, header: &Header, lookup: &RequestLookup<'_>) -> RequestStatus<'_> {
        let any_line = planted::is(Fault::AnyLine);
        let key = (
            CallerKey(lookup.caller.clone()),
            lookup.key.id,
            lookup.method.into(),
        );
        // Match expired records too. An id is refused as too old only once its record has been
        // removed, so ignoring the record earlier could let a retry run twice.
        let as_of = if evicts(header) {
            UnixMs(0)
        } else {
            header.clock
        };
        if let Some(record) = self.records.get(&key, as_of) {
            return if record.body != lookup.key.body {
                RequestStatus::Refused(Rejection::RequestBodyDiffers)
            } else if record.line != *lookup.line && !any_line {
                RequestStatus::Refused(Rejection::LineChanged)
            } else {
                RequestStatus::ExecutedRequest(record)
            };
        }
        let refused = match lookup.key.id.minted_at() {
            None => Some(Rejection::RequestIdMalformed),
            Some(minted) if minted <= self.floor(header, lookup.caller) => {
                Some(Rejection::RequestTooOld)
            }
            Some(minted) if minted.since(header.clock) > AHEAD_MS_MAX => {
                Some(Rejection::RequestFromTheFuture)
            }
            // Refuse an id that was created before this line took over: the request may already
            // have run on another line.
            Some(minted) if minted < header.line_since && !any_line => Some(Rejection::LineChanged),
            Some(_) if evicts(header) => None,
            Some(_) => (self.records.len() >= LIMITS.total
                || self.count(lookup.caller) >= LIMITS.per_caller)
                .then_some(Rejection::TooMany),
        };
        refused.map_or(RequestStatus::New, RequestStatus::Refused)
    }

    /// Returns the caller's cut-off time. Ids created at or before it may have lost their
    /// deduplication records.
    fn floor(&self, header: &Header, caller: &Arc<str>) -> UnixMs {
        let own = self.floors.get(caller, header.requests_from);
        own.map_or(header.requests_from, |floor| floor.through)
    }

    fn count(&self, caller: &str) -> usize {
        self.counts.get(caller).copied().unwrap_or(0)
    }

    /// Stores the record unless the request already has one, and evicts another if over a limit.
    pub(crate) fn insert(
        &mut self,
        header: &Header,
        record: ExecutedRequest,
        limits: RecordLimits,
    ) {
        if self.records.get(&record.key(), UnixMs(0)).is_some() {
            return;
        }
        let caller = record.caller.clone();
        self.restore(record);
        let evict_from = if !evicts(header) {
            None
        } else if self.count(&caller) > limits.per_caller {
            Some(caller)
        } else if self.records.len() > limits.total {
            // Evict from the caller with the most records, so that it cannot push out other
            // callers' records.
            let largest = self.counts.iter().max_by_key(|(_, count)| **count);
            largest.map(|(caller, _)| caller.clone())
        } else {
            None
        };
        let oldest = evict_from.and_then(|caller| {
            let first = (CallerKey(caller), RequestId([0; 16]), "".into());
            self.records.iter_from(&first).next().map(Record::key)
        });
        if let Some(evicted) = oldest.and_then(|key| self.records.remove(&key)) {
            self.on_removed(header, &evicted);
        }
    }

    /// Returns the copy of the name that the caller's records share, or a new one.
    pub(crate) fn shared_name(&self, caller: &str) -> Arc<str> {
        let known = self.counts.get_key_value(caller);
        known.map_or_else(|| caller.into(), |(name, _)| name.clone())
    }

    pub(crate) fn restore(&mut self, mut record: ExecutedRequest) {
        record.caller = self.shared_name(&record.caller);
        *self.counts.entry(record.caller.clone()).or_insert(0) += 1;
        self.records.set(record);
    }

    pub(crate) fn restore_floor(&mut self, floor: RequestFloor) {
        self.floors.set(floor);
    }

    pub(crate) fn remove_ended(&mut self, header: &Header, limit: usize) {
        for record in self.records.remove_ended(header.clock, limit) {
            self.on_removed(header, &record);
        }
        self.floors.remove_ended(header.requests_from, limit);
    }

    /// Drops the records and per-caller cut-off times that a wrong clock dated after `horizon`.
    /// Until real time caught up, they would fill a caller's quota or cause all its ids to be
    /// refused.
    pub(crate) fn drop_beyond(&mut self, header: &Header, horizon: UnixMs) {
        if !evicts(header) {
            return;
        }
        let before = std::mem::take(self);
        let records = before.records.iter();
        for record in records.filter(|record| record.id.minted_at() <= Some(horizon)) {
            self.restore(record.clone());
        }
        let floors = before
            .floors
            .iter()
            .filter(|floor| floor.through <= horizon);
        self.floors = floors.cloned().collect();
    }

    /// Lowers the caller's record count, and raises its cut-off time so that the removed record's
    /// id is refused from now on.
    fn on_removed(&mut self, header: &Header, record: &ExecutedRequest) {
        let caller = record.caller.clone();
        match self.count(&caller).saturating_sub(1) {
            0 => self.counts.remove(&caller),
            left => self.counts.insert(caller.clone(), left),
        };
        if let Some(through) = record.id.minted_at()
            && evicts(header)
            && !planted::is(Fault::EvictionWithoutFloor)
        {
            self.raise_floor(header, caller, through);
        }
    }

    /// Refuses the caller's ids that have no record and are dated at or before `through`.
    pub(crate) fn raise_floor(&mut self, header: &Header, caller: Arc<str>, through: UnixMs) {
        if through > self.floor(header, &caller) {
            self.floors.set(RequestFloor { caller, through });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::apply::outcome::{self, Answer};
    use crate::state::State;

    fn record(caller: &str, minted: u8) -> ExecutedRequest {
        ExecutedRequest {
            caller: caller.into(),
            id: RequestId([0, 0, 0, 0, 0, minted, 0x70, 0, 0x80, 0, 0, 0, 0, 0, 0, 0]),
            method: "Suspend".into(),
            body: Digest::ZERO,
            line: LineId::Main,
            outcome: Outcome {
                at: crate::LogId::default(),
                clock: UnixMs(0),
                result: outcome::Result::Done(Answer::Nothing),
            },
            token: None,
            held_secret: false,
            ends_at: UnixMs(u64::MAX),
        }
    }

    #[test]
    fn full_idempotency_table_evicts_records_only_from_the_callers_that_have_the_most() {
        let header = Header {
            rules_version: crate::apply::rules::V4,
            ..State::unfounded().header().clone()
        };
        let limits = RecordLimits {
            per_caller: 8,
            total: 10,
        };
        let mut requests = Requests::default();
        requests.insert(&header, record("quiet", 1), limits);
        for minted in 2..100 {
            let caller = if minted % 2 == 0 { "busy-a" } else { "busy-b" };
            requests.insert(&header, record(caller, minted), limits);
        }
        requests.insert(&header, record("quiet", 2), limits);
        let counts = ["busy-a", "busy-b", "quiet"].map(|caller| requests.count(caller));
        assert_eq!(counts, [4, 4, 2]);
        let floors =
            ["busy-a", "busy-b", "quiet"].map(|caller| requests.floor(&header, &caller.into()));
        assert_eq!(floors, [UnixMs(90), UnixMs(91), UnixMs(0)]);
    }
}
