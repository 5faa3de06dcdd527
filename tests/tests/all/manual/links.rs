//! Checks the manual's relative links, and the pages that code and scripts refer to.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use testkit::rule_links;

use super::{prose, read, root};

/// Folders with released or generated files.
const SKIPPED: [&str; 4] = ["tests/compat", "node_modules", "target", "corpus"];

/// Every text file under these paths of the repository, with its content.
fn text_files(paths: &[&str]) -> Vec<(PathBuf, String)> {
    let mut pending: Vec<PathBuf> = paths.iter().map(|path| root().join(path)).collect();
    let mut files = Vec::new();
    while let Some(path) = pending.pop() {
        if SKIPPED.iter().any(|name| path.ends_with(name)) || path.is_symlink() {
            continue;
        }
        if path.is_dir() {
            let entries = fs::read_dir(path).unwrap();
            pending.extend(entries.map(|entry| entry.unwrap().path()));
        } else if let Ok(text) = String::from_utf8(fs::read(&path).unwrap()) {
            files.push((path, text));
        }
    }
    files.sort();
    files
}

/// The anchors that GitHub gives to a page's headings, and those written as `<a id="…">`.
fn anchors(page: &str) -> BTreeSet<String> {
    let mut anchors = BTreeSet::new();
    for line in prose(page).filter(|line| line.starts_with('#')) {
        let title = line.trim_start_matches('#').trim().to_lowercase();
        let mut slug = title.replace(' ', "-");
        slug.retain(|c| c.is_alphanumeric() || c == '-' || c == '_');
        let (mut anchor, mut repeats) = (slug.clone(), 0);
        while !anchors.insert(anchor) {
            repeats += 1;
            anchor = format!("{slug}-{repeats}");
        }
    }
    for line in prose(page) {
        let text: String = line.split('`').step_by(2).collect();
        let ids = text.split("<a id=\"").skip(1);
        anchors.extend(ids.filter_map(|rest| Some(rest.split_once('"')?.0.to_owned())));
    }
    anchors
}

/// The targets of a page's relative links and images, outside code.
fn relative_links(page: &str) -> Vec<String> {
    let mut targets = Vec::new();
    for line in prose(page) {
        let text: String = line.split('`').step_by(2).collect();
        let links = text.split("](").skip(1);
        let links = links.filter_map(|rest| rest.split([')', ' ']).next());
        targets.extend(links.filter(|to| !to.contains(':')).map(str::to_owned));
    }
    targets
}

/// The paths such as `docs/operate/mail.md#monitoring` in a text.
fn page_references(text: &str) -> Vec<String> {
    let words = text.split(|c: char| !c.is_ascii_alphanumeric() && !"/._-#".contains(c));
    let words = words.map(|word| word.trim_start_matches(['.', '/']).trim_end_matches('.'));
    let is_page = |word: &&str| word.starts_with("docs/") && word.contains(".md");
    words.filter(is_page).map(str::to_owned).collect()
}

/// Whether the target's file exists and has its anchor. An empty path means `page` itself.
fn resolves(folder: &Path, page: &str, target: &str) -> bool {
    match target.split_once('#') {
        None => folder.join(target).exists(),
        Some(("", anchor)) => anchors(page).contains(anchor),
        Some((path, anchor)) => {
            fs::read_to_string(folder.join(path)).is_ok_and(|text| anchors(&text).contains(anchor))
        }
    }
}

fn unresolved(folder: &Path, page: &str, mut targets: Vec<String>) -> Vec<String> {
    targets.retain(|target| !resolves(folder, page, target));
    targets
}

fn describe(file: &Path, target: &str) -> String {
    format!("{}: {target}", file.strip_prefix(root()).unwrap().display())
}

