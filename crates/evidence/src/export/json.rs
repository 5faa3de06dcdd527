//! Decodes JSON for verifiers, which must not pass what they have skipped.

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

/// Returns `None` if the document is not a `T`, or has a key that this version does not know.
pub(crate) fn decode_all_keys<T: Serialize + DeserializeOwned>(document: &Value) -> Option<T> {
    let decoded = T::deserialize(document).ok()?;
    has_keys_of(&serde_json::to_value(&decoded).ok()?, document).then_some(decoded)
}

fn has_keys_of(known: &Value, document: &Value) -> bool {
    match (known, document) {
        (Value::Object(known), Value::Object(fields)) => fields.iter().all(|(key, field)| {
            field.is_null() || known.get(key).is_some_and(|own| has_keys_of(own, field))
        }),
        (Value::Array(known), Value::Array(items)) => known
            .iter()
            .zip(items)
            .all(|(own, item)| has_keys_of(own, item)),
        _ => true,
    }
}
