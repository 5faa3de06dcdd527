//! What every handler needs: the node's lines, the keys, the hashing threads, the mail.
//!
//! Here a command is proposed; which line a call speaks to, and whether it is served there, is in
//! `serving`. Deliberately absent: what the commands mean.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use consensus::{Line, Node, Proposal, line};
use credential::Entropy;
use credential::evidence::backup::Deployment;
use credential::keys::keyring::Keyring;
use credential::password::breached::Breached;
use credential::password::phc::Params;
use credential::pki::card::Anchors;
use domain::access::policy::Support;
use domain::apply::outcome;
use domain::apply::request::Key;
use domain::directory::account::Email;
use domain::topology::cluster;
use domain::{Actor, Answer, Command, Digest, Envelope, LogId, Outcome, SessionId, State, UnixMs};
use tokio::sync::{Mutex, watch};
use tonic::{Response, Status};

use crate::admission::hashing::Pool;
use crate::admission::rate_limit::Allowances;
use crate::admission::refused_attempts::Unheard;
use crate::config::authenticator::AuthenticatorIssuer;
use crate::config::reloadable::Reloadable;
use crate::convert::status::{self, Refusal};
use crate::edge::read_log::{Read, Reads};
use crate::edge::request::Ask;
use crate::mail::{About, Letter, Outbox};
use crate::rpc::operator::centre::Waiting;
use crate::rpc::operator::cluster::progress::ProgressTracker;
use crate::rpc::operator::cluster::tally::Tally;
use crate::tasks::key_watcher;
use crate::transport::method_table::Table;

pub mod approvals;
pub mod browser_card;
pub(crate) mod card;
pub mod factor;
pub(crate) mod operator_read;
pub mod read_log;
pub mod request;
mod serving;

pub use consensus::clockwatch::WORD_AGE_MAX;
pub use serving::{Unserved, fault};

/// What an edge is made of.
pub struct Parts {
    /// The node and its lines.
    pub node: Node,
    /// The keys.
    pub keyring: Keyring,
    /// Where randomness comes from.
    pub entropy: Arc<dyn Entropy>,
    /// The hashing threads.
    pub pool: Pool,
    /// Stolen passwords, none of which is taken as a new one.
    pub breached: Option<Arc<Breached>>,
    /// What a new verifier costs.
    pub params: Params,
    /// The service's name in authenticator apps.
    pub authenticator_issuer: AuthenticatorIssuer,
    /// Where mail leaves.
    pub outbox: Outbox,
    /// The trust anchors of smartcards.
    pub anchors: Reloadable<Anchors>,
    /// The same as PEM, which revocation lists are checked against.
    pub anchors_pem: Reloadable<String>,
    /// Where in a card's certificate its identity is.
    pub card_identity: credential::pki::card::CardIdentity,
    /// Where browsers present their cards, if this node has a card listener.
    pub card_urls: Option<browser_card::CardUrls>,
    /// The rpcs and their lines.
    pub table: Table,
    /// What is read here, by whom.
    pub reads: Reads,
    /// A program that stops the other centre for good.
    pub fence_hook: Option<std::path::PathBuf>,
    /// The settings that backups record for a restore.
    pub deployment: Option<Deployment>,
    /// True once the node stops.
    pub stopping: watch::Receiver<bool>,
}

struct Inner {
    parts: Parts,
    refused_outside_session: AtomicU64,
    tally: Mutex<Option<Tally>>,
    progress: ProgressTracker,
    keys: key_watcher::Watch,
    unheard: Unheard,
    outside_session: Unheard,
    allowances: Allowances,
    waiting: Waiting,
}

/// The edge of one node. Clones share it.
#[derive(Clone)]
pub struct Edge {
    inner: Arc<Inner>,
}

impl std::fmt::Debug for Edge {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Edge").finish_non_exhaustive()
    }
}

/// What a proposal came to.
#[derive(Debug)]
pub struct Settled {
    /// The answer; of a failed attempt too.
    pub answer: Answer,
    /// The entry.
    pub at: LogId,
    /// The line's clock after it.
    pub clock: UnixMs,
}

impl Edge {
    /// An edge of these parts.
    #[must_use]
    pub fn new(parts: Parts) -> Self {
        Self {
            inner: Arc::new(Inner {
                parts,
                refused_outside_session: AtomicU64::new(0),
                tally: Mutex::default(),
                progress: ProgressTracker::default(),
                keys: key_watcher::Watch::default(),
                unheard: Unheard::default(),
                outside_session: Unheard::default(),
                allowances: Allowances::default(),
                waiting: Waiting::default(),
            }),
        }
    }

