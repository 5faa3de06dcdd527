//! The upgrade steps of the release notes, which are the only way to drop a recorded name.
//!
//! A step is a row of a table with the heading `HEADING`. Its first cell has the names, in backticks,
//! as a failing check prints them. A name also covers the longer names that start with it, so a
//! command covers its flags and its output, and a JSON key its members.

use std::collections::BTreeSet;
use std::path::Path;

use super::scenario::Scenario;
use super::{NAME_LISTS, entries, file_name, last_release, list_names, read, releases};
use crate::cluster::repository;

const NOTES: &str = "docs/operate/releases.md";
const HEADING: &str = "| Gone | Upgrade step |";

/// The names that have an upgrade step.
#[derive(Default)]
pub(super) struct UpgradeSteps(Vec<String>);

/// The recorded names that one check has looked for.
#[derive(Default)]
pub(super) struct CheckedNames {
    pub(super) recorded: BTreeSet<String>,
    /// Those that this build lacks, in at least one place.
    pub(super) gone: BTreeSet<String>,
}

impl UpgradeSteps {
    /// The steps of all releases after the one in this folder.
    pub(super) fn since(release: &Path) -> Self {
        Self::parse(&read(&repository(NOTES)), file_name(release))
    }

    /// The notes have the newest release first.
    fn parse(notes: &str, release: &str) -> Self {
        let (later, _) = notes
            .split_once(&format!("\n## {release}\n"))
            .unwrap_or_else(|| panic!("{NOTES} has no section for {release}"));
        let mut names = Vec::new();
        for table in later.split(HEADING).skip(1) {
            let rows = table.lines().skip(2);
            for row in rows.map_while(|line| line.strip_prefix('|')) {
                let (gone, step) = row.split_once('|').unwrap_or_default();
                if step.contains(char::is_alphabetic) {
                    names.extend(gone.split('`').skip(1).step_by(2).map(str::to_owned));
                }
            }
        }
        Self(names)
    }

    pub(super) fn covers(&self, name: &str) -> bool {
        self.0.iter().any(|step| is_below(name, step))
    }

    pub(super) fn has_any(&self, prefix: &str) -> bool {
        self.0.iter().any(|step| step.starts_with(prefix))
    }

    /// Fails if a name is gone without a step, or has a step and is still there.
    pub(super) fn assert_match(&self, names: &CheckedNames, source: &Path) {
        let faults = self.faults(names);
        assert!(
            faults.is_empty(),
            "{} does not match the upgrade steps in {NOTES}:\n{}",
            source.display(),
            faults.join("\n")
        );
    }

    fn faults(&self, names: &CheckedNames) -> Vec<String> {
        let fault = |name: &String| match (names.gone.contains(name), self.covers(name)) {
            (true, false) => Some(format!("`{name}` is gone, and has no step")),
            (false, true) => Some(format!("`{name}` has a step, and is not gone")),
            _ => None,
        };
        names.recorded.iter().filter_map(fault).collect()
    }

    /// The steps' names that cover none of the recorded ones.
    fn unrecorded(&self, recorded: &BTreeSet<String>) -> Vec<&str> {
        let steps = self.0.iter().map(String::as_str);
        steps
            .filter(|step| !recorded.iter().any(|name| is_below(name, step)))
            .collect()
    }
}

fn is_below(name: &str, step: &str) -> bool {
    name.strip_prefix(step)
        .is_some_and(|rest| rest.is_empty() || rest.starts_with([' ', '.', '[']))
}

