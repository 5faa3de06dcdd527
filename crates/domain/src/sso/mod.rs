//! Single sign-on: registered applications, their roles, and the state of the OpenID Connect
//! provider (docs/login/openid-connect.md).
//!
//! A login (`Token`) has one `ClientLogin` for each client that it has reached, and that has one
//! `Authorization` for each code. All of them are valid only while the login is. When it ends, each
//! `ClientLogin` becomes a `Logout`, which the leader delivers.

pub mod access;
pub mod application;
pub mod authorization;
pub mod client;
pub mod client_login;
pub mod exception;
pub mod logout;
pub mod options;
pub mod role;
pub mod signing_key;
pub mod subject;

use serde::{Deserialize, Serialize};

use self::application::{Application, Settings};
use self::authorization::{Authorization, AuthorizationId, NewAuthorization, Redemption};
use self::client::UsedAssertion;
use self::client_login::{ClientLogin, Sid};
use self::exception::ClientException;
use self::logout::{Logout, LogoutTally};
use self::signing_key::SigningKey;
use crate::access::approval::Act;
use crate::apply::descriptor::{
    Descriptor,
    Removes::{self, Nothing},
    declare,
};
use crate::apply::{Context, Effect};
use crate::audit::Kind;
use crate::auth::token::TokenId;
use crate::machine::grant::{self, SpentAssertion, TokenCount, TokenRequest};
use crate::machine::key::BarredKey;
use crate::primitives::digest::{Digest, SetHash};
use crate::primitives::id::{ApplicationId, SessionId};
use crate::primitives::table::{Expiring, Table};
use crate::primitives::time::UnixMs;
use crate::state::State;

/// The tables of single sign-on.
#[derive(Debug, Clone, Default)]
pub struct SingleSignOn {
    applications: Table<Application>,
    keys: Table<SigningKey>,
    logins: Table<ClientLogin>,
    authorizations: Table<Authorization>,
    assertions: Expiring<UsedAssertion>,
    logouts: Table<Logout>,
    tallies: Table<LogoutTally>,
    pub(crate) barred_keys: Table<BarredKey>,
    pub(crate) spent_assertions: Expiring<SpentAssertion>,
    pub(crate) token_counts: Expiring<TokenCount>,
}

/// One record of `SingleSignOn`, as stored in snapshots and genesis files.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Row {
    /// A registered application.
    Application(Box<Application>),
    /// The key pairs that sign ID tokens.
    Key(SigningKey),
    /// A login's use of one client.
    Login(ClientLogin),
    /// A code and its tokens.
    Authorization(Box<Authorization>),
    /// A client assertion that has been used.
    Assertion(UsedAssertion),
    /// A back-channel logout that awaits delivery.
    Logout(Logout),
    /// The results of a branch's logouts at one client.
    Tally(LogoutTally),
    /// A key that a participant can never add again.
    BarredKey(BarredKey),
    /// A machine's assertion that has been used.
    SpentAssertion(SpentAssertion),
    /// The counter of a rate limit on machines' tokens.
    TokenCount(TokenCount),
}

impl SingleSignOn {
    /// Returns the registered application with this id.
    #[must_use]
    pub fn application(&self, id: &ApplicationId) -> Option<&Application> {
        self.applications.get(id)
    }

    /// Iterates over the registered applications, by id.
    pub fn applications(&self) -> impl Iterator<Item = &Application> {
        self.applications.iter()
    }

    /// The tables' hashes. They are zero for empty tables, so a state without single
    /// sign-on keeps the digests of earlier releases.
    pub(crate) fn hashes(&self) -> [&SetHash; 10] {
        // No `..` in this pattern or the next: a new table must be hashed and stored.
        let Self {
            applications,
            keys,
            logins,
            authorizations,
            assertions,
            logouts,
            tallies,
            barred_keys,
            spent_assertions,
            token_counts,
        } = self;
        [
            applications.hash(),
            keys.hash(),
            logins.hash(),
            authorizations.hash(),
            assertions.hash(),
            logouts.hash(),
            tallies.hash(),
            barred_keys.hash(),
            spent_assertions.hash(),
            token_counts.hash(),
        ]
    }

