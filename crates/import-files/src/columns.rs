//! Reads people from a table: tidemark's own, or another system's export.

use credential::otp::app::{App, AppError};
use credential::secret::{Malformed, Seed};
use data_encoding::HEXLOWER_PERMISSIVE;
use domain::ParticipantId;
use domain::sso::subject::SubjectId;
use people_table::{
    NAME_STAND_INS, STATUS_COLUMNS, STATUS_COUNT, StatusCells, StatusReader, flag, parse_flag,
    partner,
};
use proto::account::v1::AccountClass;
use proto::admin::v1::AccountRow;
use uuid::Uuid;

use super::people::People;
use super::person::Person;
use super::role_mapping::RoleMapping;
use super::spreadsheet::{
    Column, Layout, Mapping, Note, OpenFile, ReadError, ReadErrorKind, Record, Source, read_file,
};
use super::survey::{TableSurvey, review_warnings};
use super::{CLASS, ID, PARTICIPANT, column, parse_id, parse_roles};

const COLUMNS: usize = 16 + STATUS_COUNT;
/// The data that only Keycloak's export has.
const KEYCLOAK_ONLY: [&str; 2] = ["passkeys", "second_login_name"];

/// The columns that describe the person. The status columns follow them.
const PERSON: [Column; COLUMNS - STATUS_COUNT] = [
    PARTICIPANT,
    ID,
    CLASS,
    column("name", &[], true),
    column("email", &["emailaddress"], false),
    column("card", &["cardnumber"], false),
    column("card_password_phc", &["cardpasswordhash"], false),
    column("roles", &[], false),
    column("login_name", &[], false),
    column("sub", &[], false),
    column("password_hash", &[], false),
    column("totp_secret", &[], false),
    flag("email_verified", &[]),
    column("display_name", &[], false),
    column("first_name", &[], false),
    column("last_name", &[], false),
];

pub(super) fn accounts_layout() -> Layout<COLUMNS> {
    let mut columns = PERSON.into_iter().chain(STATUS_COLUMNS);
    Layout {
        name: "accounts",
        sheet_flag: "--sheet",
        columns: std::array::from_fn(|_| columns.next().unwrap_or(ID)),
        excluded_by: &[],
        rare: &[
            "roles",
            "login_name",
            "sub",
            "password_hash",
            "totp_secret",
            "email_verified",
            "display_name",
            "first_name",
            "last_name",
            "status",
            "enabled",
            "disabled",
            "user_account_control",
            "computed_account_control",
            "locked_out",
            "lockout_time",
            "deleted",
            "is_deleted",
            "is_recycled",
            "deleted_date_time",
            "distinguished_name",
            "external_user_state",
            "invitation_state",
            "object_class",
            "object_type",
            "account_expires",
            "account_expiration_date",
            "employee_leave_date_time",
            "leaving_date",
        ],
        mappings: Vec::new(),
        stand_ins: &NAME_STAND_INS,
        watches: people_table::may_be_status,
    }
}

/// The operator's choices for another system's export.
#[derive(Debug, Clone, Default)]
pub struct AccountOptions {
    /// The firm of all accounts.
    pub participant: Option<String>,
    /// The columns that have another header, or are ignored.
    pub columns: Vec<Mapping>,
    /// The RP ID of passkeys for which the realm has none.
    pub passkey_rp_id: Option<String>,
    /// Whether to leave passkeys out, if the file turns out to be Keycloak's.
    pub drops_passkeys: bool,
    /// The realm to read, if Keycloak's export has several.
    pub realm: Option<String>,
    /// The application that takes the realm's own roles.
    pub realm_roles: Option<String>,
    /// Keycloak's roles that are renamed or dropped.
    pub role_mappings: Vec<RoleMapping>,
    /// The login names and ids of the rows that are left out.
    pub excluded: Vec<String>,
}

impl AccountOptions {
    /// The header that the operator chose for the column; empty to ignore it.
    pub(super) fn header(&self, column: &str) -> Option<&str> {
        let chosen = self.columns.iter().rfind(|one| one.column == column);
        chosen.map(|one| one.header.as_str())
    }

    fn layout(&self) -> Layout<COLUMNS> {
        let mut layout = accounts_layout();
        for column in &mut layout.columns {
            let has_default = self.participant.is_some() && column.name != "name";
            column.required = self
                .header(column.name)
                .map_or(column.required && !has_default, |header| !header.is_empty());
        }
        // Headers such as `User` and `Login` may mean anything in a table that names its firms.
        let providers = people_table::provider_fallbacks().filter(|_| self.participant.is_some());
        let fallbacks = people_table::directory_fallbacks().chain(providers);
        // The display name wins only in another system's export, and only if no name is mapped.
        if self.participant.is_none() || self.header("name").is_some() {
            layout.mappings.push(Mapping {
                column: "display_name",
                header: String::new(),
                is_fallback: false,
                shares_with: None,
            });
        }
        // The operator's mapping undoes an earlier fallback, whose header is then ignored but known.
        let (undone, fallbacks): (Vec<_>, Vec<_>) =
            fallbacks.partition(|one| self.header(one.column).is_some());
        layout.mappings.extend(undone);
        layout.mappings.extend(self.columns.iter().cloned());
        layout.mappings.extend(fallbacks);
        layout
    }
}

