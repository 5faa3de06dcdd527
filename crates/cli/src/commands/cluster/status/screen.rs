//! Lays out prose and next steps for a terminal of 100 columns, for `status` and `doctor`.

use std::path::Path;

use proto::operator::v1::NextStep;

use crate::args::Connection;
use crate::render::local_time;

/// The longest line of prose.
pub(crate) const WIDTH: usize = 100;
/// The least indentation of a continued line. Items and commands are indented less.
const INDENT_MIN: usize = 8;

/// Wraps `text` after `label`, and aligns its later lines with the first.
pub(crate) fn wrapped(label: &str, text: &str) -> String {
    // A time in the cluster's zone is longer than in UTC, so convert it before measuring.
    let text = local_time::zone().localise(text);
    let mut width = label.chars().count();
    let indent = width.max(INDENT_MIN);
    let mut lines = label.to_owned();
    for (index, word) in text.split([' ', '\n']).enumerate() {
        let length = word.chars().count();
        if index > 0 && width > indent && width + 1 + length > WIDTH {
            if word.is_empty() {
                continue;
            }
            lines = format!("{}\n{}", lines.trim_end(), " ".repeat(indent));
            width = indent;
        } else if index > 0 {
            lines.push(' ');
            width += 1;
        }
        lines.push_str(word);
        width += length;
    }
    lines.trim_end().to_owned()
}

/// The profile that a printed command must name: the caller's, unless the environment supplies it.
pub(crate) fn profile_flag(connection: &Connection) -> Option<&Path> {
    let inherited = std::env::var_os("TIDEMARK_PROFILE");
    let profile = connection.profile.as_path();
    (inherited.as_deref() != Some(profile.as_os_str())).then_some(profile)
}

/// The lines of a step: its sentence after `label`, the fact to check, and only then the command.
pub(crate) fn step_lines(label: &str, step: &NextStep, profile: Option<&Path>) -> Vec<String> {
    let mut lines = vec![wrapped(label, &step.text)];
    if step.command.is_empty() {
        return lines;
    }
    let who = match step.operator_count {
        0 | 1 => "one operator runs".to_owned(),
        count => format!("{count} different operators run"),
    };
    if step.check_first.is_empty() {
        lines.push(format!("  For that, {who}:"));
    } else {
        lines.push(wrapped("  Check first that ", &step.check_first));
        lines.push(format!("  Only if that is true, {who}:"));
    }
    let mut complete = step.clone();
    if let Some(profile) = profile {
        let flag = ["--profile".to_owned(), profile.display().to_string()];
        complete.command.extend(flag);
    }
    lines.push(format!("    {}", complete.command_line()));
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prose_is_wrapped_under_its_label_and_loses_no_word() {
        let text = "node 4 of west cannot be reached ".repeat(9);
        let shown = wrapped("WARNING  ", &text);
        assert!(shown.lines().all(|line| line.len() <= WIDTH), "{shown}");
        assert_eq!(shown.lines().count(), 4, "{shown}");
        let joined = shown.replace("\n         ", " ");
        assert_eq!(joined, format!("WARNING  {}", text.trim_end()));
    }

    #[test]
    fn a_command_follows_its_fact_on_one_line_with_the_callers_profile() {
        let reason = "east is lost ".repeat(9);
        let step = NextStep {
            text: "promote west".to_owned(),
            check_first: "east is powered off".to_owned(),
            command: ["tidemark", "centre", "promote", "--reason", reason.as_str()]
                .map(str::to_owned)
                .to_vec(),
            operator_count: 2,
            ..NextStep::default()
        };
        let lines = step_lines("Next: ", &step, Some(Path::new("my profile.toml")));
        assert_eq!(lines[1], "  Check first that east is powered off");
        assert!(lines[2].ends_with("true, 2 different operators run:"));
        let expected =
            format!("    tidemark centre promote --reason '{reason}' --profile 'my profile.toml'");
        assert_eq!(lines[3], expected);
        assert!(!step_lines("", &step, None).concat().contains("--profile"));
    }
}
