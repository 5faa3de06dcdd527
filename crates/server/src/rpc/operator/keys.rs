//! `KeyService`: announces, activates and retires keys.
//!
//! Before a key is activated, each node stores a code that proves that it holds the key. The
//! handler verifies those codes. The state machine only checks that they have not changed in the
//! meantime.

use std::collections::BTreeMap;

use credential::keys::checkpoint::PublicKey;
use domain::access::keys::{Command, Key, Purpose, Stage};
use domain::{Digest, NodeId, Rejection, State, UnixMs};
use proto::operator::v1 as operator;

use crate::convert;
use crate::convert::status::Refusal;
use crate::edge::Edge;
use crate::edge::request::RpcCall;
use crate::rpc::service;

service! {
    unary: [list, announce, use_key, retire],
}

/// The registered nodes, grouped by whether they have proved that they hold a key.
struct KeyHolders {
    proved: Vec<NodeId>,
    missing: Vec<NodeId>,
    refuted: Vec<NodeId>,
}

impl KeyHolders {
    fn collect(edge: &Edge, state: &State, key: &Key) -> Self {
        let (mut proved, mut missing, mut refuted) = (Vec::new(), Vec::new(), Vec::new());
        for node in state.key_holders() {
            let code = key.proofs.get(&node);
            let proof_matches = code.and_then(|code| proof_matches(edge, key, node, code));
            match (key.stage, code, proof_matches) {
                // A node cannot start without every current and former key, so it must hold this
                // one.
                (Stage::InUse | Stage::Old, _, _) => proved.push(node),
                (_, Some(_), Some(false)) => {
                    refuted.push(node);
                    missing.push(node);
                }
                (_, Some(_), Some(true) | None) => proved.push(node),
                (_, None, _) => missing.push(node),
            }
        }
        Self {
            proved,
            missing,
            refuted,
        }
    }
}

/// The nodes that have not proved that they hold the key.
pub(super) fn missing_holders(edge: &Edge, state: &State, key: &Key) -> Vec<NodeId> {
    KeyHolders::collect(edge, state, key).missing
}

/// Verifies the `code` with which a node proves that it holds `key`. Returns `None` if this node
/// lacks the key, and so cannot check.
fn proof_matches(edge: &Edge, key: &Key, node: NodeId, code: &Digest) -> Option<bool> {
    let cluster = edge.node().cluster();
    let keyring = edge.keyring();
    let held = keyring.proof(cluster, key.id)?;
    if held != key.reference() {
        return None;
    }
    keyring.verify_node_proof(cluster, key.id, node, code)
}

fn to_message(edge: &Edge, state: &State, key: &Key) -> operator::Key {
    let holders = KeyHolders::collect(edge, state, key);
    let ids = |nodes: Vec<NodeId>| nodes.into_iter().map(|node| node.0).collect();
    let cluster = edge.node().cluster();
    let purpose = match key.purpose {
        Purpose::Seal => operator::KeyPurpose::Seal,
        Purpose::Digest => operator::KeyPurpose::Digest,
    };
    let stage = match key.stage {
        Stage::Announced => operator::KeyStage::Announced,
        Stage::InUse => operator::KeyStage::InUse,
        Stage::Old => operator::KeyStage::Old,
        Stage::Retired => operator::KeyStage::Retired,
    };
    let is_after_bootstrap = |at: &UnixMs| *at != UnixMs(0);
    operator::Key {
        key_id: key.id,
        purpose: purpose.into(),
        stage: stage.into(),
        announce_time: Some(convert::time(key.announced_at)),
        use_time: key.used_from.map(|from| {
            let since = Some(from).filter(is_after_bootstrap);
            convert::time(since.unwrap_or(key.announced_at))
        }),
        end_time: key.used_until.map(convert::time),
        proved_node_ids: ids(holders.proved),
        missing_node_ids: ids(holders.missing),
        refuted_node_ids: ids(holders.refuted),
        sealed_count: state.values_encrypted_by(key.id),
        checkpoint_key: key
            .public
            .map(|public| PublicKey(public.0).to_string())
            .unwrap_or_default(),
        held: edge.keyring().proof(cluster, key.id) == Some(key.reference()),
    }
}

fn node_key_message(state: &State, node: NodeId) -> operator::NodeKey {
    let key = state.node_key(node);
    operator::NodeKey {
        node_id: node.0,
        public_key: key.map_or_else(String::new, |key| PublicKey(key.public.0).to_string()),
        register_time: key.map(|key| convert::time(key.registered_at)),
        endorsed: key.is_some_and(|key| key.endorsement.is_some()),
    }
}

async fn list(
    edge: &Edge,
    call: RpcCall<operator::ListKeysRequest>,
) -> Result<operator::ListKeysResponse, Refusal> {
    let (_, state) = edge.router().read_latest(&call).await?;
    let edge = edge.clone();
    // This scans every encrypted value, so it must not run on the async runtime.
    let counted = tokio::task::spawn_blocking(move || {
        let waiting = state
            .key_in_use(Purpose::Seal)
            .map_or(0, |key| state.to_reencrypt(key.id).count());
        let nodes = state.key_holders().into_iter();
        operator::ListKeysResponse {
            node_keys: nodes.map(|node| node_key_message(&state, node)).collect(),
            keys: state
                .keys()
                .map(|key| to_message(&edge, &state, key))
                .collect(),
            node_id: edge.node().id().0,
            file_problem: edge.keys().problem().unwrap_or_default(),
            waiting_count: waiting.try_into().unwrap_or(u64::MAX),
        }
    });
    counted.await.map_err(Refusal::internal)
}

