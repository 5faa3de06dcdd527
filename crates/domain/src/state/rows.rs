//! Converts the state to and from the rows of snapshots and genesis files.

use serde::{Deserialize, Serialize};

use super::{Digested, Header, RULES_VERSION, ShortLived, State};
use crate::access::approval::PendingApproval;
use crate::access::keys::Key;
use crate::access::keys::node::NodeKeyHistory;
use crate::access::policy::Policy;
use crate::access::registration::Registration;
use crate::access::script::Grant;
use crate::apply::request::{ExecutedRequest, RequestFloor};
use crate::auth::authenticator::passkey::UsedChallenge;
use crate::auth::change::Procedure;
use crate::auth::initiation::Activation;
use crate::auth::login::{Login, MailCounter, Unknown};
use crate::auth::migration::{Migration, ParticipantTerms, Proposal};
use crate::auth::revocation;
use crate::auth::token::{Endings, Token};
use crate::auth::used_steps::UsedStep;
use crate::directory::account::Account;
use crate::directory::account::review::Review;
use crate::directory::change_request::ChangeRequest;
use crate::directory::notice::{Counts, Notice, NoticeHistory};
use crate::directory::participant::Participant;
use crate::drill::DrillRecord;
use crate::machine::token::MachineToken;
use crate::removal::Hold;
use crate::removal::lasting::LastingRemoval;
use crate::removal::ledger::{DroppedHistory, Item};
use crate::removal::lost::LostChange;
use crate::schedule::calendar::Calendar;
use crate::schedule::session::{Approvals, Plan};
use crate::topology::centre::Centres;
use crate::topology::cluster::Founding;
use crate::topology::promotion::PromotionOrder;

/// One record of a state, as stored in snapshots and genesis files.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Row {
    /// The line's metadata.
    Header(Box<Header>),
    /// The configuration with which the cluster was initialised.
    Founding(Box<Founding>),
    /// The current centres and their nodes.
    Centres(Box<Centres>),
    /// The signed order of the promotion that started this main line.
    Certificate(Box<PromotionOrder>),
    /// The policy.
    Policy(Policy),
    /// The calendar.
    Calendar(Box<Calendar>),
    /// A participant.
    Participant(Participant),
    /// An account.
    Account(Box<Account>),
    /// A change request.
    ChangeRequest(Box<ChangeRequest>),
    /// The service-wide settings of the migration to 2FA: go-live date and login methods.
    Migration(Migration),
    /// A participant's login method settings, and the sessions for which it has enrolled.
    Terms(ParticipantTerms),
    /// A change to the 2FA migration's settings that is waiting for more approvals.
    Proposal(Box<Proposal>),
    /// A smartcard revocation list.
    Revocations(Box<revocation::StoredList>),
    /// The record of an opened session's life cycle.
    Plan(Box<Plan>),
    /// The approvals of a session operation.
    Approvals(Approvals),
    /// A hold for unresolved must-repeat items.
    Hold(Hold),
    /// The failed login attempts made with a user id that does not exist.
    Unknown(Unknown),
    /// The deduplication record of an executed request.
    Request(Box<ExecutedRequest>),
    /// A live token.
    Token(Box<Token>),
    /// The list of recently ended tokens.
    Endings(Endings),
    /// A login in progress.
    Login(Box<Login>),
    /// An account's activation codes.
    Activation(Box<Activation>),
    /// A 2FA set-up, step-up or channel replacement in progress.
    Procedure(Box<Procedure>),
    /// The rate-limit counter for codes mailed to an account.
    Mailed(MailCounter),
    /// A notice that is waiting to be mailed.
    Notice(Box<Notice>),
    /// The count of notices recently sent to a person.
    Told(NoticeHistory),
    /// The notice queue's counters.
    NoticeCounts(Counts),
    /// An operation that is waiting for more approvals.
    Pending(Box<PendingApproval>),
    /// The registration of an operator, front end, back end or script.
    Registration(Box<Registration>),
    /// A permission that operators have granted to a script.
    Grant(Box<Grant>),
    /// A cryptographic key's metadata.
    Key(Box<Key>),
    /// An operation that removed access, with its review status.
    Review(Box<Review>),
    /// A past drill.
    Drill(Box<DrillRecord>),
    /// A cut-off time for one caller. Request ids created up to that time are refused, because the
    /// records that would detect their retries were dropped.
    RequestFloor(RequestFloor),
    /// The time step of the latest authenticator (TOTP) code that an account used on a branch.
    UsedStep(UsedStep),
    /// A record of single sign-on.
    Sso(Box<crate::sso::Row>),
    /// A passkey challenge that has been used.
    Challenge(UsedChallenge),
    /// A node's signing keys.
    NodeKeys(NodeKeyHistory),
    /// The records that a rollover, a promotion or a restore dropped.
    Dropped(Box<DroppedHistory>),
    /// A must-repeat item.
    Item(Box<Item>),
    /// Removals that stay facts about a person.
    Lasting(Box<LastingRemoval>),
    /// A dropped change that a supplied audit trail shows.
    LostChange(Box<LostChange>),
    /// A machine's access token.
    MachineToken(Box<MachineToken>),
}

