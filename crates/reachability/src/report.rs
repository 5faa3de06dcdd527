//! The results of one round of probes.

use std::fmt;

use crate::settings::PublicAddresses;

/// What an address should lead to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AddressKind {
    /// A node that serves, through a balancer.
    Balancer,
    /// A portal that can log people in, through its proxy.
    Portal,
}

impl AddressKind {
    /// Its name in texts and metrics.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Balancer => "balancer",
            Self::Portal => "portal",
        }
    }
}

/// The result for one address. Each text is a clause that follows the address.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outcome {
    /// It leads to the service.
    Works,
    /// It works for some connections, such as at one of a name's two IP addresses.
    Impaired(String),
    /// It leads to a portal, and no node serves that portal.
    PortalNotReady,
    /// It does not lead to the service.
    Unreachable(String),
    /// It was not probed, because this machine is outside its network.
    Skipped,
}

impl Outcome {
    /// Whether everybody who uses the address is locked out.
    #[must_use]
    pub fn is_down(&self) -> bool {
        matches!(self, Self::PortalNotReady | Self::Unreachable(_))
    }

    /// Whether anybody who uses the address is affected.
    #[must_use]
    pub fn is_fault(&self) -> bool {
        self.is_down() || matches!(self, Self::Impaired(_))
    }
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Works => "works",
            Self::Impaired(problem) | Self::Unreachable(problem) => problem,
            Self::PortalNotReady => "responds, but cannot log anybody in",
            Self::Skipped => "was not checked: this machine is outside its network",
        })
    }
}

/// One address and its result.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AddressCheck {
    /// What it should lead to.
    pub kind: AddressKind,
    /// The address, as in the profile.
    pub address: String,
    /// The result.
    pub outcome: Outcome,
}

impl fmt::Display for AddressCheck {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind = self.kind.as_str();
        write!(f, "the {kind} {} {}", self.address, self.outcome)
    }
}

/// The results for all of an installation's addresses.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Report {
    /// The balancers, then the portals, because a portal may depend on a balancer.
    pub checks: Vec<AddressCheck>,
    /// The kinds for which the profile has no list.
    pub unnamed: Vec<AddressKind>,
}

impl Report {
    /// The report of a machine that probes none of these addresses.
    #[must_use]
    pub fn skipped(addresses: &PublicAddresses) -> Self {
        let check = |kind, address: &dyn fmt::Display| AddressCheck {
            kind,
            address: address.to_string(),
            outcome: Outcome::Skipped,
        };
        let balancers = addresses.balancers.iter().flatten();
        let portals = addresses.portals.iter().flatten();
        let unnamed = [
            (AddressKind::Balancer, addresses.balancers.is_none()),
            (AddressKind::Portal, addresses.portals.is_none()),
        ];
        Self {
            checks: balancers
                .map(|address| check(AddressKind::Balancer, address))
                .chain(portals.map(|url| check(AddressKind::Portal, url)))
                .collect(),
            unnamed: unnamed
                .into_iter()
                .filter_map(|(kind, is_unnamed)| is_unnamed.then_some(kind))
                .collect(),
        }
    }

    /// What was not checked and why, in a few words. `None` if everything was.
    #[must_use]
    pub fn unchecked(&self) -> Option<String> {
        if self.checks.iter().any(|it| it.outcome == Outcome::Skipped) {
            return Some("public addresses (this machine is outside)".to_owned());
        }
        match self.unnamed.as_slice() {
            [] => None,
            [kind] => Some(format!("{}s (none in the profile)", kind.as_str())),
            _ => Some("public addresses (none in the profile)".to_owned()),
        }
    }
}
