//! Logs people out of their clients when a branch is dropped without a close, as a cancelled shadow
//! drill is.
//!
//! No line records these logouts. Each of the branch's nodes sends them from memory, for a limited
//! time.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use domain::schedule::session::Phase;
use domain::sso::logout::{self, Logout};
use domain::{ApplicationId, LineId, State};
use tokio::time::{sleep, timeout};

use super::request::LogoutClient;
use crate::edge::Edge;

const RETRIED_FOR: Duration = Duration::from_secs(300);
const PAUSE: Duration = Duration::from_secs(10);

/// Whether the main line has abandoned the session of this branch, which never closed.
pub(super) fn is_dropped(main: &State, branch: &State) -> bool {
    let LineId::Branch { session, .. } = &branch.header().line else {
        return false;
    };
    let phase = main.plan(session).map(|plan| plan.phase);
    !branch.header().ended && phase == Some(Phase::Abandoned)
}

/// Sends the logouts of the branch's last state. Clients are served side by side.
pub(super) async fn notify(edge: Edge, http: Arc<LogoutClient>, branch: Arc<State>) {
    let mut queues = BTreeMap::<ApplicationId, Vec<Logout>>::new();
    for logout in logout::owed_by(&branch) {
        queues
            .entry(logout.client.clone())
            .or_default()
            .push(logout);
    }
    let (edge, http, branch) = (&edge, &http, &branch);
    let clients = queues.into_iter().map(|(client, mut queue)| async move {
        let delivery = async {
            loop {
                let mut failed = Vec::new();
                for logout in std::mem::take(&mut queue) {
                    let sent = match http.sign(edge, Arc::clone(branch), &logout).await {
                        Ok((url, token)) => http.post(&url, &token).await,
                        Err(error) => Err(error),
                    };
                    failed.extend(sent.is_err().then_some(logout));
                }
                if failed.is_empty() {
                    return;
                }
                queue = failed;
                sleep(PAUSE).await;
            }
        };
        if timeout(RETRIED_FOR, delivery).await.is_err() {
            tracing::warn!(%client, "the client has not confirmed a dropped branch's logouts");
        }
    });
    futures::future::join_all(clients).await;
}
