//! Streams this node's part of an evidence bundle, the signed file that documents a drill or a
//! change of primary: the session's record, audit extracts, a timestamp and one signature.
//!
//! The node signs only data that it read itself. The caller's own report of the drill is included
//! only as a hash, next to the caller's name. A script therefore cannot get the cluster to sign its
//! claims.

use std::collections::{BTreeMap, VecDeque};
use std::ops::{Range, RangeInclusive};
use std::time::Duration;

use consensus::cluster::audit::TrailCatalog;
use domain::access::script::{Grant, ScriptOperation};
use domain::access::script_limit::ScriptLimit;
use domain::audit::retention::{self, Retention};
use domain::audit::{Kind, Row, Verdict};
use domain::drill::repeats::{RepeatCheck, RepeatFindings};
use domain::removal::ledger::{self, Cause};
use domain::schedule::session::Plan;
use domain::sso::logout::{self, LogoutTally};
use domain::{ParticipantId, Rejection, SessionId, State, UnixMs};
use evidence::bundle::{BundleSubject, BundleWriter, ClusterFacts, Extract};
use evidence::ended_epoch;
use futures::future::BoxFuture;
use futures::{StreamExt, stream};
use proto::audit::v1::export_evidence_request::Subject;
use proto::audit::v1::{self as wire, AuditGapKind};

use super::{
    ROWS_PER_READ, ResponseStream, Source, branch, coverage, drill_callers, operators_only,
    unavailable,
};
use crate::convert;
use crate::convert::status::{Field, Refusal};
use crate::edge::Edge;
use crate::edge::read_log::WatchRecord;
use crate::edge::request::RpcCall;
use crate::identity::Caller;
use crate::rpc::fields::read_optional_time;

mod service_facts;

/// Maximum size of one streamed chunk, in bytes.
const CHUNK_BYTES: usize = 256 * 1024;
/// How much of the main line's audit trail to include before and after a promotion or switchover.
const MARGIN_MS: u64 = 60_000;
/// The time between empty chunks while the timestamp authority is slow. Callers limit their wait
/// for each chunk, and that limit may be shorter than the authority's.
const KEEPALIVE_INTERVAL: Duration = Duration::from_millis(250);

/// A range of one trail to copy into the bundle.
struct RowRange {
    extract: Extract,
    source: Source,
    rows: Range<u64>,
    /// If set, only successful rows of this kind, and those that `is_selected` adds, are copied.
    only: Option<Kind>,
}

/// Whether a range that is limited to one kind copies this row. A promotion's later rows show its
/// loss, the reinstatement the return of protection, and any clock repair before that.
fn is_selected(row: &Row, only: Kind) -> bool {
    let is_recovery = only == Kind::NodesChanged
        && [Kind::ProtectionRecovered, Kind::ClockRepaired].contains(&row.kind);
    (is_recovery || [only, Kind::LossFound].contains(&row.kind)) && row.verdict == Verdict::Done
}

/// Selects the audit records to put into an evidence bundle.
struct Selection<'a> {
    edge: &'a Edge,
    state: &'a State,
    main: Source,
    ranges: VecDeque<RowRange>,
    gaps: Vec<String>,
    /// The period in which the documented event, such as a drill, may have affected people.
    span: (UnixMs, UnixMs),
}

