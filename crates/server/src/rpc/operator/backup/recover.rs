//! Compares a loaded backup with the main line, and recovers deleted accounts from it.

use std::sync::Arc;
use std::time::Duration;

use consensus::Proposal;
use consensus::cluster::audit::TrailCatalog;
use credential::keys::associated::AssociatedData;
use domain::access::keys::account_secrets_mut;
use domain::apply::outcome;
use domain::recovery::{Batch, RecoveryPlan, Scope, TrailReplay, difference};
use domain::topology::cluster;
use domain::{Command, OperatorId, Rejection, State};
use futures::{StreamExt as _, stream};
use proto::operator::v1 as wire;
use tokio::task::spawn_blocking;
use tokio::time::Instant;

use crate::convert;
use crate::convert::status::{Field, Refusal};
use crate::edge::approvals::{self, approval_request};
use crate::edge::backup_file::VerifiedBackup;
use crate::edge::request::{CallHead, RpcCall};
use crate::edge::{Edge, WriteMode};
use crate::identity::Caller;
use crate::rpc::ResponseStream;

const LINES_PER_MESSAGE: usize = 256;
const PAUSE_MAX: Duration = Duration::from_millis(100);
const ROWS_PER_READ: usize = 16_384;

pub(super) fn operator(call: &CallHead) -> Result<OperatorId, Refusal> {
    let Caller::Operator(id) = &call.caller else {
        let why = "only operators can compare or recover a backup".to_owned();
        return Err(Refusal::NotAllowed { why });
    };
    Ok(id.clone())
}

/// A loaded backup beside the current state.
struct Comparison {
    loaded: Arc<VerifiedBackup>,
    live: Arc<State>,
    scope: Option<Scope>,
    operator: OperatorId,
}

impl Comparison {
    async fn new(
        edge: &Edge,
        call: &CallHead,
        selection: Option<&wire::BackupSelection>,
    ) -> Result<Self, Refusal> {
        let operator = operator(call)?;
        let malformed = |should_be: &str| Refusal::malformed(Field::Other("selection"), should_be);
        let selection = selection.ok_or_else(|| malformed("set"))?;
        let scope = match (selection.participant.as_str(), selection.account.as_str()) {
            ("", "") => None,
            (id, "") => Some(id.parse().map(Scope::Participant)),
            ("", id) => Some(id.parse().map(Scope::Account)),
            _ => return Err(malformed("one participant or one account")),
        };
        let scope = scope
            .transpose()
            .map_err(|error| malformed(&error.to_string()))?;
        let loaded = edge.loaded_backup().borrow().clone();
        let loaded = loaded.filter(|one| one.backup.id.to_string() == selection.backup);
        let loaded = loaded
            .ok_or_else(|| malformed("the backup that this node loaded last; load it again"))?;
        let (_, live) = edge.router().read_latest(call).await?;
        let is_known = [&live, &loaded.state].iter().any(|state| match &scope {
            Some(Scope::Participant(id)) => state.participant(id).is_some(),
            Some(Scope::Account(id)) => state.account(id).is_some(),
            None => true,
        });
        if let Some(scope) = scope.as_ref().filter(|_| !is_known) {
            let problem = format!("neither the backup nor the cluster has {scope}");
            return Err(Refusal::rejected(
                Rejection::BadValues(vec![problem]),
                edge.now(&live),
            ));
        }
        Ok(Self {
            loaded,
            live,
            scope,
            operator,
        })
    }

    async fn plan(self, edge: &Edge) -> Result<RecoveryPlan, Refusal> {
        let (now, id) = (edge.now(&self.live), self.loaded.backup.id);
        let rejected = |rejection| Refusal::rejected(rejection, now);
        let scope = self.scope.ok_or_else(|| {
            Refusal::malformed(Field::Other("selection"), "one participant or one account")
        })?;
        let begun = spawn_blocking(move || {
            TrailReplay::new(
                Arc::clone(&self.loaded.state),
                self.live,
                scope,
                self.operator,
            )
            .map(Box::new)
        });
        let mut replay = begun.await.map_err(Refusal::internal)?.map_err(rejected)?;
        let catalog = TrailCatalog::new(edge.node().audit());
        // Records that cannot be read become a gap, which holds the accounts.
        let history = catalog.main_history().await.ok();
        while let Some((history, from)) = history.as_ref().zip(replay.next_sequence()) {
            let rows = catalog
                .main_rows(history, from, ROWS_PER_READ)
                .await
                .unwrap_or_default();
            if rows.is_empty() {
                break;
            }
            let added = spawn_blocking(move || {
                rows.iter()
                    .try_for_each(|row| replay.add(row))
                    .map(|()| replay)
            });
            replay = added.await.map_err(Refusal::internal)?.map_err(rejected)?;
        }
        let plan = spawn_blocking(move || replay.finish(id)).await;
        plan.map_err(Refusal::internal)?.map_err(rejected)
    }
}