/// The reason why rows do not form a usable state.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Damaged {
    /// The header row is missing.
    #[error("the stored state has no header")]
    NoHeader,
    /// The state's rules version is newer than this binary supports.
    #[error(
        "the state uses rules version {found}, but this binary supports only up to \
         {RULES_VERSION}; run a newer tidemark version"
    )]
    NewerRules {
        /// The state's rules version.
        found: u32,
    },
}

impl State {
    /// Iterates over the state's rows.
    pub fn rows(&self) -> impl Iterator<Item = Row> + '_ {
        // No `..` in these patterns: a new field must be stored, or ignored with a reason.
        let Self {
            header,
            founding,
            centres,
            promotion_order,
            policy,
            calendar,
            participants,
            erasing: _, // Derived from participants and accounts.
            accounts,
            by_participant: _,    // An index of `accounts`.
            admins: _,            // An index of `accounts`.
            by_card: _,           // An index of `accounts`.
            leavers: _,           // An index of `accounts`.
            machines: _,          // An index of `accounts`.
            review_index: _,      // An index of `accounts`.
            by_name: _,           // An index of `accounts`.
            subjects: _,          // An index of `accounts`.
            imported_passkeys: _, // A count of `accounts`.
            written_accounts: _,  // Unset between entries.
            by_passkey: _,        // An index of `accounts`.
            change_requests,
            reviews,
            migration,
            terms,
            proposals,
            pending,
            registrations,
            grants,
            revocations,
            keys,
            node_keys,
            plans,
            approvals,
            holds,
            dropped,
            items,
            lasting,
            lost,
            drills,
            unknown,
            used_steps,
            requests,
            outbox,
            sso,
            short_lived,
        } = self;
        let ShortLived {
            tokens,
            logins,
            activations,
            procedures,
            mailed,
            challenges,
        } = short_lived;
        // A `chain` of this length would copy each row once for every later table.
        let tables: Vec<Box<dyn Iterator<Item = Row> + Send + '_>> = vec![
            Box::new(std::iter::once(Row::Header(Box::new(header.clone())))),
            Box::new(boxed(founding.as_deref().into_iter(), Row::Founding)),
            Box::new(boxed(centres.as_deref().into_iter(), Row::Centres)),
            Box::new(boxed(
                promotion_order.as_deref().into_iter(),
                Row::Certificate,
            )),
            Box::new(
                [
                    Row::Policy(Policy::clone(policy)),
                    Row::Calendar(Box::new(Calendar::clone(calendar))),
                    Row::Endings(tokens.endings()),
                    Row::Migration(Migration::clone(migration)),
                ]
                .into_iter(),
            ),
            Box::new(participants.iter().cloned().map(Row::Participant)),
            Box::new(boxed(accounts.iter(), Row::Account)),
            Box::new(boxed(change_requests.iter(), Row::ChangeRequest)),
            Box::new(boxed(revocations.iter(), Row::Revocations)),
            Box::new(terms.iter().cloned().map(Row::Terms)),
            Box::new(boxed(proposals.iter(), Row::Proposal)),
            Box::new(boxed(plans.iter(), Row::Plan)),
            Box::new(boxed(keys.iter(), Row::Key)),
            Box::new(approvals.iter().cloned().map(Row::Approvals)),
            Box::new(holds.iter().cloned().map(Row::Hold)),
            Box::new(used_steps.iter().cloned().map(Row::UsedStep)),
            Box::new(unknown.iter().cloned().map(Row::Unknown)),
            Box::new(boxed(requests.records().iter(), Row::Request)),
            Box::new(requests.floors().cloned().map(Row::RequestFloor)),
            Box::new(boxed(tokens.live().iter(), Row::Token)),
            Box::new(boxed(logins.iter(), Row::Login)),
            Box::new(boxed(activations.iter(), Row::Activation)),
            Box::new(boxed(procedures.iter(), Row::Procedure)),
            Box::new(mailed.iter().cloned().map(Row::Mailed)),
            Box::new([Row::NoticeCounts(outbox.counts())].into_iter()),
            Box::new(boxed(outbox.iter(), Row::Notice)),
            Box::new(outbox.history().cloned().map(Row::Told)),
            Box::new(boxed(pending.iter(), Row::Pending)),
            Box::new(boxed(registrations.iter(), Row::Registration)),
            Box::new(boxed(grants.iter(), Row::Grant)),
            Box::new(boxed(drills.iter(), Row::Drill)),
            Box::new(boxed(reviews.iter(), Row::Review)),
            Box::new(sso.rows().map(Box::new).map(Row::Sso)),
            Box::new(challenges.iter().copied().map(Row::Challenge)),
            Box::new(boxed(tokens.machines.iter(), Row::MachineToken)),
            Box::new(node_keys.iter().cloned().map(Row::NodeKeys)),
            Box::new(boxed(dropped.iter(), Row::Dropped)),
            Box::new(boxed(items.iter(), Row::Item)),
            Box::new(boxed(lasting.iter(), Row::Lasting)),
            Box::new(boxed(lost.iter(), Row::LostChange)),
        ];
        tables.into_iter().flatten()
    }

    /// Rebuilds a state from its rows, in any order. The caller must verify the state's digests.
    ///
    /// # Errors
    /// `Damaged` if the header is missing, or its rules version is too new for this binary.
    pub fn from_rows(rows: impl IntoIterator<Item = Row>) -> Result<Self, Damaged> {
        let mut state = Self::unfounded();
        let mut header = None;
        for row in rows {
            match row {
                Row::Header(found) => header = Some(*found),
                Row::Founding(founding) => state.founding = Some(Digested::new(*founding)),
                Row::Centres(centres) => state.centres = Some(Digested::new(*centres)),
                Row::Certificate(order) => {
                    state.promotion_order = Some(Digested::new(*order));
                }
                Row::Policy(policy) => state.policy = Digested::new(policy),
                Row::Calendar(calendar) => state.calendar = Digested::new(*calendar),
                Row::Participant(participant) => state.restore_participant(participant),
                Row::Account(account) => state.put_account(*account),
                Row::ChangeRequest(request) => state.change_requests.set(*request),
                Row::Migration(migration) => state.migration = Digested::new(migration),
                Row::Terms(terms) => drop(state.terms.set(terms)),
                Row::Proposal(proposal) => state.proposals.set(*proposal),
                Row::Revocations(list) => drop(state.revocations.set(*list)),
                Row::Plan(plan) => drop(state.plans.set(*plan)),
                Row::Key(key) => drop(state.keys.set(*key)),
                Row::Approvals(approvals) => drop(state.approvals.set(approvals)),
                Row::Hold(hold) => drop(state.holds.set(hold)),
                Row::UsedStep(used) => state.used_steps.set(used),
                Row::Unknown(unknown) => state.unknown.set(unknown),
                Row::Request(request) => state.requests.restore(*request),
                Row::RequestFloor(floor) => state.requests.restore_floor(floor),
                Row::Token(token) => state.short_lived.tokens.issue(*token),
                Row::MachineToken(token) => state.short_lived.tokens.machines.insert(*token),
                Row::Endings(endings) => state.short_lived.tokens.set_endings(endings),
                Row::Login(login) => state.short_lived.logins.set(*login),
                Row::Activation(activation) => state.short_lived.activations.set(*activation),
                Row::Procedure(procedure) => state.short_lived.procedures.set(*procedure),
                Row::Mailed(mailed) => state.short_lived.mailed.set(mailed),
                Row::Notice(notice) => state.outbox.restore(*notice),
                Row::Told(history) => state.outbox.restore_history(history),
                Row::NoticeCounts(counts) => state.outbox.set_counts(counts),
                Row::Pending(pending) => state.pending.set(*pending),
                Row::Registration(known) => drop(state.registrations.set(*known)),
                Row::Drill(drill) => drop(state.drills.set(*drill)),
                Row::Grant(grant) => state.grants.set(*grant),
                Row::Challenge(used) => state.short_lived.challenges.set(used),
                Row::NodeKeys(keys) => drop(state.node_keys.set(keys)),
                Row::Dropped(history) => drop(state.dropped.set(*history)),
                Row::Item(item) => drop(state.items.set(*item)),
                Row::Lasting(record) => drop(state.lasting.set(*record)),
                Row::LostChange(change) => state.lost.set(*change),
                Row::Sso(row) => state.sso.restore(*row),
                Row::Review(review) => state.reviews.set(*review),
            }
        }
        let header = header.ok_or(Damaged::NoHeader)?;
        if header.rules_version > RULES_VERSION {
            return Err(Damaged::NewerRules {
                found: header.rules_version,
            });
        }
        state.header = header;
        state.rebuild_erasing();
        Ok(state)
    }
}

fn boxed<'a, T: Clone + 'a>(
    records: impl Iterator<Item = &'a T> + 'a,
    row: impl Fn(Box<T>) -> Row + 'a,
) -> impl Iterator<Item = Row> + 'a {
    records.map(move |record| row(Box::new(record.clone())))
}
