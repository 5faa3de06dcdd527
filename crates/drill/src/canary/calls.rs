//! The calls of `CanaryService`, sent to whichever centre serves, or to a shadow branch.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use client::{Endpoint, Error, Pool, RequestIds, Timeouts, rpc};
use credential::otp::totp::{self, Parameters};
use credential::secret::Seed;
use domain::UnixMs;
use proto::header;
use proto::operator::v1::canary_service_client::CanaryServiceClient;
use proto::operator::v1::{
    BeginCanaryInitiationRequest, BeginCanaryInitiationResponse, CanaryAccount,
    ChangeCanaryPasswordRequest, ConfirmCanaryInitiationRequest, GetCanariesRequest,
    GetCanariesResponse, LogInCanaryRequest, LogInCanaryResponse, ServedBy,
};
use tonic::metadata::MetadataValue;
use tonic::transport::Channel;
use tonic::{Request, Response, Status};

use super::secrets::Credentials;
use toolkit::args::Connection;
use toolkit::exit::Failure;
use toolkit::operator::dial;
use toolkit::profile::Profile;
use toolkit::render::wire;

/// A script's connections to all nodes. Clones share them.
#[derive(Debug, Clone)]
pub(crate) struct CanaryClient {
    pool: Pool,
    /// Follows the cluster's clock, because TOTP codes and request ids must fit it.
    ids: RequestIds,
    clock_known: Arc<AtomicBool>,
    /// Whether calls go to a shadow drill's branch instead of the serving line.
    is_shadow: bool,
}

impl CanaryClient {
    /// Ignores `--node`: a client that is tied to one node cannot follow a failover.
    pub(super) fn new(flags: &Connection) -> Result<Self, Failure> {
        let profile = Profile::read(&flags.profile)?;
        let identity = profile.actor(flags.operator.as_deref())?;
        let mut endpoints = Vec::new();
        for node in profile.nodes() {
            endpoints.push(Endpoint {
                node: node.id,
                centre: node.centre.to_string(),
                channel: dial(&profile, identity, &node.operator)?,
            });
        }
        Ok(Self {
            pool: Pool::new(endpoints),
            ids: RequestIds::default(),
            clock_known: Arc::default(),
            is_shadow: false,
        })
    }

    /// The same connections, with a time limit for each call and its retries.
    pub(crate) fn limited_to(&self, limit: Duration) -> Self {
        let timeouts = Timeouts {
            call: limit,
            attempt: limit,
            pause: Duration::from_millis(200),
        };
        Self {
            pool: self.pool.with_timeouts(timeouts),
            ..self.clone()
        }
    }

    /// The connections to `centre`, for calls to the shadow branch that runs there.
    pub(super) fn on_shadow_branch(&self, centre: &str) -> Self {
        Self {
            pool: self.pool.in_centre(centre),
            is_shadow: true,
            ..self.clone()
        }
    }

    async fn send<M, T, F, Fut>(&self, pool: &Pool, message: M, call: F) -> Result<T, Error>
    where
        M: Clone,
        F: Fn(Channel, Request<M>) -> Fut,
        Fut: Future<Output = Result<Response<T>, Status>>,
    {
        let is_shadow = self.is_shadow;
        let addressed = move |channel: Channel, mut request: Request<M>| {
            if is_shadow {
                let line = MetadataValue::from_static(header::SHADOW);
                request.metadata_mut().insert(header::LINE, line);
            }
            call(channel, request)
        };
        pool.send(message, addressed).await
    }

    /// While a session is due, the primary serves only canaries. If it is cut off, it never learns of
    /// the opening, and would keep them from the centre at which people log in.
    fn follow_people(&self, served_by: Option<&ServedBy>) {
        if let Some(primary) = served_by.filter(|it| it.session_due) {
            self.pool.prefer_other_than(&primary.centre);
        }
    }

    /// The cluster's time.
    pub(crate) fn now(&self) -> UnixMs {
        UnixMs(self.ids.now_ms())
    }

