//! The state that all handlers share, and the step that proposes a command.
//!
//! `Edge` owns the components: `LineRouter` selects the line, `Throttle` applies rate limits, and
//! `ReadLog` audits reads.

use std::net::IpAddr;
use std::sync::{Arc, OnceLock};

use consensus::cluster::session::reconcile::confirm_removal;
use consensus::replication::line;
use consensus::{Line, Node, Proposal};
use credential::Entropy;
use credential::backup::Deployment;
use credential::keys::keyring::Keyring;
use credential::keys::node_key::NodeSigner;
use credential::password::breached::BreachedPasswords;
use credential::pki::card::Anchors;
use domain::access::policy::SupportText;
use domain::apply::early_requests::may_have_run_elsewhere;
use domain::apply::request::Key;
use domain::audit::help_desk::{Observation, Reference};
use domain::directory::account::Email;
use domain::topology::cluster;
use domain::{Actor, Command, Digest, Envelope, LogId, Rejection, State, UnixMs};
use texts::{ApiTexts, Languages};
use tokio::sync::{Mutex, watch};
use tonic::Status;

use crate::admission::hashing::HashingPool;
use crate::config::authenticator::AuthenticatorIssuer;
use crate::config::reloadable::Reloadable;
use crate::convert::status::{self, Refusal};
use crate::edge::account_index::AccountIndex;
use crate::edge::monitor::changeover::ChangeoverTracker;
use crate::edge::monitor::login_report::LoginReporter;
use crate::edge::monitor::logouts::LogoutStats;
use crate::edge::monitor::lowered::Comparison;
use crate::edge::monitor::progress::ProgressTracker;
use crate::edge::monitor::revocation_fetches::RevocationFetches;
use crate::edge::monitor::tally::Tally;
use crate::edge::monitor::uncovered_cards::UncoveredCards;
use crate::edge::read_log::ReadLog;
use crate::edge::request::{CallHead, RpcCall};
use crate::failover::PendingPromotion;
use crate::mail::{Letter, MailContext, Outbox};
use crate::transport::dev_hooks::DevHooks;
use crate::transport::method_table::MethodTable;

pub(crate) mod account_index;
mod applied;
pub mod approvals;
pub(crate) mod availability;
pub mod backup_file;
pub mod browser_card;
pub(crate) mod card;
pub mod factor;
mod key_status;
mod lockouts;
pub(crate) mod monitor;
pub(crate) mod passkey;
pub mod read_log;
pub mod refused_passwords;
pub mod request;
mod router;
mod throttle;
pub(crate) mod veto;

use applied::into_applied;
pub use applied::{AppliedCommand, rejected_or_unexpected, unexpected};
pub use consensus::cluster::monitor::clock_check::STATUS_AGE_MAX;
use key_status::KeyStatus;
pub use router::{LineRouter, fault};
use throttle::Throttle;

/// The dependencies that an [`Edge`] is built from.
pub struct EdgeParts {
    /// The node and its lines.
    pub node: Node,
    /// The cluster's secret keys.
    pub keyring: Keyring,
    /// The source of randomness.
    pub entropy: Arc<dyn Entropy>,
    /// The thread pool for password hashing.
    pub pool: HashingPool,
    /// The list of breached passwords, which are refused as new passwords.
    pub breached: Option<Arc<BreachedPasswords>>,
    /// The service's name in authenticator apps.
    pub authenticator_issuer: AuthenticatorIssuer,
    /// The queue of outgoing mail.
    pub outbox: Outbox,
    /// The client of the authority that timestamps evidence bundles, if there is one.
    pub timestamps: Option<crate::config::timestamp::TimestampClient>,
    /// The trust anchors of smartcards.
    pub anchors: Reloadable<Anchors>,
    /// The part of a card's certificate that identifies the card.
    pub card_identity: credential::pki::card::CardIdentity,
    /// The URLs for smartcard login in a browser. `None` if this node does not listen for such
    /// logins.
    pub card_urls: Option<browser_card::CardUrls>,
    /// The table of RPCs, with the line that serves each.
    pub table: MethodTable,
    /// The catalogues of texts.
    pub languages: Languages,
    /// The audit trail of reads at this node.
    pub reads: ReadLog,
    /// An executable that fences the other centre during a promotion.
    pub fence_hook: Option<std::path::PathBuf>,
    /// The deployment settings that each backup records, so that a restore can use them.
    pub deployment: Option<Deployment>,
    /// The node's configuration file, as operators may read it.
    pub settings_toml: String,
    /// Becomes true when the node starts to shut down.
    pub stopping: watch::Receiver<bool>,
    /// The hooks of `tidemark dev`.
    pub dev: Option<DevHooks>,
}

