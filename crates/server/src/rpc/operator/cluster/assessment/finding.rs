//! A finding and its next step, as the checks build them.

use domain::{NodeId, State, UnixMs};
use proto::health::Code;
use proto::operator::v1::{
    FindingImpact as Impact, HealthFinding, NextStep, PassedCheck, StepKind, Verdict,
};

use crate::convert;

/// A finding describes at most this many things of one kind.
const DESCRIBED_MAX: usize = 5;

/// Joins the first few descriptions, and counts the others.
pub(super) fn some_of(descriptions: &[String]) -> String {
    match descriptions.split_at_checked(DESCRIBED_MAX) {
        Some((first, others @ [_, ..])) => {
            format!("{}; and {} more", first.join("; "), others.len())
        }
        Some(_) | None => descriptions.join("; "),
    }
}

/// The step that resolves a finding.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Step(pub(super) NextStep);

impl Step {
    fn new(kind: StepKind, text: String) -> Self {
        Self(NextStep {
            kind: kind.into(),
            text,
            ..NextStep::default()
        })
    }

    pub(super) fn wait(text: impl Into<String>) -> Self {
        Self::new(StepKind::Wait, text.into())
    }

    pub(super) fn physical(text: impl Into<String>) -> Self {
        Self::new(StepKind::Physical, text.into())
    }

    /// One operator runs `tidemark` with these arguments, which are separated by spaces.
    pub(super) fn command(text: impl Into<String>, arguments: &str) -> Self {
        Self::new(StepKind::Command, text.into()).or_run(arguments)
    }

    /// Adds a command as the last resort of a step that is no command itself.
    pub(super) fn or_run(mut self, arguments: &str) -> Self {
        let words = std::iter::once("tidemark").chain(arguments.split_whitespace());
        self.0.command = words.map(str::to_owned).collect();
        self.0.operator_count = 1;
        self
    }

    /// Adds `--reason` to the command.
    pub(super) fn reason(mut self, reason: impl Into<String>) -> Self {
        self.0.command.push("--reason".to_owned());
        self.0.command.push(reason.into());
        self
    }

    /// Sets the number of operators who must run the command, if there is one.
    pub(super) fn by_operators(mut self, count: u32) -> Self {
        if !self.0.command.is_empty() {
            self.0.operator_count = count;
        }
        self
    }

    /// Names the fact without which the command could do harm.
    pub(super) fn check_first(mut self, fact: impl Into<String>) -> Self {
        self.0.check_first = fact.into();
        self
    }
}

/// One problem, or one note.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Finding {
    pub(super) code: Code,
    pub(super) impact: Impact,
    pub(super) observed: String,
    pub(super) next: Option<Step>,
    pub(super) effect: &'static str,
    /// Another name under which `doctor` lists it; usually empty.
    pub(super) second_check: &'static str,
    check: &'static str,
    precheck: Impact,
    runbook: &'static str,
    since: Option<UnixMs>,
    nodes: Vec<NodeId>,
}

impl Finding {
    pub(super) fn new(code: Code, impact: Impact, observed: impl Into<String>) -> Self {
        let effect = match impact {
            Impact::Note | Impact::Unspecified => "this alone does not affect people",
            Impact::Attention => "this alone does not affect people yet",
            Impact::Redundancy => "a spare node is missing",
            Impact::Service => "logins or changes can fail",
            Impact::Diverged => "nodes can give different responses",
        };
        Self {
            code,
            impact,
            observed: observed.into(),
            next: None,
            effect,
            second_check: "",
            check: code.check(),
            precheck: Impact::Unspecified,
            runbook: code.runbook(),
            since: None,
            nodes: Vec::new(),
        }
    }

    /// A note that matters only before a planned operation, as much as `precheck` states.
    pub(super) fn upkeep(code: Code, precheck: Impact, observed: impl Into<String>) -> Self {
        Self::new(code, Impact::Note, observed).precheck(precheck)
    }

    pub(super) fn step(mut self, step: Step) -> Self {
        self.next = Some(step);
        self
    }

    pub(super) fn effect(mut self, effect: &'static str) -> Self {
        self.effect = effect;
        self
    }

    pub(super) fn precheck(mut self, impact: Impact) -> Self {
        self.precheck = impact;
        self
    }

    /// Lists it in `doctor` under another name than its code's.
    pub(super) fn under(mut self, check: &'static str) -> Self {
        self.check = check;
        self
    }

    pub(super) fn runbook(mut self, runbook: &'static str) -> Self {
        self.runbook = runbook;
        self
    }

    pub(super) fn since(mut self, since: Option<UnixMs>) -> Self {
        self.since = since;
        self
    }

    pub(super) fn about(mut self, nodes: &[NodeId]) -> Self {
        self.nodes = nodes.to_vec();
        self
    }

