//! The in-memory state of a line. It uses copy-on-write maps, so a clone is O(1).

use imbl::{OrdMap, OrdSet};

mod accounts_snapshot;
mod digested;
mod digests;
mod header;
mod queries;
mod rows;
mod short_lived;

pub use accounts_snapshot::AccountsSnapshot;
pub(crate) use digested::Digested;
pub use digests::{DigestInputs, Digests};
pub use header::Header;
pub use queries::ERASED_PER_ENTRY;
pub use rows::{Damaged, Row};
pub(crate) use short_lived::ShortLived;

use crate::access::approval::PendingApproval;
use crate::access::keys::Key;
use crate::access::keys::node::NodeKeyHistory;
use crate::access::policy::Policy;
use crate::access::registration::{CallerId, Registration};
use crate::access::script::Grant;
use crate::apply::outcome::Rejection;
use crate::apply::request::Requests;
use crate::apply::rules;
use crate::audit;
use crate::auth::authenticator::passkey;
use crate::auth::change::Procedure;
use crate::auth::initiation::Activation;
use crate::auth::login::{Login, Unknown, UnknownId};
use crate::auth::migration::{Migration, ParticipantTerms, Proposal};
use crate::auth::revocation;
use crate::auth::token::Tokens;
use crate::auth::used_steps::UsedStep;
use crate::directory::access_review::ReviewIndex;
use crate::directory::account::Account;
use crate::directory::account::review::Review;
use crate::directory::change_request::ChangeRequests;
use crate::directory::notice::Outbox;
use crate::directory::participant::Participant;
use crate::drill::DrillRecord;
use crate::line::{LineId, LineRef};
use crate::machine::MachineIndex;
use crate::primitives::digest::Digest;
use crate::primitives::id::{AccountId, CardNumber, ClusterId, ParticipantId, SessionId};
use crate::primitives::table::{Expiring, Table};
use crate::primitives::time::UnixMs;
use crate::removal::lasting::LastingRemoval;
use crate::removal::lost::LostChange;
use crate::removal::{Hold, hold, ledger};
use crate::schedule::calendar::Calendar;
use crate::schedule::session::withdrawn;
use crate::schedule::session::{Approvals, Plan};
use crate::sso::{SingleSignOn, subject::SubjectIndex};
use crate::topology::centre::Centres;
use crate::topology::cluster::Founding;
use crate::topology::promotion::PromotionOrder;

/// The newest rules version (the version of `apply`'s behaviour) that this binary supports. The
/// leader moves a line to it once every node supports it.
pub const RULES_VERSION: u32 = rules::V9;

/// The replicated state of a line.
#[derive(Debug, Clone)]
pub struct State {
    pub(crate) header: Header,
    pub(crate) founding: Option<Digested<Founding>>,
    pub(crate) centres: Option<Digested<Centres>>,
    pub(crate) promotion_order: Option<Digested<PromotionOrder>>,
    pub(crate) policy: Digested<Policy>,
    pub(crate) calendar: Digested<Calendar>,
    pub(crate) participants: Table<Participant>,
    /// Deleted participants that still have accounts. Derived from participants and accounts.
    pub(crate) erasing: OrdSet<ParticipantId>,
    pub(crate) accounts: Table<Account>,
    pub(crate) by_participant: OrdSet<(ParticipantId, AccountId)>,
    /// An index of delegated administrators, which avoids scanning a participant's many users.
    pub(crate) admins: OrdSet<(ParticipantId, AccountId)>,
    pub(crate) by_card: OrdMap<CardNumber, AccountId>,
    /// The owner of each login name, by `login_name::digest`. Deleted accounts stay in it.
    pub(crate) by_name: OrdMap<Digest, AccountId>,
    pub(crate) subjects: SubjectIndex,
    pub(crate) machines: MachineIndex,
    pub(crate) review_index: ReviewIndex,
    /// The owner of each passkey, by `passkey::index_key`.
    pub(crate) by_passkey: OrdMap<Digest, AccountId>,
    pub(crate) imported_passkeys: usize,
    /// The accounts that the current entry has written, if it records changes of access.
    pub(crate) written_accounts: Option<audit::access::recorder::WrittenAccounts>,
    /// The active accounts that have a leaving date, by its end.
    pub(crate) leavers: OrdSet<(UnixMs, AccountId)>,
    pub(crate) change_requests: ChangeRequests,
    pub(crate) reviews: Expiring<Review>,
    pub(crate) migration: Digested<Migration>,
    pub(crate) terms: Table<ParticipantTerms>,
    pub(crate) proposals: Expiring<Proposal>,
    pub(crate) pending: Expiring<PendingApproval>,
    pub(crate) registrations: Table<Registration>,
    pub(crate) grants: Expiring<Grant>,
    pub(crate) revocations: Table<revocation::StoredList>,
    pub(crate) keys: Table<Key>,
    pub(crate) node_keys: Table<NodeKeyHistory>,
    pub(crate) plans: Table<Plan>,
    pub(crate) approvals: Table<Approvals>,
    pub(crate) holds: Table<Hold>,
    pub(crate) dropped: Table<ledger::DroppedHistory>,
    pub(crate) items: Table<ledger::Item>,
    pub(crate) lasting: Table<LastingRemoval>,
    pub(crate) lost: Expiring<LostChange>,
    pub(crate) drills: Table<DrillRecord>,
    pub(crate) unknown: Expiring<Unknown>,
    pub(crate) used_steps: Expiring<UsedStep>,
    pub(crate) requests: Requests,
    pub(crate) outbox: Outbox,
    pub(crate) sso: SingleSignOn,
    pub(crate) short_lived: ShortLived,
}

