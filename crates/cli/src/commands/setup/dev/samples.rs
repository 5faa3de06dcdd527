//! The first state of `dev`: its people, its machine and its OpenID Connect clients. A reset installs it again.

use std::collections::BTreeSet;
use std::path::Path;

use client::rpc;
use consensus::{Line, Proposal};
use credential::SystemEntropy;
use credential::jose::{self, opaque};
use credential::keys::keyring::Keyring;
use credential::password::phc::Params;
use credential::secret::Seed;
use domain::access::keys::Purpose;
use domain::auth::factor::Method;
use domain::auth::institution::{Audience, Institution, OptionDefinition};
use domain::schedule::calendar::Zone;
use domain::sso::application::Settings;
use domain::sso::client::PublicKey;
use domain::sso::role::Role;
use domain::sso::signing_key::SigningKey;
use domain::{Command, NodeId, sso};
use proto::account::v1::{AccountClass, Channel, Portal};
use proto::admin::v1::{AccountRow, ParticipantRow};
use proto::auth::v1::auth_service_client::AuthServiceClient;
use proto::auth::v1::begin_initiation_request::Proof;
use proto::auth::v1::{BeginInitiationRequest, ConfirmInitiationRequest, RequestActivationRequest};
use serde::Serialize;

use super::approvers::Approvers;
use super::clients::SampleClients;
use super::machine;
use super::registered::Registered;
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
/// The id of the person who has set nothing up, and of their firm. It has no administrator, because
/// only then may an operator issue the spoken code.
const NEWCOMER: &str = "NEWCOMER";
/// The second administrator.
const CHECKER: &str = "KEN";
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
    /// `None` if the institution has no two-factor login for the person.
    pub(super) option: Option<String>,
    administrator: bool,
}

impl DevPerson {
    fn from_row(
        row: &AccountRow,
        password: Option<&'static str>,
        institution: &Institution,
    ) -> Self {
        let administrator = row.account_class() == AccountClass::DelegatedAdmin;
        let audience = if administrator {
            Audience::Administrators
        } else {
            Audience::Users
        };
        let mut secrets = row.totp_secret.split_terminator(';');
        Self {
            user_id: row.user_id.clone(),
            name: row.title.clone(),
            password,
            totp_secret: secrets.next().map(str::to_owned),
            email: row.email.clone(),
            option: login_option(institution, audience).map(|it| it.id.as_str().to_owned()),
            administrator,
        }
    }
}

/// The first option with which the sample people can log in. They have no smartcards.
pub(super) fn login_option(
    institution: &Institution,
    audience: Audience,
) -> Option<&OptionDefinition> {
    let applications = institution.applications.iter();
    let own = applications.filter(|application| application.audience == audience);
    own.flat_map(|application| &application.options)
        .find(|option| option.method == Method::Otp)
}

