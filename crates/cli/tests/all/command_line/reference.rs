//! Generates `docs/operate/cli.md` from the argument parser, and checks the help's groups and examples.

use clap::{Arg, Args as _, Command, CommandFactory as _};
use tidemark::args::{Change, Confirm, Connection};
use tidemark::parser::Tidemark;
use tidemark::parser::help::{COMMON, GROUPS};

use crate::cluster::repository;

const INTRODUCTION: &str = "\
# CLI reference

<!-- Generated from the help. Update: TIDEMARK_WRITE_DOCS=1 cargo test --workspace reference:: -->

Every `tidemark` command, grouped by task. Data goes to stdout; progress and errors go to stderr. \
The examples assume that `TIDEMARK_PROFILE` is set.
";

const CONVENTIONS: &str = "\
## Exit codes

| Code | Meaning |
|---|---|
| 0 | Success. |
| 1 | Internal error. |
| 2 | Wrong usage, or a confirmation is missing. |
| 3 | A precondition failed. Nothing was changed. |
| 4 | Refused by policy, session or approval rules. Nothing was changed. |
| 5 | The outcome is unknown. Repeat the command with the `--request-id` that it printed. |
| 6 | Done, but with data loss, degraded replication or a partial result. |
| 7 | Digests or records that must be equal differ. Escalate. |
| 8 | The state is already as requested. Nothing was changed. |
| 9 | A PKCS#11 token rejected its PIN. Nothing was changed. Correct the PIN before you retry. |

With `--output json`, a command that fails still prints [one document](process.md#json-output), with a stable reason.

## Files and values

`-` means stdin or stdout for the arguments whose description mentions it. Every other path argument refuses it. Only one argument can read stdin; use `<(COMMAND)` for a second. When a file goes to stdout, the command's report goes to stderr, also as JSON. Binary data is never written to a terminal.

Arguments accept values as the commands print them:

| Value | Examples |
|---|---|
| Time | `2023-06-10 18:00:07+08:00`, `2023-06-10T10:00:07Z`. Without an offset, in the cluster's zone: `2023-06-10 18:00`, `2023-06-10`. |
| Duration | `500ms`, `1 min 5 s`, `2h 30m`, `3d` |
| Id | `C00001` or `participants/C00001`; `alice` or `operator/alice` |
| Log index | `128734`, `128,734`, or the log id `3-1-128734` |

## Shared flags

Each command lists which of these sets it takes.
";

/// Every command without subcommands, with its full name.
pub(super) fn leaves(path: &str, command: &Command) -> Vec<(String, Command)> {
    let path = format!("{path} {}", command.get_name());
    if !command.has_subcommands() {
        return vec![(path, command.clone())];
    }
    let visible = command.get_subcommands().filter(|sub| !sub.is_hide_set());
    visible.flat_map(|sub| leaves(&path, sub)).collect()
}

/// The lines of a command's help that are example commands.
pub(super) fn examples(command: &Command) -> Vec<String> {
    let text = command.get_after_help().unwrap_or_default().to_string();
    let text = text.replace("\\\n", " ");
    let lines = text.lines().map(str::trim);
    let lines = lines.filter(|line| line.starts_with("tidemark "));
    lines.map(str::to_owned).collect()
}

/// Splits an example as a shell would, up to a redirection, pipe or comment.
pub(super) fn shell_words(line: &str) -> Vec<String> {
    let words = shlex::Shlex::new(line);
    words
        .take_while(|word| ![">", "<", "|"].contains(&word.as_str()))
        .collect()
}

fn sentence(text: &impl ToString) -> String {
    let text = text.to_string().replace('\n', " ").replace('|', "\\|");
    format!("{}.", text.trim_end_matches('.'))
}

fn name(arg: &Arg) -> String {
    let value = arg.get_value_names().and_then(<[_]>::first);
    let value = value.map_or_else(|| arg.get_id().as_str().to_uppercase(), ToString::to_string);
    match arg.get_long() {
        Some(long) if arg.is_require_equals_set() => format!("--{long}[={value}]"),
        Some(long) if arg.get_action().takes_values() => format!("--{long} {value}"),
        Some(long) => format!("--{long}"),
        None => value,
    }
}

fn row(arg: &Arg) -> String {
    let mut text = arg.get_help().map(sentence).unwrap_or_default();
    let mut list = |label: &str, values: Vec<String>| {
        if arg.get_action().takes_values() && !values.is_empty() {
            text.push_str(&format!(" {label}: `{}`.", values.join("`, `")));
        }
    };
    let choices = arg.get_possible_values();
    list(
        "Values",
        choices
            .iter()
            .map(|value| value.get_name().to_owned())
            .collect(),
    );
    let defaults = arg.get_default_values().iter();
    list(
        "Default",
        defaults.map(|value| value.display().to_string()).collect(),
    );
    let variable = arg.get_env().into_iter();
    list(
        "Environment",
        variable.map(|name| name.display().to_string()).collect(),
    );
    format!("| `{}` | {text} |\n", name(arg))
}

fn table<'a>(args: impl IntoIterator<Item = &'a Arg>) -> String {
    match args.into_iter().map(row).collect::<String>() {
        rows if rows.is_empty() => rows,
        rows => format!("\n| Argument | Meaning |\n|---|---|\n{rows}"),
    }
}

