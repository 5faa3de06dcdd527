//! Runs blocking work, and work that must finish even if its caller is cancelled.

use std::io;

/// Runs `work` on a thread that may block.
///
/// # Errors
/// When `work` panics.
#[cfg(not(feature = "simulation"))]
pub(crate) async fn run<T, F>(work: F) -> io::Result<T>
where
    T: Send + 'static,
    F: FnOnce() -> T + Send + 'static,
{
    tokio::task::spawn_blocking(work)
        .await
        .map_err(io::Error::other)
}

/// Runs `work` inline, because a simulation has one thread and its files do not block.
///
/// # Errors
/// Never.
#[cfg(feature = "simulation")]
#[allow(
    clippy::unused_async,
    reason = "outside a simulation, it awaits a thread"
)]
pub(crate) async fn run<T, F>(work: F) -> io::Result<T>
where
    T: Send + 'static,
    F: FnOnce() -> T + Send + 'static,
{
    Ok(work())
}

/// Runs `step` to completion even if the caller is cancelled, for example by a closed connection.
pub(crate) async fn run_to_completion<T, E, F>(step: F) -> Result<T, E>
where
    T: Send + 'static,
    E: From<io::Error> + Send + 'static,
    F: Future<Output = Result<T, E>> + Send + 'static,
{
    tokio::spawn(step).await.map_err(io::Error::other)?
}
