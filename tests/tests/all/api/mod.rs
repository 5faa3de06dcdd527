//! Generates `docs/login/api.md` from the protos, and checks that the file is current.
//!
//! `TIDEMARK_WRITE_DOCS=1` rewrites the file.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::path::Path;

use prost_reflect::{DescriptorPool, FieldDescriptor, FileDescriptor, ServiceDescriptor};
use server::transport::method_table::{MethodTable, Target};

mod reasons;

const HEAD: &str = "# API reference

This page lists every public RPC, message and [error reason](#error-reasons). A test generates it \
from [proto/](../../proto); edit the protos, not this file.

The **Line** column says which state an RPC uses:

- `serving`: the line that people log in to now. During a session at the secondary, that is the branch.
- `main`: always the main line.
- `none`: the node's local state. If that is the main line's policy, calendar, sessions or audit \
trail and no leader confirms it, the response metadata has `tidemark-protection: unconfirmed`.

A write that takes a `request_id` can safely be repeated with the same id, unless the **Writes** \
column says `at most once`: it spends a code or returns a secret. A `signed` write carries an \
operator's approval. Tags such as R8 and S34 \
refer to the numbered requirements.

An operator's client sends the rules version that it knows in the header `tidemark-rules`, so that \
its updates [keep later fields](../operate/compatibility.md#updates).
";

/// A field that has the same name, type and comment in this many messages is described only once.
const COMMON_FROM: usize = 8;

/// The comment above an element of a file, on one line.
fn comment(file: &FileDescriptor, path: &[i32]) -> String {
    let info = file.file_descriptor_proto().source_code_info.iter();
    let mut locations = info.flat_map(|info| &info.location);
    let found = locations.find(|location| location.path == path);
    let text = found.map_or("", |location| location.leading_comments());
    let words: Vec<&str> = text.split_whitespace().collect();
    words.join(" ").replace('|', "\\|")
}

fn is_public(name: &str) -> bool {
    let internal = ["tidemark.peer.", "tidemark.options."];
    name.starts_with("tidemark.") && !internal.iter().any(|prefix| name.starts_with(prefix))
}

/// A field's name, type and comment.
fn describe(field: &FieldDescriptor) -> String {
    let kind = field.kind();
    let name = match (kind.as_message(), kind.as_enum()) {
        (Some(entry), _) if field.is_map() => {
            let (key, value) = (entry.map_entry_key_field(), entry.map_entry_value_field());
            format!("map of {:?} to {:?}", key.kind(), value.kind())
        }
        (Some(message), _) => message.name().to_owned(),
        (_, Some(values)) => values.name().to_owned(),
        // The `Debug` form of a scalar kind is its name in the proto language.
        (None, None) => format!("{kind:?}"),
    };
    let repeated = if field.is_list() { "repeated " } else { "" };
    let oneof = field.containing_oneof();
    let oneof = oneof.filter(|oneof| !oneof.name().starts_with('_'));
    let oneof = oneof.map_or_else(String::new, |oneof| format!(", oneof `{}`", oneof.name()));
    let about = comment(&field.parent_file(), field.path());
    assert!(!about.is_empty(), "{} has no comment", field.full_name());
    format!("- `{}` ({repeated}{name}{oneof}): {about}\n", field.name())
}

/// The description of each field that many messages share, by field name.
fn common_fields(files: &[FileDescriptor]) -> BTreeMap<String, String> {
    let mut counts: BTreeMap<(String, String), usize> = BTreeMap::new();
    for message in files.iter().flat_map(FileDescriptor::messages) {
        for field in message.fields() {
            let key = (field.name().to_owned(), describe(&field));
            *counts.entry(key).or_default() += 1;
        }
    }
    let mut counts: Vec<_> = counts.into_iter().collect();
    counts.retain(|(_, count)| *count >= COMMON_FROM);
    // If a name has two descriptions, the map keeps the last, which is the more frequent.
    counts.sort_by_key(|(_, count)| *count);
    counts.into_iter().map(|(field, _)| field).collect()
}

fn write_service(text: &mut String, service: &ServiceDescriptor, table: &MethodTable) {
    let file = service.parent_file();
    let about = comment(&file, service.path());
    writeln!(text, "\n## {}\n\n{about}\n", service.full_name()).unwrap();
    text.push_str("| RPC | Line | Writes | Description |\n|---|---|---|---|\n");
    for method in service.methods() {
        let (name, about) = (method.name(), comment(&file, method.path()));
        assert!(!about.is_empty(), "{} has no comment", method.full_name());
        let path = format!("/{}/{name}", service.full_name());
        let rpc = table.get(&path).unwrap();
        let line = match rpc.line {
            Target::Serving => "serving",
            Target::Main => "main",
            Target::None => "none",
        };
        let writes = match (rpc.writes, rpc.approval, rpc.at_most_once) {
            (true, true, _) => "signed",
            (true, _, true) => "at most once",
            (true, ..) => "yes",
            (false, ..) => "",
        };
        let stream = match method.is_server_streaming() {
            true => " (stream)",
            false => "",
        };
        writeln!(text, "| `{name}`{stream} | {line} | {writes} | {about} |").unwrap();
    }
}

fn write_types(text: &mut String, file: &FileDescriptor, common: &BTreeMap<String, String>) {
    for message in file.messages() {
        let mut head = format!("**{}** {}", message.name(), comment(file, message.path()));
        let (mut shared, mut own) = (Vec::new(), String::new());
        for field in message.fields() {
            let described = describe(&field);
            match common.get(field.name()) == Some(&described) {
                true => shared.push(format!("`{}`", field.name())),
                false => own.push_str(&described),
            }
        }
        if !shared.is_empty() {
            head = format!("{} Common fields: {}.", head.trim_end(), shared.join(", "));
        } else if own.is_empty() {
            head = format!("{} No fields.", head.trim_end());
        }
        write!(text, "\n{}\n{own}", head.trim_end()).unwrap();
    }
    for values in file.enums() {
        let about = comment(file, values.path());
        writeln!(text, "\n**{}** (enum) {about}", values.name()).unwrap();
        for value in values.values() {
            let about = comment(file, value.path());
            if !about.is_empty() {
                writeln!(text, "- `{}`: {about}", value.name()).unwrap();
            }
        }
    }
}

fn generate() -> String {
    let pool = DescriptorPool::decode(proto::FILE_DESCRIPTOR_SET).unwrap();
    let table = MethodTable::default();
    let files = pool.files().filter(|file| is_public(file.package_name()));
    let mut files: Vec<FileDescriptor> = files.collect();
    files.sort_by_key(|file| file.name().to_owned());
    let common = common_fields(&files);
    let mut text = HEAD.to_owned();
    text.push_str("\n## Common fields\n\nMessages list these fields by name only.\n\n");
    text.extend(common.values().map(String::as_str));
    for file in &files {
        if file.services().len() == 0 {
            writeln!(text, "\n## {}", file.package_name()).unwrap();
        }
        for service in file.services() {
            write_service(&mut text, &service, &table);
        }
        write_types(&mut text, file, &common);
    }
    text + &reasons::section()
}

#[test]
fn api_reference_matches_the_protos() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/login/api.md");
    let expected = generate();
    if std::env::var_os("TIDEMARK_WRITE_DOCS").is_some() {
        std::fs::write(&path, &expected).unwrap();
    }
    assert!(
        std::fs::read_to_string(&path).unwrap_or_default() == expected,
        "docs/login/api.md is out of date: run this test with TIDEMARK_WRITE_DOCS=1"
    );
}
