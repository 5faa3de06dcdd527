//! Names Keycloak's roles and groups, and parses the operators' mappings of them.

use std::fmt;
use std::str::FromStr;

use domain::sso::role::Role;

use crate::person::printable;

/// The operators' choice for one of Keycloak's roles or groups.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RoleMapping {
    /// One of the names of a role or a group.
    pub from: String,
    /// The role that its holders get, or `None` to drop it.
    pub to: Option<Role>,
}

impl FromStr for RoleMapping {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        // Keycloak's names may contain `=`, and ours cannot.
        let sides = text.rsplit_once('=').filter(|(from, _)| !from.is_empty());
        let (from, to) = sides.ok_or("write ROLE=APPLICATION/ROLE, or ROLE= to drop the role")?;
        let to = (!to.is_empty()).then(|| to.parse::<Role>()).transpose();
        Ok(Self {
            from: from.to_owned(),
            to: to.map_err(|error| error.to_string())?,
        })
    }
}

/// A role or a group, as the export refers to it.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Grant {
    RealmRole(String),
    ClientRole { client: String, name: String },
    Group(String),
}

impl Grant {
    /// The name that includes its kind.
    pub(crate) fn full_name(&self) -> String {
        match self {
            Self::RealmRole(name) => format!("realm:{name}"),
            Self::ClientRole { client, name } => format!("client:{client}/{name}"),
            Self::Group(path) => format!("group:{path}"),
        }
    }

    /// Every name by which a mapping can refer to it.
    pub(crate) fn names(&self) -> Vec<String> {
        let mut names = match self {
            Self::RealmRole(name) => vec![name.clone()],
            Self::ClientRole { client, name } => vec![format!("{client}/{name}"), name.clone()],
            Self::Group(_) => Vec::new(),
        };
        names.push(self.full_name());
        names
    }

    /// The flag that maps it to `to`, quoted for a shell.
    pub(crate) fn flag(&self, to: &str) -> String {
        let value = format!("{}={to}", printable(&self.full_name()));
        format!("--map-role {}", printed_text::shell_word(&value))
    }
}

impl fmt::Display for Grant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::RealmRole(name) => write!(f, "the realm role {}", printable(name)),
            Self::ClientRole { client, name } => {
                write!(f, "the role {}/{}", printable(client), printable(name))
            }
            Self::Group(path) => write!(f, "the group {}", printable(path)),
        }
    }
}
