//! Carries out key rotation on this node: reports to the cluster that the node holds each new key,
//! re-encrypts secrets, and publishes the keys that sign ID tokens. `key_loader` reloads the file.
//!
//! Only the main line's leader re-encrypts. It need not record its progress, because any value
//! still under an older key is work left to do. Branches are skipped, because rollover discards
//! them.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, Write as _};
use std::path::Path;
use std::time::{Duration, Instant};

use consensus::replication::line;
use consensus::storage::layout;
use consensus::{Line, Proposal};
use credential::jose;
use credential::keys::associated::AssociatedData;
use credential::keys::keyring::{Error, Keyring, Proof};
use domain::access::keys::{self, Key, Purpose, Reencrypted, SecretLocation, Stage};
use domain::apply::outcome::Result as Outcome;
use domain::sso::{self, signing_key};
use domain::{Actor, Answer, Command, Digest, Rejection, State, UnixMs};

use crate::convert::status::Refusal;
use crate::edge::Edge;

/// How often the key file and the state are polled.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The pause after each batch of re-encrypted values, so that re-encryption does not crowd out
/// logins.
const BATCH_PAUSE: Duration = Duration::from_millis(200);
/// How often the state is scanned again once nothing is left to re-encrypt. Another node may have
/// encrypted a value with the old key just before it learnt of the new one.
const RESCAN_INTERVAL: Duration = Duration::from_secs(5);
/// The pause after a failure to publish signing keys, because generating them is slow.
const PUBLISH_RETRY_PAUSE: Duration = Duration::from_secs(10);
/// The file in the data folder that lists the fingerprints of the required keys. At start, the node
/// checks its key file against them.
const KEY_PROOFS: &str = "keys.json";

/// Returns the fingerprints of the keys that every node must hold, according to `state`.
pub(super) fn needed(state: &State) -> Vec<Proof> {
    let needed = state.keys().filter(|key| key.needed());
    needed.map(Key::reference).collect()
}

/// Returns the fingerprints whose ids are in the key file. `founding.json` and a state that is still
/// catching up may name keys that have since been retired and removed.
pub(crate) fn held(keyring: &Keyring, cluster: domain::ClusterId, proofs: &[Proof]) -> Vec<Proof> {
    let mut held = proofs.to_vec();
    held.retain(|proof| keyring.proof(cluster, proof.id).is_some());
    held
}