impl Default for State {
    fn default() -> Self {
        Self::unfounded()
    }
}

impl State {
    /// Returns the state of a line before its first entry.
    #[must_use]
    pub fn unfounded() -> Self {
        Self {
            header: Header::initial(),
            founding: None,
            centres: None,
            promotion_order: None,
            policy: Digested::new(Policy::default()),
            calendar: Digested::new(Calendar::default()),
            participants: Table::default(),
            erasing: OrdSet::new(),
            accounts: Table::default(),
            by_participant: OrdSet::new(),
            admins: OrdSet::new(),
            by_card: OrdMap::new(),
            by_name: OrdMap::new(),
            subjects: SubjectIndex::default(),
            machines: MachineIndex::default(),
            review_index: ReviewIndex::default(),
            by_passkey: OrdMap::new(),
            imported_passkeys: 0,
            written_accounts: None,
            leavers: OrdSet::new(),
            change_requests: ChangeRequests::default(),
            reviews: Expiring::default(),
            migration: Digested::new(Migration::default()),
            terms: Table::default(),
            proposals: Expiring::default(),
            pending: Expiring::default(),
            registrations: Table::default(),
            grants: Expiring::default(),
            revocations: Table::default(),
            keys: Table::default(),
            node_keys: Table::default(),
            plans: Table::default(),
            approvals: Table::default(),
            holds: Table::default(),
            dropped: Table::default(),
            items: Table::default(),
            lasting: Table::default(),
            lost: Expiring::default(),
            drills: Table::default(),
            unknown: Expiring::default(),
            used_steps: Expiring::default(),
            requests: Requests::default(),
            outbox: Outbox::default(),
            sso: SingleSignOn::default(),
            short_lived: ShortLived::default(),
        }
    }

    /// Returns the line's metadata.
    #[must_use]
    pub fn header(&self) -> &Header {
        &self.header
    }

    /// Returns the cluster's initial configuration, or `None` before the line's first entry.
    #[must_use]
    pub fn founding(&self) -> Option<&Founding> {
        self.founding.as_deref()
    }

    /// Returns the current policy.
    #[must_use]
    pub fn policy(&self) -> &Policy {
        &self.policy
    }

    /// Returns the current calendar.
    #[must_use]
    pub fn calendar(&self) -> &Calendar {
        &self.calendar
    }

    /// Returns the participant with this id, even if it is deleted.
    #[must_use]
    pub fn participant(&self, id: &ParticipantId) -> Option<&Participant> {
        self.participants.get(id)
    }

    /// Iterates over all participants, including deleted ones.
    pub fn participants(&self) -> impl Iterator<Item = &Participant> {
        self.participants.iter()
    }

    /// Returns the account with this id, even if it is deleted.
    #[must_use]
    pub fn account(&self, id: &AccountId) -> Option<&Account> {
        self.accounts.get(id)
    }

    /// All accounts.
    pub fn accounts(&self) -> impl Iterator<Item = &Account> {
        self.accounts.iter()
    }

    /// How many accounts there are.
    #[must_use]
    pub fn accounts_count(&self) -> usize {
        self.accounts.len()
    }

