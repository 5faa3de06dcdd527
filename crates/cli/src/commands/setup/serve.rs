//! `serve`: runs one node until it receives a stop signal.

use std::path::{Path, PathBuf};
use std::pin::{Pin, pin};
use std::time::Duration;

use clap::Args;
use server::Config;
use server::node::{Environment, Fault, Node};
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::time::Instant;

use super::notify::{ServiceState, notify};
use crate::exit::{Exit, Failure};
use crate::logging;
use crate::render::Output;

/// How long a stopped node's remaining tasks may hold its folder.
const FREED_WITHIN: Duration = Duration::from_secs(30);
/// How long a shutdown may take before the process exits anyway.
const STOP_TIMEOUT: Duration = Duration::from_secs(30);
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// Flags of `serve`.
#[derive(Debug, Clone, Args)]
pub struct Serve {
    /// The node's configuration file, `node.toml`.
    #[arg(long, value_name = "FILE")]
    pub config: PathBuf,
    /// Validate the configuration and its files, then exit. Safe while the node is running.
    #[arg(long)]
    pub check: bool,
    /// With `--check`, do not unwrap a wrapped key file. Its keys are then not checked.
    #[arg(long, requires = "check")]
    pub no_unwrap: bool,
}

/// Runs a node.
///
/// # Errors
/// If it cannot start: the file or address that is at fault.
pub async fn run(flags: &Serve, output: Output) -> Result<(), Failure> {
    if flags.check {
        return check(&flags.config, !flags.no_unwrap, output).await;
    }
    logging::enter_daemon_mode();
    // Before the start, which can take long: by default SIGHUP ends the process.
    let mut hangups = listen_for(SignalKind::hangup())?;
    let mut stop = pin!(stopped());
    let mut patience = Duration::ZERO;
    loop {
        let node = tokio::select! {
            // The first poll installs the signal handlers, before anything reports readiness.
            biased;
            signalled = &mut stop => {
                notify(ServiceState::Stopping);
                return signalled;
            }
            node = start_service(&flags.config, patience) => node?,
        };
        match Box::pin(serve(node, stop.as_mut(), &mut hangups, output)).await? {
            Next::Nothing => return Ok(()),
            Next::Again => patience = FREED_WITHIN,
        }
    }
}

async fn check(path: &Path, may_unwrap: bool, output: Output) -> Result<(), Failure> {
    let config = read(path)?;
    let checked = server::node::check(&config, may_unwrap).await;
    let has_keys = checked.map_err(|error| node_failure(&error, error.to_string()))?;
    let (path, node) = (path.display(), config.node);
    let document = serde_json::json!({ "valid": true, "node": node, "keys_checked": has_keys });
    output.data(&document, || match has_keys {
        true => format!("{path} is valid for node {node}"),
        false => format!("{path} is valid for node {node}, but its keys were not checked"),
    })
}

/// The next step after a node has stopped.
enum Next {
    Nothing,
    /// The node was replaced, and restarts under its new id.
    Again,
}

async fn serve(
    node: Node,
    stop: Pin<&mut impl Future<Output = Result<(), Failure>>>,
    hangups: &mut Signal,
    output: Output,
) -> Result<Next, Failure> {
    let addresses = node.addresses();
    let pages = [("health", addresses.health), ("metrics", addresses.metrics)];
    let pages = pages.iter().filter_map(|(name, at)| Some((name, (*at)?)));
    let pages: Vec<String> = pages.map(|(name, at)| format!(", {name} {at}")).collect();
    output.note(&format!(
        "serving: front {}, back {}, operator {}, peer {}{}",
        addresses.front,
        addresses.back,
        addresses.operator,
        addresses.peer,
        pages.concat()
    ));
    notify(ServiceState::Ready);
    let ended = tokio::select! {
        signalled = stop => signalled.map(|()| Next::Nothing),
        () = reload_on_hangup(&node, hangups, output) => Ok(Next::Nothing),
        fault = node.failed() => match fault {
            Fault::Replaced(_) => {
                output.note(&fault.to_string());
                Ok(Next::Again)
            }
            // Exit, so that the supervisor restarts the node.
            Fault::Line { .. } | Fault::Founding | Fault::Keys(_) | Fault::Task(_) | Fault::RolledBack(_) | Fault::Audit(_) => {
                Err(failure(&fault))
            }
        },
    };
    if !matches!(ended, Ok(Next::Again)) {
        notify(ServiceState::Stopping);
    }
    output.note("stopping");
    if tokio::time::timeout(STOP_TIMEOUT, super::stop::node(node))
        .await
        .is_err()
    {
        // Everything acknowledged is on disk, so exiting here loses nothing.
        let stuck = format!("the node did not stop within {} s", STOP_TIMEOUT.as_secs());
        return ended.and(Err(Failure::internal(stuck)));
    }
    ended
}

