//! The top-level `--help` page, which lists the commands by task.

use clap::Subcommand as _;

use super::Command;

/// The commands that the guide uses most, by task. `tidemark --help` and the CLI reference lead with them.
pub const COMMON: [(&str, &[&str]); 8] = [
    (
        "Check",
        &[
            "status",
            "doctor",
            "history",
            "account explain",
            "audit export",
        ],
    ),
    (
        "Set up",
        &[
            "init",
            "serve",
            "portal",
            "account import",
            "application register",
        ],
    ),
    ("Approve", &["approval list", "approval sign"]),
    (
        "Lock out",
        &["account stolen", "account suspend", "caller retire"],
    ),
    (
        "Fail over",
        &[
            "centre switchover",
            "centre promote",
            "centre reinstate",
            "session answer-holds",
        ],
    ),
    (
        "Back up",
        &[
            "backup take",
            "backup verify",
            "backup restore",
            "backup recover",
        ],
    ),
    ("Drill", &["script grant", "drill start", "drill verify"]),
    (
        "Maintain",
        &[
            "policy set",
            "calendar set",
            "certificate renew",
            "node replace",
        ],
    ),
];

/// Each heading of `tidemark --help`, with its commands.
pub const GROUPS: [(&str, &[&str]); 6] = [
    (
        "Get started",
        &[
            "demo",
            "dev",
            "init",
            "serve",
            "portal",
            "login",
            "completions",
            "manual",
            "protos",
        ],
    ),
    (
        "Monitor and audit",
        &[
            "status", "doctor", "history", "config", "audit", "log", "bench",
        ],
    ),
    (
        "Manage accounts",
        &[
            "participant",
            "account",
            "request",
            "token",
            "method",
            "revocation",
        ],
    ),
    (
        "Run sessions and drills",
        &["calendar", "session", "drill", "canary"],
    ),
    (
        "Maintain and recover the cluster",
        &["centre", "node", "witness", "backup", "key", "clock"],
    ),
    (
        "Control access",
        &[
            "approval",
            "application",
            "caller",
            "certificate",
            "script",
            "policy",
            "institution",
        ],
    ),
];

/// A clap help template. clap cannot group subcommands, so the list is rendered here.
pub(super) fn template() -> String {
    let commands = Command::augment_subcommands(clap::Command::new("tidemark"));
    let common = COMMON
        .map(|(task, names)| format!("  {task:<11}{}\n", names.join(", ")))
        .concat();
    let mut list = String::new();
    for (heading, names) in GROUPS {
        list.push_str(&format!("  {heading}:\n"));
        for command in names
            .iter()
            .filter_map(|name| commands.find_subcommand(name))
        {
            let about = command.get_about().unwrap_or_default();
            list.push_str(&format!("    {:<13}{about}\n", command.get_name()));
        }
        list.push('\n');
    }
    format!(
        "{{about}}\n\n{{usage-heading}} {{usage}}\n\nMost used:\n{common}\n\
         Commands:\n{list}Options:\n{{options}}\n\n\
         Run `tidemark COMMAND --help` for a command's flags and examples.\n\
         Most commands need a profile: pass --profile FILE, or set TIDEMARK_PROFILE."
    )
}
