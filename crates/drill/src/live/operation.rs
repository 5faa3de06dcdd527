//! The operations that a drill requests, each at most once.
//!
//! A request id is saved before it is sent and kept until the outcome is known, so that a retry,
//! even by a later run, cannot use up a second run of the grant.

use proto::operator::v1::{
    AbandonSessionRequest, CloseSessionRequest, OpenSessionRequest, OpenShadowRequest,
    OpenUnplannedRequest, RollOverRequest, SwitchoverRequest,
};

use super::runner::Runner;
use toolkit::args::{Change, Connection};
use toolkit::exit::{Exit, Failure};
use toolkit::operator::{self, Operator, write_response};

/// How often an operation with an unknown outcome is sent before the run stops.
const TRIES: u32 = 3;
/// How long a request id is reused. By default, the cluster remembers one for ten minutes.
const REQUEST_REUSE_MS: u64 = 9 * 60_000;

/// Cancels a shadow drill that is running, so that a scheduled drill can have the canaries. Returns
/// whether there was one. This needs the standing grant; without it, the shadow drill goes on.
pub(super) async fn cancel_other_shadow(runner: &mut Runner<'_>) -> Result<bool, Failure> {
    let node = Operator::connect(&runner.flags.connection).await?;
    let Some(shadow) = node.status().await?.shadow else {
        return Ok(false);
    };
    let reason = format!("the drill {} needs the canaries", runner.session);
    let cancel = Operation::CancelShadow { reason: &reason };
    if let Err(refusal) = Box::pin(cancel.send(&node, &shadow.session, &change(false, None))).await
    {
        runner.note(format!(
            "{} was not cancelled: {}",
            shadow.session, refusal.what
        ));
    }
    Ok(true)
}

/// An operation on the drill's session, or a switchover.
#[derive(Debug, Clone, Copy)]
pub(super) enum Operation<'a> {
    Open,
    OpenUnplanned {
        centre: &'a str,
    },
    OpenShadow {
        duration_ms: u64,
        with_participants: bool,
    },
    CancelShadow {
        reason: &'a str,
    },
    Close {
        centre: &'a str,
    },
    RollOver,
    Switchover {
        to: &'a str,
    },
}

