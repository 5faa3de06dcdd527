//! The drill file format: people, timed steps and expected results. All names are validated
//! before any step runs.

pub mod action;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use domain::schedule::calendar::{Day, Zone};
use domain::{AccountId, CardNumber, ParticipantId, SessionId, UnixMs};
use input::file::InputFile;
use proto::account::v1::Portal;
use serde::Deserialize;

use self::action::{Action, DEFAULT_APP_KEY};
use toolkit::exit::{Failure, file_failure};

/// The file format version that this binary reads.
pub const VERSION: u32 = 1;

/// A parsed drill file.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Drill {
    /// The file format version.
    pub version: u32,
    /// The drill's id.
    pub id: String,
    /// The drill's title.
    pub title: String,
    /// The circular or order that requires the drill (R57).
    pub source: String,
    /// The local start time. `demo` sets its simulated clock to it.
    pub begins: LocalTime,
    /// The session at the primary.
    pub first_session: SessionId,
    /// The session at the secondary, whose changes are discarded.
    pub second_session: SessionId,
    /// The data files.
    pub data: Data,
    /// The people who take part.
    pub person: Vec<Person>,
    /// The groups of steps, in order.
    pub part: Vec<Part>,
}

/// The paths of a drill's data files, relative to the drill file.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Data {
    /// The participants to import.
    pub participants: PathBuf,
    /// The accounts to import.
    pub accounts: PathBuf,
    /// The timetable.
    pub timetable: PathBuf,
    /// The holidays.
    pub holidays: PathBuf,
}

/// A person with an account.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Person {
    /// The name that steps use for this person.
    pub id: String,
    /// The user id.
    pub account: AccountId,
    /// The participant that owns the account.
    pub participant: ParticipantId,
    /// The account's class.
    pub class: Class,
    /// The registered e-mail address.
    pub email: Option<String>,
    /// The card's number.
    pub card: Option<CardNumber>,
    /// The person's current and future passwords, by name. They are stored in plain text, so use
    /// test passwords only.
    #[serde(default)]
    pub passwords: BTreeMap<String, String>,
}

impl Person {
    /// Returns the password with this name.
    pub(super) fn password(&self, name: &str) -> Result<String, Failure> {
        let missing = || Failure::internal(format!("{} has no password {name}", self.id));
        self.passwords.get(name).cloned().ok_or_else(missing)
    }

    /// Returns the portal of the person's account class (R50).
    pub(super) fn portal(&self) -> Portal {
        match self.class {
            Class::User => Portal::Ccms,
            Class::Da => Portal::Dms,
        }
    }

    /// Returns the API resource name of the account.
    pub(super) fn resource_name(&self) -> String {
        let class = match self.class {
            Class::User => "users",
            Class::Da => "delegatedAdmins",
        };
        format!("participants/{}/{class}/{}", self.participant, self.account)
    }
}

/// The class of an account (R50).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Class {
    /// Works in CCMS.
    User,
    /// Delegated administrator: works in DMS.
    Da,
}

/// A group of steps.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Part {
    /// The group's heading.
    pub title: String,
    /// The steps, in order.
    pub step: Vec<Step>,
}

/// One step.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Step {
    /// The description shown in the output and the report.
    pub title: String,
    /// The earliest local time for the step.
    pub at: Option<LocalTime>,
    /// The ids of the requirements that the step demonstrates.
    #[serde(default)]
    pub shows: Vec<String>,
    /// The action.
    #[serde(rename = "do")]
    pub action: Action,
    /// The expected error reason. Without it, the step must succeed.
    pub refused: Option<String>,
    /// A text that the response or error must contain.
    pub says: Option<String>,
    /// The expected `carry_forward` of the response.
    pub carry: Option<Carry>,
}

/// Whether a change survives the rollover.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Carry {
    /// It is carried forward to the next business day.
    Carried,
    /// It is discarded at rollover.
    Discarded,
}

/// A local date and time, `2023-06-10 17:55`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
#[serde(try_from = "String")]
pub struct LocalTime(pub UnixMs);

impl LocalTime {
    /// The moment in the timetable's zone. The file is parsed before that zone is known.
    pub(super) fn in_zone(self, zone: &Zone) -> UnixMs {
        let local = Zone::default().local(self.0);
        local
            .and_then(|(day, time)| zone.at(day, time))
            .unwrap_or(self.0)
    }
}

impl TryFrom<String> for LocalTime {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        let read = || {
            let (day, time) = text.split_once(' ')?;
            let day: Day = day.parse().ok()?;
            day.at(time.parse().ok()?)
        };
        read()
            .map(Self)
            .ok_or_else(|| format!("\"{text}\" is not a local time; use the form 2023-06-10 17:55"))
    }
}

impl Drill {
    /// Reads a drill, and checks every name in it.
    ///
    /// # Errors
    /// If the file cannot be read or is invalid. The error lists every problem.
    pub fn read(path: &Path) -> Result<Self, Failure> {
        let text = InputFile::Drill
            .read_text(path)
            .map_err(|error| file_failure("read", path, &error))?;
        let drill = Self::parse(&text)
            .map_err(|what| Failure::pre_check(format!("{}: {what}", path.display())))?;
        let problems = drill.problems();
        if problems.is_empty() {
            Ok(drill)
        } else {
            Err(Failure::pre_check(format!(
                "{} is not a valid drill:\n  {}",
                path.display(),
                problems.join("\n  ")
            )))
        }
    }

