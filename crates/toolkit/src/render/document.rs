//! Makes a command with `--output json` print exactly one document, whatever its result.
//!
//! A command may produce its data and fail afterwards, as `status` does. So the document is held
//! until the command ends, and then gains the key `error`.

use std::sync::{Mutex, MutexGuard, PoisonError};

use serde_json::Value;

use super::{local_time, stdout, terminated};
use crate::exit::Failure;

/// The text that is held back, which is empty until the command has a document. `None` unless
/// [`hold`] was called.
static HELD: Mutex<Option<String>> = Mutex::new(None);

fn held() -> MutexGuard<'static, Option<String>> {
    HELD.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Holds this process's document back until [`finish`].
pub fn hold() {
    *held() = Some(String::new());
}

/// Prints or holds a document, or the last part of one whose start is already printed.
pub(super) fn write(text: String) {
    let due = match held().as_mut() {
        Some(earlier) => std::mem::replace(earlier, text),
        None => text,
    };
    if !due.is_empty() {
        stdout::write(&due);
    }
}

/// Provides the document of a command that `--ok-if-done` ended before it had one.
pub(crate) fn already_done() {
    if let Some(text) = held().as_mut().filter(|text| text.is_empty()) {
        text.push_str("{\n  \"already_done\": true\n}\n");
    }
}

/// Prints the held document, with the failure if there is one. Does nothing without [`hold`].
pub fn finish(failure: Option<&Failure>) {
    let Some(text) = held().take() else {
        return;
    };
    stdout::write(&terminated(&completed(&text, failure)));
}

/// Adds `error` as the last key. It edits the text, because that may be only the end of a long
/// list, and because parsing it would reorder the keys.
fn completed(text: &str, failure: Option<&Failure>) -> String {
    let text = match text.trim_end() {
        "" | "null" => "{}",
        text => text,
    };
    // An array cannot gain a key. The failure is on stderr in any case.
    let (Some(failure), Some(fields)) = (failure, text.strip_suffix('}')) else {
        return text.to_owned();
    };
    let Ok(error) = super::json(serde_json::to_string_pretty(&error_object(failure))) else {
        return text.to_owned();
    };
    let fields = fields.trim_end();
    let comma = if fields.ends_with('{') { "" } else { "," };
    let error = error.replace('\n', "\n  ");
    format!("{fields}{comma}\n  \"error\": {error}\n}}")
}

fn error_object(failure: &Failure) -> Value {
    serde_json::json!({
        "reason": failure.reason.as_deref().unwrap_or(failure.exit.reason()),
        "message": local_time::localise(&failure.what),
        "next": failure.next.as_deref().map(local_time::localise),
        "exit_code": failure.exit.code(),
        "details": failure.details.clone().unwrap_or_default(),
    })
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a test may fail loudly")]
mod tests {
    use serde_json::json;

    use super::*;

    fn parsed(text: &str, failure: Option<&Failure>) -> Value {
        serde_json::from_str(&completed(text, failure)).unwrap()
    }

    #[test]
    fn a_failure_adds_one_key_to_the_document() {
        let failure = Failure::pre_check("one\n\"two\" }").with_detail("items", json!(["7"]));
        let error = json!({
            "reason": "PRECONDITION_FAILED", "message": "one\n\"two\" }", "next": null,
            "exit_code": 3, "details": { "items": ["7"] },
        });
        for nothing in ["", "{}\n", "null\n"] {
            assert_eq!(parsed(nothing, Some(&failure)), json!({ "error": error }));
        }
        let text = "{\n  \"a\": \"{\",\n  \"b\": {}\n}\n";
        let expected = json!({ "a": "{", "b": {}, "error": error });
        assert_eq!(parsed(text, Some(&failure)), expected);
        assert_eq!(parsed("[{}]\n", Some(&failure)), json!([{}]));
    }

    #[test]
    fn a_success_leaves_the_document_unchanged() {
        let text = "{\n  \"b\": 1,\n  \"a\": 2\n}";
        assert_eq!(completed(text, None), text);
        assert_eq!(parsed("", None), json!({}));
    }
}
