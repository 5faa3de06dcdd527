//! What is measured: a small change, a check of a token, a whole login, setting up an app, all of
//! them as on an ordinary day, and the checks of passwords that this machine can do alone.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use credential::SystemEntropy;
use credential::password::phc::Params;
use credential::password::{Memory, Verifier, hash, verify};
use credential::secret::Password;
use proto::account::v1::{Account, AccountClass, Portal};
use proto::admin::v1::UpdateAccountRequest;
use proto::admin::v1::account_service_client::AccountServiceClient;
use proto::auth::v1::auth_service_client::AuthServiceClient;
use proto::auth::v1::verify_factor_request::Factor;
use proto::auth::v1::{BeginLoginRequest, LogoutRequest, VerifyFactorRequest};
use proto::token::v1::token_service_client::TokenServiceClient;
use proto::token::v1::{Freshness, IntrospectTokenRequest};

use super::crowd::{Crowd, PASSWORD, Person, address, nth, why};
use super::load::Work;
use crate::drill::{Door, request, request_as};
use crate::exit::Failure;

/// The way in that people take.
const OPTION: &str = "ccms-otp-online";
/// The scope that their tokens are asked about.
const SCOPE: &str = "online-functions";

/// An operator changes an administrator's title: one small committed change, without hashing.
pub struct Change {
    crowd: Arc<Crowd>,
    doors: Vec<Door>,
    names: Vec<String>,
    changes: AtomicUsize,
}

impl Change {
    /// With an account for each client.
    ///
    /// # Errors
    /// If the accounts cannot be entered.
    pub async fn new(crowd: &Arc<Crowd>, clients: usize) -> Result<Self, Failure> {
        let ids = crowd.enter(AccountClass::DelegatedAdmin, clients).await?;
        let firm = crowd.firm();
        let name = |id| format!("participants/{firm}/delegatedAdmins/{id}");
        Ok(Self {
            doors: crowd.operators()?,
            names: ids.into_iter().map(name).collect(),
            crowd: Arc::clone(crowd),
            changes: AtomicUsize::new(0),
        })
    }
}

impl Work for Change {
    async fn once(&self, client: usize) -> Result<(), String> {
        let number = self.changes.fetch_add(1, Ordering::Relaxed);
        let message = UpdateAccountRequest {
            request_id: self.crowd.clock.request_id(),
            account: Some(Account {
                name: self.names.get(client).cloned().unwrap_or_default(),
                title: format!("Somebody {number}"),
                ..Account::default()
            }),
            update_mask: Some(prost_types::FieldMask {
                paths: vec!["title".to_owned()],
            }),
            ..UpdateAccountRequest::default()
        };
        let mut node = AccountServiceClient::new(nth(&self.doors, client)?);
        let changed = node.update_account(request(message)).await;
        changed.map(drop).map_err(|status| why(&status))
    }
}

/// A back end checks a token that somebody holds.
pub struct Introspection {
    doors: Vec<Door>,
    tokens: Vec<String>,
    freshness: Freshness,
}

impl Introspection {
    /// Has so many of the people log in, one at least.
    ///
    /// # Errors
    /// The first refusal.
    pub async fn new(crowd: &Crowd, people: usize, freshness: Freshness) -> Result<Self, Failure> {
        let mut tokens = Vec::new();
        for client in 0..people.max(1) {
            let token = log_in(crowd, client).await;
            let failed = |why| Failure::pre_check(format!("nobody can log in: {why}"));
            let (person, token) = token.map_err(failed)?;
            crowd.back_to_the_queue(person).await;
            tokens.push(token);
        }
        Ok(Self {
            doors: crowd.back(),
            tokens,
            freshness,
        })
    }
}

impl Work for Introspection {
    async fn once(&self, client: usize) -> Result<(), String> {
        let held = client.checked_rem(self.tokens.len()).unwrap_or(0);
        let message = IntrospectTokenRequest {
            access_token: self.tokens.get(held).cloned().unwrap_or_default(),
            portal: Portal::Ccms.into(),
            scope: SCOPE.to_owned(),
            activity: false,
            freshness: self.freshness.into(),
        };
        let mut node = TokenServiceClient::new(nth(&self.doors, client)?);
        let answer = node.introspect_token(request(message)).await;
        let answer = answer.map_err(|status| why(&status))?.into_inner();
        match answer.introspection {
            Some(token) if token.active => Ok(()),
            Some(_) | None => Err("NOT_ACTIVE".to_owned()),
        }
    }
}

/// Somebody logs in with password and one-time code, and out again.
pub struct Login(Arc<Crowd>);

impl Login {
    /// By the people who are there.
    #[must_use]
    pub fn new(crowd: &Arc<Crowd>) -> Self {
        Self(Arc::clone(crowd))
    }
}

