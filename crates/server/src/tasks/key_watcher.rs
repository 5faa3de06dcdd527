//! Follows key rotation: reloads the key file, proves announced keys, and re-encrypts secrets.
//!
//! Only the main line's leader re-encrypts. It keeps no progress record: the remaining work is
//! whatever the state holds under an older key. Branches are skipped, because rollover discards
//! them.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use consensus::replication::line;
use consensus::storage::layout;
use consensus::{Line, Proposal};
use credential::keys::associated::Associated;
use credential::keys::keyring::{Error, Keyring, Proof};
use domain::access::keys::{self, Key, Place, Purpose, Resealed, Stage};
use domain::apply::outcome::Result as Outcome;
use domain::{Actor, Answer, Command, Digest, State, UnixMs};
use zeroize::Zeroizing;

use crate::config::input_file::InputFile;
use crate::edge::Edge;

/// How often the key file and the state are polled.
const LOOK_EVERY: Duration = Duration::from_millis(500);
/// The pause after each re-encryption entry, so that logins are not starved.
const PACE: Duration = Duration::from_millis(200);
/// How often the state is scanned again after a clean scan. A node may have encrypted a value with
/// the old key just before it learnt of the new one.
const SEARCH_EVERY: Duration = Duration::from_secs(5);
/// The file in the data folder with the proofs against which the key file is checked at start.
const KEY_PROOFS: &str = "keys.json";

/// The proofs of the keys that a node must hold in this state.
fn needed(state: &State) -> Vec<Proof> {
    let needed = state.keys().filter(|key| key.needed());
    needed.map(Key::reference).collect()
}

/// Reads the key proofs that the node's last run saved. Returns `None` on the first start.
///
/// # Errors
/// If the file cannot be read.
pub(crate) fn left(data: &Path) -> io::Result<Option<Vec<Proof>>> {
    match std::fs::read(data.join(KEY_PROOFS)) {
        Ok(bytes) => match serde_json::from_slice(&bytes) {
            Ok(proofs) => Ok(Some(proofs)),
            Err(error) => Err(io::Error::other(format!("{KEY_PROOFS}: {error}"))),
        },
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}

/// Saves the key proofs for the next start, atomically and durably: a partial file would prevent
/// every later start.
fn leave(data: &Path, proofs: &[Proof]) -> io::Result<()> {
    let path = data.join(KEY_PROOFS);
    let partial = path.with_extension("partial");
    let mut file = File::create(&partial)?;
    file.write_all(&serde_json::to_vec(proofs)?)?;
    file.sync_all()?;
    layout::rename(&partial, &path)
}

/// At start, checks the key file against the main line's keys, saves their proofs and activates the
/// keys. Call this before serving.
///
/// # Errors
/// The outer error is an I/O error on the proofs file. The inner error is a missing or wrong key.
pub(crate) fn begin(
    data: &Path,
    keyring: &Keyring,
    state: &State,
    founded: &[Proof],
    (cluster, now): (domain::ClusterId, UnixMs),
) -> io::Result<Result<(), Error>> {
    let state_needs = needed(state);
    if state.founding().is_some() && !state_needs.is_empty() {
        if let Err(error) = keyring.check(cluster, &state_needs) {
            return Ok(Err(error));
        }
        leave(data, &state_needs)?;
    } else if left(data)?.is_none() {
        let all = keyring.proofs(cluster);
        leave(data, if founded.is_empty() { &all } else { founded })?;
    }
    Ok(follow(keyring, state, now))
}

/// Activates the keys that the state names.
fn follow(keyring: &Keyring, state: &State, now: UnixMs) -> Result<(), Error> {
    let sealing = state.key_in_use(Purpose::Seal).map(|key| key.id);
    let digesting = state.keys().filter(|key| match key.purpose {
        Purpose::Digest => key.needed(),
        Purpose::Seal => false,
    });
    let digesting = digesting.filter_map(|key| Some((key.used_from?, key.id)));
    keyring.follow(sealing, digesting.collect(), now)
}

/// The state that the watcher keeps between polls.
#[derive(Default)]
struct WatcherState {
    /// The digest of the key file that was last loaded, and the key ids needed at that time.
    read: Option<(Digest, Vec<u32>)>,
    /// The current problem with the key file, if any.
    file: Option<String>,
    /// The proofs that were last saved for the next start.
    left: Vec<Proof>,
    /// The digests of values that cannot be decrypted. They are left unchanged and reported.
    stuck: BTreeSet<Digest>,
    /// The key and time of the last scan that found nothing to re-encrypt.
    clean: Option<(u32, Instant)>,
}

/// Watches the keys until the node stops.
pub(crate) async fn run(edge: Edge, file: PathBuf) {
    let mut memory = WatcherState::default();
    let mut stopping = edge.parts().stopping.clone();
    loop {
        let pause = look(&edge, &file, &mut memory).await;
        if edge.keys().fault().is_some() {
            return;
        }
        let stopped = stopping.wait_for(|stop| *stop);
        // A dropped sender also means that the node has stopped.
        if tokio::time::timeout(pause, stopped).await.is_ok() {
            return;
        }
    }
}

async fn look(edge: &Edge, file: &Path, memory: &mut WatcherState) -> Duration {
    let main = edge.node().main();
    let state = main.state();
    if state.founding().is_none() {
        return LOOK_EVERY;
    }
    let needed = needed(&state);
    read_again(edge, file, &needed, memory).await;
    let keyring = edge.keyring();
    let cluster = edge.node().cluster();
    let used = keyring
        .check(cluster, &needed)
        .and_then(|()| follow(keyring, &state, edge.now(&state)));
    if let Err(fault) = used {
        tracing::error!(%fault, "the cluster uses a key that this node does not hold; copy the key file from another node and restart");
        edge.keys().set_fault(fault);
        return LOOK_EVERY;
    }
    if memory.left != needed && !needed.is_empty() {
        match leave(edge.node().data(), &needed) {
            Ok(()) => memory.left.clone_from(&needed),
            Err(error) => tracing::warn!(%error, "cannot write {KEY_PROOFS}; will try again"),
        }
    }
    let mut problem = memory.file.clone();
    for key in state.keys().filter(|key| key.stage == Stage::Announced) {
        match prove(edge, &main, key).await {
            Ok(None) => {}
            Ok(Some(other)) => problem = problem.or(Some(other)),
            Err(error) => {
                tracing::debug!(key = key.id, %error, "cannot prove that this node holds the key; will retry")
            }
        }
    }
    let sealed = match reseal(edge, &main, memory).await {
        Ok(sealed) => sealed,
        Err(error) => {
            tracing::debug!(%error, "re-encryption failed; will retry");
            0
        }
    };
    let stuck = memory.stuck.len();
    if stuck > 0 {
        let text =
            format!("{stuck} encrypted values cannot be decrypted with the key that they name");
        problem = problem.or(Some(text));
    }
    edge.keys().set_problem(problem);
    if sealed > 0 { PACE } else { LOOK_EVERY }
}

/// Reloads the key file if its content or the set of needed keys has changed.
async fn read_again(edge: &Edge, file: &Path, needed: &[Proof], memory: &mut WatcherState) {
    let path = file.to_owned();
    let read = tokio::task::spawn_blocking(move || InputFile::Keys.read_text(&path)).await;
    let text = match read.map_err(io::Error::other).and_then(|read| read) {
        Ok(text) => Zeroizing::new(text),
        Err(error) => {
            memory.read = None;
            memory.file = Some(format!("cannot read the key file: {error}"));
            return;
        }
    };
    let ids: Vec<u32> = needed.iter().map(|proof| proof.id).collect();
    let name = (Digest::of("key file", &[text.as_bytes()]), ids);
    if memory.read.as_ref() == Some(&name) {
        return;
    }
    let renewed = Keyring::parse(&text)
        .map_err(|wrong| wrong.to_string())
        .and_then(|found| {
            let (_, ids) = &name;
            let renewed = edge.keyring().renew(found, |id| ids.contains(&id));
            renewed.map_err(|wrong| wrong.to_string())
        });
    memory.file = renewed.err();
    memory.read = Some(name);
}

/// Submits this node's proof of an announced key, once. Returns a message if the key differs.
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
    let outcome = main.propose(proposal(edge, command)).await?;
    tracing::info!(
        key = key.id,
        accepted = matches!(outcome.result, Outcome::Done(_)),
        "submitted proof of holding a key"
    );
    Ok(None)
}