impl Selection<'_> {
    fn head(&self) -> u64 {
        self.state.header().audit.sequence
    }

    async fn row(&self, sequence: u64) -> Result<Option<Row>, Refusal> {
        let row = self.main.page(self.edge, sequence, 1).await?.pop();
        Ok(row.filter(|_| sequence >= self.floor()))
    }

    fn floor(&self) -> u64 {
        retention::floor_sequence(self.state)
    }

    /// The sequence number of the main line's first row at or after a time. If that row is archived,
    /// returns the last archived one, so that a range from it has a gap.
    async fn first_at(&self, time: UnixMs) -> Result<u64, Refusal> {
        if Some(time) <= Retention::from_state(self.state).archived_until {
            return Ok(self.floor().saturating_sub(1));
        }
        self.main
            .first_at(self.edge, self.floor()..self.head(), time)
            .await
    }

    async fn add(&mut self, range: RowRange, name: &str) -> Result<(), Refusal> {
        let gaps = coverage::gaps(self.edge, &range.source, name).await?;
        let gaps = gaps.into_iter().filter(|gap| {
            let is_missing =
                gap.kind() == AuditGapKind::Missing && gap.first_sequence < range.rows.end;
            (is_missing || gap.kind() == AuditGapKind::Archived)
                && gap.end_sequence.is_none_or(|end| end > range.rows.start)
        });
        self.gaps.extend(gaps.map(|gap| gap.description));
        self.ranges.push_back(range);
        Ok(())
    }

    async fn add_main(&mut self, rows: Range<u64>, only: Option<Kind>) -> Result<(), Refusal> {
        let range = RowRange {
            extract: only.map_or(Extract::Main, |_| Extract::Selected),
            source: self.main.clone(),
            rows,
            only,
        };
        self.add(range, "main").await
    }

    async fn period(&mut self, since: UnixMs, until: UnixMs) -> Result<BundleSubject, Refusal> {
        let rows = self.first_at(since).await?..self.first_at(until.plus(1)).await?;
        self.add_main(rows, None).await?;
        Ok(BundleSubject::Period)
    }

    async fn session(
        &mut self,
        plan: &Plan,
        (since, until): (UnixMs, UnixMs),
    ) -> Result<BundleSubject, Refusal> {
        let (id, final_record) = (&plan.session.id, plan.final_record.as_ref());
        let evidence = final_record.and_then(|record| record.evidence.as_ref());
        let mut waiting_since = service_facts::waiting_since(self.state, plan);
        let mut start = self.first_at(since.min(waiting_since)).await?;
        if let Some(evidence) = evidence {
            // Include the main-line row that the branch's first row links to.
            let fork = evidence.audit_from.saturating_sub(1);
            start = start.min(fork);
            // A primary that was switched off during a session recorded no stop, so assume that the
            // outage began at its last audit row.
            let last = self.row(fork).await?;
            if let Some(last) = last.filter(|row| plan.unplanned.is_some() && row.session.is_some())
            {
                waiting_since = waiting_since.min(last.at);
            }
        }
        let until = final_record.map_or(UnixMs::NEVER, |record| until.max(record.at));
        let end = self.first_at(until.plus(1)).await?;
        self.span = (waiting_since, until);
        // Include the initiations since the last session at the primary began, to show that they
        // reached the branch. A shadow drill needs none, because the main line never pauses for it.
        let carries_forward = plan.boundary.is_some() && plan.shadow.is_none();
        let earlier = last_primary_session(self.state, plan.opened_at);
        if let Some(opened) = earlier.filter(|_| carries_forward) {
            // A session that is always open may have begun before the retention period.
            let rows = self.first_at(opened).await?.max(self.floor())..start;
            self.add_main(rows, Some(Kind::Initiated)).await?;
        }
        self.add_main(start..end, None).await?;
        if let Some((evidence, line)) = evidence.zip(branch(self.edge, self.state, id)) {
            let range = RowRange {
                extract: Extract::Branch,
                source: Source::Line(line),
                rows: evidence.audit_from..evidence.audit.sequence,
                only: None,
            };
            self.add(range, id.as_str()).await?;
        }
        Ok(BundleSubject::Session(Box::new(plan.clone())))
    }

    /// Searches backwards for a completed promotion or switchover, skipping the latest `skip`.
    async fn find_role_change(&self, skip: u32) -> Result<Row, Refusal> {
        let (mut end, mut found) = (self.head(), 0);
        while end > self.floor() {
            let start = end
                .saturating_sub(u64::from(ROWS_PER_READ))
                .max(self.floor());
            let rows = self.main.page(self.edge, start, ROWS_PER_READ).await?;
            for row in rows.into_iter().rev() {
                let moves = matches!(row.kind, Kind::Promoted | Kind::SwitchDone);
                if moves && row.verdict == Verdict::Done && row.sequence < end {
                    if found == skip {
                        return Ok(row);
                    }
                    found += 1;
                }
            }
            end = start;
        }
        let what = match self.floor() {
            0 => format!("such promotion or switchover: the audit trail has {found}"),
            floor => format!(
                "such promotion or switchover in the live audit trail, which has {found}; the \
                 records before {floor} are archived, and a report cannot use them"
            ),
        };
        Err(Refusal::NotFound { what })
    }

    async fn role_change(&mut self, skip: u32) -> Result<BundleSubject, Refusal> {
        let row = self.find_role_change(skip).await?;
        // Start from the row before the change of primary. After a long outage, it may be much
        // older.
        let before = self.row(row.sequence.saturating_sub(1)).await?;
        let since = before.map_or(row.at, |before| before.at).minus(MARGIN_MS);
        let start = self.first_at(since).await?;
        let end = self.first_at(row.at.plus(MARGIN_MS)).await?;
        self.span = (since, row.at.plus(MARGIN_MS));
        // A clock repair makes times step back, which can mislead the search. So always include the
        // row of the change and the one before it.
        let rows = start.min(row.sequence.saturating_sub(1))..end.max(row.sequence + 1);
        self.add_main(rows.clone(), None).await?;
        let old_epoch = ended_epoch(&row);
        let mut loss_listed = false;
        if let Some(epoch) = old_epoch {
            self.add_main(rows.end..self.head(), Some(Kind::NodesChanged))
                .await?;
            loss_listed = self.add_dropped(epoch).await?;
        }
        let terms = self.state.promotion_order().map(|order| &order.terms);
        let terms = terms.filter(|terms| old_epoch.is_some_and(|old| old + 1 == terms.epoch));
        Ok(BundleSubject::RoleChange {
            sequence: row.sequence,
            terms: terms.cloned().map(Box::new),
            loss_listed,
        })
    }

    /// Checks the must-repeat items of a session or a promotion. It reads the same state as the rest
    /// of the bundle, so no answer in the bundle can be later than its check.
    async fn check_repeats(
        &self,
        subject: &BundleSubject,
    ) -> Result<Option<RepeatFindings>, Refusal> {
        let fork = match subject {
            BundleSubject::Session(plan) => {
                let evidence = plan
                    .final_record
                    .as_ref()
                    .and_then(|one| one.evidence.as_ref());
                let from = match evidence {
                    Some(evidence) => evidence.audit_from,
                    None => self.first_at(plan.opened_at).await?,
                };
                Some((plan.session.id.clone(), from))
            }
            BundleSubject::RoleChange { sequence, .. } => {
                let epoch = self.row(*sequence).await?.as_ref().and_then(ended_epoch);
                let cause = epoch.map(|epoch| Cause::Promotion { epoch });
                let history = ledger::histories(self.state)
                    .find(|one| Some(one.cause) == cause && one.cluster == self.state.cluster());
                history.map(|one| (one.id.clone(), *sequence))
            }
            BundleSubject::Period | BundleSubject::RestoreDrill => None,
        };
        let Some((id, mut next)) = fork else {
            return Ok(None);
        };
        let state = Box::new(self.state.clone());
        let check = tokio::task::spawn_blocking(move || RepeatCheck::new(&state, &id));
        let mut check = check.await.map_err(Refusal::internal)?;
        if check.needs_trail() && next < self.floor() {
            return Err(unavailable(
                "the records that explain its must-repeat items are archived",
            ));
        }
        while check.needs_trail() && next < self.head() {
            let rows = self.main.page(self.edge, next, ROWS_PER_READ).await?;
            let Some(last) = rows.last() else {
                return Err(unavailable(
                    "this node lacks the main line's latest audit records",
                ));
            };
            next = last.sequence.saturating_add(1);
            let rows = rows.iter().filter(|row| row.sequence < self.head());
            rows.for_each(|row| check.add(row));
        }
        Ok(Some(check.finish()))
    }

    /// Adds the audit rows that a promotion dropped from `epoch`, using the longest copy on this
    /// node. Returns false if there is no copy.
    async fn add_dropped(&mut self, epoch: u64) -> Result<bool, Refusal> {
        let prefix = format!("dropped.e{epoch}.");
        let catalog = TrailCatalog::new(self.edge.node().audit());
        let mut trails = catalog.finished().await.map_err(unavailable)?;
        trails.retain(|trail| trail.name.starts_with(&prefix));
        let Some(trail) = trails.into_iter().max_by_key(|trail| trail.count()) else {
            return Ok(false);
        };
        let range = RowRange {
            extract: Extract::Dropped,
            source: Source::Folder(trail.name.clone()),
            rows: 0..u64::MAX,
            only: None,
        };
        self.add(range, &trail.name).await?;
        Ok(true)
    }
}

