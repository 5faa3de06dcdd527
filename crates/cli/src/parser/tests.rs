//! Tests that hold for every argument of the command line.

use clap::{Arg, Command, CommandFactory as _};

use super::Tidemark;
use crate::commands::cluster::format;
use crate::commands::directory::account::person_args::Stage;

/// Every argument, with the name of its command.
pub(super) fn arguments() -> Vec<(String, Arg)> {
    let mut found = Vec::new();
    let mut left = vec![(String::new(), Tidemark::command())];
    while let Some((name, command)) = left.pop() {
        let own = command.get_arguments();
        found.extend(own.map(|arg| (name.trim_start().to_owned(), arg.clone())));
        let children = command.get_subcommands();
        left.extend(children.map(|child| (format!("{name} {}", child.get_name()), child.clone())));
    }
    found
}

/// Parses a value as this argument does, without the rules that tie it to other arguments.
pub(super) fn parse_alone<T: Clone + Send + Sync + 'static>(arg: &Arg, text: &str) -> Option<T> {
    let alone = Arg::new("value").value_parser(arg.get_value_parser().clone());
    let matches = Command::new("test").arg(alone);
    let matches = matches.try_get_matches_from(["test", text]).ok()?;
    matches.get_one::<T>("value").cloned()
}

fn is_of<T: 'static>(arg: &Arg) -> bool {
    arg.get_value_parser().type_id() == std::any::TypeId::of::<T>()
}

#[test]
fn the_flags_are_consistent() {
    Tidemark::command().debug_assert();
}

#[test]
fn every_id_argument_accepts_the_printed_name() {
    let mut checked = 0;
    for (command, arg) in arguments().iter().filter(|(_, arg)| is_of::<String>(arg)) {
        let (printed, id) = match arg.get_id().as_str() {
            "participant" | "participants" => ("participants/C00001", "C00001"),
            "script" => ("script/nightly", "nightly"),
            "line" => ("branch saturday (9f3c00a1)", "saturday"),
            "by" | "operators" => ("operator/alice", "alice"),
            "front_ends" => ("front-end/web-1", "web-1"),
            "back_ends" => ("back-end/core-1", "core-1"),
            "operator" => ("operator alice", "operator/alice"),
            "kinds" => ("ChangeRequested (LookedAfterByAdmins)", "ChangeRequested"),
            "user" if command == "login" => ("participants/C1/users/C1U1", "C1U1"),
            "account" if command.starts_with("audit") => ("participants/C1/users/C1U1", "C1U1"),
            _ => continue,
        };
        for text in [printed, id] {
            let parsed = parse_alone::<String>(arg, text);
            assert_eq!(parsed.as_deref(), Some(id), "{command} {}", arg.get_id());
        }
        checked += 1;
    }
    assert!(checked > 20, "{checked}");
}

#[test]
fn every_duration_argument_accepts_printed_durations() {
    use std::time::Duration;
    let all = arguments();
    let durations: Vec<_> = all.iter().filter(|it| is_of::<Duration>(&it.1)).collect();
    assert!(!durations.is_empty());
    for (command, arg) in durations {
        for ms in [640, 1_500, 119_000, 9_000_000, 3 * 86_400_000 + 60_000] {
            let text = format::duration(ms);
            let expected = Some(Duration::from_millis(ms));
            assert_eq!(parse_alone(arg, &text), expected, "{command}: {text}");
        }
    }
}

#[test]
fn printed_lists_counts_and_words_are_accepted() {
    let time = "2023-06-10 18:00:07+08:00";
    let promote = ["centre", "promote", "--to", "west", "--reason", "test"];
    let grant = ["script", "grant", "script/nightly", "--until", time];
    for (command, more) in [
        (&promote[..], ["--accept-loss", "at most 12 entries"]),
        (&promote[..], ["--name-dead", "4, 5"]),
        (&grant[..], ["--act", "open,close"]),
        (&grant[..], ["--act", "canary,shadow"]),
        (
            &["caller", "register", "a.pem"][..],
            ["--portal", "ccms,dms"],
        ),
        (&["audit", "list"][..], ["--from", time]),
        (&["status"][..], ["--node", "node/4"]),
    ] {
        let words = [&["tidemark"][..], command, &more[..], &["--profile=p"][..]].concat();
        let error = Tidemark::command().try_get_matches_from(&words).err();
        assert_eq!(error.map(|error| error.to_string()), None, "{words:?}");
    }
    for (printed, stage) in [
        ("smartcard only", Stage::SmartcardOnly),
        ("no e-mail", Stage::SmartcardOnly),
        ("e-mail registered", Stage::EmailRegistered),
        ("not initiated", Stage::EmailRegistered),
        ("2FA only", Stage::TwoFactorOnly),
    ] {
        assert_eq!(
            <Stage as clap::ValueEnum>::from_str(printed, false),
            Ok(stage)
        );
    }
}
