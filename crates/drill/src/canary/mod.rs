//! Tests the boundary rule with a canary account: its 2FA set-up reaches the branch, and its
//! password change there does not outlive the rollover.
//!
//! Each step reads the serving line before it acts and saves its result, so it can be killed at any
//! point and run again.

mod browser;
pub(super) mod calls;
mod reserved;
pub(super) mod secrets;
mod shadow;

use std::path::Path;
use std::time::Duration;

use credential::SystemEntropy;
use credential::secret::Token;
use domain::access::canary::ACCOUNTS;
use domain::auth::totp::step;
use domain::{AccountId, UnixMs};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use proto::ErrorReason;
use proto::operator::v1::{GetCanariesResponse, LogInCanaryResponse};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

pub(crate) use self::browser::DrillPortal;
use self::calls::{CanaryClient, account_in, is_main};
pub(crate) use self::reserved::ReservedCanary;
use self::secrets::{Credentials, HeldToken, Secrets, SecretsFile};
use evidence::Proof;
use toolkit::args::Connection;
use toolkit::exit::Failure;
use toolkit::render::refusal::{self, RequestKind};

/// Added to `--timeout`: a step may have to wait twice for the next 30-second TOTP code.
const TOTP_WAIT: Duration = Duration::from_secs(75);
const RETRY_PAUSE: Duration = Duration::from_millis(250);
/// How long to watch for another drill's prober, which logs in every second.
const IN_USE_WATCH: Duration = Duration::from_secs(3);
/// How many accounts are set up at once.
const SET_UP_CONCURRENCY: usize = 4;
const MAY_HAVE_EXPIRED: &str = "the token may have expired by then";
/// Refusals that end when the serving line has settled, or that a new request id avoids.
const TEMPORARY_REASONS: [ErrorReason; 9] = [
    ErrorReason::AlreadyDone,
    ErrorReason::BranchOpen,
    ErrorReason::CentreNotServing,
    ErrorReason::CodesPaused,
    ErrorReason::HashingQueueFull,
    ErrorReason::LineChanged,
    ErrorReason::ProcedureEnded,
    ErrorReason::SessionClosed,
    ErrorReason::TokenExpired,
];

/// The result of one check. It holds no secret.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CanaryCheck {
    /// A stable name that starts with `canary-`.
    pub name: String,
    /// False if the cluster broke the boundary rule.
    pub passed: bool,
    /// The observed result.
    pub detail: String,
    /// When, by the cluster's clock.
    pub at: UnixMs,
    /// Why the check could not have failed, if so. It then proves nothing.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub untested: Option<String>,
}

impl CanaryCheck {
    /// The check as a claim of the evidence.
    #[must_use]
    pub fn to_proof(&self) -> Proof {
        let proof = Proof::from_check(&self.name, &self.detail, self.passed);
        match &self.untested {
            Some(why) => proof.not_tested(why),
            None => proof,
        }
    }

    fn untested_if(self, is_untested: bool, why: &str) -> Self {
        Self {
            untested: is_untested.then(|| why.to_owned()),
            ..self
        }
    }
}

/// Why one attempt at a step did not finish.
enum StepError {
    /// Another attempt may succeed.
    Retry(Failure),
    Fatal(Failure),
}

impl StepError {
    fn not_yet(why: &str) -> Self {
        Self::Retry(Failure::pre_check(why).next("run the command again"))
    }
}

impl From<Failure> for StepError {
    fn from(failure: Failure) -> Self {
        Self::Fatal(failure)
    }
}

impl From<client::Error> for StepError {
    fn from(error: client::Error) -> Self {
        let failure = refusal::failure(error.status(), RequestKind::Act);
        match error.is_transient() || TEMPORARY_REASONS.iter().any(|it| error.is(*it)) {
            true => Self::Retry(failure),
            false => Self::Fatal(failure),
        }
    }
}

/// Calls for a retry if the code of step `used` is no longer valid. Its rejection then says nothing
/// about the account.
fn require_usable(used: u64, floor: u64, now: UnixMs) -> Result<(), StepError> {
    // The TOTP floor rises whenever logins move to another line.
    if floor >= used {
        return Err(StepError::not_yet("the serving line keeps changing"));
    }
    if step(now) > used + 1 {
        return Err(StepError::not_yet(
            "the authenticator code expired before it was checked",
        ));
    }
    Ok(())
}

