//! Probes the profile's public addresses, because the drill's own logins go straight to the nodes.

use evidence::Verdict;

use super::runner::Runner;
use toolkit::exit::Failure;
use toolkit::profile::Profile;

/// Records one step, which fails if an address is unreachable. The drill's other proofs still run.
pub(super) async fn check(runner: &mut Runner<'_>) -> Result<(), Failure> {
    let step = runner.begin("Probe the public addresses");
    let profile = Profile::read(&runner.flags.connection.profile)?;
    let status = async { Ok(runner.status().await?.unwrap_or_default()) };
    let (_, report) = Box::pin(toolkit::public::probe(&profile, status)).await?;
    let probed = report.checks.iter();
    let probed = Vec::from_iter(probed.filter(|_| !profile.file().public.outside));
    let mut details = Vec::from_iter(probed.iter().map(ToString::to_string));
    details.extend(
        report
            .unchecked()
            .map(|gaps| format!("not checked: {gaps}")),
    );
    if details.is_empty() {
        details.push("the profile says that there are none".to_owned());
    }
    let result = if probed.is_empty() {
        Verdict::NotTested
    } else {
        Verdict::of(!probed.iter().any(|check| check.outcome.is_down()))
    };
    runner.end_as(step, result, &details.join("; "))
}
