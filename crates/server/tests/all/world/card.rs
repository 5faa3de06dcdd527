//! Card logins in session 1, at the first node.

use credential::pki::authority::Authority;
use credential::pki::software_card::SoftwareCard;
use proto::auth::v1::auth_service_client::AuthServiceClient;
use proto::auth::v1::verify_factor_request::Factor;
use proto::auth::v1::{BeginLoginRequest, CardProof, VerifyFactorRequest, VerifyFactorResponse};
use proto::operator::v1::AdvanceClockRequest;
use proto::operator::v1::clock_service_client::ClockServiceClient;
use tonic::Status;
use tonic::transport::Channel;

use super::{World, at, request_at, until};

impl World {
    /// The CA that issues the cluster's cards.
    pub fn card_authority(&self) -> &Authority {
        &self.authorities.card
    }

    /// Advances to session 1, and logs in with this card number. Returns the client and result.
    pub async fn log_in_by_card(
        &self,
        user: &str,
        password: &str,
        card: &str,
    ) -> (
        AuthServiceClient<Channel>,
        Result<VerifyFactorResponse, Status>,
    ) {
        let now = || request_at(self.nodes[0].lines().time());
        let opens = at(18, 1);
        let seconds = i64::try_from(opens.0 / 1_000).unwrap();
        ClockServiceClient::new(self.operator(0, &self.kay).await)
            .advance_clock(AdvanceClockRequest {
                request_id: now(),
                clock_time: Some(prost_types::Timestamp { seconds, nanos: 0 }),
            })
            .await
            .unwrap();
        self.log_in_with(user, password, &self.card(card)).await
    }

    /// Waits for an open session, and logs in with this card. Returns the client and the result.
    pub async fn log_in_with(
        &self,
        user: &str,
        password: &str,
        card: &SoftwareCard,
    ) -> (
        AuthServiceClient<Channel>,
        Result<VerifyFactorResponse, Status>,
    ) {
        let now = || request_at(self.nodes[0].lines().time());
        let address = self.nodes[0].addresses().front;
        let channel = self.channel(address, &self.front).await.unwrap();
        let mut client = AuthServiceClient::new(channel);
        let begun = until("the session opens", async || {
            let message = BeginLoginRequest {
                request_id: now(),
                user_id: user.to_owned(),
                option: "ccms-smartcard-online-and-reports".to_owned(),
                password: password.to_owned(),
                client_address: "192.0.2.1".to_owned(),
            };
            client.begin_login(message).await.ok()
        })
        .await
        .into_inner();
        let challenge = begun.card_challenge.unwrap();
        let signed = credential::pki::card::Challenge {
            line: self.nodes[0].lines().main().reference(),
            portal: domain::auth::portal::Portal::Ccms,
            option: challenge.option,
            user_id: challenge.user_id,
            nonce: challenge.nonce.try_into().unwrap(),
            expires_at: domain::UnixMs(challenge.expire_unix_ms),
        };
        let proof = CardProof {
            certificate_chain_der: card.chain().iter().map(|der| der.to_vec()).collect(),
            signature: card.sign(&signed).unwrap(),
        };
        let message = VerifyFactorRequest {
            request_id: now(),
            login_id: begun.login_id,
            factor: Some(Factor::Card(proof)),
            client_address: "192.0.2.1".to_owned(),
        };
        let response = client.verify_factor(message).await;
        (client, response.map(tonic::Response::into_inner))
    }
}