/// The canary accounts of one drill.
#[derive(Debug, Clone)]
pub struct Canary {
    pub(super) client: CanaryClient,
    file: SecretsFile,
    patience: Duration,
}

impl Canary {
    /// Prepares the connections. `dir` is the drill's own folder.
    ///
    /// # Errors
    /// If the profile cannot be used.
    pub fn open(flags: &Connection, dir: &Path) -> Result<Self, Failure> {
        Ok(Self {
            client: CanaryClient::new(flags)?,
            file: SecretsFile::new(dir),
            patience: flags.timeout.saturating_add(TOTP_WAIT),
        })
    }

    /// Checks that canaries are enabled and that the caller may use them. It changes nothing.
    ///
    /// # Errors
    /// If not, or if no line serves.
    pub async fn pre_check(&self) -> Result<(), Failure> {
        let status = self.client.status(None).await;
        let status = status.map_err(|error| refusal::failure(error.status(), RequestKind::Read))?;
        if !status.enabled {
            return Err(Failure::pre_check("canary accounts are disabled")
                .next("two operators run: tidemark canary enable --reason TEXT"));
        }
        if !status.granted {
            return Err(Failure::pre_check(
                "the caller has no grant for canaries that is valid now",
            )
            .next("run as a script whose grant has --act canary: tidemark script list"));
        }
        Ok(())
    }

    /// Refuses if another drill's runner, on any machine, is setting the canaries up or logging
    /// them in. Both spend TOTP steps, so it watches those. It changes nothing.
    pub(crate) async fn require_unused(&self) -> Result<(), Failure> {
        let before = self.used_steps().await?;
        // A set-up spends the previous step, and the next step may have begun since.
        let recent = step(self.client.now()).saturating_sub(2);
        if before.values().all(|used| *used < recent) {
            return Ok(());
        }
        sleep(IN_USE_WATCH).await;
        if self.used_steps().await? == before {
            return Ok(());
        }
        let what = "another drill is using the canaries; nothing was changed";
        Err(Failure::pre_check(what).next(
            "wait for that drill to end, or cancel a shadow drill with tidemark session abandon; \
             then run this command again",
        ))
    }

    /// Before the boundary: resets all canaries on the main line and sets up their 2FA.
    ///
    /// # Errors
    /// If the cluster refuses, or a branch serves already.
    pub async fn set_up(&self) -> Result<CanaryCheck, Failure> {
        if let Some(secrets) = self.file.load()? {
            return Ok(secrets.set_up);
        }
        let proof = self.initiate(0).await?;
        let pool = stream::iter(1..ACCOUNTS).map(|number| self.initiate(number));
        let pool = pool.buffered(SET_UP_CONCURRENCY).try_collect().await?;
        let status = self.retry(|| self.main_line_status()).await?;
        let detail = format!("{} set up 2FA {}", proof.user_id, place(&status));
        let secrets = Secrets {
            password_version: account_in(&status, &proof.user_id).password_version,
            proof,
            branch_password: new_password(),
            branch_token: None,
            main_token: None,
            pool,
            set_up: self.check("canary-set-up", true, detail),
            on_branch: None,
            after_rollover: None,
        };
        self.file.save(&secrets)?;
        Ok(secrets.set_up)
    }

    /// On the branch: logs in, changes the password, and keeps the token.
    ///
    /// # Errors
    /// If the cluster refuses, or no branch serves in time.
    pub async fn exercise_branch(&self) -> Result<CanaryCheck, Failure> {
        if let Some(check) = self.file.require()?.on_branch {
            return Ok(check);
        }
        let check = self.retry(|| self.try_branch()).await?;
        self.file.save(&Secrets {
            on_branch: Some(check.clone()),
            ..self.file.require()?
        })?;
        Ok(check)
    }

    /// At the close: keeps a later token from the branch, whose refusal expiry cannot explain.
    pub(crate) fn keep_branch_token(&self, token: HeldToken) -> Result<(), Failure> {
        self.file.save(&Secrets {
            branch_token: Some(token),
            ..self.file.require()?
        })
    }

    /// After the rollover: the old password must work, and the new one and the token must fail.
    ///
    /// # Errors
    /// If the branch was not exercised, the cluster refuses, or the main line does not serve in time.
    pub async fn verify_after_rollover(&self) -> Result<Vec<CanaryCheck>, Failure> {
        let mut secrets = self.file.require()?;
        if let Some(checks) = secrets.after_rollover {
            return Ok(checks);
        }
        if secrets.on_branch.is_none() {
            return Err(Failure::pre_check(
                "the canary did not change its password on the branch, so its rollover is untested",
            ));
        }
        let checks = self.retry(|| self.try_after_rollover(&secrets)).await?;
        secrets.after_rollover = Some(checks.clone());
        self.file.save(&secrets)?;
        Ok(checks)
    }

