//! Streams audit events from a position, and reports the start and end of each line.
//!
//! A watch reads the trails on disk, so a slow client loses no events and delays no other work.

use std::time::Duration;

use consensus::cluster::audit::TrailCatalog;
use domain::audit::retention::Retention;
use domain::primitives::id::SessionId;
use domain::{LineId, LineRef, State};
use futures::{StreamExt, stream};
use proto::audit::v1::watch_audit_events_response::What;
use proto::audit::v1::{self as wire, AuditGapKind};
use tokio::time::Instant;

use super::filter::Filter;
use super::{ResponseStream, Source, coverage, event, unavailable};
use crate::convert::status::{Field, Refusal};
use crate::edge::Edge;
use crate::edge::read_log::WatchRecord;
use crate::edge::request::RpcCall;
use crate::identity::Caller;
use crate::transport::gate::{self, ReadConsistency};

/// The number of rows in one read of a trail.
const ROWS_PER_READ: u32 = 256;
/// Maximum number of audit trails that a resume position may name: the main line's, a branch's and
/// one spare.
const TRAILS_MAX: usize = 3;
/// How often to poll when no log entry wakes the watch. A branch can start or end without one.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How long a watch waits for missing rows to be copied to this node. It then reports the gap and
/// skips it.
const GAP_WAIT: Duration = Duration::from_secs(5);

/// A watch's position in one trail.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Cursor {
    name: String,
    source: Source,
    next: u64,
    /// The time since which the row at `next` has been missing.
    blocked_since: Option<Instant>,
}

impl Cursor {
    fn new(name: String, source: Source, next: u64) -> Self {
        Self {
            name,
            source,
            next,
            blocked_since: None,
        }
    }
}

/// The state of a cursor after one read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Progress {
    /// There are no more rows for now.
    CaughtUp,
    /// More rows are ready to be read.
    More,
    /// The next rows are missing, or not confirmed yet.
    Blocked,
    /// The trail has ended.
    Ended,
    /// The node is fenced, and has no more rows.
    Fenced,
}

type Messages = Vec<wire::WatchAuditEventsResponse>;

struct AuditWatch {
    edge: Edge,
    call: RpcCall<()>,
    filter: Filter,
    cursors: Vec<Cursor>,
    /// Whether the watch also follows branches that start later.
    all: bool,
    ended: bool,
    watch: WatchRecord,
}

/// Returns the trail's epoch. A resume position includes it, because the new main line after a
/// promotion can reuse sequence numbers.
fn epoch_of(source: &Source) -> u64 {
    match source {
        Source::Line(line) => line.epoch,
        Source::Folder(_) | Source::Reads => 0,
    }
}

fn position(cursors: &[Cursor]) -> String {
    let each: Vec<_> = cursors
        .iter()
        .map(|at| format!("{}@{}:{}", at.name, epoch_of(&at.source), at.next))
        .collect();
    each.join(",")
}

fn read_position(edge: &Edge, text: &str) -> Result<Vec<Cursor>, Refusal> {
    let malformed = || {
        Refusal::malformed(
            Field::Other("position"),
            "empty, or a position returned by an earlier watch for lines that this node still has",
        )
    };
    let parts: Vec<_> = text.split(',').collect();
    if parts.len() > TRAILS_MAX {
        return Err(malformed());
    }
    parts
        .into_iter()
        .map(|part| {
            let (name, offset) = part.split_once('@').ok_or_else(malformed)?;
            let (epoch, next) = offset.split_once(':').ok_or_else(malformed)?;
            let source = Source::resolve_name(edge, name).map_err(|_| malformed())?;
            let epoch: u64 = epoch.parse().map_err(|_| malformed())?;
            let next = next.parse().map_err(|_| malformed())?;
            let source = match source {
                // `follow_promotion` moves a cursor of an earlier epoch to the current one.
                Source::Line(main) if main.line == LineId::Main && epoch <= main.epoch => {
                    Source::Line(LineRef { epoch, ..main })
                }
                source if epoch == epoch_of(&source) => source,
                Source::Line(_) | Source::Folder(_) | Source::Reads => return Err(malformed()),
            };
            Ok(Cursor::new(name.to_owned(), source, next))
        })
        .collect()
}

