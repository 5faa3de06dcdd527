//! The witness's gRPC service and its one file. The caller adds TLS, authenticates the nodes, and
//! attaches a `NodeCertificate` to each request.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use domain::apply::planted::{self, Fault};
use domain::primitives::encoding;
use domain::topology::cluster::KeyPin;
use domain::topology::witness::{
    Arbiter, Grant, NodeCertificate, Operation, Position, Record, Refusal, Request, Roster,
    SignedRecord, WitnessKey,
};
use domain::{CentreName, ClusterId, NodeId};
use proto::peer::v1 as peer;
use proto::peer::v1::witness_service_server::{WitnessService, WitnessServiceServer};
use serde::{Deserialize, Serialize};
use tokio::sync::Mutex;
use tokio::time::Instant;
use tonic::{Response, Status};

use crate::cluster::monitor::contacts::NodeCalls;
use crate::cluster::{Error, blocking};
use crate::replication::wire;
use crate::runtime::blocking::run_to_completion;
use crate::runtime::locks::lock;
use crate::storage::identity;

const FILE: &str = "record";
const CONTEXT: &[u8] = b"witness";
const REQUEST_BYTES_MAX: usize = 4 * 1024;
/// How often the file is written without need, so that a failed disk shows before a grant needs it.
const REWRITE_EVERY: Duration = Duration::from_secs(2);

/// Signs a record with the witness's key.
pub type RecordSigner = Box<dyn Fn(&Record) -> SignedRecord + Send + Sync>;

#[derive(Clone, Serialize, Deserialize)]
struct Stored {
    cluster: ClusterId,
    key: WitnessKey,
    arbiter: Arbiter,
    /// The latest roster that a member has reported. Until the first, every node is a member.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    roster: Option<Roster>,
}

impl Stored {
    /// Checks that the sender is a member, and adopts its roster if that is later.
    fn admit(&mut self, sender: Sender) -> Result<(), Refusal> {
        self.arbiter.record()?;
        // Check against the stored roster first. Otherwise a removed node could admit itself with a
        // roster of its own making.
        let mut both = self.roster.iter().zip(&sender.certificate);
        if both.any(|(roster, certificate)| !roster.admits(certificate)) {
            return Err(Refusal::NotMember);
        }
        let version = |roster: &Option<Roster>| roster.as_ref().map(|roster| roster.version);
        if version(&sender.roster) > version(&self.roster) {
            self.roster = sender.roster;
        }
        Ok(())
    }

    /// The roster without its version, which rises with every login and is not worth an fsync.
    fn members(&self) -> Option<(&BTreeSet<NodeId>, &BTreeSet<KeyPin>)> {
        self.roster
            .as_ref()
            .map(|roster| (&roster.slots, &roster.retired_keys))
    }
}

/// The node that sent a request.
struct Sender {
    /// `None` on a listener without TLS, as in the simulation.
    certificate: Option<NodeCertificate>,
    position: Option<Position>,
    roster: Option<Roster>,
}

/// A running witness. Clones are handles to the same one.
#[derive(Clone)]
pub struct Witness(Arc<Inner>);

struct Inner {
    cluster: ClusterId,
    file: PathBuf,
    signer: RecordSigner,
    started: Instant,
    stored: Mutex<Stored>,
    calls: NodeCalls,
    /// The time of the last write, or its error.
    written: std::sync::Mutex<Result<Instant, String>>,
}

impl Witness {
    /// Opens the witness's data folder, or creates it. No other process may use the folder.
    ///
    /// # Errors
    /// If the folder is damaged, cannot be written, or belongs to another cluster or key.
    #[crate::boxed]
    pub async fn open(
        data: &Path,
        cluster: ClusterId,
        key: WitnessKey,
        signer: RecordSigner,
    ) -> Result<Self, Error> {
        let file = data.join(FILE);
        let path = file.clone();
        let stored = blocking(move || {
            let stored = read(&path)?.unwrap_or_else(|| Stored {
                cluster,
                key,
                arbiter: Arbiter::default(),
                roster: None,
            });
            // The stored grants were given to one cluster under one key, and mean nothing for
            // another.
            if (stored.cluster, stored.key) != (cluster, key) {
                return Err(Error::Promotion(format!(
                    "{} belongs to witness {} of cluster {}; choose an empty data folder",
                    path.display(),
                    stored.key,
                    stored.cluster
                )));
            }
            // The last process may have stopped before its fsync.
            identity::write_record(&path, CONTEXT, &stored)?;
            Ok(stored)
        });
        Ok(Self(Arc::new(Inner {
            cluster,
            file,
            signer,
            stored: Mutex::new(stored.await?),
            started: Instant::now(),
            calls: NodeCalls::default(),
            written: Ok(Instant::now()).into(),
        })))
    }

    /// Returns the service, ready for a listener.
    #[must_use]
    pub fn server(&self) -> WitnessServiceServer<Self> {
        WitnessServiceServer::new(self.clone()).max_decoding_message_size(REQUEST_BYTES_MAX)
    }

    /// Returns the current record.
    ///
    /// # Errors
    /// `WentBack` if the witness runs on an old copy of its data.
    #[crate::boxed]
    pub async fn record(&self) -> Result<Record, Refusal> {
        self.0.stored.lock().await.arbiter.record().cloned()
    }

    /// Returns the error of the last write, if it failed.
    #[must_use]
    pub fn disk_problem(&self) -> Option<String> {
        lock(&self.0.written).clone().err()
    }