/// The opening time of the last session at the primary that opened no later than `before`.
fn last_primary_session(state: &State, before: UnixMs) -> Option<UnixMs> {
    let at_primary = state
        .plans()
        .filter(|plan| plan.boundary.is_none() && !plan.was_never_opened());
    let opened = at_primary.map(|plan| plan.opened_at);
    opened.filter(|at| *at <= before).max()
}

fn find_plan<'a>(state: &'a State, session: &str) -> Result<&'a Plan, Refusal> {
    let id = SessionId::parse(session)
        .map_err(|_| Refusal::malformed(Field::Other("session"), "a session's id"))?;
    let plan = state
        .plan(&id)
        .filter(|plan| plan.boundary.is_some() || plan.was_never_opened());
    plan.ok_or_else(|| Refusal::NoEvidence {
        why: format!("session {id} has not been opened at the secondary"),
    })
}

/// Returns the script permissions (grants) to include in the bundle. For a session, that is the one
/// that opened it. Otherwise they are those that allowed the caller its kind of drill.
fn grants(
    state: &State,
    subject: &BundleSubject,
    caller: &Caller,
    during: Range<UnixMs>,
) -> Vec<Grant> {
    let applies = |grant: &&Grant| match subject {
        BundleSubject::Session(plan) => {
            let first = plan.approved_by.values().next();
            first.is_some_and(|approval| approval.statement.arguments == grant.terms.id())
        }
        BundleSubject::Period => {
            let terms = &grant.terms;
            matches!(caller, Caller::Script(script) if *script == terms.script)
                && terms.deeds.contains(&ScriptOperation::SwitchOver)
                && terms.from <= during.end
                && during.start < terms.until
        }
        BundleSubject::RestoreDrill => {
            matches!(caller, Caller::Script(script) if *script == grant.terms.script)
                && grant.terms.is_for_restore_drills()
                && grant.withdrawn.is_none()
        }
        BundleSubject::RoleChange { .. } => false,
    };
    state.grants().filter(applies).cloned().collect()
}