/// Reloads certificates at each SIGHUP, for as long as the runtime delivers signals.
async fn reload_on_hangup(node: &Node, hangups: &mut Signal, output: Output) {
    while hangups.recv().await.is_some() {
        notify(ServiceState::Reloading);
        match node.reload_certificates().await {
            Ok(()) => output.note("reloaded the certificate and the trust anchors"),
            Err(error) => tracing::error!(
                "reload failed, the previous certificate and trust anchors stay in use: {error}"
            ),
        }
        notify(ServiceState::Ready);
    }
}

/// The failure for a full disk, if that is the cause. The usual advice would discard good data.
fn full_disk(cause: &str) -> Option<Failure> {
    consensus::storage::full::is_cause_of(cause).then(|| {
        Failure::pre_check(format!("the disk is full; nothing is damaged: {cause}")).next(
            "free space, or enlarge the disk, and start the node. Keep its data folder; see \
             docs/runbooks/alerts.md#disk-space",
        )
    })
}

fn failure(fault: &Fault) -> Failure {
    if let Some(failure) = full_disk(&fault.to_string()) {
        return failure;
    }
    let next = match fault {
        Fault::Line { .. } => {
            "restart the node. If the error names a newer tidemark version, use that version. If \
             it recurs, rebuild the node: tidemark node replace"
        }
        Fault::Replaced(_) | Fault::Task(_) => "start the node again",
        Fault::RolledBack(_) => "follow docs/runbooks/nodes.md, \"A node runs on an older copy\"",
        Fault::Audit(_) => {
            "if the error names a newer tidemark version, use that version. Otherwise move the \
             trail's folder out of the data folder, and start the node"
        }
        Fault::Founding => "start the node with the founding file that tidemark init wrote",
        Fault::Keys(_) => "copy keys.toml from another node, and restart this one",
    };
    Failure::internal(fault.to_string()).next(next)
}

/// Starts the node of a configuration file.
pub(crate) async fn start(path: &Path) -> Result<Node, Failure> {
    let config = read(path)?;
    Box::pin(Node::start(config)).await.map_err(not_started)
}

/// Starts this process's node. After a restart under a new id, tasks of the former node may still
/// hold the folder; `patience` is how long to wait for them.
async fn start_service(path: &Path, patience: Duration) -> Result<Node, Failure> {
    let deadline = Instant::now() + patience;
    loop {
        let environment = Environment {
            // A new node may wait for operators to register it, and systemd must not time out.
            on_joining: || notify(ServiceState::Ready),
            ..Environment::default()
        };
        match Box::pin(Node::start_in(read(path)?, environment)).await {
            Err(error) if error.is_in_use() && Instant::now() < deadline => {
                tokio::time::sleep(RETRY_INTERVAL).await;
            }
            started => return started.map_err(not_started),
        }
    }
}

pub(crate) fn read(path: &Path) -> Result<Config, Failure> {
    Config::read(path).map_err(|error| Failure::pre_check(error.to_string()))
}

pub(crate) fn not_started(error: server::node::Error) -> Failure {
    let what = format!("cannot start the node: {error}");
    full_disk(&what).unwrap_or_else(|| node_failure(&error, what))
}

/// A rejected PIN has its own exit code, so that a supervisor does not retry until the token locks.
fn node_failure(error: &server::node::Error, what: String) -> Failure {
    match error.is_pin_rejected() {
        true => Failure::new(Exit::PinRejected, what),
        false => Failure::pre_check(what),
    }
}

pub(super) fn listen_for(kind: SignalKind) -> Result<Signal, Failure> {
    signal(kind).map_err(|error| Failure::internal(format!("cannot handle signals: {error}")))
}

/// Returns when the process is asked to stop.
pub(crate) async fn stopped() -> Result<(), Failure> {
    let (mut terminate, mut interrupt) = (
        listen_for(SignalKind::terminate())?,
        listen_for(SignalKind::interrupt())?,
    );
    tokio::select! {
        _ = terminate.recv() => {}
        _ = interrupt.recv() => {}
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use consensus::replication::line;

    use super::*;

    #[test]
    fn node_with_a_full_disk_exits_with_3_and_is_not_to_be_rebuilt() {
        let stopped = |code| {
            let cause = std::io::Error::from_raw_os_error(code).to_string();
            failure(&Fault::Line {
                line: domain::LineId::Main,
                source: line::Error::Storage(cause),
            })
        };
        let (full, broken) = (stopped(28), stopped(5));
        assert_eq!((full.exit, broken.exit), (Exit::PreCheck, Exit::Internal));
        assert!(full.what.starts_with("the disk is full"), "{full}");
        assert!(!full.to_string().contains("node replace"), "{full}");
        assert!(broken.to_string().contains("node replace"), "{broken}");
    }
}
