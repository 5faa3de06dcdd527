//! Checks the queue of notices, and each node's deliveries.

use proto::health::Code;
use proto::operator::v1::{FindingImpact as Impact, MailDelivery};

use super::super::waiting;
use super::finding::{Finding, Findings, Step};
use super::survey::Survey;
use crate::edge::monitor::views::{NodeView, listed};

/// A notice that has waited this long to be mailed is late.
const LATE_MINUTES: i64 = 10;
/// This many queued notices need attention, even if none is late.
const MANY: u64 = 1_000;
/// This many failures without a delivery between them show that no mail is sent.
const FAILURES_MAX: u64 = 3;

pub(super) fn check(survey: &Survey<'_>, findings: &mut Findings) {
    let (mail, now) = (waiting::mail(survey.edge), crate::convert::time(survey.now));
    let oldest = mail.oldest_time.map_or(now.seconds, |at| at.seconds);
    let (count, minutes) = (mail.waiting_count, now.seconds.saturating_sub(oldest) / 60);
    let dropped = match mail.dropped_count {
        0 => String::new(),
        dropped => format!("; {dropped} were dropped because the queue was full"),
    };
    if minutes >= LATE_MINUTES || count >= MANY {
        let observed = format!(
            "{count} notices are waiting to be mailed, the oldest for {minutes} min{dropped}"
        );
        let step = Step::physical("check the mail server and the leader's log");
        let finding = Finding::new(Code::MailLate, Impact::Attention, observed);
        findings.add(finding.effect("people get their notices late").step(step));
    }
    let is_rehearsal = survey.edge.node().founding().simulated_clock;
    let sum = deliveries(survey.views, is_rehearsal, findings);
    let failures = match sum.failed_attempt_count {
        0 => String::new(),
        _ => format!("; {}", totals(&sum)),
    };
    let observed = format!("{count} notices queued{dropped}{failures}");
    findings.otherwise(Code::MailLate, observed);
}

/// Reports each node's open failure, and the nodes that send no mail. Returns the sum of the counts.
fn deliveries(views: &[NodeView], is_rehearsal: bool, findings: &mut Findings) -> MailDelivery {
    let (mut sum, mut to_folder) = (MailDelivery::default(), Vec::new());
    for node in views.iter().filter(|node| node.is_reachable()) {
        let (id, Some(delivery)) = (node.id, &node.facts.mail_delivery) else {
            continue;
        };
        // One wrong address is a failure too, so only a run of them is a warning in `status`.
        if let Some(failure) = &delivery.failure {
            let (seconds, cause) = (failure.age_ms / 1_000, &failure.description);
            let observed = format!("node {id}, {seconds} s ago: {cause} ({})", totals(delivery));
            let finding = if failure.consecutive_count >= FAILURES_MAX {
                Finding::new(Code::MailLate, Impact::Attention, observed)
                    .effect("no mail is sent, so people with mailed codes cannot log in")
            } else {
                Finding::upkeep(Code::MailLate, Impact::Attention, observed)
                    .effect("a code or a notice may not arrive")
            };
            findings.add(finding.step(Step::physical(&failure.advice)).about(&[id]));
        }
        to_folder.extend(delivery.to_folder.then_some(id));
        for (total, count) in [
            (&mut sum.sent_count, delivery.sent_count),
            (&mut sum.failed_attempt_count, delivery.failed_attempt_count),
            (&mut sum.abandoned_count, delivery.abandoned_count),
        ] {
            *total = total.saturating_add(count);
        }
    }
    if !to_folder.is_empty() && !is_rehearsal {
        let nodes = listed(&to_folder);
        let observed =
            format!("mail only goes to a folder at node {nodes}: no code or notice is sent");
        let step = "set [mail.smtp] in node.toml and restart the node, unless another program \
                    delivers the folder's files";
        let finding = Finding::upkeep(Code::SettingUnsafe, Impact::Attention, observed)
            .under(Code::MailLate.check())
            .effect("people get no mail")
            .runbook("docs/operate/mail.md");
        findings.add(finding.step(Step::physical(step)));
    }
    sum
}

fn totals(delivery: &MailDelivery) -> String {
    format!(
        "since start: sent {}, failed attempts {}, abandoned {}",
        delivery.sent_count, delivery.failed_attempt_count, delivery.abandoned_count
    )
}

#[cfg(test)]
mod tests {
    use proto::operator::v1::MailFailure;

    use super::*;

    fn observed(is_rehearsal: bool, delivery: Option<MailDelivery>) -> String {
        let (mut node, mut findings) = (NodeView::example(4, 9), Findings::default());
        node.facts.mail_delivery = delivery;
        deliveries(&[node], is_rehearsal, &mut findings);
        findings.all.into_iter().map(|one| one.observed).collect()
    }

    #[test]
    fn mail_to_a_folder_is_a_finding_on_the_real_clock_only() {
        let folder = Some(MailDelivery {
            to_folder: true,
            ..MailDelivery::default()
        });
        assert!(observed(false, folder.clone()).contains("a folder at node 4"));
        assert_eq!(observed(true, folder), "");
        assert_eq!(observed(false, None), "");
    }

    #[test]
    fn failure_is_a_finding_until_it_is_resolved() {
        let mut delivery = MailDelivery {
            failed_attempt_count: 2,
            ..MailDelivery::default()
        };
        assert_eq!(observed(false, Some(delivery.clone())), "");
        delivery.failure = Some(MailFailure {
            description: "AUTH failed".to_owned(),
            advice: "check the password".to_owned(),
            age_ms: 3_000,
            consecutive_count: 1,
        });
        let open = observed(false, Some(delivery));
        assert!(open.starts_with("node 4, 3 s ago: AUTH failed"), "{open}");
    }

    #[test]
    fn only_a_run_of_failures_is_a_warning() {
        for (consecutive_count, expected) in [(2, Impact::Note), (3, Impact::Attention)] {
            let (mut node, mut findings) = (NodeView::example(4, 9), Findings::default());
            node.facts.mail_delivery = Some(MailDelivery {
                failure: Some(MailFailure {
                    consecutive_count,
                    ..MailFailure::default()
                }),
                ..MailDelivery::default()
            });
            deliveries(&[node], true, &mut findings);
            assert_eq!(
                Vec::from_iter(findings.all.iter().map(|one| one.impact)),
                [expected]
            );
        }
    }
}
