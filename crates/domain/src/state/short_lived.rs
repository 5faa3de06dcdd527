//! The part of a state that holds tokens and unfinished procedures.

use crate::auth::authenticator::passkey::UsedChallenge;
use crate::auth::change::Procedure;
use crate::auth::initiation::Activation;
use crate::auth::login::{Login, MailCounter};
use crate::auth::token::Tokens;
use crate::primitives::table::Expiring;

/// Tokens, unfinished logins and other records that are used once or expire soon. All of them end
/// when service moves to another line. The digest of the account data does not cover them.
#[derive(Debug, Clone, Default)]
pub(crate) struct ShortLived {
    pub(crate) tokens: Tokens,
    pub(crate) logins: Expiring<Login>,
    pub(crate) activations: Expiring<Activation>,
    pub(crate) procedures: Expiring<Procedure>,
    pub(crate) mailed: Expiring<MailCounter>,
    pub(crate) challenges: Expiring<UsedChallenge>,
}

impl ShortLived {
    pub(crate) fn end_all(&mut self) {
        let Self {
            tokens,
            logins,
            activations,
            procedures,
            mailed,
            challenges,
        } = self;
        tokens.end_all();
        *logins = Expiring::default();
        *activations = Expiring::default();
        *procedures = Expiring::default();
        *mailed = Expiring::default();
        *challenges = Expiring::default();
    }
}