/// Reads the key fingerprints that the node's previous run saved. Returns `None` on the first
/// start.
///
/// # Errors
/// If the file cannot be read.
pub(crate) fn saved_proofs(data: &Path) -> io::Result<Option<Vec<Proof>>> {
    match std::fs::read(data.join(KEY_PROOFS)) {
        Ok(bytes) => match serde_json::from_slice(&bytes) {
            Ok(proofs) => Ok(Some(proofs)),
            Err(error) => Err(io::Error::other(format!("{KEY_PROOFS}: {error}"))),
        },
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}

/// Saves the key fingerprints for the next start. The write is atomic and durable, because a
/// partial file would prevent every later start.
fn save_proofs(data: &Path, proofs: &[Proof]) -> io::Result<()> {
    let path = data.join(KEY_PROOFS);
    let partial = path.with_extension("partial");
    let mut file = File::create(&partial)?;
    file.write_all(&serde_json::to_vec(proofs)?)?;
    file.sync_all()?;
    layout::rename(&partial, &path)
}

/// Checks at start that the key file holds the main line's keys. Then saves their fingerprints for
/// the next start, and activates them. Call this before serving.
///
/// # Errors
/// The outer error is an I/O error on the file of fingerprints. The inner error is a wrong key.
pub(crate) fn check_at_start(
    data: &Path,
    keyring: &Keyring,
    state: &State,
    bootstrap_proofs: &[Proof],
    (cluster, now): (domain::ClusterId, UnixMs),
) -> io::Result<Result<(), Error>> {
    let state_needs = needed(state);
    let present = held(keyring, cluster, &state_needs);
    let is_complete = present.len() == state_needs.len();
    if state.founding().is_some() && !state_needs.is_empty() {
        if let Err(error) = keyring.check(cluster, &present) {
            return Ok(Err(error));
        }
        if is_complete {
            save_proofs(data, &state_needs)?;
        }
    } else if saved_proofs(data)?.is_none() {
        let proofs = match bootstrap_proofs.is_empty() {
            true => keyring.proofs(cluster),
            false => held(keyring, cluster, bootstrap_proofs),
        };
        save_proofs(data, &proofs)?;
    }
    if !is_complete {
        // The watcher decides once the node has caught up.
        return Ok(Ok(()));
    }
    Ok(activate_keys(keyring, state, now))
}

/// Activates the keys that the state names.
fn activate_keys(keyring: &Keyring, state: &State, now: UnixMs) -> Result<(), Error> {
    let encryption_key = state.key_in_use(Purpose::Seal).map(|key| key.id);
    let digest_keys = state.keys().filter(|key| match key.purpose {
        Purpose::Digest => key.needed(),
        Purpose::Seal => false,
    });
    let digest_keys = digest_keys.filter_map(|key| Some((key.used_from?, key.id)));
    keyring.set_active_keys(encryption_key, digest_keys.collect(), now)
}

/// The state that the watcher keeps between polls.
#[derive(Default)]
struct WatcherState {
    /// The key fingerprints that were last saved for the next start.
    saved_proofs: Vec<Proof>,
    /// The digests of values that cannot be decrypted. They are left unchanged and reported.
    stuck: BTreeSet<Digest>,
    /// The last scan that found nothing to re-encrypt: the id of the active key, and the time.
    clean: Option<(u32, Instant)>,
    /// When publishing signing keys last failed.
    publish_failed_at: Option<Instant>,
}

/// Watches the keys until the node stops.
pub(crate) async fn run(edge: Edge) {
    let mut watcher = WatcherState::default();
    loop {
        let pause = poll(&edge, &mut watcher).await;
        if edge.keys().fault().is_some() {
            return;
        }
        let stopped = edge.stopped();
        if tokio::time::timeout(pause, stopped).await.is_ok() {
            return;
        }
    }
}

async fn poll(edge: &Edge, watcher: &mut WatcherState) -> Duration {
    let main = edge.node().main();
    let mut state = main.state();
    if state.founding().is_none() {
        return POLL_INTERVAL;
    }
    let keyring = edge.keyring();
    let cluster = edge.node().cluster();
    if let Err(missing @ Error::Missing { .. }) = keyring.check(cluster, &needed(&state)) {
        // An entry that this node has yet to apply may retire the key.
        edge.keys()
            .set_problem(Some(format!("{missing}, unless it is only catching up")));
        let latest = tokio::select! {
            latest = main.read_state() => latest.ok(),
            () = edge.stopped() => None,
        };
        let Some(latest) = latest else {
            return POLL_INTERVAL;
        };
        state = latest;
    }
    let needed = needed(&state);
    let used = keyring
        .check(cluster, &needed)
        .and_then(|()| activate_keys(keyring, &state, edge.now(&state)));
    if let Err(fault) = used {
        tracing::error!(%fault, "the cluster uses a key that this node does not hold; copy the key file from another node and restart");
        edge.keys().set_fault(fault);
        return POLL_INTERVAL;
    }
    if watcher.saved_proofs != needed && !needed.is_empty() {
        match save_proofs(edge.node().data(), &needed) {
            Ok(()) => watcher.saved_proofs.clone_from(&needed),
            Err(error) => tracing::warn!(%error, "cannot write {KEY_PROOFS}; will try again"),
        }
    }
    let mut problem = None;
    for key in state.keys().filter(|key| key.stage == Stage::Announced) {
        match prove(edge, &main, key).await {
            Ok(None) => {}
            Ok(Some(other)) => problem = problem.or(Some(other)),
            Err(error) => {
                tracing::debug!(key = key.id, %error, "cannot prove that this node holds the key; will retry")
            }
        }
    }
    Box::pin(publish_missing_signing_key(edge, &main, watcher)).await;
    let reencrypted = match reencrypt_batch(edge, &main, watcher).await {
        Ok(count) => count,
        Err(error) => {
            tracing::debug!(%error, "re-encryption failed; will retry");
            0
        }
    };
    let stuck = watcher.stuck.len();
    if stuck > 0 {
        let text =
            format!("{stuck} encrypted values cannot be decrypted with the key that they name");
        problem = problem.or(Some(text));
    }
    edge.keys().set_problem(problem);
    if reencrypted > 0 {
        BATCH_PAUSE
    } else {
        POLL_INTERVAL
    }
}

/// Reports to the main line, once, that this node holds a new key that operators have announced.
/// Returns a problem text if the key file has a different key under that id.
async fn prove(edge: &Edge, main: &Line, key: &Key) -> Result<Option<String>, line::Error> {
    let (keyring, node) = (edge.keyring(), edge.node());
    let Some(held) = keyring.proof(node.cluster(), key.id) else {
        return Ok(None);
    };
    if held != key.reference() {
        let text = format!(
            "key {} in the key file is not the one that was announced",
            key.id
        );
        return Ok(Some(text));
    }
    let code = keyring.node_proof(node.cluster(), key.id, node.id());
    let Some(code) = code.filter(|code| key.proofs.get(&node.id()) != Some(code)) else {
        return Ok(None);
    };
    let command = keys::Command::Prove { key: key.id, code };
    let outcome = main.propose(proposal(edge, Command::Keys(command))).await?;
    tracing::info!(
        key = key.id,
        accepted = matches!(outcome.result, Outcome::Done(_)),
        "submitted proof of holding a key"
    );
    Ok(None)
}

fn proposal(edge: &Edge, command: Command) -> Proposal {
    Proposal {
        actor: Actor::Node(edge.node().id()),
        request: None,
        command,
        address: None,
    }
}

/// On the leader, publishes the signing keys of one digest key that lacks them, once a client
/// exists. That includes the key in use, in case it was activated before it had them.
async fn publish_missing_signing_key(edge: &Edge, main: &Line, watcher: &mut WatcherState) {
    let state = main.state();
    let has_client = state
        .sso()
        .applications()
        .any(|it| it.settings.client.is_some());
    let must_wait = watcher
        .publish_failed_at
        .is_some_and(|at| at.elapsed() < PUBLISH_RETRY_PAUSE);
    if !has_client || must_wait || !main.is_leader() {
        return;
    }
    // This node's file may lack an announced key, or have another key under its id.
    let is_held = |id: &u32| {
        let held = edge.keyring().proof(edge.node().cluster(), *id);
        held == state.key(*id).map(Key::reference)
    };
    let Some(key) = signing_key::missing(&state).find(is_held) else {
        return;
    };
    if let Err(refusal) = publish_signing_key(edge, main, key).await {
        tracing::warn!(
            key,
            ?refusal,
            "cannot publish signing keys for ID tokens; will retry"
        );
        watcher.publish_failed_at = Some(Instant::now());
    }
}

/// Generates and publishes the signing keys of a digest key. Succeeds if another node was first.
pub(crate) async fn publish_signing_key(edge: &Edge, main: &Line, id: u32) -> Result<(), Refusal> {
    let task_edge = edge.clone();
    let task = tokio::task::spawn_blocking(move || jose::generate(task_edge.keyring(), id));
    let key = task
        .await
        .map_err(Refusal::internal)?
        .map_err(Refusal::internal)?;
    let command = Command::Sso(sso::Command::AddKey(key));
    let outcome = main.propose(proposal(edge, command)).await?;
    match outcome.result {
        Outcome::Done(_) | Outcome::FailedAttempt(_) | Outcome::Rejected(Rejection::AlreadySo) => {
            Ok(())
        }
        Outcome::Rejected(rejection) => Err(Refusal::rejected(rejection, outcome.clock)),
    }
}

/// On the leader, re-encrypts one batch of values. Returns the batch's size.
async fn reencrypt_batch(
    edge: &Edge,
    main: &Line,
    watcher: &mut WatcherState,
) -> Result<usize, line::Error> {
    let state = main.state();
    let used = state.key_in_use(Purpose::Seal);
    // If the cluster's first key is still active, no value can be under an older key.
    let used = used.filter(|key| key.used_from > Some(UnixMs(0)));
    let Some(key) = used.map(|key| key.id).filter(|_| main.is_leader()) else {
        watcher.clean = None;
        return Ok(0);
    };
    let last_clean_scan = watcher.clean.filter(|(by, _)| *by == key);
    if last_clean_scan.is_some_and(|(_, at)| at.elapsed() < RESCAN_INTERVAL) {
        return Ok(0);
    }
    let (task_edge, stuck) = (edge.clone(), watcher.stuck.clone());
    let task =
        tokio::task::spawn_blocking(move || reencrypt_values(&task_edge, &state, key, &stuck));
    let Ok((values, stuck)) = task.await else {
        return Ok(0);
    };
    for (place, digest) in stuck {
        tracing::error!(
            ?place,
            "cannot decrypt a stored value; it stays under its old key"
        );
        watcher.stuck.insert(digest);
    }
    if values.is_empty() {
        watcher.clean = Some((key, Instant::now()));
        return Ok(0);
    }
    watcher.clean = None;
    let proposed = values.len();
    let command = keys::Command::Reencrypt { key, values };
    let outcome = main.propose(proposal(edge, Command::Keys(command))).await?;
    match outcome.result {
        Outcome::Done(Answer::Reencrypted { count }) => {
            tracing::info!(count, proposed, key, "re-encrypted stored values");
            Ok(proposed)
        }
        Outcome::Done(_) | Outcome::FailedAttempt(_) | Outcome::Rejected(_) => {
            tracing::info!(key, "re-encryption was rejected; will retry");
            Ok(0)
        }
    }
}

type Stuck = Vec<(SecretLocation, Digest)>;

fn reencrypt_values(
    edge: &Edge,
    state: &State,
    key: u32,
    stuck: &BTreeSet<Digest>,
) -> (Vec<Reencrypted>, Stuck) {
    let mut values = Vec::new();
    let mut more_stuck = Vec::new();
    for (place, ciphertext) in state.to_reencrypt(key) {
        let was = ciphertext.digest();
        if values.len() >= keys::REENCRYPTED_MAX {
            break;
        }
        if stuck.contains(&was) {
            continue;
        }
        let associated = AssociatedData::for_place(&place);
        match edge
            .keyring()
            .reencrypt(ciphertext, &associated, edge.entropy())
        {
            Ok(Some(ciphertext)) if ciphertext.key == key => values.push(Reencrypted {
                place,
                was,
                ciphertext,
            }),
            // The active key changed during this scan. The next poll re-encrypts with the new key.
            Ok(Some(_) | None) => {}
            Err(_) => more_stuck.push((place, was)),
        }
    }
    (values, more_stuck)
}
