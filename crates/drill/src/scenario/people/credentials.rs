//! The second factors of a drill's people: software cards, authenticator apps and mailed codes.

use std::collections::BTreeMap;

use credential::otp::totp;
use credential::pki::authority::{Authority, Validity};
use credential::pki::card::Challenge;
use credential::pki::software_card::SoftwareCard;
use credential::secret::Seed;
use domain::auth::totp::STEP_MS;
use domain::{LineRef, UnixMs};
use proto::account::v1::Portal;
use proto::auth::v1::{AuthenticatorEnrolment, CardChallenge, CardProof};

use crate::scenario::clock::Clock;
use crate::scenario::context::DrillContext;
use crate::scenario::file::Person;
use toolkit::exit::Failure;
use toolkit::operator::mailbox::Mailbox;

const YEAR_MS: u64 = 365 * 86_400_000;

/// One key in a person's authenticator app.
struct AppKey {
    seed: Seed,
    /// The first time step whose code is unused.
    next_step: u64,
}

/// Everybody's cards, app keys and mail.
pub(super) struct Credentials<'a> {
    clock: &'a Clock,
    cards: BTreeMap<String, SoftwareCard>,
    /// Keyed by person and key name.
    app_keys: BTreeMap<(String, String), AppKey>,
    mailbox: Mailbox,
}

impl<'a> Credentials<'a> {
    pub(super) fn new(context: &'a DrillContext) -> Result<Self, Failure> {
        Ok(Self {
            clock: &context.clock,
            cards: issue_cards(context)?,
            app_keys: BTreeMap::new(),
            mailbox: Mailbox::open(&context.setting.profile),
        })
    }

    /// Signs a challenge with the person's card.
    pub(super) fn sign(
        &self,
        person: &Person,
        challenge: &CardChallenge,
    ) -> Result<CardProof, Failure> {
        let card = self.cards.get(&person.id);
        let card = card.ok_or_else(|| {
            Failure::internal(format!("{} has no card in the drill file", person.id))
        })?;
        let signature = card
            .sign(&read_challenge(challenge)?)
            .map_err(|error| Failure::internal(format!("cannot sign with the card: {error}")))?;
        Ok(CardProof {
            certificate_chain_der: card.chain().iter().map(|der| der.to_vec()).collect(),
            signature,
        })
    }

    /// Adds a key to the person's app, and returns its first code.
    pub(super) async fn enrol_app(
        &mut self,
        person: &Person,
        key: &str,
        enrolment: Option<AuthenticatorEnrolment>,
    ) -> Result<String, Failure> {
        let seed = Seed::parse(&enrolment.unwrap_or_default().secret_base32).map_err(|error| {
            Failure::internal(format!("the node sent an invalid app key: {error}"))
        })?;
        let name = (person.id.clone(), key.to_owned());
        self.app_keys.insert(name, AppKey { seed, next_step: 0 });
        self.app_code(person, key).await
    }

    /// Returns an unused code from the person's app, advancing the clock if necessary.
    pub(super) async fn app_code(&mut self, person: &Person, key: &str) -> Result<String, Failure> {
        let app = self.app_keys.get_mut(&(person.id.clone(), key.to_owned()));
        let app =
            app.ok_or_else(|| Failure::internal(format!("{} has no app key {key}", person.id)))?;
        self.clock
            .until(UnixMs(app.next_step.saturating_mul(STEP_MS)))
            .await?;
        let step = domain::auth::totp::step(self.clock.now().await?);
        let code = totp::code(&app.seed, totp::Parameters::default(), step)
            .map_err(|error| Failure::internal(format!("cannot compute an app code: {error}")))?;
        app.next_step = step + 1;
        Ok(code.text().to_owned())
    }

    /// Waits for the person's next mail of this kind, and returns its code.
    pub(super) async fn mailed_code(
        &mut self,
        person: &Person,
        kind: &str,
    ) -> Result<String, Failure> {
        let address = person.email.as_deref();
        let address = address
            .ok_or_else(|| Failure::internal(format!("{} has no e-mail address", person.id)))?;
        self.mailbox.code(address, kind).await
    }

    /// Discards unread mail, so that an old code is not mistaken for the next one.
    pub(super) fn discard_mail(&mut self) {
        self.mailbox.forget();
    }
}

/// Issues a software card to each person who has a card number.
fn issue_cards(context: &DrillContext) -> Result<BTreeMap<String, SoftwareCard>, Failure> {
    let (drill, profile) = (&context.drill, &context.setting.profile);
    let mut cards = BTreeMap::new();
    if drill.person.iter().all(|person| person.card.is_none()) {
        return Ok(cards);
    }
    let ca = profile.file().cards.as_ref().ok_or_else(|| {
        Failure::pre_check("the drill uses smartcards, but the profile has no card authority")
            .next("use a test cluster from tidemark init --simulated-clock")
    })?;
    let failed = |error: &dyn std::fmt::Display| {
        Failure::pre_check(format!("cannot issue a software card: {error}"))
    };
    let authority = Authority::load(&profile.text(&ca.cert)?, &profile.text(&ca.key)?)
        .map_err(|error| failed(&error))?;
    // Nodes validate cards against the simulated clock, not this machine's.
    let validity = Validity {
        not_before: drill.begins.0.minus(YEAR_MS),
        not_after: drill.begins.0.plus(5 * YEAR_MS),
    };
    for person in &drill.person {
        if let Some(number) = &person.card {
            let card = SoftwareCard::issue(&authority, number, person.account.as_str(), validity);
            cards.insert(person.id.clone(), card.map_err(|error| failed(&error))?);
        }
    }
    Ok(cards)
}

/// Converts a card challenge from its wire form.
///
/// # Errors
/// If a field is missing or invalid.
pub fn read_challenge(wire: &CardChallenge) -> Result<Challenge, Failure> {
    let broken = |what: &str| Failure::internal(format!("the card challenge has no valid {what}"));
    let line = wire.line.as_ref().ok_or_else(|| broken("line"))?;
    let id = if line.line == "main" {
        domain::LineId::Main
    } else {
        let mut parts = line.line.split('/').skip(1);
        let session = parts.next().and_then(|text| text.parse().ok());
        let genesis = parts.next().and_then(|text| text.parse().ok());
        domain::LineId::Branch {
            session: session.ok_or_else(|| broken("session"))?,
            genesis: genesis.ok_or_else(|| broken("genesis"))?,
        }
    };
    Ok(Challenge {
        line: LineRef {
            cluster: line.cluster.parse().map_err(|_| broken("cluster"))?,
            line: id,
            epoch: line.epoch,
        },
        portal: match wire.portal() {
            Portal::Ccms => domain::auth::portal::Portal::Ccms,
            Portal::Dms => domain::auth::portal::Portal::Dms,
            Portal::Unspecified => return Err(broken("portal")),
        },
        option: wire.option.clone(),
        user_id: wire.user_id.clone(),
        nonce: wire
            .nonce
            .as_slice()
            .try_into()
            .map_err(|_| broken("nonce"))?,
        expires_at: UnixMs(wire.expire_unix_ms),
    })
}
