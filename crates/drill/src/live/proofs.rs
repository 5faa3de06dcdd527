//! The proof steps of a live drill. Each runs once, and its statements are kept in the journal.

use evidence::Verdict;
use toolkit::exit::Failure;

use super::runner::Runner;
use crate::statements::{Attested, Attestors};

const BOUNDARY: &str = "Prove that the branch starts at the boundary";
pub(super) const READINESS: &str = "Prove that the secondary is ready for a real failover";
const BRANCH_FILES: &str = "Prove that the branch's files are gone, and any wrapped keys open";
const DISCARDS: &str = "Prove that the discard list is exact";
const INITIATIONS: &str = "Prove that every initiation is carried forward";
const AGREEMENT: &str = "Prove that the nodes agree with each other and with a replay";

/// Runs a check as a step, unless an earlier run did.
async fn prove(
    runner: &mut Runner<'_>,
    title: &str,
    check: impl AsyncFnOnce(Attestors) -> Result<Attested, Failure>,
) -> Result<(), Failure> {
    if runner.has_done(title) {
        return Ok(());
    }
    let (step, flags) = (runner.begin(title), runner.flags);
    let nodes = Attestors::new(&flags.connection, &runner.session, flags.settle)?;
    let Attested { statements, proofs } = Box::pin(check(nodes)).await?;
    runner.journal.record.statements.extend(statements);
    let verdicts = proofs.iter();
    let verdicts = verdicts.map(|proof| format!("{} {}", proof.id, proof.result.word()));
    runner.end_with_proofs(step, &proofs, &verdicts.collect::<Vec<_>>().join("; "))
}

/// Whether the boundary proof (I1) failed. The drill then stops, and leaves the session as it is.
pub(super) fn boundary_failed(runner: &Runner<'_>) -> bool {
    let mut steps = runner.journal.record.steps.iter();
    steps.any(|step| step.title == BOUNDARY && step.result == Verdict::Fail)
}

/// Proves that the branch starts at the boundary (I1). Returns whether the proof holds.
pub(super) async fn boundary(runner: &mut Runner<'_>, centre: &str) -> Result<bool, Failure> {
    prove(runner, BOUNDARY, async |nodes| nodes.boundary(centre).await).await?;
    Ok(!boundary_failed(runner))
}

/// Proves that the centre's keys, certificates and mail relay work. Its branch must be running.
pub(super) async fn readiness(runner: &mut Runner<'_>, centre: &str) -> Result<(), Failure> {
    prove(runner, READINESS, async |nodes| {
        nodes.readiness(centre).await
    })
    .await
}

/// Proves that no node has kept the branch's files.
pub(super) async fn branch_files(runner: &mut Runner<'_>) -> Result<(), Failure> {
    prove(runner, BRANCH_FILES, async |nodes| {
        nodes.branch_files().await
    })
    .await
}

/// Proves that the discard list is exact (I5).
pub(super) async fn discards(runner: &mut Runner<'_>, centre: &str) -> Result<(), Failure> {
    prove(runner, DISCARDS, async |nodes| nodes.discards(centre).await).await
}

/// Proves that 2FA set-ups were carried forward (I3), and that the nodes agree with each other and
/// with a replay (I4).
pub(super) async fn main_line(runner: &mut Runner<'_>) -> Result<(), Failure> {
    prove(runner, INITIATIONS, async |nodes| nodes.initiations().await).await?;
    prove(runner, AGREEMENT, async |nodes| nodes.agreement().await).await
}
