//! The sample people of the portal demo, and their software smartcards.

use std::path::Path;

use credential::pki::authority::{Authority, Validity};
use domain::CardNumber;
use domain::directory::account::Class;
use proto::account::v1::AccountClass;
use proto::admin::v1::AccountRow;
use serde::Serialize;

use crate::bootstrap;
use crate::commands::setup::certificate::not_made;
use crate::commands::setup::init;
use crate::exit::Failure;
use crate::profile::Profile;
use drill::scenario::Drill;
use import_files::Rows;

pub(super) const CARDS_FOLDER: &str = "cards";
const DAY_MS: u64 = 86_400_000;
/// The drill's administrator who gets a colleague.
const FIRST_ADMINISTRATOR: &str = "C00001A1";

/// Somebody to log in as.
#[derive(Serialize)]
pub(super) struct SamplePerson {
    pub(super) user_id: String,
    pub(super) name: String,
    pub(super) firm: String,
    pub(super) administrator: bool,
    pub(super) card_password: String,
}

impl SamplePerson {
    pub(super) fn is(&self, class: Class) -> bool {
        self.administrator == (class == Class::DelegatedAdmin)
    }
}

/// Reads the accounts of the drill in `file`, and adds a second administrator to the first firm, so
/// that it has a maker and a checker. The two have the same card password.
pub(super) fn accounts(drill: &Drill, file: &Path) -> Result<Rows, Failure> {
    let data = |path| file.with_file_name("").join(path);
    let mut rows = import_files::read(
        &data(&drill.data.accounts),
        Some(&data(&drill.data.participants)),
    )?;
    let mut accounts = rows.accounts.iter().enumerate();
    let (index, first) = accounts
        .find(|(_, row)| row.user_id == FIRST_ADMINISTRATOR)
        .ok_or_else(|| Failure::internal(format!("the sample data lacks {FIRST_ADMINISTRATOR}")))?;
    let second = AccountRow {
        user_id: "C00001A2".to_owned(),
        title: "Sit Wing Yan".to_owned(),
        email: "sit.wy@harbour.example".to_owned(),
        card_number: "K100000017".to_owned(),
        ..first.clone()
    };
    rows.accounts.insert(index + 1, second);
    Ok(rows)
}

/// Writes a software card for each person who can set up 2FA alone: that takes a card password and
/// an e-mail address.
pub(super) fn issue_cards(
    drill: &Drill,
    rows: &Rows,
    profile: &Profile,
) -> Result<Vec<SamplePerson>, Failure> {
    let text = |path: &str| profile.text(Path::new(path));
    let authority =
        Authority::load(&text("ca/card.pem")?, &text("ca/card.key")?).map_err(not_made)?;
    let now = init::now()?;
    let validity = Validity {
        not_before: now.minus(DAY_MS),
        not_after: now.plus(30 * DAY_MS),
    };
    let mut people = Vec::new();
    for row in rows.accounts.iter().filter(|row| !row.email.is_empty()) {
        let (Ok(card), Some(password)) = (
            CardNumber::parse(&row.card_number),
            card_password(drill, rows, row),
        ) else {
            continue;
        };
        let user_id = &row.user_id;
        let issued = authority
            .issue_card(&card, user_id, validity)
            .map_err(not_made)?;
        let path = profile.path(&Path::new(CARDS_FOLDER).join(format!("{user_id}.pem")));
        let pem = [issued.certificate_pem.as_str(), issued.key_pem.as_str()].concat();
        bootstrap::create(&path, &pem, 0o600)?;
        let mut firms = rows.participants.iter();
        let firm = firms.find(|firm| firm.participant_id == row.participant_id);
        people.push(SamplePerson {
            user_id: user_id.clone(),
            name: row.title.clone(),
            firm: firm.map(|firm| firm.title.clone()).unwrap_or_default(),
            administrator: row.account_class() == AccountClass::DelegatedAdmin,
            card_password: password.to_owned(),
        });
    }
    Ok(people)
}

/// Returns the password behind a row's hash. The drill has it for the first account with that hash.
fn card_password<'a>(drill: &'a Drill, rows: &Rows, row: &AccountRow) -> Option<&'a str> {
    let mut accounts = rows.accounts.iter();
    let first = accounts.find(|other| other.card_verifier == row.card_verifier)?;
    let mut people = drill.person.iter();
    let person = people.find(|person| person.account.as_str() == first.user_id)?;
    person.passwords.get("card").map(String::as_str)
}