/// The session and trail of the branch that runs on this node, if any.
fn running_branch(edge: &Edge) -> Option<(SessionId, Source)> {
    let reference = edge.node().branch()?.reference();
    match reference.line.clone() {
        LineId::Branch { session, .. } => Some((session, Source::Line(reference))),
        LineId::Main => None,
    }
}

/// The number of applied records in the trail. `None` unless this node is still appending to it.
fn length(edge: &Edge, source: &Source) -> Option<u64> {
    match source {
        Source::Folder(_) => None,
        Source::Reads => Some(edge.reads().head().sequence),
        Source::Line(line) => {
            let line = edge.node().line(line).ok()?;
            Some(line.state().header().audit.sequence)
        }
    }
}

fn cursor(edge: &Edge, name: &str, from_start: bool) -> Result<Cursor, Refusal> {
    let source = Source::resolve_name(edge, name)?;
    let next = if from_start {
        0
    } else {
        length(edge, &source).unwrap_or_default()
    };
    Ok(Cursor::new(name.to_owned(), source, next))
}

pub(super) async fn watch(
    edge: &Edge,
    call: RpcCall<wire::WatchAuditEventsRequest>,
) -> Result<ResponseStream<wire::WatchAuditEventsResponse>, Refusal> {
    let body = &call.body;
    let state = edge.router().serving_line().state();
    let all = body.line.is_empty();
    let cursors = if !body.position.is_empty() {
        read_position(edge, &body.position)?
    } else if all {
        let mut cursors = vec![cursor(edge, "main", body.from_start)?];
        if let Some((session, source)) = running_branch(edge) {
            let next = length(edge, &source).filter(|_| !body.from_start);
            cursors.push(Cursor::new(session.to_string(), source, next.unwrap_or(0)));
        }
        cursors
    } else {
        vec![cursor(edge, &body.line, body.from_start)?]
    };
    let mut filter = Filter::default();
    for cursor in &cursors {
        filter = Filter::read(edge, &call, &state, &cursor.source, body.filter.as_ref())?;
    }
    let names: Vec<_> = cursors.iter().map(|at| at.name.as_str()).collect();
    let about = format!("line={} {filter}", names.join(","));
    let watch = edge.reads().record_watch(&call, &state, about)?;
    let watching = AuditWatch {
        edge: edge.clone(),
        call: call.map(()),
        filter,
        cursors,
        all,
        ended: false,
        watch,
    };
    let messages = stream::unfold(watching, |mut watching| async move {
        if watching.ended {
            return None;
        }
        let messages = match watching.next().await {
            Ok(messages) => messages.into_iter().map(Ok).collect(),
            Err(refusal) => {
                watching.ended = true;
                vec![Err(watching.edge.status(refusal))]
            }
        };
        Some((stream::iter(messages), watching))
    });
    Ok(messages.flatten().take_until(edge.stopped()).boxed())
}

impl AuditWatch {
    /// Waits for the next messages to send.
    async fn next(&mut self) -> Result<Vec<wire::WatchAuditEventsResponse>, Refusal> {
        loop {
            let line = self.edge.router().serving_line();
            let mut applied = line.applied();
            applied.mark_unchanged();
            self.check_still_authorised(&line.state())?;
            let (messages, more) = self.poll().await?;
            if !messages.is_empty() || self.ended {
                self.watch.count(messages.len());
                return Ok(messages);
            }
            if !more {
                let _either = tokio::time::timeout(POLL_INTERVAL, applied.changed()).await;
            }
        }
    }

