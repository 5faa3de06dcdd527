//! Reads people from the file or the folder that `kc.sh export` writes.
//!
//! A person's position among all users, from 1, stands for their line.

mod credentials;
mod files;
mod ignored;
mod roles;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::path::Path;

use domain::directory::account::import::PARTS_MAX;
use domain::directory::account::login_name;
use domain::sso::subject::SubjectId;
use proto::account::v1::AccountClass;
use proto::admin::v1::AccountRow;
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::Value;

use self::credentials::Credential;
use self::files::Export;
use self::ignored::IgnoredData;
use self::roles::{DeclaredRoles, Group, RoleGraph};
use super::people::People;
use super::person::{Person, printable};
use super::spreadsheet::{OpenFile, ReadError};
use super::summary::first_names;
use super::{AccountOptions, ROWS_MAX};

const EXPORT_AGAIN: &str =
    "export one realm into an empty folder with: kc.sh export --realm NAME --dir FOLDER";
const OTHER_JSON: &str = "import the CSV file of another system, the JSON lines that Auth0 exports, \
                          or the output of Keycloak's kc.sh export";
/// Most users in all files together: all that one import can hold.
const USERS_MAX: usize = PARTS_MAX * ROWS_MAX;
/// The data that `--column NAME=` can leave out.
const OPTIONAL: [&str; 7] = [
    "sub",
    "roles",
    "password_hash",
    "totp_secret",
    "passkeys",
    "email_verified",
    "second_login_name",
];
/// The clients that Keycloak creates in every realm.
pub const BUILT_IN_CLIENTS: [&str; 6] = [
    "account",
    "account-console",
    "admin-cli",
    "broker",
    "realm-management",
    "security-admin-console",
];

/// A realm's file, or a file that has only its name and some of its users.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Realm {
    realm: String,
    enabled: Option<bool>,
    users: Vec<User>,
    federated_users: Vec<IgnoredAny>,
    groups: Vec<Group>,
    roles: DeclaredRoles,
    clients: Vec<Client>,
    login_with_email_allowed: bool,
    duplicate_emails_allowed: bool,
    web_authn_policy_rp_id: String,
    web_authn_policy_passwordless_rp_id: String,
    #[serde(flatten)]
    other: BTreeMap<String, Value>,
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
    attributes: BTreeMap<String, IgnoredAny>,
    required_actions: Vec<String>,
    credentials: Vec<Credential>,
    groups: Vec<String>,
    realm_roles: Vec<String>,
    client_roles: BTreeMap<String, Vec<String>>,
    /// Usually two to four keys, which are only named in the report.
    #[serde(flatten)]
    other: BTreeMap<String, Value>,
}

/// The findings on a realm as a whole.
pub(super) struct RealmReport {
    /// The parts that are not imported.
    pub(super) dropped: Vec<String>,
    /// The origin of each role that is granted.
    pub(super) role_origins: BTreeMap<String, String>,
}

/// Whether the file starts like one JSON document. A table's title may start with a bracket too.
pub(super) fn is_json(start: &[u8]) -> bool {
    if ::spreadsheet::is_json_lines(start) {
        return false;
    }
    let text = decode::text::lossy(start);
    let mut marks = text.chars().filter(|c| !c.is_whitespace());
    matches!(
        (marks.next(), marks.next()),
        (Some('{'), Some('"' | '}')) | (Some('['), Some('{' | '[' | ']'))
    )
}

