//! Request deduplication under overload.
//!
//! A line remembers request ids so that it executes each request once. Most runs lower the limits
//! on remembered ids, so that those of busy callers are evicted early. Clients then resend executed
//! requests to the same line. No request may run twice, and a caller that sends few requests must
//! be able to retry for the full period, whatever the others send.

use consensus::simulated::dice;
use consensus::{Line, Proposal};
use domain::access::policy::Policy;
use domain::apply::request::{Key, RecordLimits};
use domain::apply::{outcome, planted};
use domain::{Actor, OperatorId, Outcome, Rejection};

use crate::chaos::one_of;
use crate::client::{Mark, name_of};
use crate::world::Shared;

/// Low limits on the request ids that a line remembers. At the total limit, the line evicts an id
/// of the caller that has the most. Four callers send ids, so one with under a quarter of the total
/// never loses any.
const LOW_LIMITS: RecordLimits = RecordLimits {
    per_caller: 24,
    total: 40,
};
/// One run in this many keeps the production limits on remembered request ids.
const REAL_LIMITS_ONCE_IN: u64 = 3;
const BUSY: &str = "op1";
const QUIET: &str = "quiet";
const QUIET_REQUESTS_MAX: u32 = 8;
const QUIET_ONCE_IN: u64 = 6;

/// A request that was acknowledged.
#[derive(Debug, Clone)]
struct ExecutedRequest {
    line: String,
    caller: &'static str,
    mark: Mark,
    key: Key,
}

/// The requests that clients may repeat.
#[derive(Default)]
pub(crate) struct RequestLog {
    executed: Vec<ExecutedRequest>,
    quiet_requests: u32,
}

/// Lowers the limits on remembered request ids, for most seeds.
pub(crate) fn set_limits(seed: u64) {
    if !seed.is_multiple_of(REAL_LIMITS_ONCE_IN) {
        planted::lower_request_limits(LOW_LIMITS);
    }
}

/// Picks the operator who sends a request.
pub(super) fn pick_caller(shared: &Shared, has_id: bool) -> &'static str {
    let requests = &mut shared.record().requests;
    if has_id && requests.quiet_requests < QUIET_REQUESTS_MAX && dice::once_in(QUIET_ONCE_IN) {
        requests.quiet_requests += 1;
        return QUIET;
    }
    BUSY
}

/// Checks the outcome of a request's first attempt, and remembers the request if it was executed.
pub(super) fn note(
    shared: &Shared,
    line: &Line,
    (caller, mark, key): (&'static str, Mark, Key),
    outcome: &Outcome,
) {
    let request = ExecutedRequest {
        line: name_of(&line.reference()),
        caller,
        mark,
        key,
    };
    check_window(shared, line, &request, outcome);
    if matches!(outcome.result, outcome::Result::Done(_)) {
        shared.record().requests.executed.push(request);
    }
}

/// Repeats a request that this line has executed.
pub(super) async fn repeat(line: &Line, shared: &Shared) -> Option<()> {
    let request = one_of(&shared.record().requests.executed)?;
    if request.line != name_of(&line.reference()) {
        return None;
    }
    let proposal = Proposal {
        actor: Actor::Operator(OperatorId::parse(request.caller).ok()?),
        request: Some(request.key),
        command: request.mark.command()?,
        address: None,
    };
    let outcome = line.propose(proposal).await.ok()?;
    check_window(shared, line, &request, &outcome);
    match &outcome.result {
        outcome::Result::Done(_) => shared.count("requests-repeated:first-result"),
        // These rejections happen before the command is examined.
        outcome::Result::Rejected(
            Rejection::RequestTooOld
            | Rejection::RequestFromTheFuture
            | Rejection::ClockJump
            | Rejection::LineChanged
            | Rejection::LineEnded,
        ) => {}
        // The write has already taken effect, so executing it again would fail. Any other rejection
        // therefore means that the line ran it twice.
        other @ (outcome::Result::Rejected(_) | outcome::Result::FailedAttempt(_)) => {
            shared.report_violation(format!("{request:?} ran twice: {other:?}"));
        }
    }
    Some(())
}

/// Checks a `RequestTooOld` rejection that comes while a retry should still be allowed. Only a busy
/// caller may get one, because only its request ids may be evicted early.
fn check_window(shared: &Shared, line: &Line, request: &ExecutedRequest, outcome: &Outcome) {
    let minted = request.key.id.minted_at().unwrap_or_default();
    let is_early = outcome.result == outcome::Result::Rejected(Rejection::RequestTooOld)
        && outcome.clock.since(minted) < Policy::default().request_life_ms
        && line.state().header().clock_repaired_from.is_none();
    if !is_early {
        return;
    }
    shared.count("requests-refused-as-too-old-under-overload");
    if request.caller == QUIET {
        shared.report_violation(format!(
            "{request:?} of a quiet caller was refused as too old"
        ));
    }
}
