//! Finds unused texts in the catalogue, and texts in templates that belong there.

use std::collections::BTreeSet;
use std::fs;

use super::{read, root, sources};

fn templates() -> Vec<String> {
    let mut paths = vec![root().join("crates/portal/templates")];
    let mut found = Vec::new();
    while let Some(path) = paths.pop() {
        match fs::read_dir(&path) {
            Ok(entries) => paths.extend(entries.map(|entry| entry.unwrap().path())),
            Err(_) => found.push(fs::read_to_string(path).unwrap()),
        }
    }
    found
}

#[test]
fn every_text_of_the_catalogue_is_used() {
    let mut files = templates();
    files.push(read("crates/cli/templates/demo.html"));
    let users = [
        "portal/src",
        "server/src/mail",
        "server/src/card_listener",
        "server/src/rpc/auth",
        "convert/text.rs",
        "setup/demo",
        "texts/src/language.rs",
    ];
    files.extend(
        sources()
            .into_iter()
            .filter(|(path, _)| {
                users
                    .iter()
                    .any(|user| path.to_string_lossy().contains(user))
            })
            .map(|(_, text)| text),
    );
    let is_name = |c: char| c.is_ascii_alphanumeric() || c == '_';
    let members = files.iter().flat_map(|text| text.split(['.', ':']));
    let members: BTreeSet<&str> = members
        .filter_map(|rest| rest.split(|c| !is_name(c)).next())
        .collect();
    let variants = read("crates/domain/src/audit/kind.rs")
        + &read("crates/domain/src/apply/outcome.rs")
        + &read("crates/domain/src/audit/help_desk/cause.rs");
    let variants: BTreeSet<&str> = variants.split(|c| !is_name(c)).collect();
    let catalogue: String = fs::read_dir(root().join("crates/texts/catalogues/en"))
        .unwrap()
        .map(|entry| fs::read_to_string(entry.unwrap().path()).unwrap())
        .collect();
    let ids: Vec<_> = catalogue
        .lines()
        .filter_map(|line| line.split_once(" =")?.0.split_once('-'))
        .collect();
    assert!(ids.len() > 1_000);
    let unused: Vec<_> = ids
        .into_iter()
        .filter(|(group, name)| match *group {
            "did" | "do" | "cause" | "why" | "fix" => {
                !variants.contains(name.split('-').next().unwrap())
            }
            _ => !members.contains(name.replace('-', "_").as_str()),
        })
        .collect();
    assert_eq!(unused, []);
}

#[test]
fn templates_hold_no_words_of_their_own() {
    for mut text in templates() {
        for (open, close) in [
            ("{#", "#}"),
            ("{%", "%}"),
            ("{{", "}}"),
            ("<", ">"),
            ("&", ";"),
        ] {
            while let Some((before, rest)) = text.split_once(open) {
                text = format!("{before} {}", rest.split_once(close).unwrap().1);
            }
        }
        // A macro may write an attribute outside its tag.
        let words = text.split_whitespace().filter(|word| {
            word.contains(char::is_alphabetic) && !word.contains('"') && !word.starts_with('-')
        });
        // The names of encodings are the same in every language.
        let words = words.filter(|word| !["Big5", "GB", "Windows-1252"].contains(word));
        assert_eq!(Vec::from_iter(words), [""; 0]);
    }
}
