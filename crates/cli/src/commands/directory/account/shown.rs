//! `account show`, `account authenticators` and `account list`.

use proto::ErrorReason;
use proto::account::v1::{Account, AccountClass, AccountStatus, Reset, Stage};
use proto::admin::v1::{
    AccountFilter, GetAccountRequest, ListAccountsRequest, ListAccountsResponse,
};
use serde::Serialize;

use super::authenticators::{Inventory, kind};
use super::machine_keys::MachineDetails;
use crate::commands::directory::account::person_args::{self, List, Show};
use crate::commands::directory::{parent, suspension};
use crate::exit::Failure;
use crate::operator::{Operator, read_response};
use crate::render::{LongList, Output, Table, or_dash, wire};

/// An account for people and scripts.
#[derive(Serialize)]
pub(super) struct Row {
    account: String,
    user_id: String,
    sub: Option<String>,
    title: String,
    class: &'static str,
    status: &'static str,
    /// The stage's name in JSON and CSV.
    stage: &'static str,
    #[serde(skip)]
    stage_for_people: &'static str,
    #[serde(skip)]
    is_initiated: bool,
    email: String,
    codes_from: Option<String>,
    channel: &'static str,
    has_card: bool,
    reset: Option<&'static str>,
    last_login: String,
    created: Option<String>,
    unused_since: Option<String>,
    log_in_by: Option<String>,
    roles: Vec<String>,
    leaving_date: Option<String>,
    login_name: Option<String>,
    second_login_name: Option<String>,
    credentials_imported: Option<String>,
    etag: String,
    holds: Vec<String>,
    #[serde(flatten)]
    inventory: Inventory,
    #[serde(flatten)]
    machine: Option<MachineDetails>,
}

/// An account's status in a word.
pub(in crate::commands::directory) fn status(status: AccountStatus) -> &'static str {
    match status {
        AccountStatus::Active => "active",
        AccountStatus::Suspended => "suspended",
        AccountStatus::Locked => "locked",
        AccountStatus::Held => "held",
        AccountStatus::Deleted => "deleted",
        AccountStatus::Unspecified => "-",
    }
}

/// An account's fields in words.
pub(super) fn row(account: &Account) -> Row {
    Row {
        account: account.name.clone(),
        user_id: account.user_id.clone(),
        sub: Some(account.sub.clone()).filter(|sub| !sub.is_empty()),
        title: account.title.clone(),
        class: match account.account_class() {
            AccountClass::User => "user",
            AccountClass::DelegatedAdmin => "da",
            AccountClass::Machine => "machine",
            AccountClass::Unspecified => "-",
        },
        status: status(account.status()),
        stage: match account.stage() {
            Stage::SmartcardOnly => "smartcard only",
            Stage::EmailRegistered => "e-mail registered",
            Stage::Initiated => "initiated",
            Stage::TwoFactorOnly => "2FA only",
            Stage::Unspecified => "-",
        },
        stage_for_people: match account.stage() {
            Stage::SmartcardOnly if account.has_card => "smartcard only",
            // This stage only means that there is no address.
            Stage::SmartcardOnly => "no e-mail",
            Stage::EmailRegistered => "e-mail registered",
            Stage::Initiated => "set up",
            Stage::TwoFactorOnly => "set up, no card",
            Stage::Unspecified => "-",
        },
        is_initiated: matches!(account.stage(), Stage::Initiated | Stage::TwoFactorOnly),
        email: account.email.clone(),
        codes_from: account
            .email_codes_from_time
            .as_ref()
            .map(|at| wire::local(Some(at))),
        channel: kind(account.channel()),
        has_card: account.has_card,
        reset: match account.reset() {
            Reset::Password => Some("password"),
            Reset::Channel => Some("channel"),
            Reset::Unspecified => None,
        },
        last_login: wire::local(account.last_login_time.as_ref()),
        created: account.create_time.map(|at| wire::local(Some(&at))),
        unused_since: account.unused_since_time.map(|at| wire::local(Some(&at))),
        log_in_by: Some(account.log_in_by_date.clone()).filter(|day| !day.is_empty()),
        roles: account.roles.clone(),
        leaving_date: Some(account.leaving_date.clone()).filter(|day| !day.is_empty()),
        login_name: Some(account.login_name.clone()).filter(|name| !name.is_empty()),
        second_login_name: Some(account.second_login_name.clone()).filter(|name| !name.is_empty()),
        credentials_imported: account
            .credentials_import_time
            .as_ref()
            .map(|at| wire::local(Some(at))),
        etag: account.etag.clone(),
        holds: Vec::from_iter(account.holds.iter().map(|it| it.description.clone())),
        inventory: Inventory::new(account),
        machine: MachineDetails::from_account(account),
    }
}

fn table(rows: &[Row]) -> Table {
    let mut table = Table::new(&headings(false));
    for row in rows {
        table.row(cells(row, false));
    }
    table
}

