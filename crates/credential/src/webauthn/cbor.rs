//! Reads CBOR maps within limits, and writes them. Callers limit the size of the input.

use ciborium::Value;

const DEPTH_MAX: usize = 8;
const ENTRIES_MAX: usize = 32;

/// A CBOR map without duplicate keys.
pub(super) struct CborMap(Vec<(Value, Value)>);

impl CborMap {
    /// Takes the next item off `input`. It must be a map.
    pub(super) fn take(input: &mut &[u8]) -> Option<Self> {
        let value: Value = ciborium::de::from_reader_with_recursion_limit(input, DEPTH_MAX).ok()?;
        Self::from_value(value)
    }

    /// Parses input that is exactly one map.
    pub(super) fn parse(mut input: &[u8]) -> Option<Self> {
        Self::take(&mut input).filter(|_| input.is_empty())
    }

    pub(super) fn from_value(value: Value) -> Option<Self> {
        let entries = value.into_map().ok()?;
        let is_unique = |key: &Value| entries.iter().filter(|entry| entry.0 == *key).count() == 1;
        let is_valid = entries.len() <= ENTRIES_MAX && entries.iter().all(|one| is_unique(&one.0));
        is_valid.then_some(Self(entries))
    }

    pub(super) fn get(&self, key: impl Into<Value>) -> Option<&Value> {
        let key: Value = key.into();
        let entry = self.0.iter().find(|entry| entry.0 == key)?;
        Some(&entry.1)
    }

    pub(super) fn bytes(&self, key: impl Into<Value>) -> Option<&[u8]> {
        self.get(key)?.as_bytes().map(Vec::as_slice)
    }

    pub(super) fn integer(&self, key: impl Into<Value>) -> Option<i32> {
        i32::try_from(self.get(key)?.as_integer()?).ok()
    }
}

/// Builds a map with the entries in this order.
pub(super) fn map<K: Into<Value>>(entries: impl IntoIterator<Item = (K, Value)>) -> Value {
    let entries = entries.into_iter().map(|(key, value)| (key.into(), value));
    Value::Map(entries.collect())
}

pub(super) fn encode(value: &Value) -> Vec<u8> {
    let mut bytes = Vec::new();
    // Writing to a vector cannot fail.
    let _ = ciborium::into_writer(value, &mut bytes);
    bytes
}
