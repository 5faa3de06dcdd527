//! An operator's connection to the cluster. Every node forwards calls to the leader, so any node
//! that responds will do.

pub mod approval;
mod change;
pub mod mailbox;
pub mod protection;
pub mod queries;
pub mod tls;
pub mod token;

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use client::{RequestIds, Tls};
use proto::ErrorReason;
use proto::header;
use proto::operator::v1::{self as operator, AnswerState, GetStatusRequest, GetStatusResponse};
use proto::{admin::v1 as admin, audit::v1 as audit};
use tokio::task::JoinSet;
use tonic::transport::Channel;
use tonic::{Request, Status};

use crate::args::{Change, Connection};
use crate::exit::{Exit, Failure};
use crate::operator::approval::{LinePosition, Signer};
use crate::profile::{Identity, Profile};
use crate::render::Output;
use crate::render::refusal::{self, RequestKind};
use crate::render::{local_time, wire};

/// How long a node may take to respond to the first status request.
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);
/// How long to wait for one node before also trying the next. A dead machine sends no error.
const HEAD_START: Duration = Duration::from_secs(1);
/// The largest response accepted from a node.
const MESSAGE_BYTES_MAX: usize = 16 * 1024 * 1024;

/// Returns a channel to `address` that connects on first use.
///
/// # Errors
/// If a PEM file or the key's token cannot be used, or the address is invalid.
pub fn dial(profile: &Profile, identity: &Identity, address: &str) -> Result<Channel, Failure> {
    if let Some(key) = token::key(profile, identity)? {
        return token::channel(profile, identity, key, address);
    }
    let file = profile.file();
    let tls = Tls::from_pem(
        &profile.text(&file.ca)?,
        &profile.text(&identity.cert)?,
        &profile.text(&identity.key)?,
        &file.server_name,
    );
    tls.channel(address).map_err(|error| {
        if let Err(failure) = self::tls::check_files(profile, identity) {
            return failure;
        }
        Failure::pre_check(error.to_string()).next("check the addresses and files in the profile")
    })
}

/// Set when a change was committed while replication to the secondary centre was asynchronous.
static DEGRADED: AtomicBool = AtomicBool::new(false);
/// Set when a node served a read from its own state, without the leader or the secondary centre.
static UNCONFIRMED: AtomicBool = AtomicBool::new(false);
/// The warning for an unconfirmed read.
pub const UNCONFIRMED_WARNING: &str = "not confirmed: this is one node's local view. It may be out \
    of date, or include changes that the other centre lacks\n  next: tidemark status";

/// Whether this process made a change that is lost if the primary centre fails now.
#[must_use]
pub fn was_degraded() -> bool {
    DEGRADED.load(Ordering::Relaxed)
}

/// Whether this process read something that the leader or the secondary centre did not confirm.
#[must_use]
pub fn was_unconfirmed() -> bool {
    UNCONFIRMED.load(Ordering::Relaxed)
}

/// A successful change makes a warning about the reads before it unnecessary.
fn clear_unconfirmed<T>(answer: &Result<tonic::Response<T>, Status>) {
    if answer.is_ok() {
        UNCONFIRMED.store(false, Ordering::Relaxed);
    }
}

/// The slot of a node id. A replaced node keeps its slot and addresses: 1 becomes 1001.
pub fn slot(id: u64) -> u64 {
    domain::NodeId(id).slot().0
}

/// Whether the node that sent this status is stalled itself, so that its view is out of date.
pub fn is_stalled(status: &GetStatusResponse) -> bool {
    let mut nodes = status.nodes.iter();
    nodes.any(|node| node.node_id == status.node_id && !node.stalls.is_empty())
}

/// Whether the responding node is no member: a promotion has stopped it, or it is in no centre.
#[must_use]
pub fn is_outside(status: &GetStatusResponse) -> bool {
    !status.promoted_centre.is_empty() || status.node_centre.is_empty()
}

/// The failure for a node that runs, but does not accept the caller.
fn unregistered_failure(status: &Status) -> Option<Failure> {
    let reason = refusal::reason(status)
        .filter(|name| ErrorReason::parse(name) == Some(ErrorReason::CallerNotRegistered))?;
    let what = format!("the cluster refuses you: {}", refusal::describe(status));
    let next = "ask another operator to run tidemark caller list, and tidemark session \
                answer-holds --list for a hold; see docs/rules/certificates.md#callers";
    Some(Failure {
        reason: Some(reason),
        ..Failure::pre_check(what).next(next)
    })
}

