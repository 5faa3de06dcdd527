//! `account readiness`: reports each participant's progress with 2FA set-up (R8, R10).

use proto::account::v1::{Account, Authenticator, Channel, Stage};
use proto::admin::v1::{
    AccountFilter, GetReadinessReportRequest, ListUnreadyAccountsRequest, UnreadyReason,
};
use serde::Serialize;

use super::shown::print_all;
use crate::commands::directory::account::args::Readiness;
use crate::commands::directory::parent;
use crate::commands::directory::participant::state;
use crate::exit::Failure;
use crate::operator::{Operator, read_response};
use crate::render::{LongList, Output, Table};

#[derive(Serialize)]
struct Row {
    participant: String,
    state: &'static str,
    accounts: u32,
    without_email: u32,
    not_initiated: u32,
    initiated: u32,
    two_factor_only: u32,
    suspended: u32,
    with_passkey: u32,
    phishing_resistant: u32,
    phishable_administrators: u32,
    with_recovery_codes: u32,
}

impl Row {
    fn cells(&self) -> Vec<String> {
        let counts = [
            self.accounts,
            self.without_email,
            self.not_initiated,
            self.initiated,
            self.two_factor_only,
            self.suspended,
        ];
        let mut cells = vec![self.participant.clone()];
        cells.extend(counts.iter().map(ToString::to_string));
        cells.push(self.state.to_owned());
        let later = [
            self.with_passkey,
            self.phishing_resistant,
            self.phishable_administrators,
            self.with_recovery_codes,
        ];
        cells.extend(later.iter().map(ToString::to_string));
        cells
    }
}

#[derive(Serialize)]
struct Unready {
    account: String,
    reason: &'static str,
}

#[derive(Serialize)]
struct Person {
    account: String,
    title: String,
    /// The stage's name in JSON and CSV.
    stage: &'static str,
    #[serde(skip)]
    stage_for_people: &'static str,
    status: &'static str,
    email: String,
    has_passkey: bool,
}

impl Person {
    fn from_account(account: Account) -> Self {
        let is_passkey = |one: &Authenticator| one.channel() == Channel::Passkey;
        let (stage, stage_for_people) = match account.stage() {
            Stage::SmartcardOnly => ("no e-mail", "no e-mail"),
            Stage::EmailRegistered => ("not initiated", "not set up"),
            Stage::Initiated => ("initiated", "set up"),
            Stage::TwoFactorOnly => ("2FA only", "set up, no card"),
            Stage::Unspecified => ("-", "-"),
        };
        Self {
            has_passkey: account.authenticators.iter().any(is_passkey),
            stage,
            stage_for_people,
            status: super::shown::status(account.status()),
            account: account.name,
            title: account.title,
            email: account.email,
        }
    }
}

/// Shows who is ready: counts by participant, or with `--accounts` each account's stage.
///
/// # Errors
/// The failure, with its exit code.
pub(super) async fn run(flags: &Readiness, output: Output) -> Result<(), Failure> {
    let node = Operator::serving(&flags.connection).await?;
    let parent = parent(flags.participant.as_deref());
    if flags.accounts {
        let filter = AccountFilter::default();
        return print_all(
            &node,
            &parent,
            filter,
            output,
            Person::from_account,
            |people| people_table(people, output),
        )
        .await;
    }
    let message = GetReadinessReportRequest {
        parent: parent.clone(),
    };
    let report = node.request(message, None);
    let report = read_response(node.readiness().get_readiness_report(report).await)?;
    let rows: Vec<Row> = report
        .participants
        .into_iter()
        .map(|row| Row {
            state: state(row.state()),
            participant: row.participant,
            accounts: row.account_count,
            without_email: row.without_email_count,
            not_initiated: row.ready_count,
            initiated: row.initiated_count,
            two_factor_only: row.two_factor_only_count,
            suspended: row.suspended_count,
            with_passkey: row.passkey_count,
            phishing_resistant: row.phishing_resistant_count,
            phishable_administrators: row.phishable_administrator_count,
            with_recovery_codes: row.recoverable_count,
        })
        .collect();
    let [not_set_up, set_up, without_card] = if output.csv() {
        ["NOT INITIATED", "INITIATED", "2FA ONLY"]
    } else {
        ["NOT SET UP", "SET UP", "SET UP, NO CARD"]
    };
    let headings = [
        "PARTICIPANT",
        "ACCOUNTS",
        "NO E-MAIL",
        not_set_up,
        set_up,
        without_card,
        "SUSPENDED",
        "STATE",
        "PASSKEY",
        "PASSKEY OR CARD",
        "ADMINS WITH NEITHER",
        "RECOVERY CODES",
    ];
    let mut table = Table::new(&headings);
    for row in &rows {
        table.row(row.cells());
    }
    if output.csv() {
        return output.rows(&table);
    }
    let unready = unready(&node, &parent, output).await?;
    if !output.json() {
        output.progress(&table.text());
        if unready.is_empty() {
            return Ok(());
        }
        output.progress("");
    }
    unready.print("unready", serde_json::json!({ "participants": rows }))
}

fn people_table(people: &[Person], output: Output) -> Table {
    let mut table = Table::new(&["ACCOUNT", "NAME", "STAGE", "STATUS", "E-MAIL", "PASSKEY"]);
    for person in people {
        table.row([
            person.account.as_str(),
            &person.title,
            if output.csv() {
                person.stage
            } else {
                person.stage_for_people
            },
            person.status,
            &person.email,
            if person.has_passkey { "yes" } else { "no" },
        ]);
    }
    table
}

fn unready_table(rows: &[Unready]) -> Table {
    let mut table = Table::new(&["CANNOT SET UP", "WHY"]);
    for row in rows {
        table.row([row.account.as_str(), row.reason]);
    }
    table
}

/// Lists every account that cannot set up 2FA.
async fn unready(node: &Operator, parent: &str, output: Output) -> Result<LongList, Failure> {
    let mut list = LongList::new(output, &unready_table(&[]))?;
    let mut page_token = String::new();
    loop {
        let message = ListUnreadyAccountsRequest {
            parent: parent.to_owned(),
            page_size: 500,
            page_token,
        };
        let request = node.request(message, None);
        let answer = read_response(node.readiness().list_unready_accounts(request).await)?;
        let rows = Vec::from_iter(answer.accounts.into_iter().map(|row| Unready {
            reason: match row.reason() {
                UnreadyReason::NoEmail => "no e-mail is registered",
                UnreadyReason::Shut => "suspended or locked",
                UnreadyReason::Unspecified => "-",
            },
            account: row.account.map(|account| account.name).unwrap_or_default(),
        }));
        let before = list.len();
        list.extend(rows.iter(), || unready_table(&rows))?;
        output.counted(before, list.len(), "accounts that cannot set up");
        if answer.next_page_token.is_empty() {
            return Ok(list);
        }
        page_token = answer.next_page_token;
    }
}
