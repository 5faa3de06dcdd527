//! What delegated administrators see of their firm: its people, who is ready for 2FA, and what was
//! done. Another firm's people are not there for them.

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

use super::{FIRM, FrontEnd, PERSON_AT};

impl FrontEnd<'_> {
    /// The firm's users, page by page. A filter leaves others out.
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

    /// One account. Its etag says which version was seen: a request can be about that one alone.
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

    /// Another name for somebody, at once. Nothing else of an account is changed so.
    pub(super) async fn rename(&self, token: &str, seen: &Account, title: &str) {
        let message = UpdateAccountRequest {
            request_id: self.request_id(),
            account: Some(Account {
                name: seen.name.clone(),
                etag: seen.etag.clone(),
                title: title.to_owned(),
                ..Account::default()
            }),
            update_mask: Some(FieldMask {
                paths: vec!["title".to_owned()],
            }),
            client_address: PERSON_AT.to_owned(),
            ..UpdateAccountRequest::default()
        };
        let done = self
            .pool
            .with_token(token)
            .send(message, rpc!(AccountServiceClient::update_account))
            .await;
        println!("  renamed: {}", done.unwrap().notice);
    }

    /// How far the firm's people have come, and who cannot set up 2FA yet. The list has pages, too.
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

    /// What was done in the firm: an administrator reads its own participant's records alone.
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
