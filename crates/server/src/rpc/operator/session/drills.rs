//! Records and lists the results of drills.

use domain::access::script;
use domain::drill::{self, DrillKind, DrillRecord, DrillResult};
use proto::operator::v1 as operator;

use super::read_session;
use crate::convert;
use crate::convert::status::{Field, Refusal};
use crate::edge::request::{RpcCall, check_shown};
use crate::edge::{Edge, WriteMode};
use crate::rpc::paging;

pub(super) async fn record(
    edge: &Edge,
    ask: RpcCall<operator::RecordDrillRequest>,
) -> Result<operator::RecordDrillResponse, Refusal> {
    let body = &ask.body;
    let key = ask.key(&body.request_id, edge.keyring())?;
    let given = body.result.clone().unwrap_or_default();
    let kind = DrillKind::from_name(&given.kind).ok_or_else(|| {
        let should_be = "planned, primary-off or failover-and-return";
        Refusal::malformed(Field::Required("kind"), should_be)
    })?;
    check_shown("detail", &given.detail)?;
    let session = (!given.session.is_empty()).then(|| read_session(&given.session));
    let result = DrillResult {
        kind,
        session: session.transpose()?,
        passed: given.passed,
        bundle: convert::read_digest(&given.bundle_digest, "bundle_digest")?,
        detail: given.detail,
    };
    let line = edge.router().line(&ask)?;
    let command = domain::Command::Script(script::Command::RecordDrill(result));
    let request = (Some(key), WriteMode::from_flag(body.validate_only));
    edge.propose_or_validate(&ask, &line, request, command)
        .await?;
    Ok(operator::RecordDrillResponse {})
}

pub(super) async fn list(
    edge: &Edge,
    ask: RpcCall<operator::ListDrillsRequest>,
) -> Result<operator::ListDrillsResponse, Refusal> {
    let size = paging::read_size(ask.body.page_size)?;
    let after: u64 = paging::read_token(&ask.body.page_token)?.unwrap_or(0);
    let state = edge.router().view_main(&ask).await.state;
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