    pub(crate) fn rows(&self) -> impl Iterator<Item = Row> + '_ {
        let Self {
            applications,
            keys,
            logins,
            authorizations,
            assertions,
            logouts,
            tallies,
            barred_keys,
            spent_assertions,
            token_counts,
        } = self;
        let applications = applications.iter().cloned().map(Box::new);
        let authorizations = authorizations.iter().cloned().map(Box::new);
        applications
            .map(Row::Application)
            .chain(keys.iter().cloned().map(Row::Key))
            .chain(logins.iter().cloned().map(Row::Login))
            .chain(authorizations.map(Row::Authorization))
            .chain(assertions.iter().cloned().map(Row::Assertion))
            .chain(logouts.iter().cloned().map(Row::Logout))
            .chain(tallies.iter().cloned().map(Row::Tally))
            .chain(barred_keys.iter().cloned().map(Row::BarredKey))
            .chain(spent_assertions.iter().cloned().map(Row::SpentAssertion))
            .chain(token_counts.iter().cloned().map(Row::TokenCount))
    }

    pub(crate) fn restore(&mut self, row: Row) {
        match row {
            Row::Application(application) => drop(self.applications.set(*application)),
            Row::Key(key) => drop(self.keys.set(key)),
            Row::Login(login) => drop(self.logins.set(login)),
            Row::Authorization(authorization) => drop(self.authorizations.set(*authorization)),
            Row::Assertion(assertion) => self.assertions.set(assertion),
            Row::Logout(logout) => drop(self.logouts.set(logout)),
            Row::Tally(tally) => drop(self.tallies.set(tally)),
            Row::BarredKey(key) => drop(self.barred_keys.set(key)),
            Row::SpentAssertion(spent) => self.spent_assertions.set(spent),
            Row::TokenCount(count) => self.token_counts.set(count),
        }
    }

    pub(crate) fn remove_ended(&mut self, now: UnixMs, limit: usize) {
        self.assertions.remove_ended(now, limit);
        self.spent_assertions.remove_ended(now, limit);
        self.token_counts.remove_ended(now, limit);
    }

    /// Drops the logins of a copied state without notifying their clients, because the original
    /// may still serve them. A shadow drill and a restore start from such a copy.
    pub(crate) fn drop_copied_logins(&mut self) {
        self.logins = Table::default();
        self.authorizations = Table::default();
        self.logouts = Table::default();
    }
}

/// The commands of single sign-on. All need at least rules version 5.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// Approves an application's settings. Takes effect once enough operators have approved them.
    Register {
        /// The settings, which replace any earlier ones.
        settings: Box<Settings>,
        /// Whether to replace the client's secret.
        new_secret: bool,
        /// How long the replaced secret still works, in seconds.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        overlap_s: Option<u32>,
        /// The hash of a fresh secret. The last approval stores it if `Settings::takes_secret`.
        secret: Digest,
        /// The reason, for the audit trail.
        reason: String,
    },
    /// Disables an application's client at once. Its access rules and roles stay.
    Retire {
        /// The application.
        application: ApplicationId,
        /// The reason, for the audit trail.
        reason: String,
    },
    /// Stops a replaced secret before its overlap is over.
    EndOverlap {
        /// The application.
        application: ApplicationId,
        /// The reason, for the audit trail.
        reason: String,
    },
    /// Approves a client's admission to the running business session at the secondary.
    Admit {
        /// The application.
        application: ApplicationId,
        /// The session.
        session: SessionId,
        /// The reason, for the audit trail.
        reason: String,
    },
    /// Publishes the signing keys that belong to a digest key.
    AddKey(SigningKey),
    /// Issues a code for a login.
    Authorize(Box<NewAuthorization>),
    /// Exchanges a code for tokens.
    Redeem(Box<Redemption>),
    /// Exchanges a refresh token for an access token.
    Refresh {
        /// The authorization that the refresh token names.
        id: AuthorizationId,
        /// The authenticated client.
        client: ApplicationId,
        /// The hash of the presented refresh token.
        presented: Digest,
        /// The hash of the new access token.
        access: Digest,
        /// The hash of the next refresh token. Only a public client's is rotated.
        next: Digest,
    },
    /// Revokes an access token, or a refresh token with its access tokens.
    Revoke {
        /// The authorization that the token names.
        id: AuthorizationId,
        /// The authenticated client.
        client: ApplicationId,
        /// The hash of the presented token.
        presented: Digest,
    },
    /// Records a `private_key_jwt` assertion, so that it works only once.
    UseAssertion(UsedAssertion),
    /// Moves a login's clients to the same person's new login, and ends the old one.
    Continue {
        /// The old login.
        from: TokenId,
        /// The new login.
        to: TokenId,
    },
    /// The leader records the results of back-channel logouts.
    Report {
        /// The client.
        client: ApplicationId,
        /// The logouts that the client confirmed.
        confirmed: Vec<Sid>,
        /// The logouts that will not be tried again.
        failed: Vec<Sid>,
    },
    /// A branch's leader ends the client logins that the main line no longer allows.
    EndRefused(Vec<(TokenId, ApplicationId)>),
    /// The leader removes expired logins on an idle line, so that their clients are notified.
    Sweep,
    /// Exchanges a machine's assertion for a token. It needs rules version 8.
    IssueMachineToken(Box<TokenRequest>),
}

