//! The part of the `mail` check that covers each node's deliveries.

use proto::operator::v1::{GetStatusResponse, MailDelivery};

use super::{Check, Level};

const NAME: &str = "mail";

/// Adds a warning for each delivery problem. The warnings replace a passed `mail` check, so that
/// the report does not contradict itself. Nodes of release 0.1.0 report no deliveries.
pub(super) fn add_delivery_checks<'a>(
    checks: &mut Vec<Check>,
    statuses: impl Iterator<Item = &'a GetStatusResponse>,
) {
    let (mut warnings, mut folder_nodes) = (Vec::new(), Vec::new());
    let (mut sent, mut failed, mut abandoned) = (0, 0, 0);
    for status in statuses {
        let Some(delivery) = &status.mail_delivery else {
            continue;
        };
        warnings.extend(failure_warning(status.node_id, delivery));
        if delivery.to_folder && !status.simulated_clock {
            folder_nodes.push(status.node_id.to_string());
        }
        sent += delivery.sent_count;
        failed += delivery.failed_attempt_count;
        abandoned += delivery.abandoned_count;
    }
    if !folder_nodes.is_empty() {
        let nodes = folder_nodes.join(", ");
        let found =
            format!("mail only goes to a folder at node {nodes}: no code or notice is sent");
        let next = "set [mail.smtp] in node.toml and restart the node, unless another program \
                    delivers the folder's files";
        warnings.push(Check::problem(Level::Warning, NAME, found, next));
    }
    let passed = |check: &Check| check.name == NAME && check.level == Level::Ok;
    if !warnings.is_empty() {
        checks.retain(|check| !passed(check));
        checks.extend(warnings);
    } else if failed > 0
        && let Some(check) = checks.iter_mut().find(|check| passed(check))
    {
        check.found = format!("{}; {}", check.found, totals(sent, failed, abandoned));
    }
}

fn failure_warning(node: u64, delivery: &MailDelivery) -> Option<Check> {
    let failure = delivery.failure.as_ref()?;
    let totals = totals(
        delivery.sent_count,
        delivery.failed_attempt_count,
        delivery.abandoned_count,
    );
    let (seconds, description) = (failure.age_ms / 1_000, &failure.description);
    let found = format!("node {node}, {seconds} s ago: {description} ({totals})");
    Some(Check::problem(Level::Warning, NAME, found, &failure.advice))
}

fn totals(sent: u64, failed: u64, abandoned: u64) -> String {
    format!("since start: sent {sent}, failed attempts {failed}, abandoned {abandoned}")
}

#[cfg(test)]
mod tests {
    use proto::operator::v1::MailFailure;

    use super::*;

    fn check(simulated_clock: bool, delivery: Option<MailDelivery>) -> Check {
        let status = GetStatusResponse {
            node_id: 4,
            simulated_clock,
            mail_delivery: delivery,
            ..GetStatusResponse::default()
        };
        let mut checks = vec![Check::ok(NAME, "0 notices wait")];
        add_delivery_checks(&mut checks, [&status].into_iter());
        assert_eq!(checks.len(), 1, "{checks:?}");
        checks.remove(0)
    }

    #[test]
    fn mail_to_a_folder_is_a_warning_on_the_real_clock_only() {
        let folder = Some(MailDelivery {
            to_folder: true,
            ..MailDelivery::default()
        });
        let real = check(false, folder.clone());
        assert_eq!(real.level, Level::Warning);
        assert!(real.found.contains("a folder at node 4"), "{real:?}");
        assert_eq!(check(true, folder).level, Level::Ok);
        assert_eq!(check(false, None).level, Level::Ok);
    }

    #[test]
    fn an_open_failure_is_a_warning_and_a_resolved_one_is_counted() {
        let mut delivery = MailDelivery {
            failed_attempt_count: 2,
            ..MailDelivery::default()
        };
        let resolved = check(false, Some(delivery.clone()));
        assert_eq!(resolved.level, Level::Ok);
        assert!(resolved.found.contains("failed attempts 2"), "{resolved:?}");

        delivery.failure = Some(MailFailure {
            description: "AUTH failed".to_owned(),
            advice: "check the password".to_owned(),
            age_ms: 3_000,
        });
        let open = check(false, Some(delivery));
        assert_eq!(open.level, Level::Warning);
        assert!(open.found.starts_with("node 4, 3 s ago: AUTH failed"));
        assert_eq!(open.next.as_deref(), Some("check the password"));
    }
}
