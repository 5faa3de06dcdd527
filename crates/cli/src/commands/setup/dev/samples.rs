//! The first state of `dev`: its people and its OpenID Connect client. A reset installs it again.

use std::collections::BTreeSet;
use std::path::Path;

use client::rpc;
use consensus::{Line, Proposal};
use credential::SystemEntropy;
use credential::jose::{self, opaque};
use credential::keys::keyring::Keyring;
use credential::password::phc::Params;
use credential::secret::Seed;
use domain::access::approval::{Act, Signed, TTL_MS_MAX};
use domain::access::keys::Purpose;
use domain::access::policy::SupportText;
use domain::schedule::calendar::Zone;
use domain::sso::application::Settings;
use domain::sso::signing_key::SigningKey;
use domain::{Actor, Command, NodeId, Rejection, sso};
use proto::account::v1::{AccountClass, Channel, Portal};
use proto::admin::v1::{AccountRow, ParticipantRow};
use proto::auth::v1::auth_service_client::AuthServiceClient;
use proto::auth::v1::begin_initiation_request::Proof;
use proto::auth::v1::{BeginInitiationRequest, ConfirmInitiationRequest, RequestActivationRequest};
use serde::Serialize;
use server::convert::status::{self, Refusal};

use crate::bench::verifier;
use crate::commands::setup::demo::operators::{Operators, settled};
use crate::exit::Failure;
use crate::operator::mailbox::Mailbox;
use crate::profile::Profile;
use crate::render::Output;
use drill::scenario;
use import_files::spreadsheet::Source;
use import_files::{AccountOptions, ImportFiles, ROWS_MAX, Rows};

/// The participant of the built-in people, and of imported ones whose file names none.
const FIRM: &str = "DEV";
const PASSWORD: &str = "lanterns on the breakwater";
/// Every start and reset imports them again.
const IMPORTED_MAX: usize = 10_000;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    App,
    MailedCodes,
    Administrator,
}

const PEOPLE: [(&str, Kind); 11] = [
    ("Alice Archer", Kind::App),
    ("Bob Baker", Kind::App),
    ("Carol Chan", Kind::App),
    ("Dave Diaz", Kind::App),
    ("Erin Evans", Kind::App),
    ("Frank Fung", Kind::App),
    ("Grace Gupta", Kind::App),
    ("Heidi Ho", Kind::App),
    ("Ivan Ito", Kind::MailedCodes),
    ("Judy Jones", Kind::Administrator),
    ("Ken Kwok", Kind::Administrator),
];

/// Somebody to log in as.
#[derive(Clone, Serialize)]
pub(super) struct DevPerson {
    pub(super) user_id: String,
    name: String,
    /// Unknown for an imported person, whose file has only a hash.
    pub(super) password: Option<&'static str>,
    pub(super) totp_secret: Option<String>,
    email: String,
    pub(super) option: &'static str,
    administrator: bool,
}

impl DevPerson {
    fn from_row(row: &AccountRow, password: Option<&'static str>) -> Self {
        let administrator = row.account_class() == AccountClass::DelegatedAdmin;
        let mut secrets = row.totp_secret.split_terminator(';');
        Self {
            user_id: row.user_id.clone(),
            name: row.title.clone(),
            password,
            totp_secret: secrets.next().map(str::to_owned),
            email: row.email.clone(),
            option: if administrator {
                "dms-otp-security"
            } else {
                "ccms-otp-online"
            },
            administrator,
        }
    }
}

/// Everything that must be the same after a reset.
pub(super) struct Samples {
    pub(super) application: Settings,
    pub(super) client_secret: String,
    built_in: Vec<AccountRow>,
    imported: Vec<AccountRow>,
    /// Kept, so that a client's cached key set stays valid.
    signing_key: Option<SigningKey>,
}

/// The cheapest Argon2 parameters. The passwords are printed, so their hashes protect nothing.
pub(super) fn cheap_hashing() -> Result<Params, Failure> {
    Params::new(8, 1, 1).map_err(|error| Failure::internal(error.to_string()))
}

/// Reads the cluster's keys.
pub(super) fn keyring(profile: &Profile) -> Result<Keyring, Failure> {
    let keys = Keyring::parse(&profile.text(Path::new("nodes/1/keys.toml"))?);
    keys.map_err(|error| Failure::internal(format!("cannot load the keys: {error}")))
}

