//! Records and lists the results of drills.

use domain::access::script;
use domain::drill::{self, DrillKind, DrillRecord, DrillResult};
use proto::operator::v1 as operator;

use super::read_session;
use crate::convert;
use crate::convert::status::{Field, Refusal};
use crate::edge::request::{RpcCall, check_display_text};
use crate::edge::{Edge, WriteMode};
use crate::rpc::paging;

pub(super) async fn record(
    edge: &Edge,
    call: RpcCall<operator::RecordDrillRequest>,
) -> Result<operator::RecordDrillResponse, Refusal> {
    let body = &call.body;
    let key = call.key(&body.request_id, edge.keyring())?;
    let submitted = body.result.clone().unwrap_or_default();
    let kind = DrillKind::from_name(&submitted.kind).ok_or_else(|| {
        let should_be = "planned, primary-off or failover-and-return";
        Refusal::malformed(Field::Required("kind"), should_be)
    })?;
    check_display_text("detail", &submitted.detail)?;
    let session = (!submitted.session.is_empty()).then(|| read_session(&submitted.session));
    let result = DrillResult {
        kind,
        session: session.transpose()?,
        passed: submitted.passed,
        bundle: convert::read_digest(&submitted.bundle_digest, "bundle_digest")?,
        detail: submitted.detail,
    };
    let line = edge.router().line(&call)?;
    let command = domain::Command::Script(script::Command::RecordDrill(result));
    let request = (Some(key), WriteMode::from_flag(body.validate_only));
    edge.propose_or_validate(&call, &line, request, command)
        .await?;
    Ok(operator::RecordDrillResponse {})
}

pub(super) async fn list(
    edge: &Edge,
    call: RpcCall<operator::ListDrillsRequest>,
) -> Result<operator::ListDrillsResponse, Refusal> {
    let size = paging::read_size(call.body.page_size)?;
    let after: u64 = paging::read_token(&call.body.page_token)?.unwrap_or(0);
    let state = edge.router().view_main(&call).await.state;
    let records = drill::records(&state).filter(|record| record.number > after);
    let (page, next_page_token) = paging::take(records, size, |last| last.number.to_string());
    let policy = state.policy();
    Ok(operator::ListDrillsResponse {
        drills: page.into_iter().map(message).collect(),
        next_page_token,
        interval_ms: policy.drill_interval_ms,
        rto_ms: policy.drill_rto_ms,
        rpo_ms: policy.drill_rpo_ms,
    })
}

fn message(record: &DrillRecord) -> operator::Drill {
    let result = &record.result;
    let session = result.session.as_ref().map(ToString::to_string);
    operator::Drill {
        result: Some(operator::DrillResult {
            kind: result.kind.name().to_owned(),
            session: session.unwrap_or_default(),
            passed: result.passed,
            bundle_digest: result.bundle.to_string(),
            detail: result.detail.clone(),
        }),
        end_time: Some(convert::time(record.at)),
        actor: record.by.clone(),
    }
}