/// Everything that must be the same after a reset.
pub(super) struct Samples {
    pub(super) clients: SampleClients,
    /// The sample machine's key, once its folder exists.
    pub(super) machine_key: Option<PublicKey>,
    /// The sample machine's `client_id`. A reset changes it.
    pub(super) machine_id: Option<String>,
    built_in: Vec<AccountRow>,
    /// `None` if the import file has this id.
    newcomer: Option<AccountRow>,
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
        clients: SampleClients,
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
        let imported = import.map(|path| read_import(path, &clients, output));
        let imported = imported.transpose()?.unwrap_or_default();
        let newcomer = AccountRow {
            user_id: NEWCOMER.to_owned(),
            participant_id: NEWCOMER.to_owned(),
            account_class: AccountClass::User.into(),
            title: "Nora Newcomer".to_owned(),
            email: "newcomer@dev.example".to_owned(),
            ..AccountRow::default()
        };
        let is_taken = (imported.iter()).any(|row| row.user_id.eq_ignore_ascii_case(NEWCOMER));
        Ok(Self {
            built_in: built_in.collect(),
            newcomer: (!is_taken).then_some(newcomer),
            imported,
            clients,
            signing_key: None,
            machine_key: None,
            machine_id: None,
        })
    }

    pub(super) fn people(&self, institution: &Institution) -> Vec<DevPerson> {
        let built_in = self.built_in.iter().map(|row| (row, Some(PASSWORD)));
        let all = built_in.chain(self.imported.iter().map(|row| (row, None)));
        all.map(|(row, password)| DevPerson::from_row(row, password, institution))
            .collect()
    }

    pub(super) fn newcomer(&self, institution: &Institution) -> Option<DevPerson> {
        Some(DevPerson::from_row(
            self.newcomer.as_ref()?,
            None,
            institution,
        ))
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

    /// Fills a new cluster. `leader` is the main line at its leader. Returns a warning for each
    /// registration that could not be repeated.
    pub(super) async fn install(
        &mut self,
        operators: &Operators,
        profile: &Profile,
        leader: (NodeId, Line),
        signing_key: impl Future<Output = Result<SigningKey, Failure>>,
        registered: &Registered,
    ) -> Result<Vec<String>, Failure> {
        let (node, main) = &leader;
        let approvers = Approvers { profile, main };
        let people = async {
            let rows: Vec<_> = self
                .built_in
                .iter()
                .filter(|row| row.user_id != CHECKER)
                .chain(&self.newcomer)
                .cloned()
                .collect();
            import_rows(operators, &[], &rows).await?;
            let rows = self.built_in.iter();
            for row in rows.filter(|row| row.totp_secret.is_empty()) {
                Box::pin(choose_mailed_codes(operators, profile, row)).await?;
            }
            Ok(())
        };
        let clients = async {
            let key = signing_key.await?;
            let publish = Command::Sso(sso::Command::AddKey(key.clone()));
            approvers.propose(Proposal::by_node(*node, publish)).await?;
            // The API comes first, because a client names it as an audience.
            for client in [&self.clients.api].into_iter().chain(self.clients.both()) {
                let secret = opaque::client_secret_digest(&client.secret);
                approvers.register(client.settings.clone(), secret).await?;
            }
            Ok::<_, Failure>(key)
        };
        let ((), key) = tokio::try_join!(Box::pin(people), Box::pin(clients))?;
        self.signing_key = Some(key);
        let mut warnings =
            Vec::from_iter(Box::pin(self.install_machine(operators, approvers)).await?);
        for firms in Vec::from_iter(registered.firms()).chunks(ROWS_MAX) {
            Box::pin(import_rows(operators, firms, &[])).await?;
        }
        warnings.extend(Box::pin(registered.restore(approvers)).await?);

        // Last, because these people may have the applications' roles.
        let state = main.state();
        let applications = state.sso().applications();
        let applications: Vec<_> = applications.map(|it| &it.settings).collect();
        let mut rows = self.imported.clone();
        remove_unknown_roles(&mut rows, &self.clients, &applications);
        // Each account may need a row for its participant.
        for part in rows.chunks(ROWS_MAX / 2) {
            Box::pin(import_rows(operators, &[], part)).await?;
        }
        Ok(warnings)
    }

    /// Creates the machine, and then the second administrator. Returns a warning if the first one
    /// cannot log in, as with an institution that gives administrators only cards.
    async fn install_machine(
        &mut self,
        operators: &Operators,
        approvers: Approvers<'_>,
    ) -> Result<Option<String>, Failure> {
        let people = self.people(approvers.main.state().policy().institution());
        let maker = people
            .iter()
            .find(|one| one.administrator && one.user_id != CHECKER);
        let mut warning = None;
        let is_taken =
            (self.imported.iter()).any(|row| row.user_id.eq_ignore_ascii_case(machine::MACHINE));
        if let Some((maker, key)) = maker.zip(self.machine_key.clone()).filter(|_| !is_taken) {
            let result = machine::install(operators, approvers, maker, key).await;
            warning = result
                .err()
                .map(|failure| format!("there is no sample machine: {}", failure.what));
        }
        self.machine_id = machine::client_id(&approvers.main.state());
        let checker = self.built_in.iter().filter(|row| row.user_id == CHECKER);
        import_rows(operators, &[], &Vec::from_iter(checker.cloned())).await?;
        Ok(warning)
    }
}

