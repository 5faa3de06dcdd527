//! Validates one person of an import, from any format, and lists the things that they lose.

use std::collections::BTreeSet;
use std::fmt;

use credential::password::Verifier;
use credential::password::foreign::shorten_pbkdf2;
use domain::directory::account::TITLE_BYTES_MAX;
use domain::directory::account::login_name::{self, LoginName};
use domain::primitives::text::is_misleading;
use domain::sso::subject::SubjectId;
use domain::{AccountId, CardNumber, Digest, ParticipantId};
use people_table::{Expiry, Status, is_scientific_notation};
use proto::admin::v1::AccountRow;
use serde::Serialize;

use super::{parse_id, parse_unique_id};

/// The kinds of finding, in the order of the report.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum FindingKind {
    /// The person must, or may have to, set up a factor.
    Enrol,
    /// The source's name or id does not fit, so the person logs in with another.
    Renamed,
    /// The account starts suspended.
    Suspended,
    /// The account has a leaving date that is not over.
    Leaves,
    /// The row is not imported.
    LeftOut,
    /// Something in the file is not imported.
    Dropped,
    /// The time of a password check reveals the account.
    CostlyHash,
    /// The owner cannot be notified.
    NoNotice,
}

/// A consequence of the import that operators should know. It never holds a secret.
#[derive(Debug, Clone, Serialize)]
pub struct Finding {
    /// The kind.
    pub kind: FindingKind,
    /// The person's line, or 0 for the realm.
    #[serde(skip)]
    pub line: u32,
    /// The login name or user id, or `realm`.
    pub about: String,
    /// The cause and the remedy.
    pub text: String,
}

impl FindingKind {
    /// The words that start a finding's line.
    #[must_use]
    pub fn label(self) -> &'static str {
        match self {
            Self::Enrol => "set up again",
            Self::Renamed => "renamed",
            Self::Suspended => "suspended",
            Self::Leaves => "leaves",
            Self::LeftOut => "left out",
            Self::Dropped => "dropped",
            Self::CostlyHash => "costly hash",
            Self::NoNotice => "no notice",
        }
    }
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}: {}", self.kind.label(), self.about, self.text)
    }
}

/// A person as a reader found them.
#[derive(Default)]
pub(super) struct Person {
    pub(super) row: AccountRow,
    pub(super) problems: Vec<String>,
    pub(super) findings: Vec<(FindingKind, String)>,
    /// Whether the row's values cannot be trusted, so that `problems` is complete.
    pub(super) is_unreadable: bool,
    /// Whether the file comes from another login service, whose people expect to keep their factors.
    pub(super) is_moving: bool,
    /// Whether the table has a column of secrets, which a slip may have put into another.
    pub(super) has_secrets: bool,
    /// Whether another system wrote the row, so that operators cannot be expected to correct it.
    pub(super) is_foreign: bool,
    /// Whether a login could not tell the login name from another person's.
    pub(super) is_name_shared: bool,
    /// The reason, if the row is not a person.
    pub(super) other_object: Option<String>,
    /// The ends of access, each with its column.
    pub(super) expiries: Vec<(&'static str, Expiry)>,
    /// The source's own id, which tells two people with one name apart.
    pub(super) source_id: String,
}

impl Person {
    pub(super) fn drops(&mut self, text: impl Into<String>) {
        self.findings.push((FindingKind::Dropped, text.into()));
    }

    pub(super) fn set_status(&mut self, status: Status) {
        self.row.suspended |= status.inactive.is_some();
        self.expiries = status.expiries;
        let problems = status.problems.into_iter();
        self.problems
            .extend(problems.map(|(cause, fault)| format!("{cause} {fault}")));
    }

    /// The name by which the source knows the person. Call it before validation changes the row.
    pub(super) fn name(&self) -> Option<String> {
        let names = [&self.row.login_name, &self.row.user_id, &self.row.sub];
        let name = names.into_iter().find(|name| !name.is_empty())?;
        Some(self.quote(name))
    }

