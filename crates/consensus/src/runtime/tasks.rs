//! Supervision of long-lived background tasks.
//!
//! A task that panics is not restarted, because it may have left shared state half updated. Its
//! `TaskSet` records the failure, and the code that opened the node then stops the process.

use std::any::Any;
use std::panic::{AssertUnwindSafe, resume_unwind};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::{BoxFuture, join_all};
use tokio::task::JoinHandle;

use crate::runtime::locks::lock;

/// The failure of a background task: a panic or an unexpected exit.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("the background task \"{task}\" failed: {cause}")]
pub struct TaskFailure {
    /// The task's name.
    pub task: &'static str,
    /// The panic message, or another reason.
    pub cause: String,
}

type NamedTask = (&'static str, JoinHandle<()>);

/// Named tasks that are watched and stopped together.
#[derive(Debug, Default)]
pub struct TaskSet {
    tasks: Mutex<Vec<NamedTask>>,
    failure: Arc<OnceLock<TaskFailure>>,
}

impl TaskSet {
    /// Starts a task. If it panics, [`Self::failure`] reports that.
    pub fn spawn(&self, name: &'static str, task: impl Future<Output = ()> + Send + 'static) {
        self.spawn_boxed(name, Box::pin(task));
    }

    fn spawn_boxed(&self, name: &'static str, task: BoxFuture<'static, ()>) {
        let failure = Arc::clone(&self.failure);
        let handle = tokio::spawn(async move {
            if let Err(panic) = AssertUnwindSafe(task).catch_unwind().await {
                failure.get_or_init(|| TaskFailure {
                    task: name,
                    cause: panic_message(panic.as_ref()),
                });
                // Rethrow, because the simulation detects failures by the panics that reach its
                // runtime.
                resume_unwind(panic);
            }
        });
        lock(&self.tasks).push((name, handle));
    }

    /// The first task that panicked.
    #[must_use]
    pub fn failure(&self) -> Option<TaskFailure> {
        self.failure.get().cloned()
    }

    /// Like [`Self::failure`], but a task that has returned also counts as failed.
    #[must_use]
    pub fn failure_or_exit(&self) -> Option<TaskFailure> {
        let exited = lock(&self.tasks).iter().find_map(|(task, handle)| {
            handle.is_finished().then(|| TaskFailure {
                task,
                cause: "it ended unexpectedly".to_owned(),
            })
        });
        self.failure().or(exited)
    }

    /// Cancels all tasks. Each runs on until its next await; [`Self::join`] waits for that.
    pub fn abort(&self) {
        for (_, handle) in lock(&self.tasks).iter() {
            handle.abort();
        }
    }

    /// Waits until all tasks have ended.
    #[crate::boxed]
    pub async fn join(&self) {
        let tasks = std::mem::take(&mut *lock(&self.tasks));
        join_all(tasks.into_iter().map(|(_, handle)| handle)).await;
    }

    /// Waits until all tasks have ended, and cancels those that take longer than `grace`.
    #[crate::boxed]
    pub async fn join_within(&self, grace: Duration) {
        let deadline = tokio::time::Instant::now() + grace;
        let tasks = std::mem::take(&mut *lock(&self.tasks));
        for (task, mut handle) in tasks {
            let joined = tokio::time::timeout_at(deadline, &mut handle).await;
            if joined.is_err() {
                tracing::debug!(task, "cancelling a task that did not stop in time");
                handle.abort();
                let _cancelled = handle.await;
            }
        }
    }
}

fn panic_message(panic: &(dyn Any + Send)) -> String {
    let formatted = panic.downcast_ref::<String>().map(String::as_str);
    let message = formatted.or_else(|| panic.downcast_ref::<&str>().copied());
    message.unwrap_or("it panicked").to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn panic_in_a_background_task_is_reported_with_the_task_name_and_message() {
        let tasks = TaskSet::default();
        tasks.spawn("healthy", async {});
        tasks.spawn("broken", async { panic!("index out of range") });
        tasks.join().await;
        assert_eq!(
            tasks.failure().unwrap().to_string(),
            "the background task \"broken\" failed: index out of range"
        );
    }

    #[tokio::test]
    async fn background_task_that_exits_is_a_failure_only_if_it_was_expected_to_run_forever() {
        let tasks = TaskSet::default();
        tasks.spawn("listener", async {});
        tokio::task::yield_now().await;
        assert_eq!(tasks.failure(), None);
        assert_eq!(tasks.failure_or_exit().unwrap().task, "listener");
    }

    #[tokio::test]
    async fn task_still_running_after_the_shutdown_grace_period_is_cancelled_without_an_error() {
        let tasks = TaskSet::default();
        tasks.spawn("stuck", std::future::pending());
        tasks.join_within(Duration::from_millis(1)).await;
        assert_eq!(tasks.failure_or_exit(), None);
    }
}
