//! Resolves the roles that a Keycloak user holds directly, through groups and through other roles.
//!
//! Default roles and groups need no rule: Keycloak assigns them when it creates a user, so the
//! export lists them for each person who still has them.

use std::collections::{BTreeMap, BTreeSet};

use domain::sso::role::Role;
use serde::Deserialize;

use super::ignored::Holders;
use super::{BUILT_IN_CLIENTS, Realm, User};
use crate::AccountOptions;
use crate::person::{Person, printable};
use crate::role_mapping::Grant;
use crate::spreadsheet::ReadError;
use crate::summary::{NAMES_LISTED_MAX, first_names};

/// Most memberships and grants that are followed for one person.
const STEPS_MAX: usize = 10_000;
/// Most ambiguities that are listed.
const AMBIGUITIES_MAX: usize = 100;
const DEFAULT_ROLES_PREFIX: &str = "default-roles-";
const ANY_ROLE: &str = "APPLICATION/ROLE";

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

/// A role, a group, or a path that leads to each group that has it.
struct Vertex {
    grant: Grant,
    /// Only with exactly one definition are the implied vertices known.
    definitions: usize,
    implied: Vec<usize>,
    /// The role that holders get, or the reason why they get none.
    target: Result<Role, &'static str>,
    /// The number of `--map-role` flags that name it.
    mappings: usize,
    holders: Holders,
    /// The vertices through which people hold it; `None` stands for a direct assignment.
    routes: BTreeSet<Option<usize>>,
}

impl Vertex {
    fn is_group(&self) -> bool {
        matches!(self.grant, Grant::Group(_))
    }

    /// Whether its holders get the implied vertices too.
    fn is_followed(&self) -> bool {
        self.definitions == 1 && !(self.is_group() && self.mappings > 0)
    }

    fn is_held(&self) -> bool {
        self.holders.count > 0
    }

    /// Whether it is a client's role that keeps its name, so that the application already knows it.
    fn keeps_name(&self) -> bool {
        self.mappings == 0 && matches!(self.grant, Grant::ClientRole { .. })
    }
}

pub(super) struct RoleGraph<'a> {
    realm: &'a Realm,
    options: &'a AccountOptions,
    vertices: Vec<Vertex>,
    index: BTreeMap<Grant, usize>,
    /// Each mapping's role, and the vertices that its name matches.
    mappings: BTreeMap<&'a str, (Option<&'a Role>, Vec<usize>)>,
}

impl<'a> RoleGraph<'a> {
    pub(super) fn new(realm: &'a Realm, options: &'a AccountOptions) -> Result<Self, ReadError> {
        let mut graph = Self {
            realm,
            options,
            vertices: Vec::new(),
            index: BTreeMap::new(),
            mappings: BTreeMap::new(),
        };
        for one in &options.role_mappings {
            let entry = (one.to.as_ref(), Vec::new());
            if graph.mappings.insert(&one.from, entry).is_some() {
                return Err(ReadError::new(
                    format!("--map-role names {} twice", printable(&one.from)),
                    "remove one of the flags",
                ));
            }
        }
        let clients = realm.roles.client.iter();
        let clients = clients.map(|(client, roles)| (Some(client), roles));
        for (client, roles) in clients.chain([(None, &realm.roles.realm)]) {
            for DeclaredRole { name, composites } in roles {
                let implied = graph.find_roles(&composites.realm, &composites.client);
                graph.define(role(client, name), implied);
            }
        }
        graph.define_groups();
        Ok(graph)
    }

    /// A member names a group by its path, but a subgroup inherits by its place in the tree. The
    /// path is never split: a name may contain a slash, which Keycloak may or may not escape.
    fn define_groups(&mut self) {
        let top = self.realm.groups.iter();
        let mut open: Vec<_> = top.map(|group| (group, None)).collect();
        while let Some((group, parent)) = open.pop() {
            let mut implied = self.find_roles(&group.realm_roles, &group.client_roles);
            implied.extend(parent);
            let own = self.vertices.len();
            self.vertices.push(Vertex {
                definitions: 1,
                implied,
                ..self.vertex(Grant::Group(group.path.clone()))
            });
            open.extend(group.sub_groups.iter().map(|child| (child, Some(own))));
            self.define(Grant::Group(group.path.clone()), vec![own]);
        }
    }

