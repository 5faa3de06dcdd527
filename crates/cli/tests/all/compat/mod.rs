//! Checks the current build against what each release recorded in `tests/compat/<version>/`.
//!
//! The promises are in `docs/operate/compatibility.md`; the file formats in `tests/compat/README.md`.

mod certificates;
mod commands;
mod config;
mod facts;
mod flags;
mod older_clients;
mod people;
mod portal;
mod record;
mod runner;
mod scenario;
mod serde_names;
mod source;
mod stored;
mod upgrade;

use std::fs;
use std::path::{Path, PathBuf};

use crate::cluster::repository;

/// The folder of the scenarios and releases. `TIDEMARK_COMPAT_DIR` names another, for trials.
fn fixtures() -> PathBuf {
    std::env::var_os("TIDEMARK_COMPAT_DIR")
        .map_or_else(|| repository("tests/compat"), PathBuf::from)
}

/// The folder of each recorded release.
fn releases() -> Vec<PathBuf> {
    let mut releases = entries(&fixtures());
    releases.retain(|path| file_name(path).starts_with(|first: char| first.is_ascii_digit()));
    assert!(!releases.is_empty(), "tests/compat holds no release");
    releases
}

/// The releases that recorded `file`. Earlier ones lack the feature that it covers.
fn releases_with(file: &str) -> Vec<PathBuf> {
    let mut releases = releases();
    releases.retain(|release| release.join(file).exists());
    assert!(!releases.is_empty(), "no release has {file}");
    releases
}

/// Fails with every entry of the recorded list `file` for which `exists` is false.
fn assert_all_exist(file: &str, mut exists: impl FnMut(&str) -> bool) {
    for release in releases() {
        let list = read(&release.join(file));
        assert!(!list.is_empty(), "{file} is empty");
        let missing: Vec<&str> = list.lines().filter(|entry| !exists(entry)).collect();
        assert!(
            missing.is_empty(),
            "in {file} of release {}, but not in this build:\n{}",
            file_name(&release),
            missing.join("\n")
        );
    }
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

/// Every file below a folder.
fn files_below(folder: &Path) -> Vec<PathBuf> {
    let expand = |path: PathBuf| {
        if path.is_dir() {
            files_below(&path)
        } else {
            vec![path]
        }
    };
    entries(folder).into_iter().flat_map(expand).collect()
}

/// Copies the files of one flat folder into another.
fn copy_files(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for path in entries(from) {
        fs::copy(&path, to.join(file_name(&path))).unwrap();
    }
}
