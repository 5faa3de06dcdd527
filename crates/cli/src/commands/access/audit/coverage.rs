//! Reports the records that an audit result lacks, in its JSON, on stderr and by the exit code.

use std::ops::Range;

use domain::UnixMs;
use evidence::export::ExportSummary;
use evidence::export::joined::{MAIN, TrailExtent};
use proto::audit::v1::{AuditCoverage, AuditGap, AuditGapKind};
use serde::{Serialize, Serializer};
use serde_json::{Value, json};

use crate::exit::{Exit, Failure};
use crate::render::Output;

/// The gaps of a result. In JSON it is the keys `partial` and `gaps`.
#[derive(Debug, Default)]
pub(super) struct Coverage {
    gaps: Vec<AuditGap>,
    /// The user's limit cut the result short.
    truncated: bool,
    /// Whether another file could fill the gaps, and not another node.
    is_of_files: bool,
}

impl From<AuditCoverage> for Coverage {
    fn from(coverage: AuditCoverage) -> Self {
        Self {
            gaps: coverage.gaps,
            ..Self::default()
        }
    }
}

impl Serialize for Coverage {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut document = json!({});
        self.add_to(&mut document);
        document.serialize(serializer)
    }
}

/// Refuses an export from a node of release 0.6.0 that leaves out the epochs before a promotion. That
/// node sends them only for a field that is now reserved, and names it in the gap.
pub(super) fn require_all_epochs(coverage: Option<&AuditCoverage>) -> Result<(), Failure> {
    let mut gaps = coverage.iter().flat_map(|coverage| &coverage.gaps);
    if gaps.any(|gap| gap.description.ends_with("set all_epochs")) {
        return Err(from_previous_release(
            "the epochs before the last promotion",
        ));
    }
    Ok(())
}

/// The refusal of a file in which a node that is not upgraded yet would leave something out.
pub(super) fn from_previous_release(missing: &str) -> Failure {
    let what = format!("this node runs release 0.6.0, and would leave out {missing}");
    Failure::pre_check(what)
        .next("choose an upgraded node with --node, or use the CLI of release 0.6.0")
}

/// A gap as JSON.
pub(super) fn gap_document(gap: &AuditGap) -> Value {
    let kind = match gap.kind() {
        AuditGapKind::Missing | AuditGapKind::Unspecified => "missing",
        AuditGapKind::BeforeRestore => "before-restore",
        AuditGapKind::AfterFencing => "after-fencing",
        AuditGapKind::Dropped => "dropped",
        AuditGapKind::Archived => "archived",
    };
    json!({
        "kind": kind, "first": gap.first_sequence, "end": gap.end_sequence,
        "description": gap.description,
    })
}

impl Coverage {
    /// For a main line's trail whose first record is `first`.
    fn starting_at(first: u64, restored: bool) -> Self {
        let Some(last) = first.checked_sub(1) else {
            return Self::default();
        };
        let (kind, cause) = match restored {
            true => (
                AuditGapKind::BeforeRestore,
                "are in the cluster whose backup this cluster was restored from",
            ),
            false => (
                AuditGapKind::Missing,
                "precede a promotion or are archived, and are not included",
            ),
        };
        let gaps = vec![AuditGap {
            line: "main".to_owned(),
            kind: kind.into(),
            first_sequence: 0,
            end_sequence: Some(first),
            description: format!("records 0 to {last} of main {cause}"),
        }];
        AuditCoverage { gaps }.into()
    }

    /// The gaps that an export shows by itself.
    pub(super) fn from_chain(whole: &ExportSummary) -> Self {
        match whole.starts_late() {
            true => Self::starting_at(whole.first, whole.restored),
            false => Self::default(),
        }
    }

    /// The gaps of joined files that may have records of this period.
    pub(super) fn from_extent(extent: &TrailExtent, line: &str, period: &Range<UnixMs>) -> Self {
        // Only a restore starts the main line late without a hole.
        let is_restored = line == MAIN && extent.holes.iter().all(|hole| hole.after.is_some());
        let first = extent.first.filter(|_| is_restored).unwrap_or_default();
        let mut coverage = Self::starting_at(first, true);
        coverage.is_of_files = true;
        let mut add = |first_sequence, end_sequence, description| {
            coverage.gaps.push(AuditGap {
                line: line.to_owned(),
                kind: AuditGapKind::Missing.into(),
                first_sequence,
                end_sequence,
                description,
            });
        };
        let ends_after = |time: Option<UnixMs>| time.is_none_or(|time| time < period.end);
        for hole in &extent.holes {
            let Range { start, end } = hole.records;
            let is_in_period =
                ends_after(hole.after) && hole.before.is_none_or(|time| period.start <= time);
            // The times in a truncated part are not signed, so they cannot rule a gap out.
            if is_in_period || !extent.is_signed() {
                let (last, next) = (end.saturating_sub(1), &hole.next_part);
                let text = format!(
                    "an archive is missing before {next}: no file has records {start} to {last}"
                );
                add(start, Some(end), text);
            }
        }
        if let Some(cut) = &extent.cut_end {
            let (part, end) = (&cut.part, extent.end);
            let text = format!("{part} is truncated: no file has the records from {end} on");
            add(end, None, text);
        }
        coverage
    }

