//! Verifies passwords and one-time codes, and encrypts new ones.
//!
//! Verification costs the same whether or not the account exists (S23).

use std::net::IpAddr;

use credential::keys::associated::Associated;
use credential::otp::code::Code;
use credential::otp::qr;
use credential::otp::totp::{self, LOOKBACK_STEPS, Parameters};
use credential::password::breached::PasswordSha1;
use credential::password::rules::{self, Person, Strength};
use credential::password::{Verdict as Typed, Verifier};
use credential::pki::card::Challenge;
use credential::secret::{Malformed, Password, Seed};
use domain::auth::factor::{Channel, ChannelKind, CodeProof, Method, NewChannel, Sealed, Verdict};
use domain::auth::login::Subject;
use domain::directory::account::Account;
use domain::primitives::id::{AccountId, ProcedureId};
use domain::{Digest, LineId, Rejection, State, UnixMs};
use proto::auth::v1 as auth;
use tokio::sync::oneshot;
use zeroize::Zeroizing;

use crate::admission::hashing::Lane;
use crate::convert::status::{Field, Refusal};
use crate::edge::Edge;

/// Longest user id that is looked at, in bytes; a longer one is nobody's.
const USER_ID_BYTES_MAX: usize = 256;

/// The user id that a client gave. Unknown ids are handled like real accounts.
pub struct ClaimedUser {
    /// Who.
    pub subject: Subject,
    /// The user id normalised and in capitals. Cards sign this form, and their signatures are
    /// verified against the account's id, so the two must be equal.
    pub user_id: String,
    /// The account, if there is one.
    pub account: Option<Account>,
}

impl ClaimedUser {
    /// Looks the user id up.
    ///
    /// # Errors
    /// `MALFORMED_USER_ID` for an empty or very long one; any other is somebody's or nobody's.
    pub fn look_up(edge: &Edge, state: &State, typed: &str) -> Result<Self, Refusal> {
        let typed = typed.trim();
        let fits = |text: &str| (1..=USER_ID_BYTES_MAX).contains(&text.len());
        let normalised = fits(typed).then(|| credential::typed::identifier(typed));
        let Some(typed) = normalised.as_deref().filter(|text| fits(text)) else {
            let should_be = format!("1 to {USER_ID_BYTES_MAX} bytes");
            return Err(Refusal::malformed(Field::UserId, &should_be));
        };
        let user_id = typed.to_uppercase();
        // Taken for everybody, so that it costs the same.
        let digest = unknown(edge, state, &user_id);
        let account = AccountId::parse(typed)
            .ok()
            .and_then(|id| state.account(&id).cloned());
        Ok(Self {
            subject: match &account {
                Some(account) => Subject::Known(account.id.clone()),
                None => Subject::Unknown(digest),
            },
            user_id,
            account,
        })
    }

    /// The account's id, or one that no account can have.
    #[must_use]
    pub fn row(&self) -> AccountId {
        row(self.account.as_ref())
    }
}

/// The keyed digest that a user id is known by while nobody has it: failures that were counted
/// under a former key go on being counted, as an account's do (S23).
fn unknown(edge: &Edge, state: &State, user_id: &str) -> Digest {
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

/// The id that something is sealed for. What is sealed for nobody is never opened.
#[must_use]
pub fn row(account: Option<&Account>) -> AccountId {
    match account {
        Some(account) => account.id.clone(),
        None => AccountId::parse("nobody").unwrap_or_else(|never| {
            // The text is well formed.
            unreachable!("{never}")
        }),
    }
}

/// A password that was typed to be compared.
///
/// # Errors
/// `MALFORMED_…` when it is empty or longer than any.
pub fn parse_password(text: &str, field: Field) -> Result<Password, Refusal> {
    Password::parse_existing(text).map_err(|wrong| Refusal::malformed(field, &should_be(wrong)))
}

fn should_be(wrong: Malformed) -> String {
    format!("a password; the value sent {wrong}")
}

/// Whether a password of the method may be looked at now: who must wait costs no hashing.
///
/// # Errors
/// `RATE_LIMITED` until the wait is over (S13).
pub fn check_wait(
    account: &Account,
    method: Method,
    address: Option<IpAddr>,
    clock: UnixMs,
) -> Result<(), Refusal> {
    match account.wait_until(method, address, clock) {
        None => Ok(()),
        Some(until) => Err(Refusal::Rejected {
            rejection: Rejection::RateLimited { until },
            clock,
        }),
    }
}

/// Whether the password is the account's for this method, on the hashing threads.
///
/// # Errors
/// `HASHING_QUEUE_FULL` when too many wait.
pub async fn verify_password(
    edge: &Edge,
    lane: &Lane,
    password: Password,
    account: Option<&Account>,
    method: Method,
) -> Result<Verdict, Refusal> {
    compare(edge, lane, password, account, method, None).await
}

/// As `verify_password`; and a right password that is kept at less than today's cost is hashed anew, after
/// the verdict (S21). None comes where none is due.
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
    let (sender, anew) = oneshot::channel();
    let verdict = compare(edge, lane, password, account, method, Some(sender)).await?;
    Ok((verdict, anew))
}

