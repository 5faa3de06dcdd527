//! Handlers for promotion. The work is done by [`Coordinator`].

use proto::operator::v1 as operator;
use tokio::time::Instant;

use super::message;
use crate::convert;
use crate::convert::status::{Field, Refusal};
use crate::edge::Edge;
use crate::edge::approvals;
use crate::edge::request::RpcCall;
use crate::failover::{Coordinator, Fencing};

/// The failover coordinator of this node.
#[must_use]
#[allow(unreachable_pub, reason = "`simulated` re-exports it")]
pub fn coordinator(edge: &Edge) -> Coordinator<'_> {
    Coordinator {
        node: edge.node(),
        entropy: edge.entropy(),
        fence_hook: edge.parts().fence_hook.as_deref(),
        pending: edge.pending_promotion(),
    }
}

pub(super) async fn assess(
    edge: &Edge,
    call: RpcCall<operator::AssessPromotionRequest>,
) -> Result<operator::AssessPromotionResponse, Refusal> {
    let coordinator = coordinator(edge);
    let centre = coordinator.promotable_centre().await?;
    let what = match &call.reason {
        Some(reason) => format!("assessment of {}: {reason}", centre.name),
        None => format!("assessment of {}", centre.name),
    };
    edge.reads()
        .record(&call, &edge.node().main().state(), &what, 0)?;
    let assessment = coordinator.assess(&centre).await?;
    let pending = edge.pending_promotion().read();
    let (nodes, uncommitted) = (
        assessment.reports.0.iter(),
        assessment.best.uncommitted.iter(),
    );
    let old_primary = assessment.old_primary.map(|name| name.to_string());
    Ok(operator::AssessPromotionResponse {
        nodes: nodes.map(message::frozen_node).collect(),
        terms: Some(operator::PromotionTerms {
            // Send an empty list, not `None`. A client that returns this message unchanged then
            // declares no node dead.
            dead_nodes: Some(operator::DeadNodes::default()),
            ..message::terms(&assessment.terms)
        }),
        claim_reason: assessment.loss_reason.to_owned(),
        primary_heard_node_ids: assessment.reachable.iter().map(|node| node.0).collect(),
        primary: old_primary.unwrap_or_default(),
        best_loss: message::loss(assessment.best_loss).into(),
        was_sealed: assessment.was_frozen,
        contested: assessment.is_contested,
        now_time: Some(convert::time(edge.now(&edge.node().main().state()))),
        uncommitted: uncommitted.map(message::entry).collect(),
        uncommitted_count: assessment.best.uncommitted_count,
        witness_would_grant: assessment.witness == Some(Ok(())),
        witness_problem: assessment.witness.and_then(Result::err).unwrap_or_default(),
        waiting: pending.as_ref().map(|(terms, _)| message::terms(terms)),
        approvers: pending
            .map(|(_, by)| by.keys().map(ToString::to_string).collect())
            .unwrap_or_default(),
    })
}

pub(super) async fn promote(
    edge: &Edge,
    call: RpcCall<operator::PromoteRequest>,
) -> Result<operator::PromoteResponse, Refusal> {
    let began = Instant::now();
    let terms = call.body.terms.as_ref();
    let terms = terms.ok_or_else(|| Refusal::malformed(Field::Required("terms"), "set"))?;
    let dead = message::read_dead_nodes(terms);
    let terms = message::read_terms(terms)?;
    let primary = terms.centre.to_string();
    let coordinator = coordinator(edge);
    let progress = coordinator.approve(terms, &dead, |state, act| {
        approvals::verify_approval(edge, &call, state, call.body.approval.as_ref(), act)
    });
    let progress = progress.await?;
    let counts = operator::PromoteResponse {
        approval_count: progress.approvals,
        needed_count: progress.needed,
        ..operator::PromoteResponse::default()
    };
    let Some(decision) = progress.decision else {
        return Ok(counts);
    };
    coordinator.start(&decision).await?;
    let fence = match decision.fencing {
        Fencing::Acknowledged => operator::Fence::Acknowledged,
        Fencing::Hook => operator::Fence::Hook,
        Fencing::Witness => operator::Fence::Witness,
        Fencing::None => operator::Fence::None,
    };
    Ok(operator::PromoteResponse {
        primary,
        fence: fence.into(),
        loss: message::loss(decision.loss).into(),
        loss_entries: message::loss_entries(decision.loss),
        loss_reason: decision.loss_reason.to_owned(),
        duration: prost_types::Duration::try_from(began.elapsed()).ok(),
        ..counts
    })
}

pub(super) async fn release(
    edge: &Edge,
    call: RpcCall<operator::ReleaseSealsRequest>,
) -> Result<operator::ReleaseSealsResponse, Refusal> {
    let coordinator = coordinator(edge);
    let centre = coordinator.releasable_centre()?;
    let reason = call.reason(&call.body.reason)?;
    let what = format!("seals of {} released: {reason}", centre.name);
    edge.reads()
        .record(&call, &edge.node().main().state(), &what, 0)?;
    let released = coordinator.release(&centre).await;
    Ok(operator::ReleaseSealsResponse {
        node_ids: released.iter().map(|node| node.0).collect(),
    })
}
