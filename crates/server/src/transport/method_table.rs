//! The line that each gRPC method uses, read from its proto options.
//!
//! The node refuses to start if a method lacks the `line` option.

use std::collections::BTreeMap;
use std::sync::Arc;

use prost_reflect::{DescriptorPool, ExtensionDescriptor, MethodDescriptor};
use proto::options::v1::Line;

/// Methods in packages with this prefix need no `line` option, because each of their messages names
/// its line.
const EXEMPT: &str = "tidemark.peer.";

/// An error in the compiled proto descriptors.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The descriptors cannot be decoded.
    #[error("cannot decode the proto descriptors: {0}")]
    Descriptors(#[from] prost_reflect::DescriptorError),
    /// The definition of one of our custom options is missing.
    #[error("the option {0} is missing from the proto descriptors")]
    NoOption(&'static str),
    /// A method has no `line` option.
    #[error("{0} has no line option; add one to its proto definition")]
    NoLine(String),
}

/// A gRPC method's name and proto options.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Rpc {
    /// `/package.Service/Method`, as in the request's path.
    pub path: String,
    /// The path without `/tidemark.`, which names the method in metrics.
    pub(crate) label: Arc<String>,
    /// `package.Service`.
    pub service: String,
    /// The line that the method uses.
    pub line: Target,
    /// Whether a call can change the line's state.
    pub writes: bool,
    /// Whether an operator chose `line` for this call. `Serving` then means the branch only.
    pub(crate) is_line_chosen: bool,
}

impl Rpc {
    /// Whether a script may call this method even though it writes. Operators can grant scripts no
    /// other writing method.
    #[must_use]
    pub fn allows_scripts(&self) -> bool {
        let method = self.path.strip_prefix("/tidemark.operator.v1.");
        matches!(
            method,
            Some(
                "SessionService/OpenSession"
                    | "SessionService/OpenShadow"
                    | "SessionService/DeferResume"
                    | "SessionService/CloseSession"
                    | "SessionService/AbandonSession"
                    | "SessionService/RollOver"
                    | "SessionService/RecordDrill"
                    | "CentreService/Switchover"
                    | "CanaryService/BeginCanaryInitiation"
                    | "CanaryService/ConfirmCanaryInitiation"
                    | "CanaryService/LogInCanary"
                    | "CanaryService/ChangeCanaryPassword"
            )
        )
    }

    /// Whether an operator's call goes to the open branch while the main line has no leader. These
    /// are the retirements, and the reads that find their targets.
    pub(crate) fn falls_back_to_branch(&self) -> bool {
        matches!(
            self.label.as_str(),
            "operator.v1.RegistrationService/RetireCaller"
                | "operator.v1.RegistrationService/GetRegistration"
                | "operator.v1.ApplicationService/RetireClient"
                | "operator.v1.ScriptService/WithdrawGrant"
                | "operator.v1.ScriptService/ListGrants"
        )
    }

    /// Whether an operator may choose this method's line. Never list one that can grant access.
    pub(crate) fn allows_either_line(&self) -> bool {
        self.falls_back_to_branch()
            || matches!(
                self.label.as_str(),
                "admin.v1.AccountService/GetAccount"
                    | "admin.v1.AccountService/ListAccounts"
                    | "admin.v1.AccountService/SuspendAccount"
                    | "admin.v1.AccountService/ReportAccountStolen"
                    | "admin.v1.AccountService/RevokeCard"
                    | "admin.v1.AccountService/RevokeAuthenticator"
                    | "admin.v1.AccountService/RemoveRole"
                    | "admin.v1.AccountService/DisableMethod"
                    | "admin.v1.AccountService/EndAccountTokens"
                    | "admin.v1.ParticipantService/SuspendParticipant"
                    | "operator.v1.CanaryService/DisableCanaries"
                    | "operator.v1.EmergencyService/RevokeFactorOnMainLine"
                    | "operator.v1.RevocationListService/SetRevocationList"
            )
    }

