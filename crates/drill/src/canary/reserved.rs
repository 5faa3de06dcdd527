//! The canary that is reserved for restore drills.
//!
//! It is set up once, in production. Its login on a restored copy then shows that the backup has
//! working credentials, which an account that was set up on the copy could not.

use domain::{AccountId, UnixMs};
use serde::{Deserialize, Serialize};

use super::calls::account_in;
use super::secrets::Credentials;
use super::{Canary, StepError};
use toolkit::exit::Failure;

/// The reserved canary's credentials, and the facts that show whether a cluster still has them.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct ReservedCanary {
    cluster: String,
    account: Credentials,
    /// Each new set-up raises it.
    pub(crate) password_version: u64,
    /// A time after the set-up, by the cluster's clock.
    pub(crate) set_up_by: UnixMs,
}

impl Canary {
    /// The credentials that an earlier run has saved for this cluster.
    pub(crate) fn load_reserved(&self, cluster: &str) -> Result<Option<ReservedCanary>, Failure> {
        let saved: Option<ReservedCanary> = self.file.load_as()?;
        Ok(saved.filter(|saved| saved.cluster == cluster))
    }

    /// The version of the reserved canary's password on the serving line; zero if it has none.
    pub(crate) async fn reserved_version(&self) -> Result<u64, Failure> {
        let read = || async { Ok(self.client.status(None).await?) };
        let (status, id) = (self.retry(read).await?, AccountId::restore_canary());
        Ok(account_in(&status, id.as_str()).password_version)
    }

    /// Resets the reserved canary, sets up its 2FA, and saves the credentials.
    pub(crate) async fn set_up_reserved(&self, cluster: &str) -> Result<ReservedCanary, Failure> {
        let id = AccountId::restore_canary();
        let reserved = ReservedCanary {
            cluster: cluster.to_owned(),
            account: self.retry(|| self.try_initiate(&id)).await?,
            password_version: self.reserved_version().await?,
            set_up_by: self.client.now(),
        };
        self.file.save(&reserved)?;
        Ok(reserved)
    }

    /// Logs in with the password and a code. Returns false if the credentials are rejected.
    pub(crate) async fn log_in_reserved(&self, reserved: &ReservedCanary) -> Result<bool, Failure> {
        self.retry(|| self.try_reserved(&reserved.account)).await
    }

    async fn try_reserved(&self, account: &Credentials) -> Result<bool, StepError> {
        let status = self.client.status(None).await?;
        let step = self.usable_step(&status, &account.user_id)?;
        let Some(login) = self.log_in(account, &account.password, step).await? else {
            return Ok(false);
        };
        let status = self.client.status(Some(&login.access_token)).await?;
        Ok(status.token_active)
    }
}
