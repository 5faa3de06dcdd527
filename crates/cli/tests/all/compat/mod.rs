//! Checks the current build against the last release's names and every release's stored data, which
//! are recorded in `tests/compat/<version>/`.
//!
//! The promises are in `docs/operate/compatibility.md`; the file formats in `tests/compat/README.md`.

mod certificates;
mod commands;
mod config;
mod facts;
mod flags;
mod floor;
mod people;
mod portal;
mod previous_client;
mod protos;
mod record;
mod runner;
mod scenario;
mod serde_names;
mod source;
mod stored;
mod upgrade;
mod upgrade_steps;

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use self::upgrade_steps::{CheckedNames, UpgradeSteps};
use crate::cluster::repository;

/// The files that list one of the last release's names on each line.
const NAME_LISTS: [&str; 4] = [
    "flags.txt",
    "config-keys.txt",
    "error-reasons.txt",
    "scripts.txt",
];

/// The folder of the scenarios and releases. `TIDEMARK_COMPAT_DIR` names another, for trials.
fn fixtures() -> PathBuf {
    std::env::var_os("TIDEMARK_COMPAT_DIR")
        .map_or_else(|| repository("tests/compat"), PathBuf::from)
}

/// The folder of each recorded release, oldest first.
fn releases() -> Vec<PathBuf> {
    let mut releases = entries(&fixtures());
    releases.retain(|path| file_name(path).starts_with(|first: char| first.is_ascii_digit()));
    assert!(!releases.is_empty(), "tests/compat holds no release");
    releases.sort_by_key(|release| {
        let parts = file_name(release).split('.');
        Vec::from_iter(parts.map(|part| part.parse::<u32>().unwrap()))
    });
    releases
}

/// The only release whose names are recorded.
fn last_release() -> PathBuf {
    releases().pop().unwrap()
}

/// The releases that recorded `file`. Earlier ones lack the feature that it covers.
fn releases_with(file: &str) -> Vec<PathBuf> {
    let mut releases = releases();
    releases.retain(|release| release.join(file).exists());
    assert!(!releases.is_empty(), "no release has {file}");
    releases
}

/// The entries of one of `NAME_LISTS`, by their names in an upgrade step.
fn list_names(file: &str) -> BTreeMap<String, String> {
    let list = read(&last_release().join(file));
    assert!(!list.is_empty(), "{file} is empty");
    let name = |entry: &str| entry.trim_end_matches(" | exists").replace(" | ", " ");
    let named = list.lines().map(|entry| (name(entry), entry.to_owned()));
    named.collect()
}

/// Fails unless each entry of the list `file` either `exists` or has an upgrade step.
fn assert_all_exist(file: &str, mut exists: impl FnMut(&str) -> bool) {
    let mut names = CheckedNames::default();
    for (name, entry) in list_names(file) {
        if !exists(&entry) {
            names.gone.insert(name.clone());
        }
        names.recorded.insert(name);
    }
    let release = last_release();
    UpgradeSteps::since(&release).assert_match(&names, &release.join(file));
}

fn read(path: &Path) -> String {
    fs::read_to_string(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

fn file_name(path: &Path) -> &str {
    path.file_name().unwrap().to_str().unwrap()
}

/// The entries of a folder, sorted.
fn entries(folder: &Path) -> Vec<PathBuf> {
    let listing = fs::read_dir(folder).unwrap();
    let mut paths: Vec<PathBuf> = listing.map(|entry| entry.unwrap().path()).collect();
    paths.sort();
    paths
}

/// Every file at or below a path.
fn files_below(path: &Path) -> Vec<PathBuf> {
    if path.is_dir() {
        let entries = entries(path);
        entries.iter().flat_map(|one| files_below(one)).collect()
    } else {
        vec![path.to_owned()]
    }
}

/// Copies the files of one flat folder into another.
fn copy_files(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for path in entries(from) {
        fs::copy(&path, to.join(file_name(&path))).unwrap();
    }
}