    /// Deletes the file with the credentials.
    ///
    /// # Errors
    /// If it exists and cannot be deleted.
    pub fn remove_secrets(&self) -> Result<(), Failure> {
        self.file.remove()
    }

    pub(super) fn dir(&self) -> &Path {
        self.file.dir()
    }

    /// The accounts that the prober uses. The checks use others, so that no code is spent twice.
    pub(super) fn pool(&self) -> Result<Vec<Credentials>, Failure> {
        let accounts = self.file.require()?.pool.into_iter();
        Ok(accounts.skip(shadow::RESERVED_ACCOUNTS).collect())
    }

    /// Boxed, so that the callers' futures stay small.
    async fn retry<T, F>(&self, attempt: impl Fn() -> F) -> Result<T, Failure>
    where
        F: Future<Output = Result<T, StepError>>,
    {
        let started = Instant::now();
        loop {
            match Box::pin(attempt()).await {
                Ok(done) => return Ok(done),
                Err(StepError::Retry(_)) if started.elapsed() < self.patience => {}
                Err(StepError::Retry(failure) | StepError::Fatal(failure)) => return Err(failure),
            }
            sleep(RETRY_PAUSE).await;
        }
    }

    fn check(&self, name: &str, passed: bool, detail: String) -> CanaryCheck {
        CanaryCheck {
            name: name.to_owned(),
            passed,
            detail,
            at: self.client.now(),
            untested: None,
        }
    }

    async fn main_line_status(&self) -> Result<GetCanariesResponse, StepError> {
        let status = self.client.status(None).await?;
        if !is_main(status.served_by.as_ref()) {
            let what = "a branch serves already; canaries must be set up before the boundary";
            return Err(Failure::pre_check(what).into());
        }
        Ok(status)
    }

    async fn initiate(&self, number: u8) -> Result<Credentials, Failure> {
        let id = AccountId::canary(number);
        self.retry(|| self.try_initiate(&id)).await
    }

    async fn try_initiate(&self, id: &AccountId) -> Result<Credentials, StepError> {
        let floor = self.main_line_status().await?.totp_floor;
        self.step_above(floor)?;
        let user_id = id.to_string();
        let begun = self.client.begin_initiation(&user_id).await?;
        let account = Credentials {
            user_id,
            password: new_password(),
            seed: begun.secret_base32,
        };
        // Confirming with the previous step leaves the current one for the first login.
        let previous = step(self.client.now()).saturating_sub(1).max(floor + 1);
        let confirm = self
            .client
            .confirm_initiation(begun.initiation_id, &account, previous);
        let Err(error) = confirm.await else {
            return Ok(account);
        };
        // The code is too old if the next step has begun meanwhile. The read updates the clock.
        self.client.status(None).await?;
        require_usable(previous, floor, self.client.now())?;
        Err(error.into())
    }

    /// The current TOTP step, once it is above `spent`.
    fn step_above(&self, spent: u64) -> Result<u64, StepError> {
        let current = step(self.client.now());
        if current <= spent {
            return Err(StepError::not_yet(
                "the cluster does not accept the current authenticator code yet",
            ));
        }
        Ok(current)
    }

    /// A TOTP step whose code the line must accept from this account.
    fn usable_step(&self, status: &GetCanariesResponse, user_id: &str) -> Result<u64, StepError> {
        let used = account_in(status, user_id).last_totp_step;
        self.step_above(used.max(status.totp_floor))
    }

    /// Logs in. None means that the credentials were rejected although the code was usable.
    async fn log_in(
        &self,
        account: &Credentials,
        password: &str,
        step: u64,
    ) -> Result<Option<LogInCanaryResponse>, StepError> {
        match self.client.log_in(account, password, step).await {
            Ok(login) => Ok(Some(login)),
            Err(error) if error.is(ErrorReason::CredentialsRejected) => {
                // The read updates the clock.
                let floor = self.client.status(None).await?.totp_floor;
                require_usable(step, floor, self.client.now())?;
                Ok(None)
            }
            Err(error) => Err(error.into()),
        }
    }

