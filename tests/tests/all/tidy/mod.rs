//! Enforces rules about the source tree, so that code review does not have to.

mod advice;
mod catalogues;
mod layout;
mod libraries;
mod old_rules;
mod readers;
mod reasons;
mod sentences;

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

/// A longer file usually covers more than one subject.
const LINES_MAX: usize = 600;

/// The crates that may use each heavy dependency (docs/develop/architecture.md).
const HEAVY_DEPENDENCIES: [(&str, &[&str]); 13] = [
    ("openraft", &["consensus"]),
    ("reqwest", &["outbound"]),
    ("sled", &["consensus"]),
    ("argon2", &["credential"]),
    ("ring", &["credential", "custody", "portal"]),
    ("totp-rs", &["credential"]),
    ("rcgen", &["credential", "cli"]),
    ("lettre", &["input", "server"]),
    ("tonic-health", &["server"]),
    ("tonic-reflection", &["server"]),
    ("clap", &["cli", "drill", "toolkit"]),
    ("imbl", &["domain"]),
    ("blake3", &["domain", "set-hash"]),
];

/// The workspace crates on which each crate may depend.
const LAYERS: &[(&str, &[&str])] = &[
    ("domain", &["set-hash", "typed-text", "witness-rules"]),
    ("credential", &["decode", "typed-text", "domain"]),
    ("custody", &["decode", "credential", "supervisor"]),
    ("boxed", &[]),
    ("decode", &["typed-text"]),
    ("set-hash", &[]),
    (
        "import-terms",
        &["credential", "domain", "proto", "typed-text"],
    ),
    ("typed-text", &[]),
    ("printed-text", &[]),
    (
        "import-files",
        &[
            "decode",
            "printed-text",
            "typed-text",
            "credential",
            "domain",
            "input",
            "people-table",
            "proto",
            "spreadsheet",
            "toolkit",
        ],
    ),
    ("holidays", &["domain", "typed-text"]),
    ("proto", &["boxed", "printed-text"]),
    ("paxos-rules", &[]),
    ("failover-rules", &["domain"]),
    ("witness-rules", &[]),
    ("listen", &[]),
    ("supervisor", &[]),
    ("texts", &["decode"]),
    ("testkit", &[]),
    ("tls-provider", &[]),
    ("outbound", &["decode", "tls-provider"]),
    (
        "reachability",
        &["decode", "outbound", "proto", "tls-provider"],
    ),
    (
        "input",
        &[
            "decode",
            "typed-text",
            "holidays",
            "domain",
            "credential",
            "custody",
        ],
    ),
    ("client", &["decode", "proto"]),
    ("spreadsheet", &["decode", "typed-text"]),
    ("people-table", &["spreadsheet", "typed-text"]),
    (
        "portal",
        &[
            "decode",
            "printed-text",
            "client",
            "typed-text",
            "listen",
            "people-table",
            "proto",
            "reachability",
            "spreadsheet",
            "texts",
            "tls-provider",
        ],
    ),
    (
        "consensus",
        &["boxed", "domain", "failover-rules", "paxos-rules", "proto"],
    ),
    ("evidence", &["domain", "credential", "printed-text"]),
    (
        "server",
        &[
            "decode",
            "import-terms",
            "typed-text",
            "holidays",
            "domain",
            "credential",
            "custody",
            "supervisor",
            "evidence",
            "failover-rules",
            "listen",
            "input",
            "outbound",
            "proto",
            "texts",
            "spreadsheet",
            "consensus",
            "tls-provider",
        ],
    ),
    (
        "toolkit",
        &[
            "decode",
            "spreadsheet",
            "domain",
            "credential",
            "custody",
            "evidence",
            "proto",
            "client",
            "input",
            "reachability",
            "tls-provider",
        ],
    ),
    (
        "drill",
        &[
            "decode",
            "printed-text",
            "import-terms",
            "import-files",
            "domain",
            "credential",
            "evidence",
            "proto",
            "client",
            "toolkit",
            "input",
            "outbound",
            "supervisor",
        ],
    ),
    (
        "cli",
        &[
            "decode",
            "printed-text",
            "import-terms",
            "typed-text",
            "import-files",
            "holidays",
            "domain",
            "credential",
            "custody",
            "supervisor",
            "proto",
            "client",
            "portal",
            "consensus",
            "server",
            "evidence",
            "toolkit",
            "drill",
            "input",
            "listen",
            "texts",
            "tls-provider",
        ],
    ),
];

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