impl Work for Login {
    async fn once(&self, client: usize) -> Result<(), String> {
        let (person, token) = log_in(&self.0, client).await?;
        self.0.back_to_the_queue(person).await;
        let message = LogoutRequest {
            request_id: self.0.clock.request_id(),
            client_address: address(client),
        };
        let mut node = AuthServiceClient::new(self.0.front(client)?);
        let out = node.logout(request_as(message, &token)).await;
        out.map(drop).map_err(|status| why(&status))
    }
}

/// Somebody logs in; who, and the token. Whoever fails is not asked again: the account may have to
/// wait.
async fn log_in(crowd: &Crowd, client: usize) -> Result<(Person, String), String> {
    let person = crowd.next().await?;
    let mut node = AuthServiceClient::new(crowd.front(client)?);
    let begin = BeginLoginRequest {
        request_id: crowd.clock.request_id(),
        user_id: person.user_id.clone(),
        option: OPTION.to_owned(),
        password: PASSWORD.to_owned(),
        client_address: address(client),
    };
    let begun = node.begin_login(request(begin)).await;
    let begun = begun.map_err(|status| why(&status))?.into_inner();
    let verify = VerifyFactorRequest {
        request_id: crowd.clock.request_id(),
        login_id: begun.login_id,
        factor: Some(Factor::Code(person.code()?)),
        client_address: address(client),
    };
    let verified = node.verify_factor(request(verify)).await;
    let verified = verified.map_err(|status| why(&status))?.into_inner();
    Ok((person, verified.access_token))
}

/// Somebody sets up an app: the mailed code, the card's password, the app's first code and a
/// password of one's own. The way of the mail is counted too.
pub struct Initiation {
    crowd: Arc<Crowd>,
    ids: Mutex<Vec<String>>,
}

impl Initiation {
    /// With so many people who have yet to do it.
    ///
    /// # Errors
    /// If they cannot be entered.
    pub async fn new(crowd: &Arc<Crowd>, people: usize) -> Result<Self, Failure> {
        let ids = crowd.enter(AccountClass::User, people).await?;
        Ok(Self {
            crowd: Arc::clone(crowd),
            ids: Mutex::new(ids),
        })
    }
}

impl Work for Initiation {
    async fn once(&self, client: usize) -> Result<(), String> {
        let next = {
            let mut ids = self.ids.lock().unwrap_or_else(PoisonError::into_inner);
            ids.pop()
        };
        let id = next.ok_or("NOBODY_LEFT")?;
        self.crowd.initiate(client, id).await.map(drop)
    }
}

/// An ordinary day: 95 of 100 calls check a token, 4 are logins, 1 is a change.
pub struct Mixed {
    /// 95 of 100.
    pub introspection: Introspection,
    /// 4 of 100.
    pub login: Login,
    /// 1 of 100.
    pub change: Change,
    /// How many were made so far.
    pub calls: AtomicUsize,
}

impl Work for Mixed {
    async fn once(&self, client: usize) -> Result<(), String> {
        // Spread out, so that logins do not come in bursts of four.
        match self.calls.fetch_add(1, Ordering::Relaxed) % 100 {
            50 => self.change.once(client).await,
            10 | 35 | 60 | 85 => self.login.once(client).await,
            _ => self.introspection.once(client).await,
        }
    }
}

/// Checks of passwords on this machine alone, at what they cost in service: the limit of its
/// logins. Each client is a thread.
pub struct Hashing {
    password: Password,
    verifier: Verifier,
    threads: Vec<Mutex<Memory>>,
}

impl Hashing {
    /// With memory for each thread.
    ///
    /// # Errors
    /// If there is not enough.
    pub fn new(threads: usize) -> Result<Self, Failure> {
        let broken = |why: String| Failure::internal(format!("no password can be hashed: {why}"));
        let memory = || Memory::new(Params::STANDARD).map_err(|error| broken(error.to_string()));
        let password = Password::parse(PASSWORD).map_err(|error| broken(error.to_string()))?;
        let verifier = hash(
            &password,
            Params::STANDARD,
            &SystemEntropy::default(),
            &mut memory()?,
        );
        Ok(Self {
            verifier: verifier.map_err(|error| broken(error.to_string()))?,
            password,
            threads: (0..threads)
                .map(|_| memory().map(Mutex::new))
                .collect::<Result<_, Failure>>()?,
        })
    }
}

impl Work for Hashing {
    async fn once(&self, client: usize) -> Result<(), String> {
        let memory = self.threads.get(client).ok_or("NO_MEMORY")?;
        let checked = tokio::task::block_in_place(|| {
            let mut memory = memory.lock().unwrap_or_else(PoisonError::into_inner);
            verify(&self.password, &self.verifier, &mut memory)
        });
        checked.map(drop).map_err(|_| "NO_MEMORY".to_owned())
    }
}
