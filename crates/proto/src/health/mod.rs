//! What the readers of a status share: the catalogue of findings, each command's severity for a
//! finding, and a few measures of the nodes. The nodes make the findings themselves.

use crate::line::v1::LineReference;
use crate::operator::v1::{
    FindingImpact, HealthFinding, LineStatus, NextStep, NodeStatus, Verdict,
};

mod code;
pub mod hosts;
pub mod views;

pub use code::Code;

/// A node that is more entries behind than this is still catching up.
pub const LAG_MAX: u64 = 1_000;
/// The reason that a node with a hung disk gives its peers and its probes.
pub const DISK_HUNG: &str = "the node's disk has not finished a write for 5 s; check its storage";

impl FindingImpact {
    /// The verdict on the running service, as `status` and the status page show it.
    #[must_use]
    pub fn verdict(self) -> Verdict {
        match self {
            Self::Note => Verdict::Ok,
            Self::Attention | Self::Redundancy | Self::Unspecified => Verdict::Warning,
            Self::Service | Self::Diverged => Verdict::Error,
        }
    }

    /// The verdict on starting a planned operation.
    #[must_use]
    pub fn before_operation(self) -> Verdict {
        match self {
            Self::Note => Verdict::Ok,
            Self::Attention | Self::Unspecified => Verdict::Warning,
            Self::Redundancy | Self::Service | Self::Diverged => Verdict::Error,
        }
    }
}

impl HealthFinding {
    /// Whether it has this code.
    #[must_use]
    pub fn is(&self, code: Code) -> bool {
        self.code == code.as_str()
    }

    /// Its severity in `status` and on the status page.
    #[must_use]
    pub fn status_verdict(&self) -> Verdict {
        self.impact().verdict()
    }

    /// Its severity in `doctor`, which decides whether a planned operation may start.
    #[must_use]
    pub fn doctor_verdict(&self) -> Verdict {
        if self.precheck_impact() == FindingImpact::Unspecified {
            return self.impact().before_operation();
        }
        self.precheck_impact().before_operation()
    }
}

impl NextStep {
    /// The command as a line for a shell; empty if the step has none.
    #[must_use]
    pub fn command_line(&self) -> String {
        let words = self
            .command
            .iter()
            .map(|word| printed_text::shell_word(word));
        Vec::from_iter(words).join(" ")
    }

    /// The whole step in one sentence. The fact to check always comes before the command.
    #[must_use]
    pub fn sentence(&self) -> String {
        if self.command.is_empty() {
            return self.text.clone();
        }
        let mut parts = vec![self.text.clone()];
        if !self.check_first.is_empty() {
            parts.push(format!("first check that {}", self.check_first));
        }
        let who = match self.operator_count {
            0 | 1 => "run".to_owned(),
            2 => "two operators run".to_owned(),
            count => format!("{count} operators run"),
        };
        parts.push(format!("{who} {}", self.command_line()));
        parts.retain(|part| !part.is_empty());
        parts.join("; ")
    }
}

/// Whether a majority of the centre's nodes is reachable.
#[must_use]
pub fn has_quorum(nodes: &[NodeStatus], centre: &str) -> bool {
    let members = nodes.iter().filter(|node| node.centre == centre);
    members.clone().filter(|node| node.reachable).count() > members.count() / 2
}

/// How many entries `line` is behind the furthest of `nodes` on the same line and epoch. `None` if
/// no node has applied an entry there.
#[must_use]
pub fn lag(nodes: &[NodeStatus], line: &LineStatus) -> Option<u64> {
    let applied = |line: &LineStatus| Some(line.applied_log_id?.index);
    let lines = nodes.iter().flat_map(|node| &node.lines);
    let same = lines.filter(|other| other.line == line.line);
    let furthest = same.filter_map(applied).max()?;
    Some(furthest.saturating_sub(applied(line).unwrap_or(0)))
}

/// Names a line as the nodes' logs do: `main`, or the branch with its shortened genesis digest.
#[must_use]
pub fn line_name(line: Option<&LineReference>) -> String {
    let name = line.map_or("-", |line| &line.line);
    let branch = || {
        let (session, genesis) = name.strip_prefix("branch/")?.rsplit_once('/')?;
        let (start, end) = (genesis.get(..4)?, genesis.get(62..)?);
        Some(format!("branch {session} ({start}…{end})"))
    };
    branch().unwrap_or_else(|| name.to_owned())
}
