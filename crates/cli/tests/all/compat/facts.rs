//! Reduces output to facts: one-line statements that a later build must still produce.

use std::collections::BTreeSet;
use std::process::Output;

use serde_json::Value;

use crate::portal::http::status_code;

pub(super) type Facts = BTreeSet<String>;

/// The JSON documents on a command's stdout; a watch prints several.
pub(super) fn documents(output: &Output) -> Vec<Value> {
    let stream = serde_json::Deserializer::from_slice(&output.stdout).into_iter();
    stream.map_while(Result::ok).collect()
}

/// Each key with its type, such as `.lines[].node number`, and the error reason if there is one.
pub(super) fn keys(output: &Output) -> Facts {
    let mut facts = Facts::new();
    for document in documents(output) {
        add_keys("", &document, &mut facts);
    }
    let stderr = String::from_utf8_lossy(&output.stderr);
    let reasons = stderr.lines().filter_map(|line| {
        let (_, reason) = line.strip_suffix(']')?.rsplit_once(" [")?;
        let is_reason = reason.chars().all(|c| c.is_ascii_uppercase() || c == '_');
        is_reason.then(|| format!("reason {reason}"))
    });
    facts.extend(reasons);
    facts
}

fn add_keys(path: &str, value: &Value, facts: &mut Facts) {
    let kind = match value {
        Value::Null => "null",
        Value::Bool(_) => "boolean",
        Value::Number(_) => "number",
        Value::String(_) => "string",
        Value::Array(items) => {
            for item in items {
                add_keys(&format!("{path}[]"), item, facts);
            }
            "array"
        }
        Value::Object(fields) => {
            for (key, field) in fields {
                add_keys(&format!("{path}.{key}"), field, facts);
            }
            "object"
        }
    };
    if !path.is_empty() {
        facts.insert(format!("{path} {kind}"));
    }
}

/// Each value, such as `.entries = 131`. Strings with spaces are text for people and may change.
pub(super) fn values(output: &Output) -> Facts {
    let mut facts = Facts::new();
    for document in documents(output) {
        add_values("", &document, &mut facts);
    }
    facts
}

fn add_values(path: &str, value: &Value, facts: &mut Facts) {
    match value {
        Value::Array(items) => {
            for (index, item) in items.iter().enumerate() {
                add_values(&format!("{path}[{index}]"), item, facts);
            }
        }
        Value::Object(fields) => {
            for (key, field) in fields {
                add_values(&format!("{path}.{key}"), field, facts);
            }
        }
        Value::Null => {}
        Value::String(text) if text.contains(' ') => {}
        Value::Bool(_) | Value::Number(_) | Value::String(_) => {
            facts.insert(format!("{path} = {value}"));
        }
    }
}

/// Each metric family with its type, and each sample name with its label names.
pub(super) fn metrics(page: &str) -> Facts {
    let mut facts = Facts::new();
    for line in page.lines() {
        if let Some(family) = line.strip_prefix("# TYPE ") {
            facts.insert(format!("family {family}"));
        } else if line.starts_with("tidemark_") {
            let (name, rest) = line.split_once(['{', ' ']).unwrap();
            facts.insert(format!("sample {name}"));
            let labels = rest.split("\",").filter_map(|pair| pair.split_once("=\""));
            facts.extend(labels.map(|(label, _)| format!("sample {name} label {label}")));
        }
    }
    facts
}

/// An HTTP response's status code, redirect target, media type, `X-Tidemark-*` headers and JSON keys.
pub(super) fn http(response: &str) -> Facts {
    let mut facts = Facts::from([format!("status {}", status_code(response))]);
    let head = response.lines().take_while(|line| !line.is_empty());
    for (name, value) in head.filter_map(|line| line.split_once(": ")) {
        if name == "content-type" {
            facts.insert(format!("{name}: {}", value.split(';').next().unwrap()));
        } else if name == "location" || name.starts_with("x-tidemark-") {
            facts.insert(format!("{name}: {value}"));
        }
    }
    let (_, body) = response.split_once("\r\n\r\n").unwrap_or_default();
    if let Ok(document) = serde_json::from_str::<Value>(body) {
        add_keys("", &document, &mut facts);
    }
    facts
}

/// The recorded facts that `found` lacks. A key that was recorded as null may have any type.
pub(super) fn missing<'a>(recorded: &'a Facts, found: &Facts) -> Vec<&'a str> {
    let holds = |fact: &str| match fact.strip_suffix(" null") {
        Some(key) => found
            .iter()
            .any(|one| one.rsplit_once(' ').is_some_and(|(path, _)| path == key)),
        None => found.contains(fact),
    };
    let recorded = recorded.iter().map(String::as_str);
    recorded.filter(|fact| !holds(fact)).collect()
}

#[test]
fn added_keys_pass_and_removed_or_retyped_keys_fail() {
    let facts = |text: &str| {
        let mut facts = Facts::new();
        add_keys("", &serde_json::from_str(text).unwrap(), &mut facts);
        facts
    };
    let recorded = facts(r#"{"a": [{"b": 1}], "c": null}"#);
    let check = |text| missing(&recorded, &facts(text));
    assert!(check(r#"{"a": [{"b": 2, "new": 1}], "c": "set"}"#).is_empty());
    assert_eq!(check(r#"{"a": [{"b": "1"}], "c": 1}"#), [".a[].b number"]);
    assert_eq!(check(r#"{"a": [{"b": 1}]}"#), [".c null"]);
}