/// Adds each person to `people`. Without `file`, the path is a folder.
pub(super) fn read(
    path: &Path,
    file: Option<OpenFile>,
    options: &AccountOptions,
    people: &mut People<'_>,
) -> Result<RealmReport, ReadError> {
    let export = match file {
        Some(file) => Export::from_file(path, file, options)?,
        None => Export::from_folder(path, options)?,
    };
    let realm = &export.realm;
    if realm.enabled == Some(false) {
        return Err(ReadError::new(
            "the realm is disabled, so none of its people may log in",
            "if they should, enable the realm in Keycloak and export it again",
        ));
    }
    check_options(options)?;
    let mut reader = UserReader {
        realm,
        options,
        graph: RoleGraph::new(realm, options)?,
        ignored: IgnoredData::default(),
        barred: realm.members_of_disabled_organizations(),
        line: 0,
        has_people: false,
        has_usernames: false,
        seen: BTreeSet::new(),
    };
    let mut federated = realm.federated_users.len();
    reader.read(&realm.users, people)?;
    let mut sizes = Vec::new();
    // One file at a time, so that the memory holds only the rows.
    for path in export.user_files.iter().chain(&export.federated_files) {
        let part = files::read_part(path, realm)?;
        files::check_size(path, part.users.len(), &sizes)?;
        sizes.push(part.users.len());
        federated += part.federated_users.len();
        reader.read(&part.users, people)?;
    }
    let report = reader.finish(federated)?;
    if !export.other_realms.is_empty() {
        let names = first_names(&export.other_realms, export.other_realms.len());
        let read = printable(&realm.realm);
        let text =
            format!("only the realm {read} is read, and not {names}; --realm NAME chooses another");
        people.warn(vec![text]);
    }
    Ok(report)
}

fn check_options(options: &AccountOptions) -> Result<(), ReadError> {
    if options.participant.is_none() {
        return Err(ReadError::new(
            "Keycloak's export names no firm",
            "add --participant ID",
        ));
    }
    let mut columns = options.columns.iter();
    match columns.find(|one| !one.header.is_empty() || !OPTIONAL.contains(&one.column)) {
        None => Ok(()),
        Some(other) => Err(ReadError::new(
            format!("{} cannot be mapped in Keycloak's export", other.column),
            format!("--column NAME= can only leave out {}", OPTIONAL.join(", ")),
        )),
    }
}

struct UserReader<'a> {
    realm: &'a Realm,
    options: &'a AccountOptions,
    graph: RoleGraph<'a>,
    ignored: IgnoredData,
    /// The users whom their organization disables.
    barred: BTreeSet<&'a str>,
    line: u32,
    has_people: bool,
    has_usernames: bool,
    /// The id and the fingerprint of each user so far.
    seen: BTreeSet<(String, u64)>,
}

impl UserReader<'_> {
    fn read(&mut self, users: &[User], people: &mut People<'_>) -> Result<(), ReadError> {
        for user in users {
            self.line += 1;
            if self.line as usize > USERS_MAX {
                return Err(ReadError::new(
                    format!("too large: the limit is {USERS_MAX} users"),
                    "import the users files one at a time",
                ));
            }
            let mut person = user.person(self.realm, self.options);
            person.row.line = self.line;
            person.row.suspended |= self.barred.contains(user.username.as_str());
            self.has_people |= person.other_object.is_none();
            self.has_usernames |= !user.username.is_empty();
            if people.leave_out(&person) {
                continue;
            }
            // Keycloak 22 writes a directory's users twice. Copies that differ stay an error.
            if !user.id.is_empty() && !self.seen.insert((user.id.clone(), user.fingerprint())) {
                people.list_as_left_out(&person, "is a copy of an earlier entry".to_owned());
                continue;
            }
            if self.options.header("sub").is_some() {
                person.row.sub.clear();
            } else if SubjectId::parse(&user.id).is_none() {
                person.row.sub.clear();
                person.drops(
                    "the sub, which is no UUID in lower case; applications must link the account again",
                );
            }
            self.ignored.add(user);
            credentials::read(&mut person, user, self.realm, self.options)?;
            if self.options.header("roles").is_none() {
                self.graph.assign(&mut person, user);
            }
            people.add(person);
        }
        Ok(())
    }

    fn finish(self, federated: usize) -> Result<RealmReport, ReadError> {
        if !self.has_people && federated > 0 {
            return Err(ReadError::new(
                "the realm has only people of a federated directory",
                "import that directory's own export",
            ));
        }
        if !self.has_people {
            return Err(ReadError::new(
                "the export has no people; the export in Keycloak's console omits them",
                EXPORT_AGAIN,
            ));
        }
        self.graph.check()?;
        if !self.has_usernames {
            return Err(ReadError::new(
                "no user has a username, so Keycloak has not written this file",
                OTHER_JSON,
            ));
        }
        let columns = self.options.columns.iter();
        let mut dropped: Vec<String> = columns
            .map(|one| format!("everybody's {}, as requested", one.column))
            .collect();
        if federated > 0 {
            dropped.push(format!(
                "the people of a federated directory: {federated}; import its own export"
            ));
        }
        if let Some(reason) = self.realm.forbids_address_login() {
            dropped.push(format!("the addresses as second login names: {reason}"));
        }
        dropped.extend(self.graph.dropped());
        dropped.extend(ignored::of_realm(self.realm));
        dropped.extend(self.ignored.into_lines());
        Ok(RealmReport {
            dropped,
            role_origins: self.graph.origins(),
        })
    }
}