/// Parses `COLUMN=HEADER`.
///
/// # Errors
/// If there is no such column.
pub fn parse_mapping(text: &str) -> Result<Mapping, String> {
    let names: Vec<_> = accounts_layout()
        .columns
        .iter()
        .map(|column| column.name)
        .chain(KEYCLOAK_ONLY)
        .collect();
    let mapping = text.split_once('=').and_then(|(name, header)| {
        let mut known = names.iter();
        let column = *known.find(|known| known.eq_ignore_ascii_case(name.trim()))?;
        Some(Mapping {
            column,
            header: header.trim().to_owned(),
            is_fallback: false,
            shares_with: partner(column),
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
    people: &mut People<'_>,
) -> Result<Vec<Note>, ReadError> {
    if options.passkey_rp_id.is_some()
        || options.realm.is_some()
        || options.realm_roles.is_some()
        || !options.role_mappings.is_empty()
        || KEYCLOAK_ONLY
            .iter()
            .any(|name| options.header(name).is_some())
    {
        return Err(ReadError::new(
            "this is a table, which has no realm, passkeys, second login names or roles of Keycloak",
            "remove the flags for Keycloak's export",
        ));
    }
    let (layout, mut survey) = (options.layout(), TableSurvey::default());
    let reader = || StatusReader::new(options.columns.iter().map(|one| one.column).collect());
    // The second one also reads the excluded rows, whose problems do not count.
    let (mut statuses, mut all_statuses) = (reader(), reader());
    let read = read_file(
        file,
        source.encoding,
        source.sheet,
        &layout,
        &mut |mut record| {
            people_table::remove_apostrophes(&mut record, &layout);
            check_card_columns(&record)?;
            let value = |name: &str| {
                let position = PERSON.iter().position(|column| column.name == name)?;
                record.values.get(position)?.as_deref()
            };
            let names = ["name", "display_name"].map(|name| value(name).map(str::to_owned));
            let watched = std::mem::take(&mut record.watched);
            let (mut person, cells) = read_person(record, options);
            if !options.excluded.is_empty() && !person.is_unreadable {
                let status = all_statuses.read(person.row.line, &cells, &watched);
                person.row.suspended |= status.inactive.is_some();
            }
            if !people.leave_out(&person) {
                if !person.is_unreadable {
                    let [name, display_name] = names.each_ref().map(Option::as_deref);
                    survey.add_row(name, display_name);
                    person.set_status(statuses.read(person.row.line, &cells, &watched));
                }
                people.add(person);
            }
            Ok(())
        },
    );
    let read = read.map(|notes| {
        let review = statuses.review();
        people.report_unknown(&review.unknown);
        people.warn(survey.warnings(&statuses, &notes, options.participant.is_some()));
        people.warn(review_warnings(&review));
        survey.select_notes(notes)
    });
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
    let [_, _, _, _, _, card, hash, ..] = &record.values;
    let (found, missing) = match (card, hash) {
        (Some(card), None) if !card.is_empty() => ("card", "card_password_phc"),
        (None, Some(hash)) if !hash.is_empty() => ("card_password_phc", "card"),
        _ => return Ok(()),
    };
    Err(ReadError::new(
        format!("column {found} has a value, but the header has no column {missing}"),
        "add the column, or remove both to import the accounts without cards",
    )
    .at(record.line))
}

/// Decodes `X'…'`, in which `csvde` writes binary values and any text that is not ASCII.
fn decode_hex(column: &str, cell: &mut String) -> Result<(), String> {
    let Some(digits) = cell
        .strip_prefix("X'")
        .and_then(|rest| rest.strip_suffix('\''))
    else {
        return Ok(());
    };
    let bytes = HEXLOWER_PERMISSIVE.decode(digits.as_bytes()).ok();
    let text = bytes.and_then(|bytes| {
        if column == "sub" {
            // Windows stores the first three fields of a GUID with the lowest byte first.
            Some(Uuid::from_bytes_le(bytes.try_into().ok()?).to_string())
        } else {
            String::from_utf8(bytes).ok()
        }
    });
    let text = text.ok_or_else(|| format!("{column}: the hexadecimal value cannot be decoded"))?;
    typed_text::trim(&text).clone_into(cell);
    Ok(())
}

/// Decodes the columns that a directory fills, and returns the first problem.
fn decode_row(values: &mut [Option<String>; COLUMNS]) -> Option<String> {
    const DECODED: [&str; 9] = [
        "id",
        "first_name",
        "last_name",
        "name",
        "display_name",
        "email",
        "login_name",
        "sub",
        "distinguished_name",
    ];
    let mut problem = None;
    for (column, cell) in PERSON.iter().chain(&STATUS_COLUMNS).zip(values) {
        if let Some(cell) = cell
            && DECODED.contains(&column.name)
        {
            problem = problem.or(decode_hex(column.name, cell).err());
        }
    }
    problem
}

fn read_person(mut record: Record<COLUMNS>, options: &AccountOptions) -> (Person, StatusCells) {
    let undecoded = decode_row(&mut record.values);
    let [
        participant,
        mut id,
        class,
        name,
        email,
        card,
        card_hash,
        roles,
        login_name,
        mut sub,
        password,
        totp,
        verified,
        display_name,
        first_name,
        last_name,
        status @ ..,
    ] = record.values;
    let status = StatusCells(status);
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
    let (has_id, email) = (id.is_some(), email.unwrap_or_default());
    let mut person = Person {
        is_unreadable: record.problem.is_some() || undecoded.is_some(),
        other_object: status.other_object().filter(|_| record.problem.is_none()),
        is_foreign: participant.is_none(),
        has_secrets: password.is_some() || totp.is_some(),
        is_moving: participant.is_none()
            || status.has_enabled()
            || [&login_name, &sub, &password, &totp]
                .iter()
                .any(|value| value.is_some()),
        problems: Vec::from_iter(record.problem.or(undecoded)),
        row: AccountRow {
            line: record.line,
            participant_id: participant
                .filter(|id| !id.is_empty())
                .or_else(|| options.participant.clone())
                .unwrap_or_default(),
            user_id: id.unwrap_or_default(),
            title: people_table::whole_name([display_name, name, first_name, last_name], &email),
            email,
            login_name: login_name.unwrap_or_default(),
            sub: sub.unwrap_or_default(),
            password_hash: password.unwrap_or_default(),
            card_number: card.unwrap_or_default(),
            card_verifier: card_hash.unwrap_or_default(),
            ..AccountRow::default()
        },
        ..Person::default()
    };
    if person.is_foreign {
        choose_login_name(&mut person, has_id, options);
    }
    if person.is_unreadable {
        return (person, status);
    }
    let Person { row, problems, .. } = &mut person;
    let class = class.as_deref().unwrap_or("user");
    match typed_text::identifier(class).to_ascii_lowercase().as_str() {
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
    person.offer_address_as_name();
    read_apps(&mut person, &totp.unwrap_or_default());
    (person, status)
}

/// People of Auth0 and Google Workspace log in with their address, and have no id that they know.
fn choose_login_name(person: &mut Person, has_id: bool, options: &AccountOptions) {
    let row = &mut person.row;
    people_table::clear_login_as_address(&mut row.email, &row.login_name);
    let is_provider_id =
        people_table::is_provider_id(&row.user_id) && options.header("id").is_none();
    if row.login_name.is_empty() {
        if (!has_id || is_provider_id) && options.header("login_name").is_none() {
            row.login_name.clone_from(&row.email);
        }
    } else if is_provider_id && !row.email.eq_ignore_ascii_case(&row.login_name) {
        row.second_login_name.clone_from(&row.email);
    }
    if is_provider_id && !row.login_name.is_empty() {
        person.source_id = std::mem::take(&mut row.user_id);
        if row.sub.is_empty() {
            person.drops("the sub, which is no UUID; applications must link the account again");
        }
    }
}

fn read_apps(person: &mut Person, cell: &str) {
    let mut kept = Vec::new();
    for text in cell.split_terminator(';') {
        let (parameters, seed) = text.rsplit_once(':').unwrap_or(("", text));
        match (App::parse(text), Seed::parse(seed)) {
            (Ok(app), Ok(seed)) if app.is_standard() => kept.push(seed.text().to_string()),
            (Ok(_), Ok(seed)) => {
                let parameters = parameters.trim().to_ascii_lowercase();
                kept.push(format!("{parameters}:{}", *seed.text()));
            }
            (Err(AppError::Seed), Err(Malformed::TooShort { .. })) => {
                person.drops("an app: its secret has fewer than 128 bits");
            }
            (app, _) => {
                let error = app.err().unwrap_or(AppError::Seed);
                person.problems.push(format!("totp_secret: {error}"));
            }
        }
    }
    person.row.totp_secret = kept.join(";");
}