    fn define(&mut self, grant: Grant, implied: Vec<usize>) {
        let at = self.find(grant);
        if let Some(vertex) = self.vertices.get_mut(at) {
            vertex.definitions += 1;
            vertex.implied.extend(implied);
        }
    }

    fn find_roles(&mut self, realm: &[String], clients: &ClientRoles) -> Vec<usize> {
        let of_clients = clients
            .iter()
            .flat_map(|(client, names)| names.iter().map(move |name| role(Some(client), name)));
        let all = realm.iter().map(|name| role(None, name)).chain(of_clients);
        all.map(|grant| self.find(grant)).collect()
    }

    /// Returns the grant's vertex, and adds it if it is new.
    fn find(&mut self, grant: Grant) -> usize {
        if let Some(at) = self.index.get(&grant) {
            return *at;
        }
        let (at, mut vertex) = (self.vertices.len(), self.vertex(grant.clone()));
        for name in grant.names() {
            if let Some((to, matched)) = self.mappings.get_mut(name.as_str()) {
                matched.push(at);
                vertex.mappings += 1;
                vertex.target = to.cloned().ok_or("as requested");
            }
        }
        self.index.insert(grant, at);
        self.vertices.push(vertex);
        at
    }

    fn vertex(&self, grant: Grant) -> Vertex {
        Vertex {
            target: convert(&grant, self.options.realm_roles.as_deref()),
            grant,
            definitions: 0,
            implied: Vec::new(),
            mappings: 0,
            holders: Holders::default(),
            routes: BTreeSet::new(),
        }
    }

    pub(super) fn assign(&mut self, person: &mut Person, user: &User) {
        let mut direct = self.find_roles(&user.realm_roles, &user.client_roles);
        let paths = user.groups.iter().cloned().map(Grant::Group);
        direct.extend(paths.map(|path| self.find(path)));
        let mut open: Vec<_> = direct.into_iter().map(|at| (at, None)).collect();
        let (mut seen, mut roles, mut steps) = (BTreeSet::new(), BTreeSet::new(), open.len());
        while let Some((at, route)) = open.pop() {
            let Some(vertex) = self.vertices.get_mut(at) else {
                continue;
            };
            if vertex.routes.len() <= NAMES_LISTED_MAX {
                vertex.routes.insert(route);
            }
            if !seen.insert(at) {
                continue;
            }
            vertex.holders.add(&user.username);
            roles.extend(vertex.target.clone());
            if !vertex.is_followed() {
                continue;
            }
            steps += vertex.implied.len();
            if steps > STEPS_MAX {
                let problem = format!("roles: more than {STEPS_MAX} groups and roles");
                return person.problems.push(problem);
            }
            open.extend(vertex.implied.iter().map(|next| (*next, Some(at))));
        }
        person.row.roles = roles.iter().map(Role::to_string).collect();
    }

    fn held(&self) -> impl Iterator<Item = &Vertex> {
        let all = self.index.values().filter_map(|at| self.vertices.get(*at));
        all.filter(|vertex| vertex.is_held())
    }

    /// Refuses the export if anybody's roles could be read in more than one way.
    pub(super) fn check(&self) -> Result<(), ReadError> {
        let mut found = self.mapping_problems();
        // A wrong mapping would cause misleading reports of the other kinds.
        if found.is_empty() {
            found.extend(self.held().filter_map(|one| self.definition_problem(one)));
            found.extend(self.merges());
            found.extend(self.takeovers());
        }
        if found.is_empty() {
            return Ok(());
        }
        if found.len() > AMBIGUITIES_MAX {
            let more = found.len() - AMBIGUITIES_MAX;
            found.truncate(AMBIGUITIES_MAX);
            found.push(format!("and {more} more"));
        }
        Err(ReadError::new(
            format!("the roles are not clear:\n  {}", found.join("\n  ")),
            "add the flags above, leave the holders out with --exclude NAME, or leave all roles \
             out with --column roles=",
        ))
    }