pub(super) async fn diff(
    edge: &Edge,
    call: RpcCall<wire::DiffBackupRequest>,
) -> Result<ResponseStream<wire::DiffBackupResponse>, Refusal> {
    let both = Comparison::new(edge, &call, call.body.selection.as_ref()).await?;
    let filter = format!(
        "backup={} {}",
        both.loaded.backup.id,
        convert::text_or_empty(both.scope.as_ref())
    );
    let (live, mut common) = (Arc::clone(&both.live), wire::DiffBackupResponse::default());
    let lines = if call.body.recovery {
        let plan = both.plan(edge).await?;
        common.delete_time = Some(convert::time(plan.terms.deleted_at));
        common.gap = plan.gap.unwrap_or_default();
        plan.lines
    } else {
        let lines = spawn_blocking(move || {
            difference::between(&both.loaded.state, &both.live, both.scope.as_ref())
        });
        lines.await.map_err(Refusal::internal)?
    };
    edge.reads().record(&call, &live, &filter, lines.len())?;
    let lines = stream::iter(lines).map(|one| wire::BackupDifference {
        kind: one.kind,
        id: one.id,
        change: one.change,
        details: one.details,
    });
    let message = move |differences| {
        Ok(wire::DiffBackupResponse {
            differences,
            ..common.clone()
        })
    };
    Ok(lines.chunks(LINES_PER_MESSAGE).map(message).boxed())
}

pub(super) async fn approve(
    edge: &Edge,
    call: RpcCall<wire::RecoverBackupRequest>,
) -> Result<wire::RecoverBackupResponse, Refusal> {
    let (body, request) = (&call.body, approval_request(edge, &call)?);
    let reason = call.reason(&body.reason)?;
    let seen = convert::read_digest(&body.difference_digest, "difference_digest")?;
    let plan = Comparison::new(edge, &call, body.selection.as_ref())
        .await?
        .plan(edge)
        .await?;
    if plan.terms.difference != seen {
        return Err(Refusal::EtagMismatch);
    }
    let terms = Box::new(plan.terms);
    let command = Command::Cluster(cluster::Command::ApproveRecovery { terms, reason });
    let (approval_count, needed_count) = approvals::approve(edge, &call, request, command).await?;
    let mut response = wire::RecoverBackupResponse {
        approval_count,
        needed_count,
        ..Default::default()
    };
    if request.write_mode == WriteMode::Commit && approval_count >= needed_count {
        let held = plan.batches.first().filter(|batch| batch.terms.is_held);
        response.held_history = convert::text_or_empty(held.map(|batch| &batch.history));
        // The task goes on if the operator's connection ends.
        let task = tokio::spawn(carry_out(edge.clone(), plan.batches));
        response.account_count = task.await.map_err(Refusal::internal)??;
    }
    Ok(response)
}

/// Proposes the batches, and returns the number of accounts.
async fn carry_out(edge: Edge, batches: Vec<Batch>) -> Result<u64, Refusal> {
    let mut count = 0;
    for mut batch in batches {
        let began = Instant::now();
        // The backup's key may be retired.
        for (place, value) in batch.accounts.iter_mut().flat_map(account_secrets_mut) {
            let current =
                edge.keyring()
                    .reencrypt(value, &AssociatedData::for_place(&place), edge.entropy());
            if let Some(current) = current.map_err(Refusal::internal)? {
                *value = current;
            }
        }
        count += batch.accounts.len() as u64;
        let command = Command::Cluster(cluster::Command::Recover(Box::new(batch)));
        let outcome = edge
            .node()
            .main()
            .propose(Proposal::by_node(edge.node().id(), command))
            .await?;
        if let outcome::Result::Rejected(rejection) = outcome.result {
            return Err(Refusal::rejected(rejection, outcome.clock));
        }
        // Leave the line to other callers for most of the time.
        tokio::time::sleep((2 * began.elapsed()).min(PAUSE_MAX)).await;
    }
    Ok(count)
}