    /// Reads the canaries from the serving line, and checks `token`.
    pub(crate) async fn status(&self, token: Option<&str>) -> Result<GetCanariesResponse, Error> {
        let pool = token.map_or_else(|| self.pool.clone(), |token| self.pool.with_token(token));
        let call = rpc!(CanaryServiceClient::get_canaries);
        let status = self.send(&pool, GetCanariesRequest {}, call).await?;
        self.follow_people(status.served_by.as_ref());
        let time = wire::unix_ms(status.clock_time.as_ref()).0;
        // A slow response must not set the clock back.
        match self.clock_known.swap(true, Ordering::Relaxed) {
            true => self.ids.advance_to(time),
            false => self.ids.set_cluster_time(time),
        }
        Ok(status)
    }

    pub(super) async fn begin_initiation(
        &self,
        user_id: &str,
    ) -> Result<BeginCanaryInitiationResponse, Error> {
        let message = BeginCanaryInitiationRequest {
            request_id: self.ids.mint().to_string(),
            user_id: user_id.to_owned(),
        };
        let call = rpc!(CanaryServiceClient::begin_canary_initiation);
        self.send(&self.pool, message, call).await
    }

    pub(super) async fn confirm_initiation(
        &self,
        initiation_id: String,
        account: &Credentials,
        step: u64,
    ) -> Result<(), Error> {
        let message = ConfirmCanaryInitiationRequest {
            request_id: self.ids.mint().to_string(),
            initiation_id,
            code: code(account, step)?,
            new_password: account.password.clone(),
        };
        let call = rpc!(CanaryServiceClient::confirm_canary_initiation);
        self.send(&self.pool, message, call).await.map(drop)
    }

    /// Logs in with `password` and the account's code for `step`.
    pub(crate) async fn log_in(
        &self,
        account: &Credentials,
        password: &str,
        step: u64,
    ) -> Result<LogInCanaryResponse, Error> {
        let message = LogInCanaryRequest {
            request_id: self.ids.mint().to_string(),
            user_id: account.user_id.clone(),
            password: password.to_owned(),
            code: code(account, step)?,
        };
        let call = rpc!(CanaryServiceClient::log_in_canary);
        let issued = self.send(&self.pool.at_most_once(), message, call).await?;
        self.follow_people(issued.served_by.as_ref());
        Ok(issued)
    }

    pub(super) async fn change_password(
        &self,
        token: &str,
        current: &str,
        new: &str,
    ) -> Result<(), Error> {
        let message = ChangeCanaryPasswordRequest {
            request_id: self.ids.mint().to_string(),
            current_password: current.to_owned(),
            new_password: new.to_owned(),
        };
        let pool = self.pool.with_token(token);
        let call = rpc!(CanaryServiceClient::change_canary_password);
        self.send(&pool, message, call).await.map(drop)
    }
}

/// The code that the account's authenticator shows during `step`.
pub(super) fn code(account: &Credentials, step: u64) -> Result<String, Error> {
    let code = Seed::parse(&account.seed)
        .ok()
        .and_then(|seed| totp::code(&seed, Parameters::default(), step).ok());
    code.map(|code| code.text().to_owned()).ok_or_else(|| {
        let problem = format!("the authenticator key of {} is invalid", account.user_id);
        Status::invalid_argument(problem).into()
    })
}

/// Finds an account in the response. Returns default values if it is missing.
pub(crate) fn account_in(status: &GetCanariesResponse, user_id: &str) -> CanaryAccount {
    let found = status.accounts.iter().find(|it| it.user_id == user_id);
    found.cloned().unwrap_or_default()
}

/// Whether the main line served a call.
pub(crate) fn is_main(served_by: Option<&ServedBy>) -> bool {
    let line = served_by.and_then(|served_by| served_by.line.as_ref());
    line.is_some_and(|line| line.line == "main")
}
