//! Computes from the audit trail who attempted and completed each login method (R51, R56).

use std::collections::BTreeMap;

use consensus::storage::audit::Selector;
use domain::audit::{Kind, Row, Verdict};
use domain::auth::factor::{ChannelKind, Method};
use domain::directory::account::Class;
use domain::primitives::id::{AccountId, ParticipantId, SessionId};
use domain::{State, UnixMs};
use proto::audit::v1 as wire;

use super::{ROWS_PER_READ, Source, branch, coverage, drill_callers, operators_only};
use crate::convert;
use crate::convert::status::{Field, Refusal};
use crate::edge::Edge;
use crate::edge::request::RpcCall;
use crate::rpc::scope::AdminScope;

type Cell = (SessionId, ParticipantId, AccountId, Class, Method);

/// Handles `GetCompletionMatrix`: returns one entry for each session, account and login method that
/// has a login attempt or a completed connectivity test.
pub(super) async fn matrix(
    edge: &Edge,
    call: RpcCall<wire::GetCompletionMatrixRequest>,
) -> Result<wire::GetCompletionMatrixResponse, Refusal> {
    if call.token.is_none() {
        operators_only(&call)?;
    }
    let view = edge.router().view_main(&call).await;
    let (records, main_state) = (view.records(), view.state);
    let wanted = &call.body.sessions;
    let serving = edge.router().serving_line().state();
    let (state, selector) = match AdminScope::of_caller(&call, &serving, edge.now(&serving))? {
        AdminScope::All => (main_state.clone(), Selector::default()),
        AdminScope::UsersOf(own) => {
            let selector = firm_selector(&serving, own, wanted)?;
            (serving, selector)
        }
    };
    let main = Source::Line(edge.node().main().reference());
    let mut lines = vec![("main".to_owned(), main)];
    let sessions = state.plans().map(|plan| &plan.session.id);
    for session in sessions.filter(|id| wanted.is_empty() || wanted.contains(&id.to_string())) {
        let line = branch(edge, &main_state, session);
        lines.extend(line.map(|line| (session.to_string(), Source::Line(line))));
    }
    let mut cells: BTreeMap<Cell, wire::Completion> = BTreeMap::new();
    let (mut gaps, drill_callers) = (Vec::new(), drill_callers(&state));
    let floor = coverage::floor(edge);
    for (name, source) in &lines {
        gaps.extend(coverage::gaps(edge, source, name).await?);
        let is_main = source.is_main();
        let mut next = Some(0);
        while let Some(from) = next {
            let found = source.search(edge, from, selector.clone(), ROWS_PER_READ);
            let found = match found.await {
                // A branch's rows may exist only on other nodes. `gaps` reports that.
                Err(_) if !is_main => break,
                found => found?,
            };
            next = found.next;
            let is_counted = |row: &&Row| {
                (!is_main || row.sequence < records)
                    && (selector.participant.is_none() || selector.participant == row.participant)
            };
            for row in found.rows.iter().filter(is_counted) {
                // A login in a shadow drill is checked on the main line, and repeated on the branch
                // if it passes. To count it once, take only the failures from the main line.
                let session = match (is_main && drill_callers.contains(&row.actor), &row.verdict) {
                    (false, _) => row.session.as_ref(),
                    (true, Verdict::Done) => None,
                    (true, Verdict::Failed | Verdict::Rejected(_)) => shadow_at(&state, row.at),
                };
                count(&mut cells, (session, row), wanted);
            }
        }
    }
    coverage::check_not_archived(edge, floor)?;
    coverage::omit_older_archives(edge, &mut gaps, selector.from);
    for ((_, firm, id, _, _), cell) in &mut cells {
        // An id that was created on a branch may belong to another firm's account by now.
        let account = state.account(id).filter(|one| one.participant == *firm);
        cell.title = account.map(|one| one.title.clone()).unwrap_or_default();
    }
    let filter = format!("sessions={}", wanted.join(","));
    edge.reads().record(&call, &state, &filter, cells.len())?;
    Ok(wire::GetCompletionMatrixResponse {
        completions: cells.into_values().collect(),
        coverage: Some(wire::AuditCoverage { gaps }),
    })
}

/// Selects one firm's rows from the time of one session, so that an administrator's call does not
/// read the main line's whole trail.
fn firm_selector(
    state: &State,
    firm: ParticipantId,
    wanted: &[String],
) -> Result<Selector, Refusal> {
    let [session] = wanted else {
        return Err(Refusal::malformed(Field::Other("sessions"), "one session"));
    };
    let plan = SessionId::parse(session)
        .ok()
        .and_then(|id| state.plan(&id));
    let plan = plan.ok_or_else(|| Refusal::NotFound {
        what: "session".to_owned(),
    })?;
    let end = plan.session.closes.max(plan.closed_at.unwrap_or_default());
    Ok(Selector {
        participant: Some(firm),
        from: Some(plan.opened_at.min(plan.session.opens)),
        until: Some(end.plus(1)),
        ..Selector::default()
    })
}

/// Returns the shadow drill (a drill beside production) that was open at time `at`.
fn shadow_at(state: &State, at: UnixMs) -> Option<&SessionId> {
    let mut drills = state.plans().filter(|plan| plan.shadow.is_some());
    let open =
        drills.find(|plan| plan.session.holds(at) && plan.closed_at.is_none_or(|end| at <= end));
    open.map(|plan| &plan.session.id)
}

fn count(
    cells: &mut BTreeMap<Cell, wire::Completion>,
    (session, row): (Option<&SessionId>, &Row),
    wanted: &[String],
) {
    let (Some(session), Some(participant), Some(account), Some(class), Some(method)) = (
        session,
        &row.participant,
        &row.account,
        row.class,
        row.method,
    ) else {
        return;
    };
    if !wanted.is_empty() && !wanted.iter().any(|wanted| wanted == session.as_str()) {
        return;
    }
    if account.is_canary() || !matches!(row.kind, Kind::LoginVerified | Kind::ConnectivityCompleted)
    {
        return;
    }
    let key = (
        session.clone(),
        participant.clone(),
        account.clone(),
        class,
        method,
    );
    let cell = cells.entry(key).or_insert_with(|| wire::Completion {
        session: session.to_string(),
        participant: convert::participant_name(participant),
        account: convert::account_name(participant, class, account),
        account_class: convert::class(class).into(),
        method: convert::method(method).into(),
        ..Default::default()
    });
    if row.kind == Kind::ConnectivityCompleted {
        cell.completed = true;
        return;
    }
    cell.tried_count = cell.tried_count.saturating_add(1);
    if row.verdict == Verdict::Done {
        cell.passed_count = cell.passed_count.saturating_add(1);
        if matches!(row.authenticator(), Some((_, ChannelKind::Passkey))) {
            cell.passkey_count = cell.passkey_count.saturating_add(1);
        }
    }
}
