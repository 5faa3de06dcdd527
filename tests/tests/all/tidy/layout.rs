//! Rules about the layout inside each crate: import direction and scattered types.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use super::{LAYERS, root, sources};

const IMPL_FILES_MAX: usize = 3;

type Graph = BTreeMap<String, BTreeSet<String>>;

/// A crate's product code, without comments and unit tests, by path below `src/`.
pub(super) fn crate_code(name: &str) -> Vec<(PathBuf, String)> {
    let src = root().join("crates").join(name).join("src");
    let files = sources().into_iter().filter_map(|(path, text)| {
        let path = path.strip_prefix(&src).ok()?.to_owned();
        let mut product = text.as_str();
        let starts = ["\nmod tests {", "\npub(crate) mod tests {"];
        if let Some(at) = starts.iter().find_map(|start| text.find(start)) {
            product = &text[..at];
        }
        let lines = product
            .lines()
            .filter(|line| !line.trim().starts_with("//"));
        let code = lines.collect::<Vec<_>>().join("\n");
        (!path.to_str()?.contains("tests")).then_some((path, code))
    });
    files.collect()
}

fn word(text: &str) -> &str {
    let end = text.find(|letter: char| !letter.is_alphanumeric() && letter != '_');
    &text[..end.unwrap_or(text.len())]
}

/// The first segment of each path in `text`, which starts with a name or a `{…}` group.
fn heads(text: &str) -> Vec<&str> {
    if !text.starts_with('{') {
        return vec![word(text)];
    }
    let (mut depth, mut heads) = (0, Vec::new());
    for (at, letter) in text.char_indices() {
        depth += i32::from(letter == '{') - i32::from(letter == '}');
        if depth == 0 {
            break;
        }
        if depth == 1 && matches!(letter, '{' | ',') {
            heads.push(word(text[at + 1..].trim_start()));
        }
    }
    heads
}

/// Maps each top-level module to those that it uses, directly or through the root's re-exports.
fn imports(files: &[(PathBuf, String)]) -> Graph {
    let module = |path: &Path| word(path.to_str().unwrap()).to_owned();
    let mut home: BTreeMap<String, String> = (files.iter())
        .map(|(path, _)| (module(path), module(path)))
        .collect();
    let (_, lib) = files.iter().find(|(path, _)| path == "lib.rs").unwrap();
    for export in lib.split("\npub use ").skip(1) {
        let export = export
            .split(';')
            .next()
            .unwrap()
            .trim_start_matches("crate::");
        if home.contains_key(word(export)) {
            let last = export.find('{').or(export.rfind("::").map(|at| at + 2));
            for name in heads(&export[last.unwrap()..]) {
                home.entry(name.to_owned())
                    .or_insert(word(export).to_owned());
            }
        }
    }
    let mut graph = Graph::new();
    for (path, code) in files {
        let depth = path.components().count() - usize::from(path.ends_with("mod.rs"));
        for prefix in ["crate::".to_owned(), "super::".repeat(depth)] {
            let uses = code.split(&prefix).skip(1).flat_map(heads);
            let used = uses.filter_map(|name| home.get(name).cloned());
            let others = used.filter(|used| *used != module(path));
            graph.entry(module(path)).or_default().extend(others);
        }
    }
    graph
}

/// Repeatedly removes modules with no imports or no importers. Only cycles remain.
fn cycles(mut graph: Graph) -> Graph {
    loop {
        let before = graph.clone();
        for used in graph.values_mut() {
            used.retain(|module| before.contains_key(module));
        }
        graph.retain(|module, used| {
            !used.is_empty() && before.values().any(|others| others.contains(module))
        });
        if graph == before {
            return graph;
        }
    }
}

#[test]
fn top_level_modules_import_in_one_direction() {
    let mut problems = Vec::new();
    for &(name, _) in LAYERS {
        let graph = imports(&crate_code(name));
        if name == "domain" {
            // `domain` has cycles: every rule uses `State`, which holds every rule's records.
            assert_eq!(graph["primitives"], BTreeSet::new());
        } else {
            problems.extend(cycles(graph).into_iter().map(|cycle| (name, cycle)));
        }
    }
    assert!(problems.is_empty(), "import cycles: {problems:?}");
}

#[test]
fn import_check_finds_cycles_through_grouped_imports_and_re_exports() {
    let files = |low: &str| {
        [
            ("lib.rs", "\npub use high::inner::{Node, Other};"),
            ("high/inner.rs", "use super::super::low::Thing;"),
            ("low.rs", low),
        ]
        .map(|(path, code)| (PathBuf::from(path), code.to_owned()))
    };
    assert!(cycles(imports(&files("use std::fmt;"))).is_empty());
    for low in ["use crate::{a::{b, c}, high};", "fn f(_: crate::Node) {}"] {
        assert_eq!(cycles(imports(&files(low))).len(), 2, "{low}");
    }
}

#[test]
fn only_the_node_and_simulation_modules_import_the_rpc_handlers() {
    let graph = imports(&crate_code("server"));
    let importers = graph.iter().filter(|(_, used)| used.contains("rpc"));
    let importers: Vec<&String> = importers.map(|(module, _)| module).collect();
    assert_eq!(importers, ["node", "simulated"]);
}

/// `approval sign` runs the other commands, so any of them that imported it would close a cycle.
#[test]
fn only_the_parser_imports_the_approval_command() {
    let imports_it = |code: &str| {
        let paths = code.split("commands::").skip(1);
        paths.flat_map(heads).any(|name| name == "approval") || code.contains("self::approval")
    };
    let files = crate_code("cli");
    let importers = files.iter().filter(|(_, code)| imports_it(code));
    let importers: Vec<&Path> = importers.map(|(path, _)| path.as_path()).collect();
    assert_eq!(importers, [Path::new("parser/mod.rs")]);
}

/// The type of an inherent `impl` block that starts at this line.
fn implemented_type(line: &str) -> Option<&str> {
    let rest = line
        .strip_prefix("impl")
        .filter(|_| !line.contains(" for "))?;
    let mut depth = 0;
    let start = rest.find(|letter| {
        depth += i32::from(letter == '<') - i32::from(letter == '>');
        depth == 0 && letter == ' '
    })?;
    let path = rest[start..].trim().split(['<', ' ']).next()?;
    path.rsplit("::").next()
}

#[test]
fn no_type_has_methods_in_more_than_three_files() {
    let mut scattered = Vec::new();
    for &(name, _) in LAYERS {
        let files = crate_code(name);
        let mut elsewhere: BTreeMap<&str, BTreeSet<&PathBuf>> = BTreeMap::new();
        for (path, code) in &files {
            for kind in code.lines().filter_map(implemented_type) {
                let definitions = ["struct ", "enum "]
                    .iter()
                    .flat_map(|it| code.split(it).skip(1));
                if !definitions.map(word).any(|defined| defined == kind) {
                    elsewhere.entry(kind).or_default().insert(path);
                }
            }
        }
        // The file that defines a type counts as one.
        elsewhere.retain(|_, files| files.len() + 1 > IMPL_FILES_MAX);
        scattered.extend(elsewhere.iter().map(|found| format!("{name}: {found:?}")));
    }
    assert!(scattered.is_empty(), "{scattered:#?}");
    assert_eq!(
        implemented_type("impl<A: B<C>, D> a::Node<A> {"),
        Some("Node")
    );
}
