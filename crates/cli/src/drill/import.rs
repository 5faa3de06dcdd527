//! How operators bring firms and people in: as many as it takes approve the rows, and one imports
//! them.

use domain::OperatorId;
use domain::directory::account::import::Terms;
use proto::admin::v1::import_service_client::ImportServiceClient;
use proto::admin::v1::{ApproveImportRequest, ImportAccountsRequest, ImportAccountsResponse};

use super::Clock;
use super::play::Trouble;
use super::stage::{Stage, call, request, seen};
use crate::import::Rows;

impl Stage {
    /// Imports rows that fit one entry, as this operator or the first.
    pub(crate) async fn import(
        &self,
        clock: &Clock,
        operator: Option<&OperatorId>,
        rows: Rows,
    ) -> Result<ImportAccountsResponse, Trouble> {
        let parts = [(rows.participants.as_slice(), rows.accounts.as_slice())];
        let terms = server::convert::import::terms(rows.participants.len(), parts);
        self.approve_import(clock, &terms).await?;
        let message = ImportAccountsRequest {
            request_id: clock.request_id(),
            import_digest: terms.id().to_string(),
            participants: rows.participants,
            accounts: rows.accounts,
            ..ImportAccountsRequest::default()
        };
        let answer = call(self.operator(operator)?, |channel| {
            let message = message.clone();
            async move {
                ImportServiceClient::new(channel)
                    .import_accounts(request(message))
                    .await
            }
        });
        Ok(answer.await?)
    }

    /// One operator after the other approves the rows, as many as it takes.
    async fn approve_import(&self, clock: &Clock, terms: &Terms) -> Result<(), Trouble> {
        for number in 1.. {
            let doors = self.operator_number(number)?;
            let seen = seen(doors).await?;
            let approval = self.pen(number)?.sign(&terms.act(), &seen)?;
            let message = ApproveImportRequest {
                request_id: clock.request_id(),
                participant_count: terms.participants,
                account_count: terms.accounts,
                part_digests: terms.parts.iter().map(|part| part.0.to_vec()).collect(),
                approval: Some(approval),
            };
            let answer = call(doors, |channel| {
                let message = message.clone();
                async move {
                    ImportServiceClient::new(channel)
                        .approve_import(request(message))
                        .await
                }
            })
            .await?;
            if answer.approval_count >= answer.needed_count {
                break;
            }
        }
        Ok(())
    }
}