    /// Notes that the files end at the record `end`, before the requested period does.
    pub(super) fn add_end_of_files(&mut self, line: &str, end: u64, time: &str) {
        self.gaps.push(AuditGap {
            line: line.to_owned(),
            kind: AuditGapKind::Missing.into(),
            first_sequence: end,
            end_sequence: None,
            description: format!("the files end at {time}, so later records are not included"),
        });
    }

    /// Keeps only the gap of a fenced node. Files may fill the others.
    pub(super) fn into_fencing(mut self) -> Self {
        self.gaps
            .retain(|gap| gap.kind() == AuditGapKind::AfterFencing);
        self
    }

    /// Adds the gaps of another page or node.
    pub(super) fn merge(&mut self, other: Self) {
        for gap in other.gaps {
            if !self.gaps.contains(&gap) {
                self.gaps.push(gap);
            }
        }
    }

    /// Notes that the archives were verified too.
    pub(super) fn add_archives(&mut self) {
        self.gaps.retain(|gap| gap.kind() != AuditGapKind::Archived);
    }

    /// Notes that the user's limit cut the result short.
    pub(super) fn truncate(&mut self) {
        self.truncated = true;
    }

    pub(super) fn is_truncated(&self) -> bool {
        self.truncated
    }

    pub(super) fn is_partial(&self) -> bool {
        self.truncated || !self.gaps.is_empty()
    }

    pub(super) fn is_fenced(&self) -> bool {
        self.has(AuditGapKind::AfterFencing)
    }

    fn has(&self, kind: AuditGapKind) -> bool {
        self.gaps.iter().any(|gap| gap.kind() == kind)
    }

    /// Adds `partial` and `gaps` to a JSON object.
    pub(super) fn add_to(&self, document: &mut Value) {
        if let Some(fields) = document.as_object_mut() {
            fields.insert("partial".to_owned(), self.is_partial().into());
            fields.insert(
                "gaps".to_owned(),
                self.gaps.iter().map(gap_document).collect(),
            );
        }
    }

    /// The text of each gap.
    pub(super) fn descriptions(self) -> impl Iterator<Item = String> {
        self.gaps.into_iter().map(|gap| gap.description)
    }

    /// One line for each gap.
    pub(super) fn notes(&self) -> impl Iterator<Item = String> {
        self.gaps.iter().map(|gap| match gap.kind() {
            AuditGapKind::Dropped => gap.description.clone(),
            AuditGapKind::Archived => {
                format!("partial: {}; --archives reads them", gap.description)
            }
            AuditGapKind::Unspecified
            | AuditGapKind::Missing
            | AuditGapKind::BeforeRestore
            | AuditGapKind::AfterFencing => format!("partial: {}", gap.description),
        })
    }

    /// Fails if another node or file could add more. No node has archived records, or those from before a
    /// restore.
    pub(super) fn verdict(&self) -> Result<(), Failure> {
        let next = if self.has(AuditGapKind::Missing) && self.is_of_files {
            "add the files that have those records with --archives"
        } else if self.has(AuditGapKind::Missing) {
            "try again, or use another node with --node; tidemark doctor shows which nodes lack \
             a trail"
        } else if self.is_fenced() {
            "use a node of the new primary with --node"
        } else {
            return Ok(());
        };
        Err(Failure::new(Exit::Loss, "the result is partial").next(next))
    }

    /// Prints the notes and returns the verdict.
    pub(super) fn report(&self, output: Output) -> Result<(), Failure> {
        self.notes().for_each(|note| output.note(&note));
        self.verdict()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_records_that_another_node_can_have_change_the_exit_code() {
        let outcome = |coverage: Coverage| {
            let exit = coverage.verdict().err().map(|failure| failure.exit);
            (coverage.is_partial(), exit)
        };
        assert_eq!(outcome(Coverage::starting_at(0, false)), (false, None));
        assert_eq!(outcome(Coverage::starting_at(9, true)), (true, None));
        let promoted = Coverage::starting_at(9, false);
        assert_eq!(outcome(promoted), (true, Some(Exit::Loss)));
        let mut limited = Coverage::default();
        limited.truncate();
        assert_eq!(outcome(limited), (true, None));
    }

    #[test]
    fn export_without_earlier_epochs_is_refused_but_another_gap_is_not() {
        let check = |description: &str| {
            let gaps = vec![AuditGap {
                description: description.to_owned(),
                ..AuditGap::default()
            }];
            require_all_epochs(Some(&AuditCoverage { gaps }))
        };
        assert!(check("earlier epochs were not requested: set all_epochs").is_err());
        assert!(check("records 0 to 9 of main are archived").is_ok());
    }
}
