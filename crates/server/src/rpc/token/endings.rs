//! Streams token revocations to back ends and operators.
//!
//! A client accepts a token until it is notified, so a silent stream is unsafe. The stream sends a
//! heartbeat every second, and fails once the leader's last confirmation is over a second old
//! (S32). Any node can resume it from its position.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::time::Duration;

use consensus::Line;
use consensus::replication::line;
use domain::auth::token::{Ending, TokenId};
use domain::primitives::id::ParticipantId;
use domain::{LineRef, State};
use futures::{Stream, StreamExt, stream};
use tokio::time::Instant;

use crate::convert;
use crate::convert::status::{Field, Refusal};
use crate::edge::Edge;
use crate::edge::read_log;
use crate::edge::request::RpcCall;

/// The poll interval while no entry is applied. A branch may start or end in that time.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Maximum age of the state behind a watch or a local introspection (accounts.md, "Login", 5).
pub(super) const AGE_MAX: Duration = Duration::from_secs(1);
/// The interval between the starts of two leader confirmations, unless one takes longer. All
/// watches on a node share the confirmation rounds.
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
    /// All tokens. New tokens belong to this line.
    All(LineRef),
}

/// A stream position, and the revocation just before it. `None` is a heartbeat.
pub(in crate::rpc) type WatchEvent = (String, Option<EndedTokens>);

/// A watch's position: the line, the generation of its short-lived state (such as tokens), and the
/// number of revocations so far.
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
            line: format!(
                "{}@{}",
                convert::line_name(&reference.line),
                reference.epoch
            ),
            generation: state.header().generation,
            ended: state.tokens().ended(),
        }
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
    /// The local state includes every entry committed before this time. Until the first
    /// confirmation, it is the time at which the check began.
    since: Instant,
    /// The pending confirmation. It resolves to the time at which it was requested.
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
            line.read_index().await.map(|_| requested_at)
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
            let line = self.edge.router().serving_line();
            let mut applied = line.applied();
            applied.mark_unchanged();
            let state = line.state();
            let now = Position::new(&line, &state);
            if now.line != self.fresh.line {
                self.fresh = FreshnessCheck::new(&line, &now);
            }
            // Before the first confirmation, this node may lag the node that issued the position.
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
    let same = from.line == to.line && from.generation == to.generation;
    let ended = state
        .tokens()
        .endings_from(from.ended)
        .filter(|_| same && from.ended <= to.ended);
    let Some((ended, _)) = ended else {
        return vec![(to.text(), EndedTokens::All(line.reference()))];
    };
    // Number each revocation, to give it its own position.
    let ended: BTreeMap<u64, Ending> = (from.ended.saturating_add(1)..).zip(ended).collect();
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
