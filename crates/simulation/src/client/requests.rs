//! Resends requests under their original ids after the serving line has changed, as a front end
//! does if it got no response. The new line must never execute them (replication.md, "Request
//! ids").

use consensus::simulated::dice;
use consensus::{Line, Proposal};
use domain::apply::outcome;
use domain::apply::request::Key;
use domain::schedule::session::Phase;
use domain::{Actor, Digest, LineId, OperatorId, RequestId, State, UnixMs};

use crate::client::{Mark, name_of};
use crate::world::Shared;

/// A request is resent only if its id is at least this much older than the switch to the new
/// serving line. The margin allows for clock skew.
const MARGIN_MS: u64 = 3_000;

/// A request to suspend a participant, sent with a request id. Only suspensions are resent to
/// another line, because a branch would reject a participant's creation anyway.
#[derive(Debug, Clone)]
pub(crate) struct SentRequest {
    /// The line that first received the request.
    line: LineId,
    mark: Mark,
    key: Key,
}

/// Returns a new request id with the timestamp `at`.
pub(crate) fn id(at: UnixMs) -> RequestId {
    let [_, _, a, b, c, d, e, f] = at.0.to_be_bytes();
    let [g, h, i, j, k, l, m, n] = dice::draw().to_be_bytes();
    // A UUIDv7 (RFC 9562, 5.7).
    let (version, variant) = (0x70 | (g >> 4), 0x80 | (i >> 2));
    RequestId([a, b, c, d, e, f, version, h, variant, j, k, l, m, n, 0, 0])
}

/// Returns the deduplication key (request id and body digest) for a test write sent at `at`.
pub(crate) fn key(mark: Mark, at: UnixMs) -> Key {
    Key {
        id: id(at),
        body: Digest::of("mark", &[format!("{mark:?}").as_bytes()]),
    }
}

impl SentRequest {
    /// Returns `None` if the write creates a participant, which only the main line accepts.
    pub(crate) fn new(line: LineId, mark: Mark, key: Key) -> Option<Self> {
        match mark {
            Mark::Entered(_) => None,
            Mark::Suspended(_) => Some(Self { line, mark, key }),
        }
    }

    /// Whether this request was sent to another line before the line that has `state` began
    /// serving.
    fn predates_line(&self, state: &State) -> bool {
        let own = &state.header().line;
        let changed_at = match (own, &self.line) {
            (own, first) if own == first => None,
            (LineId::Branch { session, .. }, _) => state.plan(session).map(|plan| plan.opened_at),
            // Only a rollover gives a reliable time, because a branch may keep serving briefly
            // after it is abandoned.
            (LineId::Main, LineId::Branch { session, .. }) => {
                let plan = state.plan(session);
                let rolled_over = plan.filter(|plan| plan.phase == Phase::RolledOver);
                let final_record = rolled_over.and_then(|plan| plan.final_record.as_ref());
                final_record.map(|record| record.at)
            }
            (LineId::Main, LineId::Main) => None,
        };
        let minted = self.key.id.minted_at();
        changed_at.is_some_and(|then| minted.is_some_and(|minted| minted.plus(MARGIN_MS) <= then))
    }
}

/// Finds the latest request that went to another line before `line` began serving, and resends it
/// to `line`, which must not execute it.
pub(crate) async fn resend(id: u64, line: &Line, shared: &Shared) -> Option<()> {
    let state = line.state();
    let sent = {
        let record = shared.record();
        let mut latest = record.sent.iter().rev();
        latest.find(|sent| sent.predates_line(&state)).cloned()
    }?;
    let (mark, first) = (sent.mark, &sent.line);
    let proposal = Proposal {
        actor: Actor::Operator(OperatorId::parse("op1").ok()?),
        request: Some(sent.key),
        command: mark.command()?,
        address: None,
    };
    let name = name_of(&line.reference());
    let response = line.propose(proposal).await.ok()?;
    shared.note(&format!(
        "node {id}: {mark:?}, first sent to {first}, is sent again to {name}: {:?}",
        response.result
    ));
    shared.count("requests-sent-again-on-another-line");
    if let outcome::Result::Done(_) = response.result {
        let violation = format!("{mark:?} was first sent to {first}, but was executed on {name}");
        shared.report_violation(violation);
    }
    Some(())
}
