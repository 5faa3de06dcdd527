//! Operator helpers that read and set the policy.

use client::rpc;
use domain::access::approval::Act;
use domain::access::policy::Policy;
use proto::operator::v1::policy_service_client::PolicyServiceClient;
use proto::operator::v1::{GetPolicyRequest, SetPolicyRequest};
use tonic::Status;

use crate::calls::send;
use crate::cluster::Cluster;

impl Cluster {
    /// Reads the current policy.
    ///
    /// # Panics
    /// If the call fails.
    pub async fn policy(&self) -> Policy {
        let response = send(
            self.operators(1),
            &GetPolicyRequest {},
            rpc!(PolicyServiceClient::get_policy),
        );
        toml::from_str(&response.await.unwrap().policy_toml).unwrap()
    }

    /// Approves a policy as one operator, and returns the number of approvals.
    ///
    /// # Errors
    /// If the request is rejected.
    pub async fn set_policy(&self, operator: usize, policy: &Policy) -> Result<u32, Status> {
        let act = Act::Policy(Box::new(policy.clone()), None);
        let message = SetPolicyRequest {
            request_id: self.id(),
            policy_toml: toml::to_string(policy).unwrap(),
            approval: Some(self.signed(operator, &act).await),
            ..SetPolicyRequest::default()
        };
        let response = send(
            self.operators(operator),
            &message,
            rpc!(PolicyServiceClient::set_policy),
        );
        Ok(response.await?.approval_count)
    }

    /// Sets the policy with the approvals of operators 1 and 2.
    ///
    /// # Panics
    /// If a request is rejected.
    pub async fn apply_policy(&self, policy: &Policy) {
        for operator in [1, 2] {
            self.set_policy(operator, policy).await.unwrap();
        }
        assert_eq!(self.policy().await, *policy);
    }
}
