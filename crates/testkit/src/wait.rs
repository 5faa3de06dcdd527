//! Polls a condition until a deadline.

use std::time::Duration;

use tokio::time::Instant;

/// The pause between two polls of a cluster in this process.
pub const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// The pause between two blocking polls. It is short, so that a test can kill a process promptly.
const BLOCKING_POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Polls until `poll` returns `Ok`. A poll that alone takes longer than `timeout` is cancelled.
///
/// # Panics
/// After `timeout`, with `what` and the last error in the message.
pub async fn until<T>(
    what: &str,
    timeout: Duration,
    mut poll: impl AsyncFnMut() -> Result<T, String>,
) -> T {
    let deadline = Instant::now() + timeout;
    loop {
        match tokio::time::timeout(timeout, poll()).await {
            Ok(Ok(found)) => return found,
            Ok(Err(error)) => check_deadline(deadline, what, &error),
            Err(_) => check_deadline(deadline, what, "the last poll did not finish"),
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Like [`until`], for a test without a runtime. It cannot cancel a poll.
///
/// # Panics
/// As [`until`].
pub fn until_blocking<T>(
    what: &str,
    timeout: Duration,
    mut poll: impl FnMut() -> Result<T, String>,
) -> T {
    let deadline = Instant::now() + timeout;
    loop {
        match poll() {
            Ok(found) => return found,
            Err(error) => check_deadline(deadline, what, &error),
        }
        std::thread::sleep(BLOCKING_POLL_INTERVAL);
    }
}

fn check_deadline(deadline: Instant, what: &str, error: &str) {
    assert!(
        Instant::now() < deadline,
        "timed out waiting until {what}\n{error}"
    );
}
