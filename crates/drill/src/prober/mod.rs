//! Logs in and checks a token throughout a drill, as a client would, and records each result.
//!
//! A probe fails whenever a person with an app would be refused. It uses the current code, and a
//! canary's success does not count while a session is due but not open.
//!
//! A login is also a write: it stores the TOTP step that it used. When another line or centre takes
//! over, its stored steps show which acknowledged logins were lost.

mod journal;

use std::time::Duration;

use domain::UnixMs;
use domain::auth::totp;
use proto::ErrorReason;
use proto::operator::v1::{GetCanariesResponse, ServedBy};
use tokio::sync::{oneshot, watch};
use tokio::task::JoinHandle;
use tokio::time::{Instant, MissedTickBehavior};

pub use self::journal::Measurements;
use self::journal::{Entry, Journal};
use super::canary::Canary;
use super::canary::calls::{CanaryClient, account_in, is_main};
use super::canary::secrets::{Credentials, HeldToken};
use evidence::run::{Probe, Sample};
use toolkit::exit::Failure;

/// The limit for one probe, including its retries at other nodes.
const PROBE_LIMIT: Duration = Duration::from_secs(5);
const INTERVAL_MIN: Duration = Duration::from_millis(100);

/// A running prober. Dropping it ends the task.
#[derive(Debug)]
pub struct Prober {
    task: JoinHandle<Result<(), Failure>>,
    stop: Option<oneshot::Sender<()>>,
    logins: watch::Receiver<LatestLogins>,
}

/// The prober's latest logins.
#[derive(Debug, Default)]
struct LatestLogins {
    /// When the latest one began that the cluster accepted.
    accepted: Option<Instant>,
    /// When the latest one began that a person could also have made.
    served: Option<Instant>,
    branch_token: Option<HeldToken>,
}

impl Prober {
    /// The shortest interval at which the pool always has an account with an unused code.
    pub const INTERVAL: Duration = Duration::from_secs(1);

    /// Starts probing, and appends to the samples of earlier runs in the drill's folder.
    ///
    /// # Errors
    /// If the canaries have not been set up, or the file cannot be opened.
    pub fn start(canary: &Canary, interval: Duration) -> Result<Self, Failure> {
        let (logged_in, logins) = watch::channel(LatestLogins::default());
        let (stop, stopped) = oneshot::channel();
        let accounts = canary.pool()?.into_iter().map(|account| (account, 0));
        let task = ProbeTask {
            client: canary.client.limited_to(PROBE_LIMIT),
            accounts: accounts.collect(),
            journal: Journal::open(canary.dir())?,
            token: None,
            observed_at: None,
            logged_in,
        };
        Ok(Self {
            task: tokio::spawn(task.run(interval.max(INTERVAL_MIN), stopped)),
            stop: Some(stop),
            logins,
        })
    }

    /// Waits for a successful login that begins after this call. Returns false after `limit`.
    pub async fn wait_for_login(&self, limit: Duration) -> bool {
        self.wait_for(limit, |logins| logins.served).await
    }

    /// Like `wait_for_login`, but the canary's login is enough even while people are refused.
    pub async fn wait_for_canary(&self, limit: Duration) -> bool {
        self.wait_for(limit, |logins| logins.accepted).await
    }

    async fn wait_for(&self, limit: Duration, began: fn(&LatestLogins) -> Option<Instant>) -> bool {
        let (since, mut logins) = (Some(Instant::now()), self.logins.clone());
        let login = async { logins.wait_for(|it| began(it) >= since).await.is_ok() };
        tokio::time::timeout(limit, login).await.unwrap_or(false)
    }

    /// The token of the latest login on a branch.
    pub(crate) fn branch_token(&self) -> Option<HeldToken> {
        self.logins.borrow().branch_token.clone()
    }

    /// Finishes the current probe and stops.
    ///
    /// # Errors
    /// If samples could not be written.
    pub async fn stop(mut self) -> Result<(), Failure> {
        drop(self.stop.take());
        let ended = (&mut self.task).await;
        ended.map_err(|error| Failure::internal(format!("the prober crashed: {error}")))?
    }
}

impl Drop for Prober {
    fn drop(&mut self) {
        self.task.abort();
    }
}

struct ProbeTask {
    client: CanaryClient,
    /// Each account, with the latest TOTP step that it has used or tried.
    accounts: Vec<(Credentials, u64)>,
    journal: Journal,
    /// The latest login's token. It is kept after it has ended, as a client would keep it.
    token: Option<String>,
    /// The line, epoch and centre of the latest observation; `None` if a later write went elsewhere.
    observed_at: Option<String>,
    logged_in: watch::Sender<LatestLogins>,
}

/// A call's result, with when it began and how long it took.
struct Timed<T> {
    at: UnixMs,
    took: Duration,
    result: Result<T, client::Error>,
}

impl<T> Timed<T> {
    async fn call(at: UnixMs, call: impl Future<Output = Result<T, client::Error>>) -> Self {
        let began = Instant::now();
        let result = call.await;
        let took = began.elapsed();
        Self { at, took, result }
    }