    /// A name that is not valid may be a secret in the wrong column.
    fn quote(&self, name: &str) -> String {
        if self.has_secrets && LoginName::parse(name).is_err() {
            return without_secrets(&printable(name));
        }
        printable(name)
    }

    /// Makes the address a second login name, if the person's own name cannot be a login name. Like
    /// every second name, it is dropped later unless it is unique.
    pub(super) fn offer_address_as_name(&mut self) {
        let row = &mut self.row;
        let mut names = [&row.login_name, &row.user_id].into_iter();
        let is_odd = names
            .find(|name| !name.is_empty())
            .is_some_and(|name| LoginName::parse(&typed_text::identifier(name)).is_err());
        if self.is_foreign && is_odd {
            row.second_login_name.clone_from(&row.email);
        }
    }

    /// Replaces a login name or an id that does not fit, and lists the one that works instead.
    fn fit_names(&mut self) {
        let given_id = self.quote(&self.row.user_id);
        let row = &mut self.row;
        let is_odd_id = !row.user_id.is_empty()
            && !is_scientific_notation(&row.user_id)
            && parse_id::<AccountId>(&row.user_id).is_err();
        let mut reason = is_odd_id.then(|| format!("the id {given_id} does not fit"));
        if is_odd_id {
            let id = std::mem::take(&mut row.user_id);
            if row.login_name.is_empty() {
                row.login_name = id;
            }
        }
        let is_valid = LoginName::parse(&typed_text::identifier(&row.login_name)).is_ok();
        if !row.login_name.is_empty() && (!is_valid || self.is_name_shared) {
            let name = std::mem::take(&mut row.login_name);
            if row.user_id.is_empty() {
                row.user_id = replacement_id(&row.participant_id, &name);
            }
            reason = Some(if is_valid {
                "a login cannot tell the name from another person's".to_owned()
            } else {
                "the name is not a valid login name".to_owned()
            });
        }
        let Some(reason) = reason else {
            return;
        };
        let name = typed_text::identifier(&row.login_name);
        let mut text = if name.is_empty() {
            let id = printable(&row.user_id).to_uppercase();
            format!("{reason}; logs in with the user ID {id}")
        } else {
            let id = derived_id(&name).to_uppercase();
            format!("{reason}; logs in with {name} or the user ID {id}")
        };
        if !row.second_login_name.is_empty() {
            text.push_str(", or with the address unless that is listed as dropped");
        }
        self.findings.push((FindingKind::Renamed, text));
    }

    /// Drops an address that cannot receive mail, and fits the person's name into one short line.
    fn fit_details(&mut self, name: &str) {
        if !self.row.email.is_empty()
            && let Err(error) = input::email::validate(&self.row.email)
        {
            // The value is not shown, because a shifted column may have put a secret there.
            self.drops(format!(
                "the e-mail address, which cannot receive mail: {error}"
            ));
            self.row.email.clear();
            self.row.second_login_name.clear();
            self.row.email_verified = false;
        }
        let given = self.row.title.trim();
        let title = if given.is_empty() { name } else { given };
        let mut fitted = title.replace(is_misleading, " ").trim().to_owned();
        while fitted.len() > TITLE_BYTES_MAX {
            fitted.pop();
        }
        if fitted != title {
            self.drops("a part of the person's name, which was too long or had control characters");
        }
        self.row.title = fitted;
    }

    fn check_hashes(&mut self) {
        let row = &mut self.row;
        let hashes = [
            ("card_password_phc", &mut row.card_verifier),
            ("password_hash", &mut row.password_hash),
        ];
        for (column, hash) in hashes.into_iter().filter(|(_, hash)| !hash.is_empty()) {
            if let Some(short) = shorten_pbkdf2(hash) {
                hash.clone_from(&short);
            }
            match Verifier::parse(hash) {
                Ok(verifier) if verifier.is_costly() => {
                    let cost = verifier.pbkdf2_cost();
                    let cost = cost.map(|cost| format!(" ({cost} iterations in all blocks)"));
                    let text = format!(
                        "until the first login, the slow check of {column}{} reveals that the account exists",
                        cost.unwrap_or_default()
                    );
                    self.findings.push((FindingKind::CostlyHash, text));
                }
                Ok(_) => {}
                Err(error) => self.problems.push(format!("{column}: {error}")),
            }
        }
    }

