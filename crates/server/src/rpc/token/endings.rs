//! Streams token revocations to back ends and operators.
//!
//! A client keeps accepting a token until it is told of the revocation, so a stream that silently
//! stalls is unsafe. The stream therefore sends a heartbeat every second. It fails if the leader
//! has not confirmed this node's state for over a second (S32). A client can resume from its last
//! position at any node.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::time::Duration;

use consensus::Line;
use consensus::replication::line;
use domain::auth::token::{Ending, TokenId};
use domain::primitives::id::ParticipantId;
use domain::{LineId, LineRef, State};
use futures::{Stream, StreamExt, stream};
use tokio::time::Instant;

use crate::convert;
use crate::convert::status::{Field, Refusal};
use crate::edge::Edge;
use crate::edge::read_log;
use crate::edge::request::RpcCall;
use crate::transport::gate;

/// How often to poll when no log entry wakes the watch. A branch can start or end without one.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Maximum age of the state that a revocation stream or a local token check may use. See
/// "Tokens" in docs/rules/accounts.md.
pub(super) const AGE_MAX: Duration = line::lease::CACHED_READ_MAX;
/// How often a watch asks the leader to confirm that this node's state is current. A slow
/// confirmation delays the next one. All watches on a node share these requests.
const CONFIRM_INTERVAL: Duration = Duration::from_millis(250);
/// The heartbeat interval while no token ends.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(1);

/// The tokens that a revocation event ends.
#[derive(Debug, Clone)]
pub(in crate::rpc) enum EndedTokens {
    /// One token.
    One(TokenId),
    /// All tokens issued so far to one participant's accounts.
    Participant(ParticipantId),
    /// All tokens. Tokens issued from now on belong to the given line.
    All(LineRef),
}

/// A stream position, and the revocation that led to it. An event without a revocation is a
/// heartbeat.
pub(in crate::rpc) type WatchEvent = (String, Option<EndedTokens>);

/// A position in the revocation stream: the line, its generation, and the number of revocations so
/// far. The generation increases whenever the line ends all tokens at once.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Position {
    line: String,
    generation: u64,
    ended: u64,
}

impl Position {
    fn new(line: &Line, state: &State) -> Self {
        let reference = line.reference();
        Self {
            line: Self::line_name(&reference.line, reference.epoch),
            generation: state.header().generation,
            ended: state.tokens().ended(),
        }
    }

    fn line_name(line: &LineId, epoch: u64) -> String {
        format!("{}@{epoch}", convert::line_name(line))
    }

    /// Returns how many revocations to skip when a watch at this position catches up to `to`, the
    /// position of `state`. `None` if `state` cannot list all the tokens that ended in between.
    fn continues_after(&self, to: &Self, state: &State) -> Option<u64> {
        if self.generation != to.generation {
            return None;
        }
        if self.line == to.line {
            return (self.ended <= to.ended).then_some(self.ended);
        }
        let kept = state.header().kept_tokens?;
        let was_kept = state.header().line == LineId::Main
            && self.line == Self::line_name(&LineId::Main, kept.epoch)
            && self.generation == kept.generation;
        // The old primary may have streamed revocations that the promotion lost. The new main line
        // reuses their numbers, so continue no later than the count at the promotion.
        was_kept.then_some(self.ended.min(kept.ended))
    }

    fn text(&self) -> String {
        format!("{}:{}:{}", self.line, self.generation, self.ended)
    }

    fn parse(text: &str) -> Option<Self> {
        let mut parts = text.rsplitn(3, ':');
        let ended = parts.next()?.parse().ok()?;
        let generation = parts.next()?.parse().ok()?;
        Some(Self {
            line: parts.next()?.to_owned(),
            generation,
            ended,
        })
    }
}

/// Tracks how recently the leader confirmed that the local state is current.
struct FreshnessCheck {
    /// The line being checked.
    line: String,
    /// Whether any confirmation has succeeded yet.
    confirmed: bool,
    /// The local state includes every entry committed before this time. Until the leader's first
    /// confirmation, this holds the time at which the check began.
    since: Instant,
    /// The pending request for the leader's confirmation. It resolves to the time at which it was
    /// sent.
    confirmation: Pin<Box<dyn Future<Output = Result<Instant, line::Error>> + Send>>,
}

impl FreshnessCheck {
    fn new(line: &Line, position: &Position) -> Self {
        Self {
            line: position.line.clone(),
            confirmed: false,
            since: Instant::now(),
            confirmation: Self::confirm_after(line.clone(), Duration::ZERO),
        }
    }

    fn confirm_after(
        line: Line,
        after: Duration,
    ) -> Pin<Box<dyn Future<Output = Result<Instant, line::Error>> + Send>> {
        Box::pin(async move {
            tokio::time::sleep(after).await;
            let requested_at = Instant::now();
            line.read_state().await.map(|_| requested_at)
        })
    }
}