/// An operator's connection to one node.
#[derive(Debug, Clone)]
pub struct Operator {
    channel: Channel,
    signer: Signer,
    node: u64,
    /// The id from `--node`, if it is higher than the profile's id for that slot, as after a
    /// replacement.
    expected_id: Option<u64>,
    timeout: Duration,
    /// Follows the cluster's clock, if that is simulated.
    ids: RequestIds,
    /// The line that every request names, if any.
    line: Option<&'static str>,
}

impl Operator {
    /// Connects to the node that the flags name, or to the first that responds. A stalled node is
    /// used only if no healthy one responds, and a node fenced by a promotion only after that.
    ///
    /// # Errors
    /// If the profile lacks the operator or the node, or no node answers.
    pub async fn connect(flags: &Connection) -> Result<Self, Failure> {
        let profile = Profile::read(&flags.profile)?;
        Self::first(Self::each(flags, &profile)?).await
    }

    /// Returns the first of these nodes that responds.
    ///
    /// # Errors
    /// If none does.
    pub async fn first(nodes: Vec<Self>) -> Result<Self, Failure> {
        let (mut failures, mut stalled, mut fenced) = (Vec::new(), None, None);
        let mut unregistered = None;
        let (mut left, mut probes) = (nodes.into_iter(), JoinSet::new());
        loop {
            if let Some(node) = left.next() {
                probes.spawn(async move {
                    let answer = node.probe().await;
                    (node, answer)
                });
            } else if probes.is_empty() {
                break;
            }
            let answer = match left.len() {
                0 => probes.join_next().await,
                _ => {
                    let answer = tokio::time::timeout(HEAD_START, probes.join_next()).await;
                    answer.ok().flatten()
                }
            };
            match answer {
                Some(Ok((node, Ok(status)))) => {
                    node.check_id(&status)?;
                    if is_outside(&status) {
                        fenced = fenced.or(Some(node));
                    } else if is_stalled(&status) {
                        stalled = stalled.or(Some(node));
                    } else {
                        return Ok(node);
                    }
                }
                Some(Ok((node, Err(status)))) => {
                    unregistered = unregistered.or_else(|| unregistered_failure(&status));
                    failures.push(format!(
                        "node {}: {}",
                        node.node,
                        refusal::describe(&status)
                    ));
                }
                Some(Err(error)) => failures.push(error.to_string()),
                None => {}
            }
        }
        if let Some(node) = stalled.or(fenced) {
            return Ok(node);
        }
        if let Some(failure) = unregistered {
            return Err(failure);
        }
        failures.sort_unstable();
        let what = format!("no node answers:\n  {}", failures.join("\n  "));
        let next = tls::next_step(&what).unwrap_or(
            "start the nodes with `tidemark serve`, or check the addresses in the profile. If a \
             node rejects your certificate, its log gives the reason after \"a TLS handshake \
             failed\"",
        );
        Err(Failure::new(Exit::PreCheck, what)
            .with_reason(crate::exit::UNREACHABLE)
            .next(next))
    }

    fn check_id(&self, status: &GetStatusResponse) -> Result<(), Failure> {
        match self.expected_id {
            Some(id) if id != status.node_id => Err(Failure::usage(format!(
                "there is no node {id}: the machine in that slot runs as node {}",
                status.node_id
            ))
            .next(format!("use --node {}", status.node_id))),
            Some(_) | None => Ok(()),
        }
    }

    /// As `connect`, to a node of this centre.
    ///
    /// # Errors
    /// As `connect`, and if the profile has no such node there.
    pub async fn connect_at(flags: &Connection, centre: &str) -> Result<Self, Failure> {
        let profile = Profile::read(&flags.profile)?;
        let there = profile.nodes().iter();
        let there = there.filter(|node| node.centre.as_str() == centre);
        let there: Vec<u64> = there.map(|node| node.id).collect();
        let mut nodes = Self::each(flags, &profile)?;
        nodes.retain(|node| there.contains(&node.node));
        if nodes.is_empty() {
            let what = match flags.node {
                Some(only) => format!("the profile has no node {only} in {centre}"),
                None => format!("the profile has no node in {centre}"),
            };
            return Err(Failure::usage(what));
        }
        Self::first(nodes).await
    }

