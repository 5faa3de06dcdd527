//! Flags of `account`.

use std::path::PathBuf;

use clap::{Args, Subcommand};

use crate::args::{Change, Connection};

/// Account commands.
#[derive(Debug, Clone, Subcommand)]
pub enum Account {
    /// Import participants and accounts from CSV or Excel files. Two operators must run this.
    #[command(
        after_help = "Example:\n  tidemark account import accounts.csv --participants \
         participants.csv --dry-run"
    )]
    Import(Import),
    /// Grant roles to existing accounts from a CSV or Excel file. Two operators must run this.
    #[command(after_help = "Example:\n  tidemark account import-roles roles.csv --dry-run")]
    ImportRoles(ImportRoles),
    /// Show who has set up two-factor authentication or a passkey, and which accounts cannot.
    #[command(
        after_help = "Example:\n  tidemark account readiness --participant C00001 --accounts"
    )]
    Readiness(Readiness),
    /// Explain why a person cannot log in, with the remedy and who can apply it.
    #[command(after_help = "Example:\n  tidemark account explain 6391-2074-8815")]
    Explain(Explain),
    /// E-mail a reminder to people who have not set up two-factor authentication, at most once a
    /// day each.
    #[command(after_help = "Example:\n  tidemark account remind --dry-run")]
    Remind(Remind),
    /// List removals of access that one person made and nobody has reviewed, or the firms' access
    /// reviews.
    #[command(
        after_help = "Examples:\n  tidemark account reviews\n  tidemark account reviews --access"
    )]
    Reviews(Reviews),
    /// Record that you have reviewed a removal of access. This does not undo it. Or submit the access
    /// review of the administrators.
    #[command(
        after_help = "Examples:\n  tidemark account review 42 --as bob\n  tidemark account review \
         --administrators --reason \"quarterly review\""
    )]
    Review(Review),
    /// Commands for one account.
    #[command(flatten)]
    Person(super::person_args::AccountCommand),
}

/// Flags of `account import`.
#[derive(Debug, Clone, Args)]
pub struct Import {
    /// The accounts, as CSV, .xlsx, JSON lines, or the file or folder of Keycloak's export. A file
    /// has at most 512 MiB. Columns: participant,id,class,name and optionally email, card,
    /// card_password_phc, roles, status, leaving_date, login_name, sub, password_hash and
    /// totp_secret.
    pub accounts: PathBuf,
    /// The firm of all accounts, for an export of Keycloak, Active Directory, Entra, Okta, Auth0
    /// or Google Workspace.
    #[arg(long, value_name = "ID", value_parser = crate::value::participant)]
    pub participant: Option<String>,
    /// Read a column from under another header, or ignore it if HEADER is empty. A status that
    /// marks somebody as not active is never ignored. Can be repeated.
    #[arg(long, value_name = "COLUMN=HEADER", value_parser = import_files::parse_mapping)]
    pub column: Vec<import_files::spreadsheet::Mapping>,
    /// The realm to read, if Keycloak's export has several.
    #[arg(long, value_name = "NAME")]
    pub realm: Option<String>,
    /// The host of Keycloak's login page, if the realm names no RP ID for its passkeys.
    #[arg(long, value_name = "HOST")]
    pub passkey_rp_id: Option<String>,
    /// The application that takes Keycloak's realm roles. Without it, they are dropped.
    #[arg(long, value_name = "APPLICATION")]
    pub realm_roles: Option<String>,
    /// Rename one of Keycloak's roles, as in orders:read=shop/orders.read, or drop it if TO is
    /// empty. FROM is ROLE, CLIENT/ROLE, realm:ROLE or group:PATH. Can be repeated.
    #[arg(long, value_name = "FROM=TO")]
    pub map_role: Vec<import_files::RoleMapping>,
    /// Leave out the row with this login name or id. Can be repeated.
    #[arg(long, value_name = "NAME")]
    pub exclude: Vec<String>,
    /// The participants, as CSV or .xlsx. Columns: participant,name.
    #[arg(long, value_name = "FILE")]
    pub participants: Option<PathBuf>,
    /// The encoding of both text files, unless they are UTF-8 or have a byte-order mark: big5,
    /// gb18030, windows-1252, utf-16le and others.
    #[arg(long, value_name = "NAME", value_parser = import_files::spreadsheet::parse_encoding)]
    pub encoding: Option<&'static encoding_rs::Encoding>,
    /// The sheet with the accounts, if the workbook has several candidates.
    #[arg(long, value_name = "NAME")]
    pub sheet: Option<String>,
    /// The sheet with the participants, if the workbook has several candidates.
    #[arg(long, value_name = "NAME", requires = "participants")]
    pub participants_sheet: Option<String>,
    /// Skip rows that match an existing account. Use this to finish an interrupted import.
    #[arg(long)]
    pub skip_imported: bool,
    #[command(flatten)]
    pub connection: Connection,
    #[command(flatten)]
    pub change: Change,
}