    /// Its entry in `reasons`.
    pub(super) fn reason(&self) -> String {
        let mut text = format!("{}: {}", self.code, self.observed);
        if let Some(Step(next)) = &self.next {
            text = format!("{text}: {}", next.sentence());
        }
        if self.impact.verdict() == Verdict::Error {
            text = format!("{text}; see {}", self.runbook);
        }
        text
    }

    /// Converts it, with times in the cluster's zone.
    pub(super) fn message(&self, state: &State) -> HealthFinding {
        let zone = &state.calendar().zone;
        HealthFinding {
            code: self.code.as_str().to_owned(),
            impact: self.impact.into(),
            precheck_impact: self.precheck.into(),
            effect: self.effect.to_owned(),
            observed: zone.localise(&self.observed),
            next: self.next.clone().map(|Step(next)| NextStep {
                text: zone.localise(&next.text),
                ..next
            }),
            runbook: self.runbook.to_owned(),
            check: self.check.to_owned(),
            second_check: self.second_check.to_owned(),
            since_time: self.since.map(convert::time),
            node_ids: self.nodes.iter().map(|node| node.0).collect(),
        }
    }
}

/// The results of the checks so far.
#[derive(Debug, Default)]
pub(super) struct Findings {
    pub(super) all: Vec<Finding>,
    observations: Vec<(&'static str, String)>,
    passes: Vec<PassedCheck>,
}

impl Findings {
    pub(super) fn add(&mut self, finding: Finding) {
        self.all.push(finding);
    }

    pub(super) fn has(&self, code: Code) -> bool {
        self.all.iter().any(|one| one.code == code)
    }

    /// Records the result of the check that `code` belongs to, in case that it has no finding.
    pub(super) fn otherwise(&mut self, code: Code, observed: impl Into<String>) {
        self.otherwise_under(code.check(), observed);
    }

    /// Records the result of the named check, in case that it has no finding.
    pub(super) fn otherwise_under(&mut self, check: &'static str, observed: impl Into<String>) {
        self.observations.push((check, observed.into()));
    }

    /// Records a good result that stands beside the check's findings. `advice` may be empty.
    pub(super) fn pass(&mut self, check: &str, observed: impl Into<String>, advice: &str) {
        self.passes.push(PassedCheck {
            check: check.to_owned(),
            observed: observed.into(),
            advice: advice.to_owned(),
        });
    }

    /// The checks that ran, and have no finding.
    pub(super) fn passed(&self, state: &State) -> Vec<PassedCheck> {
        let has_passed = |check: &str| {
            (self.all.iter()).all(|one| one.check != check && one.second_check != check)
        };
        let mut passed: Vec<PassedCheck> = (self.observations.iter())
            .filter(|(check, _)| has_passed(check))
            .map(|(check, observed)| PassedCheck {
                check: (*check).to_owned(),
                observed: observed.clone(),
                advice: String::new(),
            })
            .chain(self.passes.iter().cloned())
            .collect();
        for one in &mut passed {
            one.observed = state.calendar().zone.localise(&one.observed);
        }
        passed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reason_starts_with_its_code_and_names_the_fact_before_the_command() {
        let step = Step::physical("start east; if it is lost, promote west")
            .or_run("centre promote --to west --accept-split-brain")
            .reason("east is lost")
            .by_operators(2)
            .check_first("east is off");
        let finding = Finding::new(Code::ServiceDown, Impact::Service, "no leader").step(step);
        assert_eq!(
            finding.reason(),
            "SERVICE_DOWN: no leader: start east; if it is lost, promote west; first check that \
             east is off; two operators run tidemark centre promote --to west \
             --accept-split-brain --reason 'east is lost'; see \
             docs/runbooks/alerts.md#nobody-serves"
        );
    }

    #[test]
    fn each_command_has_its_own_severity() {
        let verdicts = |finding: Finding| {
            let message = finding.message(&State::default());
            (message.status_verdict(), message.doctor_verdict())
        };
        let due = Finding::new(Code::ServiceDown, Impact::Service, "").precheck(Impact::Attention);
        assert_eq!(verdicts(due), (Verdict::Error, Verdict::Warning));
        let node = Finding::new(Code::NodeUnreachable, Impact::Redundancy, "");
        assert_eq!(verdicts(node), (Verdict::Warning, Verdict::Error));
        let upgrade = Finding::upkeep(Code::VersionsDiffer, Impact::Attention, "");
        assert_eq!(verdicts(upgrade), (Verdict::Ok, Verdict::Warning));
    }

    #[test]
    fn check_passes_only_without_a_finding() {
        let mut findings = Findings::default();
        findings.otherwise(Code::NodeStalled, "no node is stalled or frozen");
        assert_eq!(findings.passed(&State::default()).len(), 1);
        findings.add(Finding::new(Code::NodeFrozen, Impact::Service, ""));
        assert!(findings.passed(&State::default()).is_empty());
    }
}