/// Returns the key from the latest local state, as a message.
fn current_key_message(edge: &Edge, key: u32) -> Option<operator::Key> {
    let state = edge.node().main().state();
    state.key(key).map(|key| to_message(edge, &state, key))
}

fn rejected(edge: &Edge, state: &State, rejection: Rejection) -> Refusal {
    Refusal::rejected(rejection, edge.now(state))
}

async fn announce(
    edge: &Edge,
    call: RpcCall<operator::AnnounceKeyRequest>,
) -> Result<operator::AnnounceKeyResponse, Refusal> {
    let id = call.body.key_id;
    let key = call.key(&call.body.request_id, edge.keyring())?;
    let (line, state) = edge.router().read_latest(&call).await?;
    let held = edge.keyring().proof(edge.node().cluster(), id);
    let held = held.ok_or_else(|| Refusal::NotFound {
        what: format!(
            "key {id} in the key file of node {}: add it with tidemark key add, and copy the \
             file to that node",
            edge.node().id()
        ),
    })?;
    if call.body.dry_run {
        return match state.key(id) {
            None if domain::removal::key::retired(&state).contains(&id) => {
                Err(rejected(edge, &state, Rejection::KeyRetired { key: id }))
            }
            None => Ok(operator::AnnounceKeyResponse { key: None }),
            Some(_) => Err(rejected(edge, &state, Rejection::KeyIdUsed { key: id })),
        };
    }
    let command = domain::Command::Keys(Command::Announce { key: held });
    edge.propose(&call, &line, Some(key), command).await?;
    Ok(operator::AnnounceKeyResponse {
        key: current_key_message(edge, id),
    })
}

async fn use_key(
    edge: &Edge,
    call: RpcCall<operator::UseKeyRequest>,
) -> Result<operator::UseKeyResponse, Refusal> {
    let id = call.body.key_id;
    let request = call.key(&call.body.request_id, edge.keyring())?;
    let (line, state) = edge.router().read_latest(&call).await?;
    let verified_proofs = match state.key(id) {
        Some(key) if key.stage == Stage::Announced => verified_proofs(edge, &state, key)?,
        // The state machine reports any other error, and recognises a retry.
        Some(_) | None => BTreeMap::new(),
    };
    if call.body.dry_run {
        return match state.key(id) {
            Some(_) if domain::removal::key::is_withdrawn(&state, id) => {
                Err(rejected(edge, &state, Rejection::KeyRetired { key: id }))
            }
            Some(key) => Ok(operator::UseKeyResponse {
                key: Some(to_message(edge, &state, key)),
            }),
            None => Err(rejected(edge, &state, Rejection::NoSuchKey { key: id })),
        };
    }
    let command = domain::Command::Keys(Command::Use {
        key: id,
        checked: verified_proofs,
    });
    edge.propose(&call, &line, Some(request), command).await?;
    Ok(operator::UseKeyResponse {
        key: current_key_message(edge, id),
    })
}

/// Returns the code with which each node proves that it holds `key`. Fails with `KEY_NOT_PROVED`
/// unless every node has a valid one.
fn verified_proofs(
    edge: &Edge,
    state: &State,
    key: &Key,
) -> Result<BTreeMap<NodeId, Digest>, Refusal> {
    let here = edge.node().id();
    let holders = KeyHolders::collect(edge, state, key);
    let held = edge.keyring().proof(edge.node().cluster(), key.id) == Some(key.reference());
    let mut nodes = holders.missing;
    // If this node lacks the key, it cannot verify that the others hold it, so report it as
    // missing.
    if !held && !nodes.contains(&here) {
        nodes.push(here);
    }
    if !nodes.is_empty() {
        let rejection = Rejection::KeyNotProved { key: key.id, nodes };
        return Err(rejected(edge, state, rejection));
    }
    Ok(key.proofs.clone())
}

async fn retire(
    edge: &Edge,
    call: RpcCall<operator::RetireKeyRequest>,
) -> Result<operator::RetireKeyResponse, Refusal> {
    let id = call.body.key_id;
    let request = call.key(&call.body.request_id, edge.keyring())?;
    let (line, state) = edge.router().read_latest(&call).await?;
    if call.body.dry_run {
        let may = domain::access::keys::may_retire_key(&state, id, edge.now(&state));
        may.map_err(|rejection| rejected(edge, &state, rejection))?;
        return Ok(operator::RetireKeyResponse {
            key: current_key_message(edge, id),
        });
    }
    let command = domain::Command::Keys(Command::Retire { key: id });
    edge.propose(&call, &line, Some(request), command).await?;
    Ok(operator::RetireKeyResponse {
        key: current_key_message(edge, id),
    })
}
