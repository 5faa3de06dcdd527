//! A delegated administrator's view of the firm: accounts, 2FA readiness and the audit trail. Other
//! firms are not visible.

use client::rpc;
use prost_types::FieldMask;
use proto::account::v1::{Account, AccountStatus};
use proto::admin::v1::account_service_client::AccountServiceClient;
use proto::admin::v1::readiness_service_client::ReadinessServiceClient;
use proto::admin::v1::{
    AccountFilter, GetAccountRequest, GetReadinessReportRequest, ListAccountsRequest,
    ListUnreadyAccountsRequest, UpdateAccountRequest,
};
use proto::audit::v1::audit_service_client::AuditServiceClient;
use proto::audit::v1::{AuditFilter, ListAuditEventsRequest};

use super::{CLIENT_ADDRESS, FIRM, FrontEnd};

impl FrontEnd<'_> {
    /// Lists the firm's active users, page by page.
    pub(super) async fn list_accounts(&self, token: &str) {
        let mut message = ListAccountsRequest {
            parent: FIRM.to_owned(),
            page_size: 3,
            filter: Some(AccountFilter {
                status: AccountStatus::Active.into(),
                ..AccountFilter::default()
            }),
            ..ListAccountsRequest::default()
        };
        loop {
            let page = self
                .pool
                .with_token(token)
                .send(message.clone(), rpc!(AccountServiceClient::list_accounts))
                .await;
            let page = page.unwrap();
            for account in &page.accounts {
                println!("account: {}, {}", account.name, account.title);
            }
            if page.next_page_token.is_empty() {
                break;
            }
            message.page_token = page.next_page_token;
        }
    }

    /// Reads one account. A later request can pass its etag, to apply only to this version.
    pub(super) async fn show_account(&self, token: &str, name: &str) -> Account {
        let message = GetAccountRequest {
            name: name.to_owned(),
        };
        let shown = self
            .pool
            .with_token(token)
            .send(message, rpc!(AccountServiceClient::get_account))
            .await;
        let account = shown.unwrap().account.unwrap();
        println!("  {name}: {:?}, {:?}", account.status(), account.stage());
        account
    }

    /// Changes an account's title immediately. No other field can be updated this way.
    pub(super) async fn rename(&self, token: &str, current: &Account, title: &str) {
        let message = UpdateAccountRequest {
            request_id: self.request_id(),
            account: Some(Account {
                name: current.name.clone(),
                etag: current.etag.clone(),
                title: title.to_owned(),
                ..Account::default()
            }),
            update_mask: Some(FieldMask {
                paths: vec!["title".to_owned()],
            }),
            client_address: CLIENT_ADDRESS.to_owned(),
            ..UpdateAccountRequest::default()
        };
        let done = self
            .pool
            .with_token(token)
            .send(message, rpc!(AccountServiceClient::update_account))
            .await;
        println!("  renamed: {}", done.unwrap().notice);
    }

    /// Prints the firm's 2FA progress, and returns the first page of accounts that are not ready.
    pub(super) async fn readiness(&self, token: &str) -> Vec<Account> {
        let message = GetReadinessReportRequest {
            parent: FIRM.to_owned(),
        };
        let report = self
            .pool
            .with_token(token)
            .send(message, rpc!(ReadinessServiceClient::get_readiness_report))
            .await;
        for firm in report.unwrap().participants {
            println!(
                "readiness: {} users, {} without an e-mail address, {} initiated",
                firm.account_count, firm.without_email_count, firm.initiated_count
            );
        }
        let message = ListUnreadyAccountsRequest {
            parent: FIRM.to_owned(),
            ..ListUnreadyAccountsRequest::default()
        };
        let unready = self
            .pool
            .with_token(token)
            .send(message, rpc!(ReadinessServiceClient::list_unready_accounts))
            .await;
        let unready = unready.unwrap().accounts;
        for row in &unready {
            println!("  not ready: {:?}", row.reason());
        }
        unready.into_iter().filter_map(|row| row.account).collect()
    }

    /// Lists audit records. An administrator sees only those of their own firm.
    pub(super) async fn read_the_audit(&self, token: &str) {
        let message = ListAuditEventsRequest {
            line: "main".to_owned(),
            filter: Some(AuditFilter {
                kinds: vec!["AccountSuspended".to_owned(), "ChangeApproved".to_owned()],
                ..AuditFilter::default()
            }),
            ..ListAuditEventsRequest::default()
        };
        let found = self
            .pool
            .with_token(token)
            .send(message, rpc!(AuditServiceClient::list_audit_events))
            .await;
        for event in found.unwrap().events {
            println!("audit: {} of {} by {}", event.kind, event.account, event.by);
        }
    }
}