    /// Like `connect`, but prefers the serving centre, where account changes must be made. Between
    /// sessions, any node accepts them.
    ///
    /// # Errors
    /// As `connect`.
    pub async fn serving(flags: &Connection) -> Result<Self, Failure> {
        let first = Self::connect(flags).await?;
        let status = first.status().await?;
        let mut others = status.centres.iter();
        let other = others.find(|centre| centre.centre != status.node_centre);
        let login = (status.assessment.as_ref()).and_then(|found| found.login.as_ref());
        // Without the link, only the other centre knows whether it serves.
        let is_unknown = login.is_some_and(|answer| answer.state() == AnswerState::Unknown);
        if let Some(other) = other.filter(|centre| centre.serving || is_unknown)
            && flags.node.is_none()
            && let Ok(found) = Self::connect_at(flags, &other.centre).await
            && (other.serving || found.is_at_serving_centre().await)
        {
            return Ok(found);
        }
        // If the other centre serves, this node will reject the change and name it.
        Ok(first)
    }

    async fn is_at_serving_centre(&self) -> bool {
        self.probe().await.is_ok_and(|status| {
            let mut centres = status.centres.iter();
            centres.any(|centre| centre.serving && centre.centre == status.node_centre)
        })
    }

    /// A connection to each node that the flags allow, connected or not.
    ///
    /// # Errors
    /// If the profile lacks the operator or the node.
    pub fn each(flags: &Connection, profile: &Profile) -> Result<Vec<Self>, Failure> {
        let identity = profile.actor(flags.operator.as_deref())?;
        let signer = Signer::read(profile, identity)?;
        let wanted = |id: u64| flags.node.is_none_or(|only| slot(only) == slot(id));
        let nodes = profile
            .nodes()
            .iter()
            .filter(|node| wanted(node.id))
            .map(|node| {
                Ok(Self {
                    channel: dial(profile, identity, &node.operator)?,
                    signer: signer.clone(),
                    node: node.id,
                    expected_id: flags.node.filter(|only| *only > node.id),
                    timeout: flags.timeout,
                    ids: RequestIds::default(),
                    line: None,
                })
            })
            .collect::<Result<Vec<Self>, Failure>>()?;
        match (nodes.is_empty(), flags.node) {
            (true, Some(only)) => Err(Failure::usage(format!("the profile has no node {only}"))
                .next("list the nodes: tidemark node list")),
            (true, None) | (false, _) => Ok(nodes),
        }
    }

    async fn probe(&self) -> Result<GetStatusResponse, Status> {
        let mut request = Request::new(GetStatusRequest::default());
        request.set_timeout(PROBE_TIMEOUT);
        // A frozen node ignores the request's own timeout.
        let mut client = self.cluster();
        let answer = tokio::time::timeout(PROBE_TIMEOUT, client.get_status(request)).await;
        let answer = answer.map_err(|_| Status::deadline_exceeded("no response in time"))?;
        let status = answer?.into_inner();
        local_time::set_zone(&status.time_zone);
        if status.simulated_clock {
            self.ids
                .set_cluster_time(wire::unix_ms(status.clock_time.as_ref()).0);
        }
        Ok(status)
    }

    /// Returns `--request-id`, or a new id.
    #[must_use]
    pub fn request_id(&self, change: &Change) -> uuid::Uuid {
        change.request_id.unwrap_or_else(|| self.ids.mint())
    }

    /// The cluster's time, as this machine knows it.
    #[must_use]
    pub fn now(&self) -> domain::UnixMs {
        domain::UnixMs(self.ids.now_ms())
    }

    /// Returns the node's position on the main line, for an approval. Call this before reading what
    /// is to be approved, so that the operator never signs for a later state than they saw.
    ///
    /// # Errors
    /// If the node does not answer, or has no main line yet.
    pub async fn seen(&self) -> Result<LinePosition, Failure> {
        LinePosition::from_status(&self.status().await?)
    }

    /// Returns the node's view of the cluster.
    ///
    /// # Errors
    /// If the node does not answer.
    pub async fn status(&self) -> Result<GetStatusResponse, Failure> {
        let request = self.request(GetStatusRequest::default(), None);
        read_response(self.cluster().get_status(request).await)
    }

    /// Prints the statement and signs it with the operator's key.
    ///
    /// # Errors
    /// If the key cannot be used.
    pub fn sign(
        &self,
        act: &domain::access::approval::Act,
        seen: &LinePosition,
        output: Output,
    ) -> Result<proto::approval::v1::Approval, Failure> {
        approval::show(act, seen, output);
        self.signer.sign(act, seen)
    }

    /// Like `sign`, for one of many operations that the caller has printed as a table.
    ///
    /// # Errors
    /// If the key cannot be used.
    pub fn sign_shown(
        &self,
        act: &domain::access::approval::Act,
        seen: &LinePosition,
    ) -> Result<proto::approval::v1::Approval, Failure> {
        self.signer.sign(act, seen)
    }