struct Inner {
    parts: EdgeParts,
    router: LineRouter,
    throttle: Throttle,
    keys: KeyStatus,
    account_index: AccountIndex,
    availability: availability::Availability,
    progress: ProgressTracker,
    changeover: ChangeoverTracker,
    revocation_fetches: RevocationFetches,
    logout_stats: LogoutStats,
    uncovered_cards: UncoveredCards,
    tally: Mutex<Option<Tally>>,
    pending_promotion: PendingPromotion,
    node_signer: OnceLock<Arc<NodeSigner>>,
    loaded_backup: watch::Sender<Option<Arc<backup_file::VerifiedBackup>>>,
}

/// The components that one node's handlers share. Clones share them.
#[derive(Clone)]
pub struct Edge {
    inner: Arc<Inner>,
}

impl std::fmt::Debug for Edge {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Edge").finish_non_exhaustive()
    }
}

impl Edge {
    /// Creates an `Edge` from its dependencies.
    #[must_use]
    pub fn new(parts: EdgeParts) -> Self {
        Self {
            inner: Arc::new(Inner {
                router: LineRouter::new(parts.node.clone()),
                throttle: Throttle::new(parts.node.clone()),
                keys: KeyStatus::default(),
                loaded_backup: watch::Sender::default(),
                account_index: AccountIndex::default(),
                availability: availability::Availability::default(),
                progress: ProgressTracker::default(),
                changeover: ChangeoverTracker::default(),
                revocation_fetches: RevocationFetches::default(),
                logout_stats: LogoutStats::default(),
                uncovered_cards: UncoveredCards::default(),
                tally: Mutex::default(),
                pending_promotion: PendingPromotion::default(),
                node_signer: OnceLock::new(),
                parts,
            }),
        }
    }

    /// The dependencies that this `Edge` was built from.
    #[must_use]
    pub fn parts(&self) -> &EdgeParts {
        &self.inner.parts
    }

    /// The local consensus node.
    #[must_use]
    pub fn node(&self) -> &Node {
        &self.inner.parts.node
    }

    /// This node's knowledge of when the service worked.
    pub(crate) fn availability(&self) -> &availability::Availability {
        &self.inner.availability
    }

    /// The cluster's secret keys.
    #[must_use]
    pub fn keyring(&self) -> &Keyring {
        &self.inner.parts.keyring
    }

    /// This node's own signing key, which is set once it is stored in the data folder.
    pub(crate) fn node_signer(&self) -> &OnceLock<Arc<NodeSigner>> {
        &self.inner.node_signer
    }

    /// The proposed promotion that operators have signed at this node, while it needs more
    /// approvals.
    pub(crate) fn pending_promotion(&self) -> &PendingPromotion {
        &self.inner.pending_promotion
    }

    /// The router, which selects the line that serves a call and reads its state.
    #[must_use]
    pub fn router(&self) -> &LineRouter {
        &self.inner.router
    }

    /// The audit trail of reads at this node.
    #[must_use]
    pub fn reads(&self) -> &ReadLog {
        &self.inner.parts.reads
    }

    pub(crate) fn throttle(&self) -> &Throttle {
        &self.inner.throttle
    }

    /// The backup that an operator has uploaded for a comparison or a recovery.
    pub(crate) fn loaded_backup(&self) -> &watch::Sender<Option<Arc<backup_file::VerifiedBackup>>> {
        &self.inner.loaded_backup
    }

