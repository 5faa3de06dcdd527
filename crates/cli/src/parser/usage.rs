//! Reports a command line that the parser rejects as a JSON document.
//!
//! The parser stops at the first error, which may come before `--output json`. So this module
//! reads the words itself.

use std::path::Path;

use clap::Command;

use super::streams;
use crate::exit::Failure;
use crate::render::{document, stdout};
use crate::stream::is_stdout;

/// Converts the parser's error to a failure, without its usage line and hints.
#[must_use]
pub fn failure(error: &clap::Error) -> Failure {
    let text = error.render().to_string();
    // Without a subcommand, the parser prints the help instead of an error.
    let what = text.strip_prefix("error: ");
    let what = what.and_then(|rest| rest.split("\n\n").next());
    let what = what.unwrap_or("a subcommand is missing");
    Failure::usage(what.trim_end()).next("run the command with --help")
}

/// Prepares stdout as the command would have done, had its arguments been valid.
pub(super) fn assign_stdout(root: &Command) {
    let words: Vec<String> = std::env::args_os()
        .skip(1)
        .map(|word| word.to_string_lossy().into_owned())
        .collect();
    let name = command_name(root, &words);
    let is_stream = match name.as_str() {
        "audit watch" | "token watch" | "completions" => true,
        "status" => words.iter().any(|word| word == "--watch"),
        _ => false,
    };
    if is_stream || !requests_json(&words) {
        return;
    }
    let names_stdout = |word: &String| {
        let value = word.rsplit('=').next().unwrap_or_default();
        is_stdout(Path::new(value)) || (value == "-" && streams::has_output(&name))
    };
    if words.iter().any(names_stdout) {
        stdout::reserve();
    }
    document::hold();
}

fn command_name(root: &Command, words: &[String]) -> String {
    let (mut command, mut names) = (root, Vec::new());
    for word in words {
        if let Some(child) = command.find_subcommand(word) {
            names.push(child.get_name());
            command = child;
        }
    }
    names.join(" ")
}

fn requests_json(words: &[String]) -> bool {
    let mut previous = "";
    for word in words.iter().take_while(|word| word.as_str() != "--") {
        if word == "--output=json" || (previous == "--output" && word == "json") {
            return true;
        }
        previous = word.as_str();
    }
    false
}
