//! Renders a drill report as Markdown, in numbered sections.

use std::collections::BTreeMap;

use domain::primitives::text::is_misleading;

use super::Report;
use crate::counted;
use crate::markdown::markdown_text as escape;
use crate::rows::ClientLogouts;

pub(super) fn render(report: &Report) -> String {
    let measured = report.measured_ms.iter();
    let measured = measured.map(|(name, ms)| format!("- {}: {ms} ms\n", escape(name)));
    let sections = [
        ("Approved by", approvers(report)),
        ("Timeline", timeline(report)),
        ("Measured times", measured.collect()),
        ("Carried forward", carried(report)),
        ("Discarded at rollover", discarded(report)),
        ("Proofs", proofs(report)),
        ("Must-repeat items", must_repeat(report)),
        ("Completion matrix", matrix(report)),
        ("Anomalies", anomalies(report)),
    ];
    let mut text = format!(
        "# Drill report {}: {}\n\n{} (source: {})\n\
         Cluster {}. Verify with `tidemark drill verify report.json`.\n",
        escape(&report.drill),
        report.result.word(),
        escape(&report.title),
        escape(&report.source),
        escape(&report.cluster)
    );
    let sections = sections.into_iter().chain(logouts(report));
    for ((title, body), number) in sections.zip(1_usize..) {
        text.push_str(&format!("\n## {number} {title}\n\n{body}"));
    }
    text
}

/// Prepares text for a code span, in which a backslash escapes nothing.
fn code(text: &str) -> String {
    text.replace(|letter| letter == '`' || is_misleading(letter), " ")
}

/// Formats a table, and escapes every cell.
fn table<const N: usize>(headings: [&str; N], rows: impl Iterator<Item = [String; N]>) -> String {
    let mut text = format!("| {} |\n|{}\n", headings.join(" | "), "---|".repeat(N));
    for row in rows {
        let cells = row.map(|cell| escape(&cell));
        text.push_str(&format!("| {} |\n", cells.join(" | ")));
    }
    text
}

fn approvers(report: &Report) -> String {
    let names = escape(&report.approved_by.join(", "));
    match report.approved_by.len() {
        0 => "Nobody; no session was opened at the secondary.\n".to_owned(),
        1 => format!("{names} (1 person)\n"),
        count => format!("{names} ({count} people)\n"),
    }
}

fn timeline(report: &Report) -> String {
    let sessions = report.timetable.iter().cloned().map(|row| {
        let centre = format!("{} ({})", row.centre, row.role);
        [
            row.session,
            centre,
            row.opens,
            row.closes,
            row.source,
            row.stage,
        ]
    });
    let headings = [
        "Session",
        "Centre",
        "Opens",
        "Closes",
        "Source",
        "Final stage",
    ];
    let mut text = table(headings, sessions);
    if let Some(boundary) = &report.boundary {
        text.push_str(&format!(
            "\nBoundary: entry {}, epoch {}, digest `{}`.\n",
            boundary.log_id, boundary.epoch, boundary.digest
        ));
    }
    let steps = report.steps.iter().cloned().map(|step| {
        [
            step.part.to_string(),
            step.at,
            step.title,
            step.shows.join(" "),
            step.result.word().to_owned(),
            format!("{} ms", step.took_ms),
            step.told,
        ]
    });
    let headings = [
        "Part",
        "Time",
        "Step",
        "Requirements",
        "Result",
        "Duration",
        "Details",
    ];
    format!("{text}\n{}", table(headings, steps))
}

fn carried(report: &Report) -> String {
    let found = report.carried.iter().filter(|row| row.found_after).count();
    let mut text = format!(
        "2FA set-ups from session 1 that worked after the rollover: {found} of {}.\n\n",
        report.carried.len()
    );
    for row in &report.carried {
        let after = match row.found_after {
            true => "worked",
            false => "NOT CONFIRMED",
        };
        let (account, at) = (escape(&row.account), escape(&row.acknowledged));
        text.push_str(&format!("- {account} at {at}: {after}\n"));
    }
    text
}

fn discarded(report: &Report) -> String {
    let mut kinds: BTreeMap<&str, usize> = BTreeMap::new();
    for change in &report.forgotten {
        *kinds.entry(&change.kind).or_default() += 1;
    }
    let counts = kinds.iter().map(|(kind, count)| format!("{count} {kind}"));
    let rows = report.forgotten.iter().cloned();
    let rows = rows.map(|change| [change.kind, change.account, change.at, change.by]);
    format!(
        "{}: {}.\n\n{}",
        counted(report.forgotten.len(), "change"),
        counts.collect::<Vec<_>>().join(", "),
        table(["Change", "Account", "Time", "Made by"], rows)
    )
}

fn proofs(report: &Report) -> String {
    let mut text = String::new();
    for proof in &report.proofs {
        let (id, claim) = (escape(&proof.id), escape(&proof.what));
        text.push_str(&format!("- **{id} {}**: {claim}\n", proof.result.word()));
        for (from, value) in &proof.equal {
            text.push_str(&format!("  - {}: `{}`\n", escape(from), code(value)));
        }
    }
    text
}

