//! Roles, which an application declares and a firm's administrators assign.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::primitives::id::{ApplicationId, RoleName};

/// Maximum number of roles that one application declares.
pub const DECLARED_MAX: usize = 64;
/// Maximum number of roles that one account holds.
pub const HELD_MAX: usize = 256;

/// One role of one application, written `application/role`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Role {
    /// The application that declares the role.
    pub application: ApplicationId,
    /// The role's name within the application.
    pub name: RoleName,
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.application, self.name)
    }
}

/// The error for text that is not a role.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("write a role as APPLICATION/ROLE, such as trading/dealer")]
pub struct ParseRoleError;

impl FromStr for Role {
    type Err = ParseRoleError;

    fn from_str(text: &str) -> Result<Self, ParseRoleError> {
        let (application, name) = text.split_once('/').ok_or(ParseRoleError)?;
        Ok(Self {
            application: application.parse().map_err(|_| ParseRoleError)?,
            name: name.parse().map_err(|_| ParseRoleError)?,
        })
    }
}