    pub(crate) fn account_index(&self) -> &AccountIndex {
        &self.inner.account_index
    }

    pub(crate) fn keys(&self) -> &KeyStatus {
        &self.inner.keys
    }

    /// Resolves once the node starts to shut down.
    pub(crate) fn stopped(&self) -> impl Future<Output = ()> + Send + use<> {
        let mut stopping = self.parts().stopping.clone();
        async move {
            // An error means that the sender was dropped, so the node has stopped too.
            let _stopped = stopping.wait_for(|stop| *stop).await;
        }
    }

    /// The source of randomness.
    #[must_use]
    pub fn entropy(&self) -> &dyn Entropy {
        self.inner.parts.entropy.as_ref()
    }

    /// The time for expiry checks: the later of this node's clock and the line's.
    #[must_use]
    pub fn now(&self, state: &State) -> UnixMs {
        self.router().now(state)
    }

    /// The tracker of nodes that are behind or stalled.
    pub(crate) fn progress(&self) -> &ProgressTracker {
        &self.inner.progress
    }

    pub(crate) fn changeover(&self) -> &ChangeoverTracker {
        &self.inner.changeover
    }

    /// How far this node's clock is ahead of the one that front ends and OpenID Connect clients
    /// use. That is zero, except in `tidemark dev`.
    pub(crate) fn client_clock_lag_ms(&self) -> u64 {
        let offset = |_| self.node().main().state().header().clock_offset_ms;
        let offset = self.parts().dev.as_ref().map_or(0, offset);
        u64::try_from(offset).unwrap_or(0)
    }

    /// The hooks of `tidemark dev`, once they know the present time.
    pub(crate) fn dev_hooks(&self) -> Option<&DevHooks> {
        let hooks = self.parts().dev.as_ref()?;
        hooks.observe_clock(self.node().base_time(), self.client_clock_lag_ms());
        Some(hooks)
    }

    /// The results of the scheduled downloads of revocation lists.
    pub(crate) fn revocation_fetches(&self) -> &RevocationFetches {
        &self.inner.revocation_fetches
    }

    /// The results of this node's back-channel logouts.
    pub(crate) fn logout_stats(&self) -> &LogoutStats {
        &self.inner.logout_stats
    }

    /// The presented smartcards that no revocation list covers.
    pub(crate) fn uncovered_cards(&self) -> &UncoveredCards {
        &self.inner.uncovered_cards
    }

    /// The running count of the open branch's changes.
    pub(crate) fn tally(&self) -> &Mutex<Option<Tally>> {
        &self.inner.tally
    }

    /// Queues a mail with a one-time code. `entry` is the log entry that stored the code, and
    /// `state` must already include it.
    pub fn mail(&self, to: &Email, letter: Letter, state: &State, entry: LogId) {
        self.mail_and_report(to, letter, (state, entry), None);
    }

    /// As `mail`, and has the reporter record the mail's fate.
    pub(crate) fn mail_and_report(
        &self,
        to: &Email,
        mut letter: Letter,
        (state, entry): (&State, LogId),
        reporter: Option<LoginReporter>,
    ) {
        if let Some(expiry) = letter.expiry_mut() {
            *expiry = state.expiry_in_session(*expiry);
        }
        let context = MailContext::for_entry(state, entry);
        let stopped = self.stopped();
        let report = move |fate| async move {
            let Some(reporter) = reporter else { return };
            tokio::select! {
                biased;
                () = stopped => {}
                () = reporter.report(Observation::Mail(fate)) => {}
            }
        };
        self.parts()
            .outbox
            .post_then(&to.address, letter, context, report);
    }

    /// The support contact that error messages refer people to (R11).
    #[must_use]
    pub fn support(&self) -> SupportText {
        self.node().main().state().policy().support()
    }

    /// Returns the text that tells a person whether their change survives the rollover, in the
    /// institution's languages.
    pub(crate) fn notice_text(&self, carry: domain::Carry) -> String {
        self.in_all_languages(&|t| crate::convert::text::carry_notice(t, carry))
    }

