//! Prints the accounts of an access review alike for its maker and its checker.

use proto::account::v1::Account;
use proto::admin::v1::ActReview;
use serde_json::{Value, json};

use crate::render::{Table, or_dash, wire};

/// One account, with the access that is to be confirmed.
pub(super) struct ReviewedAccount<'a> {
    /// Its resource name.
    pub(super) name: &'a str,
    pub(super) account: Option<&'a Account>,
    pub(super) roles: &'a [String],
    pub(super) status: &'static str,
    /// The removals that the approval also reviews.
    pub(super) removals: &'a [ActReview],
}

impl ReviewedAccount<'_> {
    fn title(&self) -> &str {
        self.account.map_or("", |account| &account.title)
    }

    fn last_login(&self) -> Option<String> {
        let at = self.account?.last_login_time.as_ref()?;
        Some(wire::local(Some(at)))
    }

    fn removals(&self) -> Vec<String> {
        let describe = |one: &ActReview| format!("{} by {}: {}", one.kind, one.maker, one.reason);
        self.removals.iter().map(describe).collect()
    }

    pub(super) fn document(&self) -> Value {
        json!({
            "account": self.name, "title": self.title(), "status": self.status, "roles": self.roles,
            "last_login": self.last_login(), "removals": self.removals(),
        })
    }

    /// The texts that people typed come last, so that they cannot imitate the other cells.
    pub(super) fn table(accounts: &[Self]) -> Table {
        let mut table = Table::new(&[
            "ACCOUNT",
            "STATUS",
            "ROLES",
            "LAST LOGIN",
            "NAME",
            "REMOVALS",
        ]);
        for one in accounts {
            table.row([
                one.name.to_owned(),
                one.status.to_owned(),
                or_dash(&one.roles.join(" ")).to_owned(),
                one.last_login().unwrap_or_else(|| "never".to_owned()),
                one.title().to_owned(),
                or_dash(&one.removals().join("; ")).to_owned(),
            ]);
        }
        table
    }
}
