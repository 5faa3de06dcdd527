//! The benchmark's workloads: account updates, token checks, logins, 2FA set-up, a mix of these,
//! and local password hashing.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use client::{Endpoint, request, request_as};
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

use super::load::Workload;
use super::population::{PASSWORD, Person, Population, address, failure_key, nth};
use crate::exit::Failure;

/// The login option that users choose.
pub(super) const OPTION: &str = "ccms-otp-online";
/// The scope that token checks require.
const SCOPE: &str = "online-functions";

/// An operator changes an administrator's title: one small committed change, without hashing.
pub struct Change {
    population: Arc<Population>,
    endpoints: Vec<Endpoint>,
    names: Vec<String>,
    changes: AtomicUsize,
}

impl Change {
    /// Imports one account per client.
    ///
    /// # Errors
    /// If the import fails.
    pub async fn new(population: &Arc<Population>, clients: usize) -> Result<Self, Failure> {
        let ids = population
            .import_accounts(AccountClass::DelegatedAdmin, clients)
            .await?;
        let firm = population.firm();
        let name = |id| format!("participants/{firm}/delegatedAdmins/{id}");
        Ok(Self {
            endpoints: population.operators()?,
            names: ids.into_iter().map(name).collect(),
            population: Arc::clone(population),
            changes: AtomicUsize::new(0),
        })
    }
}