fn participants(state: &State, subject: &BundleSubject) -> BTreeMap<ParticipantId, String> {
    let may_log_in = |id: &ParticipantId| match subject {
        BundleSubject::Session(plan) if plan.shadow.is_some() => plan
            .shadow
            .iter()
            .any(|shadow| shadow.participants.contains(id)),
        BundleSubject::Session(plan) if plan.session.enrolled_only => state
            .terms(id)
            .is_some_and(|terms| terms.enrolled.contains(&plan.session.id)),
        BundleSubject::Session(_) | BundleSubject::Period | BundleSubject::RoleChange { .. } => {
            true
        }
        BundleSubject::RestoreDrill => false,
    };
    state
        .participants()
        .filter(|firm| firm.active() && may_log_in(&firm.id))
        .map(|firm| (firm.id.clone(), firm.title.clone()))
        .collect()
}

fn logouts(state: &State, subject: &BundleSubject) -> Vec<LogoutTally> {
    match subject {
        BundleSubject::Session(plan) => logout::tallies(state, &plan.session.id).cloned().collect(),
        BundleSubject::Period | BundleSubject::RoleChange { .. } | BundleSubject::RestoreDrill => {
            Vec::new()
        }
    }
}

/// Returns the period that a limited script's bundle may cover. A bundle holds every audit record
/// of its period, so a free choice would open the whole trail.
fn granted_period(
    state: &State,
    limit: &ScriptLimit<'_>,
    subject: Option<&Subject>,
) -> Result<RangeInclusive<UnixMs>, Refusal> {
    let refused = |rejection| Refusal::rejected(rejection, state.header().clock);
    let period = match subject {
        Some(Subject::Session(session)) => limit.session_period(find_plan(state, session)?),
        Some(Subject::RoleChange(_)) => return Err(refused(Rejection::ScriptMayNot)),
        // Its bundle has no audit records.
        Some(Subject::RestoreDrill(_)) => limit
            .runs_restore_drills()
            .then_some(UnixMs(0)..=UnixMs::NEVER),
        None => limit.switchover_period(),
    };
    period.ok_or_else(|| refused(Rejection::NotGranted))
}

