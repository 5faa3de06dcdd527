//! The RPCs of the API, read from the proto descriptors, and a well-formed request for each.
//!
//! A new RPC is tried by the I6 proof without a change here. If its request needs a value that
//! [`SampleValues`] lacks, the server rejects it as malformed, and the proof fails and names it.

use prost_reflect::{
    DescriptorPool, DynamicMessage, Kind, MessageDescriptor, MethodDescriptor, Value,
};

use toolkit::exit::Failure;

/// The RPCs that need no login. They ignore a token, or their success does not show that one was
/// accepted.
const PRE_LOGIN: [&str; 18] = [
    "tidemark.auth.v1.AuthService.ListLandingOptions",
    "tidemark.auth.v1.AuthService.BeginLogin",
    "tidemark.auth.v1.AuthService.VerifyFactor",
    "tidemark.auth.v1.AuthService.ResendCode",
    "tidemark.auth.v1.AuthService.RequestActivation",
    "tidemark.auth.v1.AuthService.BeginInitiation",
    "tidemark.auth.v1.AuthService.ConfirmInitiation",
    "tidemark.auth.v1.AuthenticatorService.GetPasskeyChallenge",
    "tidemark.auth.v1.AuthenticatorService.LogInWithPasskey",
    "tidemark.auth.v1.AuthenticatorService.BeginRecovery",
    "tidemark.auth.v1.AuthenticatorService.RequestPasswordReset",
    "tidemark.auth.v1.AuthenticatorService.BeginPasswordReset",
    "tidemark.auth.v1.AuthenticatorService.ConfirmPasswordReset",
    "tidemark.oidc.v1.ProviderService.GetKeySet",
    "tidemark.oidc.v1.ProviderService.Authorize",
    "tidemark.oidc.v1.ProviderService.CallEndpoint",
    "tidemark.oidc.v1.ProviderService.BatchCallEndpoint",
    "tidemark.oidc.v1.ProviderService.CheckLogout",
];

/// Where a caller presents a token to an RPC.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum TokenPlacement {
    /// Nowhere.
    PreLogin,
    /// In an `access_token` field, as a back end.
    Body,
    /// In the `authorization` header and any `access_token` field, as a front end. Assumed of every
    /// other RPC.
    Header,
}

impl TokenPlacement {
    pub(super) fn for_rpc(rpc: &MethodDescriptor) -> Self {
        let has_token =
            |message: &MessageDescriptor| message.get_field_by_name("access_token").is_some();
        let input = rpc.input();
        let nested = input
            .fields()
            .any(|field| field.kind().as_message().is_some_and(has_token));
        if PRE_LOGIN.contains(&rpc.full_name()) {
            Self::PreLogin
        } else if rpc.parent_service().name() != "ProviderService" && (has_token(&input) || nested)
        {
            Self::Body
        } else {
            Self::Header
        }
    }
}

/// Every RPC of every service in the descriptors.
pub(super) fn all_rpcs() -> Result<Vec<MethodDescriptor>, Failure> {
    let pool = DescriptorPool::decode(proto::FILE_DESCRIPTOR_SET)
        .map_err(|error| Failure::internal(format!("cannot read the descriptors: {error}")))?;
    let mut rpcs = Vec::new();
    for service in pool.services() {
        rpcs.extend(service.methods());
    }
    Ok(rpcs)
}

/// Field values that pass the server's validation, so that a request reaches the token check.
pub(super) struct SampleValues {
    /// A new UUIDv7. It also serves as the id of anything else that the request names.
    pub(super) request_id: String,
    /// The resource name of an account.
    pub(super) account: String,
    /// The resource name of its participant.
    pub(super) participant: String,
    /// The person's address, as the front end reports it.
    pub(super) client_address: String,
    /// The token to try.
    pub(super) access_token: String,
}

impl SampleValues {
    /// A request for the RPC.
    pub(super) fn request(&self, rpc: &MethodDescriptor) -> DynamicMessage {
        self.message(rpc.name(), &rpc.input())
    }

    fn message(&self, rpc: &str, descriptor: &MessageDescriptor) -> DynamicMessage {
        let mut message = DynamicMessage::new(descriptor.clone());
        for field in descriptor.fields().filter(|field| !field.is_list()) {
            let value = match (field.kind(), field.name()) {
                (Kind::String, name) => self.text(rpc, name).map(Value::String),
                (Kind::Enum(_), _) => Some(Value::EnumNumber(1)),
                (Kind::Message(inner), "account" | "act") => {
                    Some(Value::Message(self.message(rpc, &inner)))
                }
                _ => None,
            };
            if let Some(value) = value {
                message.set_field(&field, value);
            }
        }
        message
    }

    fn text(&self, rpc: &str, field: &str) -> Option<String> {
        Some(match field {
            "request_id" | "step_up_id" | "replacement_id" | "addition_id" => {
                self.request_id.clone()
            }
            "name" if rpc.ends_with("ChangeRequest") => {
                format!("changeRequests/{}", self.request_id)
            }
            "name" if rpc == "ReviewAct" => "actReviews/1".to_owned(),
            "name" | "account" => self.account.clone(),
            "parent" => self.participant.clone(),
            "client_address" => self.client_address.clone(),
            "access_token" => self.access_token.clone(),
            "token_id" => "0".repeat(64),
            "authenticator_id" => "1".to_owned(),
            "code" => "000000".to_owned(),
            "line" => "main".to_owned(),
            "reason" | "title" | "current_password" | "new_password" => {
                "must be refused".to_owned()
            }
            _ => return None,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(placement: TokenPlacement) -> Vec<String> {
        let rpcs = all_rpcs().unwrap();
        rpcs.iter()
            .filter(|rpc| TokenPlacement::for_rpc(rpc) == placement)
            .map(|rpc| rpc.full_name().to_owned())
            .collect()
    }

    #[test]
    fn the_catalog_has_every_rpc_that_the_server_routes() {
        let rpcs = all_rpcs().unwrap();
        for routed in proto::METHODS {
            let name = routed.path.trim_start_matches('/').replace('/', ".");
            assert!(rpcs.iter().any(|rpc| rpc.full_name() == name), "{name}");
        }
    }

    #[test]
    fn every_exempt_rpc_exists() {
        assert_eq!(names(TokenPlacement::PreLogin).len(), PRE_LOGIN.len());
    }

    #[test]
    fn a_token_is_found_in_a_request_and_in_a_nested_message() {
        assert_eq!(
            names(TokenPlacement::Body),
            [
                "tidemark.token.v1.TokenService.IntrospectToken",
                "tidemark.token.v1.TokenService.BatchIntrospectTokens",
            ]
        );
    }
}
