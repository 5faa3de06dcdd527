//! Verifies passwords and one-time codes, and encrypts new ones.
//!
//! Verification does the same work whether or not the account exists, so its duration does not
//! reveal that (S23).

use std::net::IpAddr;

use credential::keys::associated::AssociatedData;
use credential::otp::app::App;
use credential::otp::code::Code;
use credential::otp::qr;
use credential::otp::recovery::RecoveryCode;
use credential::otp::totp::LOOKBACK_STEPS;
use credential::password::breached::PasswordSha1;
use credential::password::rules::{self, Person, Strength};
use credential::password::{Verdict as Typed, Verifier};
use credential::pki::card::Challenge;
use credential::secret::{Malformed, Password, Seed};
use domain::auth::authenticator::{AUTHENTICATORS_MAX, recovery};
use domain::auth::factor::{
    Channel, ChannelKind, Ciphertext, CodeProof, Method, NewChannel, Verdict,
};
use domain::auth::login::Subject;
use domain::directory::account::Account;
use domain::directory::account::login_name::{self, Identifier};
use domain::primitives::id::{AccountId, ProcedureId};
use domain::{Digest, LineId, Rejection, State, UnixMs};
use proto::auth::v1 as auth;
use tokio::sync::oneshot;
use zeroize::Zeroizing;

use crate::admission::hashing::Lane;
use crate::convert::status::{Field, Refusal};
use crate::edge::Edge;

/// Maximum length of a user id in a request, in bytes. No account has a longer one.
const USER_ID_BYTES_MAX: usize = 256;
/// How many expired TOTP steps are searched. It covers a clock that is one time zone behind.
const EXPIRED_STEPS: u64 = 124;

/// The user id that a client sent, and its account, if any. An unknown id goes through the same
/// steps as a real one.
pub struct ClaimedUser {
    /// The account's id, or a keyed digest of the user id if there is no such account.
    pub subject: Subject,
    /// The typed user id or login name, normalised and in capitals. A card signs this form.
    pub user_id: String,
    /// The account, if there is one.
    pub account: Option<Account>,
}

impl ClaimedUser {
    /// Normalises the user id and looks up its account.
    ///
    /// # Errors
    /// `MALFORMED_USER_ID` if the id is empty or too long. An unknown id is not an error.
    pub fn look_up(edge: &Edge, state: &State, typed: &str) -> Result<Self, Refusal> {
        let typed = typed.trim();
        let fits = |text: &str| (1..=USER_ID_BYTES_MAX).contains(&text.len());
        let normalised = fits(typed).then(|| typed_text::identifier(typed));
        let Some(typed) = normalised.as_deref().filter(|text| fits(text)) else {
            let should_be = format!("1 to {USER_ID_BYTES_MAX} bytes");
            return Err(Refusal::malformed(Field::Other("user_id"), &should_be));
        };
        let user_id = typed.to_uppercase();
        // Compute the digest for known ids too, so that timing does not reveal whether an account
        // exists.
        let digest = unknown_user_digest(edge, state, &user_id);
        let account = login_name::find_person(state, typed).cloned();
        Ok(Self {
            subject: account.as_ref().map_or(Subject::Unknown(digest), |one| {
                match Identifier::from_text(one, typed) {
                    Identifier::UserId => Subject::Known(one.id.clone()),
                    Identifier::FirstName => Subject::Named(one.id.clone()),
                    Identifier::SecondName => Subject::SecondNamed(one.id.clone()),
                }
            }),
            user_id,
            account,
        })
    }

    /// Returns the account's id, or a placeholder if the account does not exist.
    #[must_use]
    pub fn binding_id(&self) -> AccountId {
        binding_id(self.account.as_ref())
    }
}

/// Returns the keyed hash under which failed logins with an unknown user id are counted. If
/// failures are already counted under an older key's hash, returns that hash. The count then
/// survives key rotation, as a real account's does (S23).
fn unknown_user_digest(edge: &Edge, state: &State, user_id: &str) -> Digest {
    let now = edge.now(state);
    let counted = |digest: &Digest| {
        let methods = [Method::Smartcard, Method::Otp];
        methods
            .iter()
            .any(|method| state.unknown(&(*digest, *method), now).is_some())
    };
    let former = edge.keyring().former_digests("user id", user_id.as_bytes());
    let digest = edge.keyring().digest("user id", user_id.as_bytes()).digest;
    let former = former.into_iter().map(|keyed| keyed.digest);
    former.into_iter().find(counted).unwrap_or(digest)
}