    async fn handle(
        self,
        sender: Sender,
        centre: CentreName,
        request: Request,
        dry_run: bool,
    ) -> Result<peer::DecideResponse, Error> {
        // The lock is held across the write, so each request sees the previous one's durable
        // result. The decision is made on a copy, which a dry run or a failed write discards.
        let mut stored = self.0.stored.lock().await;
        let mut next = stored.clone();
        let uptime_ms = u64::try_from(self.0.started.elapsed().as_millis()).unwrap_or(u64::MAX);
        if planted::is(Fault::WitnessClearsDegrade) {
            clear_unasked(&mut next.arbiter, &request, uptime_ms);
        }
        let position = sender.position;
        let admitted = next.admit(sender);
        let result = admitted.and_then(|()| {
            next.arbiter
                .handle_at(&centre, &request, position, uptime_ms)
        });
        if !dry_run {
            let record = next.arbiter.record();
            let is_new_record = record != stored.arbiter.record();
            let new_members = next.members().filter(|new| Some(*new) != stored.members());
            let is_fresh = lock(&self.0.written)
                .as_ref()
                .is_ok_and(|at| at.elapsed() < REWRITE_EVERY);
            let is_changed = encoding::encode(&next.arbiter) != encoding::encode(&stored.arbiter);
            // Fsync before responding: a grant that a crash made the witness forget could be
            // followed by the opposite one (I12). A refusal can change the state too, by setting
            // `went_back`.
            if is_changed || new_members.is_some() || !is_fresh {
                let (file, written) = (self.0.file.clone(), next.clone());
                #[cfg(feature = "simulation")]
                crate::simulated::files::sync_delay(&file).await;
                let wrote =
                    blocking(move || Ok(identity::write_record(&file, CONTEXT, &written)?)).await;
                let outcome = wrote
                    .as_ref()
                    .map(|()| Instant::now())
                    .map_err(Error::to_string);
                let before = std::mem::replace(&mut *lock(&self.0.written), outcome);
                if let (Ok(_), Err(error)) = (before, &wrote) {
                    tracing::error!(%error, "cannot store the witness's record");
                }
                wrote?;
            }
            if let Some((slots, keys)) = new_members {
                let (nodes, retired_keys) = (slots.len(), keys.len());
                tracing::info!(nodes, retired_keys, "stored the cluster's members");
            }
            if is_new_record {
                log_change(record);
            }
            *stored = next;
        }
        // Sign the stored record, never the copy, so that a dry run yields no usable grant. A
        // witness that went back signs nothing.
        let signed = stored.arbiter.record().ok().map(&self.0.signer);
        let (record, refusal) = (
            signed.map(|signed| encoding::encode(&signed)),
            result.err().map(|refusal| encoding::encode(&refusal)),
        );
        Ok(peer::DecideResponse {
            record: record.unwrap_or_default().into(),
            refusal: refusal.unwrap_or_default().into(),
            recent_nodes: Vec::from_iter(self.0.calls.recent().iter().map(|slot| slot.0)),
        })
    }
}

fn read(file: &Path) -> Result<Option<Stored>, Error> {
    identity::read_record(file, CONTEXT).map_err(|error| {
        let identity::Error::Damaged { why, .. } = &error else {
            return error.into();
        };
        Error::Promotion(format!(
            "{} is damaged: {why}; do not restore it, but set up a new witness and run tidemark \
             witness replace",
            file.display()
        ))
    })
}

fn log_change(record: Result<&Record, Refusal>) {
    let Ok(record) = record else {
        tracing::error!("{}", Refusal::WentBack);
        return;
    };
    let primary = record.tenure.as_ref().map(|tenure| tenure.primary.as_str());
    let text = match record.grant {
        None => "the secondary is in sync; no grant is in force",
        Some(Grant::Degrade) => "granted: the primary may degrade",
        Some(Grant::Promote) => "granted: the secondary may promote",
    };
    tracing::info!(sequence = record.sequence, primary, "{text}");
}

/// The planted fault `WitnessClearsDegrade`.
fn clear_unasked(arbiter: &mut Arbiter, request: &Request, uptime_ms: u64) {
    if let (Operation::Read, Ok(record)) = (request.operation, arbiter.record())
        && record.grant == Some(Grant::Degrade)
    {
        let clear = Request {
            seen: record.sequence,
            operation: Operation::Clear,
            ..request.clone()
        };
        let _refused = arbiter.handle(&request.tenure.primary, &clear, uptime_ms);
    }
}

#[crate::boxed]
impl WitnessService for Witness {
    async fn decide(
        &self,
        request: tonic::Request<peer::DecideRequest>,
    ) -> Result<Response<peer::DecideResponse>, Status> {
        let certificate = request.extensions().get::<NodeCertificate>().copied();
        let message = request.into_inner();
        if wire::read_cluster(&message.cluster)? != self.0.cluster {
            let why = format!("this witness belongs to cluster {}", self.0.cluster);
            return Err(Status::failed_precondition(why));
        }
        if let Some(certificate) = certificate {
            self.0.calls.record(certificate.slot);
        }
        let malformed = |error: &dyn ToString| Status::invalid_argument(error.to_string());
        let centre = CentreName::parse(&message.centre).map_err(|error| malformed(&error))?;
        let request = encoding::decode(&message.request).map_err(|error| malformed(&error))?;
        let roster = (!message.roster.is_empty()).then(|| encoding::decode(&message.roster));
        let roster = roster.transpose().map_err(|error| malformed(&error))?;
        let position = (!message.position.is_empty()).then(|| encoding::decode(&message.position));
        let sender = Sender {
            certificate,
            position: position.transpose().map_err(|error| malformed(&error))?,
            roster,
        };
        // A cancelled call must not leave the disk ahead of the memory.
        let handled =
            run_to_completion(
                self.clone()
                    .handle(sender, centre, request, message.dry_run),
            );
        handled.await.map(Response::new).map_err(|error| {
            Status::unavailable(format!("the witness cannot store its record: {error}"))
        })
    }
}
