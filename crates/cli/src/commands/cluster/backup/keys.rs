//! Prepares a restored cluster's key file. Keys that were retired after the backup are replaced.

use std::path::Path;

use credential::SystemEntropy;
use credential::keys::key_file::{self, Purpose};
use credential::keys::keyring::Keyring;
use domain::access::keys::Stage;
use domain::removal::key;
use domain::{ClusterId, State, UnixMs};
use zeroize::Zeroizing;

use crate::commands::cluster::key::file::{KeyFile, failure};
use crate::exit::Failure;

/// The key file of a restored cluster.
pub(super) struct RestoredKeys {
    /// The file's text. It is wrapped if the old file is.
    pub(super) text: Zeroizing<String>,
    pub(super) keyring: Keyring,
    pub(super) warnings: Vec<String>,
}

impl RestoredKeys {
    /// Generates a key for each retired one that `state` uses, and moves `state` to it. The file at
    /// `path` is not changed.
    ///
    /// The old cluster's own successor is not taken: it may have been retired after the trail ends.
    pub(super) fn prepare(
        path: &Path,
        file: &KeyFile,
        cluster: ClusterId,
        state: &mut State,
        now: UnixMs,
    ) -> Result<Self, Failure> {
        let old = &file.opened.keyring;
        let mut keys = Self {
            text: file.text.clone(),
            keyring: old.clone(),
            warnings: dropped_rotations(old, state),
        };
        let (mut added, mut ids) = (Vec::new(), free_ids(old, state));
        for retired in key::to_replace(state) {
            let id = ids.next().ok_or_else(|| {
                Failure::pre_check("the key file already uses the highest possible id")
            })?;
            added.push((id, retired.purpose));
            keys.warnings.push(format!(
                "key {} was retired after the backup, so the new key {id} replaces it; store a copy \
                 of the new cluster's keys.toml, because its backups need that key",
                retired.id
            ));
        }
        if !added.is_empty() {
            let (mut parsed, entropy) = (None, SystemEntropy::new());
            let text = file.opened.edited(|plain| {
                for (id, purpose) in &added {
                    key_file::add(plain, *id, now, *purpose, &entropy);
                }
                parsed = Keyring::parse(plain.as_str()).ok();
            });
            keys.text = text.map_err(|error| {
                failure(path, &error)
                    .next("remove the keys that the backup does not need from a copy of the file")
            })?;
            keys.keyring = parsed.ok_or_else(|| Failure::internal("cannot load the new keys"))?;
        }
        let mut new = keys.keyring.proofs(cluster);
        new.retain(|proof| added.contains(&(proof.id, proof.purpose)));
        key::preload(state, &old.proofs(cluster), &new);
        Ok(keys)
    }
}

/// Iterates over the ids above those of the file and the backup, except retired ones.
fn free_ids(file: &Keyring, state: &State) -> impl Iterator<Item = u32> + use<> {
    let known = file.keys().map(|(id, _, _)| id);
    let greatest = known.chain(state.keys().map(|key| key.id)).max();
    let retired = key::retired(state);
    let above = (greatest.unwrap_or(0)..=u32::MAX).skip(1);
    above.filter(move |id| !retired.contains(id))
}

/// Warns of each key in use that has a successor in the file, but no known retirement. A leaked
/// digest key is in that stage for a day, and without `--audit` any key may be.
fn dropped_rotations(file: &Keyring, state: &State) -> Vec<String> {
    let retired = key::retired(state);
    let warning = |purpose: Purpose| {
        let used = state.key_in_use(purpose)?.id;
        let (newer, _, _) = file.keys().find(|(id, own, _)| {
            let is_unused =
                *id > used && (state.key(*id)).is_none_or(|key| key.stage == Stage::Announced);
            *own == purpose && is_unused && !retired.contains(id) && !retired.contains(&used)
        })?;
        Some(format!(
            "the new cluster uses key {used}, although the key file also has key {newer}; if key \
             {used} was replaced because it leaked, rotate it before the first login"
        ))
    };
    [Purpose::Seal, Purpose::Digest]
        .into_iter()
        .filter_map(warning)
        .collect()
}
