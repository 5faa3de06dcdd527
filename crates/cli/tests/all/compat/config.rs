//! Released keys of `node.toml`, `portal.toml`, `institution.toml`, the profile and drill files.
//!
//! These parsers reject an unknown key and list the known ones, which is how a release's keys are
//! recorded. An entry is `kind path`, such as `node peer[].address`. The keys of timetables,
//! policies and key files are checked in `stored`, with files that use all of them.

use std::fs;
use std::path::Path;

use super::assert_all_exist;
use crate::cluster::{code_and_text, run, with};

/// Each kind of config file, with the command that parses it. The file's path is appended.
const KINDS: [(&str, &[&str]); 5] = [
    ("node", &["serve", "--config"]),
    ("profile", &["status", "--profile"]),
    ("drill", &["drill", "check"]),
    ("portal", &["portal", "--check", "--config"]),
    ("institution", &["init", "--dir", "unused", "--institution"]),
];

#[test]
fn released_config_keys_are_still_known() {
    assert_all_exist("config-keys.txt", |entry| {
        let (kind, path) = entry.split_once(' ').unwrap();
        let key = path.rsplit('.').next().unwrap();
        // These two take any language tag, so check that the released ones keep their meaning.
        if path.starts_with("languages[].") {
            let text = format!("languages = [\"{key}\"]\napplication = []");
            let institution: domain::auth::institution::Institution =
                toml::from_str(&text).unwrap();
            return institution.added_languages().count() == 0;
        } else if kind == "portal" && path.contains(".name.") {
            let name: portal::Translated =
                toml::from_str("en = 'en'\nzh_hant = 'zh_hant'").unwrap();
            let language = portal::Languages::default().find(&key.replace('_', "-"));
            return name.get(language.unwrap()) == key;
        }
        // The key is known if its error differs from the error for an unknown key of equal length.
        let unknown = "z".repeat(key.len());
        let sibling = format!("{}{unknown}", path.strip_suffix(key).unwrap());
        let error = |path| parse_error(kind, &document(path)).replace(key, &unknown);
        error(path) != error(&sibling)
    });
}

/// The current parser's error, or an empty string if it accepts the text.
fn parse_error(kind: &str, text: &str) -> String {
    let error = match kind {
        "node" => server::Config::parse(text, Path::new(""))
            .err()
            .map(|error| error.to_string()),
        "profile" => toml::from_str::<tidemark::profile::File>(text)
            .err()
            .map(|error| error.to_string()),
        "drill" => toml::from_str::<drill::scenario::Drill>(text)
            .err()
            .map(|error| error.to_string()),
        "institution" => toml::from_str::<domain::auth::institution::Institution>(text)
            .err()
            .map(|error| error.to_string()),
        "portal" => {
            let file = tempfile::NamedTempFile::new().unwrap();
            fs::write(file.path(), text).unwrap();
            let error = portal::Config::load(file.path()).err();
            error.map(|error| error.to_string().replace(file.path().to_str().unwrap(), ""))
        }
        _ => panic!("unknown kind in config-keys.txt: {kind}"),
    };
    error.unwrap_or_default()
}

/// A TOML document that sets only this key: `a[].b` gives `a = [{ b = 1 }]`.
fn document(path: &str) -> String {
    let Some((table, rest)) = path.split_once('.') else {
        return format!("{path} = 1");
    };
    match table.strip_suffix("[]") {
        Some(array) => format!("{array} = [{{ {} }}]", document(rest)),
        None => format!("{table} = {{ {} }}", document(rest)),
    }
}

/// Lists every key that the binary knows.
pub(super) fn record(binary: &Path) -> Vec<String> {
    let file = tempfile::NamedTempFile::new().unwrap();
    let mut entries = Vec::new();
    for (kind, command) in KINDS {
        let keys_of = |prefix: &str| {
            fs::write(file.path(), document(&format!("{prefix}zzz"))).unwrap();
            let (_, error) = code_and_text(&run(
                binary,
                &with(command, &[file.path().to_str().unwrap()]),
            ));
            let (_, known) = error.split_once("`zzz`, expected")?;
            let keys = known.split('`').skip(1).step_by(2);
            Some(keys.map(|key| format!("{prefix}{key}")).collect::<Vec<_>>())
        };
        let mut pending = keys_of("").expect("the error lists the known keys");
        while let Some(path) = pending.pop() {
            // A table, an array of tables, or a map from names to tables.
            let mut shapes = [".", "[].", ".name."].into_iter();
            let children = shapes.find_map(|shape| keys_of(&format!("{path}{shape}")));
            pending.extend(children.unwrap_or_default());
            entries.push(format!("{kind} {path}"));
        }
    }
    entries.sort();
    entries
}
