//! Delivery to an SMTP relay over a small pool of reused connections.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use outbound::proxy::Proxy;
use tokio::time::Instant;

use super::message::OutgoingMessage;
use super::{DeliveryError, DeliveryStep, Error, FailureCause, Priority, THROTTLED_RETRY_WINDOW};
use crate::config::Smtp;

mod connect;
mod oauth;
mod pace;
mod session;
mod settings;
mod slots;
mod stream;

use pace::SendPacer;
use session::SmtpSession;
use settings::RelaySettings;
use slots::ConnectionSlots;

/// How long an unused connection stays open.
const IDLE_MAX: Duration = Duration::from_secs(30);
/// How long a delivery keeps its connection permit after the server has throttled it. Without this
/// pause, one connection over the server's limit would rapidly take and fail every queued message.
const THROTTLE_PAUSE: Duration = Duration::from_millis(250);
/// How long a notice waits for its turn. After that, it returns to the outbox.
const NOTICE_WAIT_MAX: Duration = Duration::from_secs(600);
/// The total timeout of `check`, the test connection to the mail server. A drill waits for that
/// test.
const CHECK_TIMEOUT: Duration = Duration::from_secs(20);

/// The configured mail server.
pub(super) struct SmtpRelay {
    config: Smtp,
    proxy: Option<Proxy>,
    settings: Mutex<Arc<RelaySettings>>,
    pacer: SendPacer,
    slots: ConnectionSlots,
    idle: Arc<Mutex<IdleSessions>>,
}

#[derive(Default)]
struct IdleSessions {
    /// The idle SMTP connections, each with the time at which it will be closed, earliest first.
    sessions: Vec<(Instant, SmtpSession)>,
    /// Whether [`close_when_idle`] is running.
    watched: bool,
}

impl SmtpRelay {
    /// Validates the settings and reads their files. It does not connect yet.
    pub(super) fn from_config(config: &Smtp, proxy: Option<&Proxy>) -> Result<Self, Error> {
        let settings = RelaySettings::from_config(config, proxy)?;
        Ok(Self {
            config: config.clone(),
            proxy: proxy.cloned(),
            pacer: SendPacer::new(settings.rate),
            slots: ConnectionSlots::new(settings.connections),
            settings: Mutex::new(Arc::new(settings)),
            idle: Arc::default(),
        })
    }

    /// Reads the mail server's trusted CAs and secrets again. On an error, the old ones stay in
    /// use.
    pub(super) fn reload(&self) -> Result<(), Error> {
        let settings = RelaySettings::from_config(&self.config, self.proxy.as_ref())?;
        *lock(&self.settings) = Arc::new(settings);
        lock(&self.idle).sessions.clear();
        Ok(())
    }

    /// Makes one delivery attempt. `queued_at` is when the message's first attempt began.
    pub(super) async fn deliver(
        &self,
        message: &OutgoingMessage<'_>,
        priority: Priority,
        queued_at: Instant,
    ) -> Result<(), DeliveryError> {
        let deadline = match priority {
            Priority::Login | Priority::Activation => queued_at + THROTTLED_RETRY_WINDOW,
            Priority::Notice => queued_at + NOTICE_WAIT_MAX,
        };
        let (turn, _slot) = loop {
            let turn = tokio::time::timeout_at(deadline, self.pacer.next_turn(priority)).await;
            let turn = turn.map_err(|_| DeliveryStep::Queue.failed(FailureCause::OverRate))?;
            let slot = self.slots.acquire(priority, queued_at).await?;
            // The server may have throttled another message while this one waited for a slot.
            if !self.pacer.has_lapsed(turn) {
                break (turn, slot);
            }
        };
        let result = self.transact(message).await;
        self.pacer.record(turn, message.to.as_ref(), &result);
        if result.as_ref().is_err_and(DeliveryError::is_throttling) {
            tokio::time::sleep(THROTTLE_PAUSE).await;
        }
        result
    }

    /// How many more notices the rate limit lets through soon.
    pub(super) fn notice_capacity(&self) -> usize {
        self.pacer.notice_capacity()
    }

    /// Tests the mail server: connects and logs in as for a delivery, then disconnects without
    /// sending.
    pub(super) async fn check(&self) -> Result<(), DeliveryError> {
        let settings = Arc::clone(&lock(&self.settings));
        let open = tokio::time::timeout(CHECK_TIMEOUT, Box::pin(SmtpSession::open(&settings)));
        let timed_out = |_| DeliveryStep::Connect.failed(FailureCause::Timeout);
        let session = open.await.map_err(timed_out)??;
        session.quit().await;
        Ok(())
    }

    async fn transact(&self, message: &OutgoingMessage<'_>) -> Result<(), DeliveryError> {
        let settings = Arc::clone(&lock(&self.settings));
        let idle = lock(&self.idle).sessions.pop();
        if let Some((_, mut session)) = idle
            && session.reset().await
        {
            match self.send_on(session, message, &settings).await {
                // The reused connection may have reached the server's limit on messages, or its
                // login may have ended. So retry on a new one.
                Err(error)
                    if error.step == DeliveryStep::MailFrom
                        && (error.is_transient()
                            || matches!(error.reply_code(), Some(530 | 535))) => {}
                result => return result,
            }
        }
        let session = Box::pin(SmtpSession::open(&settings)).await?;
        self.send_on(session, message, &settings).await
    }

    /// Sends the message, then returns the connection to the pool if it is still usable.
    async fn send_on(
        &self,
        mut session: SmtpSession,
        message: &OutgoingMessage<'_>,
        settings: &RelaySettings,
    ) -> Result<(), DeliveryError> {
        let result = session.send(message).await;
        if result.as_ref().err().is_none_or(DeliveryError::is_refusal)
            && let Some(surplus) = self.keep(session, settings.connections)
        {
            surplus.quit().await;
        }
        result
    }

    /// Adds an SMTP connection to the idle pool, or returns it if the pool is full.
    fn keep(&self, session: SmtpSession, pool_size: usize) -> Option<SmtpSession> {
        let mut idle = lock(&self.idle);
        if idle.sessions.len() >= pool_size {
            return Some(session);
        }
        idle.sessions.push((Instant::now() + IDLE_MAX, session));
        if !std::mem::replace(&mut idle.watched, true) {
            tokio::spawn(close_when_idle(Arc::downgrade(&self.idle)));
        }
        None
    }
}

/// Closes connections that have been idle for too long, until the pool is empty or dropped.
async fn close_when_idle(pool: Weak<Mutex<IdleSessions>>) {
    loop {
        tokio::time::sleep(Duration::from_secs(1)).await;
        let Some(pool) = pool.upgrade() else { return };
        let expired: Vec<_> = {
            let (mut idle, now) = (lock(&pool), Instant::now());
            if idle.sessions.is_empty() {
                idle.watched = false;
                return;
            }
            let expired = idle.sessions.extract_if(.., |(until, _)| *until <= now);
            expired.collect()
        };
        for (_, session) in expired {
            session.quit().await;
        }
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