impl Operation<'_> {
    fn name(self) -> String {
        match self {
            Self::Open | Self::OpenUnplanned { .. } | Self::OpenShadow { .. } => "open".to_owned(),
            Self::CancelShadow { .. } => "cancel".to_owned(),
            Self::Close { .. } => "close".to_owned(),
            Self::RollOver => "rollover".to_owned(),
            Self::Switchover { to } => format!("switchover to {to}"),
        }
    }

    async fn connect(self, connection: &Connection) -> Result<Operator, Failure> {
        match self {
            Self::OpenUnplanned { centre } | Self::Close { centre } => {
                Operator::connect_at(connection, centre).await
            }
            Self::Open
            | Self::OpenShadow { .. }
            | Self::CancelShadow { .. }
            | Self::RollOver
            | Self::Switchover { .. } => Operator::connect(connection).await,
        }
    }

    async fn send(self, node: &Operator, session: &str, change: &Change) -> Result<(), Failure> {
        let (session, validate_only) = (session.to_owned(), change.dry_run);
        match self {
            Self::Open => {
                let message = OpenSessionRequest {
                    session,
                    validate_only,
                    ..Default::default()
                };
                node.submit(message, change).await.map(drop)
            }
            Self::OpenUnplanned { .. } => {
                let message = OpenUnplannedRequest {
                    session,
                    reason: "drill with the primary off".to_owned(),
                    validate_only,
                };
                let request = node.request(message, None);
                write_response(node.session().open_unplanned(request).await).map(drop)
            }
            Self::OpenShadow {
                duration_ms,
                with_participants,
            } => {
                let message = OpenShadowRequest {
                    session,
                    duration_ms,
                    with_participants,
                    validate_only,
                    ..Default::default()
                };
                node.submit(message, change).await.map(drop)
            }
            Self::CancelShadow { reason } => {
                let message = AbandonSessionRequest {
                    session,
                    reason: reason.to_owned(),
                    validate_only,
                    ..Default::default()
                };
                node.submit(message, change).await.map(drop)
            }
            Self::Close { .. } => {
                let message = CloseSessionRequest {
                    session,
                    validate_only,
                    ..Default::default()
                };
                node.submit(message, change).await.map(drop)
            }
            // `answers` stays empty: only a person may repeat or waive a must-repeat item.
            Self::RollOver => {
                let message = RollOverRequest {
                    session,
                    validate_only,
                    ..Default::default()
                };
                node.submit(message, change).await.map(drop)
            }
            Self::Switchover { to } => {
                let message = SwitchoverRequest {
                    centre: to.to_owned(),
                    reason: "failover and return".to_owned(),
                    ..Default::default()
                };
                node.submit(message, change).await.map(drop)
            }
        }
    }

    /// Checks that the cluster would accept the operation. Not for a switchover, which has its own
    /// checks and no dry run.
    pub(super) async fn validate(self, runner: &Runner<'_>) -> Result<(), Failure> {
        let node = self.connect(&runner.flags.connection).await?;
        let change = change(true, None);
        match Box::pin(self.send(&node, &runner.session, &change)).await {
            Err(failure) if failure.exit == Exit::Already => Ok(()),
            Err(failure) if failure.exit == Exit::Unknown => Err(Failure::pre_check(failure.what)),
            result => result,
        }
    }

    /// Whether an earlier run sent the operation and never learnt the outcome.
    pub(super) fn is_pending(self, runner: &Runner<'_>) -> bool {
        runner.journal.requests.contains_key(&self.name())
    }

    /// Requests the operation. Succeeds if it is done now or was done before.
    pub(super) async fn perform(self, runner: &mut Runner<'_>) -> Result<(), Failure> {
        let name = self.name();
        let mut unknown = None;
        for attempt in 1..=TRIES {
            match Box::pin(self.attempt(runner, &name)).await {
                Ok(()) => return clear_request(runner, &name),
                Err(failure) if failure.exit == Exit::Already => {
                    return clear_request(runner, &name);
                }
                // A rejected retry does not show whether the first attempt took effect.
                Err(failure) if failure.exit == Exit::Unknown || unknown.is_some() => {
                    runner.report(&format!(
                        "{name}: outcome unknown (try {attempt} of {TRIES}): {}",
                        failure.what
                    ));
                    unknown = Some(failure);
                    tokio::time::sleep(runner.flags.poll).await;
                }
                Err(mut failure) => {
                    clear_request(runner, &name)?;
                    failure.what = format!("{name} failed: {}", failure.what);
                    return Err(failure);
                }
            }
        }
        let failure = Failure::new(Exit::Unknown, format!("{name}: outcome unknown"));
        Err(failure.next("run this command again; it retries with the same request id"))
    }

    async fn attempt(self, runner: &mut Runner<'_>, name: &str) -> Result<(), Failure> {
        let node = self.connect(&runner.flags.connection).await?;
        let saved = runner.journal.requests.get(name);
        let recent = saved.filter(|(_, at)| node.now().since(*at) < REQUEST_REUSE_MS);
        let id = match recent.and_then(|(id, _)| id.parse().ok()) {
            Some(id) => id,
            None => {
                let id = node.request_id(&change(false, None));
                let request = (id.to_string(), node.now());
                runner.journal.requests.insert(name.to_owned(), request);
                runner.save()?;
                id
            }
        };
        let change = change(false, Some(id));
        Box::pin(self.send(&node, &runner.session, &change)).await
    }

    /// Stops the drill if the operation was committed without the secondary centre.
    pub(super) fn require_protected(self) -> Result<(), Failure> {
        if !operator::was_degraded() {
            return Ok(());
        }
        let name = self.name();
        let what = format!("{name} is done, but not replicated to the secondary");
        let next = "run this command again once replication has recovered: tidemark status";
        Err(Failure::new(Exit::Loss, what).next(next))
    }
}

fn clear_request(runner: &mut Runner<'_>, name: &str) -> Result<(), Failure> {
    runner.journal.requests.remove(name);
    runner.save()
}

/// The flags of a change that the runner requests.
pub(super) fn change(dry_run: bool, request_id: Option<uuid::Uuid>) -> Change {
    Change {
        dry_run,
        request_id,
        reason: None,
        ok_if_done: false,
    }
}