    /// Joins a text in each of the institution's languages, English first (R12).
    pub(crate) fn in_all_languages(&self, text: &dyn Fn(&ApiTexts) -> &'static str) -> String {
        let state = self.node().main().state();
        let languages = self
            .parts()
            .languages
            .only(&state.policy().institution().languages);
        languages.joined(" ", &|language| text(ApiTexts::get(language)))
    }

    /// Converts a refusal to a gRPC status, with the cluster's support contact and time zone.
    #[must_use]
    pub fn status(&self, refusal: Refusal) -> Status {
        self.status_with(refusal, None)
    }

    /// As `status`, with the reference of the refusal's audit record, if it has one.
    pub(crate) fn status_with(&self, refusal: Refusal, recorded: Option<Reference>) -> Status {
        let state = self.node().main().state();
        let when = (self.now(&state), &state.calendar().zone);
        status::from_refusal_at(refusal, &self.support(), when, recorded)
    }

    /// Runs the first checks on a logged-in person's write: validates the request id, then calls
    /// `admit_token_holder`. Returns the idempotency key and the client's address.
    pub(crate) fn begin_write<B: proto::Wire>(
        &self,
        call: &RpcCall<B>,
        request_id: &str,
        client_address: &str,
    ) -> Result<(Key, Option<IpAddr>), Refusal> {
        let key = call.key(request_id, self.keyring())?;
        let address = self.admit_token_holder(call, client_address)?;
        // A new line ends every token. `TOKEN_EXPIRED` would tell a retry that nothing was applied.
        if call.token.is_some() && !call.is_shadow {
            let state = self.router().serving_line().state();
            let now = self.now(&state);
            if call.live_token(&state, now).is_err()
                && may_have_run_elsewhere(&state, &call.caller.actor(), key.id)
            {
                return Err(Refusal::rejected(Rejection::LineChanged, now));
            }
        }
        Ok((key, address))
    }

    /// Returns the client's address. If the call has no valid token, also counts it against the
    /// rate limit of that address.
    pub(crate) fn admit_token_holder(
        &self,
        call: &CallHead,
        client_address: &str,
    ) -> Result<Option<IpAddr>, Refusal> {
        let address = call.client_address(client_address)?;
        let state = match call.is_shadow {
            true => self.router().shadow_line(call)?.state(),
            false => self.router().serving_line().state(),
        };
        let has_token = call.live_token(&state, self.now(&state)).is_ok();
        if !has_token && throttle::origin(call, address).is_some() {
            self.router().line(call)?;
            self.throttle().charge(call, address)?;
        }
        Ok(address)
    }

    /// Proposes a command for the caller and waits for its outcome.
    ///
    /// # Errors
    /// The state machine's rejection, or the line's error.
    pub async fn propose(
        &self,
        call: &CallHead,
        line: &Line,
        request: Option<Key>,
        command: Command,
    ) -> Result<AppliedCommand, Refusal> {
        let comparison = Comparison::begin(self, call, || line.state(), &command);
        let trail_from =
            (command.may_remove_access()).then(|| line.state().header().audit.sequence);
        let proposal = Proposal {
            actor: call.caller.actor(),
            request,
            command,
            address: call.address.get().copied(),
        };
        let unknown = || Refusal::OutcomeUnknown {
            request_id: request.map(|key| key.id.to_string()).unwrap_or_default(),
        };
        let proposed = line.propose_patiently(proposal, call.spare_time());
        let outcome = proposed.await.map_err(|error| match error {
            line::Error::OutcomeUnknown => unknown(),
            line::Error::NoLeader
            | line::Error::SecondaryUnreachable
            | line::Error::WrongLine { .. }
            | line::Error::ClockOff
            | line::Error::Stopped
            | line::Error::Storage(_)
            | line::Error::TooLarge { .. } => self.router().line_error(line, error),
        })?;
        // The caller must repeat it on the branch, so that both lines have the change.
        if LineRouter::missed_branch(call, line, &outcome) {
            return Err(unknown());
        }
        if let Some(from) = trail_from
            && let Some(why) = confirm_removal(self.node(), line, from, &outcome).await
        {
            call.secondary_only.get_or_init(|| why);
        }
        if let Some(comparison) = comparison {
            comparison.report(&line.state(), &outcome);
        }
        if let Some(reference) = Reference::for_refusal(
            (&call.caller.actor(), request),
            &outcome.result,
            outcome.clock,
        ) {
            call.reference.get_or_init(|| reference);
        }
        into_applied(outcome)
    }

