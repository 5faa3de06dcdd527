//! Requests that are sent again: some marks are asked for under a request id, and once their line
//! has given way to another one, somebody asks for them there under the same id, as a front end does
//! that never heard an answer. Nothing may come of it (replication.md, "Request ids").

use consensus::simulated::dice;
use consensus::{Line, Proposal};
use domain::apply::outcome;
use domain::apply::request::Key;
use domain::schedule::session::Phase;
use domain::{Actor, Digest, LineId, OperatorId, RequestId, State, UnixMs};

use crate::client::{Mark, name_of};
use crate::world::Shared;

/// How much earlier than a line gives way a request was made, to be known as one of that line by
/// clocks that are a little apart.
const MARGIN_MS: u64 = 3_000;

/// A suspension that was asked for under a request id. Every line takes one, unlike a new firm.
#[derive(Debug, Clone)]
pub(crate) struct Sent {
    /// The line that it was first sent to.
    line: LineId,
    mark: Mark,
    key: Key,
}

/// A new request's id, made at this time.
pub(crate) fn id(at: UnixMs) -> RequestId {
    let [_, _, a, b, c, d, e, f] = at.0.to_be_bytes();
    let [g, h, i, j, k, l, m, n] = dice::draw().to_be_bytes();
    // A UUIDv7 (RFC 9562, 5.7).
    let (version, variant) = (0x70 | (g >> 4), 0x80 | (i >> 2));
    RequestId([a, b, c, d, e, f, version, h, variant, j, k, l, m, n, 0, 0])
}

/// What names the request for a mark, made at this time.
pub(crate) fn key(mark: Mark, at: UnixMs) -> Key {
    Key {
        id: id(at),
        body: Digest::of("mark", &[format!("{mark:?}").as_bytes()]),
    }
}

impl Sent {
    /// None for a mark that only one kind of line takes.
    pub(crate) fn new(line: LineId, mark: Mark, key: Key) -> Option<Self> {
        match mark {
            Mark::Entered(_) => None,
            Mark::Suspended(_) => Some(Self { line, mark, key }),
        }
    }

    /// Whether the line that it was sent to had given way to this one, by this one's own plans.
    fn is_of_before(&self, state: &State) -> bool {
        let own = &state.header().line;
        let gave_way = match (own, &self.line) {
            (own, first) if own == first => None,
            (LineId::Branch { session, .. }, _) => state.plan(session).map(|plan| plan.opened_at),
            // One that was given up may have served for a moment after that.
            (LineId::Main, LineId::Branch { session, .. }) => {
                let plan = state.plan(session);
                let rolled_over = plan.filter(|plan| plan.phase == Phase::RolledOver);
                let sealed = rolled_over.and_then(|plan| plan.sealed.as_ref());
                sealed.map(|sealed| sealed.at)
            }
            (LineId::Main, LineId::Main) => None,
        };
        let made = self.key.id.minted_at();
        gave_way.is_some_and(|then| made.is_some_and(|made| made.plus(MARGIN_MS) <= then))
    }
}

/// Sends the last request again that another line was sent before it gave way to this one.
pub(crate) async fn again(id: u64, line: &Line, shared: &Shared) -> Option<()> {
    let state = line.state();
    let sent = {
        let record = shared.record();
        let mut latest = record.sent.iter().rev();
        latest.find(|sent| sent.is_of_before(&state)).cloned()
    }?;
    let (mark, first) = (sent.mark, &sent.line);
    let proposal = Proposal {
        actor: Actor::Operator(OperatorId::parse("op1").ok()?),
        request: Some(sent.key),
        command: mark.command()?,
    };
    let name = name_of(&line.reference());
    let answer = line.propose(proposal).await.ok()?;
    shared.note(&format!(
        "node {id}: {mark:?}, first sent to {first}, is asked for again on {name}: {:?}",
        answer.result
    ));
    shared.count("requests-sent-again-on-another-line");
    if let outcome::Result::Done(_) = answer.result {
        let wrong = format!("{mark:?} was first sent to {first}, and is done on {name}");
        shared.wrong(wrong);
    }
    Some(())
}
