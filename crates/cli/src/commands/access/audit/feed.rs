//! `audit watch --position-file`: prints every event at least once, across restarts and failovers.
//!
//! A node streams only the main line and the branch that it runs. A branch that ran elsewhere, or
//! while the feed was stopped, is read from the node's finished trails instead.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::path::Path;
use std::time::Duration;

use proto::audit::v1::watch_audit_events_response::What;
use proto::audit::v1::{
    AuditEvent, AuditGap, AuditGapKind, AuditTrail, ListAuditEventsRequest, ListAuditTrailsRequest,
    WatchAuditEventsRequest, WatchAuditEventsResponse,
};
use tokio::time::{Instant, MissedTickBehavior, interval, sleep};

use super::args::Watch;
use super::coverage::gap_document;
use super::list;
use super::position::FeedPosition;
use crate::commands::interrupt::Interrupts;
use crate::exit::{Exit, Failure};
use crate::operator::{Operator, read_response, slot};
use crate::profile::Profile;
use crate::render::refusal::read_failure;
use crate::render::{Output, stdout};

const MAIN: &str = "main";
const READS: &str = "reads";
const PAGE: i32 = 1_000;
/// A crash repeats the events of at most this long.
const SAVE_INTERVAL: Duration = Duration::from_secs(1);
/// How often the feed checks that its node is still the best one, and reads finished trails.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

struct Feed<'a> {
    flags: &'a Watch,
    output: Output,
    path: &'a Path,
    printed: FeedPosition,
    saved: FeedPosition,
    /// The first failure since the feed last worked.
    failing_since: Option<Instant>,
    /// The finished trails that were reported as incomplete.
    postponed: BTreeSet<String>,
}

/// Runs until a stop signal, or until no node has worked for `--timeout`.
pub(super) async fn run(flags: &Watch, path: &Path, output: Output) -> Result<(), Failure> {
    let cluster = Profile::read(&flags.connection.profile)?.cluster();
    let source = match (flags.line.as_deref(), flags.connection.node) {
        (None, _) => format!("cluster {cluster}"),
        (Some(READS), Some(node)) => format!("reads at node {} of cluster {cluster}", slot(node)),
        (Some(_), _) => {
            let what = "--position-file follows all lines, or the reads at one node";
            return Err(Failure::usage(what).next("omit --line, or use --line reads --node N"));
        }
    };
    let printed = FeedPosition::load(path, &source)?;
    // An unwritable file must fail before the first event is printed.
    printed.save(path)?;
    let mut interrupts = Interrupts::catch()?;
    let mut feed = Feed {
        flags,
        output,
        path,
        saved: printed.clone(),
        printed,
        failing_since: None,
        postponed: BTreeSet::new(),
    };
    let result = tokio::select! {
        Err(failure) = Box::pin(feed.follow()) => Err(failure),
        () = interrupts.recv() => Ok(()),
    };
    result.and(feed.save())
}