    /// Returns the problems, each with the person's name and without any secret.
    fn into_problems(self, name: Option<&str>) -> Vec<String> {
        let name = name.map(|name| format!(" ({name})")).unwrap_or_default();
        let named = self.problems.into_iter().map(|text| text + &name);
        if self.has_secrets {
            named.map(|text| without_secrets(&text)).collect()
        } else {
            named.collect()
        }
    }

    fn check_factors(&mut self) {
        let row = &self.row;
        let has_password = !row.password_hash.is_empty();
        let has_device = !row.totp_secret.is_empty() || !row.passkeys.is_empty();
        if row.email.is_empty() && (has_password || has_device) {
            self.findings.push((
                FindingKind::NoNotice,
                "has no e-mail address; notify the owner yourself".to_owned(),
            ));
        }
        let proof = match row.card_number.is_empty() {
            true => "a spoken code (account issue-code)",
            false => "the card",
        };
        let mut text = match (has_password, has_device) {
            (true, true) => return,
            (true, false) => {
                "has no authenticator; sets one up with an activation code and the password"
                    .to_owned()
            }
            (false, true) => format!(
                "has no password; sets one with an activation code, {proof} and the app or passkey"
            ),
            (false, false) => format!(
                "has no password or authenticator; sets up with an activation code and {proof}"
            ),
        };
        if row.email.is_empty() {
            text.push_str("; register an e-mail address first");
        }
        self.findings.push((FindingKind::Enrol, text));
    }
}

/// Validates people, and remembers their unique values to find duplicates.
#[derive(Default)]
pub(super) struct AccountValidator {
    /// User ids and login names.
    names: BTreeSet<Digest>,
    cards: BTreeSet<CardNumber>,
    subjects: BTreeSet<SubjectId>,
    passkeys: BTreeSet<Vec<u8>>,
}

impl AccountValidator {
    /// Whether an earlier person has the id or login name with this digest.
    pub(super) fn has_name(&self, digest: &Digest) -> bool {
        self.names.contains(digest)
    }

    pub(super) fn validate(
        &mut self,
        mut person: Person,
    ) -> Result<(AccountRow, Vec<Finding>), Vec<String>> {
        let is_named = person.is_foreign || !person.row.login_name.is_empty();
        let name = person.name().filter(|_| is_named);
        if person.is_unreadable {
            return Err(person.into_problems(name.as_deref()));
        }
        person.row.title = typed_text::name(&person.row.title);
        if person.is_foreign {
            person.fit_names();
            person.fit_details(name.as_deref().unwrap_or_default());
        }
        if person.row.sub.contains(|c: char| c.is_ascii_uppercase()) {
            person.row.sub.make_ascii_lowercase();
            person.drops("the upper case of the sub; applications get it in lower case");
        }
        let Person {
            row,
            problems,
            source_id,
            ..
        } = &mut person;
        match parse_id::<ParticipantId>(&row.participant_id) {
            Ok(participant) => row.participant_id = participant.to_string(),
            Err(error) => problems.push(format!("participant: {error}")),
        }
        if let Err(mut problem) = self.check_names(row) {
            if !source_id.is_empty() {
                problem = format!("{problem}; this row's id is {}", printable(source_id));
            }
            problems.push(problem);
        }
        problems.extend(input::email::validate_cell(&row.email).err());
        if row.card_number.is_empty() != row.card_verifier.is_empty() {
            problems.push("card and card_password_phc go together".to_owned());
        }
        if !row.card_number.is_empty() {
            match parse_unique_id(&row.card_number, &mut self.cards) {
                Ok(card) => row.card_number = card.to_string(),
                Err(error) => problems.push(format!("card: {error}")),
            }
        }
        match SubjectId::parse(&row.sub) {
            Some(sub) if !self.subjects.insert(sub) => {
                problems.push(format!("sub: {sub} is there twice"))
            }
            None if !row.sub.is_empty() => {
                problems.push("sub: must be a UUID; leave it empty for a new one".to_owned())
            }
            Some(_) | None => {}
        }
        if !row
            .passkeys
            .iter()
            .all(|key| self.passkeys.insert(key.credential_id.clone()))
        {
            problems.push("passkeys: a passkey is there twice".to_owned());
        }
        person.check_hashes();
        if person.row.suspended {
            person.findings.push((
                FindingKind::Suspended,
                "cannot log in until it is resumed".to_owned(),
            ));
        }
        if person.is_moving {
            person.check_factors();
        }
        if !person.problems.is_empty() {
            return Err(person.into_problems(name.as_deref()));
        }
        let Person { row, findings, .. } = person;
        let about = name.unwrap_or_else(|| row.user_id.clone());
        let findings = findings
            .into_iter()
            .map(|(kind, text)| Finding {
                kind,
                line: row.line,
                about: about.clone(),
                text,
            })
            .collect();
        Ok((row, findings))
    }