/// Returns the account id to use as associated data when encrypting a secret. Without an account it
/// returns a placeholder, and the encrypted value is never decrypted.
#[must_use]
pub fn binding_id(account: Option<&Account>) -> AccountId {
    match account {
        Some(account) => account.id.clone(),
        None => AccountId::parse("nobody").unwrap_or_else(|never| {
            // The literal is a valid account id.
            unreachable!("{never}")
        }),
    }
}

/// Parses a password that is to be compared with a stored one. The rules for new passwords do not
/// apply.
///
/// # Errors
/// `MALFORMED_<FIELD>` if it is empty or too long.
pub fn parse_password(text: &str, field: Field) -> Result<Password, Refusal> {
    Password::parse_existing(text).map_err(|error| Refusal::malformed(field, &should_be(error)))
}

fn should_be(error: Malformed) -> String {
    format!("a password; the value sent {error}")
}

/// Refuses an attempt while the account must wait after earlier failures. Call it before hashing
/// the password, so that such an attempt is cheap.
///
/// # Errors
/// `RATE_LIMITED` until the delay is over (S13).
pub fn check_wait(
    account: &Account,
    method: Method,
    address: Option<IpAddr>,
    clock: UnixMs,
) -> Result<(), Refusal> {
    match account.wait_until(method, address, clock) {
        None => Ok(()),
        Some(until) => Err(Refusal::rejected(Rejection::RateLimited { until }, clock)),
    }
}

/// Refuses a login that the hashing queue has no room for, and counts it for the audit.
///
/// # Errors
/// `HASHING_QUEUE_FULL`.
pub fn check_room(edge: &Edge, lane: &Lane, address: Option<IpAddr>) -> Result<(), Refusal> {
    let room = edge.parts().pool.check_room(lane);
    Ok(room.inspect_err(|_| edge.throttle().refused.count(address))?)
}

/// Verifies the account's password for this login method, on the hashing pool.
///
/// # Errors
/// `HASHING_QUEUE_FULL` if too many passwords are queued.
pub async fn verify_password(
    edge: &Edge,
    lane: &Lane,
    password: Password,
    account: Option<&Account>,
    method: Method,
) -> Result<Verdict, Refusal> {
    compare(edge, lane, password, account, method, None).await
}

/// As `verify_password`, then rehashes a correct password whose stored hash is weaker than the
/// current parameters (S21). The returned channel delivers the new hash, or closes if none is
/// needed.
///
/// # Errors
/// As `verify_password`.
pub async fn verify_and_rehash(
    edge: &Edge,
    lane: &Lane,
    password: Password,
    account: Option<&Account>,
    method: Method,
) -> Result<(Verdict, oneshot::Receiver<Verifier>), Refusal> {
    let (sender, rehashed) = oneshot::channel();
    let verdict = compare(edge, lane, password, account, method, Some(sender)).await?;
    Ok((verdict, rehashed))
}

async fn compare(
    edge: &Edge,
    lane: &Lane,
    password: Password,
    account: Option<&Account>,
    method: Method,
    rehashed: Option<oneshot::Sender<Verifier>>,
) -> Result<Verdict, Refusal> {
    let stored = account.and_then(|account| Some((&account.id, account.password(method)?)));
    let verifier = match stored {
        None => None,
        Some((id, stored)) => {
            let decrypted = edge
                .keyring()
                .decrypt(&stored.verifier, &AssociatedData::verifier(id, method))?;
            let verifier = Verifier::from_bytes(&decrypted);
            Some(verifier.map_err(Refusal::internal)?)
        }
    };
    let version = stored.map_or(0, |(_, stored)| stored.version);
    match edge
        .parts()
        .pool
        .verify(lane, password, verifier, rehashed)
        .await?
    {
        Typed::Right | Typed::RightAsTyped => Ok(Verdict::Right { version }),
        Typed::Wrong => Ok(Verdict::Wrong),
    }
}

