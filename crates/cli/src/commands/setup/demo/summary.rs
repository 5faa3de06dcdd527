//! The demo's closing summary: the drill's results, in words that need no glossary.

use drill::scenario::Drill;
use drill::scenario::file::action::Action;
use evidence::summary::Report;
use evidence::{Proof, Verdict, counted};
use proto::ErrorReason;

/// Lists each claim beside the verdict of the proofs or steps that test it.
pub(super) fn render(drill: &Drill, report: &Report) -> String {
    let proved = |ids: &[&str]| proofs_verdict(&report.proofs, ids);
    let discarded = format!(
        "Ending the drill discarded exactly what was changed there ({}).",
        counted(report.forgotten.len(), "change")
    );
    let carried = format!(
        "Two-factor logins that were set up before the drill still work ({}).",
        counted(report.carried.len(), "account")
    );
    let claims = [
        (
            proved(&["I1"]),
            "The second data centre started from an exact copy of the first.",
        ),
        (proved(&["I5", "branch gone"]), discarded.as_str()),
        (proved(&["I3"]), carried.as_str()),
        (
            proved(&["I6"]),
            "Nobody who logged in during the drill is still logged in.",
        ),
        (
            removals_verdict(drill, report),
            "Credentials that were reported stolen during the drill stay blocked.",
        ),
        (
            proved(&["nodes, full", "nodes, account", "I4"]),
            "All servers hold the same data, and replaying their log gives the same accounts.",
        ),
        (
            proved(&["R51"]),
            "The audit trail shows every login of the test.",
        ),
    ];
    let outcome = if report.severity().is_none() {
        "passed"
    } else {
        "FAILED"
    };
    let mut text = format!(
        "\nThe drill, a rehearsal of moving all logins to a second data centre, {outcome}:"
    );
    for (verdict, claim) in claims {
        text.push_str(&format!("\n  {}  {claim}", verdict.word()));
    }
    text
}

/// Passes only if there is a verdict, and all of them pass.
fn combine(verdicts: impl Iterator<Item = Verdict>) -> Verdict {
    let worst = verdicts.max_by_key(|verdict| match verdict {
        Verdict::Pass => 0,
        Verdict::NotTested => 1,
        Verdict::Fail => 2,
    });
    worst.unwrap_or(Verdict::NotTested)
}

fn proofs_verdict(proofs: &[Proof], ids: &[&str]) -> Verdict {
    combine(ids.iter().map(|id| {
        let named = proofs.iter().filter(|proof| proof.id == *id);
        combine(named.map(|proof| proof.result))
    }))
}

/// I13 has no proof step. It is shown by a reported theft, then a rollover, and then a rejected
/// login of the same person. The signed bundle can still contradict it.
fn removals_verdict(drill: &Drill, report: &Report) -> Verdict {
    let (mut stolen, mut rolled_over) = (Vec::new(), false);
    let mut verdicts = Vec::new();
    for ((_, step), row) in drill.steps().zip(&report.steps) {
        let is_done = row.result == Verdict::Pass && step.refused.is_none();
        let must_fail = step.refused.as_deref() == Some(ErrorReason::CredentialsRejected.as_str());
        rolled_over |= is_done && matches!(step.action, Action::Rollover(_));
        if let Action::ReportStolen(args) = &step.action
            && is_done
            && !rolled_over
        {
            stolen.push(&args.person);
        }
        if let Action::Login(args) = &step.action
            && must_fail
            && rolled_over
            && stolen.contains(&&args.person)
        {
            verdicts.push(row.result);
        }
    }
    let signed = report.proofs.iter().filter(|proof| proof.id == "I13");
    combine(signed.map(|proof| proof.result).chain(verdicts))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_claim_passes_only_if_each_of_its_proofs_ran_and_passed() {
        let proofs = [
            Proof::from_check("I1", "", true),
            Proof::from_check("I5", "", true),
            Proof::from_check("I5", "", false),
            Proof::from_check("I6", "", true).not_tested("no live token"),
        ];
        assert_eq!(proofs_verdict(&proofs, &["I1"]), Verdict::Pass);
        assert_eq!(proofs_verdict(&proofs, &["I1", "I4"]), Verdict::NotTested);
        assert_eq!(proofs_verdict(&proofs, &["I6"]), Verdict::NotTested);
        assert_eq!(proofs_verdict(&proofs, &["I4", "I5"]), Verdict::Fail);
    }
}