struct RevocationWatch {
    edge: Edge,
    call: RpcCall<()>,
    position: Position,
    record: read_log::WatchRecord,
    fresh: FreshnessCheck,
    last_heartbeat: Option<Instant>,
}

/// Streams revocations from `position`, until the node stops or its state is no longer current.
///
/// # Errors
/// `MALFORMED_POSITION`; the same routing errors as an introspection; `Internal` if the watch
/// cannot be recorded in the read log.
pub(in crate::rpc) fn endings(
    edge: &Edge,
    call: RpcCall<()>,
    position: &str,
) -> Result<impl Stream<Item = Result<WatchEvent, Refusal>> + Send + use<>, Refusal> {
    let read = match position {
        "" => None,
        text => Some(Position::parse(text).ok_or_else(|| {
            Refusal::malformed(
                Field::Other("position"),
                "empty, or a position returned by an earlier watch",
            )
        })?),
    };
    let line = edge.router().line(&call)?;
    let state = line.state();
    let here = Position::new(&line, &state);
    let fresh = FreshnessCheck::new(&line, &here);
    let position = read.unwrap_or(here);
    let watch = RevocationWatch {
        record: edge.reads().record_watch(&call, &state, position.text())?,
        fresh,
        edge: edge.clone(),
        call,
        position,
        last_heartbeat: None,
    };
    let watched = stream::unfold(Some(watch), |watch| async move {
        let mut watch = watch?;
        let (watched, watch) = match watch.next().await {
            Ok(watched) => (watched.into_iter().map(Ok).collect(), Some(watch)),
            Err(refusal) => (vec![Err(refusal)], None),
        };
        Some((stream::iter(watched), watch))
    });
    Ok(watched.flatten().take_until(edge.stopped()))
}

impl RevocationWatch {
    /// Waits for the next revocations, or until a heartbeat is due.
    async fn next(&mut self) -> Result<Vec<WatchEvent>, Refusal> {
        loop {
            gate::check_still_registered(
                self.edge.node(),
                &self.call.caller,
                self.call.caller_key,
            )?;
            let line = self.edge.router().serving_line();
            let mut applied = line.applied();
            applied.mark_unchanged();
            let state = line.state();
            let now = Position::new(&line, &state);
            if now.line != self.fresh.line {
                self.fresh = FreshnessCheck::new(&line, &now);
            }
            // Send nothing until the leader has confirmed this node's state. It may be behind the
            // node that gave the client its position.
            if now != self.position && self.fresh.confirmed {
                return Ok(self.advance(&line, &state, now));
            }
            // Fail if this node does not serve token checks now, because it would miss revocations.
            self.edge.router().line(&self.call)?;
            if self.fresh.since.elapsed() > AGE_MAX {
                return Err(self.edge.router().line_error(&line, line::Error::NoLeader));
            }
            let is_due = self
                .last_heartbeat
                .is_none_or(|last_heartbeat| last_heartbeat.elapsed() >= HEARTBEAT_INTERVAL);
            if self.fresh.confirmed && is_due {
                self.last_heartbeat = Some(Instant::now());
                return Ok(vec![(now.text(), None)]);
            }
            tokio::select! {
                result = &mut self.fresh.confirmation => {
                    let mut pause = CONFIRM_INTERVAL;
                    if let Ok(requested_at) = result {
                        self.fresh.since = requested_at;
                        self.fresh.confirmed = true;
                        pause = pause.saturating_sub(requested_at.elapsed());
                    }
                    self.fresh.confirmation = FreshnessCheck::confirm_after(line, pause);
                }
                // Wake when an entry is applied, or to check whether the serving line has changed.
                _either = tokio::time::timeout(POLL_INTERVAL, applied.changed()) => {}
            }
        }
    }

    /// Moves the watch to position `to`, and returns the revocations up to it.
    fn advance(&mut self, line: &Line, state: &State, to: Position) -> Vec<WatchEvent> {
        let batch = events(line, state, &self.position, &to);
        self.position = to;
        self.record.count(batch.len());
        batch
            .into_iter()
            .map(|(position, ended)| (position, Some(ended)))
            .collect()
    }
}

fn events(
    line: &Line,
    state: &State,
    from: &Position,
    to: &Position,
) -> Vec<(String, EndedTokens)> {
    let ended = from.continues_after(to, state).and_then(|after| {
        let (ended, _) = state.tokens().endings_from(after)?;
        Some((after, ended))
    });
    let Some((after, ended)) = ended else {
        return vec![(to.text(), EndedTokens::All(line.reference()))];
    };
    // Number each revocation, to give it its own position.
    let ended: BTreeMap<u64, Ending> = (after.saturating_add(1)..).zip(ended).collect();
    ended
        .into_iter()
        .map(|(count, ending)| {
            let ended = match ending {
                Ending::Token(id) => EndedTokens::One(id),
                Ending::Participant(id) => EndedTokens::Participant(id),
            };
            let position = Position {
                ended: count,
                ..to.clone()
            };
            (position.text(), ended)
        })
        .collect()
}