fn stage(row: &Row, is_csv: bool) -> String {
    let stage = if is_csv {
        row.stage
    } else {
        row.stage_for_people
    };
    match row.reset {
        // Only an import leaves an account with one factor before its initiation.
        Some(_) if !row.is_initiated => format!("{stage}, awaits set-up"),
        Some("channel") => format!("{stage}, authenticators reset"),
        Some(reset) => format!("{stage}, {reset} reset"),
        None => stage.to_owned(),
    }
}

fn headings(is_csv: bool) -> [&'static str; 8] {
    [
        "ACCOUNT",
        "NAME",
        "STATUS",
        "STAGE",
        "E-MAIL",
        if is_csv { "CHANNEL" } else { "AUTHENTICATOR" },
        "CARD",
        "LAST LOGIN",
    ]
}

fn cells(row: &Row, is_csv: bool) -> [String; 8] {
    [
        row.account.clone(),
        or_dash(&row.title).to_owned(),
        row.status.to_owned(),
        stage(row, is_csv),
        or_dash(&row.email).to_owned(),
        row.channel.to_owned(),
        if row.has_card { "yes" } else { "no" }.to_owned(),
        row.last_login.clone(),
    ]
}

/// The table of `account list`. `account show` prints its last columns below its own table.
fn list_table(rows: &[Row], is_csv: bool) -> Table {
    let last = [
        "SUB",
        "LOGIN NAME",
        "SECOND LOGIN NAME",
        "LEAVING DATE",
        "ROLES",
    ];
    let mut table = Table::new(&[&headings(is_csv)[..], &last].concat());
    for row in rows {
        let roles = row.roles.join(" ");
        let last = [
            row.sub.as_deref(),
            row.login_name.as_deref(),
            row.second_login_name.as_deref(),
            row.leaving_date.as_deref(),
            Some(roles.as_str()),
        ];
        let last = last.map(|cell| or_dash(cell.unwrap_or_default()).to_owned());
        table.row(cells(row, is_csv).into_iter().chain(last));
    }
    table
}

/// Shows an account on stderr, before something is done to it.
pub(super) fn show_to(account: &Account, output: Output) {
    output.note(&table(&[row(account)]).text());
}

/// The account of this resource name, or of this user id.
///
/// # Errors
/// If no such account is visible to operators.
pub(in crate::commands) async fn find(node: &Operator, named: &str) -> Result<Account, Failure> {
    if named.contains('/') {
        let message = GetAccountRequest {
            name: named.to_owned(),
        };
        let request = node.request(message, None);
        let answer = read_response(node.account().get_account(request).await)?;
        return Ok(answer.account.unwrap_or_default());
    }
    let filter = AccountFilter {
        user_id: named.to_owned(),
        ..AccountFilter::default()
    };
    let found = page(node, "participants/-", filter, String::new()).await?;
    found.accounts.into_iter().next().ok_or_else(|| {
        let mut failure = Failure::pre_check(format!("there is no account {named}"));
        failure.reason = Some(ErrorReason::NoSuchAccount.to_string());
        failure.next("list the accounts: tidemark account list")
    })
}

async fn page(
    node: &Operator,
    parent: &str,
    filter: AccountFilter,
    page_token: String,
) -> Result<ListAccountsResponse, Failure> {
    let message = ListAccountsRequest {
        parent: parent.to_owned(),
        page_size: 500,
        page_token,
        filter: Some(filter),
    };
    let request = node.request(message, None);
    read_response(node.account().list_accounts(request).await)
}

/// Prints the accounts of all pages, each as `convert` makes it. Reports its progress.
///
/// # Errors
/// The failure, with its exit code.
pub(super) async fn print_all<T: Serialize>(
    node: &Operator,
    parent: &str,
    filter: AccountFilter,
    output: Output,
    convert: impl Fn(Account) -> T,
    table: impl Fn(&[T]) -> Table,
) -> Result<(), Failure> {
    let mut list = LongList::new(output, &table(&[]))?;
    let mut page_token = String::new();
    loop {
        let answer = page(node, parent, filter.clone(), page_token).await?;
        let rows: Vec<T> = answer.accounts.into_iter().map(&convert).collect();
        let before = list.len();
        list.extend(rows.iter(), || table(&rows))?;
        output.counted(before, list.len(), "accounts");
        if answer.next_page_token.is_empty() {
            return list.print("accounts", serde_json::json!({}));
        }
        page_token = answer.next_page_token;
    }
}

