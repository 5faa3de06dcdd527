//! A structure-aware mutator for sequences of MessagePack values. Mutating values keeps most inputs
//! decodable, which mutating bytes rarely does.
#![allow(
    clippy::wildcard_enum_match_arm,
    reason = "values that hold no others are all alike here"
)]

use rmpv::Value;

use crate::FuzzRng;

/// The number of attempts to find a replacement value of the same type.
const ATTEMPTS: usize = 16;

/// Yields each value with its bytes, up to the first that cannot be decoded.
pub(crate) fn values(bytes: &[u8]) -> impl Iterator<Item = (&[u8], Value)> {
    let mut left = bytes;
    std::iter::from_fn(move || {
        let whole = left;
        let value = rmpv::decode::read_value(&mut left).ok()?;
        let length = whole.len() - left.len();
        Some((&whole[..length], value))
    })
}

/// Returns a mutated input, in which values are removed, duplicated, swapped or changed.
pub(crate) fn mutate(rng: &FuzzRng, bytes: &[u8]) -> Vec<u8> {
    let mut all: Vec<Value> = values(bytes).map(|(_, value)| value).collect();
    if all.is_empty() || rng.below(32) == 0 {
        return rng.mutate(bytes);
    }
    for _ in 0..=rng.below(3) {
        let (at, other) = (rng.below(all.len()), rng.below(all.len()));
        match rng.below(8) {
            0 if all.len() > 1 => drop(all.remove(at)),
            1 => all.insert(other, all[at].clone()),
            2 => all.swap(at, other),
            _ => change(rng, &mut all, at),
        }
    }
    let mut bytes = Vec::new();
    for value in &all {
        rmpv::encode::write_value(&mut bytes, value).unwrap();
    }
    bytes
}

/// Mutates a random value nested in `all[at]`.
fn change(rng: &FuzzRng, all: &mut [Value], at: usize) {
    let position = rng.below(count(&all[at]));
    let other = (rng.below(2) == 0).then(|| same_type_value(rng, all, at, position));
    let value = nth(&mut all[at], &mut { position }).unwrap();
    match other.flatten() {
        Some(other) => *value = other,
        None => mutate_value(rng, value),
    }
}

/// Picks a value of the same type from anywhere in the input.
fn same_type_value(rng: &FuzzRng, all: &mut [Value], at: usize, position: usize) -> Option<Value> {
    let kind = std::mem::discriminant(nth(&mut all[at], &mut { position })?);
    (0..ATTEMPTS).find_map(|_| {
        let from = rng.below(all.len());
        let position = rng.below(count(&all[from]));
        let found = nth(&mut all[from], &mut { position })?;
        (std::mem::discriminant(found) == kind).then(|| found.clone())
    })
}

/// Counts the value and all values nested in it.
fn count(value: &Value) -> usize {
    1 + match value {
        Value::Array(items) => items.iter().map(count).sum(),
        Value::Map(fields) => fields.iter().map(|(_, field)| count(field)).sum(),
        _ => 0,
    }
}

/// Returns the nested value at `position`, counted in pre-order.
fn nth<'a>(value: &'a mut Value, position: &mut usize) -> Option<&'a mut Value> {
    if *position == 0 {
        return Some(value);
    }
    *position -= 1;
    match value {
        Value::Array(items) => items.iter_mut().find_map(|item| nth(item, position)),
        Value::Map(fields) => fields
            .iter_mut()
            .find_map(|(_, field)| nth(field, position)),
        _ => None,
    }
}

fn mutate_value(rng: &FuzzRng, value: &mut Value) {
    match value {
        Value::Nil => *value = Value::from(rng.number()),
        Value::Boolean(flag) => *flag = !*flag,
        Value::Integer(number) => {
            let number = number.as_u64().unwrap_or_default();
            let most = i64::MAX.unsigned_abs();
            let near = [number.wrapping_add(1), number.wrapping_sub(1)];
            let far = [0, 1, most, most + 1, u64::MAX, rng.number()];
            *value = Value::from(*rng.choose(&[near.as_slice(), &far].concat()));
        }
        Value::String(text) => {
            let mutated = rng.mutate(text.as_bytes());
            *value = Value::from(String::from_utf8_lossy(&mutated).into_owned());
        }
        Value::Binary(bytes) => *bytes = rng.mutate(bytes),
        Value::Array(items) if !items.is_empty() => {
            let at = rng.below(items.len());
            if rng.below(2) == 0 {
                items.remove(at);
            } else {
                items.insert(at, items[at].clone());
            }
        }
        Value::Map(fields) if !fields.is_empty() => drop(fields.remove(rng.below(fields.len()))),
        _ => *value = Value::Nil,
    }
}
