//! Writes a service's page of the API reference.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use prost_reflect::{Kind, MethodDescriptor, ServiceDescriptor};
use proto::Target;

use super::pages::{ERRORS, INDEX, href, page_of};
use super::reasons;
use super::types::{self, CommonFields, comment};

/// These methods open their page. The others keep the order of the proto file.
const LOGIN: [&str; 2] = ["BeginLogin", "VerifyFactor"];

/// The method's line and kind, in the terms that the index explains.
fn properties(path: &str) -> String {
    let rpc = proto::METHODS.iter().find(|rpc| rpc.path == path).unwrap();
    let line = match rpc.line {
        Target::Serving => "serving",
        Target::Main => "main",
        Target::None => "none",
    };
    let kind = match (rpc.writes, rpc.approval, rpc.at_most_once) {
        (true, true, _) => "Signed write",
        (true, _, true) => "Write, at most once",
        (true, ..) => "Write",
        (false, ..) => "Read",
    };
    format!("{kind}. Line: `{line}`.")
}

fn messages(page: &str, method: &MethodDescriptor, common: &CommonFields) -> String {
    let mut text = String::new();
    for (role, message, is_stream) in [
        ("Request", method.input(), method.is_client_streaming()),
        ("Response", method.output(), method.is_server_streaming()),
    ] {
        let lead = format!("**{role}**{}", if is_stream { " (stream)" } else { "" });
        if types::owner(&message).as_ref() == Some(method) {
            let lead = format!("{lead} `{}`.", message.name());
            text.push_str(&types::message_body(&lead, &message, common));
        } else {
            let name = types::type_name(page, &Kind::Message(message));
            writeln!(text, "\n{lead} {name}.").unwrap();
        }
    }
    text
}

pub(super) fn page(
    service: &ServiceDescriptor,
    common: &CommonFields,
    likely: &BTreeMap<String, Vec<String>>,
) -> String {
    let file = service.parent_file();
    let page = page_of(&file);
    let mut methods: Vec<MethodDescriptor> = service.methods().collect();
    methods.sort_by_key(|method| !LOGIN.contains(&method.name()));
    let contents = methods.iter().map(MethodDescriptor::name);
    let contents = contents.map(|name| format!("[{name}]({})", href(&page, &page, name)));
    let mut text = format!(
        "# {}\n\n{}\n\nThe full name is `{}`. The index explains [reads, writes and lines]({}). A \
         method's likely reasons come on top of [those of any call]({}).\n\nMethods: {}\n",
        service.name(),
        comment(&file, service.path()),
        service.full_name(),
        href(&page, INDEX, "Reads and writes"),
        href(&page, ERRORS, "Any call"),
        contents.collect::<Vec<_>>().join(", "),
    );
    for method in &methods {
        let (name, about) = (method.name(), comment(&file, method.path()));
        assert!(!about.is_empty(), "{} has no comment", method.full_name());
        let path = format!("/{}/{name}", service.full_name());
        writeln!(text, "\n## {name}\n\n{about}\n\n{}", properties(&path)).unwrap();
        text.push_str(&messages(&page, method, common));
        if let Some(likely) = likely.get(&path) {
            let links: Vec<String> = likely.iter().map(|it| reasons::link(&page, it)).collect();
            writeln!(text, "\n**Likely reasons** {}", links.join(", ")).unwrap();
        }
    }
    let types = types::sections(&file, "###", common);
    if !types.is_empty() {
        write!(text, "\n## Types\n{types}").unwrap();
    }
    text
}
