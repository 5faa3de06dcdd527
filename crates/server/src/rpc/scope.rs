//! The accounts that a caller may administer.

use domain::directory::account::{Account, Class};
use domain::{AccountId, ParticipantId, Rejection, State, UnixMs};

use crate::convert;
use crate::convert::status::Refusal;
use crate::edge::request::RpcCall;
use crate::identity::Caller;

/// The accounts that a caller may administer.
pub(crate) enum AdminScope {
    /// Everybody's: an operator.
    All,
    /// The users of one participant: a delegated administrator.
    UsersOf(ParticipantId),
}

impl AdminScope {
    /// What the caller may look after, by its certificate or the token it shows.
    ///
    /// # Errors
    /// `TokenExpired` or `NOT_ALLOWED`.
    pub(crate) fn of_caller<B>(
        ask: &RpcCall<B>,
        state: &State,
        now: UnixMs,
    ) -> Result<Self, Refusal> {
        match &ask.caller {
            // A script reads what an operator does; what it changes, the gate refuses.
            Caller::Operator(_) | Caller::Script(_) => Ok(Self::All),
            Caller::FrontEnd(..) => {
                let token = ask.live_token(state, now)?;
                match token.class {
                    Class::DelegatedAdmin => Ok(Self::UsersOf(token.participant.clone())),
                    Class::User => Err(Refusal::Rejected {
                        rejection: Rejection::NotAllowed,
                        clock: now,
                    }),
                }
            }
            Caller::BackEnd(_) | Caller::Node(_) => Err(Refusal::Rejected {
                rejection: Rejection::NotAllowed,
                clock: now,
            }),
        }
    }

    /// Whether the account is among them.
    pub(crate) fn holds(&self, account: &Account) -> bool {
        match self {
            Self::All => true,
            Self::UsersOf(participant) => {
                account.participant == *participant && account.class == Class::User
            }
        }
    }

    /// Whether an account of this name would be among them.
    pub(crate) fn may_name(&self, name: &convert::Name) -> bool {
        match self {
            Self::All => true,
            Self::UsersOf(participant) => {
                name.participant == *participant && name.class == Class::User
            }
        }
    }

    /// What the caller is told of an account that it may not see, or that is not there.
    pub(crate) fn absent(&self, clock: UnixMs) -> Refusal {
        let rejection = match self {
            Self::All => Rejection::NoSuchAccount,
            Self::UsersOf(_) => Rejection::OtherParticipant,
        };
        Refusal::Rejected { rejection, clock }
    }

    /// The firm that a list is asked for; all for none.
    ///
    /// # Errors
    /// `OTHER_PARTICIPANT` for another than the caller's own.
    pub(crate) fn participant(
        &self,
        parent: &str,
        clock: UnixMs,
    ) -> Result<Option<ParticipantId>, Refusal> {
        let asked = convert::read_parent(parent)?;
        match (self, asked) {
            (Self::All, asked) => Ok(asked),
            (Self::UsersOf(own), Some(asked)) if *own == asked => Ok(Some(asked)),
            (Self::UsersOf(_), Some(_) | None) => Err(self.absent(clock)),
        }
    }
}

/// The accounts of a firm, or of all, from an id on, as far as the caller may see them.
/// Canaries are left out.
pub(crate) fn accounts<'a>(
    state: &'a State,
    scope: &'a AdminScope,
    participant: Option<&'a ParticipantId>,
    after: Option<&'a AccountId>,
) -> Box<dyn Iterator<Item = &'a Account> + Send + 'a> {
    let later = move |account: &&Account| {
        !state.gone(account)
            && !account.id.is_canary()
            && after.is_none_or(|after| account.id > *after)
    };
    let from = after.cloned().unwrap_or_else(AccountId::first);
    let found: Box<dyn Iterator<Item = &Account> + Send> = match participant {
        Some(participant) => Box::new(state.accounts_of(participant, &from)),
        None => Box::new(state.accounts_from(&from)),
    };
    Box::new(found.filter(later).filter(|account| scope.holds(account)))
}
