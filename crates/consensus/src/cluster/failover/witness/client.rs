//! A node's connection to the witness. It verifies and remembers every record.

use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use domain::primitives::encoding;
use domain::schedule::session::withdrawn;
use domain::schedule::session::{Plan, unattended};
use domain::topology::witness::{
    self, Grant, KeyReader, Opening, Operation, Position, Refusal, Request, Roster, Settings,
    SignedRecord, Tenure, WitnessKey,
};
use domain::{CentreName, ClusterId, NodeId, SessionId, State};
use proto::peer::v1 as peer;
use proto::peer::v1::witness_service_client::WitnessServiceClient;
use tokio::time::Instant;
use tonic::transport::Channel;

use super::responses::Responses;
use crate::cluster::monitor::contacts::SIGN_OF_LIFE_MAX;
use crate::cluster::{Failover, LocalNode};
use crate::replication::transport::peers::root_cause;
use crate::runtime::locks::lock;

/// It allows for a new connection, and is shorter than the silence that permits a claim.
const CALL_TIMEOUT: Duration = Duration::from_secs(2);

/// Whether the key that a record names signed it for this cluster.
pub type RecordVerifier = fn(ClusterId, &SignedRecord) -> bool;

/// The witness's record after a request, and its refusal of that request, if any.
pub(super) type Reply = (SignedRecord, Option<Refusal>);

/// A node's connection to the witness.
pub struct WitnessClient {
    local: Arc<LocalNode>,
    failover: Failover,
    verifier: RecordVerifier,
    key_reader: KeyReader,
    /// The sequence number of the last claim that this process made.
    pub(crate) claimed: AtomicU64,
    /// Dropped after a failure, so that the next call uses the current certificates.
    channel: Mutex<Option<(Settings, Channel)>>,
    /// The result of the last call to this witness.
    contact: Mutex<Option<(WitnessKey, Result<SignedRecord, String>)>>,
    responses: Mutex<Responses>,
    /// The nodes that the witness last named as its callers, and when it did.
    heard: Mutex<Option<(Instant, Vec<u64>)>>,
}

impl WitnessClient {
    pub(crate) fn new(
        local: &Arc<LocalNode>,
        failover: &Failover,
        verifier: RecordVerifier,
        key_reader: KeyReader,
    ) -> Self {
        Self {
            local: Arc::clone(local),
            failover: failover.clone(),
            verifier,
            key_reader,
            claimed: AtomicU64::new(0),
            channel: Mutex::default(),
            contact: Mutex::default(),
            responses: Mutex::default(),
            heard: Mutex::default(),
        }
    }

    /// Returns the record from the last call to the cluster's witness, or why that call failed.
    /// `None` if this node knows of no witness.
    #[must_use]
    pub fn contact(&self) -> Option<Result<SignedRecord, String>> {
        let key = self.local.main().state().witness()?.settings().key;
        Some(match lock(&self.contact).as_ref() {
            Some((known, result)) if *known == key => result.clone(),
            Some(_) | None => Err("it has not responded yet".to_owned()),
        })
    }

    /// The slots of the nodes that have just called the witness. Empty if this node cannot know.
    #[must_use]
    pub fn heard_nodes(&self) -> Vec<NodeId> {
        let heard = lock(&self.heard);
        let recent = heard
            .iter()
            .filter(|(at, _)| at.elapsed() <= SIGN_OF_LIFE_MAX);
        recent
            .flat_map(|(_, slots)| slots)
            .copied()
            .map(NodeId)
            .collect()
    }

    /// How long the witness has responded to this node without a break.
    pub(crate) fn in_contact_for(&self) -> Duration {
        lock(&self.responses).unbroken_for(Instant::now())
    }

    /// Checks that a witness responds at its address, has its key, and serves this cluster.
    ///
    /// # Errors
    /// The cause, for an operator.
    #[crate::boxed]
    pub async fn probe(&self, settings: &Settings) -> Result<SignedRecord, String> {
        let tenure = witness::tenure(&self.local.main().state());
        let tenure = tenure.ok_or("the cluster is still initialising")?;
        let channel = self.local.peers().witness_channel(settings)?;
        let request = self.request(settings, &tenure, Operation::Read);
        let message = (&tenure.primary, &request);
        let (record, _) = self
            .exchange(channel, settings, message, None, true)
            .await?;
        Ok(record)
    }

