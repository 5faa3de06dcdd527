//! Describes messages and enums in the API reference.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use prost_reflect::{
    EnumDescriptor, FieldDescriptor, FileDescriptor, Kind, MessageDescriptor, MethodDescriptor,
};

use super::pages::{INDEX, href, page_of};

/// A field that has the same name, type and comment in this many messages is described only once.
const COMMON_FROM: usize = 8;

/// The comment above an element of a file, on one line.
pub(super) fn comment(file: &FileDescriptor, path: &[i32]) -> String {
    let info = file.file_descriptor_proto().source_code_info.iter();
    let mut locations = info.flat_map(|info| &info.location);
    let found = locations.find(|location| location.path == path);
    let text = found.map_or("", |location| location.leading_comments());
    let words: Vec<&str> = text.split_whitespace().collect();
    words.join(" ").replace('|', "\\|")
}

/// The method under whose heading a message is described, if it is that method's own request or
/// response.
pub(super) fn owner(message: &MessageDescriptor) -> Option<MethodDescriptor> {
    let name = message.name();
    let name = (name.strip_suffix("Request")).or(name.strip_suffix("Response"))?;
    let service = message.parent_file().services().next()?;
    let method = service.methods().find(|method| method.name() == name)?;
    (method.input() == *message || method.output() == *message).then_some(method)
}

/// A type's name for the page `from`, with a link if the reference describes the type.
pub(super) fn type_name(from: &str, kind: &Kind) -> String {
    let (file, name, method) = match (kind.as_message(), kind.as_enum()) {
        (Some(entry), _) if entry.is_map_entry() => {
            let key = type_name(from, &entry.map_entry_key_field().kind());
            let value = type_name(from, &entry.map_entry_value_field().kind());
            return format!("map of {key} to {value}");
        }
        (Some(message), _) => (message.parent_file(), message.name(), owner(message)),
        (_, Some(values)) => (values.parent_file(), values.name(), None),
        // The `Debug` form of a scalar kind is its name in the proto language.
        (None, None) => return format!("{kind:?}"),
    };
    if file.package_name().starts_with("google.") {
        return name.to_owned();
    }
    let heading = method.as_ref().map_or(name, MethodDescriptor::name);
    format!("[{name}]({})", href(from, &page_of(&file), heading))
}

/// A field's name, type and comment, for the page `from`.
fn describe(from: &str, field: &FieldDescriptor) -> String {
    let name = type_name(from, &field.kind());
    let repeated = if field.is_list() { "repeated " } else { "" };
    let oneof = field.containing_oneof();
    let oneof = oneof.filter(|oneof| !oneof.name().starts_with('_'));
    let oneof = oneof.map_or_else(String::new, |oneof| format!(", oneof `{}`", oneof.name()));
    let about = comment(&field.parent_file(), field.path());
    assert!(!about.is_empty(), "{} has no comment", field.full_name());
    format!("- `{}` ({repeated}{name}{oneof}): {about}\n", field.name())
}

/// The index's description of each field that many messages share, by field name.
pub(super) type CommonFields = BTreeMap<String, String>;

pub(super) fn common_fields(files: &[FileDescriptor]) -> CommonFields {
    let mut counts: BTreeMap<(String, String), usize> = BTreeMap::new();
    for message in files.iter().flat_map(FileDescriptor::messages) {
        for field in message.fields() {
            let key = (field.name().to_owned(), describe(INDEX, &field));
            *counts.entry(key).or_default() += 1;
        }
    }
    let mut counts: Vec<_> = counts.into_iter().collect();
    counts.retain(|(_, count)| *count >= COMMON_FROM);
    // If a name has two descriptions, the map keeps the last, which is the more frequent.
    counts.sort_by_key(|(_, count)| *count);
    counts.into_iter().map(|(field, _)| field).collect()
}

/// A message's comment, which continues `lead`, and its fields.
pub(super) fn message_body(
    lead: &str,
    message: &MessageDescriptor,
    common: &CommonFields,
) -> String {
    let file = message.parent_file();
    let page = page_of(&file);
    let (mut shared, mut list) = (Vec::new(), String::new());
    for field in message.fields() {
        if common.get(field.name()) == Some(&describe(INDEX, &field)) {
            shared.push(format!("`{}`", field.name()));
        } else {
            list.push_str(&describe(&page, &field));
        }
    }
    if !shared.is_empty() {
        let target = href(&page, INDEX, "Common fields");
        writeln!(list, "- [Common fields]({target}): {}", shared.join(", ")).unwrap();
    }
    let about = format!("{lead} {}", comment(&file, message.path()));
    if list.is_empty() {
        return paragraph(&format!("{} No fields.", about.trim()));
    }
    paragraph(&about) + &paragraph(&list)
}

fn paragraph(text: &str) -> String {
    match text.trim() {
        "" => String::new(),
        text => format!("\n{text}\n"),
    }
}

fn enum_body(values: &EnumDescriptor) -> String {
    let (file, mut list) = (values.parent_file(), String::new());
    for value in values.values() {
        let about = comment(&file, value.path());
        if !about.is_empty() {
            writeln!(list, "- `{}`: {about}", value.name()).unwrap();
        }
    }
    paragraph(&format!("An enum. {}", comment(&file, values.path()))) + &paragraph(&list)
}

/// A section for each type of a file that is not described with a method. `level` is the headings'.
pub(super) fn sections(file: &FileDescriptor, level: &str, common: &CommonFields) -> String {
    let mut text = String::new();
    for message in file.messages().filter(|message| owner(message).is_none()) {
        let body = message_body("", &message, common);
        write!(text, "\n{level} {}\n{body}", message.name()).unwrap();
    }
    let mut enums: Vec<EnumDescriptor> = file.enums().collect();
    for message in file.messages() {
        enums.extend(message.child_enums());
    }
    for values in enums {
        write!(text, "\n{level} {}\n{}", values.name(), enum_body(&values)).unwrap();
    }
    text
}
