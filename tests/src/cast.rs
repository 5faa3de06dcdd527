//! The test accounts, with their software cards and authenticator keys.

use std::collections::BTreeMap;

use credential::password::phc::Params;
use credential::pki::authority::{Authority, Validity};
use credential::pki::software_card::SoftwareCard;
use credential::secret::Seed;
use domain::{CardNumber, UnixMs};
use proto::account::v1::{AccountClass, Portal};
use proto::admin::v1::{AccountRow, ParticipantRow};
use tidemark::profile::Profile;

use crate::import::verifier;

/// The initial password of every card (R25).
pub const CARD: &str = "ferry pier seven";
/// The password that users choose when they set up 2FA.
pub const OTP: &str = "harbour lights at dusk";
/// A new card password, for changes in session 2.
pub const CARD_S2: &str = "ferry pier eight";
/// A new OTP password, for changes in session 2.
pub const OTP_S2: &str = "harbour lights at dawn";
/// The name of the first authenticator app that a user sets up.
pub const APP: &str = "app";

/// The login option for CCMS with a smartcard.
pub const CCMS_CARD: &str = "ccms-smartcard-online-and-reports";
/// The login option for CCMS's online functions with an OTP.
pub const CCMS_OTP: &str = "ccms-otp-online";
/// The login option for CCMS's reports with an OTP.
pub const CCMS_REPORTS: &str = "ccms-otp-reports";
/// The login option for DMS with a smartcard.
pub const DMS_CARD: &str = "dms-smartcard-security";
/// The login option for DMS with an OTP.
pub const DMS_OTP: &str = "dms-otp-security";

/// A test account.
#[derive(Debug, PartialEq, Eq)]
pub struct Person {
    /// The user id.
    pub id: &'static str,
    /// The id of the account's firm.
    pub participant: &'static str,
    /// User or delegated administrator.
    pub class: AccountClass,
    /// The registered e-mail address.
    pub email: Option<&'static str>,
    /// The card's number.
    pub card: Option<&'static str>,
}

const fn user(
    id: &'static str,
    participant: &'static str,
    email: Option<&'static str>,
    card: Option<&'static str>,
) -> Person {
    Person {
        id,
        participant,
        class: AccountClass::User,
        email,
        card,
    }
}

/// A user who logs in with a smartcard.
pub const CHAN: Person = user(
    "C00001U1",
    "C00001",
    Some("chan@harbour.example"),
    Some("K11"),
);
/// A user who sets up an authenticator app, and keeps the card.
pub const WONG: Person = user(
    "C00001U2",
    "C00001",
    Some("wong@harbour.example"),
    Some("K12"),
);
/// A user who sets up e-mail codes.
pub const LEE: Person = user(
    "C00001U3",
    "C00001",
    Some("lee@harbour.example"),
    Some("K13"),
);
/// A user without an e-mail address.
pub const HO: Person = user("C00001U4", "C00001", None, Some("K14"));
/// A user whom tests suspend.
pub const NG: Person = user(
    "C00001U5",
    "C00001",
    Some("ng@harbour.example"),
    Some("K15"),
);
/// A user of the second firm, without a card.
pub const YIP: Person = user("C00002U2", "C00002", Some("yip@lionrock.example"), None);
/// A user of the second firm.
pub const LAU: Person = user(
    "C00002U1",
    "C00002",
    Some("lau@lionrock.example"),
    Some("K21"),
);
/// A user of the third firm.
pub const TAM: Person = user("C00003U1", "C00003", Some("tam@peak.example"), Some("K31"));
/// A delegated administrator of the first firm, who sets up an authenticator app.
pub const CHEUNG: Person = Person {
    id: "C00001A1",
    participant: "C00001",
    class: AccountClass::DelegatedAdmin,
    email: Some("cheung@harbour.example"),
    card: Some("K16"),
};
/// The first firm's other administrator, who approves `CHEUNG`'s requests.
pub const SIT: Person = Person {
    id: "C00001A2",
    participant: "C00001",
    class: AccountClass::DelegatedAdmin,
    email: Some("sit@harbour.example"),
    card: Some("K17"),
};
/// A delegated administrator of the second firm.
pub const MAK: Person = Person {
    id: "C00002A1",
    participant: "C00002",
    class: AccountClass::DelegatedAdmin,
    email: Some("mak@lionrock.example"),
    card: Some("K23"),
};

/// All test accounts.
pub const ALL: [&Person; 11] = [
    &CHAN, &WONG, &LEE, &HO, &NG, &YIP, &LAU, &TAM, &CHEUNG, &SIT, &MAK,
];

impl Person {
    /// The account's resource name.
    #[must_use]
    pub fn resource(&self) -> String {
        let class = if self.class == AccountClass::DelegatedAdmin {
            "delegatedAdmins"
        } else {
            "users"
        };
        format!("participants/{}/{class}/{}", self.participant, self.id)
    }

