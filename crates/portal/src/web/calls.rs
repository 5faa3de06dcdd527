//! Calls the cluster for a visitor, and warns them if a removal of access reached only the secondary.

use std::sync::atomic::Ordering;

use proto::Rpc;

use super::{Failure, Notice, Tone, Visit};
use crate::cluster::is_closed;

impl Visit {
    /// Calls the cluster for somebody who is not logged in.
    pub(crate) async fn call<M: Rpc>(&self, message: M) -> Result<M::Response, Failure> {
        let (address, secondary_only) = self.call_context();
        Ok(self
            .config()
            .cluster
            .call(message, None, &address, secondary_only)
            .await?)
    }

    /// Calls the cluster with an access token.
    pub(crate) async fn call_as<M: Rpc>(
        &self,
        token: &str,
        message: M,
    ) -> Result<M::Response, Failure> {
        let (address, secondary_only) = self.call_context();
        match self
            .config()
            .cluster
            .call(message, Some(token), &address, secondary_only)
            .await
        {
            // `LoginRequired` would claim that nothing was changed.
            Err(error) if M::METHOD.writes && error.outcome_unknown() => {
                Err(Failure::Cluster(Box::new(error)))
            }
            Err(error) if is_closed(&error) => Err(Failure::LoginRequired),
            result => Ok(result?),
        }
    }

    /// Adds that warning to the next page's notice, once.
    pub(super) fn with_removal_warning(&self, notice: Option<Notice>) -> Option<Notice> {
        if !self.call_context().1.swap(false, Ordering::Relaxed) {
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
