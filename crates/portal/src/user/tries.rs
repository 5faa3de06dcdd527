//! Follows the cluster's limits on a flow's step, so that no page invites a try that cannot succeed.
//!
//! The cluster rejects a right code like a wrong one once the step has expired or has had its tries.
//! The portal counts along, and then leads back to the flow's first page. The count is the same for
//! every user id (S23).

use proto::auth::v1::CardChallenge;

use super::REJECTED;
use super::flow::{Flow, FlowStage};
use crate::i18n::UserTexts;
use crate::web::{Failure, Reply, Visit};

/// The cluster ends a step after this many rejections.
const TRIES_MAX: u8 = 5;

/// Why the cluster accepts no further try.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Ending {
    Expired,
    TriesUsed,
}

/// Returns when the step that came with this challenge expires, in milliseconds since 1970.
pub(super) fn expiry(challenge: Option<&CardChallenge>) -> Option<u64> {
    challenge.map(|challenge| challenge.expire_unix_ms)
}

/// Counts a rejection, and stores the flow at `step`. Returns why the step is over, if it is.
pub(super) fn count(
    v: &Visit,
    flow: &Flow,
    step: FlowStage,
    failure: &Failure,
) -> Result<Option<Ending>, Failure> {
    if step.expires_ms().is_some_and(|at| is_late(v, failure, at)) {
        return Ok(Some(Ending::Expired));
    }
    let rejections = flow.rejections.saturating_add(1);
    if rejections >= TRIES_MAX {
        return Ok(Some(Ending::TriesUsed));
    }
    flow.save_step(v, step, rejections)?;
    Ok(None)
}

/// Ends the flow if this failure was the step's last try. Otherwise passes the failure on.
pub(super) fn end_if_last(v: &Visit, flow: &Flow, step: FlowStage, failure: Failure) -> Reply {
    if !failure.is(REJECTED) {
        return Err(failure);
    }
    let t = UserTexts::get(v.language());
    let text = match count(v, flow, step, &failure)? {
        None => return Err(failure),
        Some(Ending::Expired) => t.activation_expired,
        Some(Ending::TriesUsed) => t.tries_used,
    };
    Ok(flow.abort(v, &failure, Some(text)))
}

fn is_late(v: &Visit, failure: &Failure, expires_ms: u64) -> bool {
    let by_cluster = matches!(failure, Failure::Cluster(error)
        if error.metadata("reference").is_some_and(|shown| is_after(shown, expires_ms)));
    by_cluster || v.config().cluster.request_ids().now_ms() >= expires_ms
}

/// Whether a refusal came after this time by the cluster's clock, which may be ahead of the
/// portal's. The first seven digits of its reference are the last seven of its second.
fn is_after(reference: &str, unix_ms: u64) -> bool {
    const SECONDS: u64 = 10_000_000;
    let digits = reference.replace('-', "");
    let second = digits.get(..7).and_then(|text| text.parse::<u64>().ok());
    second
        .filter(|_| unix_ms != u64::MAX)
        .is_some_and(|second| {
            let later = (second + SECONDS - unix_ms / 1_000 % SECONDS) % SECONDS;
            (1..SECONDS / 2).contains(&later)
        })
}

#[cfg(test)]
mod tests {
    use super::is_after;

    #[test]
    fn reference_shows_whether_the_login_had_expired() {
        assert!(is_after("8986-6589-2308", 1_798_986_058_000));
        assert!(!is_after("8986-6589-2308", 1_798_986_700_000));
        // The seconds wrap around.
        assert!(is_after("0000-0051-2308", 1_799_999_999_000));
        assert!(!is_after("9999-9991-2308", 1_800_000_100_000));
    }
}