fn proposal(edge: &Edge, command: keys::Command) -> Proposal {
    Proposal {
        actor: Actor::Node(edge.node().id()),
        request: None,
        command: Command::Keys(command),
    }
}

/// On the leader, re-encrypts one batch of values. Returns the batch's size.
async fn reseal(edge: &Edge, main: &Line, memory: &mut WatcherState) -> Result<usize, line::Error> {
    let state = main.state();
    let used = state.key_in_use(Purpose::Seal);
    // The bootstrap key has no predecessor, so there is nothing to re-encrypt.
    let used = used.filter(|key| key.used_from > Some(UnixMs(0)));
    let Some(key) = used.map(|key| key.id).filter(|_| main.is_leader()) else {
        memory.clean = None;
        return Ok(0);
    };
    let searched = memory.clean.filter(|(by, _)| *by == key);
    if searched.is_some_and(|(_, at)| at.elapsed() < SEARCH_EVERY) {
        return Ok(0);
    }
    let (there, stuck) = (edge.clone(), memory.stuck.clone());
    let sealing = tokio::task::spawn_blocking(move || seal_anew(&there, &state, key, &stuck));
    let Ok((values, stuck)) = sealing.await else {
        return Ok(0);
    };
    for (place, digest) in stuck {
        tracing::error!(
            ?place,
            "cannot decrypt a stored value; it stays under its old key"
        );
        memory.stuck.insert(digest);
    }
    if values.is_empty() {
        memory.clean = Some((key, Instant::now()));
        return Ok(0);
    }
    memory.clean = None;
    let asked = values.len();
    let command = keys::Command::Reseal { key, values };
    let outcome = main.propose(proposal(edge, command)).await?;
    match outcome.result {
        Outcome::Done(Answer::Resealed { count }) => {
            tracing::info!(count, asked, key, "re-encrypted stored values");
            Ok(asked)
        }
        Outcome::Done(_) | Outcome::FailedAttempt(_) | Outcome::Rejected(_) => {
            tracing::info!(key, "re-encryption was rejected; will retry");
            Ok(0)
        }
    }
}

type Stuck = Vec<(Place, Digest)>;

fn seal_anew(
    edge: &Edge,
    state: &State,
    key: u32,
    stuck: &BTreeSet<Digest>,
) -> (Vec<Resealed>, Stuck) {
    let mut values = Vec::new();
    let mut more_stuck = Vec::new();
    for (place, sealed) in state.to_reseal(key) {
        let was = sealed.digest();
        if values.len() >= keys::RESEALED_MAX {
            break;
        }
        if stuck.contains(&was) {
            continue;
        }
        let associated = Associated::of(&place);
        match edge
            .keyring()
            .reencrypt(sealed, &associated, edge.entropy())
        {
            Ok(Some(sealed)) if sealed.key == key => values.push(Resealed { place, was, sealed }),
            // The active key changed meanwhile. The next poll uses the new one.
            Ok(Some(_) | None) => {}
            Err(_) => more_stuck.push((place, was)),
        }
    }
    (values, more_stuck)
}
