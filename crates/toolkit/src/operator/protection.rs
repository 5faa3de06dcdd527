//! The closing lines of a command: the safeguards that it weakens, and whether it is protected.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use proto::header;
use tonic::metadata::MetadataMap;

use super::Operator;
use crate::poll::Poller;

/// The most weakened safeguards that one command reports.
const LOWERED_MAX: usize = 32;
/// How long a command waits for synchronous replication to resume.
const RECOVERY_MAX: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The safeguards that this process's changes weaken, in the nodes' words.
static LOWERED: Mutex<Vec<String>> = Mutex::new(Vec::new());
/// Set when replication has recovered after this process's last change.
static RECOVERED: AtomicBool = AtomicBool::new(false);
/// Set when this process has only given an approval, and more are needed.
static AWAITS_APPROVAL: AtomicBool = AtomicBool::new(false);

/// Records that the operation waits for another operator.
pub fn note_awaits_approval() {
    AWAITS_APPROVAL.store(true, Ordering::Relaxed);
}

/// Records the safeguards that a response names.
pub(super) fn note_lowered(metadata: &MetadataMap) {
    let mut lowered = LOWERED.lock().unwrap_or_else(PoisonError::into_inner);
    for value in metadata.get_all(header::LOWERS).iter() {
        if let Ok(text) = value.to_str()
            && lowered.len() < LOWERED_MAX
            && lowered.iter().all(|known| known != text)
        {
            lowered.push(text.to_owned());
        }
    }
}

/// Returns the warning about the safeguards that were weakened since the last call, if any.
#[must_use]
pub fn take_warning() -> Option<String> {
    let lowered = std::mem::take(&mut *LOWERED.lock().unwrap_or_else(PoisonError::into_inner));
    (!lowered.is_empty()).then(|| {
        let list = lowered.join("\n  - ");
        format!("warning: this change lowers protection. With it:\n  - {list}")
    })
}

/// Waits briefly for the end of degraded replication. Call it after the command's last change.
pub async fn wait_for_recovery(node: &Operator) {
    let mut poller = Poller::new(RECOVERY_MAX, POLL_INTERVAL);
    while super::was_degraded() && poller.tick().await {
        if let Ok(status) = node.status().await
            && status
                .protection
                .is_some_and(|protection| protection.degraded_time.is_none())
        {
            RECOVERED.store(true, Ordering::Relaxed);
            return;
        }
    }
}

/// Set if only the secondary has a removal of access. It is true if the primary was expected to.
static SECONDARY_ONLY: OnceLock<bool> = OnceLock::new();

/// The warning for such a removal.
pub const SECONDARY_ONLY_WARNING: &str = "only the secondary has this removal: if the primary \
    resumes without it, the access works again\n  next: nothing, if the centres meet before then. \
    If you can reach the primary, run the command again with --both-lines";

pub(super) fn note_secondary_only(headers: &tonic::metadata::MetadataMap) {
    let value = headers.get(proto::header::PROTECTION);
    if let Some(Ok(value @ (proto::header::SECONDARY_ONLY | proto::header::UNPLANNED))) =
        value.map(|value| value.to_str())
    {
        SECONDARY_ONLY.get_or_init(|| value == proto::header::SECONDARY_ONLY);
    }
}

/// Returns `Some` if only the secondary has a removal that this process made. It holds whether that is
/// a fault, which it is not in a session that was opened without the primary.
#[must_use]
pub fn secondary_only() -> Option<bool> {
    SECONDARY_ONLY.get().copied()
}

/// The last line of a command that succeeded while replication was degraded.
#[must_use]
pub fn degraded_result(is_json: bool) -> String {
    // Only the text output records a missing approval. The JSON document has `done` for that.
    let result = if is_json { "accepted" } else { "done" };
    if AWAITS_APPROVAL.load(Ordering::Relaxed) {
        "your approval is recorded. Exit code 6 only reports that the data is not protected"
            .to_owned()
    } else if RECOVERED.load(Ordering::Relaxed) {
        format!(
            "{result}, and the data is protected again. Exit code 6 only reports that it was not \
             when the command began"
        )
    } else {
        format!(
            "{result}, but not protected yet: until the secondary centre confirms the change, it \
             is lost if the primary fails\n  next: tidemark status"
        )
    }
}
