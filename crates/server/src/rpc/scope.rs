//! The accounts that a caller may administer.

use domain::audit::help_desk;
use domain::directory::account::{Account, Class};
use domain::{AccountId, ParticipantId, Rejection, State, UnixMs};

use crate::convert;
use crate::convert::status::Refusal;
use crate::edge::request::CallHead;
use crate::identity::Caller;

/// The accounts that a caller may administer.
pub(crate) enum AdminScope {
    /// All accounts, for operators and scripts.
    All,
    /// The users and machines of one participant, for a delegated administrator or an auditor.
    UsersOf(ParticipantId),
}

impl AdminScope {
    /// Derives the scope from the caller's certificate. For a front end, uses the logged-in
    /// person's token. An auditor has a scope only in methods that do not write.
    ///
    /// # Errors
    /// `TokenExpired` or `NOT_ALLOWED`.
    pub(crate) fn of_caller(call: &CallHead, state: &State, now: UnixMs) -> Result<Self, Refusal> {
        match &call.caller {
            // The gate refuses a script's writes, and a limited script's reads too.
            Caller::Operator(_) | Caller::Script(_) => Ok(Self::All),
            Caller::FrontEnd(..) => {
                let token = call.live_token(state, now)?;
                let only_reads = |one| help_desk::right::only_reads(state, one);
                if help_desk::administers(state, token)
                    || (!call.rpc.writes && state.account(&token.account).is_some_and(only_reads))
                {
                    Ok(Self::UsersOf(token.participant.clone()))
                } else {
                    Err(Refusal::rejected(Rejection::NotAllowed, now))
                }
            }
            Caller::BackEnd(_) | Caller::Node(_) => {
                Err(Refusal::rejected(Rejection::NotAllowed, now))
            }
        }
    }

    /// Returns the participant to which the scope is limited, if any.
    pub(crate) fn firm(&self) -> Option<&ParticipantId> {
        match self {
            Self::All => None,
            Self::UsersOf(own) => Some(own),
        }
    }

    /// Whether the account is in this scope.
    pub(crate) fn contains(&self, account: &Account) -> bool {
        self.covers(&account.participant, account.class)
    }

    /// Whether a participant's accounts of this class are in this scope.
    pub(crate) fn covers(&self, participant: &ParticipantId, class: Class) -> bool {
        match self {
            Self::All => true,
            Self::UsersOf(own) => participant == own && class.is_managed_by_firm(),
        }
    }

    /// Builds the refusal for an account that is outside the scope or does not exist. It is the
    /// same in both cases, so it does not reveal other firms' accounts.
    pub(crate) fn not_found(&self, clock: UnixMs) -> Refusal {
        let rejection = match self {
            Self::All => Rejection::NoSuchAccount,
            Self::UsersOf(_) => Rejection::OtherParticipant,
        };
        Refusal::Rejected { rejection, clock }
    }

    /// Parses the `parent` of a list request. Returns `None` for all participants.
    ///
    /// # Errors
    /// `OTHER_PARTICIPANT` unless a delegated administrator names their own participant.
    pub(crate) fn participant(
        &self,
        parent: &str,
        clock: UnixMs,
    ) -> Result<Option<ParticipantId>, Refusal> {
        let requested = convert::read_parent(parent)?;
        match (self, requested) {
            (Self::All, requested) => Ok(requested),
            (Self::UsersOf(own), Some(requested)) if *own == requested => Ok(Some(requested)),
            (Self::UsersOf(_), Some(_) | None) => Err(self.not_found(clock)),
        }
    }
}

/// Iterates over the accounts in scope, of one participant or of all, starting after the id
/// `after`. Omits canaries and deleted accounts.
pub(crate) fn accounts<'a>(
    state: &'a State,
    scope: &'a AdminScope,
    participant: Option<&'a ParticipantId>,
    after: Option<&'a AccountId>,
) -> Box<dyn Iterator<Item = &'a Account> + Send + 'a> {
    let later = move |account: &&Account| {
        !state.is_deleted(account)
            && !account.id.is_canary()
            && after.is_none_or(|after| account.id > *after)
    };
    let from = after.cloned().unwrap_or_else(AccountId::first);
    let found: Box<dyn Iterator<Item = &Account> + Send> = match participant {
        Some(participant) => Box::new(state.accounts_of(participant, &from)),
        None => Box::new(state.accounts_from(&from)),
    };
    Box::new(
        found
            .filter(later)
            .filter(|account| scope.contains(account)),
    )
}
