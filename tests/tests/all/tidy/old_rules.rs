//! Only `apply` and the readers of stored data ask for a behaviour of the rules up to the floor. A line
//! that serves has them all, so any other such check is dead code.

use domain::apply::rules::FLOOR;

use super::{read, root, sources};

/// `apply`, the crates that test it under each version, and the readers of stored data.
const ALLOWED: [&str; 4] = [
    "domain/",
    "fuzz/",
    "model/",
    "evidence/src/export/dropped/settlement.rs",
];

/// The names of the versions up to the floor, and of their behaviours.
fn old_names() -> Vec<String> {
    let table = read("crates/domain/src/apply/rules/behaviours.rs");
    let (_, rows) = table.split_once("\nbehaviours! {\n").unwrap();
    let rows = rows.lines().map(str::trim);
    let newer = format!("V{} {{", FLOOR + 1);
    let behaviours = rows
        .take_while(|row| *row != newer && *row != "#[cfg(test)]")
        .filter(|row| !row.starts_with("//"))
        .filter_map(|row| row.strip_suffix(','));
    let versions = (1..=FLOOR).map(|version| format!("rules::V{version}"));
    behaviours.map(str::to_owned).chain(versions).collect()
}

/// The old names that this product code asks the rules for, and its comparisons with a number.
fn questions(source: &str, names: &[String]) -> Vec<String> {
    let product = source.split("\nmod tests {").next().unwrap();
    let lines = product.lines().filter(|it| !it.trim().starts_with("//"));
    let code: String = lines.flat_map(str::split_whitespace).collect();
    let forms = |name: &String| match name.strip_prefix("rules::") {
        Some(version) => vec![
            name.clone(),
            format!("rules::{{{version}"),
            format!(",{version}}}"),
        ],
        None => vec![format!(".{name}()"), format!("Rules::{name}")],
    };
    let compared = ["<", "<=", ">", ">=", "==", "!="]
        .into_iter()
        .flat_map(|sign| (1..=FLOOR).map(move |version| format!("rules_version{sign}{version}")));
    let knows_rules = ["rules()", "Rules", "rules::", "rules_version"]
        .iter()
        .any(|it| code.contains(it));
    let candidates = names.iter().flat_map(forms).chain(compared);
    candidates
        .filter(|form| knows_rules && code.contains(form))
        .collect()
}

#[test]
fn only_apply_asks_for_an_old_behaviour() {
    let (crates, names, mut problems) = (root().join("crates"), old_names(), Vec::new());
    for (path, source) in sources() {
        let path = path.strip_prefix(&crates).ok().and_then(|it| it.to_str());
        let Some(path) = path.filter(|it| it.contains("/src/") && !it.contains("tests")) else {
            continue;
        };
        let found = questions(&source, &names);
        if !found.is_empty() && !ALLOWED.iter().any(|name| path.starts_with(name)) {
            problems.push(format!("{path}: {found:?}"));
        }
    }
    assert!(
        problems.is_empty(),
        "no line serves below rules version {FLOOR}, so delete these checks:\n{}",
        problems.join("\n")
    );
}

#[test]
fn every_behaviour_is_asked_for() {
    let all: String = sources().into_iter().map(|(_, text)| text).collect();
    let is_unused = |name: &String| {
        !name.starts_with("rules::")
            && !all.contains(&format!(".{name}()"))
            && !all.contains(&format!("Rules::{name}"))
    };
    let unused: Vec<String> = old_names().into_iter().filter(is_unused).collect();
    assert!(unused.is_empty(), "delete these rows: {unused:?}");
}

#[test]
fn the_search_finds_old_questions_and_passes_the_floor() {
    let names = old_names();
    for asking in [
        "if state\n    .rules()\n    .holds_removals() {",
        "state.rules().require(Rules::moves_nodes)?;",
        "status.rules_version >= rules::V6",
        "use domain::apply::rules::{Rules, V7};",
        "if header.rules_version < 5 {",
    ] {
        assert!(!questions(asking, &names).is_empty(), "{asking}");
    }
    for harmless in [
        "rules::is_below_floor(&state)",
        "header.rules_version > RULES_VERSION",
        "// state.rules().holds_removals()",
    ] {
        assert_eq!(questions(harmless, &names), [""; 0], "{harmless}");
    }
}
