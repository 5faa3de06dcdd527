//! The scenario file format: one step per line, followed by its recorded facts, indented.

use std::fmt;
use std::path::Path;

use super::facts::Facts;
use super::read;

/// A list of steps.
pub(super) struct Scenario {
    pub(super) steps: Vec<Step>,
}

/// A command, a directive or a comment.
pub(super) struct Step {
    pub(super) line: String,
    pub(super) facts: Facts,
}

impl Scenario {
    pub(super) fn read(path: &Path) -> Self {
        let mut steps: Vec<Step> = Vec::new();
        for line in read(path).lines() {
            match (line.strip_prefix("    "), steps.last_mut()) {
                (Some(fact), Some(step)) => {
                    step.facts.insert(fact.to_owned());
                }
                _ => steps.push(Step {
                    line: line.to_owned(),
                    facts: Facts::new(),
                }),
            }
        }
        assert!(!steps.is_empty(), "{} has no steps", path.display());
        Self { steps }
    }
}

impl fmt::Display for Scenario {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for step in &self.steps {
            writeln!(f, "{}", step.line)?;
            for fact in &step.facts {
                writeln!(f, "    {fact}")?;
            }
        }
        Ok(())
    }
}

impl Step {
    /// Splits the line into words; double quotes keep spaces. A comment has no words.
    pub(super) fn words(&self) -> Vec<&str> {
        let mut words = Vec::new();
        if !self.line.starts_with('#') {
            for (index, part) in self.line.split('"').enumerate() {
                if index % 2 == 0 {
                    words.extend(part.split_whitespace());
                } else {
                    words.push(part);
                }
            }
        }
        words
    }
}