/// Validates, hashes and encrypts a new password for the account's login method.
///
/// # Errors
/// `PASSWORD_TOO_SHORT`, `PASSWORD_TOO_LONG`, `PASSWORD_BLOCKED` or `PASSWORD_BREACHED` (S18).
pub async fn new_password(
    edge: &Edge,
    lane: &Lane,
    text: &str,
    (state, account): (&State, &Account),
    method: Method,
) -> Result<Ciphertext, Refusal> {
    let password = check_new_password(edge, text, (state, account)).await?;
    let verifier = edge.parts().pool.hash(lane, password).await?;
    let associated = AssociatedData::verifier(&account.id, method);
    Ok(encrypt(edge, verifier.as_bytes(), &associated)?)
}

/// The minimum length of a new password, in code points (S15).
#[must_use]
pub fn password_length_min(state: &State) -> usize {
    Strength::WithSecondFactor.length_min(state.policy().password_min_length)
}

/// Parses and validates a new password for the account.
///
/// # Errors
/// As [`new_password`].
pub async fn check_new_password(
    edge: &Edge,
    text: &str,
    (state, account): (&State, &Account),
) -> Result<Password, Refusal> {
    let min = password_length_min(state);
    let password = Password::parse(text).map_err(|error| match error {
        Malformed::TooLong { .. } => Refusal::PasswordTooLong,
        Malformed::Empty | Malformed::TooShort { .. } | Malformed::Alphabet => {
            Refusal::Password(rules::Refusal::TooShort { min })
        }
    })?;
    let person = Person {
        user_id: account.id.as_str(),
        participant_id: account.participant.as_str(),
        email: account.email.as_ref().map(|email| email.address.as_str()),
    };
    rules::check(&password, min, &person).map_err(Refusal::Password)?;
    check_breached(edge, &password).await?;
    Ok(password)
}

/// Checks a new password against the list of breached passwords.
///
/// # Errors
/// `PASSWORD_BREACHED` (S18). If the list cannot be read, every password is refused.
async fn check_breached(edge: &Edge, password: &Password) -> Result<(), Refusal> {
    let Some(list) = edge.parts().breached.clone() else {
        return Ok(());
    };
    let sha1 = PasswordSha1::from_password(password);
    let is_breached = tokio::task::spawn_blocking(move || list.contains(&sha1))
        .await
        .map_err(Refusal::internal)?;
    match is_breached {
        Ok(false) => Ok(()),
        Ok(true) => Err(Refusal::Password(rules::Refusal::Breached)),
        Err(error) => Err(Refusal::Internal(error.to_string())),
    }
}

/// Encrypts a value, bound to the record that `associated` identifies.
///
/// # Errors
/// If the keyring cannot encrypt.
pub fn encrypt(
    edge: &Edge,
    plaintext: &[u8],
    associated: &AssociatedData,
) -> Result<Ciphertext, credential::keys::encryption::Error> {
    edge.keyring()
        .encrypt(plaintext, associated, edge.entropy())
}

/// Verifies a typed code against the authenticator app's secret, `seed`. Without a seed, compares
/// it with the encrypted code that was `mailed`.
///
/// # Errors
/// If the seed or the mailed code cannot be decrypted.
pub fn code_proof(
    edge: &Edge,
    account: &AccountId,
    seed: Option<&Ciphertext>,
    mailed: Option<(&Ciphertext, &AssociatedData)>,
    typed: &str,
    now: UnixMs,
) -> Result<CodeProof, Refusal> {
    let Ok(typed) = Code::parse(typed) else {
        return Ok(match seed {
            Some(_) => CodeProof::Step(None),
            None => CodeProof::Mailed { matched: false },
        });
    };
    let Some(seed) = seed else {
        let matched = match mailed {
            None => false,
            Some((encrypted, associated)) => {
                matches_encrypted_code(edge, encrypted, associated, &typed)?
            }
        };
        return Ok(CodeProof::Mailed { matched });
    };
    let app = decrypt_app(edge, account, seed)?;
    Ok(CodeProof::Step(matched_step(edge, &app, &typed, now)?))
}