pub(super) async fn export(
    edge: &Edge,
    call: RpcCall<wire::ExportEvidenceRequest>,
) -> Result<ResponseStream<wire::ExportEvidenceResponse>, Refusal> {
    operators_only(&call)?;
    let body = &call.body;
    let run_digest = convert::read_digest(&body.run_digest, "run_digest")?;
    let (line, state) = edge.router().read_latest(&call).await?;
    let now = edge.now(&state);
    let since = read_optional_time(body.since_time.as_ref(), "since_time")?.unwrap_or(now);
    let until = read_optional_time(body.until_time.as_ref(), "until_time")?.unwrap_or(now);
    let (since, until) = match ScriptLimit::for_actor(&state, None, &call.caller.actor()) {
        Some(limit) => {
            let allowed = granted_period(&state, &limit, body.subject.as_ref())?;
            let clamp = |time: UnixMs| time.max(*allowed.start()).min(*allowed.end());
            (clamp(since), clamp(until))
        }
        None => (since, until),
    };
    let mut selection = Selection {
        edge,
        state: &state,
        main: Source::Line(line.reference()),
        ranges: VecDeque::new(),
        gaps: Vec::new(),
        span: (since, until),
    };
    let subject = match &body.subject {
        Some(Subject::Session(session)) => {
            let plan = find_plan(&state, session)?;
            selection.session(plan, (since, until)).await?
        }
        Some(Subject::RoleChange(skip)) => selection.role_change(*skip).await?,
        Some(Subject::RestoreDrill(_)) => BundleSubject::RestoreDrill,
        None => selection.period(since, until).await?,
    };
    let repeats = Box::pin(selection.check_repeats(&subject)).await?;
    let Selection {
        ranges, gaps, span, ..
    } = selection;
    let not_founded = || Refusal::rejected(Rejection::NotFounded, now);
    let (founding, centres) = state
        .founding()
        .zip(state.centres())
        .ok_or_else(not_founded)?;
    let loss_unlisted = ranges
        .iter()
        .any(|range| range.only == Some(Kind::NodesChanged))
        && ranges.iter().all(|range| range.extract != Extract::Dropped);
    if !body.allow_gaps {
        if let Some(gap) = gaps.first() {
            return Err(unavailable(gap));
        }
        if loss_unlisted {
            return Err(unavailable("this node has no list of the dropped records"));
        }
    }
    let service = if subject == BundleSubject::RestoreDrill {
        None
    } else {
        let service = service_facts::collect(edge, &state, (span.0, span.1.min(now)));
        Some(Box::pin(service).await?)
    };
    let facts = ClusterFacts {
        cluster: founding.cluster,
        title: founding.title.clone(),
        zone: state.calendar().zone.name().to_owned(),
        simulated_clock: founding.simulated_clock,
        node: edge.node().id(),
        at: now,
        caller: call.caller.actor().to_string(),
        run_digest,
        primary: centres.primary.name.clone(),
        secondary: centres.secondary.as_ref().map(|centre| centre.name.clone()),
        drill_rto_ms: state.policy().drill_rto_ms,
        drill_rpo_ms: state.policy().drill_rpo_ms,
        grants: grants(&state, &subject, &call.caller, since..until),
        participants: participants(&state, &subject),
        logouts: logouts(&state, &subject),
        subject,
        gaps,
        institution: state.policy().institution().name.clone(),
        drill_callers: drill_callers(&state),
        service,
        node_keys: state.node_keys().cloned().collect(),
        repeats,
    };
    let about = format!("run_digest={run_digest}");
    let export = BundleExport {
        edge: edge.clone(),
        floor: retention::floor_sequence(&state),
        has_gaps: !facts.gaps.is_empty(),
        writer: Some(BundleWriter::new(&facts)),
        ranges,
        watch: edge.reads().record_watch(&call, &state, about)?,
        timestamp: None,
    };
    let keyring = edge.keyring();
    let keys = keyring.checkpoint_keys().map(|(_, key)| key.to_string());
    let opening = wire::ExportEvidenceResponse {
        chunk: Vec::new(),
        public_keys: keys.collect(),
    };
    let parts = stream::unfold(export, |mut export| async move {
        let message = |chunk: &[u8]| wire::ExportEvidenceResponse {
            chunk: chunk.to_vec(),
            public_keys: Vec::new(),
        };
        let writer = export.writer.take()?;
        let messages = match export.next(writer).await {
            Ok(bytes) if bytes.is_empty() => vec![Ok(message(&bytes))],
            Ok(bytes) => bytes.chunks(CHUNK_BYTES).map(message).map(Ok).collect(),
            Err(refusal) => vec![Err(export.edge.status(refusal))],
        };
        Some((stream::iter(messages), export))
    });
    Ok(stream::iter([Ok(opening)]).chain(parts.flatten()).boxed())
}