    /// The parts.
    #[must_use]
    pub fn parts(&self) -> &Parts {
        &self.inner.parts
    }

    /// The node.
    #[must_use]
    pub fn node(&self) -> &Node {
        &self.inner.parts.node
    }

    /// The keys.
    #[must_use]
    pub fn keyring(&self) -> &Keyring {
        &self.inner.parts.keyring
    }

    /// Terms of a promotion that an operator has signed here.
    pub(crate) fn waiting(&self) -> &Waiting {
        &self.inner.waiting
    }

    /// What this node refused unheard.
    pub(crate) fn unheard(&self) -> &Unheard {
        &self.inner.unheard
    }

    /// What this node refused because no session was open, since it last noted it.
    pub(crate) fn outside_session(&self) -> &Unheard {
        &self.inner.outside_session
    }

    /// What people who have proved nothing may still ask here.
    pub(crate) fn allowances(&self) -> &Allowances {
        &self.inner.allowances
    }

    /// What this node says of its keys.
    pub(crate) fn keys(&self) -> &key_watcher::Watch {
        &self.inner.keys
    }

    /// The source of randomness.
    #[must_use]
    pub fn entropy(&self) -> &dyn Entropy {
        self.inner.parts.entropy.as_ref()
    }

    /// The time that expiry is judged by: the later of this node's clock and the line's.
    #[must_use]
    pub fn now(&self, state: &State) -> UnixMs {
        self.node().time().max(state.header().clock)
    }

    /// Logins refused here outside a session, since the start.
    #[must_use]
    pub fn refused_outside_session(&self) -> u64 {
        self.inner.refused_outside_session.load(Ordering::Relaxed)
    }

    /// Which nodes are behind or stalled.
    pub(crate) fn progress(&self) -> &ProgressTracker {
        &self.inner.progress
    }

    /// What the open branch was counted to hold, so far.
    pub(crate) fn tally(&self) -> &Mutex<Option<Tally>> {
        &self.inner.tally
    }

    /// Mails a code that an entry of the line was made for; `state` is the line's since then.
    pub fn mail(&self, to: &Email, letter: Letter, state: &State, entry: LogId) {
        let about = About::of(state, entry);
        self.parts().outbox.post(&to.address, letter, about);
    }

    /// Whom people ask (R11).
    #[must_use]
    pub fn support(&self) -> Support {
        self.node().main().state().policy().support()
    }

    /// A handler's answer as gRPC's, with whom to ask in every status.
    ///
    /// # Errors
    /// The refusal's status.
    pub fn tell<T>(&self, answer: Result<T, Refusal>) -> Result<Response<T>, Status> {
        answer
            .map(Response::new)
            .map_err(|refusal| self.status(refusal))
    }

    /// The status of a refusal.
    #[must_use]
    pub fn status(&self, refusal: Refusal) -> Status {
        status::of(refusal, &self.support())
    }

    /// Proposes a command for the caller and waits for its outcome.
    ///
    /// # Errors
    /// The rejection, or why the line has no answer.
    pub async fn propose<B>(
        &self,
        ask: &Ask<B>,
        line: &Line,
        request: Option<Key>,
        command: Command,
    ) -> Result<Settled, Refusal> {
        let proposal = Proposal {
            actor: ask.caller.actor(),
            request,
            command,
        };
        let outcome = line.propose(proposal).await.map_err(|error| match error {
            line::Error::OutcomeUnknown => Refusal::OutcomeUnknown {
                request_id: request.map(|key| key.id.to_string()).unwrap_or_default(),
            },
            line::Error::NoLeader
            | line::Error::SecondaryUnreachable
            | line::Error::WrongLine { .. }
            | line::Error::ClockOff
            | line::Error::Stopped
            | line::Error::Storage(_)
            | line::Error::TooLarge { .. } => self.of_line(line, error),
        })?;
        settled(outcome)
    }

