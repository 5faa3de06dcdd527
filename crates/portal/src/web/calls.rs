//! Calls the cluster for a visitor, and warns them if a removal of access reached only the secondary.

use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, Ordering};

use axum::http::request::Parts;
use proto::auth::v1::BeginLoginRequest;
use proto::{ErrorReason, Rpc};

use super::failure::is_unavailable;
use super::turns::Arrival;
use super::waiting::{Attempts, WaitSignal, WaitingRoom};
use super::{Failure, Notice, Tone, Visit};
use crate::cluster::is_closed;

/// The state that all calls of one request share.
pub(super) struct CallContext {
    room: WaitingRoom,
    address: IpAddr,
    /// The size of the request.
    bytes: usize,
    /// Whether a call removed access that the primary has not recorded.
    secondary_only: AtomicBool,
    pub(super) wait: WaitSignal,
}

impl CallContext {
    pub(super) fn new(room: WaitingRoom, request: &Parts, address: IpAddr, body: &[u8]) -> Self {
        let headers = request.headers.iter();
        let headers: usize = headers
            .map(|(name, value)| name.as_str().len() + value.len())
            .sum();
        let url = request.uri.path_and_query();
        Self {
            room,
            address,
            bytes: url.map_or(0, |url| url.as_str().len()) + headers + body.len(),
            secondary_only: AtomicBool::new(false),
            wait: WaitSignal::default(),
        }
    }
}

impl Visit {
    /// Calls the cluster for somebody who is not logged in.
    pub(crate) async fn call<M: Rpc>(&self, message: M) -> Result<M::Response, Failure> {
        let result = Box::pin(self.call_in_turn(message, None)).await;
        Ok(result.ok_or_else(|| self.turned_away())??)
    }

    /// Calls the cluster with an access token.
    pub(crate) async fn call_as<M: Rpc>(
        &self,
        token: &str,
        message: M,
    ) -> Result<M::Response, Failure> {
        let result = Box::pin(self.call_in_turn(message, Some(token))).await;
        match result.ok_or_else(|| self.turned_away())? {
            // `LoginRequired` would claim that nothing was changed.
            Err(error) if M::METHOD.writes && error.outcome_unknown() => {
                Err(Failure::Cluster(Box::new(error)))
            }
            Err(error) if is_closed(&error) => Err(Failure::LoginRequired),
            result => Ok(result?),
        }
    }

    /// Repeats a call for as long as the nodes have no room to hash its password. Logins make the
    /// rush, so they always take turns; another call does so once a node has refused it. Returns
    /// `None` if the call was turned away.
    async fn call_in_turn<M: Rpc>(
        &self,
        message: M,
        token: Option<&str>,
    ) -> Option<Result<M::Response, client::Error>> {
        let (context, cluster) = (self.call_context(), &self.config().cluster);
        let address = context.address.to_string();
        let is_login = M::METHOD.path == BeginLoginRequest::METHOD.path;
        let arrival = Arrival {
            address: context.address,
            bytes: context.bytes,
            was_refused: !is_login,
        };
        let mut attempts = None;
        if is_login {
            attempts = Some(context.room.enter(arrival, &context.wait).await?);
        }
        loop {
            let route = || attempts.as_ref().map(Attempts::route).unwrap_or_default();
            let only = &context.secondary_only;
            let call = cluster.call(message.clone(), token, &address, route(), only);
            let error = match call.await {
                Ok(response) => return Some(Ok(response)),
                Err(error) => error,
            };
            // Each attempt has a new request id. That is safe unless an earlier one may have been
            // applied, and a second login does no harm. In a rush, a login also outlasts a timeout.
            let is_full = error.is(ErrorReason::HashingQueueFull);
            let may_repeat = if is_login {
                is_full || (route().is_rush && is_unavailable(&error))
            } else {
                is_full && !error.outcome_unknown()
            };
            if !may_repeat {
                return Some(Err(error));
            }
            if attempts.is_none() {
                attempts = context.room.enter(arrival, &context.wait).await;
            }
            attempts.as_mut()?.pause().await.then_some(())?;
        }
    }

    fn turned_away(&self) -> Failure {
        Failure::Invalid(self.common().turned_away)
    }

    /// Adds the warning about a removal to the next page's notice, once.
    pub(super) fn with_removal_warning(&self, notice: Option<Notice>) -> Option<Notice> {
        if !self
            .call_context()
            .secondary_only
            .swap(false, Ordering::Relaxed)
        {
            return notice;
        }
        let mut notice = notice.unwrap_or_else(|| Notice::new(Tone::Warning, ""));
        notice.text = format!("{} {}", notice.text, self.common().secondary_only);
        if notice.tone == Tone::Good {
            notice.tone = Tone::Warning;
        }
        Some(notice)
    }
}
