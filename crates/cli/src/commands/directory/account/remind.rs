//! `account remind`: mails people who have not set up 2FA. Each page of accounts is one log entry.
//!
//! Nobody is reminded twice in one day, so an interrupted command can be run again.

use std::time::Duration;

use proto::ErrorReason;
use proto::admin::v1::{SendRemindersRequest, SendRemindersResponse};
use tokio::time::Instant;
use uuid::Uuid;

use super::import::part_id;
use crate::commands::directory::account::args::Remind;
use crate::commands::directory::parent;
use crate::exit::Failure;
use crate::operator::Operator;
use crate::render::{LongList, Output, Table};

/// The pause before a page is retried while the mail queue is full.
const ROOM_WAIT: Duration = Duration::from_secs(1);

/// Sends the reminders. A dry run lists their recipients.
///
/// # Errors
/// The failure, with its exit code.
pub(super) async fn run(flags: &Remind, output: Output) -> Result<(), Failure> {
    let node = Operator::connect(&flags.connection).await?;
    let id = node.request_id(&flags.change);
    let mut pages = Pages {
        node: &node,
        flags,
        output,
        id,
        done: 0,
    };
    let mut accounts = LongList::new(output, &table(&[]))?;
    let mut page_token = String::new();
    for page in 0.. {
        let answer = pages.next(page, page_token).await?;
        pages.done = pages.done.saturating_add(answer.reminded_count);
        if flags.change.dry_run {
            accounts.extend(answer.accounts.iter(), || table(&answer.accounts))?;
        }
        page_token = answer.next_page_token;
        if page_token.is_empty() {
            break;
        }
        output.note(&format!("{} so far", pages.done));
    }
    let (count, dry) = (pages.done, flags.change.dry_run);
    let document = serde_json::json!({ "dry_run": dry, "reminded": count });
    if !dry {
        return output.data(&document, || format!("{count} reminded"));
    }
    if accounts.is_empty() && !output.json() && !output.csv() {
        output.progress("nobody would be reminded");
        return Ok(());
    }
    accounts.print("accounts", document)?;
    output.progress(&format!("\n{count} would be reminded"));
    Ok(())
}

fn table(accounts: &[String]) -> Table {
    let mut table = Table::new(&["ACCOUNT"]);
    for account in accounts {
        table.row([account.as_str()]);
    }
    table
}

struct Pages<'c> {
    node: &'c Operator,
    flags: &'c Remind,
    output: Output,
    id: Uuid,
    done: u32,
}

impl Pages<'_> {
    /// Sends the next page, and waits if the mail queue is full.
    async fn next(
        &self,
        page: usize,
        page_token: String,
    ) -> Result<SendRemindersResponse, Failure> {
        let Remind {
            participant,
            connection,
            change,
        } = self.flags;
        let message = SendRemindersRequest {
            request_id: part_id(self.id, page).to_string(),
            parent: parent(participant.as_deref()),
            page_size: 0,
            page_token,
            dry_run: change.dry_run,
            reason: change.reason.clone().unwrap_or_default(),
            client_address: String::new(),
        };
        let deadline = Instant::now() + connection.timeout;
        loop {
            let answer = self.node.change(self.id, change, message.clone()).await;
            match answer {
                Err(failure)
                    if failure.is(ErrorReason::TooMany)
                        && Instant::now() + ROOM_WAIT < deadline =>
                {
                    self.output.note("waiting for earlier mail to be sent");
                    tokio::time::sleep(ROOM_WAIT).await;
                }
                Err(failure) => return Err(self.cut_off(failure)),
                Ok(answer) => return Ok(answer),
            }
        }
    }

    fn cut_off(&self, failure: Failure) -> Failure {
        if self.done == 0 || self.flags.change.dry_run {
            return failure;
        }
        Failure {
            what: format!(
                "{} people were reminded before this error: {}",
                self.done, failure.what
            ),
            next: Some("run the command again; nobody is reminded twice in one day".to_owned()),
            ..failure
        }
    }
}
