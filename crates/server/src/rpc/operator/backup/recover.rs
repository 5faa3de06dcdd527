//! Compares a loaded backup with the main line, and recovers deleted accounts from it.

use std::sync::Arc;
use std::time::Duration;

use consensus::Proposal;
use consensus::cluster::audit::TrailCatalog;
use credential::keys::associated::AssociatedData;
use domain::access::keys::account_secrets_mut;
use domain::apply::outcome;
use domain::audit::Row;
use domain::recovery::{Batch, RecoveryPlan, Scope, TrailReplay, difference};
use domain::topology::cluster;
use domain::{Command, OperatorId, ParticipantId, Rejection, State, UnixMs};
use evidence::export::joined::RowSink;
use futures::{StreamExt as _, stream};
use proto::operator::v1 as wire;
use tokio::task::spawn_blocking;
use tokio::time::Instant;
use tonic::Streaming;

use crate::convert;
use crate::convert::status::{Field, Refusal};
use crate::edge::approvals::{self, approval_request};
use crate::edge::backup_file::VerifiedBackup;
use crate::edge::request::{CallHead, RpcCall};
use crate::edge::{Edge, WriteMode};
use crate::identity::Caller;
use crate::rpc::ResponseStream;
use crate::rpc::dispatch::next_chunk;
use crate::rpc::fields::read_user;
use crate::rpc::trail_upload::{self, FileChunk, KeptUploads, OlderRecords, missing_archive};

const LINES_PER_MESSAGE: usize = 256;
const PAUSE_MAX: Duration = Duration::from_millis(100);
const ROWS_PER_READ: usize = 16_384;

static LOADED_TRAILS: KeptUploads<LoadedTrail> = KeptUploads::new();

/// A backup's accounts, brought up to date with the archived records that follow it.
struct LoadedTrail {
    backup: Arc<VerifiedBackup>,
    scope: Option<Scope>,
    replay: Box<TrailReplay>,
}

impl RowSink for LoadedTrail {
    fn add(&mut self, row: &Row) -> Result<(), String> {
        self.replay.add(row).map_err(|_| {
            format!(
                "record {} does not continue the backup; if a promotion dropped the backup's last changes, use an earlier one",
                row.sequence
            )
        })
    }
}

pub(super) fn operator(call: &CallHead) -> Result<OperatorId, Refusal> {
    let Caller::Operator(id) = &call.caller else {
        let why = "only operators can compare or recover a backup".to_owned();
        return Err(Refusal::NotAllowed { why });
    };
    Ok(id.clone())
}

/// Finds the selected participant or account in the first of the states that has it.
fn read_scope(
    selection: &wire::BackupSelection,
    states: [&State; 2],
    now: UnixMs,
) -> Result<Option<Scope>, Refusal> {
    let malformed = |should_be: &str| Refusal::malformed(Field::Other("selection"), should_be);
    let (found, wanted) = match (selection.participant.as_str(), selection.account.as_str()) {
        ("", "") => return Ok(None),
        (id, "") => {
            let id = ParticipantId::parse(id).map_err(|error| malformed(&error.to_string()))?;
            let is_known = states.iter().any(|state| state.participant(&id).is_some());
            let wanted = format!("participant {id}");
            (is_known.then_some(Scope::Participant(id)), wanted)
        }
        ("", text) => {
            let user = read_user(text).ok_or_else(|| malformed("a user id or a login name"))?;
            // The address may be another person's in only one of the states.
            let mut found = None;
            for state in states {
                let id = user.resolve(state, None)?;
                found = found.or(id.filter(|id| state.account(id).is_some()));
            }
            let wanted = format!("account {}", user.as_str());
            (found.map(Scope::Account), wanted)
        }
        _ => return Err(malformed("one participant or one account")),
    };
    found.map(Some).ok_or_else(|| {
        let problem = format!("neither the backup nor the cluster has {wanted}");
        Refusal::rejected(Rejection::BadValues(vec![problem]), now)
    })
}

/// A loaded backup beside the current state.
struct Comparison {
    loaded: Arc<VerifiedBackup>,
    live: Arc<State>,
    scope: Option<Scope>,
    operator: OperatorId,
    trail: Option<Arc<LoadedTrail>>,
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
        let trail = LOADED_TRAILS.get(selection.trail)?;
        // A long upload of archives may outlast the loaded backup.
        let loaded = trail.as_ref().map(|trail| Arc::clone(&trail.backup));
        let loaded = loaded.or_else(|| edge.loaded_backup().borrow().clone());
        let loaded = loaded.filter(|one| one.backup.id.to_string() == selection.backup);
        let loaded = loaded
            .ok_or_else(|| malformed("the backup that this node loaded last; load it again"))?;
        let (_, live) = edge.router().read_latest(call).await?;
        let scope = read_scope(selection, [&loaded.state, &live], edge.now(&live))?;
        if trail.as_ref().is_some_and(|trail| trail.scope != scope) {
            return Err(malformed("the selection that the trail was loaded for"));
        }
        Ok(Self {
            loaded,
            live,
            scope,
            operator,
            trail,
        })
    }

    /// Starts at the backup, or at the end of the loaded archives.
    async fn begin_replay(self, edge: &Edge) -> Result<Box<TrailReplay>, Refusal> {
        let now = edge.now(&self.live);
        let scope = self.scope.ok_or_else(|| {
            Refusal::malformed(Field::Other("selection"), "one participant or one account")
        })?;
        let (backup, live) = (Arc::clone(&self.loaded.state), self.live);
        let (operator, trail) = (self.operator, self.trail);
        let begun = spawn_blocking(move || {
            let replay = match trail {
                Some(trail) => trail.replay.resume(live),
                None => TrailReplay::new(backup, live, scope, operator),
            };
            replay.map(Box::new)
        });
        let begun = begun.await.map_err(Refusal::internal)?;
        begun.map_err(|rejection| Refusal::rejected(rejection, now))
    }

    async fn plan(self, edge: &Edge) -> Result<RecoveryPlan, Refusal> {
        let (now, id) = (edge.now(&self.live), self.loaded.backup.id);
        let rejected = |rejection| Refusal::rejected(rejection, now);
        let mut replay = self.begin_replay(edge).await?;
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

pub(super) async fn load_trail(
    edge: &Edge,
    call: RpcCall<Streaming<wire::LoadTrailRequest>>,
) -> Result<wire::LoadTrailResponse, Refusal> {
    let RpcCall { head, mut body } = call;
    let first = next_chunk(&mut body).await?;
    let mut both = Comparison::new(edge, &head, first.selection.as_ref()).await?;
    both.trail = None;
    let (backup, scope) = (Arc::clone(&both.loaded), both.scope.clone());
    let from = backup.backup.audit.sequence;
    let trail = LoadedTrail {
        backup,
        scope,
        replay: both.begin_replay(edge).await?,
    };
    let reader = OlderRecords::reader(edge, from, trail).await?;
    let split = |message: wire::LoadTrailRequest| FileChunk {
        file: message.file,
        chunk: message.chunk,
        last: message.last,
    };
    let (older, extent) = trail_upload::read(first, &mut body, split, reader)
        .await?
        .finish();
    // Records before a hole are not proven, and a forged one could grant a role.
    match older.finish()? {
        (_, Some(records)) => Err(missing_archive(&records)),
        (trail, None) => Ok(wire::LoadTrailResponse {
            trail: LOADED_TRAILS.keep(trail),
            warnings: extent.warnings(),
        }),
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
    if let Some(Scope::Account(id)) = &both.scope {
        common.user_id = id.to_string();
    }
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
