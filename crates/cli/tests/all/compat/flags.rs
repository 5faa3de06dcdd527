//! Released commands and flags: recorded from the release's `--help`, checked against the current
//! argument parser.
//!
//! An entry is `command | item`. The items are `exists`, `--flag` (a switch), `--flag VALUE`, `-f`,
//! `#1` (a positional argument), `--flag = choice`, `--flag env NAME` and `requires only --a #1`.

use std::path::Path;

use clap::{Arg, Command, CommandFactory as _};
use tidemark::parser::Tidemark;

use super::assert_all_exist;
use crate::cluster::run;

#[test]
fn released_commands_and_flags_still_exist() {
    let mut root = Tidemark::command();
    root.build();
    assert_all_exist("flags.txt", |entry| {
        let (path, item) = entry.split_once(" | ").unwrap();
        let mut names = path.split(' ').skip(1);
        let command = names.try_fold(&root, |command, name| command.find_subcommand(name));
        command.is_some_and(|command| has_item(command, item))
    });
}

fn has_item(command: &Command, item: &str) -> bool {
    let words: Vec<&str> = item.split(' ').collect();
    let find = |name: &str| command.get_arguments().find(|arg| is_named(arg, name));
    match words[..] {
        ["exists"] => true,
        // A newly required argument breaks every existing call.
        ["requires", "only", ref required @ ..] => command
            .get_arguments()
            .filter(|arg| arg.is_required_set())
            .all(|arg| required.iter().any(|name| is_named(arg, name))),
        [name] if name.starts_with("--") => {
            find(name).is_some_and(|arg| arg.get_num_args().is_some_and(|n| n.min_values() == 0))
        }
        [name] => find(name).is_some(),
        [name, "VALUE"] => find(name).is_some_and(|arg| arg.get_action().takes_values()),
        [name, "=", choice] => find(name).is_some_and(|arg| {
            let choices = arg.get_possible_values();
            choices.iter().any(|value| value.matches(choice, false))
        }),
        [name, "env", variable] => find(name).and_then(Arg::get_env) == Some(variable.as_ref()),
        _ => panic!("unknown item in flags.txt: {item}"),
    }
}

fn is_named(arg: &Arg, name: &str) -> bool {
    if let Some(position) = name.strip_prefix('#') {
        return arg.get_index() == Some(position.parse().unwrap());
    }
    if let Some(long) = name.strip_prefix("--") {
        return arg.get_long() == Some(long);
    }
    arg.get_short()
        .is_some_and(|short| name == format!("-{short}"))
}

/// Lists the entries of the command at `path` and of its subcommands.
pub(super) fn record(binary: &Path, path: &[&str]) -> Vec<String> {
    let output = run(binary, &[path, &["--help"]].concat());
    assert!(output.status.success(), "{path:?} --help");
    let help = String::from_utf8(output.stdout).unwrap();

    let mut items = vec!["exists".to_owned()];
    let mut required = required_flags(&help);
    for (position, (head, text)) in (1..).zip(section(&help, "Arguments:")) {
        let name = format!("#{position}");
        items.push(name.clone());
        items.extend(details(&name, &text));
        required.extend(head.starts_with('<').then_some(name));
    }
    for (head, text) in section(&help, "Options:") {
        let (short, long) = head.split_at(head.find("--").unwrap());
        let name = long.split([' ', '[']).next().unwrap();
        items.extend(short.strip_suffix(", ").map(str::to_owned));
        // A flag with an optional value is also a switch.
        items.extend(long.contains("[=").then(|| name.to_owned()));
        let value = if long.contains('<') { " VALUE" } else { "" };
        items.push(format!("{name}{value}"));
        items.extend(details(name, &text));
    }
    items.push(format!("requires only {}", required.join(" ")));

    let command = [&["tidemark"], path].concat().join(" ");
    let entry = |item: &String| format!("{command} | {}", item.trim_end());
    let mut entries: Vec<String> = items.iter().map(entry).collect();
    for (head, _) in section(&help, "Commands:") {
        let name = head.split(' ').next().unwrap();
        if name != "help" && !head.ends_with(':') {
            entries.extend(record(binary, &[path, &[name]].concat()));
        }
    }
    entries
}

fn required_flags(help: &str) -> Vec<String> {
    let usage = help.lines().find(|line| line.starts_with("Usage:"));
    let words = usage.unwrap().split(' ');
    let flags = words.filter(|word| word.starts_with("--"));
    flags.map(str::to_owned).collect()
}

/// The entries of a help section: each one's first line, and its description lines.
fn section<'a>(help: &'a str, title: &str) -> Vec<(&'a str, Vec<&'a str>)> {
    const DESCRIPTION_INDENT: &str = "        ";
    let lines = help.lines().skip_while(|line| *line != title).skip(1);
    let mut entries: Vec<(&str, Vec<&str>)> = Vec::new();
    for line in lines.take_while(|line| line.is_empty() || line.starts_with(' ')) {
        if line.is_empty() || line.starts_with(DESCRIPTION_INDENT) {
            entries.last_mut().unwrap().1.push(line.trim());
        } else {
            entries.push((line.trim(), Vec::new()));
        }
    }
    entries
}

/// The choices and the environment variable that an argument's description lists.
fn details(name: &str, description: &[&str]) -> Vec<String> {
    let text = description.join(" ");
    let between = |start: &str, end: char| Some(text.split_once(start)?.1.split_once(end)?.0);
    let inline = between("[possible values: ", ']').into_iter();
    let inline = inline.flat_map(|list| list.split(", "));
    let listed = description
        .iter()
        .filter_map(|line| line.strip_prefix("- ")?.split(':').next());
    let choices = inline.chain(listed).map(|one| format!("{name} = {one}"));
    let variable = between("[env: ", '=').map(|variable| format!("{name} env {variable}"));
    choices.chain(variable).collect()
}
