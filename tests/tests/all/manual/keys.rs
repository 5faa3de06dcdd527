//! Checks that the manual documents every configuration key. The keys are read from the source.

use std::collections::BTreeSet;

use super::{prose, read};

const CONFIGURATION: &str = "docs/operate/configuration.md";

/// Structs whose keys must be documented with their table, because several tables share key names.
const TABLES: [(&str, &str); 13] = [
    ("RevocationLists", "revocation_lists."),
    ("Listen", "listen."),
    ("Anchors", "anchors."),
    ("OtherNode", "peer."),
    ("BackchannelLogout", "backchannel_logout."),
    ("TimestampTable", "timestamp."),
    ("ProxyTable", "proxy."),
    ("Hashing", "hashing."),
    ("MailTable", "mail."),
    ("Smtp", "mail.smtp."),
    ("SmtpOauth", "mail.smtp.oauth."),
    ("CardLoginConfig", "card_login."),
    ("Node", "node."),
];

/// A source file under `crates/`, without its comments and unit tests.
fn code(path: &str) -> String {
    let text = read(&format!("crates/{path}"));
    let lines = text.lines().take_while(|line| *line != "mod tests {");
    let lines: Vec<&str> = lines
        .filter(|line| !line.trim_start().starts_with("//"))
        .collect();
    lines.join("\n")
}

/// The value of `name = "value"` in a text of attributes.
fn attribute<'a>(attributes: &'a str, name: &str) -> Option<&'a str> {
    let (_, rest) = attributes.split_once(&format!("{name} = \""))?;
    rest.split('"').next()
}

fn is_identifier(text: &str) -> bool {
    !text.is_empty() && text.chars().all(|c| c.is_ascii_alphanumeric() || c == '_')
}

/// Applies a `rename_all` rule to the name of a field or variant.
fn apply_rule(name: &str, rule: Option<&str>) -> String {
    match rule {
        None => name.to_owned(),
        Some("lowercase") => name.to_lowercase(),
        Some("kebab-case") => {
            let mut kebab = String::new();
            for c in name.replace('_', "-").chars() {
                if c.is_ascii_uppercase() && !kebab.is_empty() {
                    kebab.push('-');
                }
                kebab.push(c.to_ascii_lowercase());
            }
            kebab
        }
        Some(other) => panic!("add the rename_all rule {other} to this test"),
    }
}

/// The field and variant names that the `Deserialize` types in formatted Rust code accept.
fn serde_names(code: &str) -> BTreeSet<String> {
    let mut names = BTreeSet::new();
    for item in code.split("#[derive(").skip(1) {
        let Some((head, rest)) = item.split_once(" {\n") else {
            continue;
        };
        // A head with `;` or `}` belongs to a tuple struct or an empty one.
        if !head.contains("Deserialize") || head.contains([';', '}']) {
            continue;
        }
        // Such a type is written as one string, so its fields are not keys.
        if attribute(head, "try_from") == Some("String") && head.contains(" struct ") {
            continue;
        }
        let table = TABLES
            .iter()
            .find(|(name, _)| head.ends_with(&format!("struct {name}")));
        let prefix = table.map_or("", |(_, prefix)| prefix);
        let mut attributes = String::new();
        for line in rest.lines().take_while(|line| *line != "}") {
            let mut words = line.split_whitespace();
            let first = words.find(|word| *word != "pub" && !word.starts_with("pub("));
            let member = first.unwrap_or("").split([':', ',', '(']).next().unwrap();
            // Members are indented once. A deeper line continues an attribute.
            if line.starts_with("     ") || !is_identifier(member) {
                attributes.push_str(line);
                continue;
            }
            let name = attribute(&attributes, "rename").map_or_else(
                || apply_rule(member, attribute(head, "rename_all")),
                str::to_owned,
            );
            names.insert(format!("{prefix}{name}"));
            attributes.clear();
        }
    }
    names
}

/// The lower-case words in quotes. In a parser that reads a table by hand, these are its keys and
/// their allowed values.
fn quoted_words(code: &str) -> BTreeSet<String> {
    let is_word = |text: &&str| {
        text.starts_with(|c: char| c.is_ascii_lowercase()) && is_identifier(&text.replace('-', "_"))
    };
    code.split('"').filter(is_word).map(str::to_owned).collect()
}