fn decrypt_app(edge: &Edge, account: &AccountId, seed: &Ciphertext) -> Result<App, Refusal> {
    let decrypted = edge
        .keyring()
        .decrypt(seed, &AssociatedData::seed(account))?;
    App::from_bytes(&decrypted).map_err(Refusal::internal)
}

fn matched_step(edge: &Edge, app: &App, typed: &Code, now: UnixMs) -> Result<Option<u64>, Refusal> {
    // A TOTP code is also accepted shortly before its time step begins (S8).
    let latest = now.plus(edge.node().main().state().policy().totp_early_ms);
    let lookback =
        LOOKBACK_STEPS + domain::auth::totp::step(latest) - domain::auth::totp::step(now);
    app.matched_step(typed, latest, lookback)
        .map_err(Refusal::internal)
}

fn matches_encrypted_code(
    edge: &Edge,
    encrypted: &Ciphertext,
    associated: &AssociatedData,
    typed: &Code,
) -> Result<bool, Refusal> {
    let decrypted = edge.keyring().decrypt(encrypted, associated)?;
    let text = std::str::from_utf8(&decrypted).unwrap_or_default();
    Ok(Code::parse(text).is_ok_and(|sent| sent.matches(typed)))
}

/// Verifies a typed code against each of the account's apps, and the code that was `mailed`. Its
/// length decides nothing, because eight digits may come from a mail or from an imported app.
///
/// # Errors
/// As [`code_proof`].
pub fn own_code_proof(
    edge: &Edge,
    account: Option<&Account>,
    mailed: Option<(&Ciphertext, &AssociatedData)>,
    typed: &str,
    now: UnixMs,
) -> Result<CodeProof, Refusal> {
    let Ok(typed) = Code::parse(typed) else {
        return Ok(CodeProof::Step(None));
    };
    let (mut proof, mut apps) = (CodeProof::Step(None), 0);
    if let Some(account) = account
        && let Some(otp) = &account.otp
    {
        for (label, channel) in otp.authenticators() {
            let Channel::Authenticator { seed, .. } = channel else {
                continue;
            };
            apps += 1;
            let app = decrypt_app(edge, &account.id, seed)?;
            if let Some(step) = matched_step(edge, &app, &typed, now)? {
                proof = match otp.inventory.spares.is_empty() {
                    true => CodeProof::Step(Some(step)),
                    false => CodeProof::AppStep {
                        app: label.id,
                        step,
                    },
                };
            }
        }
    }
    // Check as many keys for every user id, however many apps it has.
    for _ in apps..AUTHENTICATORS_MAX {
        let decoy = App::from(Seed::random(edge.entropy()));
        std::hint::black_box(matched_step(edge, &decoy, &typed, now)?);
    }
    if let Some((encrypted, associated)) = mailed
        && matches_encrypted_code(edge, encrypted, associated, &typed)?
    {
        proof = CodeProof::Mailed { matched: true };
    }
    Ok(proof)
}

/// Returns the expired step at which the account's last used app showed this code. Later steps are
/// never tried, because a match would tell the help desk a code that is going to work.
pub(crate) fn expired_step(
    edge: &Edge,
    account: Option<&Account>,
    typed: &str,
    now: UnixMs,
) -> Result<Option<u64>, Refusal> {
    let Ok(typed) = Code::parse(typed) else {
        return Ok(None);
    };
    let otp = account.and_then(|account| account.otp.as_deref());
    let app = otp
        .into_iter()
        .flat_map(|otp| otp.authenticators())
        .filter(|(_, channel)| channel.kind() == ChannelKind::Authenticator)
        .max_by_key(|(label, _)| label.last_used.unwrap_or(label.created_at));
    let seed = match (account, app) {
        (Some(account), Some((_, Channel::Authenticator { seed, .. }))) => {
            Some(decrypt_app(edge, &account.id, seed)?)
        }
        _ => None,
    };
    let decoy = App::from(Seed::random(edge.entropy()));
    let latest = now.minus((LOOKBACK_STEPS + 1) * domain::auth::totp::STEP_MS);
    let key = seed.as_ref().unwrap_or(&decoy);
    let step = key.matched_step(&typed, latest, EXPIRED_STEPS);
    Ok(step.map_err(Refusal::internal)?.filter(|_| seed.is_some()))
}

