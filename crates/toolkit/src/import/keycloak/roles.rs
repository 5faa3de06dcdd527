//! Resolves the roles that a Keycloak user holds directly, through groups and through other roles.

use std::collections::{BTreeMap, BTreeSet};

use domain::sso::role::Role;
use serde::Deserialize;

use super::{BUILT_IN_CLIENTS, EXPORT_AGAIN, Realm, User};
use crate::import::person::{Person, printable};
use crate::import::spreadsheet::ReadError;

/// Most memberships and grants that are followed for one person.
const STEPS_MAX: usize = 10_000;

type ClientRoles = BTreeMap<String, Vec<String>>;

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Group {
    path: String,
    realm_roles: Vec<String>,
    client_roles: ClientRoles,
    sub_groups: Vec<Group>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct DeclaredRoles {
    realm: Vec<DeclaredRole>,
    client: BTreeMap<String, Vec<DeclaredRole>>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct DeclaredRole {
    name: String,
    composites: Composites,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Composites {
    realm: Vec<String>,
    client: ClientRoles,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Grant<'a> {
    Group(&'a str),
    /// A role of this client, or else of the realm.
    Role(Option<&'a str>, &'a str),
}

fn grants<'a>(realm: &'a [String], clients: &'a ClientRoles) -> Vec<Grant<'a>> {
    let of_clients = clients.iter().flat_map(|(client, names)| {
        names
            .iter()
            .map(move |name| Grant::Role(Some(client), name))
    });
    realm
        .iter()
        .map(|name| Grant::Role(None, name))
        .chain(of_clients)
        .collect()
}

pub(super) struct RoleGraph<'a> {
    implied: BTreeMap<Grant<'a>, Vec<Grant<'a>>>,
    /// The application that takes the realm's roles.
    application: Option<&'a str>,
    /// The number of holders of each dropped role, by its client, its name and the reason.
    dropped: BTreeMap<(Option<&'a str>, &'a str, &'static str), usize>,
}

impl<'a> RoleGraph<'a> {
    pub(super) fn new(realm: &'a Realm, application: Option<&'a str>) -> Self {
        let mut implied = BTreeMap::new();
        let clients = realm
            .roles
            .client
            .iter()
            .map(|(client, roles)| (Some(client.as_str()), roles));
        for (client, roles) in clients.chain([(None, &realm.roles.realm)]) {
            for DeclaredRole { name, composites } in roles {
                implied.insert(
                    Grant::Role(client, name),
                    grants(&composites.realm, &composites.client),
                );
            }
        }
        let mut groups: Vec<_> = realm.groups.iter().map(|group| (group, None)).collect();
        while let Some((group, parent)) = groups.pop() {
            let (own, mut all) = (
                Grant::Group(&group.path),
                grants(&group.realm_roles, &group.client_roles),
            );
            all.extend(parent);
            implied.insert(own, all);
            groups.extend(group.sub_groups.iter().map(|child| (child, Some(own))));
        }
        Self {
            implied,
            application,
            dropped: BTreeMap::new(),
        }
    }

    pub(super) fn assign(&mut self, person: &mut Person, user: &'a User) -> Result<(), ReadError> {
        let mut open = grants(&user.realm_roles, &user.client_roles);
        open.extend(user.groups.iter().map(|path| Grant::Group(path)));
        let (mut seen, mut roles) = (BTreeSet::new(), BTreeSet::new());
        for _ in 0..STEPS_MAX {
            let Some(grant) = open.pop() else {
                person.row.roles = roles.iter().map(Role::to_string).collect();
                return Ok(());
            };
            if !seen.insert(grant) {
                continue;
            }
            open.extend(self.implied.get(&grant).into_iter().flatten());
            match grant {
                Grant::Group(_) if self.implied.contains_key(&grant) => {}
                Grant::Group(path) => {
                    return Err(ReadError::new(
                        format!(
                            "the file lacks the group {}, so its roles are unknown",
                            printable(path)
                        ),
                        EXPORT_AGAIN,
                    ));
                }
                Grant::Role(client, name) => match self.convert(client, name) {
                    Ok(role) => roles.extend([role]),
                    Err(why) => *self.dropped.entry((client, name, why)).or_default() += 1,
                },
            }
        }
        let what = format!(
            "{} has more than {STEPS_MAX} groups and roles",
            printable(&user.username)
        );
        Err(ReadError::new(
            what,
            "leave the roles out with --column roles=",
        ))
    }

    fn convert(&self, client: Option<&str>, name: &str) -> Result<Role, &'static str> {
        let is_built_in = match client {
            Some(client) => BUILT_IN_CLIENTS.contains(&client),
            None => {
                matches!(name, "offline_access" | "uma_authorization")
                    || name.starts_with("default-roles-")
            }
        };
        if is_built_in {
            return Err("it is Keycloak's own");
        }
        let application = client
            .or(self.application)
            .ok_or("name its application with --realm-roles")?;
        match (application.parse(), name.parse()) {
            (Ok(application), Ok(name)) => Ok(Role { application, name }),
            _ => Err("names have at most 48 letters, digits, '-', '_' or '.'"),
        }
    }

    pub(super) fn dropped(self) -> impl Iterator<Item = String> {
        self.dropped
            .into_iter()
            .map(|((client, name, why), holders)| {
                let client = client.map(|id| printable(id) + "/").unwrap_or_default();
                format!(
                    "the role {client}{}, held by {holders}: {why}",
                    printable(name)
                )
            })
    }
}