    /// Directs every request to [`header::MAIN`] or [`header::BRANCH`]. Nodes accept that only for
    /// removals of access, and for the reads that find their targets.
    #[must_use]
    pub fn on_line(mut self, line: &'static str) -> Self {
        self.line = Some(line);
        self
    }

    /// Extends the timeout, for calls whose work grows with the data.
    #[must_use]
    pub fn with_extra_time(mut self, extra: Duration) -> Self {
        self.timeout += extra;
        self
    }

    /// Returns `--timeout`.
    #[must_use]
    pub fn timeout(&self) -> Duration {
        self.timeout
    }

    /// The node's number.
    #[must_use]
    pub fn node(&self) -> u64 {
        self.node
    }

    /// Wraps a message in a request with the timeout and the reason for the audit trail.
    pub fn request<T>(&self, message: T, reason: Option<&str>) -> Request<T> {
        let mut request = Request::new(message);
        request.set_timeout(self.timeout);
        let rules = domain::state::RULES_VERSION.into();
        request.metadata_mut().insert(header::RULES, rules);
        if let Some(line) = self.line {
            let line = tonic::metadata::MetadataValue::from_static(line);
            request.metadata_mut().insert(header::LINE, line);
        }
        // Binary metadata, because the reason need not be ASCII.
        if let Some(reason) = reason {
            request.metadata_mut().insert_bin(
                "tidemark-reason-bin",
                tonic::metadata::MetadataValue::from_bytes(reason.as_bytes()),
            );
        }
        request
    }
}

/// Defines an accessor for each gRPC service that operators call.
macro_rules! services {
    ($($name:ident: $client:ty,)*) => {
        impl Operator {$(
            #[doc = concat!("Returns a `", stringify!($client), "` for this node.")]
            #[must_use]
            pub fn $name(&self) -> $client {
                <$client>::new(self.channel.clone()).max_decoding_message_size(MESSAGE_BYTES_MAX)
            }
        )*}
    };
}

services! {
    account: admin::account_service_client::AccountServiceClient,
    application: operator::application_service_client::ApplicationServiceClient,
    approvals: operator::approval_service_client::ApprovalServiceClient,
    audit: audit::audit_service_client::AuditServiceClient,
    retention: audit::retention_service_client::RetentionServiceClient,
    backup: operator::backup_service_client::BackupServiceClient,
    calendar: operator::calendar_service_client::CalendarServiceClient,
    canary: operator::canary_service_client::CanaryServiceClient,
    centre: operator::centre_service_client::CentreServiceClient,
    change_request: admin::change_request_service_client::ChangeRequestServiceClient,
    clock: operator::clock_service_client::ClockServiceClient,
    cluster: operator::cluster_service_client::ClusterServiceClient,
    import: admin::import_service_client::ImportServiceClient,
    keys: operator::key_service_client::KeyServiceClient,
    nodes: operator::node_service_client::NodeServiceClient,
    participant: admin::participant_service_client::ParticipantServiceClient,
    policy: operator::policy_service_client::PolicyServiceClient,
    readiness: admin::readiness_service_client::ReadinessServiceClient,
    registration: operator::registration_service_client::RegistrationServiceClient,
    revocation_list: operator::revocation_list_service_client::RevocationListServiceClient,
    script: operator::script_service_client::ScriptServiceClient,
    session: operator::session_service_client::SessionServiceClient,
}

/// Unwraps the response to a write without a request id. If the response is lost, the outcome is
/// unknown.
///
/// # Errors
/// The node's refusal.
pub fn write_response<T>(answer: Result<tonic::Response<T>, Status>) -> Result<T, Failure> {
    clear_unconfirmed(&answer);
    if let Ok(response) = &answer {
        protection::note_lowered(response.metadata());
    }
    answer
        .map(tonic::Response::into_inner)
        .map_err(|status| refusal::failure(&status, RequestKind::Act))
}

/// Unwraps the response to a read, and records whether it was unconfirmed.
///
/// # Errors
/// The node's refusal.
pub fn read_response<T>(answer: Result<tonic::Response<T>, Status>) -> Result<T, Failure> {
    let protection = answer
        .as_ref()
        .ok()
        .and_then(|answer| answer.metadata().get(header::PROTECTION));
    if protection.is_some_and(|value| value == header::UNCONFIRMED) {
        UNCONFIRMED.store(true, Ordering::Relaxed);
    }
    answer
        .map(tonic::Response::into_inner)
        .map_err(refusal::read_failure)
}