impl Samples {
    pub(super) fn new(
        application: Settings,
        import: Option<&Path>,
        output: Output,
    ) -> Result<Self, Failure> {
        let entropy = SystemEntropy::new();
        let password_hash = verifier(PASSWORD, cheap_hashing()?)?;
        let built_in = PEOPLE.iter().map(|(name, kind)| {
            let first_name = name.split(' ').next().unwrap_or(name);
            let class = match kind {
                Kind::Administrator => AccountClass::DelegatedAdmin,
                Kind::App | Kind::MailedCodes => AccountClass::User,
            };
            let seed = (*kind != Kind::MailedCodes).then(|| Seed::random(&entropy));
            AccountRow {
                user_id: first_name.to_uppercase(),
                participant_id: FIRM.to_owned(),
                account_class: class.into(),
                title: (*name).to_owned(),
                email: format!("{}@dev.example", first_name.to_lowercase()),
                email_verified: true,
                password_hash: password_hash.clone(),
                totp_secret: seed.map(|seed| seed.text().to_string()).unwrap_or_default(),
                ..AccountRow::default()
            }
        });
        let imported = import.map(|path| read_import(path, &application, output));
        Ok(Self {
            built_in: built_in.collect(),
            imported: imported.transpose()?.unwrap_or_default(),
            client_secret: opaque::new_client_secret(&entropy),
            application,
            signing_key: None,
        })
    }

    pub(super) fn people(&self) -> Vec<DevPerson> {
        let built_in = self.built_in.iter().map(|row| (row, Some(PASSWORD)));
        let all = built_in.chain(self.imported.iter().map(|row| (row, None)));
        all.map(|(row, password)| DevPerson::from_row(row, password))
            .collect()
    }

    /// Starts to generate the key that signs ID tokens, unless an earlier start has done so. It is
    /// the slowest step, so it runs while the nodes elect their leader.
    pub(super) fn prepare_signing_key(
        &self,
        profile: &Profile,
    ) -> Result<impl Future<Output = Result<SigningKey, Failure>> + use<>, Failure> {
        let (known, keyring) = (self.signing_key.clone(), keyring(profile)?);
        let proofs = keyring.proofs(profile.cluster());
        let digest_key = proofs.iter().find(|key| key.purpose == Purpose::Digest);
        let id = digest_key.map_or(0, |key| key.id);
        let generate = move || known.map_or_else(|| jose::generate(&keyring, id), Ok);
        let task = tokio::task::spawn_blocking(generate);
        Ok(async {
            let failed = |error: &dyn std::fmt::Display| {
                Failure::internal(format!("cannot generate the signing key: {error}"))
            };
            let generated = task.await.map_err(|error| failed(&error))?;
            generated.map_err(|error| failed(&error))
        })
    }

    /// Fills a new cluster. `leader` is the main line at its leader.
    pub(super) async fn install(
        &mut self,
        operators: &Operators,
        profile: &Profile,
        leader: (NodeId, Line),
        signing_key: impl Future<Output = Result<SigningKey, Failure>>,
    ) -> Result<(), Failure> {
        let people = async {
            import_rows(operators, &self.built_in).await?;
            let rows = self.built_in.iter();
            for row in rows.filter(|row| row.totp_secret.is_empty()) {
                Box::pin(choose_mailed_codes(operators, profile, row)).await?;
            }
            Ok(())
        };
        let client = async {
            let (key, (node, main)) = (signing_key.await?, &leader);
            let publish = Command::Sso(sso::Command::AddKey(key.clone()));
            propose(main, Proposal::by_node(*node, publish)).await?;
            self.register(profile, main).await?;
            Ok::<_, Failure>(key)
        };
        let ((), key) = tokio::try_join!(Box::pin(people), Box::pin(client))?;
        self.signing_key = Some(key);
        // Last, because these people may have the client's roles.
        Box::pin(import_rows(operators, &self.imported)).await
    }

    /// Registers the client with both operators' signatures. The RPC would choose a new secret.
    async fn register(&self, profile: &Profile, main: &Line) -> Result<(), Failure> {
        let settings = Box::new(self.application.clone());
        let act = Act::Application(settings.clone(), false);
        let command = Command::Sso(sso::Command::Register {
            settings,
            new_secret: false,
            overlap_s: None,
            secret: opaque::client_secret_digest(&self.client_secret),
            reason: "dev".to_owned(),
        });
        for (operator, identity) in &profile.file().operators {
            let state = main.state();
            let header = state.header();
            let statement = act.statement(
                (profile.cluster(), header.epoch),
                header.applied.index,
                header.clock.plus(TTL_MS_MAX / 2),
            );
            let (key, certificate) = (profile.text(&identity.key)?, profile.text(&identity.cert)?);
            let approval = credential::approval::sign(&key, &certificate, statement);
            let signed = Signed {
                approval: approval.map_err(|error| Failure::internal(error.to_string()))?,
                command: command.clone(),
            };
            let proposal = Proposal {
                actor: Actor::Operator(operator.clone()),
                request: None,
                command: Command::Signed(Box::new(signed)),
                address: None,
            };
            propose(main, proposal).await?;
        }
        Ok(())
    }
}

async fn propose(main: &Line, proposal: Proposal) -> Result<(), Failure> {
    use domain::apply::outcome::Result::{Done, FailedAttempt, Rejected};
    let failed = |error: &dyn std::fmt::Display| {
        Failure::internal(format!("cannot register the client: {error}"))
    };
    let outcome = main.propose(proposal).await;
    let outcome = outcome.map_err(|error| failed(&error))?;
    match outcome.result {
        Done(_) | Rejected(Rejection::AlreadySo) => Ok(()),
        FailedAttempt(_) => Err(failed(&"the attempt failed")),
        Rejected(rejection) => {
            let refusal = Refusal::rejected(rejection, outcome.clock);
            let status = status::from_refusal(refusal, &SupportText::fallback());
            Err(failed(&status.message()))
        }
    }
}