async fn compare(
    edge: &Edge,
    lane: &Lane,
    password: Password,
    account: Option<&Account>,
    method: Method,
    anew: Option<oneshot::Sender<Verifier>>,
) -> Result<Verdict, Refusal> {
    let stored = account.and_then(|account| Some((&account.id, account.password(method)?)));
    let verifier = match stored {
        None => None,
        Some((id, stored)) => {
            let opened = edge
                .keyring()
                .decrypt(&stored.verifier, &Associated::verifier(id, method))?;
            let verifier = Verifier::from_bytes(&opened);
            Some(verifier.map_err(|fault| Refusal::Internal(fault.to_string()))?)
        }
    };
    let version = stored.map_or(0, |(_, stored)| stored.version);
    match edge
        .parts()
        .pool
        .verify(lane, password, verifier, anew)
        .await?
    {
        Typed::Right | Typed::RightAsTyped => Ok(Verdict::Right { version }),
        Typed::Wrong => Ok(Verdict::Wrong),
    }
}

/// A new password for the account's method: held to the rules, hashed and sealed.
///
/// # Errors
/// `PASSWORD_TOO_SHORT` or `PASSWORD_BLOCKED`, with the reason (S18).
pub async fn new_password(
    edge: &Edge,
    lane: &Lane,
    text: &str,
    account: Option<&Account>,
    method: Method,
) -> Result<Sealed, Refusal> {
    let password = Password::parse(text).map_err(|wrong| match wrong {
        Malformed::TooLong { .. } => Refusal::PasswordTooLong,
        Malformed::Empty | Malformed::TooShort { .. } | Malformed::Alphabet => {
            Refusal::Password(rules::Refusal::TooShort {
                min: rules::LENGTH_MIN,
            })
        }
    })?;
    let person = Person {
        user_id: account.map_or("", |account| account.id.as_str()),
        participant_id: account.map_or("", |account| account.participant.as_str()),
        email: account
            .and_then(|account| account.email.as_ref())
            .map(|email| email.address.as_str()),
    };
    check_new(edge, &password, &person).await?;
    let verifier = edge.parts().pool.hash(lane, password).await?;
    let associated = Associated::verifier(&row(account), method);
    Ok(encrypt(edge, verifier.as_bytes(), &associated)?)
}

/// Holds a new password to the rules, and to the list of stolen ones.
///
/// # Errors
/// `PASSWORD_TOO_SHORT`, `PASSWORD_BLOCKED` or `PASSWORD_BREACHED`, with the reason (S18). A list
/// that cannot be read lets no password pass.
async fn check_new(edge: &Edge, password: &Password, person: &Person<'_>) -> Result<(), Refusal> {
    rules::check(password, Strength::WithSecondFactor, person).map_err(Refusal::Password)?;
    let Some(list) = edge.parts().breached.clone() else {
        return Ok(());
    };
    let wanted = PasswordSha1::of(password);
    let looked = tokio::task::spawn_blocking(move || list.holds(&wanted))
        .await
        .map_err(|error| Refusal::Internal(error.to_string()))?;
    match looked {
        Ok(false) => Ok(()),
        Ok(true) => Err(Refusal::Password(rules::Refusal::Breached)),
        Err(error) => Err(Refusal::Internal(error.to_string())),
    }
}

/// Refuses to store a foreign hash while a node that cannot verify it may still be running.
///
/// # Errors
/// `UPGRADE_INCOMPLETE` until the rules version is raised.
pub fn require_verifiable(edge: &Edge, state: &State, verifier: &Verifier) -> Result<(), Refusal> {
    if !verifier.is_foreign() {
        return Ok(());
    }
    state
        .require_rules(domain::apply::rules::V2)
        .map_err(|rejection| Refusal::Rejected {
            rejection,
            clock: edge.now(state),
        })
}

/// Seals a value for its row.
///
/// # Errors
/// The keyring's.
pub fn encrypt(
    edge: &Edge,
    plaintext: &[u8],
    associated: &Associated,
) -> Result<Sealed, credential::keys::encryption::Error> {
    edge.keyring()
        .encrypt(plaintext, associated, edge.entropy())
}