    fn mapping_problems(&self) -> Vec<String> {
        let problem = |(from, (to, matched)): (&&str, &(Option<&Role>, Vec<usize>))| {
            let matched = matched.iter().filter_map(|at| self.vertices.get(*at));
            let text = match matched.collect::<Vec<_>>().as_slice() {
                [] => "matches no role or group in the export".to_owned(),
                [one] if one.mappings > 1 => format!("another flag maps {} too", one.grant),
                [one] if one.is_group() && to.is_some() => "a group can only be dropped".to_owned(),
                [_] => return None,
                all => {
                    let names = all.iter().map(|one| printable(&one.grant.full_name()));
                    format!("write one of {}", first_names(names, all.len()))
                }
            };
            Some(format!("--map-role {}: {text}", printable(from)))
        };
        self.mappings.iter().filter_map(problem).collect()
    }

    /// Whether a realm's file omits all definitions of this role's client, or of the realm. Keycloak
    /// itself reads such a role as one without composites. The default role always has some.
    fn omits_definitions(&self, grant: &Grant) -> bool {
        let Realm {
            roles,
            groups,
            clients,
            ..
        } = self.realm;
        let has_roles = !roles.realm.is_empty() || !roles.client.is_empty();
        let is_realm_file = has_roles || !groups.is_empty() || !clients.is_empty();
        is_realm_file
            && match grant {
                Grant::RealmRole(name) => {
                    roles.realm.is_empty() && !name.starts_with(DEFAULT_ROLES_PREFIX)
                }
                Grant::ClientRole { client, .. } => !roles.client.contains_key(client),
                Grant::Group(_) => false,
            }
    }

    fn definition_problem(&self, vertex: &Vertex) -> Option<String> {
        let grant = &vertex.grant;
        let fault = match vertex.definitions {
            1 => return None,
            _ if vertex.mappings > 0 => return None,
            0 if self.omits_definitions(grant) => return None,
            0 => format!("the export lacks {grant}, so its roles are unknown"),
            many if vertex.is_group() => format!("{grant} is the path of {many} groups"),
            many => format!("{grant} has {many} definitions"),
        };
        let remedy = match &vertex.target {
            Ok(role) => format!("{} grants it alone", grant.flag(&role.to_string())),
            Err(_) => format!("{} grants nothing for it", grant.flag("")),
        };
        let holders = vertex.holders.names();
        let loss = self.possible_loss(vertex);
        Some(format!("{fault} (held by {holders}); {remedy}{loss}"))
    }

    /// Names the roles behind a vertex that is not followed, under any of its definitions.
    fn possible_loss(&self, vertex: &Vertex) -> String {
        if vertex.is_followed() {
            return String::new();
        }
        let (mut open, mut seen, mut roles) =
            (vertex.implied.clone(), BTreeSet::new(), BTreeSet::new());
        while let Some(at) = open.pop().filter(|_| seen.len() < STEPS_MAX) {
            if let Some(next) = self.vertices.get(at).filter(|_| seen.insert(at)) {
                roles.extend(next.target.iter().map(Role::to_string));
                open.extend(&next.implied);
            }
        }
        if roles.is_empty() {
            return String::new();
        }
        format!(
            "; its holders may lose {}, which tidemark account import-roles can grant afterwards",
            Vec::from_iter(roles).join(", ")
        )
    }

    /// Finds roles that would take the name of another, even of one that nobody holds. Case is
    /// ignored, because an application may ignore it. Operators merge roles by mapping all of them.
    fn merges(&self) -> Vec<String> {
        let mut by_target = BTreeMap::<String, Vec<&Vertex>>::new();
        for vertex in &self.vertices {
            if let Ok(role) = &vertex.target
                && (vertex.is_held() || vertex.keeps_name())
            {
                let key = role.to_string().to_ascii_lowercase();
                by_target.entry(key).or_default().push(vertex);
            }
        }
        let merge = |all: &Vec<&Vertex>| {
            let unmapped = all.iter().filter(|one| one.mappings == 0);
            let other = unmapped.max_by_key(|one| one.keeps_name())?;
            let mut renamed = all.iter().filter(|one| !one.keeps_name());
            // Two realm roles that differ in case stay as distinct as they were.
            let one = renamed.find(|one| one.mappings > 0 || other.keeps_name())?;
            let (to, own) = (one.target.as_ref().ok()?, other.target.as_ref().ok()?);
            Some(format!(
                "{} (held by {}) would become {to}, and pass for {}; rename it with {}, drop it \
                 with {}, or merge both with {} {}",
                one.grant,
                one.holders.names(),
                other.grant,
                one.grant.flag(ANY_ROLE),
                one.grant.flag(""),
                one.grant.flag(&own.to_string()),
                other.grant.flag(&own.to_string()),
            ))
        };
        by_target.values().filter_map(merge).collect()
    }

