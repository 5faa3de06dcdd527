//! The steps of a change to one account: connect, show the account, confirm, send and print.

use proto::Rpc;
use proto::account::v1::Account;

use super::person_args::AccountChange;
use super::shown::{find, row, show_to};
use crate::args::{Change, Confirm};
use crate::commands::confirmed;
use crate::commands::directory::warning;
use crate::exit::Failure;
use crate::operator::Operator;
use crate::render::Output;

pub(super) struct AccountFlow<'a> {
    pub(super) node: Operator,
    pub(super) account: Account,
    change: &'a Change,
    output: Output,
}

impl<'a> AccountFlow<'a> {
    /// Connects to the serving centre, and shows the account on stderr.
    pub(super) async fn open(flags: &'a AccountChange, output: Output) -> Result<Self, Failure> {
        let node = Operator::serving(&flags.connection).await?;
        let account = find(&node, &flags.account).await?;
        show_to(&account, output);
        Ok(Self {
            node,
            account,
            change: &flags.change,
            output,
        })
    }

    /// Names the account without reading it: the serving centre may be unreachable while the main
    /// line is not.
    pub(super) async fn on_main_line(
        flags: &'a AccountChange,
        output: Output,
    ) -> Result<Self, Failure> {
        if !flags.account.starts_with("participants/") {
            return Err(Failure::usage(
                "a change to the main line needs the account's full resource name: \
             participants/{p}/users/{u}",
            ));
        }

        Ok(Self {
            node: Operator::connect(&flags.connection).await?,
            account: Account {
                name: flags.account.clone(),
                ..Account::default()
            },
            change: &flags.change,
            output,
        })
    }

    /// The account's resource name.
    pub(super) fn name(&self) -> String {
        self.account.name.clone()
    }

    /// Requires the user id as confirmation, except in a dry run. The flag also takes a login name.
    pub(super) fn confirm(&self, confirm: &Confirm, question: &str) -> Result<(), Failure> {
        let names = [&self.account.login_name, &self.account.second_login_name];
        let is_given = |name: &String| !name.is_empty() && confirm.confirm.as_ref() == Some(name);
        if self.change.dry_run || names.into_iter().any(is_given) {
            return Ok(());
        }
        confirmed(confirm, &self.account.user_id, question, self.output)
    }

    pub(super) async fn send<M: Rpc>(&self, message: M) -> Result<M::Response, Failure> {
        self.node.submit(message, self.change).await
    }

    /// Reports the change with the verb `was`, or its dry run with the verb `what`.
    pub(super) fn done(&self, (what, was): (&str, &str), notice: &str) -> Result<(), Failure> {
        let Self {
            account,
            change,
            output,
            ..
        } = self;
        if change.dry_run {
            output.note("dry run: nothing was changed");
            let document = serde_json::json!({
                "dry_run": true, "act": what, "account": row(account),
            });
            return output.data(&document, || format!("would {what} {}", account.name));
        }
        let document = serde_json::json!({
            "act": was, "account": account.name, "notice": notice,
        });
        output.data(&document, || {
            format!("{was} {}\n{}", account.name, warning(notice))
        })
    }
}