    fn parse(text: &str) -> Result<Self, String> {
        let drill: Self = input::file::parse_toml(text).map_err(|error| error.to_string())?;
        if drill.version == VERSION {
            Ok(drill)
        } else {
            Err(format!(
                "unsupported drill file version {}; this binary reads version {VERSION}",
                drill.version
            ))
        }
    }

    /// The steps, with the number of their part from 1.
    pub fn steps(&self) -> impl Iterator<Item = (usize, &Step)> {
        self.part
            .iter()
            .enumerate()
            .flat_map(|(index, part)| part.step.iter().map(move |step| (index + 1, step)))
    }

    /// The person of this name. Names are checked when the drill is read.
    ///
    /// # Errors
    /// If there is none.
    pub fn person(&self, id: &str) -> Result<&Person, Failure> {
        self.person
            .iter()
            .find(|person| person.id == id)
            .ok_or_else(|| Failure::internal(format!("the drill has no person {id}")))
    }

    /// Lists unknown names, tokens used before their login, and times that run backwards.
    #[must_use]
    pub fn problems(&self) -> Vec<String> {
        let mut check = StepValidator {
            drill: self,
            tokens: BTreeSet::new(),
            keys: BTreeSet::new(),
            problems: Vec::new(),
        };
        let mut ids = BTreeSet::new();
        for person in &self.person {
            if !ids.insert(&person.id) {
                check
                    .problems
                    .push(format!("person {} is defined twice", person.id));
            }
        }
        let mut clock = self.begins;
        for (number, (_, step)) in self.steps().enumerate() {
            let at = format!("step {} \"{}\"", number + 1, step.title);
            if let Some(time) = step.at {
                if time < clock {
                    check
                        .problems
                        .push(format!("{at}: its time is earlier than a previous step's"));
                }
                clock = time;
            }
            check.step(&at, &step.action);
        }
        check.problems
    }
}

/// Validates the steps in order, tracking the tokens and app keys that each one creates.
struct StepValidator<'d> {
    drill: &'d Drill,
    tokens: BTreeSet<&'d str>,
    keys: BTreeSet<(&'d str, &'d str)>,
    problems: Vec<String>,
}

impl<'d> StepValidator<'d> {
    fn step(&mut self, at: &str, action: &'d Action) {
        match action {
            Action::Login(login) => {
                self.require_password(at, &login.person, &login.password);
                if let Some(key) = &login.key
                    && !self.keys.contains(&(login.person.as_str(), key.as_str()))
                {
                    self.report(at, &format!("{} has no app key {key} yet", login.person));
                }
                self.tokens.extend(login.token.as_deref());
            }
            Action::Initiate(initiate) => {
                self.require_password(at, &initiate.person, &initiate.password);
                let key = initiate.key.as_deref().unwrap_or(DEFAULT_APP_KEY);
                self.keys.insert((&initiate.person, key));
            }
            Action::ChangePassword(change) => self.require_token(at, &change.token),
            Action::ReplaceChannel(replace) => {
                self.require_token(at, &replace.token);
                // The owner is known only at run time, so allow the key for everybody.
                for person in &self.drill.person {
                    self.keys.insert((&person.id, &replace.new_key));
                }
            }
            Action::Logout(logout) => self.require_token(at, &logout.token),
            Action::Introspect(introspect) => self.require_token(at, &introspect.token),
            Action::Suspend(suspend) => {
                self.require_person(at, &suspend.person);
                self.require_token(at, &suspend.token);
            }
            Action::IssueHalf(issue) => {
                self.require_person(at, &issue.person);
                self.require_token(at, &issue.token);
            }
            Action::EmergencySuspend(suspend) => self.require_person(at, &suspend.person),
            Action::ReportStolen(args) | Action::Resume(args) => {
                self.require_person(at, &args.person)
            }
            Action::AskActivation(ask) => self.require_person(at, &ask.person),
            Action::Unready(unready) => self.require_person(at, &unready.person),
            Action::Rollover(rollover) => {
                for person in rollover.repeat.iter().chain(&rollover.waive) {
                    self.require_person(at, person);
                }
            }
            Action::Approve(approve) if !(1..=2).contains(&approve.operator) => {
                self.report(at, "operator must be 1 or 2");
            }
            Action::Import(_)
            | Action::SetTimetable(_)
            | Action::Approve(_)
            | Action::Open(_)
            | Action::Close(_)
            | Action::BranchIsBoundary(_)
            | Action::ForgottenIsDone(_)
            | Action::BranchTokensLive(_)
            | Action::BranchSecretsDead(_)
            | Action::NodesAgree(_)
            | Action::ReplayAgrees(_)
            | Action::MatrixAgrees(_) => {}
        }
    }

    fn report(&mut self, at: &str, what: &str) {
        self.problems.push(format!("{at}: {what}"));
    }

    fn find(&self, person: &str) -> Option<&'d Person> {
        self.drill.person.iter().find(|known| known.id == person)
    }

    fn require_person(&mut self, at: &str, person: &str) {
        if self.find(person).is_none() {
            self.report(at, &format!("there is no person {person}"));
        }
    }

    fn require_password(&mut self, at: &str, person: &str, password: &str) {
        match self.find(person) {
            None => self.require_person(at, person),
            Some(found) if !found.passwords.contains_key(password) => {
                self.report(at, &format!("{person} has no password {password}"));
            }
            Some(_) => {}
        }
    }

    fn require_token(&mut self, at: &str, token: &str) {
        if !self.tokens.contains(token) {
            self.report(at, &format!("no earlier login saves a token named {token}"));
        }
    }
}

#[cfg(test)]
mod tests;
