//! Finds a call's method, with its proto options, by the request's path.

use std::collections::BTreeMap;
use std::ops::Deref;
use std::sync::Arc;

use proto::Method;
pub use proto::Target;

/// The starts of the names of the methods, outside OpenID Connect, that return something signed or
/// authenticated with the cluster's keys.
const SIGNING: [&str; 4] = ["/Export", "/GetCheckpoint", "/AttestDrill", "/TakeBackup"];

/// A gRPC method, and the line that a call of it is routed to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Rpc {
    pub(crate) method: &'static Method,
    /// The path without `/tidemark.`, which names the method in metrics.
    pub(crate) label: Arc<String>,
    /// The method's line, or the one that an operator chose.
    pub line: Target,
    /// Whether an operator chose `line` for this call. `Serving` then means the branch only.
    pub(crate) is_line_chosen: bool,
}

impl Deref for Rpc {
    type Target = Method;

    fn deref(&self) -> &Method {
        self.method
    }
}

/// All gRPC methods, by path.
#[derive(Debug, Clone)]
pub struct MethodTable {
    rpcs: Arc<BTreeMap<&'static str, Arc<Rpc>>>,
    is_drill_copy: bool,
}

impl Default for MethodTable {
    fn default() -> Self {
        let mut rpcs = BTreeMap::new();
        for method in proto::METHODS {
            let rpc = Rpc {
                method,
                label: Arc::new(method.path.trim_start_matches("/tidemark.").to_owned()),
                line: method.line,
                is_line_chosen: false,
            };
            rpcs.insert(method.path, Arc::new(rpc));
        }
        Self {
            rpcs: Arc::new(rpcs),
            is_drill_copy: false,
        }
    }
}

impl MethodTable {
    /// Marks the table as that of a restore drill's copy, or not.
    #[must_use]
    pub(crate) fn for_drill_copy(self, is_drill_copy: bool) -> Self {
        Self {
            is_drill_copy,
            ..self
        }
    }

    /// Whether this node refuses the method to every caller. A restore drill's copy has production's
    /// keys, so applications and auditors would trust whatever it signs.
    pub(crate) fn is_withheld(&self, path: &str) -> bool {
        self.is_drill_copy
            && (path.starts_with("/tidemark.oidc.")
                || SIGNING.iter().any(|start| path.contains(start)))
    }

    /// Returns the method with this path; `None` for health and reflection.
    #[must_use]
    pub fn get(&self, path: &str) -> Option<Arc<Rpc>> {
        self.rpcs.get(path).cloned()
    }

    /// All methods, sorted by path.
    pub fn rpcs(&self) -> impl Iterator<Item = &Rpc> {
        self.rpcs.values().map(Arc::as_ref)
    }

    /// Whether any method of the service uses the line that serves logins. Such a service is needed
    /// only while this centre serves a session.
    #[must_use]
    pub fn follows_sessions(&self, service: &str) -> bool {
        // The rest of its service works between sessions, so it must stay healthy then.
        let admit = <proto::operator::v1::AdmitClientRequest as proto::Rpc>::METHOD.path;
        self.rpcs()
            .filter(|rpc| rpc.path != admit)
            .any(|rpc| rpc.service == service && rpc.line == Target::Serving)
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a test may fail loudly")]
mod tests {
    use prost_reflect::DescriptorPool;

    use super::*;

    #[test]
    fn method_table_says_which_line_each_rpc_targets_and_whether_it_writes() {
        let table = MethodTable::default();
        let rpc = table
            .get("/tidemark.auth.v1.AuthService/BeginLogin")
            .unwrap();
        assert_eq!((rpc.line, rpc.writes), (Target::Serving, true));
        let rpc = table
            .get("/tidemark.operator.v1.SessionService/RollOver")
            .unwrap();
        assert_eq!((rpc.line, rpc.writes), (Target::Main, true));
        let rpc = table
            .get("/tidemark.operator.v1.ClusterService/GetStatus")
            .unwrap();
        assert_eq!((rpc.line, rpc.writes), (Target::None, false));
        assert!(!table.follows_sessions("tidemark.operator.v1.ApplicationService"));
    }

    #[test]
    fn rpc_has_a_request_id_field_exactly_if_it_writes_except_in_the_token_service() {
        let pool = DescriptorPool::decode(proto::FILE_DESCRIPTOR_SET).unwrap();
        let table = MethodTable::default();
        for service in pool.services() {
            for method in service.methods() {
                let path = format!("/{}/{}", service.full_name(), method.name());
                let Some(rpc) = table.get(&path) else {
                    continue;
                };
                // Token calls need no request id. They only record that a token was used, at most
                // once a minute, so a repeat is harmless.
                if rpc.service == "tidemark.token.v1.TokenService" {
                    continue;
                }
                // The provider's calls relay HTTP requests, which have no id. A repeated code must
                // count as reuse.
                if rpc.service == "tidemark.oidc.v1.ProviderService" {
                    continue;
                }
                // A repeated look-up must be counted and audited again.
                if method.name() == "ExplainLogin" {
                    continue;
                }
                // Repeating an upload stores nothing twice.
                if method.is_client_streaming() {
                    continue;
                }
                let has_id = method.input().get_field_by_name("request_id").is_some();
                assert_eq!(has_id, rpc.writes, "{path}");
            }
        }
    }
}
