//! Counts mail deliveries and keeps recent failures, for the metrics page and `tidemark doctor`.

use std::collections::VecDeque;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::registry::Registry;
use proto::operator::v1::{MailDelivery, MailFailure};
use tokio::time::Instant;

use super::{DeliveryError, Letter};

/// How long a failure is reported when no later delivery resolves it.
const FAILURE_TTL: Duration = Duration::from_secs(15 * 60);
const FAILURES_MAX: usize = 64;

type Counters<const LABELS: usize> = Family<[(&'static str, &'static str); LABELS], Counter>;

/// A failure that no later delivery has resolved.
struct OpenFailure {
    /// The affected message, or `None` if all mail is affected.
    message_id: Option<String>,
    error: DeliveryError,
    at: Instant,
}

#[derive(Default)]
struct FailureHistory {
    count: u64,
    /// The failures since the last delivery.
    consecutive: u64,
    /// The unresolved failures, oldest first.
    open: VecDeque<OpenFailure>,
}

/// The results of this process's deliveries.
pub struct DeliveryStats {
    to_folder: bool,
    sent: Counters<1>,
    abandoned: Counters<1>,
    failures: Counters<2>,
    history: Mutex<FailureHistory>,
}

impl DeliveryStats {
    pub(super) fn new(to_folder: bool) -> Self {
        let stats = Self {
            to_folder,
            sent: Family::default(),
            abandoned: Family::default(),
            failures: Family::default(),
            history: Mutex::default(),
        };
        // Create each series at zero, so that an alert on its increase also sees the first event.
        for kind in Letter::KINDS {
            stats.sent.get_or_create(&[("kind", kind)]).inc_by(0);
            stats.abandoned.get_or_create(&[("kind", kind)]).inc_by(0);
        }
        stats
    }

    fn history(&self) -> MutexGuard<'_, FailureHistory> {
        self.history.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Counts a successful delivery. It also clears the recorded failures of this message, and
    /// those that affected all mail.
    pub(super) fn record_sent(&self, kind: &'static str, message_id: &str) {
        self.sent.get_or_create(&[("kind", kind)]).inc();
        let mut history = self.history();
        history.consecutive = 0;
        history
            .open
            .retain(|open| open.message_id.as_ref().is_some_and(|id| id != message_id));
    }

    pub(super) fn record_failure(&self, message_id: &str, error: &DeliveryError) {
        let (step, reason) = error.labels();
        let labels = [("step", step), ("reason", reason)];
        self.failures.get_or_create(&labels).inc();
        let message_id = (!error.affects_all_mail()).then(|| message_id.to_owned());
        let mut history = self.history();
        history.count += 1;
        history.consecutive += 1;
        history.open.retain(|open| open.message_id != message_id);
        if history.open.len() == FAILURES_MAX {
            history.open.pop_front();
        }
        history.open.push_back(OpenFailure {
            message_id,
            error: error.clone(),
            at: Instant::now(),
        });
    }

    /// Counts a message that will not be tried again.
    pub(super) fn record_abandoned(&self, kind: &'static str) {
        self.abandoned.get_or_create(&[("kind", kind)]).inc();
    }

    /// Adds the mail metrics to a metrics page.
    pub fn register(&self, registry: &mut Registry) {
        let help = "Messages accepted by the mail server or written to the folder";
        registry.register("mail_sent", help, self.sent.clone());
        let help = "Failed delivery attempts";
        registry.register("mail_failures", help, self.failures.clone());
        let help = "Messages that were not delivered and will not be retried";
        registry.register("mail_abandoned", help, self.abandoned.clone());
    }

    /// Returns the summary of mail delivery that the node's status shows.
    #[must_use]
    pub fn status(&self) -> MailDelivery {
        let total = |counters: &Counters<1>| -> u64 {
            let count = |kind| counters.get_or_create(&[("kind", kind)]).get();
            Letter::KINDS.into_iter().map(count).sum()
        };
        let history = self.history();
        let latest = history.open.back();
        let latest = latest.filter(|open| open.at.elapsed() < FAILURE_TTL);
        MailDelivery {
            to_folder: self.to_folder,
            sent_count: total(&self.sent),
            failed_attempt_count: history.count,
            abandoned_count: total(&self.abandoned),
            failure: latest.map(|open| MailFailure {
                description: open.error.to_string(),
                advice: open.error.advice().to_owned(),
                consecutive_count: history.consecutive,
                age_ms: u64::try_from(open.at.elapsed().as_millis()).unwrap_or(u64::MAX),
            }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mail::{DeliveryStep, FailureCause};

    #[tokio::test(start_paused = true)]
    async fn mail_failure_shows_in_the_status_until_delivery_recovers_or_the_failure_expires() {
        let stats = DeliveryStats::new(false);
        let reported = || stats.status().failure.is_some();
        let fail = |id, step: DeliveryStep| {
            stats.record_failure(id, &step.failed(FailureCause::Timeout));
            assert!(reported());
        };
        fail("a", DeliveryStep::Connect);
        stats.record_sent("notice", "b");
        assert!(!reported(), "any delivery shows that the server is back");

        fail("a", DeliveryStep::RcptTo);
        stats.record_sent("notice", "b");
        assert!(reported(), "another delivery does not resolve this failure");
        stats.record_sent("notice", "a");
        assert!(!reported());

        fail("c", DeliveryStep::RcptTo);
        tokio::time::advance(FAILURE_TTL).await;
        assert!(!reported());
        let status = stats.status();
        assert_eq!((status.sent_count, status.failed_attempt_count), (3, 3));
    }
}
