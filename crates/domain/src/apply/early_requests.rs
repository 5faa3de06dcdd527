//! Keeps a request id single-use across a rollover, even if the caller's clock is ahead.
//!
//! The main line refuses every id that is dated before the rollover, because the branch may have
//! executed it. An id can be dated a few seconds ahead, though, and so look new after a quick
//! rollover. The branch's evidence lists those ids, and the main line records them as the branch's.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::envelope::Actor;
use super::outcome::{self, Outcome, Rejection};
use super::request::{AHEAD_MS_MAX, ExecutedRequest, Key, MethodName};
use super::{Context, planted};
use crate::line::LineId;
use crate::primitives::id::RequestId;
use crate::primitives::text::format_name;
use crate::primitives::time::UnixMs;
use crate::state::State;

/// Maximum number of request ids that a branch's evidence lists. They must fit into one log entry.
pub const LISTED_MAX: usize = 2_000;

/// The requests that a branch executed, and whose ids the main line could take for new ones.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct EarlyRequests {
    /// Those with the latest dates.
    listed: Vec<EarlyRequest>,
    /// For each caller with further ones, the latest date among those.
    unlisted: BTreeMap<Arc<str>, UnixMs>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct EarlyRequest {
    caller: Arc<str>,
    method: MethodName,
    key: Key,
}

impl EarlyRequests {
    /// Collects them from a closed branch. Returns `None` if there are none.
    #[must_use]
    pub fn from_branch(branch: &State) -> Option<Self> {
        if !branch.rules().carries_early_requests() {
            return None;
        }
        // If the main line's clock is behind the branch's, it also accepts ids from before the close.
        let from = branch.header.clock.minus(branch.policy.clock_skew_ms);
        let mut records: Vec<_> = (branch.requests.dated_from(from))
            .filter(|record| record.line == branch.header.line)
            .collect();
        records.sort_by_key(|record| record.id);
        let listed = records.split_off(records.len().saturating_sub(LISTED_MAX));
        let mut early = Self::default();
        // The records are in the order of their dates, so each caller's latest one remains.
        for record in records {
            let dated = record.id.minted_at().unwrap_or(from);
            early.unlisted.insert(record.caller.clone(), dated);
        }
        early
            .listed
            .extend(listed.into_iter().map(|record| EarlyRequest {
                caller: record.caller.clone(),
                method: record.method.clone(),
                key: Key {
                    id: record.id,
                    body: record.body,
                },
            }));
        (!early.listed.is_empty()).then_some(early)
    }

    /// Makes the main line refuse these ids. Call it once `line_since` has its new value.
    pub(crate) fn carry(&self, state: &mut State, context: &Context<'_>, branch: &LineId) {
        if !state.rules().carries_early_requests() {
            return;
        }
        let since = state.header.line_since;
        for request in self.listed.iter().take(LISTED_MAX) {
            let Some(dated) = request.key.id.minted_at().filter(|dated| *dated >= since) else {
                continue;
            };
            let record = ExecutedRequest {
                caller: request.caller.clone(),
                id: request.key.id,
                method: request.method.clone(),
                body: request.key.body,
                line: branch.clone(),
                outcome: Outcome {
                    at: context.at,
                    clock: context.now,
                    result: outcome::Result::Rejected(Rejection::LineChanged),
                },
                token: None,
                held_secret: false,
                ends_at: dated.max(context.now).plus(state.policy.request_life_ms),
            };
            let limits = planted::request_limits();
            state.requests.insert(&state.header, record, limits);
        }
        // The cap stops a branch with a wrong clock from locking a caller out.
        let latest = context.now.plus(AHEAD_MS_MAX + state.policy.clock_skew_ms);
        for (caller, dated) in self.unlisted.iter().filter(|(_, dated)| **dated >= since) {
            let through = latest.min(*dated);
            state
                .requests
                .raise_floor(&state.header, caller.clone(), through);
        }
    }
}

/// Whether another line may have executed this caller's request.
#[must_use]
pub fn may_have_run_elsewhere(state: &State, actor: &Actor, id: RequestId) -> bool {
    let caller = state.requests.shared_name(&format_name(actor));
    id.minted_at() < Some(state.header.line_since)
        || (state.requests.records_from(&caller, id))
            .take_while(|record| record.id == id)
            .any(|record| record.line != state.header.line)
}