    /// Checks that the caller is still authorised: it is registered, and any token is live.
    fn check_still_authorised(&self, state: &State) -> Result<(), Refusal> {
        gate::check_still_registered(self.edge.node(), &self.call.caller, self.call.caller_key)?;
        if matches!(self.call.caller, Caller::FrontEnd(..)) {
            self.call.live_token(state, self.edge.now(state))?;
        }
        Ok(())
    }

    fn message(&self, name: &str, what: What) -> wire::WatchAuditEventsResponse {
        wire::WatchAuditEventsResponse {
            position: position(&self.cursors),
            line: name.to_owned(),
            unconfirmed: false,
            what: Some(what),
        }
    }

    fn update(&mut self, index: usize, cursor: &Cursor) {
        if let Some(stored) = self.cursors.get_mut(index) {
            stored.clone_from(cursor);
        }
    }

    /// Reads every trail once. Returns the messages, and whether more rows are ready.
    async fn poll(&mut self) -> Result<(Messages, bool), Refusal> {
        let mut messages = Vec::new();
        let mut progress = Vec::new();
        for (index, mut cursor) in self.cursors.clone().into_iter().enumerate() {
            self.follow_promotion(index, &mut cursor, &mut messages)
                .await?;
            let result = self.advance(index, &mut cursor, &mut messages).await?;
            self.update(index, &cursor);
            progress.push((cursor.name, result));
        }
        let any = |wanted| progress.iter().any(|(_, result)| *result == wanted);
        let more = any(Progress::More);
        let caught_up = !more && !any(Progress::Blocked);
        if caught_up && any(Progress::Fenced) {
            let gap = coverage::fencing_gap(&self.edge);
            messages.extend(gap.map(|gap| self.message("main", What::Gap(gap))));
            self.ended = true;
            return Ok((messages, false));
        }
        // Announce a branch only after the main line's events so far have been sent, so that the
        // client sees the boundary first.
        if let Some((session, source)) =
            running_branch(&self.edge).filter(|_| self.all && caught_up)
            && self.cursors.iter().all(|at| at.source != source)
        {
            let name = session.to_string();
            self.cursors.push(Cursor::new(name.clone(), source, 0));
            messages.push(self.message(&name, What::LineBegan(wire::LineBegan {})));
        }
        for (name, _) in progress
            .iter()
            .filter(|(_, result)| *result == Progress::Ended)
        {
            self.cursors.retain(|at| at.name != *name);
            messages.push(self.message(name, What::LineEnded(wire::LineEnded {})));
            self.ended = self.cursors.is_empty();
        }
        Ok((messages, more))
    }

    /// Moves a cursor from an earlier epoch to the current one. If it had already passed rows that
    /// the promotion dropped, moves it back and reports those rows as dropped.
    async fn follow_promotion(
        &mut self,
        index: usize,
        cursor: &mut Cursor,
        messages: &mut Messages,
    ) -> Result<(), Refusal> {
        let epoch = epoch_of(&cursor.source);
        if !cursor.source.is_main() || epoch >= self.edge.node().main().reference().epoch {
            return Ok(());
        }
        let history = TrailCatalog::new(self.edge.node().audit())
            .main_history()
            .await;
        let history = history.map_err(unavailable)?;
        let state = self.edge.node().main().state();
        let mut archived = Retention::from_state(&state).archived.range(epoch..);
        let end = match (archived.next(), archived.next()) {
            // A later epoch has archived rows, so all of this one's are archived.
            (Some((first, end)), Some(_)) if *first == epoch => end.sequence,
            _ => history.end_of_epoch(epoch),
        };
        let dropped = end..cursor.next;
        cursor.source = Source::Line(history.current);
        cursor.next = cursor.next.min(dropped.start);
        self.update(index, cursor);
        if !dropped.is_empty() {
            let cause = format!("in epoch {epoch} were dropped by a promotion");
            let gap = coverage::gap(&cursor.name, AuditGapKind::Dropped, dropped, &cause);
            messages.push(self.message(&cursor.name, What::Gap(gap)));
        }
        Ok(())
    }

