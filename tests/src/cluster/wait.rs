//! Waits for conditions and for the results of calls, with a deadline.

use std::future::Future;
use std::time::Duration;

use drill::scenario::SETTLING_REASONS;
use testkit::wait::{self, POLL_INTERVAL};
use tokio::time::Instant;
use tonic::Status;

use crate::calls::reason_of;

/// The deadline for anything that nodes do in the background.
pub const WAIT_TIMEOUT: Duration = Duration::from_secs(30);

/// Polls until the closure returns a value.
///
/// # Panics
/// At the deadline, with `what` in the message.
pub async fn until<T>(what: &str, mut poll: impl AsyncFnMut() -> Option<T>) -> T {
    until_ok(what, async || poll().await.ok_or_else(String::new)).await
}

/// Like `until`, but a timeout also reports the closure's last error.
///
/// # Panics
/// At the deadline, with `what` in the message.
pub async fn until_ok<T>(what: &str, poll: impl AsyncFnMut() -> Result<T, String>) -> T {
    wait::until(what, WAIT_TIMEOUT, poll).await
}

/// Retries an operation while it fails only because nodes have not caught up with the plan.
///
/// # Errors
/// The first permanent error, or the last error at the deadline.
pub async fn settled<T, F>(mut act: impl FnMut() -> F) -> Result<T, Status>
where
    F: Future<Output = Result<T, Status>>,
{
    let deadline = Instant::now() + WAIT_TIMEOUT;
    loop {
        match act().await {
            Err(status) if settles(&status) && Instant::now() < deadline => {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
            done => return done,
        }
    }
}

fn settles(status: &Status) -> bool {
    let error = client::Error::from(status);
    SETTLING_REASONS.iter().any(|reason| error.is(*reason))
}

/// Returns the error reason of a rejected call.
///
/// # Panics
/// If the call succeeded, or its error has no reason.
pub fn refused<T>(done: Result<T, Status>) -> String {
    match done {
        Ok(_) => panic!("it was done, not refused"),
        Err(status) => reason_of(&status).unwrap_or_else(|| panic!("no reason: {status:?}")),
    }
}