impl Command {
    /// Returns the operation that this command approves, if any.
    pub(crate) fn act(&self) -> Option<Act> {
        if let Self::Register {
            settings,
            new_secret,
            overlap_s,
            ..
        } = self
        {
            return Some(settings.act(*new_secret, *overlap_s));
        }
        let Self::Admit {
            application,
            session,
            ..
        } = self
        else {
            return None;
        };
        Some(Act::Client(ClientException::Admission(
            application.clone(),
            session.clone(),
        )))
    }

    pub(crate) fn descriptor(&self) -> Descriptor<'_> {
        match self {
            Self::Register { settings, .. } => declare(
                "RegisterApplication",
                Kind::ActApproved,
                Removes::Application(&settings.id),
            )
            .plain(),
            Self::Retire { application, .. } => declare(
                "RetireClient",
                Kind::ClientRetired,
                Removes::Application(application),
            )
            .plain(),
            Self::EndOverlap { application, .. } => declare(
                "EndSecretOverlap",
                Kind::SecretOverlapEnded,
                Removes::Application(application),
            )
            .plain(),
            Self::Admit { .. } => declare("AdmitClient", Kind::ActApproved, Nothing).plain(),
            Self::AddKey(..) => declare("AddSigningKey", Kind::SigningKeyAdded, Nothing).plain(),
            Self::Authorize(_) => declare("Authorize", Kind::ClientAuthorized, Nothing).plain(),
            Self::Redeem(..) => declare("RedeemCode", Kind::ClientTokenIssued, Nothing).plain(),
            Self::Refresh { .. } => {
                declare("RefreshToken", Kind::ClientTokenIssued, Nothing).plain()
            }
            // It ends only tokens or single-use codes, none of which survives dropped history.
            Self::Revoke { .. } => {
                declare("RevokeClientToken", Kind::ClientTokenRevoked, Nothing).plain()
            }
            Self::UseAssertion(..) => {
                declare("UseAssertion", Kind::ClientAuthenticated, Nothing).plain()
            }
            Self::Continue { .. } => {
                declare("ContinueLogin", Kind::LoginContinued, Nothing).plain()
            }
            Self::Report { .. } => declare("ReportLogouts", Kind::LogoutsReported, Nothing).plain(),
            Self::EndRefused(..) => {
                declare("EndRefusedLogins", Kind::LoginsExpired, Nothing).plain()
            }
            Self::IssueMachineToken(..) => {
                declare("IssueMachineToken", Kind::MachineTokenIssued, Nothing).plain()
            }
            Self::Sweep => declare("SweepLogins", Kind::LoginsExpired, Nothing).plain(),
        }
    }
}

pub(crate) fn apply(state: &mut State, context: &Context<'_>, command: &Command) -> Effect {
    let result = match command {
        Command::Register {
            settings,
            new_secret,
            overlap_s,
            secret,
            reason,
        } => application::register(
            state,
            context,
            (settings, *new_secret, *overlap_s),
            *secret,
            reason,
        ),
        Command::EndOverlap {
            application,
            reason,
        } => exception::end_overlap(state, context, application, reason),
        Command::Admit {
            application,
            session,
            reason,
        } => exception::admit(state, context, (application, session), reason),
        Command::Retire {
            application,
            reason,
        } => application::retire(state, context, application, reason),
        Command::AddKey(key) => signing_key::add(state, context, key),
        Command::Authorize(new) => authorization::authorize(state, context, new),
        Command::Redeem(redemption) => authorization::redeem(state, context, redemption),
        Command::Refresh {
            id,
            client,
            presented,
            access,
            next,
        } => authorization::refresh(state, context, (id, client), *presented, (*access, *next)),
        Command::Revoke {
            id,
            client,
            presented,
        } => authorization::revoke(state, context, (id, client), *presented),
        Command::UseAssertion(used) => client::use_assertion(state, context, used),
        Command::Continue { from, to } => client_login::continue_login(state, context, from, to),
        Command::Report {
            client,
            confirmed,
            failed,
        } => logout::report(state, context, client, (confirmed, failed)),
        Command::EndRefused(keys) => client_login::end_refused(state, context, keys),
        Command::IssueMachineToken(request) => grant::issue(state, context, request),
        Command::Sweep => client_login::sweep(state, context),
    };
    result.unwrap_or_else(|rejection| {
        Effect::rejected(
            rejection,
            crate::audit::Event::new(command.descriptor().kind),
        )
    })
}
