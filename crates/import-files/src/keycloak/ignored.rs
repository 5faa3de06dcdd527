//! Names the parts of a realm that are not imported, including keys of later Keycloak releases.

use std::collections::BTreeMap;

use serde_json::Value;

use super::{BUILT_IN_CLIENTS, Realm, User};
use crate::person::printable;
use crate::summary::{NAMES_LISTED_MAX, first_names};

/// Most settings that are named in one line. Keycloak 26 has fewer than 100.
const SETTINGS_PER_LINE: usize = 200;

/// The number of people to whom something applies, and the first of their names.
#[derive(Default)]
pub(super) struct Holders {
    pub(super) count: usize,
    names: Vec<String>,
}

impl Holders {
    pub(super) fn add(&mut self, name: &str) {
        self.count += 1;
        if self.names.len() < NAMES_LISTED_MAX {
            self.names.push(printable(name));
        }
    }

    pub(super) fn names(&self) -> String {
        first_names(&self.names, self.count)
    }
}

/// The people's data that is ignored, counted for the whole realm.
#[derive(Default)]
pub(super) struct IgnoredData(BTreeMap<String, Holders>);

impl IgnoredData {
    pub(super) fn add(&mut self, user: &User) {
        let keys = user.other.iter().filter(|(_, value)| has_data(value));
        let keys = keys.map(|(key, _)| describe(key));
        let attributes = user.attributes.keys();
        let attributes = attributes.map(|name| format!("the attribute {}", printable(name)));
        let actions = user.required_actions.iter();
        let actions = actions.map(|name| format!("the required action {}", printable(name)));
        for text in keys.chain(attributes).chain(actions) {
            self.0.entry(text).or_default().add(&user.username);
        }
    }

    pub(super) fn into_lines(self) -> impl Iterator<Item = String> {
        let lines = self.0.into_iter();
        lines.map(|(text, holders)| format!("{text}, of {}", holders.names()))
    }
}

fn has_data(value: &Value) -> bool {
    match value {
        Value::Null => false,
        Value::Bool(is_set) => *is_set,
        Value::Number(number) => number.as_u64() != Some(0),
        Value::String(text) => !text.is_empty(),
        Value::Array(items) => !items.is_empty(),
        Value::Object(fields) => !fields.is_empty(),
    }
}

fn describe(key: &str) -> String {
    let meaning = match key {
        "organizations" => "the organizations and their members",
        "identityProviders" => "the identity providers",
        "federatedIdentities" => "the links to identity providers",
        "federationLink" => "the link to a directory, which may have disabled the person since",
        "userFederationProviders" => "the federated directories",
        "clientConsents" => "the consents",
        "requiredActions" => "the required actions",
        "defaultRole" | "defaultRoles" | "defaultGroups" => "the defaults for new people",
        _ => return format!("the key {}", printable(key)),
    };
    format!("{meaning} ({key})")
}

/// Describes everything outside the users that is not imported.
pub(super) fn of_realm(realm: &Realm) -> Vec<String> {
    let (mut lines, mut settings) = (Vec::new(), Vec::new());
    for (key, value) in realm.other.iter().filter(|(_, value)| has_data(value)) {
        if let Some(items) = value.as_array() {
            lines.push(format!("{}: {}", describe(key), items.len()));
        } else if value.is_object() {
            lines.push(describe(key));
        } else {
            settings.push(printable(key));
        }
    }
    let settings = settings.chunks(SETTINGS_PER_LINE);
    lines.extend(settings.map(|names| format!("the settings {}", names.join(", "))));
    let policy = realm.other.get("passwordPolicy").and_then(Value::as_str);
    if policy.is_some_and(|text| text.contains("forceExpiredPasswordChange")) {
        lines.push("the expiry of passwords, so expired ones work again".to_owned());
    }
    let components = realm.other.get("components");
    let directories =
        components.and_then(|all| all.get("org.keycloak.storage.UserStorageProvider"));
    if directories.is_some_and(has_data) {
        lines.push(
            "the user federation, and people who exist only in its directory; import that \
             directory's own export"
                .to_owned(),
        );
    }
    lines.push("its sessions, its groups apart from their roles, and the names of devices".into());
    let clients = realm.clients.iter().map(|client| client.client_id.as_str());
    let clients = clients.filter(|id| !BUILT_IN_CLIENTS.contains(id));
    lines.extend(
        clients.map(|id| format!("the client {}; use application register", printable(id))),
    );
    lines
}
