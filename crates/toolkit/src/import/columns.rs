//! Reads people from a table: tidemark's own, or an export of Active Directory or Entra.

use credential::secret::{Malformed, Seed};
use credential::typed;
use domain::ParticipantId;
use domain::sso::subject::SubjectId;
use proto::account::v1::AccountClass;
use proto::admin::v1::AccountRow;

use super::person::Person;
use super::spreadsheet::{
    Column, Layout, Mapping, Note, OpenFile, ReadError, ReadErrorKind, Record, Source, read_file,
};
use super::{CLASS, ID, PARTICIPANT, column, parse_id, parse_roles};

const COLUMNS: usize = 22;
/// The bits of Active Directory's `userAccountControl` that mark a disabled or locked account.
const ACCOUNT_DISABLED: u32 = 0x2 | 0x10;
/// Active Directory's values for an account that never expires.
const NEVER: [&str; 3] = ["", "0", "9223372036854775807"];

const fn flag(name: &'static str, aliases: &'static [&'static str]) -> Column {
    Column {
        keywords: &["true", "false"],
        ..column(name, aliases, false)
    }
}

pub(super) const ACCOUNTS: Layout<COLUMNS> = Layout {
    name: "accounts",
    sheet_flag: "--sheet",
    columns: [
        PARTICIPANT,
        ID,
        CLASS,
        column("name", &[], true),
        column("email", &["emailaddress"], false),
        column("roles", &[], false),
        column("login_name", &[], false),
        column("sub", &[], false),
        column("password_hash", &[], false),
        column("totp_secret", &[], false),
        flag("email_verified", &[]),
        flag("status", &["accountstatus"]),
        flag(
            "enabled",
            &["accountenabled", "active", "isactive", "isenabled"],
        ),
        flag(
            "disabled",
            &[
                "accountdisabled",
                "blockcredential",
                "signinblocked",
                "suspended",
            ],
        ),
        column("user_account_control", &[], false),
        column("account_expires", &[], false),
        flag("locked_out", &[]),
        column("account_expiration_date", &[], false),
        column("deleted_date_time", &[], false),
        column("employee_leave_date_time", &[], false),
        column("card", &["cardnumber"], false),
        column("card_password_phc", &["cardpasswordhash"], false),
    ],
    excluded_by: &[],
    rare: &[
        "roles",
        "login_name",
        "sub",
        "password_hash",
        "totp_secret",
        "email_verified",
        "status",
        "enabled",
        "disabled",
        "user_account_control",
        "account_expires",
        "locked_out",
        "account_expiration_date",
        "deleted_date_time",
        "employee_leave_date_time",
    ],
    mappings: Vec::new(),
};

/// The headers of Active Directory and Entra. One export can have several for one column.
const FALLBACKS: [(&str, &str); 6] = [
    ("id", "sAMAccountName"),
    ("name", "displayName"),
    ("email", "mail"),
    ("login_name", "userPrincipalName"),
    ("sub", "objectGUID"),
    ("sub", "objectId"),
];

/// The operator's choices for another system's export.
#[derive(Debug, Clone, Default)]
pub struct AccountOptions {
    /// The firm of all accounts.
    pub participant: Option<String>,
    /// The columns that have another header, or are ignored.
    pub columns: Vec<Mapping>,
    /// The RP ID of passkeys for which the realm has none.
    pub passkey_rp_id: Option<String>,
    /// The application that takes the realm's own roles.
    pub realm_roles: Option<String>,
}

impl AccountOptions {
    /// The header that the operator chose for the column; empty to ignore it.
    pub(super) fn header(&self, column: &str) -> Option<&str> {
        let chosen = self.columns.iter().rfind(|one| one.column == column);
        chosen.map(|one| one.header.as_str())
    }

    fn layout(&self) -> Layout<COLUMNS> {
        let mut layout = ACCOUNTS;
        for column in &mut layout.columns {
            let has_default = self.participant.is_some() && column.name != "name";
            column.required = self
                .header(column.name)
                .map_or(column.required && !has_default, |header| !header.is_empty());
        }
        let fallbacks = FALLBACKS
            .into_iter()
            .filter(|(column, _)| self.header(column).is_none());
        let fallbacks = fallbacks.map(|(column, header)| Mapping {
            column,
            header: header.to_owned(),
            is_fallback: true,
        });
        layout.mappings = self.columns.iter().cloned().chain(fallbacks).collect();
        layout
    }
}

/// Parses `COLUMN=HEADER`.
///
/// # Errors
/// If there is no such column.
pub fn parse_mapping(text: &str) -> Result<Mapping, String> {
    let names: Vec<_> = ACCOUNTS
        .columns
        .iter()
        .map(|column| column.name)
        .chain(["passkeys"])
        .collect();
    let mapping = text.split_once('=').and_then(|(name, header)| {
        Some(Mapping {
            column: names
                .iter()
                .find(|known| known.eq_ignore_ascii_case(name.trim()))?,
            header: header.trim().to_owned(),
            is_fallback: false,
        })
    });
    mapping.ok_or_else(|| {
        format!(
            "write COLUMN=HEADER, where COLUMN is one of {}",
            names.join(", ")
        )
    })
}

pub(super) fn read(
    file: OpenFile,
    source: Source<'_>,
    options: &AccountOptions,
    add: &mut dyn FnMut(Person),
) -> Result<Vec<Note>, ReadError> {
    if options.passkey_rp_id.is_some()
        || options.realm_roles.is_some()
        || options.header("passkeys").is_some()
    {
        return Err(ReadError::new(
            "this is a table, which has no passkeys or realm roles",
            "remove the flags for Keycloak's export",
        ));
    }
    let read = read_file(
        file,
        source.encoding,
        source.sheet,
        &options.layout(),
        &mut |record| {
            check_card_columns(&record)?;
            add(read_person(record, options));
            Ok(())
        },
    );
    read.map_err(|mut error| {
        if error.kind == ReadErrorKind::Header {
            "the accounts table needs a header row with participant,id,class,name. For another \
 system's export, name the firm with --participant ID, and map each header once with \
 --column COLUMN=HEADER"
                .clone_into(&mut error.next);
        }
        error
    })
}

/// Reports a missing half of the card's two columns once, and not for every row.
fn check_card_columns(record: &Record<COLUMNS>) -> Result<(), ReadError> {
    let (found, missing) = match &record.values {
        [.., Some(card), None] if !card.is_empty() => ("card", "card_password_phc"),
        [.., None, Some(hash)] if !hash.is_empty() => ("card_password_phc", "card"),
        _ => return Ok(()),
    };
    Err(ReadError::new(
        format!("column {found} has a value, but the header has no column {missing}"),
        "add the column, or remove both to import the accounts without cards",
    )
    .at(record.line))
}

fn read_person(record: Record<COLUMNS>, options: &AccountOptions) -> Person {
    let [
        participant,
        mut id,
        class,
        name,
        email,
        roles,
        login_name,
        mut sub,
        password,
        totp,
        verified,
        status,
        enabled,
        disabled,
        control,
        expires,
        locked,
        expiration,
        deleted,
        leaves,
        card,
        card_hash,
    ] = record.values;
    // Entra's `id` is the object's UUID, which nobody types.
    if participant.is_none()
        && login_name.is_some()
        && sub.is_none()
        && options.header("id").is_none()
    {
        sub = id
            .take_if(|id| SubjectId::parse(&id.to_ascii_lowercase()).is_some())
            .filter(|_| options.header("sub").is_none());
    }
    let mut person = Person {
        is_unreadable: record.problem.is_some(),
        has_secrets: password.is_some() || totp.is_some(),
        is_moving: participant.is_none()
            || [&login_name, &sub, &password, &totp, &enabled]
                .iter()
                .any(|value| value.is_some()),
        problems: Vec::from_iter(record.problem),
        findings: Vec::new(),
        row: AccountRow {
            line: record.line,
            participant_id: participant
                .filter(|id| !id.is_empty())
                .or_else(|| options.participant.clone())
                .unwrap_or_default(),
            user_id: id.unwrap_or_default(),
            title: name.unwrap_or_default(),
            email: email.unwrap_or_default(),
            login_name: login_name.unwrap_or_default(),
            sub: sub.unwrap_or_default(),
            password_hash: password.unwrap_or_default(),
            card_number: card.unwrap_or_default(),
            card_verifier: card_hash.unwrap_or_default(),
            ..AccountRow::default()
        },
    };
    if person.is_unreadable {
        return person;
    }
    let Person { row, problems, .. } = &mut person;
    let class = class.as_deref().unwrap_or("user");
    match typed::identifier(class).to_ascii_lowercase().as_str() {
        "user" => row.set_account_class(AccountClass::User),
        "da" => row.set_account_class(AccountClass::DelegatedAdmin),
        _ => problems.push(format!("class: \"{class}\" is neither user nor da")),
    }
    let firm = parse_id::<ParticipantId>;
    if options
        .participant
        .as_deref()
        .is_some_and(|named| firm(named) != firm(&row.participant_id))
    {
        problems.push("participant: differs from --participant".to_owned());
    }
    match parse_roles(&roles.unwrap_or_default()) {
        Ok(roles) => row.roles = roles.iter().map(ToString::to_string).collect(),
        Err(error) => problems.push(format!("roles: {error}")),
    }
    match verified
        .filter(|text| !text.is_empty())
        .map_or(Some(false), |text| parse_flag(&text))
    {
        Some(is_verified) => row.email_verified = is_verified,
        None => problems.push("email_verified: must be true or false".to_owned()),
    }
    if options.participant.is_some()
        && [&status, &enabled, &disabled, &control]
            .iter()
            .all(|value| value.is_none())
    {
        person.drops("the status, which the file lacks, so the account counts as enabled; map it with --column enabled=HEADER");
    }
    read_status(
        &mut person,
        [status, enabled, disabled, control, locked],
        [expires, expiration, deleted, leaves],
    );
    read_apps(&mut person, &totp.unwrap_or_default());
    person
}

fn parse_flag(text: &str) -> Option<bool> {
    match text.to_ascii_lowercase().as_str() {
        "true" | "yes" | "y" | "1" => Some(true),
        "false" | "no" | "n" | "0" => Some(false),
        _ => None,
    }
}

/// Any one column can suspend the account. An empty value is an error: Active Directory writes it
/// if the exporter may not read the status.
fn read_status(
    person: &mut Person,
    [status, enabled, disabled, control, locked]: [Option<String>; 5],
    ends: [Option<String>; 4],
) {
    let is_off = |text: String| match text.to_ascii_lowercase().as_str() {
        "active" | "enabled" => Some(false),
        "suspended" | "disabled" | "inactive" => Some(true),
        other => parse_flag(other).map(|is_on| !is_on),
    };
    let has_bit = |text: String| {
        text.parse::<u32>()
            .ok()
            .map(|bits| bits & ACCOUNT_DISABLED != 0)
    };
    for (value, problem) in [
        (
            status.map(is_off),
            "status: must be active or suspended; --column status= ignores the column",
        ),
        (enabled.map(is_off), "enabled: must be true or false"),
        (
            disabled.as_deref().map(parse_flag),
            "disabled: must be true or false",
        ),
        (
            locked.as_deref().map(parse_flag),
            "locked_out: must be true or false",
        ),
        (
            control.map(has_bit),
            "user_account_control: must be a number",
        ),
    ] {
        match value {
            Some(Some(is_suspended)) => person.row.suspended |= is_suspended,
            Some(None) => person.problems.push(problem.to_owned()),
            None => {}
        }
    }
    // The date's format depends on the exporter's locale, and it may have passed.
    if ends
        .iter()
        .flatten()
        .any(|date| !NEVER.contains(&date.as_str()))
    {
        person.row.suspended = true;
        person.drops(
            "the expiry date, so the account is suspended; set a leaving date and resume it",
        );
    }
}

fn read_apps(person: &mut Person, cell: &str) {
    let mut kept = Vec::new();
    for text in cell.split_terminator(';') {
        match Seed::parse(text) {
            Ok(seed) => kept.push(seed.text().to_string()),
            Err(Malformed::TooShort { .. }) => {
                person.drops("an app: its secret has fewer than 128 bits")
            }
            Err(_) => person
                .problems
                .push("totp_secret: must be 16 to 64 bytes in base32".to_owned()),
        }
    }
    person.row.totp_secret = kept.join(";");
}