/// No other check would notice a misspelt name, because each reads only its own.
#[test]
fn every_upgrade_step_names_something_that_was_recorded() {
    let last = last_release();
    let mut recorded = super::protos::recorded_names();
    for file in NAME_LISTS {
        recorded.extend(list_names(file).into_keys());
    }
    for path in releases().iter().flat_map(|release| entries(release)) {
        let name = file_name(&path);
        let is_list = NAME_LISTS.contains(&name) || name == super::serde_names::FILE;
        if path.extension().is_some_and(|one| one == "txt") && !is_list {
            recorded.extend(Scenario::read(&path).names());
        }
    }
    let steps = UpgradeSteps::since(&last);
    let mut unrecorded = steps.unrecorded(&recorded);
    unrecorded.retain(|step| !super::previous_client::is_added_to_trail(step));
    assert!(unrecorded.is_empty(), "never recorded: {unrecorded:?}");
}

const EXAMPLE: &str = "# Releases

## 0.3.0

`tidemark status` is faster.

| Gone | Upgrade step |
|---|---|
| `tidemark key`, `OLD_REASON` | Use `tidemark keys`. |
| `scripts/old` | |

## 0.2.0

| Gone | Upgrade step |
|---|---|
| `node colour` | Delete the key. |

## 0.1.0
";

fn example_faults(release: &str, name: &str, is_gone: bool) -> Vec<String> {
    let names = CheckedNames {
        recorded: BTreeSet::from([name.to_owned()]),
        gone: is_gone.then(|| name.to_owned()).into_iter().collect(),
    };
    UpgradeSteps::parse(EXAMPLE, release).faults(&names)
}

#[test]
fn name_that_is_gone_passes_only_with_a_step_of_a_later_release() {
    for name in ["tidemark key", "tidemark key list --file", "OLD_REASON"] {
        assert_eq!(example_faults("0.2.0", name, true), [""; 0]);
    }
    assert_eq!(example_faults("0.1.0", "node colour", true), [""; 0]);
    // In an earlier release's table, in a row without a step, in a step's text, and outside the table.
    for name in [
        "node colour",
        "scripts/old",
        "tidemark keys",
        "tidemark status",
    ] {
        assert_eq!(
            example_faults("0.2.0", name, true),
            [format!("`{name}` is gone, and has no step")]
        );
    }
}

#[test]
fn step_for_a_name_that_remains_or_never_existed_is_reported() {
    assert_eq!(
        example_faults("0.2.0", "tidemark key list", false),
        ["`tidemark key list` has a step, and is not gone"]
    );
    let recorded = BTreeSet::from(["tidemark key list".to_owned()]);
    let steps = UpgradeSteps::parse(EXAMPLE, "0.2.0");
    assert_eq!(steps.unrecorded(&recorded), ["OLD_REASON"]);
}

#[test]
fn scenario_passes_only_if_the_steps_cover_exactly_its_changed_results() {
    let scenario = "0 init --dir cluster --nodes 1 --always-open\n\
        0 key list --file cluster/nodes/1/keys.toml\n    .keys array\n    .colour string\n\
        =0 key list --file cluster/nodes/1/keys.toml\n    .keys[0].purpose = \"paint\"\n\
        @prints violet\n\
        0 key list --colour\n";
    let changed = [
        "tidemark key list .colour",
        "tidemark key list .keys[].purpose = \"paint\"",
        "tidemark key list @prints violet",
        "tidemark key list --colour (exit code)",
    ];
    let passes = |names: &[&str]| {
        let inputs = tempfile::tempdir().unwrap();
        let path = inputs.path().join("scenario.txt");
        std::fs::write(&path, scenario).unwrap();
        let steps = UpgradeSteps(names.iter().map(|&name| name.to_owned()).collect());
        let run = || {
            let binary = Path::new(crate::cluster::TIDEMARK);
            super::runner::Runner::new(binary, inputs.path()).run_with(&path, &steps);
        };
        std::panic::catch_unwind(run).is_ok()
    };
    assert!(passes(&changed));
    for name in changed {
        let others = Vec::from_iter(changed.into_iter().filter(|other| *other != name));
        assert!(!passes(&others), "{name} needs no step");
    }
    assert!(!passes(
        &[&changed[..], &["tidemark key list .keys"]].concat()
    ));
}
