//! The institution's own programs: their defects, and the end of their descendants.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::Command;

use crate::cluster::{Cluster, RunningCommand, TIDEMARK, code_and_text, until};
use crate::exit::{DONE, PRE_CHECK};

/// Starts descendants that leave the process group in each usual way, and waits until the file
/// `ids` has their process ids.
pub(crate) const ESCAPES: &str = r#"
stay='echo $$ >>ids; exec sleep 120'
: >ids
timeout 120 sh -c "$stay" &
setsid sh -c "$stay" &
(setsid env -i sh -c "trap '' TERM HUP; $stay" <&- >&- 2>&- &)
until [ "$(wc -l <ids)" = 3 ]; do sleep 0.05; done
"#;

pub(crate) fn is_running(id: &str) -> bool {
    let stat = fs::read_to_string(format!("/proc/{}/stat", id.trim()));
    stat.is_ok_and(|stat| !stat.contains(") Z "))
}

/// Waits until `ESCAPES` has started its descendants, and returns their ids.
pub(crate) fn descendants(cluster: &Cluster) -> Vec<String> {
    let read = || fs::read_to_string(cluster.path("ids")).unwrap_or_default();
    until("the descendants run", || read().lines().count() == 3);
    read().lines().map(str::to_owned).collect()
}

pub(crate) fn wait_until_ended(ids: &[String]) {
    until("the descendants end", || {
        !ids.iter().any(|id| is_running(id))
    });
}

fn write_program(path: &Path, content: &[u8]) {
    fs::write(path, content).unwrap();
    fs::set_permissions(path, Permissions::from_mode(0o755)).unwrap();
}

fn command(cluster: &Cluster, line: &str) -> Command {
    let mut command = Command::new(TIDEMARK);
    command.args(line.split(' ')).current_dir(cluster.path(""));
    command.env("TIDEMARK_PROFILE", cluster.profile());
    command
}

const WRAP: &str = "key wrap --file nodes/1/keys.toml --name east --with hook:hook";

#[test]
fn hooks_descendants_end_with_it_and_with_a_killed_command() {
    let cluster = Cluster::initialise();
    let hook = |end: &str| {
        let text = format!("#!/bin/sh{ESCAPES}{end}\n");
        write_program(&cluster.path("hook"), text.as_bytes());
    };
    hook("sleep 120");
    let running = RunningCommand::start(command(&cluster, WRAP));
    let ids = descendants(&cluster);
    drop(running);
    wait_until_ended(&ids);

    for (end, code, words) in [
        ("exit 5", PRE_CHECK, "failed (exit status: 5)"),
        ("kill -s KILL 0", PRE_CHECK, "failed (signal: 9"),
        ("kill $$", PRE_CHECK, "failed (signal: 15"),
        ("tr A-Za-z N-ZA-Mn-za-m", DONE, ""),
    ] {
        hook(end);
        let (exit, text) = code_and_text(&command(&cluster, WRAP).output().unwrap());
        assert!(exit == code && text.contains(words), "{end}: {exit} {text}");
        let ids = descendants(&cluster);
        assert!(!ids.iter().any(|id| is_running(id)), "{end}");
    }
}

#[test]
fn hook_that_cannot_start_is_reported_with_the_cause() {
    let cluster = Cluster::initialise();
    let keys = || fs::read(cluster.path("nodes/1/keys.toml")).unwrap();
    let before = keys();
    for first_line in ["#!/bin/sh", "#!/usr/bin/env sh"] {
        let text = format!("{first_line}\r\ncat\r\n");
        write_program(&cluster.path("hook"), text.as_bytes());
        let (code, text) = code_and_text(&command(&cluster, WRAP).output().unwrap());
        let cause = "cannot be started: it has Windows line ends";
        assert!(code == PRE_CHECK && text.contains(cause), "{text}");
    }
    assert_eq!(keys(), before);
}

/// This machine's `true`, with its first bytes that equal `old` replaced.
fn changed_binary(old: &[u8], new: &[u8]) -> Vec<u8> {
    let mut bytes = fs::read("/bin/true").unwrap();
    let at = bytes
        .windows(old.len())
        .position(|part| part == old)
        .unwrap();
    bytes[at..at + new.len()].copy_from_slice(new);
    bytes
}

#[test]
fn check_that_cannot_start_is_refused_before_the_drill_calls_a_node() {
    let cluster = Cluster::initialise();
    let start = |check: &str| {
        let line = format!("drill start shadow-own --kind shadow --timeout 100ms --check {check}");
        code_and_text(&command(&cluster, &line).output().unwrap())
    };
    let assert_refused = |check: &str, cause: &str| {
        let (code, text) = start(check);
        let is_named = text.contains(cause) && text.contains("nothing was changed");
        assert!(code == PRE_CHECK && is_named, "{cause}: {text}");
        assert!(!cluster.path("shadow-own").exists(), "{cause}");
    };
    let mut foreign = fs::read("/bin/true").unwrap();
    foreign[18] = 21;
    let without_loader = changed_binary(b"/ld-", b"/no-");
    let defects: [(&[u8], &str); 19] = [
        (b"#!/bin/sh\r\nexit 0\r\n", "has Windows line ends"),
        (b"#!/usr/bin/env sh\r\n", "has Windows line ends"),
        (b"#!/bin/sh\nexit 0\r\n", "has Windows line ends"),
        (b"\xef\xbb\xbf#!/bin/sh\n", "byte-order mark"),
        (b"\xff\xfe#\0!\0", "is UTF-16"),
        (b"", "is empty"),
        (b"exit 0\n", "has no #! line"),
        (b"\n#!/bin/sh\n", "has no #! line"),
        (b"#!\n", "names no interpreter"),
        (
            b"#!/absent/python\n",
            "/absent/python, which does not exist",
        ),
        (b"#!/bin\n", "/bin, which is a folder"),
        (b"#!check\n", "too many nested interpreters"),
        (b"#!/usr/bin/env absent3\n", "absent3, which is not in PATH"),
        (b"#!/usr/bin/env -S absent3 -u\n", "which is not in PATH"),
        (b"#!/usr/bin/env sh -e\n", "gives env several words"),
        (b"#!/bin/sh\nif true; then\n", "is not valid for /bin/sh"),
        (b"PK\x03\x04\0\0", "neither a Linux program nor a script"),
        (&foreign, "for another processor"),
        (&without_loader, "needs the loader"),
    ];
    for (content, cause) in defects {
        write_program(&cluster.path("check"), content);
        assert_refused("check", cause);
    }
    assert_refused("nodes", "is a folder");
    assert_refused("absent", "does not exist");
    assert_refused("/dev/null", "is not a regular file");
    fs::write(cluster.path("plain"), "#!/bin/sh\n").unwrap();
    assert_refused("plain", "is not an executable file");

    // No node runs, so a usable check gets as far as the first call.
    let binary = fs::read("/bin/true").unwrap();
    let usable: [&[u8]; 6] = [
        &binary,
        b"#! /bin/sh -e\nexit 0",
        b"#!/usr/bin/env -S sh -e\ntrue\n",
        b"#!/bin/cat\nprint(1)\r\n",
        b"#!/bin/sh\ncat <<END\nHost: a\r\nEND\n",
        b"#!/bin/sh\nexec true \"$0\"\n) another language\n",
    ];
    for content in usable {
        write_program(&cluster.path("check"), content);
        let (_, text) = start("check");
        assert!(text.contains("UNREACHABLE"), "{text}");
    }
}