pub(super) async fn show(flags: &Show, output: Output) -> Result<(), Failure> {
    let node = Operator::serving(&flags.connection).await?;
    let account = find(&node, &flags.account).await?;
    let mut suspensions = Vec::new();
    if account.status() == AccountStatus::Suspended {
        let name = account.name.clone();
        let request = node.request(GetAccountRequest { name }, None);
        suspensions = read_response(node.account().get_account(request).await)?.suspensions;
    }
    let row = row(&account);
    let document = serde_json::json!({
        "account": row, "suspensions": suspension::documents(&suspensions),
    });
    output.data(&document, || {
        let mut text = table(std::slice::from_ref(&row)).text();
        text.push_str(&suspension::lines(&suspensions));
        if !row.roles.is_empty() {
            text.push_str(&format!("\nroles: {}", row.roles.join(" ")));
        }
        if let Some(sub) = &row.sub {
            text.push_str(&format!("\nsub: {sub}"));
        }
        if let Some(name) = &row.login_name {
            text.push_str(&format!("\nlogin name: {name}"));
        }
        if let Some(name) = &row.second_login_name {
            text.push_str(&format!("\nsecond login name: {name}"));
        }
        if let Some(at) = &row.credentials_imported {
            text.push_str(&format!("\ncredentials imported: {at}"));
        }
        if let Some(day) = &row.leaving_date {
            text.push_str(&format!("\nleaving date: {day}"));
        }
        if let (Some(since), Some(day)) = (&row.unused_since, &row.log_in_by) {
            text.push_str(&format!(
                "\nunused since {since}; warned to log in by {day}"
            ));
        }
        for hold in &row.holds {
            text.push_str(&format!("\non hold: {hold}"));
        }
        let credentials = row
            .machine
            .as_ref()
            .map_or_else(|| row.inventory.text(), MachineDetails::text);
        format!("{text}\n\n{credentials}")
    })
}

pub(super) async fn authenticators(flags: &Show, output: Output) -> Result<(), Failure> {
    let node = Operator::serving(&flags.connection).await?;
    let inventory = Inventory::new(&find(&node, &flags.account).await?);
    match output.csv() {
        true => output.rows(&inventory.table()),
        false => output.data(&inventory, || inventory.text()),
    }
}

pub(super) async fn list(flags: &List, output: Output) -> Result<(), Failure> {
    let node = Operator::serving(&flags.connection).await?;
    let filter = AccountFilter {
        account_class: flags.class.map(class_of).unwrap_or_default().into(),
        status: flags.status.map(status_of).unwrap_or_default().into(),
        stage: flags.stage.map(stage_of).unwrap_or_default().into(),
        role: flags
            .role
            .as_ref()
            .map(ToString::to_string)
            .unwrap_or_default(),
        has_passkey: flags
            .passkey
            .map(|wanted| wanted == person_args::YesNo::Yes),
        unused_days: flags.unused_days.unwrap_or_default(),
        ..AccountFilter::default()
    };
    let parent = parent(flags.participant.as_deref());
    let convert = |account| row(&account);
    let table = |rows: &[Row]| list_table(rows, output.csv());
    print_all(&node, &parent, filter, output, convert, table).await
}

/// Converts `--class` for the API.
fn class_of(flag: person_args::Class) -> AccountClass {
    match flag {
        person_args::Class::User => AccountClass::User,
        person_args::Class::Da => AccountClass::DelegatedAdmin,
        person_args::Class::Machine => AccountClass::Machine,
    }
}

/// Converts `--status` for the API.
fn status_of(flag: person_args::Status) -> AccountStatus {
    match flag {
        person_args::Status::Active => AccountStatus::Active,
        person_args::Status::Suspended => AccountStatus::Suspended,
        person_args::Status::Locked => AccountStatus::Locked,
        person_args::Status::Held => AccountStatus::Held,
        person_args::Status::Deleted => AccountStatus::Deleted,
    }
}

/// Converts `--stage` for the API.
fn stage_of(flag: person_args::Stage) -> Stage {
    match flag {
        person_args::Stage::SmartcardOnly => Stage::SmartcardOnly,
        person_args::Stage::EmailRegistered => Stage::EmailRegistered,
        person_args::Stage::Initiated => Stage::Initiated,
        person_args::Stage::TwoFactorOnly => Stage::TwoFactorOnly,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_factor_that_was_never_imported_is_not_called_reset() {
        let text = |stage: Stage| {
            let account = Account {
                stage: stage.into(),
                reset: Reset::Channel.into(),
                ..Account::default()
            };
            table(&[row(&account)]).text()
        };
        assert!(text(Stage::EmailRegistered).contains("awaits set-up"));
        assert!(text(Stage::SmartcardOnly).contains("no e-mail"));
        assert!(text(Stage::TwoFactorOnly).contains("set up, no card, authenticators reset"));
    }

    #[test]
    fn csv_has_the_documented_column_and_stage() {
        let account = Account {
            stage: Stage::TwoFactorOnly.into(),
            reset: Reset::Channel.into(),
            ..Account::default()
        };
        let csv = list_table(&[row(&account)], true).csv().unwrap();
        assert!(csv.contains(",CHANNEL,") && csv.contains("2FA only, authenticators reset"));
    }
}
