//! Suggests the policy's `two_operator_waivers`, and checks that it has enough operators.

use domain::access::policy::Policy;
use proto::ErrorReason;
use proto::operator::v1::{GetPolicyRequest, ListRegistrationsRequest};

use super::{Check, Level};
use crate::exit::Failure;
use crate::operator::{Operator, read_response};
use crate::render::refusal::malformed;

const NAME: &str = "waivers";

pub(super) async fn check(node: &Operator) -> Result<Vec<Check>, Failure> {
    match read(node).await {
        Ok((policy, operators)) => Ok(vec![assess(&policy, operators)]),
        // A script may lack the right to read these, and could not follow the advice.
        Err(failure) if failure.is(ErrorReason::ScriptMayNot) => Ok(Vec::new()),
        Err(failure) => Err(failure),
    }
}

/// Returns the policy and the number of operators. One page has more than any policy needs.
async fn read(node: &Operator) -> Result<(Policy, usize), Failure> {
    let request = node.request(GetPolicyRequest {}, None);
    let text = read_response(node.policy().get_policy(request).await)?.policy_toml;
    let policy: Policy = toml::from_str(&text).map_err(|_| malformed("policy"))?;
    let message = ListRegistrationsRequest {
        role: "operator".to_owned(),
        omit_retired: true,
        ..ListRegistrationsRequest::default()
    };
    let request = node.request(message, None);
    let operators = read_response(node.registration().list_registrations(request).await)?;
    Ok((policy, operators.registrations.len()))
}

fn assess(policy: &Policy, operators: usize) -> Check {
    if let Some(problem) = policy.waivers_problem(operators) {
        let next = "register another operator: tidemark caller register";
        return Check::problem(Level::Warning, NAME, problem, next);
    }
    if policy.two_operator_waivers {
        let found = "waiving a theft, or the retirement of a key or secret, takes two operators";
        return Check::ok(NAME, found);
    }
    let mut next = "add two_operator_waivers = true with tidemark policy set".to_owned();
    if operators < policy.operators_for_waivers() {
        next.insert_str(0, "register another operator, and then ");
    }
    // Only a suggestion: a warning would change the exit code for every upgraded cluster.
    let found = "one operator can waive a branch's report of a theft, or its retirement of a key";
    Check {
        next: Some(next),
        ..Check::ok(NAME, found)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_setting_is_suggested_and_warns_only_without_a_spare_operator() {
        let check = |two_operator_waivers, operators| {
            let policy = Policy {
                two_operator_waivers,
                ..Policy::default()
            };
            let check = assess(&policy, operators);
            (check.level, check.next.unwrap_or_default())
        };
        for (is_on, operators, level, start) in [
            (false, 3, Level::Ok, "add two_operator_waivers = true"),
            (false, 2, Level::Ok, "register another operator, and then"),
            (true, 2, Level::Warning, "register another operator:"),
        ] {
            let (found, next) = check(is_on, operators);
            assert_eq!(found, level, "{next}");
            assert!(next.starts_with(start), "{next}");
        }
        assert_eq!(check(true, 3), (Level::Ok, String::new()));
    }
}
