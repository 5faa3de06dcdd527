//! `key`: lists, rotates and wraps the cluster's keys.

use std::time::Duration;

use proto::operator::v1::{
    AnnounceKeyRequest, Key as KeyInfo, KeyPurpose, KeyStage, ListKeysRequest, ListKeysResponse,
    NodeKey, RetireKeyRequest, UseKeyRequest,
};

use self::args::{Key, KeyChange, List, Reseal, Retire};
use super::format::listed;
use crate::args::Connection;
use crate::commands::{already, confirmed};
use crate::exit::Failure;
use crate::operator::{Operator, read_response};
use crate::poll::Poller;
use crate::render::{Output, Table, or_dash, wire};

pub mod args;
pub(crate) mod file;
pub(crate) mod wrap;

/// How often `key reseal` polls the progress.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Runs a key command.
///
/// # Errors
/// The failure, with its exit code.
pub async fn run(flags: &Key, output: Output) -> Result<(), Failure> {
    match flags {
        Key::List(flags) => list(flags, output).await,
        Key::Add(flags) => file::add(flags, output),
        Key::Announce(flags) => already(&flags.change, announce(flags, output).await, output),
        Key::Use(flags) => already(&flags.change, use_key(flags, output).await, output),
        Key::Reseal(flags) => reseal(flags, output).await,
        Key::Retire(flags) => already(&flags.change, retire(flags, output).await, output),
        Key::Wrap(flags) => wrap::run(flags, output),
    }
}

fn purpose(key: &KeyInfo) -> &'static str {
    match key.purpose() {
        KeyPurpose::Seal => "seal",
        KeyPurpose::Digest => "digest",
        KeyPurpose::Unspecified => "-",
    }
}

fn stage(key: &KeyInfo) -> &'static str {
    match key.stage() {
        KeyStage::Announced => "announced",
        KeyStage::InUse => "in use",
        KeyStage::Old => "old",
        KeyStage::Retired => "retired",
        KeyStage::Unspecified => "-",
    }
}

/// Which nodes have proved the key: `4 of 6, missing on 5, 6`.
fn proved(key: &KeyInfo) -> String {
    let (have, lack) = (key.proved_node_ids.len(), key.missing_node_ids.len());
    if key.stage() == KeyStage::Retired {
        return "-".to_owned();
    }
    if lack == 0 {
        return format!("{have} of {have}");
    }
    let mut text = format!(
        "{have} of {}, missing on {}",
        have.saturating_add(lack),
        listed(&key.missing_node_ids)
    );
    if !key.refuted_node_ids.is_empty() {
        text.push_str(&format!(
            " (a different key on {})",
            listed(&key.refuted_node_ids)
        ));
    }
    text
}

fn document(key: &KeyInfo) -> serde_json::Value {
    serde_json::json!({
        "id": key.key_id,
        "purpose": purpose(key),
        "stage": stage(key),
        "announced": wire::local(key.announce_time.as_ref()),
        "used_from": key.use_time.as_ref().map(|at| wire::local(Some(at))),
        "used_until": key.end_time.as_ref().map(|at| wire::local(Some(at))),
        "proved_by": key.proved_node_ids,
        "not_proved_by": key.missing_node_ids,
        "another_key_at": key.refuted_node_ids,
        "sealed_values": key.sealed_count,
        "checkpoint_key": (!key.checkpoint_key.is_empty()).then_some(&key.checkpoint_key),
        "held_here": key.held,
    })
}

fn node_key_document(key: &NodeKey) -> serde_json::Value {
    serde_json::json!({
        "node": key.node_id,
        "public_key": (!key.public_key.is_empty()).then_some(&key.public_key),
        "registered": key.register_time.as_ref().map(|at| wire::local(Some(at))),
        "endorsed": key.endorsed,
    })
}

fn node_key_table(keys: &[NodeKey]) -> Table {
    let mut table = Table::new(&["NODE", "REGISTERED", "ENDORSED", "NODE'S OWN SIGNING KEY"]);
    for key in keys {
        table.row([
            key.node_id.to_string(),
            wire::local(key.register_time.as_ref()),
            if key.endorsed { "yes" } else { "no" }.to_owned(),
            or_dash(&key.public_key).to_owned(),
        ]);
    }
    table
}

fn table(keys: &[KeyInfo]) -> Table {
    let mut table = Table::new(&[
        "KEY",
        "PURPOSE",
        "STATE",
        "PROVED",
        "VALUES",
        "CHECKPOINT PUBLIC KEY",
    ]);
    for key in keys {
        table.row([
            key.key_id.to_string(),
            purpose(key).to_owned(),
            stage(key).to_owned(),
            proved(key),
            key.sealed_count.to_string(),
            or_dash(&key.checkpoint_key).to_owned(),
        ]);
    }
    table
}

