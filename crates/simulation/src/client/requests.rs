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

/// A request must precede the change of line by this much, to allow for clock skew.
const MARGIN_MS: u64 = 3_000;

/// A suspension that was sent with a request id. Unlike a creation, it is valid on every line.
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

/// Returns the deduplication key for a mark requested at `at`.
pub(crate) fn key(mark: Mark, at: UnixMs) -> Key {
    Key {
        id: id(at),
        body: Digest::of("mark", &[format!("{mark:?}").as_bytes()]),
    }
}

impl SentRequest {
    /// Returns `None` for a creation, which only the main line accepts.
    pub(crate) fn new(line: LineId, mark: Mark, key: Key) -> Option<Self> {
        match mark {
            Mark::Entered(_) => None,
            Mark::Suspended(_) => Some(Self { line, mark, key }),
        }
    }

    /// Whether `state` shows that the request went to another line before this one took over.
    fn predates_line(&self, state: &State) -> bool {
        let own = &state.header().line;
        let changed_at = match (own, &self.line) {
            (own, first) if own == first => None,
            (LineId::Branch { session, .. }, _) => state.plan(session).map(|plan| plan.opened_at),
            // Count only a rollover: an abandoned branch may have served briefly afterwards.
            (LineId::Main, LineId::Branch { session, .. }) => {
                let plan = state.plan(session);
                let rolled_over = plan.filter(|plan| plan.phase == Phase::RolledOver);
                let sealed = rolled_over.and_then(|plan| plan.sealed.as_ref());
                sealed.map(|sealed| sealed.at)
            }
            (LineId::Main, LineId::Main) => None,
        };
        let minted = self.key.id.minted_at();
        changed_at.is_some_and(|then| minted.is_some_and(|minted| minted.plus(MARGIN_MS) <= then))
    }
}

/// Resends the latest request that was sent to another line before this one took over.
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
