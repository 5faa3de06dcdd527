//! The canary's checks of a shadow drill, in which the main line and the branch both serve.

use std::collections::BTreeMap;
use std::time::Duration;

use proto::operator::v1::GetCanariesResponse;

use super::browser::{Browser, DrillPortal};
use super::calls::{account_in, code, is_main};
use super::secrets::{Credentials, HeldToken, Secrets};
use super::{Canary, CanaryCheck, MAY_HAVE_EXPIRED, StepError, place};
use toolkit::exit::Failure;
use toolkit::poll::Poller;
use toolkit::render::refusal::read_failure;

/// The accounts that the prober leaves alone, so that no check waits for an unused code.
pub(super) const RESERVED_ACCOUNTS: usize = 2;
/// The account that stays logged in on the main line.
const STAYS_LOGGED_IN: usize = 0;
/// The account that logs in through the portal.
const VISITS_PORTAL: usize = 1;
/// How long a load balancer and the portal may take to notice that the branch serves.
const PORTAL_WAIT: Duration = Duration::from_secs(15);
const PORTAL_RETRY: Duration = Duration::from_secs(1);

impl Canary {
    /// The same canaries, on the shadow branch at `centre`.
    pub(crate) fn on_shadow_branch(&self, centre: &str) -> Self {
        Self {
            client: self.client.on_shadow_branch(centre),
            ..self.clone()
        }
    }

    /// Before the boundary: logs in on the main line, and keeps the token.
    pub(crate) async fn hold_main_token(&self) -> Result<(), Failure> {
        let account = self.reserved(STAYS_LOGGED_IN)?;
        let token = self.retry(|| self.try_main_login(&account)).await?;
        self.file.save(&Secrets {
            main_token: Some(token),
            ..self.file.require()?
        })
    }

    /// Checks that this token is still active on the main line, after the drill's `event`.
    pub(crate) async fn check_main_token(&self, event: &str) -> Result<CanaryCheck, Failure> {
        let held = self.file.require()?.main_token;
        let held =
            held.ok_or_else(|| Failure::pre_check("no canary logged in before the drill"))?;
        let status = self.retry(|| self.on_main_line(Some(held.text()))).await?;
        let is_active = status.token_active;
        let is_unclear = !is_active && held.may_have_expired(self.client.now());
        let detail = format!(
            "a token from before the drill was {} {} after the {event}",
            if is_active { "active" } else { "inactive" },
            place(&status),
        );
        let name = format!("canary-main-token-{event}");
        let check = self.check(&name, is_active || is_unclear, detail);
        Ok(check.untested_if(is_unclear, MAY_HAVE_EXPIRED))
    }

    /// Checks that the main line refuses the branch's token while `branch` accepts it.
    pub(crate) async fn check_live_token(&self, branch: &Self) -> Result<CanaryCheck, Failure> {
        let held = self.file.require()?.branch_token;
        let token = held.as_ref().map(HeldToken::text);
        let on_main = self.retry(|| self.on_main_line(token)).await?;
        // Read the branch last: a token that is active there now was active during both reads.
        let on_branch = branch.status(token).await?;
        let detail = format!(
            "the running branch's token was {} {}",
            if on_main.token_active {
                "accepted"
            } else {
                "rejected"
            },
            place(&on_main),
        );
        let check = self.check("canary-live-token", !on_main.token_active, detail);
        Ok(check.untested_if(!on_branch.token_active, "it was not active on the branch"))
    }

    /// Each account's latest TOTP step on this line.
    pub(crate) async fn used_steps(&self) -> Result<BTreeMap<String, u64>, Failure> {
        let accounts = self.status(None).await?.accounts.into_iter();
        // A restore drill may set its canary up at any time.
        let reserved = domain::AccountId::restore_canary();
        let pool = accounts.filter(|it| it.user_id != reserved.as_str());
        Ok(pool.map(|it| (it.user_id, it.last_totp_step)).collect())
    }

    /// Logs in through the portal's pages, and confirms that this line served the login.
    pub(crate) async fn log_in_via(&self, portal: &DrillPortal) -> Result<CanaryCheck, Failure> {
        let account = self.reserved(VISITS_PORTAL)?;
        let (user_id, url) = (account.user_id.as_str(), portal.url());
        let failed = |why: String| Failure::pre_check(format!("{url}: {why}"));
        let mut poller = Poller::new(PORTAL_WAIT, PORTAL_RETRY);
        let mut begun = Err(String::new());
        while begun.is_err() && poller.tick().await {
            begun = Box::pin(Browser::begin_login(portal, &account)).await;
        }
        let browser = begun.map_err(failed)?;
        let step = self.retry(|| self.unused_step(user_id)).await?;
        let code = code(&account, step).map_err(|error| read_failure(error.into()))?;
        let finished = Box::pin(browser.finish_login(&code)).await;
        finished
            .map_err(|why| failed(format!("{why}; is its front end registered with --drill?")))?;
        let status = self.status(None).await?;
        if account_in(&status, user_id).last_totp_step < step {
            return Err(failed(format!(
                "{user_id} logged in, but not on the branch"
            )));
        }
        let detail = format!("{user_id} logged in through {url} {}", place(&status));
        Ok(self.check("canary-portal-login", true, detail))
    }

    fn reserved(&self, index: usize) -> Result<Credentials, Failure> {
        let account = self.file.require()?.pool.into_iter().nth(index);
        account.ok_or_else(|| Failure::pre_check("the canaries' set-up is incomplete"))
    }

    async fn status(&self, token: Option<&str>) -> Result<GetCanariesResponse, Failure> {
        self.retry(|| self.try_status(token)).await
    }

    async fn try_status(&self, token: Option<&str>) -> Result<GetCanariesResponse, StepError> {
        Ok(self.client.status(token).await?)
    }

    async fn on_main_line(&self, token: Option<&str>) -> Result<GetCanariesResponse, StepError> {
        let status = self.client.status(token).await?;
        match is_main(status.served_by.as_ref()) {
            true => Ok(status),
            false => Err(StepError::not_yet("the main line does not serve logins")),
        }
    }

    async fn unused_step(&self, user_id: &str) -> Result<u64, StepError> {
        self.usable_step(&self.client.status(None).await?, user_id)
    }

    async fn try_main_login(&self, account: &Credentials) -> Result<HeldToken, StepError> {
        let step = self.usable_step(&self.main_line_status().await?, &account.user_id)?;
        let began = self.client.now();
        let login = self.log_in(account, &account.password, step).await?;
        let login = login.ok_or_else(|| {
            Failure::pre_check(format!("the login of {} was rejected", account.user_id))
                .next("another drill may have reset the canaries; run one drill at a time")
        })?;
        Ok(HeldToken::from_login(&login, began))
    }
}