async fn fetch_keys(connection: &Connection) -> Result<ListKeysResponse, Failure> {
    let node = Operator::connect(connection).await?;
    let request = node.request(ListKeysRequest {}, None);
    read_response(node.keys().list_keys(request).await)
}

async fn list(flags: &List, output: Output) -> Result<(), Failure> {
    if let Some(path) = &flags.file {
        return file::list(path, &flags.source, output);
    }
    let connection = flags.connection.get("a key file with --file FILE")?;
    let answer = fetch_keys(&connection).await?;
    if !answer.file_problem.is_empty() {
        output.note(&format!("node {}: {}", answer.node_id, answer.file_problem));
    }
    let keys: Vec<_> = answer.keys.iter().map(document).collect();
    let document = serde_json::json!({
        "keys": keys,
        "node": answer.node_id,
        "file_problem": (!answer.file_problem.is_empty()).then_some(&answer.file_problem),
        "waiting_values": answer.waiting_count,
        "node_keys": answer.node_keys.iter().map(node_key_document).collect::<Vec<_>>(),
    });
    output.list(&document, || table(&answer.keys))?;
    // Scripts may parse stdout as one table, so the second one goes to stderr.
    if !output.json() && !output.csv() && !answer.node_keys.is_empty() {
        output.note(&format!("\n{}", node_key_table(&answer.node_keys).text()));
    }
    Ok(())
}

fn print_key(output: Output, dry_run: bool, id: u32, key: Option<&KeyInfo>) -> Result<(), Failure> {
    if dry_run {
        output.note("dry run: nothing was changed");
    }
    let document = serde_json::json!({ "dry_run": dry_run, "key": key.map(document) });
    output.data(&document, || match key {
        Some(key) => table(std::slice::from_ref(key)).text(),
        None => format!("key {id} can be announced"),
    })
}

async fn announce(flags: &KeyChange, output: Output) -> Result<(), Failure> {
    let node = Operator::connect(&flags.connection).await?;
    let message = AnnounceKeyRequest {
        key_id: flags.key,
        ..Default::default()
    };
    let answer = node.submit(message, &flags.change).await?;
    if !flags.change.dry_run {
        output.note(&format!(
"next: when tidemark key list shows that every node has the key, run tidemark key use {}",
flags.key
));
    }
    print_key(output, flags.change.dry_run, flags.key, answer.key.as_ref())
}

async fn use_key(flags: &KeyChange, output: Output) -> Result<(), Failure> {
    let node = Operator::connect(&flags.connection).await?;
    let message = UseKeyRequest {
        key_id: flags.key,
        ..Default::default()
    };
    let answer = node.submit(message, &flags.change).await?;
    print_key(output, flags.change.dry_run, flags.key, answer.key.as_ref())
}

async fn retire(flags: &Retire, output: Output) -> Result<(), Failure> {
    if !flags.change.dry_run {
        let question = format!(
            "Key {} will be retired permanently. Keep a copy: older backups still need it.",
            flags.key
        );
        confirmed(&flags.confirm, &flags.key.to_string(), &question, output)?;
    }
    let node = Operator::connect(&flags.connection).await?;
    let message = RetireKeyRequest {
        key_id: flags.key,
        ..Default::default()
    };
    let answer = node.submit(message, &flags.change).await?;
    print_key(output, flags.change.dry_run, flags.key, answer.key.as_ref())
}

async fn reseal(flags: &Reseal, output: Output) -> Result<(), Failure> {
    let (mut waiting, mut total) = (0, 0);
    let mut poller = Poller::new(flags.within, POLL_INTERVAL);
    while poller.tick().await {
        let answer = fetch_keys(&flags.connection).await?;
        waiting = answer.waiting_count;
        total = answer.keys.iter().map(|key| key.sealed_count).sum::<u64>();
        let done = total.saturating_sub(waiting);
        if waiting == 0 || flags.no_wait {
            let document = serde_json::json!({ "sealed_anew": done, "waiting": waiting });
            return output.data(&document, || {
                format!("{done} of {total} values are encrypted with the active key")
            });
        }
        output.progress(&format!("{done} of {total} values"));
    }
    let what = format!("timed out: {waiting} of {total} values still need re-encryption");
    Err(Failure::pre_check(what).next("check that the main line has a leader: tidemark status"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nodes_that_lack_a_key_are_named() {
        let key = KeyInfo {
            stage: KeyStage::Announced.into(),
            proved_node_ids: vec![1, 2],
            missing_node_ids: vec![3, 4],
            refuted_node_ids: vec![4],
            ..KeyInfo::default()
        };
        assert_eq!(
            proved(&key),
            "2 of 4, missing on 3, 4 (a different key on 4)"
        );
        let all = KeyInfo {
            missing_node_ids: Vec::new(),
            refuted_node_ids: Vec::new(),
            ..key
        };
        assert_eq!(proved(&all), "2 of 2");
    }
}
