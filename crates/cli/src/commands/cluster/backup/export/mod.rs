//! `backup export`: writes a backup's people as Keycloak realms, each encrypted with age.
//!
//! Secrets go from memory straight into the encryption, so no file ever has one in clear. Nobody may
//! gain access by the move: `person` decides what each account takes along, and `realm` closes the
//! ways in that Keycloak has and tidemark lacks.

mod credentials;
mod person;
mod realm;
mod report;

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::Path;

use credential::keys::keyring::Keyring;
use domain::auth::login::barrier::{self, Barrier};
use domain::directory::account::{Account, Class};
use domain::directory::participant::Participant;
use domain::removal::AccessTarget;
use domain::{AccountId, ParticipantId, State, UnixMs};

use self::person::UserWriter;
use self::realm::Realm;
use self::report::{Kind, RealmCount, Report};
use super::args::Export;
use super::file::{self, VerifiedBackup};
use super::removals::LaterRemovals;
use super::restore;
use crate::commands::cluster::key::file::KeyFile;
use crate::commands::setup::init;
use crate::exit::{Failure, file_failure};
use crate::render::Output;

pub(super) fn run(flags: &Export, output: Output) -> Result<(), Failure> {
    let recipient = recipient(&flags.recipient)?;
    if flags.out.symlink_metadata().is_ok() {
        let what = format!("{} already exists", flags.out.display());
        return Err(Failure::pre_check(what).next("choose a new directory with --out"));
    }
    let keys = KeyFile::read(&flags.keys, &flags.key_source)?;
    output.note("decrypting the backup");
    let opened = file::open(&flags.file, &keys)?;
    let keyring = &keys.opened.keyring;
    let later = LaterRemovals::preview(&flags.audit, &opened, keyring, real_time(&opened)?)?;
    for warning in &later.warnings {
        output.note(&format!("warning: {warning}"));
    }
    let mut exporter = Exporter {
        state: &later.state,
        replaced: &later.replaced,
        keyring,
        recipient: recipient.as_ref(),
        report: Report::default(),
    };
    restore::write(&flags.out, |folder| exporter.write_all(folder))?;
    exporter
        .report
        .print(&opened.backup, &later, &flags.out, output)
}

/// Parses a public key. No error quotes the text, which may be the private key.
fn recipient(text: &str) -> Result<Box<dyn age::Recipient>, Failure> {
    let text = text.trim();
    if let Ok(key) = text.parse::<age::pq::Recipient>() {
        return Ok(Box::new(key));
    }
    #[allow(deprecated, reason = "age-keygen makes such keys by default")]
    if let Ok(key) = text.parse::<age::x25519::Recipient>() {
        return Ok(Box::new(key));
    }
    let what = if text.to_ascii_uppercase().contains("AGE-SECRET-KEY-") {
        "--recipient is a private key, which only the recipient should have"
    } else {
        "--recipient is not a complete public key of age, which starts with age1"
    };
    Err(Failure::usage(what).next("pass the output of: age-keygen -y KEY_FILE"))
}

/// Returns the time by which leaving dates are judged; `None` for a cluster on a simulated clock.
fn real_time(opened: &VerifiedBackup) -> Result<Option<UnixMs>, Failure> {
    if (opened.state.founding()).is_some_and(|founding| founding.simulated_clock) {
        return Ok(None);
    }
    let (now, zone) = (init::now()?, &opened.state.calendar().zone);
    if now.plus(restore::BEHIND_MS_MAX) < opened.backup.clock {
        let what = format!(
            "the current time, {}, is earlier than the backup's, {}",
            zone.format(now),
            zone.format(opened.backup.clock)
        );
        return Err(Failure::pre_check(what).next("correct this machine's clock"));
    }
    Ok(Some(now))
}

/// Returns JSON without a `$`. Keycloak's file import replaces `${NAME}` with its own variables.
fn literal(value: &serde_json::Value) -> String {
    value.to_string().replace('$', "\\u0024")
}

struct Exporter<'a> {
    state: &'a State,
    replaced: &'a BTreeSet<AccountId>,
    keyring: &'a Keyring,
    recipient: &'a dyn age::Recipient,
    report: Report,
}

impl<'a> Exporter<'a> {
    fn write_all(&mut self, folder: &Path) -> Result<(), Failure> {
        fs::create_dir_all(folder).map_err(|error| file_failure("create", folder, &error))?;
        let state = self.state;
        for firm in state.participants() {
            if state.firm(&firm.id).is_none() || firm.id == ParticipantId::canary() {
                continue;
            }
            if barrier::is_deletion_held(state, &AccessTarget::Participant(firm.id.clone())) {
                let text = "firms whose deletion is on hold";
                self.report.add(Kind::LeftOut, text, &firm.id);
                continue;
            }
            self.write_firm(firm, folder)?;
        }
        realm::report_differences(state, &mut self.report);
        Ok(())
    }

    /// Returns the firm's people, each with the reason why they cannot log in, if any.
    fn people(&mut self, firm: &'a Participant) -> Vec<(&'a Account, Option<Barrier>)> {
        let mut people = Vec::new();
        for account in self.state.accounts_of(&firm.id, &AccountId::first()) {
            if account.class == Class::Machine {
                self.report.add(Kind::LeftOut, "machines", &account.id);
                continue;
            }
            let barrier = barrier::for_person(self.state, account);
            if barrier == Some(Barrier::Deleted) {
                let text = "people whose deletion is on hold";
                self.report.add(Kind::LeftOut, text, &account.id);
            } else {
                people.push((account, barrier));
            }
        }
        people
    }

    fn write_firm(&mut self, firm: &'a Participant, folder: &Path) -> Result<(), Failure> {
        let people = self.people(firm);
        let realm = Realm::new(self.state, firm, people.iter().map(|(one, _)| *one));
        let mut count = RealmCount::new(&firm.id);
        let path = folder.join(&count.file);
        let failed = |error: io::Error| file_failure("write", &path, &error);
        let encryptor = age::Encryptor::with_recipients(std::iter::once(self.recipient))
            .map_err(|error| Failure::usage(format!("--recipient: {error}")))?;
        let file = File::create_new(&path).and_then(|file| encryptor.wrap_output(file));
        let mut out = file.map_err(failed)?;

        // A firm may be large, so its users follow the settings one at a time.
        let settings = literal(&realm.settings());
        let open = settings.strip_suffix('}').unwrap_or(&settings);
        write!(out, "{open},\"users\":[").map_err(failed)?;
        let mut users = UserWriter {
            state: self.state,
            replaced: self.replaced,
            keyring: self.keyring,
            realm: &realm,
            report: &mut self.report,
            count: &mut count,
        };
        for (index, (account, barrier)) in people.into_iter().enumerate() {
            let separator = if index == 0 { "" } else { "," };
            let user = literal(&users.user(account, barrier)?);
            write!(out, "{separator}\n{user}").map_err(failed)?;
        }
        out.write_all(b"\n]}\n").map_err(failed)?;
        out.finish().map_err(failed)?;
        self.report.realms.push(count);
        Ok(())
    }
}
