//! Decides which page of the API reference describes each service and type.
//!
//! A page is named by its path below `docs`.

use prost_reflect::{FileDescriptor, ServiceDescriptor};

pub(super) const INDEX: &str = "login/api.md";
pub(super) const ERRORS: &str = "api/errors.md";

/// The index's first sections, each with its introduction and services. Every other service is for
/// operators.
pub(super) const AUDIENCES: [(&str, &str, &[&str]); 3] = [
    (
        "Front ends",
        "A login is [`BeginLogin`](../api/auth.md#beginlogin) and then \
         [`VerifyFactor`](../api/auth.md#verifyfactor). The [front-end guide](front-end.md) shows \
         how to connect.",
        &["AuthService", "AuthenticatorService", "ProviderService"],
    ),
    (
        "Back ends",
        "A back end checks a token with [`IntrospectToken`](../api/token.md#introspecttoken).",
        &["TokenService"],
    ),
    (
        "Administrators",
        "A front end calls these with a delegated administrator's token. Operators can call them too.",
        &[
            "AccountService",
            "ChangeRequestService",
            "ReadinessService",
            "AuditService",
        ],
    ),
];

pub(super) fn is_for_operators(service: &ServiceDescriptor) -> bool {
    !(AUDIENCES.iter()).any(|(.., names)| names.contains(&service.name()))
}

/// The page of a file's service and types. Files without a service share a page for each package.
pub(super) fn page_of(file: &FileDescriptor) -> String {
    let Some(service) = file.services().next() else {
        let package = file.package_name().split('.').nth(1).unwrap();
        return format!("api/types/{package}.md");
    };
    let (_, name) = file.name().rsplit_once('/').unwrap();
    let name = name.trim_end_matches("_service.proto").replace('_', "-");
    if is_for_operators(&service) {
        format!("api/operator/{name}.md")
    } else {
        format!("api/{name}.md")
    }
}

/// The target of a link on the page `from` to a heading of the page `to`, or to its top if
/// `heading` is empty.
pub(super) fn href(from: &str, to: &str, heading: &str) -> String {
    let mut target = String::new();
    if from != to {
        let (mut from, mut to) = (from, to);
        while let (Some(own), Some(other)) = (from.split_once('/'), to.split_once('/'))
            && own.0 == other.0
        {
            (from, to) = (own.1, other.1);
        }
        target = "../".repeat(from.matches('/').count()) + to;
    }
    if heading.is_empty() {
        return target;
    }
    format!("{target}#{}", heading.to_lowercase().replace(' ', "-"))
}