    /// As `propose`; or, where nothing is to be changed, what the line would answer as it stands
    /// (AIP-163): the same rules, on a copy of its state, without an entry.
    ///
    /// # Errors
    /// As `propose`.
    pub async fn propose_or_judge<B>(
        &self,
        ask: &Ask<B>,
        line: &Line,
        (request, validity): (Option<Key>, Validity),
        command: Command,
    ) -> Result<Settled, Refusal> {
        match validity {
            Validity::CarryOut => return self.propose(ask, line, request, command).await,
            Validity::ValidateOnly => {}
        }
        // What is there is told by what would be refused, so that it is a read: of the line as it
        // is now, and not as this node had it when it was last reached.
        let state = line.read_state().await?;
        self.note_read(ask, &state, Read::of("validate only".to_owned(), 1))?;
        self.judge(ask, (line, state), request, command)
    }

    /// What the line would answer to the command with this state; nothing is proposed.
    ///
    /// # Errors
    /// The rejection.
    pub fn judge<B>(
        &self,
        ask: &Ask<B>,
        (line, state): (&Line, Arc<State>),
        request: Option<Key>,
        command: Command,
    ) -> Result<Settled, Refusal> {
        let id = line.reference().line;
        let now = self.now(&state);
        let mut state = State::clone(&state);
        let mut at = state.header().applied;
        // As the leader does before it stamps an entry of a line that was idle.
        let advance = Envelope {
            at: now,
            actor: Actor::Node(self.node().id()),
            line: id.clone(),
            request: None,
            command: Command::Cluster(cluster::Command::AdvanceClock {
                to: now,
                offset_ms: None,
            }),
        };
        let asked = Envelope {
            at: now,
            actor: ask.caller.actor(),
            line: id.clone(),
            request,
            command,
        };
        at.index = at.index.saturating_add(1);
        domain::apply(&mut state, &id, at, &advance);
        at.index = at.index.saturating_add(1);
        settled(domain::apply(&mut state, &id, at, &asked).outcome)
    }

    fn digest_of_request(&self, key: &Key, context: &str, value: &[u8]) -> Digest {
        let minted = key.id.minted_at().unwrap_or_default();
        self.keyring().digest_at(minted, context, value).digest
    }

    /// 16 bytes that belong to a request: the same when it is repeated, unknown to everybody
    /// before. Ids and nonces are made of it, so that a repeated call gets the first one's.
    #[must_use]
    pub fn derived(&self, context: &str, key: &Key) -> [u8; 16] {
        let mut value = [0; 48];
        for (byte, from) in value.iter_mut().zip(key.id.0.iter().chain(&key.body.0)) {
            *byte = *from;
        }
        let Digest(digest) = self.digest_of_request(key, context, &value);
        let mut bytes = [0; 16];
        for (byte, from) in bytes.iter_mut().zip(digest) {
            *byte = from;
        }
        bytes
    }
}

/// Whether a call changes anything.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Validity {
    /// It does.
    CarryOut,
    /// It says what it would have answered.
    ValidateOnly,
}

impl Validity {
    /// As the field of a message says.
    #[must_use]
    pub fn of(validate_only: bool) -> Self {
        match validate_only {
            true => Self::ValidateOnly,
            false => Self::CarryOut,
        }
    }
}

/// What an outcome is to a handler.
fn settled(outcome: Outcome) -> Result<Settled, Refusal> {
    let Outcome { at, clock, result } = outcome;
    match result {
        outcome::Result::FailedAttempt(Answer::Refused(rejection)) => Err(Refusal::Rejected {
            rejection: *rejection,
            clock,
        }),
        outcome::Result::Done(answer) | outcome::Result::FailedAttempt(answer) => {
            Ok(Settled { answer, at, clock })
        }
        outcome::Result::Rejected(rejection) => Err(Refusal::Rejected { rejection, clock }),
    }
}

/// The next session's opening.
#[must_use]
pub fn next_opening(state: &State, now: UnixMs) -> Option<(SessionId, UnixMs)> {
    let primary = &state.primary()?.name;
    let next = state.calendar().next_session(now, primary)?;
    Some((next.id, next.opens))
}

/// An answer that the command cannot have: a fault of ours.
#[must_use]
pub fn unexpected(answer: &Answer) -> Refusal {
    Refusal::Internal(format!("unexpected answer {answer:?}"))
}

/// That the credentials were rejected, or a fault of ours.
#[must_use]
pub fn rejected_or_unexpected(answer: &Answer) -> Refusal {
    if *answer == Answer::CredentialsRejected {
        return Refusal::CredentialsRejected;
    }
    unexpected(answer)
}