    fn check_names(&mut self, row: &mut AccountRow) -> Result<(), String> {
        row.login_name = typed_text::identifier(&row.login_name);
        let name = (!row.login_name.is_empty()).then(|| login_name::digest(&row.login_name));
        if let Some(name) = name {
            LoginName::parse(&row.login_name).map_err(|error| format!("login_name: {error}"))?;
            if !self.names.insert(name) {
                return Err("login_name: it is there twice, as a name or an id".to_owned());
            }
            if row.user_id.is_empty() {
                row.user_id = derived_id(&row.login_name);
            }
        }
        let id: AccountId = parse_id(&row.user_id).map_err(|error| format!("id: {error}"))?;
        let key = login_name::digest(id.as_str());
        if name != Some(key) && !self.names.insert(key) {
            return Err(format!("id: {id} is there twice"));
        }
        row.user_id = id.to_string();
        Ok(())
    }
}

/// The user id of a row that has only a login name. Both operators must get the same one. It
/// outlives the account, so it holds no address.
pub fn derived_id(name: &str) -> String {
    match AccountId::parse(name) {
        Ok(id) => id.to_string(),
        Err(_) => format!("U{:.14}", login_name::digest(name).to_string()),
    }
}

/// The user id of a person whose name is not kept. Unlike [`derived_id`], it differs for `straße` and
/// `strasse`, and for the same name in two firms.
fn replacement_id(participant: &str, name: &str) -> String {
    let (firm, name) = (participant.to_uppercase(), name.to_lowercase());
    let digest = Digest::of(
        "tidemark replaced name",
        &[firm.as_bytes(), name.as_bytes()],
    );
    format!("U{:.14}", digest.to_string())
}

/// Leaves out every word that is long enough to be a seed or a hash.
pub(super) fn without_secrets(text: &str) -> String {
    const SECRET_CHARS_MIN: usize = 16;
    let is_part = |c: char| c.is_ascii_alphanumeric() || "+/$=".contains(c);
    text.split_inclusive(|c| !is_part(c))
        .map(|word| {
            let end = word.trim_start_matches(is_part);
            match word.len() - end.len() >= SECRET_CHARS_MIN {
                true => format!("…{end}"),
                false => word.to_owned(),
            }
        })
        .collect()
}

/// Shortens a text from the file, and replaces characters that could control a terminal.
pub(super) fn printable(text: &str) -> String {
    let shown = text.chars().take(login_name::BYTES_MAX);
    shown
        .map(|c| if is_misleading(c) { '?' } else { c })
        .collect()
}