    async fn try_branch(&self) -> Result<CanaryCheck, StepError> {
        const NAME: &str = "canary-branch-login";
        let no_branch = || StepError::not_yet("no branch serves logins");
        let mut secrets = self.file.require()?;
        let account = secrets.proof.clone();
        let user_id = &account.user_id;
        let held = secrets.branch_token.as_ref().map(|it| it.text().to_owned());
        let status = self.client.status(held.as_deref()).await?;
        if is_main(status.served_by.as_ref()) {
            return Err(no_branch());
        }
        let (place, old_version) = (place(&status), secrets.password_version);
        let changed = account_in(&status, user_id).password_version > old_version;
        let token = match held.filter(|_| status.token_active) {
            Some(token) => token,
            None => {
                let step = self.usable_step(&status, user_id)?;
                let password = match changed {
                    true => &secrets.branch_password,
                    false => &account.password,
                };
                let began = self.client.now();
                let Some(login) = self.log_in(&account, password, step).await? else {
                    let detail = format!("the login of {user_id} was rejected {place}");
                    return Ok(self.check(NAME, false, detail));
                };
                // A token is valid on one line only, so the change cannot reach the main line.
                if is_main(login.served_by.as_ref()) {
                    return Err(no_branch());
                }
                secrets.branch_token = Some(HeldToken::from_login(&login, began));
                self.file.save(&secrets)?;
                login.access_token
            }
        };
        if !changed {
            self.client
                .change_password(&token, &account.password, &secrets.branch_password)
                .await?;
        }
        let after = self.client.status(Some(&token)).await?;
        if !after.token_active {
            return Err(StepError::not_yet("the canary's token ended on the branch"));
        }
        let passed = account_in(&after, user_id).password_version > old_version;
        let detail = match passed {
            true => format!("{user_id} logged in and changed its password {place}"),
            false => format!("the acknowledged password change of {user_id} is missing {place}"),
        };
        Ok(self.check(NAME, passed, detail))
    }

    async fn try_after_rollover(&self, secrets: &Secrets) -> Result<Vec<CanaryCheck>, StepError> {
        let (account, held) = (&secrets.proof, secrets.branch_token.as_ref());
        let status = self.client.status(held.map(HeldToken::text)).await?;
        let checked_at = self.client.now();
        if !is_main(status.served_by.as_ref()) {
            return Err(StepError::not_yet("the branch still serves logins"));
        }
        // Both logins use one code, so only the password can explain different results.
        let step = self.usable_step(&status, &account.user_id)?;
        let new = self.log_in(account, &secrets.branch_password, step).await?;
        let old = self.log_in(account, &account.password, step).await?;
        let (old, new) = (old.is_some(), new.is_some());
        let observed = |subject: &str, accepted: bool| {
            let result = if accepted { "accepted" } else { "rejected" };
            format!("{subject} was {result} {}", place(&status))
        };
        let token_detail = observed("the branch's token", status.token_active);
        let token = self.check("canary-branch-token", !status.token_active, token_detail);
        let token = match held {
            None => token.untested_if(true, "the branch issued none"),
            Some(held) => token.untested_if(held.may_have_expired(checked_at), MAY_HAVE_EXPIRED),
        };
        let old_detail = observed("the password from before the boundary", old);
        let new_detail = observed("the password from the branch", new);
        Ok(vec![
            self.check("canary-old-password", old, old_detail),
            self.check("canary-new-password", !new, new_detail),
            token,
        ])
    }
}

/// Two tokens are longer than any minimum length that a policy can set.
fn new_password() -> String {
    let half = || Token::random(&SystemEntropy::new()).text().to_string();
    half() + &half()
}

/// Describes where a call was served, such as "on the branch at west".
fn place(status: &GetCanariesResponse) -> String {
    let served_by = status.served_by.as_ref();
    let line = match is_main(served_by) {
        true => "main line",
        false => "branch",
    };
    let centre = served_by.map_or("", |served_by| served_by.centre.as_str());
    format!("on the {line} at {centre}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rejection_of_an_expired_code_is_retried_and_not_reported_as_a_wrong_password() {
        let is_retried = |floor, ms| {
            matches!(
                require_usable(10, floor, UnixMs(ms)),
                Err(StepError::Retry(_))
            )
        };
        assert!(!is_retried(9, 359_999));
        assert!(is_retried(9, 360_000));
        assert!(is_retried(10, 300_000));
    }
}