    /// The portal of the person's class (R50).
    #[must_use]
    pub fn portal(&self) -> Portal {
        if self.class == AccountClass::DelegatedAdmin {
            Portal::Dms
        } else {
            Portal::Ccms
        }
    }

    /// The account's smartcard login option.
    #[must_use]
    pub fn card_option(&self) -> &'static str {
        if self.class == AccountClass::DelegatedAdmin {
            DMS_CARD
        } else {
            CCMS_CARD
        }
    }

    /// The account's OTP login option.
    #[must_use]
    pub fn otp_option(&self) -> &'static str {
        if self.class == AccountClass::DelegatedAdmin {
            DMS_OTP
        } else {
            CCMS_OTP
        }
    }

    fn row(&self, line: u32, verifier: &str) -> AccountRow {
        let text = |found: Option<&str>| found.unwrap_or_default().to_owned();
        AccountRow {
            line,
            user_id: self.id.to_owned(),
            participant_id: self.participant.to_owned(),
            account_class: self.class.into(),
            title: format!("Person {}", self.id),
            email: text(self.email),
            card_number: text(self.card),
            card_verifier: text(self.card.map(|_| verifier)),
            roles: Vec::new(),
            ..AccountRow::default()
        }
    }
}

/// The import rows for all test firms and accounts, with verifiers hashed using `params`.
#[must_use]
pub fn rows(params: Params) -> (Vec<ParticipantRow>, Vec<AccountRow>) {
    let participants = ["C00001", "C00002", "C00003"].map(|id| ParticipantRow {
        line: 1,
        participant_id: id.to_owned(),
        title: format!("Firm {id}"),
    });
    let lines = 2_u32..;
    let verifier = verifier(CARD, params);
    let accounts = ALL.iter().zip(lines);
    let accounts = accounts.map(|(one, line)| one.row(line, &verifier));
    (participants.to_vec(), accounts.collect())
}

/// The test users' second factors: software cards and authenticator apps.
#[derive(Default)]
pub struct Authenticators {
    cards: BTreeMap<&'static str, SoftwareCard>,
    apps: BTreeMap<(&'static str, &'static str), App>,
    seeds: Vec<String>,
    codes: Vec<String>,
}

struct App {
    seed: Seed,
    /// The TOTP step of the last code that was generated.
    last_step: Option<u64>,
}

impl Authenticators {
    /// Issues a software card to each account with a card number, valid for a year around `now`.
    #[must_use]
    pub fn with_cards(profile: &Profile, now: UnixMs) -> Self {
        Self::with_cards_for(&ALL, profile, now)
    }

    /// The same for other people.
    #[must_use]
    pub fn with_cards_for(people: &[&Person], profile: &Profile, now: UnixMs) -> Self {
        let authority = profile.file().cards.as_ref().unwrap();
        let authority = Authority::load(
            &profile.text(&authority.cert).unwrap(),
            &profile.text(&authority.key).unwrap(),
        )
        .unwrap();
        let year_ms = 365 * 86_400_000;
        let validity = Validity {
            not_before: now.minus(year_ms),
            not_after: now.plus(year_ms),
        };
        let mut pockets = Self::default();
        for person in people {
            if let Some(number) = person.card {
                let number = CardNumber::parse(number).unwrap();
                let card = SoftwareCard::issue(&authority, &number, person.id, validity).unwrap();
                pockets.cards.insert(person.id, card);
            }
        }
        pockets
    }

    /// The person's card.
    #[must_use]
    pub fn card(&self, person: &Person) -> &SoftwareCard {
        &self.cards[person.id]
    }

    /// Stores the secret key of a newly enrolled app.
    pub fn enrol_app(&mut self, person: &Person, app: &'static str, base32: &str) {
        let seed = Seed::parse(base32).unwrap();
        self.seeds.push(base32.to_owned());
        self.apps.insert(
            (person.id, app),
            App {
                seed,
                last_step: None,
            },
        );
    }

    /// The keys of all apps, in base32.
    #[must_use]
    pub fn seeds(&self) -> &[String] {
        &self.seeds
    }

    /// All codes that the apps have generated.
    #[must_use]
    pub fn codes(&self) -> &[String] {
        &self.codes
    }

    /// All cards.
    pub fn cards(&self) -> impl Iterator<Item = &SoftwareCard> {
        self.cards.values()
    }

    /// The first TOTP step after the app's last generated code.
    #[must_use]
    pub fn next_step(&self, person: &Person, app: &'static str) -> u64 {
        self.apps[&(person.id, app)]
            .last_step
            .map_or(0, |last_step| last_step + 1)
    }

    /// Generates the app's code for a TOTP step, and marks the step as used.
    pub fn code(&mut self, person: &Person, app: &'static str, step: u64) -> String {
        let app = self.apps.get_mut(&(person.id, app)).unwrap();
        app.last_step = Some(step);
        let parameters = credential::otp::totp::Parameters::default();
        let code = credential::otp::totp::code(&app.seed, parameters, step).unwrap();
        self.codes.push(code.text().to_owned());
        code.text().to_owned()
    }
}