/// Flags of `account import-roles`.
#[derive(Debug, Clone, Args)]
pub struct ImportRoles {
    /// The roles, as CSV or .xlsx. Columns: user_id,role. A role is APPLICATION/ROLE.
    pub file: PathBuf,
    /// The encoding of a text file that is not UTF-8 and has no byte-order mark.
    #[arg(long, value_name = "NAME", value_parser = import_files::spreadsheet::parse_encoding)]
    pub encoding: Option<&'static encoding_rs::Encoding>,
    /// The sheet with the roles, if the workbook has several candidates.
    #[arg(long, value_name = "NAME")]
    pub sheet: Option<String>,
    #[command(flatten)]
    pub connection: Connection,
    #[command(flatten)]
    pub change: Change,
}

/// Flags of `account explain`.
#[derive(Debug, Clone, Args)]
pub struct Explain {
    /// The reference on the person's error page, or their user id.
    #[arg(required = true, value_name = "REFERENCE_OR_ID")]
    pub query: Vec<String>,
    /// Also show this application's rule, by its label. Forward authentication records no refusal.
    #[arg(long, value_name = "LABEL")]
    pub application: Option<String>,
    #[command(flatten)]
    pub connection: Connection,
}

/// Flags of `account remind`.
#[derive(Debug, Clone, Args)]
pub struct Remind {
    /// Only this participant's people.
    #[arg(long, value_name = "ID", value_parser = crate::value::participant)]
    pub participant: Option<String>,
    #[command(flatten)]
    pub connection: Connection,
    #[command(flatten)]
    pub change: Change,
}

/// Flags of `account reviews`.
#[derive(Debug, Clone, Args)]
pub struct Reviews {
    /// Only this participant and its accounts.
    #[arg(long, value_name = "ID", value_parser = crate::value::participant)]
    pub participant: Option<String>,
    /// Include items reviewed in the last 30 days.
    #[arg(long)]
    pub all: bool,
    /// List each firm's access review instead, with its due date and progress.
    #[arg(long, conflicts_with = "all")]
    pub access: bool,
    #[command(flatten)]
    pub connection: Connection,
}

/// Flags of `account review`.
#[derive(Debug, Clone, Args)]
pub struct Review {
    /// The item's number, from `account reviews`.
    #[arg(value_parser = act, required_unless_present = "administrators")]
    pub act: Option<u64>,
    /// Show the administrators who are open for review, and request the confirmation of their roles
    /// and status. Another operator approves it with `request approve`. Requires --reason.
    #[arg(long, conflicts_with = "act")]
    pub administrators: bool,
    /// Only this participant's administrators.
    #[arg(long, value_name = "ID", value_parser = crate::value::participant, conflicts_with = "act")]
    pub participant: Option<String>,
    #[command(flatten)]
    pub connection: Connection,
    #[command(flatten)]
    pub change: Change,
}

/// Parses an item's number or resource name.
fn act(text: &str) -> Result<u64, String> {
    text.trim_start_matches("actReviews/")
        .parse()
        .map_err(|_| "a number, as `account reviews` lists it".to_owned())
}

/// Flags of `account readiness`.
#[derive(Debug, Clone, Args)]
pub struct Readiness {
    /// Only this participant.
    #[arg(long, value_name = "ID", value_parser = crate::value::participant)]
    pub participant: Option<String>,
    /// List each account and its stage instead of totals.
    #[arg(long)]
    pub accounts: bool,
    #[command(flatten)]
    pub connection: Connection,
}