struct BundleExport {
    edge: Edge,
    has_gaps: bool,
    /// The first record that was not archived when the rows were selected.
    floor: u64,
    /// The bundle's writer. `None` once the signature has been sent, or after an error.
    writer: Option<BundleWriter>,
    ranges: VecDeque<RowRange>,
    watch: WatchRecord,
    /// The request to the timestamp authority, once all rows are written.
    timestamp: Option<BoxFuture<'static, Result<Vec<u8>, String>>>,
}

impl BundleExport {
    /// Returns the bundle's timestamp and signature, or no bytes while the timestamp is pending.
    async fn finish(&mut self, mut writer: BundleWriter) -> Result<Vec<u8>, Refusal> {
        if let Some(client) = &self.edge.parts().timestamps {
            let request = self.timestamp.get_or_insert_with(|| {
                let mut nonce = [0; 8];
                self.edge.entropy().fill(&mut nonce);
                let nonce = u64::from_be_bytes(nonce);
                Box::pin(client.clone().request(writer.sha256(), nonce))
            });
            let Ok(result) = tokio::time::timeout(KEEPALIVE_INTERVAL, request).await else {
                self.writer = Some(writer);
                return Ok(Vec::new());
            };
            writer.timestamp(result);
        }
        writer.sign(self.edge.keyring()).ok_or_else(|| {
            Refusal::Internal("the key file has no signing key; run tidemark key list".into())
        })
    }

    /// Encodes the next page of rows. When no rows are left, finishes the bundle.
    async fn next(&mut self, mut writer: BundleWriter) -> Result<Vec<u8>, Refusal> {
        let Some(mut range) = self.ranges.pop_front() else {
            return self.finish(writer).await;
        };
        let page = range
            .source
            .page(&self.edge, range.rows.start, ROWS_PER_READ);
        let mut rows = match page.await {
            // The bundle's `ClusterFacts` already list the missing trail as a gap.
            Err(_) if self.has_gaps && !range.source.is_main() => Vec::new(),
            rows => rows?,
        };
        if range.source.is_main() {
            coverage::check_not_archived(&self.edge, self.floor.max(range.rows.start))?;
        }
        rows.retain(|row| row.sequence < range.rows.end);
        for row in &rows {
            if range.only.is_none_or(|kind| is_selected(row, kind)) {
                writer.row(range.extract, row);
                self.watch.count(1);
            }
        }
        if let Some(last) = rows.last() {
            range.rows.start = last.sequence.saturating_add(1);
            self.ranges.push_front(range);
        }
        let bytes = writer.take();
        self.writer = Some(writer);
        Ok(bytes)
    }
}