    fn sample(&self, probe: Probe, served_by: impl Fn(&T) -> Option<&ServedBy>) -> Sample {
        let served_by = self.result.as_ref().ok().and_then(served_by);
        let error = match &self.result {
            Err(error) => Some(error.reason().unwrap_or("UNREACHABLE")),
            Ok(_) if served_by.is_some_and(|it| it.session_due) => {
                Some(ErrorReason::SessionClosed.as_str())
            }
            Ok(_) => None,
        };
        let served_by = served_by.filter(|_| error.is_none());
        Sample {
            at: self.at,
            probe,
            latency_us: u64::try_from(self.took.as_micros()).unwrap_or(u64::MAX),
            centre: served_by.map(|it| it.centre.clone()).unwrap_or_default(),
            error: error.map(str::to_owned),
        }
    }
}

impl ProbeTask {
    async fn run(
        mut self,
        interval: Duration,
        mut stopped: oneshot::Receiver<()>,
    ) -> Result<(), Failure> {
        // Learns the clock and the used steps, and looks for an earlier run's writes.
        if let Ok(status) = self.client.status(None).await {
            self.observe(&status)?;
        }
        let mut ticks = tokio::time::interval(interval);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        while !self.journal.is_full() {
            tokio::select! {
                biased;
                _ = &mut stopped => break,
                _ = ticks.tick() => Box::pin(self.probe()).await?,
            }
        }
        Ok(())
    }

    /// The account that has waited longest, if its code for `step` is unused.
    fn take_account(&mut self, step: u64) -> Option<Credentials> {
        let (account, used) = self.accounts.iter_mut().min_by_key(|(_, used)| *used)?;
        (*used < step).then(|| {
            *used = step;
            account.clone()
        })
    }

    async fn probe(&mut self) -> Result<(), Failure> {
        let (began, at) = (Instant::now(), self.client.now());
        let step = totp::step(at);
        let account = self.take_account(step);
        let client = &self.client;
        let login = async {
            let account = account.as_ref()?;
            let call = client.log_in(account, &account.password, step);
            Some((account, Timed::call(at, call).await))
        };
        let check = Timed::call(at, client.status(self.token.as_deref()));
        let (check, login) = tokio::join!(check, login);

        if self.token.is_some() {
            let mut sample = check.sample(Probe::TokenCheck, |it| it.served_by.as_ref());
            if check.result.as_ref().is_ok_and(|it| !it.token_active) {
                sample.error = Some(ErrorReason::TokenExpired.to_string());
            }
            self.journal.append(&Entry::Sample(sample))?;
        }
        // Before this tick's write, which the concurrent read need not include.
        if let Ok(status) = &check.result {
            self.observe(status)?;
        }
        let Some((account, login)) = login else {
            return Ok(());
        };
        let sample = login.sample(Probe::Login, |it| it.served_by.as_ref());
        let acknowledged = at.plus(sample.latency_us / 1_000);
        let is_served = sample.error.is_none();
        self.journal.append(&Entry::Sample(sample))?;
        let Ok(issued) = login.result else {
            return Ok(());
        };
        // A branch's writes are meant to be discarded.
        if is_main(issued.served_by.as_ref()) {
            let place = place(issued.served_by.as_ref());
            if self.observed_at.as_ref() != Some(&place) {
                self.observed_at = None;
            }
            self.journal.append(&Entry::Write {
                at: acknowledged,
                user_id: account.user_id.clone(),
                step,
                place,
            })?;
        }
        self.logged_in.send_modify(|logins| {
            logins.accepted = Some(began);
            if is_served {
                logins.served = Some(began);
            }
            if !is_main(issued.served_by.as_ref()) {
                logins.branch_token = Some(HeldToken::from_login(&issued, at));
            }
        });
        self.token = Some(issued.access_token);
        Ok(())
    }

    /// Records the accounts' steps after a takeover, so that earlier writes can be checked.
    fn observe(&mut self, status: &GetCanariesResponse) -> Result<(), Failure> {
        for (account, used) in &mut self.accounts {
            *used = account_in(status, &account.user_id)
                .last_totp_step
                .max(*used);
        }
        let place = place(status.served_by.as_ref());
        if self.observed_at.as_ref() == Some(&place) {
            return Ok(());
        }
        self.observed_at = Some(place.clone());
        let steps = status.accounts.iter();
        let steps = steps.map(|account| (account.user_id.clone(), account.last_totp_step));
        let steps = steps.collect();
        self.journal.append(&Entry::Observation { place, steps })
    }
}

/// Names the line, epoch and centre. Every takeover changes one of them.
fn place(served_by: Option<&ServedBy>) -> String {
    let ServedBy { line, centre, .. } = served_by.cloned().unwrap_or_default();
    let line = line.unwrap_or_default();
    format!("{} e{} {centre}", line.line, line.epoch)
}