/// Removes the roles that no application offers to their holders, and returns their number. A wrong
/// role of the demo's client stays, so that the import reports it.
fn remove_unknown_roles(
    rows: &mut [AccountRow],
    clients: &SampleClients,
    applications: &[&Settings],
) -> usize {
    let own = format!("{}/", clients.lenient.settings.id);
    let mut removed = 0;
    for row in rows {
        let portal = if row.account_class() == AccountClass::DelegatedAdmin {
            domain::auth::portal::Portal::Dms
        } else {
            domain::auth::portal::Portal::Ccms
        };
        let is_offered = |role: Role| {
            applications.iter().any(|it| {
                let mut firms = it.participants.iter();
                it.id == role.application
                    && it.roles.contains(&role.name)
                    && it.portal == portal
                    && (it.participants.is_empty()
                        || firms.any(|firm| firm.as_str() == row.participant_id))
            })
        };
        let before = row.roles.len();
        let is_kept = |role: &String| role.starts_with(&own) || role.parse().is_ok_and(is_offered);
        row.roles.retain(is_kept);
        removed += before - row.roles.len();
    }
    removed
}

/// Reads the accounts of an import file. Their participants are created as needed.
fn read_import(
    path: &Path,
    clients: &SampleClients,
    output: Output,
) -> Result<Vec<AccountRow>, Failure> {
    // Another system's export names no participant. Keycloak's passkeys work only at its own host.
    let options = AccountOptions {
        participant: Some(FIRM.to_owned()),
        drops_passkeys: true,
        ..AccountOptions::default()
    };
    let mut files = ImportFiles::read(Source::new(path), None)
        .or_else(|_| ImportFiles::read_with(Source::new(path), None, &options))?;
    let now = u64::try_from(jiff::Timestamp::now().as_millisecond()).unwrap_or_default();
    files.set_leaving_dates(path, &Zone::default(), domain::UnixMs(now));
    if !files.problems.is_empty() {
        return Err(import_files::refused(&files.problems));
    }
    let rows = files.rows.accounts;
    if rows.len() > IMPORTED_MAX {
        let what = format!("{} has more than {IMPORTED_MAX} people", path.display());
        return Err(Failure::pre_check(what).next("use `tidemark account import` once it runs"));
    }
    for note in &files.notes {
        output.note(note);
    }
    for warning in &files.warnings {
        output.note(&format!("WARNING: {warning}"));
    }
    for finding in &files.findings {
        output.note(&finding.to_string());
    }
    let samples = clients.both().map(|client| &client.settings);
    let unknown = remove_unknown_roles(&mut rows.clone(), clients, &samples);
    if unknown > 0 {
        output.note(&format!(
            "roles of unregistered applications were left out: {unknown}. To get them, register \
             the applications, and then POST /reset"
        ));
    }
    Ok(rows)
}

/// Creates the accounts, their participants, and the participants in `firms`.
async fn import_rows(
    operators: &Operators,
    firms: &[String],
    accounts: &[AccountRow],
) -> Result<(), Failure> {
    let theirs = accounts.iter().map(|row| &row.participant_id);
    let firms: BTreeSet<&String> = theirs.chain(firms).collect();
    let participants = firms.into_iter().map(|id| ParticipantRow {
        line: 0,
        title: format!("Firm {id}"),
        participant_id: id.clone(),
    });
    let rows = Rows {
        participants: participants.collect(),
        accounts: accounts.to_vec(),
    };
    let problems = operators.import(rows).await?.problems.into_iter();
    let problems: Vec<String> = problems
        .map(|it| format!("line {}: {}: {}", it.line, it.column, it.text))
        .collect();
    if problems.is_empty() {
        return Ok(());
    }
    let what = format!("cannot import these rows:\n  {}", problems.join("\n  "));
    Err(Failure::pre_check(what).next("correct the file of --import"))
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