fn must_repeat(report: &Report) -> String {
    if report.must_repeat.is_empty() {
        return "Nothing had to be repeated.\n".to_owned();
    }
    let mut text = String::new();
    for item in &report.must_repeat {
        let why = match item.reason.is_empty() {
            true => String::new(),
            false => format!(" ({})", escape(&item.reason)),
        };
        let detail = match item.detail.is_empty() {
            true => String::new(),
            false => format!("; {}", escape(&item.detail)),
        };
        text.push_str(&format!(
            "- item {}: {} of {} by {} at {}: **{}**{why}{detail}\n",
            item.item,
            escape(&item.change.kind),
            escape(&item.change.account),
            escape(&item.change.by),
            escape(&item.change.at),
            item.answer
        ));
    }
    text
}

fn matrix(report: &Report) -> String {
    let rows = report.matrix.iter().cloned().map(|row| {
        [
            row.session,
            row.participant,
            row.class,
            row.account,
            row.method,
            row.tried.to_string(),
            row.passed.to_string(),
            if row.completed { "yes" } else { "no" }.to_owned(),
        ]
    });
    let headings = [
        "Session",
        "Participant",
        "Class",
        "Account",
        "Method",
        "Tried",
        "Passed",
        "Completed",
    ];
    format!(
        "Built from the audit records only. Completed: the account logged in by that method during \
         a connectivity test or a drill. Logins in a business session do not count.\n\n{}",
        table(headings, rows)
    )
}

fn logouts(report: &Report) -> Option<(&'static str, String)> {
    let rows = report.logouts.iter().map(ClientLogouts::cells);
    let rows = table(ClientLogouts::HEADINGS, rows);
    let body = format!("{}\n\n{rows}", ClientLogouts::CAVEAT);
    (!report.logouts.is_empty()).then_some(("Logouts from applications", body))
}

fn anomalies(report: &Report) -> String {
    let mut text = match report.failed_steps().count() {
        0 if report.anomalies.is_empty() => "None.\n".to_owned(),
        0 => String::new(),
        failed => format!("- {} failed\n", counted(failed, "step")),
    };
    for anomaly in &report.anomalies {
        text.push_str(&format!("- {}\n", escape(anomaly)));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::super::tests::report;
    use super::*;

    #[test]
    fn markdown_report_has_its_sections() {
        let text = render(&report());
        for part in [
            "# Drill report annex-1: PASS",
            "## 1 Approved by\n\nalice, bob (2 people)",
            "## 2 Timeline",
            "Boundary: entry 1-1-57, epoch 1, digest `9f3c`.",
            "- opening: 210 ms",
            "worked after the rollover: 1 of 1.",
            "1 change: 1 AccountSuspended.",
            "- **I4 PASS**",
            "**repeated**",
            "Completed: the account logged in",
            "| smartcard | 2 | 2 | yes |",
            "## 9 Anomalies\n\nNone.",
        ] {
            assert!(text.contains(part), "{part} is not in\n{text}");
        }
    }

    #[test]
    fn markdown_report_lists_logouts_only_if_a_client_had_a_login() {
        let mut report = report();
        assert!(!render(&report).contains("Logouts"));
        report.logouts.push(ClientLogouts {
            client: "wiki".to_owned(),
            ended: 10,
            confirmed: 4,
            pending: 3,
            failed: 2,
            no_uri: 1,
        });
        let text = render(&report);
        assert!(text.contains("| wiki | 10 | 4 | 3 | 2 | 1 |"), "{text}");
        assert!(text.contains(ClientLogouts::CAVEAT), "{text}");
    }

    #[test]
    fn must_repeat_item_names_the_removed_authenticator() {
        use domain::auth::authenticator::AuthenticatorId;
        use domain::auth::factor::ChannelKind;
        let mut report = report();
        for item in &mut report.must_repeat {
            item.detail =
                crate::rows::describe_removal((AuthenticatorId(42), ChannelKind::Passkey));
        }
        let text = render(&report);
        assert!(text.contains("**repeated**; authenticator 42 "), "{text}");
    }

    #[test]
    fn users_text_cannot_add_markup() {
        let hostile = "<img src=x>\n# [a](b)".to_owned();
        let mut report = report();
        report.title.clone_from(&hostile);
        report.anomalies.push(hostile.clone());
        report.approved_by.push(hostile.clone());
        for item in &mut report.must_repeat {
            item.reason.clone_from(&hostile);
        }
        for change in &mut report.forgotten {
            change.by.clone_from(&hostile);
        }
        let text = render(&report);
        assert_eq!(
            text.matches(r"\<img src=x\> \# \[a\](b)").count(),
            5,
            "{text}"
        );
        assert_eq!(text.matches("<img").count(), 5, "{text}");
    }
}
