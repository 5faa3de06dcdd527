//! The scenario file format: one step per line, followed by its recorded facts, indented.

use std::collections::BTreeSet;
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
    /// The last command up to here, without its arguments, such as `tidemark key list`.
    command: String,
}

impl Scenario {
    pub(super) fn read(path: &Path) -> Self {
        let mut steps: Vec<Step> = Vec::new();
        for line in read(path).lines() {
            match (line.strip_prefix("    "), steps.last_mut()) {
                (Some(fact), Some(step)) => {
                    step.facts.insert(fact.to_owned());
                }
                (_, last) => {
                    let earlier = last.map(|step| step.command.clone());
                    steps.push(Step {
                        line: line.to_owned(),
                        facts: Facts::new(),
                        command: command_name(line).or(earlier).unwrap_or_default(),
                    });
                }
            }
        }
        assert!(!steps.is_empty(), "{} has no steps", path.display());
        Self { steps }
    }

    /// The names of all recorded results.
    pub(super) fn names(&self) -> BTreeSet<String> {
        let mut names = BTreeSet::new();
        for step in &self.steps {
            names.extend(step.outcome_name());
            names.extend(step.facts.iter().map(|fact| step.fact_name(fact)));
        }
        names
    }
}

/// The first one or two words of the command on a line. A directive or a comment has none.
fn command_name(line: &str) -> Option<String> {
    let (expected, arguments) = line.split_once(' ')?;
    let is_word = |word: &&str| word.starts_with(|first: char| first.is_ascii_lowercase());
    let words = Vec::from_iter(arguments.split(' ').take(2).take_while(is_word));
    (!expected.starts_with(['@', '#'])).then(|| format!("tidemark {}", words.join(" ")))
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
    /// The name, in an upgrade step, of a command's exit code or of a test of its output.
    pub(super) fn outcome_name(&self) -> Option<String> {
        match self.line.split_once(' ')? {
            ("@prints" | "@omits", _) => Some(format!("{} {}", self.command, self.line)),
            (first, _) if first.starts_with(['@', '#']) => None,
            (_, arguments) => Some(format!("tidemark {arguments} (exit code)")),
        }
    }

    /// The name of a fact in an upgrade step. It has no array indexes.
    pub(super) fn fact_name(&self, fact: &str) -> String {
        match self.words()[..] {
            ["@metrics", ..] => fact.split_once(' ').unwrap().1.to_owned(),
            ["@get", path, ..] => format!("GET {path} {fact}"),
            ["@post", path, ..] => format!("POST {path} {fact}"),
            _ => {
                let parts = fact.split_inclusive('[');
                let parts = parts.map(|part| part.trim_start_matches(|c: char| c.is_ascii_digit()));
                format!("{} {}", self.command, String::from_iter(parts))
            }
        }
    }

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
