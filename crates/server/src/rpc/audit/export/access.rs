//! `ExportAccessReport`: who had which access at one time, as a signed CSV file.

use std::sync::Arc;
use std::time::Duration;

use consensus::cluster::audit::TrailCatalog;
use consensus::storage::audit::Selector;
use domain::audit::access::{AccessReplay, AccessReport};
use domain::audit::retention::Retention;
use domain::schedule::calendar::{Day, Zone};
use domain::{LineId, ParticipantId, State, UnixMs};
use evidence::export::access_report::ReportSigner;
use futures::{StreamExt as _, stream};
use proto::audit::v1::export_access_report_request::When;
use proto::audit::v1::{self as wire, AuditGapKind};
use tokio::sync::{Semaphore, mpsc};

use super::archives::{LOADED, LoadedArchives};
use crate::convert;
use crate::convert::access_report::ReportLayout;
use crate::convert::status::{Field, Refusal};
use crate::edge::Edge;
use crate::edge::request::RpcCall;
use crate::rpc::audit::{ROWS_PER_READ, ResponseStream, Source, coverage, unavailable};
use crate::rpc::fields::read_optional_time;
use crate::rpc::scope::AdminScope;
use crate::transport::gate::ReadConsistency;

const CHUNK_BYTES: usize = 64 * 1024;
const LAST_LOGIN_NOTE: &str =
    "without logins in a session at the secondary, or lost in a promotion or a restore";
/// How long a report waits for its turn, and for its reader to take a chunk.
const WAIT_MAX: Duration = Duration::from_secs(60);

// A report holds its accounts in memory. Firms cannot use up the operators' share.
static OPERATOR_PERMITS: Semaphore = Semaphore::const_new(2);
static FIRM_PERMITS: Semaphore = Semaphore::const_new(2);

type Part = Result<wire::ExportAccessReportResponse, tonic::Status>;

pub(in crate::rpc::audit) async fn export(
    edge: &Edge,
    call: RpcCall<wire::ExportAccessReportRequest>,
) -> Result<ResponseStream<wire::ExportAccessReportResponse>, Refusal> {
    let serving = edge.router().serving_line().state();
    let scope = AdminScope::of_caller(&call, &serving, edge.now(&serving))?;
    let firm = scope.participant(&call.body.parent, edge.now(&serving))?;
    let permits = match scope {
        AdminScope::All => &OPERATOR_PERMITS,
        AdminScope::UsersOf(_) => &FIRM_PERMITS,
    };
    let permit = tokio::time::timeout(WAIT_MAX, permits.acquire()).await;
    let permit = permit.map_err(|_| unavailable("other access reports are running; try again"))?;
    let permit = permit.map_err(Refusal::internal)?;

    let view = edge.router().view_main(&call).await;
    let (state, header) = (&view.state, view.state.header());
    let now = edge.now(state).max(edge.now(&serving)).max(header.clock);
    if let Some(firm) = firm.as_ref().filter(|id| state.participant(id).is_none()) {
        return Err(Refusal::NotFound {
            what: format!("participant {firm}"),
        });
    }
    let zone = state.calendar().zone.clone();
    let at = read_when(call.body.when.as_ref(), &zone, now)?;
    let archives = match scope {
        AdminScope::All => LOADED.get(call.body.archives)?,
        AdminScope::UsersOf(_) => None,
    };
    let mut report = build(edge, state, firm.clone(), at, archives).await?;
    if view.consistency == ReadConsistency::Local {
        // An old primary cannot know how many of its last records a promotion has dropped.
        report.gaps.push(format!(
            "no leader confirmed node {}'s copy of the main line, which ends at {}",
            edge.node().id(),
            zone.format(header.clock)
        ));
    } else if let LineId::Branch { session, .. } = &serving.header().line
        && state.plan(session).is_none()
    {
        report.gaps.push(format!(
            "session {session} was opened without the primary, and its changes are not included"
        ));
    }

    let mut heading = vec![
        ("cluster", convert::text_or_empty(state.cluster().as_ref())),
        (
            "scope",
            firm.map_or_else(
                || "all participants".to_owned(),
                |id| format!("participant {id}"),
            ),
        ),
        ("requested", zone.format(at)),
        ("access-at", zone.format(report.at)),
        ("created", zone.format(now)),
        (
            "trail",
            format!(
                "{} records, head {}",
                header.audit.sequence, header.audit.hash
            ),
        ),
        (
            "complete",
            if report.gaps.is_empty() { "yes" } else { "no" }.to_owned(),
        ),
    ];
    // A firm could compare the trail's head with the hashes of both verdicts on a guessed password.
    if matches!(scope, AdminScope::UsersOf(_)) {
        let trail = heading.iter_mut().filter(|(kind, _)| *kind == "trail");
        trail.for_each(|(_, value)| *value = "withheld".to_owned());
    }
    heading.extend(report.gaps.iter().map(|gap| ("gap", gap.clone())));
    let unread = report.unread.iter();
    heading.extend(unread.map(|range| ("note", format!("older origins are unknown: {range}"))));
    let layout = ReportLayout {
        by_person: call.body.by_person,
        has_last_login: at == now,
    };
    if layout.has_last_login {
        heading.push(("last-login", LAST_LOGIN_NOTE.to_owned()));
    }
    let mut text = layout.heading(&heading);

    let about = format!("{} at={}", call.body.parent, at.0);
    let mut watch = edge.reads().record_watch(&call, &serving, about)?;
    let ((sender, mut parts), edge) = (mpsc::channel::<Part>(2), edge.clone());
    tokio::spawn(async move {
        let _permit = permit;
        let (mut signer, mut account_count) = (ReportSigner::default(), 0);
        for account in report.accounts() {
            layout.write(&mut text, &account, &zone);
            watch.count(1);
            account_count += 1;
            if text.len() >= CHUNK_BYTES {
                let chunk = std::mem::take(&mut text).into_bytes();
                signer.update(&chunk);
                let part = wire::ExportAccessReportResponse {
                    chunk,
                    summary: None,
                };
                sender.send_timeout(Ok(part), WAIT_MAX).await.ok()?;
                tokio::task::yield_now().await;
            }
        }
        signer.update(text.as_bytes());
        let last = signer
            .finish(edge.keyring(), &layout.first_row())
            .map(|signature| wire::ExportAccessReportResponse {
                chunk: (text + &signature).into_bytes(),
                summary: Some(wire::AccessReportSummary {
                    time: Some(convert::time(report.at)),
                    account_count,
                    gaps: report.gaps,
                    unread_records: report.unread.unwrap_or_default(),
                }),
            });
        let no_key = "the key file has no key for signing; run tidemark key list";
        let last = last.ok_or_else(|| edge.status(Refusal::Internal(no_key.to_owned())));
        sender.send_timeout(last, WAIT_MAX).await.ok()
    });
    Ok(stream::poll_fn(move |context| parts.poll_recv(context)).boxed())
}

