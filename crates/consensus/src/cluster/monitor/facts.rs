//! Facts about a node's host that it reports to its peers: disk space, certificate expiry, and the
//! state of its key file and fence hook. Readers of the status apply the thresholds.

use domain::UnixMs;
use proto::peer::v1 as peer;

/// The version of this program, as nodes tell it.
pub const VERSION: &str = env!("CARGO_PKG_VERSION");
/// Most certificates that are taken from a peer's word.
const CERTIFICATES_MAX: usize = 64;

/// Room on the file system with the data folder.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DiskSpace {
    /// Bytes that the node may still write.
    pub free_bytes: u64,
    /// Bytes in all.
    pub total_bytes: u64,
}

/// A certificate in use.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Certificate {
    /// What it is for: `node`, or `anchor/` with whose.
    pub name: String,
    /// When it expires.
    pub not_after: UnixMs,
}

/// The program that stops the other centre in a promotion, as the node finds it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum FenceHook {
    /// It has none.
    #[default]
    None,
    /// It can be run.
    Ok,
    /// It cannot, and why.
    Problem(String),
}

/// What a node says of itself beside its lines.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Facts {
    /// Room on its disk, if that could be found out.
    pub room: Option<DiskSpace>,
    /// The certificates that it uses.
    pub certificates: Vec<Certificate>,
    /// What is wrong with its key file.
    pub key_problem: Option<String>,
    /// Its fence hook.
    pub fence_hook: FenceHook,
}

impl Facts {
    /// As a peer sent them.
    #[must_use]
    pub fn read(said: peer::NodeFacts) -> Self {
        let certificates = said.certificates.into_iter().take(CERTIFICATES_MAX);
        Self {
            room: (said.disk_total_bytes > 0).then_some(DiskSpace {
                free_bytes: said.disk_free_bytes,
                total_bytes: said.disk_total_bytes,
            }),
            certificates: certificates
                .map(|one| Certificate {
                    name: one.name,
                    not_after: UnixMs(one.not_after_ms),
                })
                .collect(),
            key_problem: Some(said.key_problem).filter(|what| !what.is_empty()),
            fence_hook: match (said.fence_hook, said.fence_hook_problem) {
                (false, _) => FenceHook::None,
                (true, problem) if problem.is_empty() => FenceHook::Ok,
                (true, problem) => FenceHook::Problem(problem),
            },
        }
    }

    /// As peers are sent them.
    #[must_use]
    pub fn message(self) -> peer::NodeFacts {
        let (fence_hook, fence_hook_problem) = self.fence_hook.told();
        peer::NodeFacts {
            disk_free_bytes: self.room.map_or(0, |room| room.free_bytes),
            disk_total_bytes: self.room.map_or(0, |room| room.total_bytes),
            certificates: self
                .certificates
                .into_iter()
                .map(|one| peer::CertificateFact {
                    name: one.name,
                    not_after_ms: one.not_after.0,
                })
                .collect(),
            key_problem: self.key_problem.unwrap_or_default(),
            fence_hook,
            fence_hook_problem,
        }
    }
}

impl FenceHook {
    /// Whether there is one, and what is wrong with it: empty if nothing.
    #[must_use]
    pub fn told(&self) -> (bool, String) {
        match self {
            Self::None => (false, String::new()),
            Self::Ok => (true, String::new()),
            Self::Problem(problem) => (true, problem.clone()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn facts_are_read_as_they_were_told() {
        let facts = Facts {
            room: Some(DiskSpace {
                free_bytes: 1,
                total_bytes: 2,
            }),
            certificates: vec![Certificate {
                name: "node".to_owned(),
                not_after: UnixMs(3),
            }],
            key_problem: Some("gone".to_owned()),
            fence_hook: FenceHook::Problem("gone too".to_owned()),
        };
        assert_eq!(Facts::read(facts.clone().message()), facts);
        let well = Facts {
            fence_hook: FenceHook::Ok,
            ..Facts::default()
        };
        assert_eq!(Facts::read(well.clone().message()), well);
        assert_eq!(Facts::read(peer::NodeFacts::default()), Facts::default());
    }
}
