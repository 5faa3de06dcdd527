//! Probes the public addresses, as `status` does.

use proto::health::Code;
use proto::operator::v1::GetStatusResponse;

use super::Check;
use super::findings::from_finding;
use crate::profile::Profile;

pub(super) async fn checks(profile: &Profile, status: &GetStatusResponse) -> Vec<Check> {
    let name = Code::AddressUnreachable.check();
    let known = std::future::ready(Ok(status.clone()));
    let assessment = match Box::pin(toolkit::public::assess(profile, known)).await {
        Ok(joined) => joined.assessment.unwrap_or_default(),
        Err(failure) => return vec![Check::not_run(name, &failure)],
    };
    let findings = assessment.findings.into_iter();
    let passed = assessment.passed_checks.into_iter();
    findings
        .flat_map(|finding| from_finding(&finding))
        .chain(passed.map(|check| Check::ok(&check.check, check.observed)))
        .filter(|check| check.name == name)
        .collect()
}