    /// Renews or ends the lease of the plan's branch, at the witness that the lease names. Returns that
    /// witness, or the reason why it gave no grant.
    pub(crate) async fn call_for_lease(
        &self,
        main: &State,
        plan: &Plan,
        operation: fn(Opening) -> Operation,
    ) -> Result<WitnessKey, String> {
        let named = plan.lease.map(|lease| lease.witness);
        if main.witness().map(|witness| witness.settings().key) != named {
            return Err("the lease names another witness".to_owned());
        }
        let opening = plan.opening_entry().ok_or("the session has no branch")?;
        self.ask(main, operation(opening)).await
    }

    /// Reserves a session for this node's centre, at the witness that `state` names. Returns that
    /// witness, or the reason why it gave no grant.
    pub(crate) async fn reserve(
        &self,
        state: &State,
        session: &SessionId,
    ) -> Result<WitnessKey, String> {
        let revision = withdrawn::revision(state, session);
        self.reserve_window(state, session, revision).await
    }

    /// Like `reserve`, for the given revision of the session.
    pub(crate) async fn reserve_window(
        &self,
        state: &State,
        session: &SessionId,
        revision: u64,
    ) -> Result<WitnessKey, String> {
        self.ask(state, unattended::reservation(session, revision))
            .await
    }

    async fn ask(&self, state: &State, operation: Operation) -> Result<WitnessKey, String> {
        let settings = state.witness().map(|witness| witness.settings());
        let (settings, tenure) = settings
            .zip(witness::tenure(state))
            .ok_or("there is no witness")?;
        let centre = self.local.centre().ok_or("this node is in no centre")?.name;
        let request = self.request(settings, &tenure, operation);
        match self.call(settings, (&centre, &request), false).await? {
            (_, None) => Ok(settings.key),
            (_, Some(refusal)) => Err(refusal.to_string()),
        }
    }

    /// Builds a request that carries the highest sequence number that this node has seen.
    pub(super) fn request(
        &self,
        settings: &Settings,
        tenure: &Tenure,
        operation: Operation,
    ) -> Request {
        let known = self.known(settings.key);
        Request {
            tenure: tenure.clone(),
            seen: known.map_or(0, |known| known.record.sequence),
            operation,
        }
    }

    /// Returns this witness's latest record on this node's disk.
    fn known(&self, key: WitnessKey) -> Option<SignedRecord> {
        let stored = self.failover.standing().witness;
        let stored = stored.map(|memory| memory.last.clone());
        let state = self.local.main().state();
        let logged = state.witness().and_then(|witness| witness.last.clone());
        let all = stored.into_iter().chain(logged);
        all.filter(|signed| signed.witness == key)
            .max_by_key(|signed| signed.record.sequence)
    }

    /// Sends a request for `centre`, and stores the record before it returns.
    pub(super) async fn call(
        &self,
        settings: &Settings,
        message: (&CentreName, &Request),
        dry_run: bool,
    ) -> Result<Reply, String> {
        self.call_at(settings, message, None, dry_run).await
    }

    /// Like `call`, with a log position for `Arbiter::handle_at`.
    pub(super) async fn call_at(
        &self,
        settings: &Settings,
        message: (&CentreName, &Request),
        position: Option<Position>,
        dry_run: bool,
    ) -> Result<Reply, String> {
        // Compare with the record from before the call: a concurrent call may return a later one.
        let before = self.known(settings.key);
        let reply = async {
            let channel = self.channel(settings)?;
            let reply =
                Box::pin(self.exchange(channel, settings, message, position, dry_run)).await?;
            let before = before.as_ref().map(|signed| &signed.record);
            let follows = reply.0.record.check_follows(before);
            follows.map_err(|_| Refusal::WentBack.to_string())?;
            // Store it even if the log has brought it already: only a stored claim is ever given back.
            let memory = self.failover.standing().witness;
            if memory.is_none_or(|memory| memory.last != reply.0) {
                let stored = self.failover.observe_record(reply.0.clone()).await;
                stored.map_err(|error| format!("cannot store its record: {error}"))?;
            }
            Ok(reply)
        };
        let reply: Result<Reply, String> = Box::pin(reply).await;
        self.note(settings, reply.clone().map(|(signed, _)| signed));
        reply
    }