#[test]
fn every_relative_link_resolves() {
    let (mut count, mut broken) = (0, Vec::new());
    for (path, page) in text_files(&["README.md", "docs", "deploy", "scripts"]) {
        if path.extension().is_some_and(|kind| kind == "md") {
            let links = relative_links(&page);
            count += links.len();
            let targets = unresolved(path.parent().unwrap(), &page, links);
            broken.extend(targets.iter().map(|target| describe(&path, target)));
        }
    }
    assert!(count > 100, "found only {count} links");
    assert!(broken.is_empty(), "broken links:\n{}", broken.join("\n"));
}

#[test]
fn every_docs_page_that_the_code_mentions_exists() {
    let (mut count, mut broken) = (0, Vec::new());
    for (path, text) in text_files(&["crates", "proto", "scripts", "tests", "deploy"]) {
        let references = page_references(&text);
        count += references.len();
        let targets = unresolved(&root(), "", references);
        broken.extend(targets.iter().map(|target| describe(&path, target)));
    }
    assert!(count > 10, "found only {count} references");
    assert!(broken.is_empty(), "missing pages:\n{}", broken.join("\n"));
}

#[test]
fn link_check_reports_broken_links_and_anchors() {
    let page = "# A node's `disk`
[ok](mail.md#monitoring), [ok](#a-nodes-disk), [ok](../../deploy), [web](https://a.example/b)
[file](absent.md), [`anchor`](mail.md#absent), [own](#comment), `[code](span.md)`
```
# comment
[code](block.md)
```";
    let broken = unresolved(&root().join("docs/operate"), page, relative_links(page));
    assert_eq!(broken, ["absent.md", "mail.md#absent", "#comment"]);
}

#[test]
fn link_check_reports_a_missing_docs_page_that_the_code_mentions() {
    // Built from parts, because this file is checked too.
    let absent = ["docs", "absent.md"].join("/");
    let text = format!(
        "// See docs/operate/mail.md, and `{absent}`.\n# Or docs/operate/mail.md#monitoring."
    );
    assert_eq!(unresolved(&root(), "", page_references(&text)), [absent]);
}

#[test]
fn the_indexes_list_every_page_and_script() {
    let groups = [
        "start", "guide", "operate", "runbooks", "login", "rules", "develop",
    ];
    for (top, folders) in [("docs", &groups[..]), ("scripts", &[""])] {
        let mut listed = relative_links(&read(&format!("{top}/README.md")));
        listed.push("README.md".to_owned());
        for folder in folders {
            for entry in fs::read_dir(root().join(top).join(folder)).unwrap() {
                let path = Path::new(folder).join(entry.unwrap().file_name());
                let path = path.to_str().unwrap().to_owned();
                let is_other = path.ends_with(".png") || path == "__pycache__";
                assert!(
                    is_other || listed.contains(&path),
                    "{top}/README.md lacks {path}"
                );
            }
        }
    }
}

#[test]
fn written_anchors_count_anywhere_in_a_line_outside_code() {
    let page = r#"| <a id="r1"></a><a id="r2"></a>R1, R2 | `<a id="code">` |"#;
    assert_eq!(Vec::from_iter(anchors(page)), ["r1", "r2"]);
}

#[test]
fn every_rule_number_is_a_link() {
    let mut bare = Vec::new();
    for (path, page) in text_files(&["README.md", "docs", "deploy", "scripts"]) {
        if path.extension().is_some_and(|kind| kind == "md") {
            let rules = rule_links::unlinked(&page).into_iter();
            bare.extend(rules.map(|(_, rule)| describe(&path, rule)));
        }
    }
    assert!(bare.is_empty(), "unlinked rules:\n{}", bare.join("\n"));
}

#[test]
fn only_bare_rule_numbers_in_prose_become_links() {
    assert_eq!(
        rule_links::add("Text\n… (I13, S27).", "api/auth.md"),
        "Text\n… ([I13](../rules/REQUIREMENTS.md#i13), [S27](../rules/STANDARDS.md#s27))."
    );
    let page = "# R1\n`R2` [see R3](a.md) S3 S2-2023-06-10 S256 RS25\n```\nR4\n```\n\
                <a id=\"r5\"></a>R5";
    assert_eq!(rule_links::add(page, "a.md"), page);
}
