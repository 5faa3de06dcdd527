//! `PolicyService`: reads and sets the cluster's policy as TOML.

use credential::webauthn;
use domain::access::policy::Policy;
use proto::operator::v1 as operator;
use proto::operator::v1::policy_service_server::PolicyService;

use crate::convert;
use crate::convert::status::Refusal;
use crate::edge::Edge;
use crate::edge::approvals::{self, approval_request};
use crate::edge::request::{RpcCall, check_display_text};
use crate::rpc::service;

service! {
    impl PolicyService;
    fn get_policy(operator::GetPolicyRequest) -> operator::GetPolicyResponse = get;
    fn set_policy(operator::SetPolicyRequest) -> operator::SetPolicyResponse = set;
}

fn text(policy: &Policy) -> Result<String, Refusal> {
    toml::to_string(policy).map_err(Refusal::internal)
}

/// Describes each attestation anchor that is not a certificate.
fn anchor_problems(policy: &Policy) -> Vec<String> {
    let passkeys = policy.passkeys.iter();
    let anchors = passkeys.flat_map(|settings| &settings.attestation_anchors);
    let problem = |(pem, number): (&String, usize)| {
        let error = webauthn::check_anchor(pem).err()?;
        Some(format!(
            "entry {number} of passkeys.attestation_anchors must be a certificate in PEM: {error}"
        ))
    };
    anchors.zip(1..).filter_map(problem).collect()
}

async fn get(
    edge: &Edge,
    call: RpcCall<operator::GetPolicyRequest>,
) -> Result<operator::GetPolicyResponse, Refusal> {
    let state = edge.router().view_main(&call).await.state;
    let policy_toml = text(state.policy())?;
    Ok(operator::GetPolicyResponse {
        etag: state.policy().digest().to_string(),
        policy_toml,
    })
}

async fn set(
    edge: &Edge,
    call: RpcCall<operator::SetPolicyRequest>,
) -> Result<operator::SetPolicyResponse, Refusal> {
    let body = &call.body;
    let approval_request = approval_request!(edge, call, body.dry_run)?;
    let seen = convert::read_etag(&body.etag)?;
    let problems = |problems: Vec<String>| Refusal::Problems {
        reason: "BAD_POLICY",
        problems: problems
            .into_iter()
            .map(|what| ("policy".to_owned(), what))
            .collect(),
    };
    let policy: Policy =
        toml::from_str(&body.policy_toml).map_err(|invalid| problems(vec![invalid.to_string()]))?;
    let invalid = policy.institution().problems();
    if !invalid.is_empty() {
        return Err(problems(invalid));
    }
    let invalid = policy.problems();
    if !invalid.is_empty() {
        return Err(problems(invalid.into_iter().map(str::to_owned).collect()));
    }
    let invalid = anchor_problems(&policy);
    if !invalid.is_empty() {
        return Err(problems(invalid));
    }
    check_display_text("support_contact", &policy.support_contact)?;
    check_display_text("support_contact_zh_hant", &policy.support_contact_zh_hant)?;
    let policy_toml = text(&policy)?;
    // Leave the etag check to the state machine, which first recognises a retry. Checked here, the
    // retry of a committed request would fail on its outdated etag.
    let command = domain::Command::SetPolicy { policy, seen };
    let (have, need) = approvals::approve(edge, &call, approval_request, command).await?;
    Ok(operator::SetPolicyResponse {
        policy_toml,
        approval_count: have,
        needed_count: need,
    })
}