/// Verifies a typed code against an OTP channel that is being set up.
///
/// # Errors
/// As [`code_proof`].
pub fn new_code_proof(
    edge: &Edge,
    account: &AccountId,
    procedure: ProcedureId,
    channel: &NewChannel,
    typed: &str,
    now: UnixMs,
) -> Result<CodeProof, Refusal> {
    let associated = AssociatedData::procedure_code(account, procedure);
    match channel {
        NewChannel::Authenticator { seed } => {
            code_proof(edge, account, Some(seed), None, typed, now)
        }
        NewChannel::Email { code } => {
            code_proof(edge, account, None, Some((code, &associated)), typed, now)
        }
        NewChannel::Passkey => Ok(CodeProof::Step(None)),
    }
}

/// A new OTP channel, with the secret that the person needs to confirm it.
pub struct Enrolment {
    /// The channel, with its secret encrypted.
    pub channel: NewChannel,
    /// The authenticator app's key. It is returned only once.
    pub authenticator: Option<auth::AuthenticatorEnrolment>,
    /// The confirmation code of an e-mail channel. Mail it only after the command that stores the
    /// channel has been committed.
    pub code: Option<Code>,
}

/// Generates a new OTP channel. `owner` is `None` for an unknown user id.
///
/// # Errors
/// If encryption fails, or the authenticator URI or QR code cannot be built.
pub fn enrol(
    edge: &Edge,
    line: &LineId,
    owner: Option<&Account>,
    procedure: ProcedureId,
    kind: ChannelKind,
) -> Result<Enrolment, Refusal> {
    let account = &binding_id(owner);
    match kind {
        ChannelKind::Authenticator => {
            let secret = Seed::random(edge.entropy());
            let uri = edge
                .parts()
                .authenticator_issuer
                .or_institution(&edge.node().main().state().policy().institution().name)
                .uri(&secret, account, owner.map(Account::known_name), line)
                .map_err(Refusal::internal)?;
            let svg = qr::svg(&uri).map_err(Refusal::internal)?;
            Ok(Enrolment {
                channel: NewChannel::Authenticator {
                    seed: encrypt(edge, secret.as_bytes(), &AssociatedData::seed(account))?,
                },
                authenticator: Some(auth::AuthenticatorEnrolment {
                    otpauth_uri: plain(&uri),
                    secret_base32: plain(&secret.text()),
                    qr_code_svg: plain(&svg),
                }),
                code: None,
            })
        }
        ChannelKind::Email => {
            let code = Code::random(edge.entropy());
            let associated = AssociatedData::procedure_code(account, procedure);
            Ok(Enrolment {
                channel: NewChannel::Email {
                    code: encrypt(edge, code.as_bytes(), &associated)?,
                },
                authenticator: None,
                code: Some(code),
            })
        }
        // The device generates the secret; see `passkey::creation`.
        ChannelKind::Passkey => Ok(Enrolment {
            channel: NewChannel::Passkey,
            authenticator: None,
            code: None,
        }),
    }
}

/// Generates a set of recovery codes. Returns the texts to show once, and the hashes to store.
#[must_use]
pub fn new_recovery_codes(edge: &Edge, account: &AccountId) -> (Vec<String>, Vec<Digest>) {
    let codes = (0..recovery::CODES).map(|_| RecoveryCode::random(edge.entropy()));
    codes
        .map(|code| (plain(&code.text()), code.hash(account)))
        .unzip()
}

/// Copies a secret into a plain `String`, which tonic needs for a response.
#[must_use]
pub fn plain(secret: &Zeroizing<String>) -> String {
    secret.as_str().to_owned()
}

/// Converts a card challenge to a message.
#[must_use]
pub fn challenge(challenge: &Challenge) -> auth::CardChallenge {
    auth::CardChallenge {
        line: Some(crate::convert::line_reference(&challenge.line)),
        portal: crate::convert::portal(challenge.portal).into(),
        option: challenge.option.clone(),
        user_id: challenge.user_id.clone(),
        nonce: challenge.nonce.to_vec(),
        expire_unix_ms: challenge.expires_at.0,
        browser_url: String::new(),
    }
}
