//! Reads people from the file that `kc.sh export --realm NAME --file FILE` writes.
//!
//! A person's position in `users`, from 1, stands for their line.

mod credentials;
mod roles;

use std::collections::BTreeMap;

use domain::sso::subject::SubjectId;
use proto::account::v1::AccountClass;
use proto::admin::v1::AccountRow;
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::error::Category;
use zeroize::Zeroizing;

use self::credentials::Credential;
use self::roles::{DeclaredRoles, Group, RoleGraph};
use super::AccountOptions;
use super::person::{Finding, FindingKind, Person, printable};
use super::spreadsheet::{OpenFile, ReadError};

/// Deepest nesting. Each level of groups takes two.
const DEPTH_MAX: usize = 64;
/// Most objects and lists. A person takes about ten, and each takes more memory than text.
const CONTAINERS_MAX: usize = 4_000_000;
const EXPORT_AGAIN: &str = "export one realm with: kc.sh export --realm NAME --file FILE";
/// The data that `--column NAME=` can leave out.
const OPTIONAL: [&str; 6] = [
    "sub",
    "roles",
    "password_hash",
    "totp_secret",
    "passkeys",
    "email_verified",
];
const BUILT_IN_CLIENTS: [&str; 6] = [
    "account",
    "account-console",
    "admin-cli",
    "broker",
    "realm-management",
    "security-admin-console",
];

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Realm {
    enabled: Option<bool>,
    password_policy: String,
    users: Vec<User>,
    federated_users: Vec<IgnoredAny>,
    groups: Vec<Group>,
    roles: DeclaredRoles,
    clients: Vec<Client>,
    components: BTreeMap<String, IgnoredAny>,
    login_with_email_allowed: bool,
    web_authn_policy_rp_id: String,
    web_authn_policy_passwordless_rp_id: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Client {
    client_id: String,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct User {
    id: String,
    username: String,
    /// Keycloak too reads a missing value as disabled.
    enabled: bool,
    first_name: Option<String>,
    last_name: Option<String>,
    email: Option<String>,
    email_verified: bool,
    service_account_client_id: Option<IgnoredAny>,
    federation_link: Option<IgnoredAny>,
    federated_identities: Vec<IgnoredAny>,
    attributes: BTreeMap<String, IgnoredAny>,
    required_actions: Vec<String>,
    credentials: Vec<Credential>,
    groups: Vec<String>,
    realm_roles: Vec<String>,
    client_roles: BTreeMap<String, Vec<String>>,
}

/// Whether the file starts like JSON. A table's title may start with a bracket too.
pub(super) fn is_json(start: &[u8]) -> bool {
    let (text, ..) = encoding_rs::UTF_8.decode(start);
    let mut marks = text.chars().filter(|c| !c.is_whitespace());
    matches!(
        (marks.next(), marks.next()),
        (Some('{'), Some('"' | '}')) | (Some('['), Some('{' | '[' | ']'))
    )
}

/// Limits the whole file. The parser limits only the depth, and only of the parts that it keeps.
fn check_structure(text: &str) -> Result<(), ReadError> {
    let (mut depth, mut containers, mut is_quoted) = (0_usize, 0, false);
    let mut bytes = text.bytes();
    while let Some(byte) = bytes.next() {
        match (byte, is_quoted) {
            (b'"', _) => is_quoted = !is_quoted,
            (b'\\', true) => {
                bytes.next();
            }
            (b'{' | b'[', false) => (depth, containers) = (depth + 1, containers + 1),
            (b'}' | b']', false) => depth = depth.saturating_sub(1),
            _ => {}
        }
        if depth > DEPTH_MAX {
            return Err(ReadError::new(
                format!("nested too deeply: the limit is {DEPTH_MAX} levels"),
                EXPORT_AGAIN,
            ));
        }
        if containers > CONTAINERS_MAX {
            return Err(ReadError::new(
                format!("too large: the limit is {CONTAINERS_MAX} objects and lists"),
                "split its users into several imports",
            ));
        }
    }
    Ok(())
}

fn parse(file: OpenFile) -> Result<Realm, ReadError> {
    check_structure(&encoding_rs::UTF_8.decode(file.start()).0)?;
    let bytes = Zeroizing::new(file.into_bytes()?);
    let (text, _, is_damaged) = encoding_rs::UTF_8.decode(&bytes);
    if is_damaged {
        return Err(ReadError::new(
            "the JSON is neither UTF-8 nor UTF-16",
            EXPORT_AGAIN,
        ));
    }
    check_structure(&text)?;
    if text.trim_start().starts_with('[') {
        return Err(ReadError::new(
            "this is a list, not one Keycloak realm",
            EXPORT_AGAIN,
        ));
    }
    // The parser's own message could quote a secret.
    let realm: Realm = serde_json::from_str(&text).map_err(|error| {
        let what = match error.classify() {
            Category::Eof => "the JSON is cut off",
            Category::Data => {
                "a value is repeated, missing or not of the type that Keycloak writes"
            }
            Category::Syntax | Category::Io => "invalid JSON",
        };
        ReadError::new(
            format!("{what}, at column {}", error.column()),
            EXPORT_AGAIN,
        )
        .at(u32::try_from(error.line()).unwrap_or(u32::MAX))
    })?;
    if realm
        .users
        .iter()
        .all(|user| user.service_account_client_id.is_some())
    {
        return Err(ReadError::new(
            "the file has no people; the export in Keycloak's console omits them",
            EXPORT_AGAIN,
        ));
    }
    if realm.enabled == Some(false) {
        return Err(ReadError::new(
            "the realm is disabled, so none of its people may log in",
            "if they should, set the realm's \"enabled\" to true in the file",
        ));
    }
    Ok(realm)
}

/// Passes each person to `add`, and returns the findings on the realm as a whole.
pub(super) fn read(
    file: OpenFile,
    options: &AccountOptions,
    add: &mut dyn FnMut(Person),
) -> Result<Vec<Finding>, ReadError> {
    let realm = parse(file)?;
    let Some(participant) = &options.participant else {
        return Err(ReadError::new(
            "Keycloak's export names no firm",
            "add --participant ID",
        ));
    };
    if let Some(other) = options
        .columns
        .iter()
        .find(|one| !one.header.is_empty() || !OPTIONAL.contains(&one.column))
    {
        let next = format!("--column NAME= can only leave out {}", OPTIONAL.join(", "));
        return Err(ReadError::new(
            format!("{} cannot be mapped in Keycloak's export", other.column),
            next,
        ));
    }
    let mut graph = RoleGraph::new(&realm, options.realm_roles.as_deref());
    let mut dropped = realm.dropped();
    dropped.extend(
        options
            .columns
            .iter()
            .map(|one| format!("everybody's {}, as requested", one.column)),
    );
    for (user, line) in realm.users.iter().zip(1..) {
        if user.service_account_client_id.is_some() {
            dropped.push(format!("the service user {}", printable(&user.username)));
            continue;
        }
        let mut person = user.person(&realm, options);
        person.row.line = line;
        person.row.participant_id.clone_from(participant);
        credentials::read(&mut person, user, &realm, options)?;
        if options.header("roles").is_none() {
            graph.assign(&mut person, user)?;
        }
        add(person);
    }
    dropped.extend(graph.dropped());
    let finding = |text| Finding {
        kind: FindingKind::Dropped,
        about: "realm".to_owned(),
        text,
    };
    Ok(dropped.into_iter().map(finding).collect())
}

impl Realm {
    fn dropped(&self) -> Vec<String> {
        let mut dropped = vec![
            "its settings, keys, groups, sessions and consents, and the names of devices"
                .to_owned(),
        ];
        if self.password_policy.contains("forceExpiredPasswordChange") {
            dropped.push("the expiry of passwords, so expired ones work again".to_owned());
        }
        let clients = self.clients.iter().map(|client| client.client_id.as_str());
        let clients = clients.filter(|id| !BUILT_IN_CLIENTS.contains(id));
        dropped.extend(
            clients.map(|id| format!("the client {}; use application register", printable(id))),
        );
        if !self.federated_users.is_empty()
            || self
                .components
                .contains_key("org.keycloak.storage.UserStorageProvider")
        {
            dropped.push(
                "people who exist only in a federated directory; import its own export".to_owned(),
            );
        }
        dropped
    }
}

impl User {
    fn person(&self, realm: &Realm, options: &AccountOptions) -> Person {
        let names = [&self.first_name, &self.last_name]
            .map(|name| name.as_deref().unwrap_or_default().trim());
        let email = self.email.as_deref().unwrap_or_default().trim();
        let mut person = Person {
            row: AccountRow {
                account_class: AccountClass::User.into(),
                title: match names.join(" ").trim() {
                    "" => self.username.clone(),
                    name => name.to_owned(),
                },
                email: email.to_owned(),
                email_verified: self.email_verified && options.header("email_verified").is_none(),
                login_name: self.username.clone(),
                suspended: !self.enabled,
                ..AccountRow::default()
            },
            is_moving: true,
            ..Person::default()
        };
        if SubjectId::parse(&self.id).is_none() {
            person.drops(
                "the sub, which is no UUID in lower case; applications must link the account again",
            );
        } else if options.header("sub").is_none() {
            person.row.sub.clone_from(&self.id);
        }
        if realm.login_with_email_allowed
            && !email.is_empty()
            && !email.eq_ignore_ascii_case(&self.username)
        {
            person.drops("the e-mail address as a second login name");
        }
        if self.federation_link.is_some() || !self.federated_identities.is_empty() {
            person.drops("the link to a directory or an identity provider");
        }
        for name in self.attributes.keys() {
            person.drops(format!("the attribute {}", printable(name)));
        }
        for name in &self.required_actions {
            person.drops(format!("the required action {}", printable(name)));
        }
        person
    }
}
