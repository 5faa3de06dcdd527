//! Request deduplication under overload.
//!
//! Most seeds lower the limits on request records, so that busy callers lose records early. Clients
//! repeat requests that were executed, on the same line. None may run twice, and a quiet caller
//! must keep its whole retry window, whatever the others send.

use consensus::simulated::dice;
use consensus::{Line, Proposal};
use domain::access::policy::Policy;
use domain::apply::request::{Key, RecordLimits};
use domain::apply::{outcome, planted};
use domain::{Actor, OperatorId, Outcome, Rejection};

use crate::chaos::one_of;
use crate::client::{Mark, name_of};
use crate::world::Shared;

/// The caller with the most records loses one first. Four callers send request ids, so a caller
/// with under a quarter of the total keeps all of its records.
const LOW_LIMITS: RecordLimits = RecordLimits {
    per_caller: 24,
    total: 40,
};
/// One seed in this many keeps the real limits.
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

/// Sets the limits for this seed.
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
        // The mark is already set, so a second execution of its command is rejected.
        other @ (outcome::Result::Rejected(_) | outcome::Result::FailedAttempt(_)) => {
            shared.report_violation(format!("{request:?} ran twice: {other:?}"));
        }
    }
    Some(())
}

/// Checks that only a busy caller is refused as too old within the retry window.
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
