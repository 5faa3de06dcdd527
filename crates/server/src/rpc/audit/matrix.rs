//! Computes from the audit trail who attempted and completed each login method (R51, R56).

use std::collections::BTreeMap;

use domain::audit::{Kind, Row, Verdict};
use domain::auth::factor::Method;
use domain::directory::account::Class;
use domain::primitives::id::{AccountId, ParticipantId, SessionId};
use proto::audit::v1 as wire;

use super::{ROWS_PER_READ, Source, branch, coverage, operators_only};
use crate::convert;
use crate::convert::status::Refusal;
use crate::edge::Edge;
use crate::edge::request::RpcCall;

type Cell = (SessionId, ParticipantId, AccountId, Class, Method);

/// Handles `GetCompletionMatrix`: returns the cells that have an attempt or a completion.
pub(super) async fn matrix(
    edge: &Edge,
    call: RpcCall<wire::GetCompletionMatrixRequest>,
) -> Result<wire::GetCompletionMatrixResponse, Refusal> {
    operators_only(&call)?;
    let view = edge.router().view_main(&call).await;
    let (records, state) = (view.records(), view.state);
    let wanted = &call.body.sessions;
    let main = Source::Line(edge.node().main().reference());
    let mut lines = vec![("main".to_owned(), main)];
    let sessions = state.plans().map(|plan| &plan.session.id);
    for session in sessions.filter(|id| wanted.is_empty() || wanted.contains(&id.to_string())) {
        let line = branch(edge, &state, session);
        lines.extend(line.map(|line| (session.to_string(), Source::Line(line))));
    }
    let mut cells: BTreeMap<Cell, wire::Completion> = BTreeMap::new();
    let mut gaps = Vec::new();
    for (name, source) in &lines {
        gaps.extend(coverage::gaps(edge, source, name).await?);
        let is_main = source.is_main();
        let mut from = 0;
        loop {
            let rows = match source.page(edge, from, ROWS_PER_READ).await {
                // A branch's rows may exist only on other nodes. `gaps` reports that.
                Err(_) if !is_main => break,
                found => found?,
            };
            let Some(last) = rows.last() else { break };
            from = last.sequence.saturating_add(1);
            for row in rows.iter().filter(|row| !is_main || row.sequence < records) {
                count(&mut cells, row, wanted);
            }
        }
    }
    let filter = format!("sessions={}", wanted.join(","));
    edge.reads().record(&call, &state, &filter, cells.len())?;
    Ok(wire::GetCompletionMatrixResponse {
        completions: cells.into_values().collect(),
        coverage: Some(wire::AuditCoverage { gaps }),
    })
}

fn count(cells: &mut BTreeMap<Cell, wire::Completion>, row: &Row, wanted: &[String]) {
    let (Some(session), Some(participant), Some(account), Some(class), Some(method)) = (
        &row.session,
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
    }
}