fn read_when(when: Option<&When>, zone: &Zone, now: UnixMs) -> Result<UnixMs, Refusal> {
    match when {
        None => Ok(now),
        Some(When::Time(time)) => read_optional_time(Some(time), "time")?
            .filter(|at| *at <= now)
            .ok_or_else(|| Refusal::malformed(Field::Other("time"), "a time that has passed")),
        Some(When::Date(date)) => (date.trim().parse::<Day>().ok())
            .filter(|day| zone.start_of(*day).is_some_and(|start| start <= now))
            .and_then(|day| Some(zone.start_of(day.tomorrow()?)?.minus(1).min(now)))
            .ok_or_else(|| {
                Refusal::malformed(
                    Field::Other("date"),
                    "today or an earlier day, such as 2023-06-30",
                )
            }),
    }
}

/// Reads the changes of access from the state's last record back to the newest gap, and on through
/// the archives if they fill it.
async fn build(
    edge: &Edge,
    state: &Arc<State>,
    participant: Option<ParticipantId>,
    at: UnixMs,
    archives: Option<Arc<LoadedArchives>>,
) -> Result<AccessReport, Refusal> {
    let (end, floor) = (state.header().audit.sequence, coverage::floor(edge));
    let history = TrailCatalog::new(edge.node().audit()).main_history().await;
    let history = history.map_err(unavailable)?;
    if Some(&history.current) != state.reference().as_ref() {
        return Err(unavailable("a promotion is in progress; try again"));
    }
    let gaps = coverage::main_gaps(edge, &history).into_iter();
    let gaps = gaps.filter(|gap| gap.first_sequence < end && gap.end_sequence.is_some());
    let gap = gaps.max_by_key(|gap| gap.end_sequence);
    let first = gap.as_ref().map_or(0, |gap| gap.end_sequence());
    let start = history.start();
    let archives = archives.filter(|older| first == start.sequence && older.lead_to(start));
    let source = Source::Line(history.current);
    let mut replay = AccessReplay::new(Arc::clone(state), participant.clone(), at);
    let selector = Selector {
        participant,
        access_only: true,
        newest_first: true,
        ..Selector::default()
    };
    let mut next = Some(end);
    while let Some(from) = next.filter(|from| *from > first && !replay.is_finished()) {
        let found = source
            .search(edge, from, selector.clone(), ROWS_PER_READ)
            .await?;
        let rows = found.rows.iter().filter(|row| row.sequence >= first);
        rows.for_each(|row| replay.add(row));
        next = found.next;
    }
    if let Some(archives) = archives {
        let read = tokio::task::spawn_blocking(move || {
            let replayed = archives.replay(&mut replay);
            replayed.map(|()| replay)
        });
        replay = read.await.map_err(Refusal::internal)??;
    } else if let Some(gap) = gap {
        let oldest = source
            .page(edge, first, 1)
            .await?
            .pop()
            .filter(|row| row.sequence < end);
        let retention = Retention::from_state(state);
        let is_floor = gap.kind() == AuditGapKind::Archived
            && retention
                .floor()
                .is_some_and(|floor| floor.sequence == first);
        let known_from = retention
            .archived_until
            .filter(|_| is_floor)
            .or(oldest.map(|row| row.at));
        replay.stop(known_from.unwrap_or(state.header().clock), &gap.description);
    }
    coverage::check_not_archived(edge, floor)?;
    Ok(replay.finish())
}
