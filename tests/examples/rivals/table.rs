//! Prints measurements side by side, from their JSON output.

use std::path::{Path, PathBuf};

use serde_json::Value;

fn read(file: &Path) -> Value {
    let text = std::fs::read_to_string(file).unwrap();
    serde_json::from_str(&text).unwrap_or_else(|error| panic!("{}: {error}", file.display()))
}

/// Returns the number at a JSON pointer, such as `/runs/0/median_ms`.
pub(crate) fn number(file: &Path, json_pointer: &str) -> f64 {
    let value = read(file).pointer(json_pointer).and_then(Value::as_f64);
    value.unwrap_or_else(|| panic!("{} has no {json_pointer}", file.display()))
}

/// Prints one row per run, with its throughput relative to the first run.
pub(crate) fn print(title: &str, files: &[PathBuf]) {
    println!(
        "{title:<34} {:>10} {:>7} {:>11} {:>11} {:>11} {:>8}",
        "A SECOND", "RATIO", "MEDIAN", "P99", "WORST", "FAILED"
    );
    let mut first = None;
    for file in files {
        let name = file.file_stem().unwrap().to_string_lossy();
        for run in read(file)["runs"].as_array().unwrap() {
            let metric = |field: &str| run[field].as_f64().unwrap();
            let rate = metric("answered_a_second");
            let base = *first.get_or_insert(rate);
            let failed = run["failed"].as_object().unwrap().values();
            let failed: u64 = failed.filter_map(Value::as_u64).sum();
            println!(
                "{name:<34} {rate:>10.1} {:>7.2} {:>8.1} ms {:>8.1} ms {:>8.1} ms {:>8}",
                rate / base,
                metric("median_ms"),
                metric("p99_ms"),
                metric("worst_ms"),
                failed + run["never_began"].as_u64().unwrap(),
            );
        }
    }
    println!();
}