impl Realm {
    fn has_people(&self) -> bool {
        let is_person = |user: &User| user.service_account_client_id.is_none();
        self.users.iter().any(is_person) || !self.federated_users.is_empty()
    }

    /// A disabled organization's managed members cannot log in, whatever their own status is.
    fn members_of_disabled_organizations(&self) -> BTreeSet<&str> {
        fn items(list: Option<&Value>) -> impl Iterator<Item = &Value> {
            list.and_then(Value::as_array).into_iter().flatten()
        }
        items(self.other.get("organizations"))
            .filter(|one| one.get("enabled") == Some(&Value::Bool(false)))
            .flat_map(|one| items(one.get("members")))
            .filter(|one| {
                one.get("membershipType")
                    .is_some_and(|kind| kind == "MANAGED")
            })
            .filter_map(|one| one.get("username")?.as_str())
            .collect()
    }

    /// Returns the reason, if people could not log in with their e-mail address.
    fn forbids_address_login(&self) -> Option<&'static str> {
        if self.login_with_email_allowed {
            let reason = "the realm allowed people to share an address";
            self.duplicate_emails_allowed.then_some(reason)
        } else {
            Some("the realm did not allow logins by address")
        }
    }
}

impl User {
    /// Hashes everything that an import takes from the user.
    fn fingerprint(&self) -> u64 {
        let mut hasher = DefaultHasher::new();
        (&self.username, &self.first_name, &self.last_name).hash(&mut hasher);
        (self.enabled, &self.email, self.email_verified).hash(&mut hasher);
        self.credentials.hash(&mut hasher);
        // Keycloak writes these from sets, in any order.
        for names in [&self.required_actions, &self.groups, &self.realm_roles] {
            BTreeSet::from_iter(names).hash(&mut hasher);
        }
        for (client, names) in &self.client_roles {
            (client, BTreeSet::from_iter(names)).hash(&mut hasher);
        }
        hasher.finish()
    }

    fn person(&self, realm: &Realm, options: &AccountOptions) -> Person {
        let names = [&self.first_name, &self.last_name]
            .map(|name| name.as_deref().unwrap_or_default().trim());
        let email = self.email.as_deref().unwrap_or_default().trim();
        let is_second_name = realm.forbids_address_login().is_none()
            && options.header("second_login_name").is_none()
            && login_name::digest(email) != login_name::digest(&self.username);
        let service = self.service_account_client_id.as_ref();
        Person {
            row: AccountRow {
                participant_id: options.participant.clone().unwrap_or_default(),
                account_class: AccountClass::User.into(),
                title: names.join(" ").trim().to_owned(),
                email: email.to_owned(),
                email_verified: self.email_verified && options.header("email_verified").is_none(),
                login_name: self.username.clone(),
                second_login_name: if is_second_name { email } else { "" }.to_owned(),
                sub: self.id.clone(),
                suspended: !self.enabled,
                ..AccountRow::default()
            },
            other_object: service.map(|_| "is a client's service account".to_owned()),
            source_id: self.id.clone(),
            is_moving: true,
            is_foreign: true,
            ..Person::default()
        }
    }
}
