//! Finds unused texts and retired words in the catalogue, and texts in templates that belong there.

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

/// The beginnings of words that docs/glossary.md replaces.
const RETIRED: [&str; 18] = [
    "otp",
    "totp",
    "2fa",
    "one-time password",
    "one-time code",
    "confirmation code",
    "second code",
    "second half",
    "second factor",
    "half of an activation",
    "channel",
    "initiat",
    "一次性密碼",
    "雙重驗證",
    "第二組",
    "啟用碼",
    "確認碼",
    "渠道",
];

/// Returns the retired words in the text, outside the spans that the marks enclose.
fn retired_words(text: &str, marks: &[char]) -> Vec<&'static str> {
    let prose = Vec::from_iter(text.split(marks).step_by(2)).join(" ");
    let prose = prose.to_lowercase();
    let begins_a_word = |word: &&str| {
        let mut starts = prose
            .match_indices(*word)
            .map(|(at, _)| prose.split_at(at).0);
        starts.any(|before| !before.ends_with(|c: char| c.is_ascii_alphabetic()))
    };
    RETIRED.into_iter().filter(begins_a_word).collect()
}

#[test]
fn pages_mails_and_help_use_no_retired_word() {
    assert_eq!(retired_words("Hotpot `channel` OTP", &['`']), ["otp"]);
    let mut found = Vec::new();
    for language in ["en", "zh-Hant"] {
        for file in fs::read_dir(root().join("crates/texts/catalogues").join(language)).unwrap() {
            let catalogue = fs::read_to_string(file.unwrap().path()).unwrap();
            for line in catalogue.lines().filter(|line| !line.starts_with('#')) {
                // Ids and variables are released names, and the circular's label is a quotation.
                let (id, text) = line.split_once(" =").unwrap_or(("", line));
                if id != "user-circular-otp" && !retired_words(text, &['{', '}']).is_empty() {
                    found.push(line.to_owned());
                }
            }
        }
    }
    assert_eq!(found, [""; 0]);
    // Released names stand in backticks, except for this column of an import.
    let help = read("docs/operate/cli.md").replace("totp_secret", "");
    assert_eq!(retired_words(&help, &['`']), [""; 0]);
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
