//! Records look-ups, and the events that nodes observe outside a login's steps.

use serde::{Deserialize, Serialize};

use super::{Cause, LoginTag, StaffRole, diagnose, right, role_of};
use crate::apply::envelope::Actor;
use crate::apply::outcome::{Answer, Rejection};
use crate::apply::{Context, Effect};
use crate::audit::{Event, Kind};
use crate::auth::card::{self, CardRejection};
use crate::auth::factor::Method;
use crate::auth::login;
use crate::auth::token::{self, Token, TokenId};
use crate::directory::account::{By, Class};
use crate::directory::notice;
use crate::primitives::id::{AccountId, ParticipantId};
use crate::primitives::time::UnixMs;
use crate::removal::hold;
use crate::state::State;

/// Maximum look-ups by one administrator or member of the help desk in an hour.
pub const LOOK_UPS_PER_HOUR_MAX: u32 = 120;

/// A person who may look up logins.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Reader {
    by: By,
    /// The only participant that the reader sees; `None` for all.
    pub firm: Option<ParticipantId>,
}

impl Reader {
    /// Admits an operator, or a front end with the live token of an administrator's account.
    ///
    /// # Errors
    /// `NotAllowed`, or `RateLimited` after too many look-ups.
    pub fn admit(
        state: &State,
        actor: &Actor,
        token: Option<&Token>,
        now: UnixMs,
    ) -> Result<Self, Rejection> {
        if let Actor::Operator(id) = actor {
            let by = By::Operator(id.clone());
            return Ok(Self { by, firm: None });
        }
        let account = token.and_then(|token| state.account(&token.account));
        let account = account.filter(|one| one.class == Class::DelegatedAdmin);
        let account = account.ok_or(Rejection::NotAllowed)?;
        let firm = match role_of(state, account) {
            Some((StaffRole::HelpDesk, role)) if !hold::blocks_role(state, account, role) => None,
            Some(_) => return Err(Rejection::NotAllowed),
            // A look-up can confirm a password, and then mails its owner, so it is more than a read.
            None if right::only_reads(state, account) => return Err(Rejection::NotAllowed),
            None => Some(account.participant.clone()),
        };
        let counter = state.short_lived.mailed.get(&account.id, now);
        match counter.filter(|counter| counter.look_ups >= Some(LOOK_UPS_PER_HOUR_MAX)) {
            Some(full) => Err(Rejection::RateLimited {
                until: full.ends_at,
            }),
            None => Ok(Self {
                by: By::Account(account.id.clone()),
                firm,
            }),
        }
    }

    /// Whether the reader may see this participant's people.
    #[must_use]
    pub fn sees(&self, participant: &ParticipantId) -> bool {
        self.firm.as_ref().is_none_or(|own| own == participant)
    }
}

/// A look-up. Its result is returned only once this command has succeeded.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LookUp {
    /// The reader's token, or `None` for an operator.
    pub token: Option<TokenId>,
    /// The account that was found, if any.
    pub account: Option<AccountId>,
    /// Whether the result shows that a password was right.
    pub confirms_password: bool,
}

impl LookUp {
    pub(crate) fn apply(&self, state: &mut State, context: &Context<'_>) -> Effect {
        let event = Event::new(Kind::LoginLookedUp);
        let token = self.token.map(|id| token::presented(state, context, &id));
        let reader = token
            .transpose()
            .and_then(|token| Reader::admit(state, context.actor, token, context.now));
        let reader = match reader {
            Ok(reader) => reader,
            Err(rejection) => return Effect::rejected(rejection, event),
        };
        let account = self
            .account
            .as_ref()
            .and_then(|id| state.account(id))
            .cloned();
        if account
            .as_ref()
            .is_some_and(|one| !reader.sees(&one.participant))
        {
            return Effect::rejected(Rejection::OtherParticipant, event.by(&reader.by));
        }
        if let By::Account(id) = &reader.by {
            login::count_look_up(state, id, context.now);
        }
        let event = match account {
            Some(account) if self.confirms_password => {
                state
                    .outbox
                    .note(&account, notice::Kind::PasswordConfirmed(reader.by.clone()));
                Event::for_account(event.kind, &account).detail("showed that a password was right")
            }
            Some(account) => Event::for_account(event.kind, &account),
            None => Event {
                participant: reader.firm,
                ..event.detail("found no account")
            },
        };
        Effect::done(Answer::Nothing, event.by(&reader.by))
    }
}

/// Something that only one node has seen.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Observation {
    /// The delivery of a code ended like this.
    Mail(Cause),
    /// The card listener rejected a browser's card.
    Card(CardRejection),
}

/// A node's report, which only writes an audit record.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Report {
    /// The account concerned.
    pub account: AccountId,
    /// The login; `None` for an activation code.
    pub login: Option<LoginTag>,
    /// The node's observation.
    pub observed: Observation,
}

impl Report {
    pub(crate) fn kind(&self) -> Kind {
        match self.observed {
            Observation::Mail(_) => Kind::CodeMailed,
            Observation::Card(_) => Kind::CardRejected,
        }
    }

    pub(crate) fn apply(&self, state: &State, context: &Context<'_>) -> Effect {
        let (Actor::Node(_), Some(account)) = (context.actor, state.account(&self.account)) else {
            return Effect::rejected(Rejection::NotAllowed, Event::new(self.kind()));
        };
        let mut event = Event::for_account(self.kind(), account);
        event.attempt.login = self.login;
        match self.observed {
            Observation::Mail(fate) => event.attempt.mail = Some(fate),
            Observation::Card(why) => {
                event.method = Some(Method::Smartcard);
                event = card::with_reason(state, event, Some(why)).cause(diagnose::card(why));
            }
        }
        Effect::done(Answer::Nothing, event)
    }
}