    /// Finds realm roles that would take the name of a client's role which a flag renames or drops.
    /// The application still knows that name.
    fn takeovers(&self) -> Vec<String> {
        let key = |role: &Role| role.to_string().to_ascii_lowercase();
        let mapped = self.vertices.iter().filter(|one| one.mappings > 0);
        let former: BTreeMap<String, &Vertex> = mapped
            .filter_map(|one| Some((key(&convert(&one.grant, None).ok()?), one)))
            .collect();
        let takeover = |one: &Vertex| {
            let to = one.target.as_ref().ok()?;
            let other = former.get(&key(to))?;
            (other.target != one.target).then(|| {
                format!(
                    "{} (held by {}) would become {to}, and pass for {}; rename it with {}, or \
                     drop it with {}",
                    one.grant,
                    one.holders.names(),
                    other.grant,
                    one.grant.flag(ANY_ROLE),
                    one.grant.flag(""),
                )
            })
        };
        self.held()
            .filter(|one| one.mappings == 0 && !one.keeps_name())
            .filter_map(takeover)
            .collect()
    }

    /// Describes the roles that people lose.
    pub(super) fn dropped(&self) -> impl Iterator<Item = String> {
        self.held().filter_map(|vertex| {
            let (grant, count) = (&vertex.grant, vertex.holders.count);
            let why = match vertex.target {
                Ok(_) if vertex.definitions == 1 => return None,
                Ok(_) => "it is granted, but the export does not define the roles that it includes",
                Err(_) if vertex.is_group() && vertex.mappings == 0 => return None,
                Err(why) => why,
            };
            let prefix = vertex.target.as_ref().map_or("", |_| "the composites of ");
            let names = vertex.holders.names();
            let loss = self.possible_loss(vertex);
            Some(format!(
                "{prefix}{grant}, held by {count} ({names}): {why}{loss}"
            ))
        })
    }

    /// Describes the origin of each granted role.
    pub(super) fn origins(&self) -> BTreeMap<String, String> {
        let mut origins = BTreeMap::<String, Vec<String>>::new();
        for vertex in self.held() {
            let Ok(role) = &vertex.target else {
                continue;
            };
            let routes = vertex.routes.iter().take(NAMES_LISTED_MAX).map(|route| {
                let through = route.and_then(|at| self.vertices.get(at));
                through.map_or("directly".to_owned(), |one| {
                    format!("through {}", one.grant)
                })
            });
            let mut text = format!(
                "{}, {}",
                vertex.grant,
                routes.collect::<Vec<_>>().join(", ")
            );
            if vertex.routes.len() > NAMES_LISTED_MAX {
                text.push_str(" and others");
            }
            origins.entry(role.to_string()).or_default().push(text);
        }
        let origins = origins.into_iter();
        origins.map(|(role, all)| (role, all.join("; "))).collect()
    }
}

fn role(client: Option<&String>, name: &str) -> Grant {
    let name = name.to_owned();
    match client.cloned() {
        Some(client) => Grant::ClientRole { client, name },
        None => Grant::RealmRole(name),
    }
}

/// Returns the role that a grant becomes without a mapping.
fn convert(grant: &Grant, realm_application: Option<&str>) -> Result<Role, &'static str> {
    const BUILT_IN: &str = "it is Keycloak's own";
    let (application, name) = match grant {
        Grant::Group(_) => return Err("it is a group"),
        Grant::ClientRole { client, .. } if BUILT_IN_CLIENTS.contains(&client.as_str()) => {
            return Err(BUILT_IN);
        }
        Grant::ClientRole { client, name } => (client.as_str(), name),
        Grant::RealmRole(name)
            if matches!(name.as_str(), "offline_access" | "uma_authorization")
                || name.starts_with(DEFAULT_ROLES_PREFIX) =>
        {
            return Err(BUILT_IN);
        }
        Grant::RealmRole(name) => {
            let missing = "name its application with --realm-roles, or map it with --map-role";
            (realm_application.ok_or(missing)?, name)
        }
    };
    match (application.parse(), name.parse()) {
        (Ok(application), Ok(name)) => Ok(Role { application, name }),
        _ => {
            Err("names have at most 48 letters, digits, '-', '_' or '.'; rename it with --map-role")
        }
    }
}