fn sources() -> Vec<(PathBuf, String)> {
    let mut found = Vec::new();
    let mut folders = vec![root().join("crates"), root().join("tests")];
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(folder).unwrap() {
            let path = entry.unwrap().path();
            if path.is_dir() {
                folders.push(path);
            } else if path.extension().is_some_and(|kind| kind == "rs") {
                let text = fs::read_to_string(&path).unwrap();
                found.push((path, text));
            }
        }
    }
    assert!(found.len() > 100, "the sources were found");
    found
}

/// The names under `[dependencies]` of a crate.
fn dependencies(crate_name: &str) -> BTreeSet<String> {
    let manifest = root().join("crates").join(crate_name).join("Cargo.toml");
    let text = fs::read_to_string(manifest).unwrap();
    let section = text.split("[dependencies]").nth(1).unwrap();
    section
        .lines()
        .take_while(|line| !line.starts_with('['))
        .filter_map(|line| line.split(['.', ' ', '=']).next())
        .filter(|name| !name.is_empty())
        .map(ToOwned::to_owned)
        .collect()
}

#[test]
fn crates_depend_only_on_lower_layers() {
    let ours: BTreeSet<&str> = LAYERS
        .iter()
        .map(|(name, _)| *name)
        .chain(["tidemark"])
        .collect();
    for &(name, below) in LAYERS {
        for dependency in dependencies(name) {
            let wrong = ours.contains(dependency.as_str()) && !below.contains(&dependency.as_str());
            assert!(!wrong, "{name} must not use {dependency}");
        }
    }
}

#[test]
fn heavy_dependencies_are_used_only_by_their_allowed_crates() {
    for &(name, _) in LAYERS {
        let used = dependencies(name);
        for (heavy, homes) in HEAVY_DEPENDENCIES {
            let strayed = used.contains(heavy) && !homes.contains(&name);
            assert!(!strayed, "{name} must not use {heavy}");
        }
    }
}

#[test]
fn the_pure_crates_read_no_clock_no_randomness_and_do_no_io() {
    let banned = [
        "std::fs",
        "std::net::Tcp",
        "std::thread",
        "tokio",
        "rand::",
        "SystemTime",
        "HashMap",
        "HashSet",
        "f32",
        "f64",
    ];
    for (path, text) in sources() {
        let inside = path.iter().any(|part| {
            ["domain", "set-hash", "typed-text"]
                .iter()
                .any(|pure| part == *pure)
                || part.to_string_lossy().ends_with("-rules")
        }) && path.components().any(|part| part.as_os_str() == "src");
        let code = text
            .lines()
            .filter(|line| !line.trim_start().starts_with("//"));
        // Skip the float methods that serde requires of a deserialiser. They reject floats.
        let code = code.filter(|line| !line.contains(" u32 u64 f32 f64 char "));
        for line in code.filter(|_| inside) {
            for word in banned {
                assert!(!line.contains(word), "{}: {line}", path.display());
            }
        }
    }
}

#[test]
fn every_file_has_a_header_and_at_most_600_lines() {
    for (path, text) in sources() {
        let lines = text.lines().count();
        assert!(lines <= LINES_MAX, "{}: {lines} lines", path.display());
        let begins = text.starts_with("//!") || text.starts_with("#![");
        assert!(begins, "{} does not open with its job", path.display());
    }
}

#[test]
fn source_has_no_markers_for_unfinished_work() {
    // The words are split, so that this file does not match itself.
    let words = [
        concat!("TO", "DO"),
        concat!("FIX", "ME"),
        concat!("XX", "X:"),
    ];
    for (path, text) in sources() {
        for word in words {
            assert!(!text.contains(word), "{}: {word}", path.display());
        }
    }
}

fn read(path: &str) -> String {
    fs::read_to_string(root().join(path)).unwrap()
}

