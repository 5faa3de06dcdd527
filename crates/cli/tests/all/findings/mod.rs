//! Causes each finding on real processes, takes the step that `status` prints, and sees it go.

mod access_review;
mod callers;
mod doctor;
mod drills;
mod hosts;
mod links;
mod nodes;
mod outages;
pub(crate) mod reader;
mod removals;
mod unused;
mod upkeep;
mod withdrawals;

use std::fs;

use proto::health::Code;

use crate::cluster::repository;

/// The other tests that cause findings. They need a mount, an application or an earlier release.
const TESTED_ELSEWHERE: [&str; 4] = [
    "scripts/lib/alerts/cases.py",
    "tests/tests/all/applications/backchannel.rs",
    "crates/cli/tests/all/compat/stored.rs",
    "crates/cli/tests/all/compat/upgrade/mod.rs",
];

/// `Reader::sees` fails unless the finding appears and goes, so a mention of a code is a test of it.
#[test]
fn every_finding_has_a_test() {
    let folder = fs::read_dir(repository("crates/cli/tests/all/findings")).unwrap();
    let own = folder.map(|file| file.unwrap().path());
    let own = own.filter(|path| !path.ends_with("mod.rs"));
    let files = own.chain(TESTED_ELSEWHERE.map(repository));
    let source: String = files
        .map(|path| fs::read_to_string(path).unwrap())
        .collect();
    let is_tested = |code: &&Code| {
        let ends = [')', ','].map(|end| format!("Code::{code:?}{end}"));
        let in_python = format!("has_finding(site, \"{code}\")");
        ends.iter()
            .chain([&in_python])
            .any(|mention| source.contains(mention))
    };
    let untested = Vec::from_iter(Code::ALL.iter().filter(|code| !is_tested(code)));
    assert!(untested.is_empty(), "{untested:?}");
}