    /// As `propose`, except that a dry run only applies the command to a copy of the state
    /// (AIP-163).
    ///
    /// # Errors
    /// As `propose`.
    pub async fn propose_or_validate(
        &self,
        call: &CallHead,
        line: &Line,
        (request, write_mode): (Option<Key>, WriteMode),
        command: Command,
    ) -> Result<AppliedCommand, Refusal> {
        match write_mode {
            WriteMode::Commit => return self.propose(call, line, request, command).await,
            WriteMode::ValidateOnly => {}
        }
        // A dry run uses the latest state, not this node's possibly stale copy.
        let state = line.read_state().await?;
        self.reads().record_dry_run(call, &state)?;
        self.validate(call, (line, state), request, command)
    }

    /// Applies the command to a copy of `state`, without proposing it.
    ///
    /// # Errors
    /// The rejection.
    pub fn validate(
        &self,
        call: &CallHead,
        (line, state): (&Line, Arc<State>),
        request: Option<Key>,
        command: Command,
    ) -> Result<AppliedCommand, Refusal> {
        let id = line.reference().line;
        let now = self.now(&state);
        domain::apply::rules::admit(&state, &command)
            .map_err(|rejection| Refusal::rejected(rejection, now))?;
        let comparison = Comparison::begin(self, call, || Arc::clone(&state), &command);
        let mut state = State::clone(&state);
        let mut at = state.header().applied;
        // Advance the copy's clock first, as the leader does before it appends to an idle line.
        let advance = Envelope {
            at: now,
            actor: Actor::Node(self.node().id()),
            line: id.clone(),
            request: None,
            command: Command::Cluster(cluster::Command::AdvanceClock {
                to: now,
                offset_ms: None,
            }),
            address: None,
        };
        let envelope = Envelope {
            at: now,
            actor: call.caller.actor(),
            line: id.clone(),
            request,
            command,
            address: None,
        };
        at.index = at.index.saturating_add(1);
        domain::apply(&mut state, &id, at, &advance);
        at.index = at.index.saturating_add(1);
        let outcome = domain::apply(&mut state, &id, at, &envelope).outcome;
        if let Some(comparison) = comparison {
            comparison.report(&state, &outcome);
        }
        into_applied(outcome)
    }

    /// Derives 16 secret bytes from a request's idempotency key, so that a retry gets the same ids
    /// and nonces.
    #[must_use]
    pub fn derive_bytes(&self, context: &str, key: &Key) -> [u8; 16] {
        let mut value = [0; 48];
        for (byte, from) in value.iter_mut().zip(key.id.0.iter().chain(&key.body.0)) {
            *byte = *from;
        }
        let minted = key.id.minted_at().unwrap_or_default();
        let Digest(digest) = self.keyring().digest_at(minted, context, &value).digest;
        let mut bytes = [0; 16];
        for (byte, from) in bytes.iter_mut().zip(digest) {
            *byte = from;
        }
        bytes
    }
}

/// Whether a write is committed or only validated.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WriteMode {
    /// Commit the change.
    Commit,
    /// Return the result that a commit would have, and change nothing.
    ValidateOnly,
}

impl WriteMode {
    /// Converts a request's `validate_only` field.
    #[must_use]
    pub fn from_flag(validate_only: bool) -> Self {
        match validate_only {
            true => Self::ValidateOnly,
            false => Self::Commit,
        }
    }
}