/// The last path segment of each test name in `.config/test-suites`.
fn names_in_suites() -> BTreeSet<String> {
    let suites = read(".config/test-suites");
    let entries = suites.lines().filter(|line| !line.starts_with('#'));
    entries
        .filter_map(|line| line.trim_end_matches(':').rsplit([' ', ':']).next())
        .filter(|name| !name.is_empty())
        .map(ToOwned::to_owned)
        .collect()
}

/// Every ignored test must name its script, and `scripts/check` or `scripts/soak` must call it.
#[test]
fn every_ignored_test_names_the_script_that_runs_it() {
    let runners = read("scripts/check") + &read("scripts/soak") + &read("scripts/lib/suites");
    let listed = names_in_suites();
    let ignored = concat!("#[ign", "ore");
    for (path, text) in sources() {
        for (at, _) in text.match_indices(ignored) {
            let attribute = text[at..].lines().next().unwrap();
            let named = attribute.strip_suffix("\"]").unwrap_or_default();
            let (_, words) = named.rsplit_once(": ").unwrap_or_default();
            let test = text[at..].split("fn ").nth(1).unwrap().split('(').next();
            let runs = match words {
                // A fault-injection test, which must be listed in `.config/test-suites`.
                _ if words.ends_with(" runs it") => listed.contains(test.unwrap()),
                // The recorder of fixtures, which is run once per release.
                "scripts/record-release" => true,
                _ => !words.is_empty() && runners.contains(words),
            };
            let script = words.split(' ').next().unwrap_or_default();
            let there = root().join(script).is_file();
            assert!(runs && there, "{}: {attribute}", path.display());
        }
    }
}

#[test]
fn every_name_in_the_test_suites_config_file_is_an_existing_test_or_module() {
    let sources = sources();
    for name in names_in_suites() {
        let (test, module) = (format!("fn {name}("), format!("mod {name};"));
        let exists = |(_, text): &(_, String)| text.contains(&test) || text.contains(&module);
        assert!(sources.iter().any(exists), ".config/test-suites: {name}");
    }
}

/// See the crate `boxed` for the reason.
#[test]
fn public_async_functions_in_the_consensus_crate_return_boxed_futures() {
    for (path, text) in sources() {
        if !path.starts_with(root().join("crates/consensus/src")) {
            continue;
        }
        for (before, line) in text.lines().zip(text.lines().skip(1)) {
            let public = line.trim_start().starts_with("pub async fn");
            let boxed = before.trim() == "#[crate::boxed]";
            assert!(boxed || !public, "{}: {line}", path.display());
        }
    }
}

#[test]
fn repository_root_contains_only_allowed_entries() {
    let allowed: BTreeSet<&str> = [
        "Cargo.toml",
        "Cargo.lock",
        "LICENSE",
        "README.md",
        "crates",
        "deploy",
        "docs",
        "proto",
        "scripts",
        "target",
        "tests",
    ]
    .into_iter()
    .collect();
    for entry in fs::read_dir(root()).unwrap() {
        let name = entry.unwrap().file_name().into_string().unwrap();
        let fits = name.starts_with('.') || allowed.contains(name.as_str());
        assert!(fits, "{name} does not belong at the top level");
    }
}

#[test]
fn the_readmes_test_command_samples_every_feature_folder() {
    let suites = read(".config/test-suites");
    let sample: Vec<&str> = suites
        .lines()
        .filter_map(|line| line.strip_prefix("sample "))
        .map(str::trim)
        .collect();
    for (path, text) in sources() {
        let path = path.to_string_lossy();
        let feature = path
            .split_once("/tests/all/")
            .and_then(|(_, rest)| rest.split_once('/'));
        let tests = text.matches("\n#[test]").count() + text.matches("\n#[tokio::test").count();
        let has_test = tests > text.matches(concat!("\n#[ign", "ore")).count();
        if let Some((feature, _)) = feature.filter(|_| has_test && !path.contains("crates/domain/"))
        {
            assert!(
                sample
                    .iter()
                    .any(|name| name.starts_with(&format!("{feature}::"))),
                "no sample for {path}"
            );
        }
    }
}