impl Feed<'_> {
    async fn follow(&mut self) -> Result<Infallible, Failure> {
        loop {
            let Err(failure) = self.follow_one_node().await else {
                continue;
            };
            self.save()?;
            let is_first = self.failing_since.is_none();
            let since = *self.failing_since.get_or_insert_with(Instant::now);
            let is_final = matches!(failure.exit, Exit::Usage | Exit::Loss);
            if is_final || since.elapsed() >= self.flags.connection.timeout {
                return Err(failure);
            }
            if is_first {
                self.output.note(&format!("reconnecting: {}", failure.what));
            }
            sleep(RETRY_INTERVAL).await;
        }
    }

    /// Returns when another node is the better one: it serves, or this one is stalled or fenced.
    async fn follow_one_node(&mut self) -> Result<(), Failure> {
        let node = Operator::serving(&self.flags.connection).await?;
        self.read_finished_trails(&node).await?;
        // Without the deadline of other calls: a watch does not end by itself.
        let request = tonic::Request::new(WatchAuditEventsRequest {
            line: self.flags.line.clone().unwrap_or_default(),
            position: self.printed.position.clone(),
            from_start: true,
            filter: None,
        });
        let mut stream = read_response(node.audit().watch_audit_events(request).await)?;
        self.output.note(&format!("watching node {}", node.node()));
        let mut saves = interval(SAVE_INTERVAL);
        saves.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut checked = Instant::now();
        loop {
            tokio::select! {
                message = stream.message() => {
                    let message = message.map_err(read_failure)?;
                    let stopped = || Failure::pre_check(format!("node {} stopped", node.node()));
                    self.receive(message.ok_or_else(stopped)?)?;
                    self.failing_since = None;
                }
                _ = saves.tick() => self.save()?,
            }
            if checked.elapsed() >= CHECK_INTERVAL {
                if Operator::serving(&self.flags.connection).await?.node() != node.node() {
                    return Ok(());
                }
                self.read_finished_trails(&node).await?;
                (checked, self.failing_since) = (Instant::now(), None);
            }
        }
    }

    fn receive(&mut self, message: WatchAuditEventsResponse) -> Result<(), Failure> {
        let is_branch = ![MAIN, READS].contains(&message.line.as_str());
        match &message.what {
            Some(What::Event(event)) if is_branch => self.print_once(&message.line, event)?,
            Some(What::Event(event)) => self.print(&message.line, event)?,
            Some(What::Gap(gap)) => self.pass_gap(gap, self.flags.accept_gaps)?,
            Some(What::LineBegan(_) | What::LineEnded(_)) | None => {}
        }
        // The branch's part is left out, because the next node may not run that branch.
        let main = message.position.split(',').next().unwrap_or_default();
        main.clone_into(&mut self.printed.position);
        Ok(())
    }

    async fn read_finished_trails(&mut self, node: &Operator) -> Result<(), Failure> {
        if self.flags.line.is_some() {
            // The `reads` trail never finishes. This call only detects a dead connection, which the
            // stream does not.
            return node.status().await.map(drop);
        }
        let request = node.request(ListAuditTrailsRequest {}, None);
        let trails = read_response(node.audit().list_audit_trails(request).await)?.trails;
        for trail in trails.iter().filter(|trail| trail.name != MAIN) {
            if self.printed.finished.get(&trail.name) >= Some(&trail.event_count) {
                continue;
            }
            let accepted = trail.gap_accepted || self.flags.accept_gaps;
            match trail.gaps.first().filter(|_| !accepted) {
                None => self.read_trail(node, trail).await?,
                Some(gap) if self.postponed.insert(trail.name.clone()) => {
                    self.output.note(&format!("waiting: {}", gap.description));
                }
                Some(_) => {}
            }
        }
        Ok(())
    }

    async fn read_trail(&mut self, node: &Operator, trail: &AuditTrail) -> Result<(), Failure> {
        let mut page_token = String::new();
        // A trail without events cannot be listed.
        let mut has_more = trail.event_count > 0;
        while has_more {
            let message = ListAuditEventsRequest {
                line: trail.line.clone(),
                page_size: PAGE,
                page_token,
                filter: None,
                newest_first: false,
            };
            let request = node.request(message, None);
            let page = read_response(node.audit().list_audit_events(request).await)?;
            for event in &page.events {
                self.print_once(&trail.line, event)?;
            }
            self.save()?;
            page_token = page.next_page_token;
            has_more = !page_token.is_empty();
        }
        for gap in &trail.gaps {
            self.pass_gap(gap, true)?;
        }
        let name = trail.name.clone();
        self.printed.finished.insert(name, trail.event_count);
        Ok(())
    }

    /// A branch is read from its start by every new stream, and once more when it has finished.
    fn print_once(&mut self, line: &str, event: &AuditEvent) -> Result<(), Failure> {
        if self.printed.next.get(line) <= Some(&event.sequence) {
            self.print(line, event)?;
            let next = event.sequence.saturating_add(1);
            self.printed.next.insert(line.to_owned(), next);
        }
        Ok(())
    }

    fn print(&self, line: &str, event: &AuditEvent) -> Result<(), Failure> {
        let mut document = list::document(event);
        if let Some(fields) = document.as_object_mut() {
            fields.insert("line".to_owned(), line.into());
        }
        let text = || format!("{line}  {}", list::cells(event).join("  "));
        self.output.event(&document, text)
    }

    /// Prints a gap, or fails if another node may have its events.
    fn pass_gap(&self, gap: &AuditGap, accepted: bool) -> Result<(), Failure> {
        match gap.kind() {
            AuditGapKind::AfterFencing => Err(Failure::pre_check(&gap.description)
                .next("use a node of the new primary with --node")),
            AuditGapKind::Missing | AuditGapKind::Unspecified if !accepted => {
                Err(Failure::new(Exit::Loss, &gap.description).next(
                    "try again, or use another node with --node. If tidemark doctor shows that no \
                     node has them, add --accept-gaps",
                ))
            }
            AuditGapKind::Missing
            | AuditGapKind::Unspecified
            | AuditGapKind::BeforeRestore
            | AuditGapKind::Archived
            | AuditGapKind::Dropped => {
                let document = serde_json::json!({ "line": gap.line, "gap": gap_document(gap) });
                let text = || format!("{}  gap: {}", gap.line, gap.description);
                self.output.event(&document, text)
            }
        }
    }

    /// Saves the position, but never past an event that stdout did not take.
    fn save(&mut self) -> Result<(), Failure> {
        if self.printed != self.saved && stdout::sync() {
            self.printed.save(self.path)?;
            self.saved.clone_from(&self.printed);
        }
        Ok(())
    }
}
