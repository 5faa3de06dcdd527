//! The delegated administrator's actions (R47).

use domain::directory::account::Class;
use domain::{AccountId, ParticipantId};
use proto::admin::v1::SuspendAccountRequest;
use proto::admin::v1::account_service_client::AccountServiceClient;

use super::{CallResult, Person};
use crate::people::{PARTICIPANT, SUSPENDED};

impl Person {
    /// Suspends the user `SUSPENDED` with this administrator's latest token. The user's tokens must
    /// then be invalid on the line that issued that token.
    pub(super) async fn suspend(&self) -> Option<()> {
        let token = self.tokens.last()?;
        let (firm, user) = (
            ParticipantId::parse(PARTICIPANT).ok()?,
            AccountId::parse(SUSPENDED).ok()?,
        );
        let message = SuspendAccountRequest {
            request_id: self.id(),
            name: server::convert::account_name(&firm, Class::User, &user),
            reason: "chance".to_owned(),
            client_address: self.address.clone(),
            validate_only: false,
        };
        let call = self.send_with_token(&token.text, &message, |channel, request| async move {
            AccountServiceClient::new(channel)
                .suspend_account(request)
                .await
        });
        match call.await {
            CallResult::Responded(_, response) => {
                self.trace(&format!("has suspended {SUSPENDED} on {:?}", token.on));
                self.check_carry_forward(&token.on, response.carry_forward());
                let mut people = self.shared.people();
                self.shared.count("people:suspensions");
                people.suspended.insert((SUSPENDED, token.on.clone()));
            }
            CallResult::Refused(reason) => {
                self.trace(&format!("could not suspend the user: {reason}"))
            }
            CallResult::Unknown => {}
        }
        Some(())
    }
}
