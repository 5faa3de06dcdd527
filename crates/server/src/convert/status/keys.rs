//! Builds the gRPC errors that concern the rotation of the cluster's keys.

use domain::{NodeId, UnixMs};
use proto::ErrorReason;

use super::spec::ErrorSpec;

pub(super) fn absent(key: u32) -> ErrorSpec {
    let text = format!("key {key} has not been announced; run `tidemark key announce` first");
    ErrorSpec::new(ErrorReason::NoSuchKey, text).with("key", key)
}

pub(super) fn id_used(key: u32) -> ErrorSpec {
    let text = format!(
        "the cluster already has a different key {key}; create one with a new id with `tidemark \
         key add`"
    );
    ErrorSpec::precondition(ErrorReason::KeyIdUsed, text).with("key", key)
}

pub(super) fn retired(key: u32) -> ErrorSpec {
    let text = format!(
        "key {key} is retired and cannot be used again; create a new one with `tidemark key add`"
    );
    ErrorSpec::precondition(ErrorReason::KeyRetired, text).with("key", key)
}

pub(super) fn not_proved(key: u32, nodes: &[NodeId]) -> ErrorSpec {
    let names: Vec<String> = nodes.iter().map(ToString::to_string).collect();
    let names = names.join(", ");
    ErrorSpec::precondition(
        ErrorReason::KeyNotProved,
        format!("key {key} cannot be used yet: no proof of holding it from node {names}"),
    )
    .about("key")
    .with("key", key)
    .with("nodes", names)
    .with(
        "next",
        "copy the key file to those nodes, check with tidemark status that they run and can open \
         it, then run tidemark key list",
    )
}

pub(super) fn in_use(key: u32, values: u64, until: Option<UnixMs>) -> ErrorSpec {
    let why = match (values, until) {
        (0, None) => {
            "it is the active key; activate a newer one with `tidemark key use`".to_owned()
        }
        (0, Some(until)) => {
            format!("digests made with it stay valid until {until}; try again after that")
        }
        (values, _) => format!(
            "{values} values are still encrypted with it; follow their re-encryption with \
             `tidemark key list`"
        ),
    };
    let spec = ErrorSpec::precondition(
        ErrorReason::KeyInUse,
        format!("key {key} cannot be retired: {why}"),
    )
    .about("key")
    .with("key", key)
    .with("values", values);
    match until {
        Some(until) => spec.with("until", until),
        None => spec,
    }
}