    /// Iterates over the accounts, starting at the id `from`.
    pub fn accounts_from<'a>(
        &'a self,
        from: &AccountId,
    ) -> impl Iterator<Item = &'a Account> + use<'a> {
        self.accounts.iter_from(from)
    }

    /// The number of rows in the tables that dominate the size of a snapshot.
    #[must_use]
    pub fn bulk_rows(&self) -> usize {
        self.accounts.len() + self.requests.records().len() + self.short_lived.tokens.live().len()
    }

    /// Iterates over the participant's accounts that are not deleted, starting at the id `from`.
    pub fn accounts_of<'a>(
        &'a self,
        participant: &'a ParticipantId,
        from: &AccountId,
    ) -> impl Iterator<Item = &'a Account> + use<'a> {
        self.by_participant
            .range((participant.clone(), from.clone())..)
            .take_while(move |(owner, _)| owner == participant)
            .filter_map(|(_, id)| self.accounts.get(id))
    }

    /// The account that the card belongs to.
    #[must_use]
    pub fn account_of_card(&self, number: &CardNumber) -> Option<&Account> {
        self.accounts.get(self.by_card.get(number)?)
    }

    /// The account that has the passkey with this credential id.
    #[must_use]
    pub fn account_of_passkey(&self, credential_id: &[u8]) -> Option<&Account> {
        self.accounts
            .get(self.by_passkey.get(&passkey::index_key(credential_id))?)
    }

    /// Returns the open and the recently decided change requests.
    #[must_use]
    pub fn change_requests(&self) -> &ChangeRequests {
        &self.change_requests
    }

    /// Returns the service-wide settings of the migration to 2FA: go-live date and login methods.
    #[must_use]
    pub fn migration(&self) -> &Migration {
        &self.migration
    }

    /// Returns the participant's login method settings and the sessions for which it has enrolled.
    /// `None` means the defaults.
    #[must_use]
    pub fn terms(&self, participant: &ParticipantId) -> Option<&ParticipantTerms> {
        self.terms.get(participant)
    }

    /// Iterates over the changes to the 2FA migration's settings that are waiting for more
    /// approvals.
    pub fn proposals(&self, now: UnixMs) -> impl Iterator<Item = &Proposal> {
        let proposals = self.proposals.iter();
        proposals.filter(move |proposal| now < proposal.ends_at)
    }

    /// Iterates over operations that are waiting for more approvals, such as policy changes and
    /// permissions for scripts.
    pub fn pending(&self, now: UnixMs) -> impl Iterator<Item = &PendingApproval> {
        let pending = self.pending.iter();
        pending.filter(move |pending| now < pending.ends_at)
    }

    /// Iterates over all registered callers (operators, front ends, back ends and scripts),
    /// including retired ones.
    pub fn registrations(&self) -> impl Iterator<Item = &Registration> {
        self.registrations.iter()
    }

    /// Returns the caller's registration, unless there is none, or it is retired or on hold.
    #[must_use]
    pub fn registered(&self, holder: &CallerId) -> Option<&Registration> {
        let known = self.registrations.get(holder)?;
        (known.retired.is_none() && !hold::blocks_caller(self, holder)).then_some(known)
    }

    /// The operators that are registered now.
    pub fn operators(&self) -> impl Iterator<Item = &Registration> {
        let live = self.registrations().filter(|known| known.retired.is_none());
        live.filter(|known| matches!(known.holder, CallerId::Operator(_)))
            .filter(|known| !hold::blocks_caller(self, &known.holder))
    }

    /// Iterates over the permissions granted to scripts, including recently expired or withdrawn
    /// ones.
    pub fn grants(&self) -> impl Iterator<Item = &Grant> {
        self.grants.iter()
    }

    /// Iterates over the smartcard revocation lists. Each certificate authority has one, or several
    /// if it partitions its list.
    pub fn revocations(&self) -> impl Iterator<Item = &revocation::List> {
        self.revocations.iter().map(|kept| &kept.list)
    }

    /// Returns one of this certificate authority's revocation lists, preferring the complete list
    /// to a partition.
    #[must_use]
    pub fn revocation_list(&self, issuer: &revocation::IssuerId) -> Option<&revocation::List> {
        revocation::issuer_lists(self, *issuer).next()
    }

    /// Returns the session's plan (the record of its life cycle), if the session has been opened.
    #[must_use]
    pub fn plan(&self, session: &SessionId) -> Option<&Plan> {
        self.plans.get(session)
    }

    /// Iterates over the plans, which are the records of opened sessions.
    pub fn plans(&self) -> impl Iterator<Item = &Plan> {
        self.plans.iter()
    }

    /// Returns the approvals of a session operation.
    #[must_use]
    pub fn approvals(&self, act: &crate::schedule::session::Act) -> Option<&Approvals> {
        self.approvals.get(act)
    }

    /// Iterates over the holds that wait for an operator. An open branch's wait for its rollover.
    pub fn holds(&self) -> impl Iterator<Item = &Hold> {
        let open_branch = self.active_branch();
        let is_open = move |key: &(SessionId, u64)| {
            Some(&key.0) != open_branch && self.items.get(key).is_none_or(|it| it.reply.is_none())
        };
        self.holds
            .iter()
            .filter(move |hold| hold.items.iter().any(is_open))
    }

    /// The live tokens.
    #[must_use]
    pub fn tokens(&self) -> &Tokens {
        &self.short_lived.tokens
    }

    /// Returns the login with this id, if it is in progress.
    #[must_use]
    pub fn login(&self, id: &crate::primitives::id::LoginId, now: UnixMs) -> Option<&Login> {
        self.short_lived.logins.get(id, now)
    }

    /// Returns the account's unexpired activation codes, with which its owner sets up 2FA.
    #[must_use]
    pub fn activation(&self, account: &AccountId, now: UnixMs) -> Option<&Activation> {
        self.short_lived.activations.get(account, now)
    }

    /// Returns the 2FA set-up, step-up or channel replacement with this id, if it is in progress.
    #[must_use]
    pub fn procedure(
        &self,
        id: &crate::primitives::id::ProcedureId,
        now: UnixMs,
    ) -> Option<&Procedure> {
        self.short_lived.procedures.get(id, now)
    }

    /// Returns the registered applications and the state of the OpenID Connect provider.
    #[must_use]
    pub fn sso(&self) -> &SingleSignOn {
        &self.sso
    }

    /// Returns the notices that are waiting to be mailed.
    #[must_use]
    pub fn outbox(&self) -> &Outbox {
        &self.outbox
    }

    /// Returns the failed login attempts made with a user id that does not exist.
    #[must_use]
    pub fn unknown(&self, id: &UnknownId, now: UnixMs) -> Option<&Unknown> {
        self.unknown.get(id, now)
    }

    /// Returns the line's identity in peer messages, or `None` before bootstrap.
    #[must_use]
    pub fn reference(&self) -> Option<LineRef> {
        Some(LineRef {
            cluster: self.cluster()?,
            line: self.header.line.clone(),
            epoch: self.header.epoch,
        })
    }

    /// Returns the cluster's id, or `None` before bootstrap.
    #[must_use]
    pub fn cluster(&self) -> Option<ClusterId> {
        self.founding().map(|founding| founding.cluster)
    }

    /// Returns the session that is serving logins on this line at `now`.
    ///
    /// # Errors
    /// `CentreNotServing` on a paused line or in a withdrawn window, and `CentreSwitching` during a switchover.
    /// `SessionClosed` if no session is open, or if its closing time has passed, even though no log
    /// entry has closed it yet.
    pub fn open_session(&self, now: UnixMs) -> Result<&Plan, Rejection> {
        if let (Some(_), Some(serving)) = (&self.header.paused_for, self.serving_centre()) {
            return Err(Rejection::CentreNotServing {
                serving: serving.clone(),
            });
        }
        let switch = self.centres().and_then(|centres| centres.switch.as_ref());
        if let (LineId::Main, Some(switch)) = (&self.header.line, switch) {
            return Err(Rejection::CentreSwitching {
                to: switch.to.clone(),
            });
        }
        let now = now.max(self.header.clock);
        let plan = self.header.current.as_ref().and_then(|id| self.plan(id));
        let plan = plan.filter(|plan| plan.session.holds(now));
        let plan = plan.ok_or_else(|| Rejection::SessionClosed {
            next: self.next_opening(now),
        })?;
        match withdrawn::pausing(self, now) {
            Some(window) => Err(Rejection::CentreNotServing {
                serving: window.session.centre.clone(),
            }),
            None => Ok(plan),
        }
    }

    fn next_opening(&self, now: UnixMs) -> Option<(SessionId, UnixMs)> {
        let primary = &self.primary()?.name;
        let next = self.calendar.next_session(now, primary)?;
        Some((next.id, next.opens))
    }
}