/// The part of a page from a second-level heading to the next.
fn section(path: &str, heading: &str) -> String {
    let page = read(path);
    let Some((_, rest)) = page.split_once(&format!("\n## {heading}\n")) else {
        panic!("{path} has no section {heading}");
    };
    rest.split("\n## ").next().unwrap().to_owned()
}

/// The keys that the text does not name in a code span. An example in a code block does not count.
fn undocumented(keys: &BTreeSet<String>, text: &str) -> Vec<String> {
    let mut named = BTreeSet::new();
    for span in prose(text).flat_map(|line| line.split('`').skip(1).step_by(2)) {
        let name = span.trim_matches(['[', ']']);
        named.insert(name);
        // `[[day.session]]` documents the key `session`.
        if name != span {
            named.extend(name.rsplit('.').next());
        }
    }
    let missing = keys.iter().filter(|key| !named.contains(key.as_str()));
    missing.cloned().collect()
}

/// `at_least` is the number of released keys. It detects a broken source scanner.
#[track_caller]
fn assert_documented(keys: &BTreeSet<String>, at_least: usize, text: &str) {
    assert!(keys.len() >= at_least, "found only {keys:?}");
    let missing = undocumented(keys, text);
    assert!(missing.is_empty(), "not documented: {missing:?}");
}

fn node_code() -> String {
    let files = [
        "mod",
        "card_login",
        "proxy",
        "revocation_lists",
        "timestamp",
    ];
    let files = files.map(|file| code(&format!("server/src/config/{file}.rs")));
    files.join("\n")
}

#[test]
fn every_node_config_key_is_documented() {
    let keys = serde_names(&node_code());
    assert_documented(&keys, 53, &section(CONFIGURATION, "The node"));
}

#[test]
fn every_witness_config_key_is_documented() {
    let keys = serde_names(&code("server/src/config/witness.rs"));
    assert_documented(&keys, 8, &section(CONFIGURATION, "The witness"));
}

#[test]
fn every_policy_config_key_is_documented() {
    let keys = serde_names(&code("domain/src/access/policy.rs"));
    assert_documented(&keys, 21, &section(CONFIGURATION, "The policy"));
}

#[test]
fn every_cli_profile_key_is_documented() {
    let keys = serde_names(&code("toolkit/src/profile.rs"));
    assert_documented(&keys, 17, &section(CONFIGURATION, "Profiles"));
}

#[test]
fn every_key_and_action_of_a_drill_file_is_documented() {
    let source =
        code("drill/src/scenario/file/mod.rs") + &code("drill/src/scenario/file/action.rs");
    let text = section(CONFIGURATION, "Drill files");
    assert_documented(&serde_names(&source), 85, &text);
}

#[test]
fn every_timetable_key_is_documented() {
    let source = code("domain/src/schedule/calendar/timetable.rs")
        + &code("domain/src/schedule/calendar/link.rs");
    let text = section("docs/operate/timetable.md", "The file");
    assert_documented(&quoted_words(&source), 30, &text);
}

#[test]
fn every_import_column_is_documented() {
    let source = code("import-files/src/lib.rs") + &code("import-files/src/columns.rs");
    let calls = source.split("column(\"").skip(1);
    let columns = calls.map(|rest| rest.split('"').next().unwrap().to_owned());
    assert_documented(
        &columns.collect(),
        14,
        &(section("docs/operate/import.md", "Columns")
            + &section("docs/operate/import.md", "Other systems")),
    );
}

#[test]
fn docs_check_reports_a_config_key_that_was_added_only_to_the_source() {
    let added = "struct Hashing {
    #[serde(
        default,
        rename = \"lanes\"
    )]
    pub parallelism: u8,
    pub(crate) front: u8,";
    let source = node_code().replace("struct Hashing {", added);
    let missing = undocumented(&serde_names(&source), &section(CONFIGURATION, "The node"));
    assert_eq!(missing, ["hashing.front", "hashing.lanes"]);
}

#[test]
fn docs_check_reports_a_config_key_that_was_removed_from_the_manual() {
    let text = section(CONFIGURATION, "The node")
        .replace("`anchors.back`", "")
        .replace("`fence_hook`", "");
    assert!(text.contains("fence_hook = "), "the example remains");
    let missing = undocumented(&serde_names(&node_code()), &text);
    assert_eq!(missing, ["anchors.back", "fence_hook"]);
}