/// Reads the accounts of an import file. Their participants are created as needed.
fn read_import(
    path: &Path,
    application: &Settings,
    output: Output,
) -> Result<Vec<AccountRow>, Failure> {
    // Another system's export names no participant. Keycloak's passkeys work only at its own host.
    let is_keycloak = path.is_dir() || path.extension().is_some_and(|ending| ending == "json");
    let no_passkeys = import_files::parse_mapping("passkeys=").ok();
    let options = AccountOptions {
        participant: Some(FIRM.to_owned()),
        columns: no_passkeys.into_iter().filter(|_| is_keycloak).collect(),
        ..AccountOptions::default()
    };
    let mut files = ImportFiles::read(Source::new(path), None)
        .or_else(|_| ImportFiles::read_with(Source::new(path), None, &options))?;
    let now = u64::try_from(jiff::Timestamp::now().as_millisecond()).unwrap_or_default();
    files.set_leaving_dates(path, &Zone::default(), domain::UnixMs(now));
    if !files.problems.is_empty() {
        return Err(import_files::refused(&files.problems));
    }
    let mut rows = files.rows.accounts;
    if rows.len() > IMPORTED_MAX {
        let what = format!("{} has more than {IMPORTED_MAX} people", path.display());
        return Err(Failure::pre_check(what).next("use `tidemark account import` once it runs"));
    }
    for note in &files.notes {
        output.note(note);
    }
    for finding in &files.findings {
        output.note(&finding.to_string());
    }
    let own = format!("{}/", application.id);
    let roles = rows.iter_mut().map(|row| &mut row.roles);
    let foreign = roles.flat_map(|roles| roles.extract_if(.., |role| !role.starts_with(&own)));
    let foreign = foreign.count();
    if foreign > 0 {
        output.note(&format!(
            "roles of other applications than {} were left out: {foreign}",
            application.id
        ));
    }
    Ok(rows)
}

async fn import_rows(operators: &Operators, accounts: &[AccountRow]) -> Result<(), Failure> {
    // Each account may need a row for its participant.
    for part in accounts.chunks(ROWS_MAX / 2) {
        let firms: BTreeSet<&String> = part.iter().map(|row| &row.participant_id).collect();
        let participants = firms.into_iter().map(|id| ParticipantRow {
            line: 0,
            participant_id: id.clone(),
            title: format!("Firm {id}"),
        });
        let rows = Rows {
            participants: participants.collect(),
            accounts: part.to_vec(),
        };
        let problems = operators.import(rows).await?.problems.into_iter();
        let problems: Vec<String> = problems
            .map(|problem| {
                format!(
                    "line {}: {}: {}",
                    problem.line, problem.column, problem.text
                )
            })
            .collect();
        if !problems.is_empty() {
            let what = format!("cannot import these rows:\n  {}", problems.join("\n  "));
            return Err(Failure::pre_check(what).next("correct the file of --import"));
        }
    }
    Ok(())
}

/// No import can choose mailed codes, so this sets them up as the person would.
async fn choose_mailed_codes(
    operators: &Operators,
    profile: &Profile,
    person: &AccountRow,
) -> Result<(), Failure> {
    let centre = operators.primary.parse();
    let centre = centre.map_err(|_| Failure::internal("the primary has no valid name"))?;
    let front = scenario::pool(&operators.connections.front(&centre));
    let (mut mailbox, clock) = (Mailbox::open(profile), &operators.clock);
    let message = RequestActivationRequest {
        request_id: clock.request_id(),
        user_id: person.user_id.clone(),
        portal: Portal::Ccms.into(),
        ..RequestActivationRequest::default()
    };
    settled(|| front.send(message.clone(), rpc!(AuthServiceClient::request_activation))).await?;
    let message = BeginInitiationRequest {
        request_id: clock.request_id(),
        user_id: person.user_id.clone(),
        portal: Portal::Ccms.into(),
        activation_code: mailbox.code(&person.email, "activation-code").await?,
        proof: Some(Proof::CurrentPassword(PASSWORD.to_owned())),
        channel: Channel::Email.into(),
        ..BeginInitiationRequest::default()
    };
    let begin = || front.send(message.clone(), rpc!(AuthServiceClient::begin_initiation));
    let message = ConfirmInitiationRequest {
        initiation_id: settled(begin).await?.initiation_id,
        request_id: clock.request_id(),
        code: mailbox.code(&person.email, "channel-code").await?,
        ..ConfirmInitiationRequest::default()
    };
    settled(|| front.send(message.clone(), rpc!(AuthServiceClient::confirm_initiation))).await?;
    Ok(())
}