    /// Whether callers that are registered for drills may call this method. They may only log
    /// people in and out, also at OpenID Connect clients, and check tokens.
    pub(crate) fn allows_drill_callers(&self) -> bool {
        matches!(
            self.label.as_str(),
            "auth.v1.AuthService/ListLandingOptions"
                | "auth.v1.AuthService/BeginLogin"
                | "auth.v1.AuthService/ResendCode"
                | "auth.v1.AuthService/VerifyFactor"
                | "auth.v1.AuthService/Logout"
                | "auth.v1.AuthService/ListOwnTokens"
                | "auth.v1.AuthService/EndOwnTokens"
                | "auth.v1.AuthenticatorService/GetPasskeyChallenge"
                | "auth.v1.AuthenticatorService/LogInWithPasskey"
                | "oidc.v1.ProviderService/GetKeySet"
                | "oidc.v1.ProviderService/Authorize"
                | "oidc.v1.ProviderService/CallEndpoint"
                | "oidc.v1.ProviderService/BatchCallEndpoint"
                | "oidc.v1.ProviderService/CheckLogout"
                | "oidc.v1.ProviderService/ContinueLogin"
                | "oidc.v1.ProviderService/ListOwnApplications"
                | "token.v1.TokenService/IntrospectToken"
                | "token.v1.TokenService/BatchIntrospectTokens"
        )
    }
}

/// The line that a method is routed to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Target {
    /// The line that currently serves logins.
    Serving,
    /// The main line.
    Main,
    /// The method uses no line.
    None,
}

/// All gRPC methods, by path.
#[derive(Debug, Clone)]
pub struct MethodTable(Arc<BTreeMap<String, Arc<Rpc>>>);

impl MethodTable {
    /// Builds the table from the compiled protos.
    ///
    /// # Errors
    /// [`Error`] if a method lacks its options.
    pub fn read() -> Result<Self, Error> {
        let pool = DescriptorPool::decode(proto::FILE_DESCRIPTOR_SET)?;
        let option = |name| {
            pool.get_extension_by_name(name)
                .ok_or(Error::NoOption(name))
        };
        let line = option("tidemark.options.v1.line")?;
        let writes = option("tidemark.options.v1.writes")?;
        let mut rpcs = BTreeMap::new();
        for service in pool.services() {
            if !service.full_name().starts_with("tidemark.")
                || service.full_name().starts_with(EXEMPT)
            {
                continue;
            }
            for method in service.methods() {
                let path = format!("/{}/{}", service.full_name(), method.name());
                let rpc = Rpc {
                    service: service.full_name().to_owned(),
                    label: Arc::new(path.trim_start_matches("/tidemark.").to_owned()),
                    line: target(&method, &line).ok_or_else(|| Error::NoLine(path.clone()))?,
                    writes: method.options().get_extension(&writes).as_bool() == Some(true),
                    path: path.clone(),
                    is_line_chosen: false,
                };
                rpcs.insert(path, Arc::new(rpc));
            }
        }
        Ok(Self(Arc::new(rpcs)))
    }

    /// Returns the method with this path; `None` for health and reflection.
    #[must_use]
    pub fn get(&self, path: &str) -> Option<Arc<Rpc>> {
        self.0.get(path).cloned()
    }

    /// All methods, sorted by path.
    pub fn rpcs(&self) -> impl Iterator<Item = &Rpc> {
        self.0.values().map(Arc::as_ref)
    }

    /// Whether any method of the service uses the line that serves logins. Such a service is needed
    /// only while this centre serves a session.
    #[must_use]
    pub fn follows_sessions(&self, service: &str) -> bool {
        self.rpcs()
            .any(|rpc| rpc.service == service && rpc.line == Target::Serving)
    }
}

fn target(method: &MethodDescriptor, option: &ExtensionDescriptor) -> Option<Target> {
    let number = method.options().get_extension(option).as_enum_number()?;
    match Line::try_from(number).ok()? {
        Line::Unspecified => None,
        Line::Serving => Some(Target::Serving),
        Line::Main => Some(Target::Main),
        Line::None => Some(Target::None),
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a test may fail loudly")]
mod tests {
    use super::*;

    #[test]
    fn method_table_says_which_line_each_rpc_targets_and_whether_it_writes() {
        let table = MethodTable::read().unwrap();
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
    }

    #[test]
    fn rpc_has_a_request_id_field_exactly_if_it_writes_except_in_the_token_service() {
        let pool = DescriptorPool::decode(proto::FILE_DESCRIPTOR_SET).unwrap();
        let table = MethodTable::read().unwrap();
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
                // An upload writes many entries. A repeat skips the items that are already stored.
                if path == "/tidemark.operator.v1.SessionService/SupplyTrail" {
                    continue;
                }
                let has_id = method.input().get_field_by_name("request_id").is_some();
                assert_eq!(has_id, rpc.writes, "{path}");
            }
        }
    }
}