    /// Reads the next rows of one trail.
    async fn advance(
        &mut self,
        index: usize,
        cursor: &mut Cursor,
        messages: &mut Messages,
    ) -> Result<Progress, Refusal> {
        let is_main = cursor.source.is_main();
        let applied_count = length(&self.edge, &cursor.source);
        match applied_count {
            Some(length) if length > cursor.next => {}
            Some(_) if is_main && self.edge.node().failover().is_fenced() => {
                return Ok(Progress::Fenced);
            }
            Some(_) => return Ok(Progress::CaughtUp),
            // A new epoch has just started.
            None if is_main => return Ok(Progress::Blocked),
            None => {}
        }
        let (records, unconfirmed) = if is_main {
            let view = self.edge.router().view_main_unflagged().await;
            (view.records(), view.consistency == ReadConsistency::Local)
        } else {
            (u64::MAX, false)
        };
        let rows = cursor.source.page(&self.edge, cursor.next, ROWS_PER_READ);
        let rows = rows.await?;
        if rows.first().is_none_or(|row| row.sequence != cursor.next) {
            let first_stored = rows.first().map(|row| row.sequence);
            if let Some(progress) = self.pass_gap(index, cursor, first_stored, messages).await? {
                return Ok(progress);
            }
            return Ok(match (first_stored, applied_count) {
                // A branch's rows start at its boundary.
                (Some(first), _) if !is_main && cursor.next == 0 => {
                    cursor.next = first;
                    Progress::More
                }
                (None, None) => Progress::Ended,
                // The missing rows have just been copied; the next poll reads them.
                (Some(_), _) | (None, Some(_)) => Progress::Blocked,
            });
        }
        cursor.blocked_since = None;
        for row in &rows {
            if row.sequence != cursor.next {
                return Ok(Progress::More);
            }
            if row.sequence >= records {
                return Ok(Progress::Blocked);
            }
            cursor.next = row.sequence.saturating_add(1);
            if let Some(row) = self.filter.select(row) {
                self.update(index, cursor);
                messages.push(wire::WatchAuditEventsResponse {
                    unconfirmed,
                    ..self.message(&cursor.name, What::Event(event(&row)))
                });
            }
        }
        Ok(match rows.len() < ROWS_PER_READ as usize {
            true => Progress::CaughtUp,
            false => Progress::More,
        })
    }

    /// Handles missing rows between the cursor and the first stored row: waits a while for them,
    /// then reports and skips them. Returns `None` if no rows are missing.
    async fn pass_gap(
        &mut self,
        index: usize,
        cursor: &mut Cursor,
        first_stored: Option<u64>,
        messages: &mut Messages,
    ) -> Result<Option<Progress>, Refusal> {
        let gaps = coverage::gaps(&self.edge, &cursor.source, &cursor.name).await?;
        let is_next = |gap: &wire::AuditGap| {
            gap.kind() != AuditGapKind::AfterFencing
                && gap.end_sequence.is_none_or(|end| end > cursor.next)
                && first_stored.is_none_or(|first| gap.first_sequence < first)
        };
        let Some(mut gap) = gaps.into_iter().find(is_next) else {
            return Ok(None);
        };
        let since = *cursor.blocked_since.get_or_insert_with(Instant::now);
        if gap.kind() == AuditGapKind::Missing && since.elapsed() < GAP_WAIT {
            return Ok(Some(Progress::Blocked));
        }
        let end = gap.end_sequence;
        if gap.kind() == AuditGapKind::Archived {
            gap = coverage::archived_gap(cursor.next..gap.end_sequence());
        }
        (cursor.next, cursor.blocked_since) = (end.unwrap_or(cursor.next), None);
        self.update(index, cursor);
        messages.push(self.message(&cursor.name, What::Gap(gap)));
        Ok(Some(end.map_or(Progress::Ended, |_| Progress::More)))
    }
}