/// What a typed code proves of a channel. `mailed` is the sealed code that was sent.
///
/// # Errors
/// The keyring's: a sealed value that does not open.
pub fn code_proof(
    edge: &Edge,
    account: &AccountId,
    seed: Option<&Sealed>,
    mailed: Option<(&Sealed, &Associated)>,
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
            Some((sealed, associated)) => matches_sealed_code(edge, sealed, associated, &typed)?,
        };
        return Ok(CodeProof::Mailed { matched });
    };
    let opened = edge.keyring().decrypt(seed, &Associated::seed(account))?;
    let seed = Seed::from_bytes(opened).map_err(|fault| Refusal::Internal(fault.to_string()))?;
    // Shortly before a step begins, its code is accepted too (S8).
    let latest = now.plus(edge.node().main().state().policy().totp_early_ms);
    let lookback =
        LOOKBACK_STEPS + domain::auth::totp::step(latest) - domain::auth::totp::step(now);
    let step = totp::matched_step(&seed, Parameters::default(), &typed, latest, lookback);
    Ok(CodeProof::Step(
        step.map_err(|fault| Refusal::Internal(fault.to_string()))?,
    ))
}

fn matches_sealed_code(
    edge: &Edge,
    sealed: &Sealed,
    associated: &Associated,
    typed: &Code,
) -> Result<bool, Refusal> {
    let opened = edge.keyring().decrypt(sealed, associated)?;
    let text = std::str::from_utf8(&opened).unwrap_or_default();
    Ok(Code::parse(text).is_ok_and(|sent| sent.matches(typed)))
}

/// What a typed code proves of the account's own channel.
///
/// # Errors
/// As [`code_proof`].
pub fn own_code_proof(
    edge: &Edge,
    account: &Account,
    mailed: Option<(&Sealed, &Associated)>,
    typed: &str,
    now: UnixMs,
) -> Result<CodeProof, Refusal> {
    let seed = account.otp.as_ref().and_then(|otp| match &otp.channel {
        Channel::Authenticator { seed, .. } => Some(seed),
        Channel::Email => None,
    });
    code_proof(edge, &account.id, seed, mailed, typed, now)
}

/// What a typed code proves of a channel that is being set up.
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
    let associated = Associated::procedure_code(account, procedure);
    match channel {
        NewChannel::Authenticator { seed } => {
            code_proof(edge, account, Some(seed), None, typed, now)
        }
        NewChannel::Email { code } => {
            code_proof(edge, account, None, Some((code, &associated)), typed, now)
        }
    }
}

/// A channel to set up, and what the person must be told or sent.
pub struct Enrolment {
    /// The channel, sealed.
    pub channel: NewChannel,
    /// The app's key, told once.
    pub authenticator: Option<auth::AuthenticatorEnrolment>,
    /// The code to mail once the channel is named in the log.
    pub code: Option<Code>,
}

/// A new channel of this kind for the account, or for nobody.
///
/// # Errors
/// The keyring's.
pub fn enrol(
    edge: &Edge,
    line: &LineId,
    account: &AccountId,
    procedure: ProcedureId,
    kind: ChannelKind,
) -> Result<Enrolment, Refusal> {
    match kind {
        ChannelKind::Authenticator => {
            let secret = Seed::random(edge.entropy());
            let uri = edge
                .parts()
                .authenticator_issuer
                .or_institution(&edge.node().main().state().policy().institution().name)
                .uri(&secret, account, line)
                .map_err(|fault| Refusal::Internal(fault.to_string()))?;
            let drawn = qr::svg(&uri).map_err(|fault| Refusal::Internal(fault.to_string()))?;
            Ok(Enrolment {
                channel: NewChannel::Authenticator {
                    seed: encrypt(edge, secret.as_bytes(), &Associated::seed(account))?,
                },
                authenticator: Some(auth::AuthenticatorEnrolment {
                    otpauth_uri: plain(&uri),
                    secret_base32: plain(&secret.text()),
                    qr_code_svg: plain(&drawn),
                }),
                code: None,
            })
        }
        ChannelKind::Email => {
            let code = Code::random(edge.entropy());
            let associated = Associated::procedure_code(account, procedure);
            Ok(Enrolment {
                channel: NewChannel::Email {
                    code: encrypt(edge, code.as_bytes(), &associated)?,
                },
                authenticator: None,
                code: Some(code),
            })
        }
    }
}

/// A secret that leaves in an answer: tonic wants a plain string.
#[must_use]
pub fn plain(secret: &Zeroizing<String>) -> String {
    secret.as_str().to_owned()
}

/// A challenge as a message.
#[must_use]
pub fn challenge(of: &Challenge) -> auth::CardChallenge {
    auth::CardChallenge {
        line: Some(crate::convert::line_reference(&of.line)),
        portal: crate::convert::portal(of.portal).into(),
        option: of.option.clone(),
        user_id: of.user_id.clone(),
        nonce: of.nonce.to_vec(),
        expire_unix_ms: of.expires_at.0,
        browser_url: String::new(),
    }
}