fn section(path: &str, command: &Command, shared: &[Command]) -> String {
    let mut own: Vec<&Arg> = command
        .get_arguments()
        .filter(|arg| !arg.is_hide_set())
        .collect();
    let mut sets = Vec::new();
    for set in shared {
        let rows: Vec<String> = set.get_arguments().map(row).collect();
        if rows
            .iter()
            .all(|shared| own.iter().any(|arg| row(arg) == *shared))
        {
            own.retain(|arg| !rows.contains(&row(arg)));
            sets.push(set.get_name());
        }
    }
    let usage = own.iter().filter_map(|arg| match arg.is_required_set() {
        true => Some(format!(" {}", name(arg))),
        false => arg.is_positional().then(|| format!(" [{}]", name(arg))),
    });
    let usage: String = usage.collect();
    let mut about = command.get_about().map(sentence).unwrap_or_default();
    if !sets.is_empty() {
        about.push_str(&format!(" Shared flags: {}.", sets.join(", ")));
    }
    let (table, examples) = (table(own), examples(command).join("\n"));
    format!("\n### `{path}{usage}`\n\n{about}\n{table}\n```sh\n{examples}\n```\n")
}

fn page() -> String {
    let root = Tidemark::command();
    let shared = [
        Connection::augment_args(Command::new("connection")),
        Change::augment_args(Command::new("change")),
        Confirm::augment_args(Command::new("confirmation")),
    ];
    let mut common = "| Task | The most used commands |\n|---|---|\n".to_owned();
    for (task, names) in COMMON {
        common.push_str(&format!("| {task} | `{}` |\n", names.join("`, `")));
    }
    let mut page = format!(
        "{INTRODUCTION}\n{common}\n{CONVENTIONS}\n### Every command\n{}",
        table(root.get_arguments())
    );
    for set in &shared {
        let (name, table) = (set.get_name(), table(set.get_arguments()));
        page.push_str(&format!("\n### The {name} flags\n{table}"));
    }
    for (heading, names) in GROUPS {
        page.push_str(&format!("\n## {heading}\n"));
        for name in names {
            for (path, leaf) in leaves("tidemark", root.find_subcommand(name).unwrap()) {
                page.push_str(&section(&path, &leaf, &shared));
            }
        }
    }
    testkit::rule_links::add(&page, "operate/cli.md")
}

#[test]
fn the_cli_reference_is_up_to_date() {
    let path = repository("docs/operate/cli.md");
    if std::env::var("TIDEMARK_WRITE_DOCS").is_ok_and(|value| value == "1") {
        std::fs::write(&path, page()).unwrap();
    }
    assert!(
        std::fs::read_to_string(path).is_ok_and(|written| written == page()),
        "docs/operate/cli.md is stale: run this test with TIDEMARK_WRITE_DOCS=1"
    );
}

#[test]
fn every_command_is_in_exactly_one_help_group() {
    let root = Tidemark::command();
    let mut commands: Vec<&str> = root.get_subcommands().map(Command::get_name).collect();
    let mut grouped = GROUPS.map(|(_, names)| names).concat();
    commands.sort_unstable();
    grouped.sort_unstable();
    assert_eq!(grouped, commands);
}

#[test]
fn every_command_has_an_example_and_every_example_parses() {
    let root = Tidemark::command();
    let mut problems = Vec::new();
    for (path, leaf) in root
        .get_subcommands()
        .flat_map(|top| leaves("tidemark", top))
    {
        let examples = examples(&leaf);
        if !examples.iter().any(|line| line.starts_with(&path)) {
            problems.push(format!("{path} has no example"));
        }
        let takes_profile = leaf
            .get_arguments()
            .any(|arg| arg.get_long() == Some("profile"));
        for line in examples {
            let mut words = shell_words(&line);
            // The profile usually comes from the environment. Some uses of a command take none.
            let is_complete = root.clone().try_get_matches_from(&words).is_ok();
            if takes_profile
                && !is_complete
                && line.starts_with(&path)
                && !line.contains("--profile")
            {
                words.push("--profile=profile.toml".to_owned());
            }
            if let Err(error) = root.clone().try_get_matches_from(words) {
                problems.push(format!("{line}\n{error}"));
            }
        }
    }
    assert!(problems.is_empty(), "{}", problems.join("\n"));
}