impl Workload for Change {
    async fn once(&self, client: usize) -> Result<(), String> {
        let number = self.changes.fetch_add(1, Ordering::Relaxed);
        let message = UpdateAccountRequest {
            request_id: self.population.clock.request_id(),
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
        let mut node = AccountServiceClient::new(nth(&self.endpoints, client)?);
        let changed = node.update_account(request(message)).await;
        changed.map(drop).map_err(failure_key)
    }
}

/// A back end checks an active token.
pub struct Introspection {
    endpoints: Vec<Endpoint>,
    tokens: Vec<String>,
    freshness: Freshness,
}

impl Introspection {
    /// Logs in this many users, at least one, to get their tokens.
    ///
    /// # Errors
    /// The first failed login.
    pub async fn new(
        population: &Population,
        people: usize,
        freshness: Freshness,
    ) -> Result<Self, Failure> {
        let mut tokens = Vec::new();
        for client in 0..people.max(1) {
            let token = log_in(population, client).await;
            let failed = |why| Failure::pre_check(format!("a benchmark user cannot log in: {why}"));
            let (person, token) = token.map_err(failed)?;
            population.release(person).await;
            tokens.push(token);
        }
        Ok(Self {
            endpoints: population.back(),
            tokens,
            freshness,
        })
    }
}

impl Workload for Introspection {
    async fn once(&self, client: usize) -> Result<(), String> {
        let held = client.checked_rem(self.tokens.len()).unwrap_or(0);
        let message = IntrospectTokenRequest {
            access_token: self.tokens.get(held).cloned().unwrap_or_default(),
            portal: Portal::Ccms.into(),
            scope: SCOPE.to_owned(),
            activity: false,
            freshness: self.freshness.into(),
        };
        let mut node = TokenServiceClient::new(nth(&self.endpoints, client)?);
        let answer = node.introspect_token(request(message)).await;
        let answer = answer.map_err(failure_key)?.into_inner();
        match answer.introspection {
            Some(token) if token.active => Ok(()),
            Some(_) | None => Err("NOT_ACTIVE".to_owned()),
        }
    }
}

/// A user logs in with a password and a one-time code, then logs out.
pub struct Login(Arc<Population>);

impl Login {
    /// Uses the population's existing users.
    #[must_use]
    pub fn new(population: &Arc<Population>) -> Self {
        Self(Arc::clone(population))
    }
}

impl Workload for Login {
    async fn once(&self, client: usize) -> Result<(), String> {
        let (person, token) = log_in(&self.0, client).await?;
        self.0.release(person).await;
        log_out(&self.0, client, &token).await
    }
}

pub(super) async fn log_out(
    population: &Population,
    client: usize,
    token: &str,
) -> Result<(), String> {
    let message = LogoutRequest {
        request_id: population.clock.request_id(),
        client_address: address(client),
    };
    let mut node = AuthServiceClient::new(population.front(client)?);
    let out = node.logout(request_as(message, token)).await;
    out.map(drop).map_err(failure_key)
}

/// Logs in the next idle user. A user who fails is not reused, as the account may be throttled.
async fn log_in(population: &Population, client: usize) -> Result<(Person, String), String> {
    let mut person = population.next().await?;
    let token = log_in_as(population, client, &mut person).await?;
    Ok((person, token))
}

/// Logs this person in, and returns the token.
pub(super) async fn log_in_as(
    population: &Population,
    client: usize,
    person: &mut Person,
) -> Result<String, String> {
    let mut node = AuthServiceClient::new(population.front(client)?);
    let begin = BeginLoginRequest {
        request_id: population.clock.request_id(),
        user_id: person.user_id.clone(),
        option: OPTION.to_owned(),
        password: PASSWORD.to_owned(),
        client_address: address(client),
    };
    let begun = node.begin_login(request(begin)).await;
    let begun = begun.map_err(failure_key)?.into_inner();
    person.read_app(population.clock.estimate());
    let verify = VerifyFactorRequest {
        request_id: population.clock.request_id(),
        login_id: begun.login_id,
        factor: Some(Factor::Code(person.code()?)),
        client_address: address(client),
        user_agent: String::new(),
    };
    let verified = node.verify_factor(request(verify)).await;
    let verified = verified.map_err(failure_key)?.into_inner();
    Ok(verified.access_token)
}

/// A user sets up an authenticator app and a password. The time includes mail delivery.
pub struct Initiation {
    population: Arc<Population>,
    ids: Mutex<Vec<String>>,
}

impl Initiation {
    /// Imports this many users without 2FA.
    ///
    /// # Errors
    /// If the import fails.
    pub async fn new(population: &Arc<Population>, people: usize) -> Result<Self, Failure> {
        let ids = population
            .import_accounts(AccountClass::User, people)
            .await?;
        Ok(Self {
            population: Arc::clone(population),
            ids: Mutex::new(ids),
        })
    }
}

impl Workload for Initiation {
    async fn once(&self, client: usize) -> Result<(), String> {
        let next = {
            let mut ids = self.ids.lock().unwrap_or_else(PoisonError::into_inner);
            ids.pop()
        };
        let id = next.ok_or("NOBODY_LEFT")?;
        self.population.initiate(client, id).await.map(drop)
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
    /// The number of calls so far.
    pub calls: AtomicUsize,
}

impl Workload for Mixed {
    async fn once(&self, client: usize) -> Result<(), String> {
        // Spread out, so that logins do not come in bursts of four.
        match self.calls.fetch_add(1, Ordering::Relaxed) % 100 {
            50 => self.change.once(client).await,
            10 | 35 | 60 | 85 => self.login.once(client).await,
            _ => self.introspection.once(client).await,
        }
    }
}

/// Password verification on this machine with production parameters. This bounds its login
/// throughput. Each client is a thread.
pub struct Hashing {
    password: Password,
    verifier: Verifier,
    threads: Vec<Mutex<Memory>>,
}

impl Hashing {
    /// Allocates hashing memory for each thread.
    ///
    /// # Errors
    /// If the allocation fails.
    pub fn new(threads: usize) -> Result<Self, Failure> {
        let broken = |why: String| Failure::internal(format!("cannot hash a password: {why}"));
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

impl Workload for Hashing {
    async fn once(&self, client: usize) -> Result<(), String> {
        let memory = self.threads.get(client).ok_or("NO_MEMORY")?;
        let checked = tokio::task::block_in_place(|| {
            let mut memory = memory.lock().unwrap_or_else(PoisonError::into_inner);
            verify(&self.password, &self.verifier, &mut memory)
        });
        checked.map(drop).map_err(|_| "NO_MEMORY".to_owned())
    }
}