    fn note(&self, settings: &Settings, result: Result<SignedRecord, String>) {
        lock(&self.responses).note(result.is_ok(), Instant::now());
        let mut contact = lock(&self.contact);
        let before = contact.as_ref().filter(|(key, _)| *key == settings.key);
        let address = &settings.address;
        match (before.map(|(_, before)| before), &result) {
            (Some(Ok(old)), Ok(new)) if old.record.sequence > new.record.sequence => return,
            (Some(Ok(_)), Ok(_)) | (Some(Err(_)), Err(_)) => {}
            (_, Ok(_)) => tracing::info!(address, "the witness is reachable"),
            (_, Err(error)) => tracing::warn!(address, error, "cannot use the witness"),
        }
        if result.is_err() {
            *lock(&self.channel) = None;
        }
        *contact = Some((settings.key, result));
    }

    fn channel(&self, settings: &Settings) -> Result<Channel, String> {
        let mut cached = lock(&self.channel);
        if let Some((_, channel)) = cached.as_ref().filter(|(known, _)| known == settings) {
            return Ok(channel.clone());
        }
        let channel = self.local.peers().witness_channel(settings)?;
        *cached = Some((settings.clone(), channel.clone()));
        Ok(channel)
    }

    async fn exchange(
        &self,
        channel: Channel,
        settings: &Settings,
        (centre, request): (&CentreName, &Request),
        position: Option<Position>,
        dry_run: bool,
    ) -> Result<Reply, String> {
        let cluster = self.local.cluster();
        let roster = Roster::from_state(&self.local.main().state(), self.key_reader);
        let roster = roster.map(|roster| encoding::encode(&roster));
        let message = peer::DecideRequest {
            cluster: cluster.0.to_vec().into(),
            centre: centre.to_string(),
            request: encoding::encode(request).into(),
            dry_run,
            roster: roster.unwrap_or_default().into(),
            position: position
                .as_ref()
                .map(encoding::encode)
                .unwrap_or_default()
                .into(),
        };
        let mut client = WitnessServiceClient::new(channel);
        let response = tokio::time::timeout(CALL_TIMEOUT, client.decide(message)).await;
        let response = response.map_err(|_| "the call timed out")?;
        let response = response.map_err(|status| explain(&root_cause(&status)))?;
        let response = response.into_inner();
        let refusal: Option<Refusal> = match response.refusal.is_empty() {
            true => None,
            false => Some(encoding::decode(&response.refusal).map_err(|error| error.to_string())?),
        };
        if refusal == Some(Refusal::WentBack) {
            return Err(Refusal::WentBack.to_string());
        }
        let signed: SignedRecord =
            encoding::decode(&response.record).map_err(|error| error.to_string())?;
        if signed.witness != settings.key || !(self.verifier)(cluster, &signed) {
            return Err(OTHER_KEY.to_owned());
        }
        *lock(&self.heard) = Some((Instant::now(), response.recent_nodes));
        // A promotion removes the old primary's nodes, which must still learn of it.
        let epoch = signed.record.tenure.as_ref().map(|tenure| tenure.epoch);
        let shows_promotion =
            signed.record.grant == Some(Grant::Promote) || epoch > Some(request.tenure.epoch);
        if refusal == Some(Refusal::NotMember) && !shows_promotion {
            return Err(Refusal::NotMember.to_string());
        }
        Ok((signed, refusal))
    }
}

/// The problem of a node that finds another server at the witness's address.
pub const OTHER_KEY: &str = "the server at this address does not have the witness's key";

/// The witness's key is its only trust anchor, so an invalid certificate means another key.
fn explain(cause: &str) -> String {
    match cause.contains("invalid peer certificate") {
        true => OTHER_KEY.to_owned(),
        false => cause.to_owned(),
    }
}
