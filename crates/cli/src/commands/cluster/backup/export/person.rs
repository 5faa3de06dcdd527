//! Converts an account to Keycloak's user, and reports whatever stays behind.

use std::collections::{BTreeMap, BTreeSet};

use credential::keys::keyring::Keyring;
use domain::auth::factor::{Channel, Method};
use domain::auth::login::barrier::{self, Barrier};
use domain::auth::migration::Switch;
use domain::directory::account::{Account, Class};
use domain::removal::{AccessTarget, Removal, hold};
use domain::schedule::calendar::Day;
use domain::sso::subject::SubjectId;
use domain::{AccountId, State, UnixMs};
use serde_json::{Value, json};

use super::credentials;
use super::realm::{self, Realm};
use super::report::{Kind, RealmCount, Report};
use crate::exit::Failure;

/// Converts the people of one realm.
pub(super) struct UserWriter<'a> {
    pub(super) state: &'a State,
    /// The people whose password or app is newer than the backup.
    pub(super) replaced: &'a BTreeSet<AccountId>,
    pub(super) keyring: &'a Keyring,
    pub(super) realm: &'a Realm<'a>,
    pub(super) report: &'a mut Report,
    pub(super) count: &'a mut RealmCount,
}

impl UserWriter<'_> {
    /// `barrier` is the reason why the person cannot log in today.
    pub(super) fn user(
        &mut self,
        account: &Account,
        barrier: Option<Barrier>,
    ) -> Result<Value, Failure> {
        let mut credentials = self.apps(account)?;
        // The person may have replaced them because somebody else knows them.
        let is_outdated = self.replaced.contains(&account.id);
        if is_outdated {
            credentials.clear();
        }
        let has_app = !credentials.is_empty();
        // Keycloak asks for a code only from people who have an app. Anybody else would get in with
        // the password alone.
        let password = match account.password(Method::Otp).filter(|_| has_app) {
            Some(password) => credentials::password(self.keyring, &account.id, password)?,
            None => None,
        };
        self.count.people += 1;
        if let Some(barrier) = barrier {
            self.count.disabled += 1;
            self.report.add(Kind::Disabled, barrier, &account.id);
        } else if password.is_some() {
            self.count.can_log_in += 1;
        } else {
            self.count.set_up_again += 1;
            let text = if is_outdated {
                "the password or the app was replaced after the backup, so both stay behind"
            } else if has_app {
                "Keycloak lacks the password's hash function, so only the app moves"
            } else {
                "no app moves, so the password stays behind too"
            };
            self.report.add(Kind::SetUpAgain, text, &account.id);
        }
        credentials.extend(password);
        self.report_differences(account);

        let address = realm::address(self.state, account);
        let class = match account.class {
            Class::DelegatedAdmin => "administrator",
            Class::User | Class::Machine => "user",
        };
        let mut attributes = BTreeMap::from([
            (realm::USER_ID, [account.id.to_string()]),
            (realm::CLASS, [class.to_owned()]),
        ]);
        if let Some(day) = leaving_date(self.state, account) {
            attributes.insert(realm::LEAVING_DATE, [day.to_string()]);
            if barrier.is_none() {
                let text = format!("the leaving date {day}; disable the person after that day");
                self.report.add(Kind::NotEnforced, text, &account.id);
            }
        }
        Ok(json!({
            "id": SubjectId::from_account(self.state, account).to_string(),
            "username": account.known_name(),
            "enabled": barrier.is_none(),
            // A name cannot be split reliably, and Keycloak's `name` claim is the same either way.
            "firstName": account.title,
            "email": address,
            "emailVerified": address.is_some() && account.confirmed_email().is_some(),
            "attributes": attributes,
            "credentials": credentials,
            // A password that an administrator sets later must not be enough either.
            "requiredActions": Vec::from_iter((!has_app).then_some("CONFIGURE_TOTP")),
            "clientRoles": self.roles(account),
        }))
    }

    /// Returns the apps that work with the password. Those of a suspended person count, as they do
    /// after a resume.
    fn apps(&mut self, account: &Account) -> Result<Vec<Value>, Failure> {
        let (mut apps, id) = (Vec::new(), &account.id);
        for (label, channel) in account.otp.iter().flat_map(|otp| otp.authenticators()) {
            match channel {
                Channel::Authenticator { seed, .. } => {
                    if let Some(barrier) = barrier::with_password(self.state, account, label.id) {
                        self.report
                            .add(Kind::LeftOut, format!("apps ({barrier})"), id);
                    } else {
                        let number = apps.len() + 1;
                        apps.push(credentials::app(self.keyring, id, number, &label, seed)?);
                    }
                }
                Channel::Email => self.report.add(Kind::LeftOut, "mailed codes", id),
                Channel::Passkey(_) => self.report.add(Kind::LeftOut, "passkeys", id),
            }
        }
        Ok(apps)
    }

    /// Returns the roles that an application would see today, by client.
    fn roles(&mut self, account: &Account) -> BTreeMap<String, Vec<String>> {
        let own_pages = ["view-profile", "manage-account"].map(str::to_owned);
        let mut roles = BTreeMap::from([("account".to_owned(), own_pages.to_vec())]);
        for role in &account.roles {
            let application = self.state.sso().application(&role.application);
            let is_usable = application.is_some_and(|known| {
                known.settings.is_open_to(account) && known.settings.roles.contains(&role.name)
            });
            let why = if hold::blocks_role(self.state, account, role) {
                "on hold"
            } else if is_usable {
                let names = roles.entry(realm::client_id(&role.application));
                names.or_default().push(role.name.to_string());
                continue;
            } else {
                "no application accepts it"
            };
            let text = format!("the role {role} ({why})");
            self.report.add(Kind::LeftOut, text, &account.id);
        }
        roles
    }

    fn report_differences(&mut self, account: &Account) {
        let address = realm::address(self.state, account);
        let loses_second_name = account.second_login_name().is_some_and(|name| {
            let is_address = address.is_some_and(|own| own.to_lowercase() == name.to_lowercase());
            name != account.known_name() && !(is_address && self.realm.allows_address_login)
        });
        let has_codes = (account.otp.as_ref()).is_some_and(|otp| otp.inventory.recovery.is_some());
        let left_out = [
            (account.card.is_some(), "cards"),
            (has_codes, "recovery codes"),
            (loses_second_name, "second login names"),
            (
                account.known_name() != account.id.as_str(),
                "logins by user id, of people who have a login name",
            ),
            (
                account.email.is_some() && address.is_none(),
                "addresses (on hold)",
            ),
            (
                account.class == Class::DelegatedAdmin,
                "the rights of administrators, who become users with the attribute class",
            ),
        ];
        for (_, text) in left_out.into_iter().filter(|(applies, _)| *applies) {
            self.report.add(Kind::LeftOut, text, &account.id);
        }
        if let Some(at) = method_end(self.state, account) {
            let at = self.state.calendar().zone.format(at);
            let text = format!("the end of two-factor logins at {at}");
            self.report.add(Kind::NotEnforced, text, &account.id);
        }
    }
}

/// Returns the account's last day, or an earlier one that is on hold.
fn leaving_date(state: &State, account: &Account) -> Option<Day> {
    let held = hold::on_account(state, account).filter_map(|(_, held)| {
        let Removal::Leaving(date) = held else {
            return None;
        };
        Some(date)
    });
    held.chain(&account.leaving).map(|date| date.day).min()
}

/// Returns the future time at which the account's two-factor logins are switched off, if any.
fn method_end(state: &State, account: &Account) -> Option<UnixMs> {
    let of_firm = (state.terms(&account.participant)).map(|terms| terms.methods.otp);
    let holds = hold::on_account(state, account);
    let holds = holds.chain(hold::on(state, &AccessTarget::Service));
    let held = holds.filter_map(|(_, held)| {
        let Removal::Method(Method::Otp, switch) = held else {
            return None;
        };
        Some(*switch)
    });
    let own = [account.methods.otp, state.migration().otp];
    let ends = held.chain(own).chain(of_firm).filter_map(|switch| {
        let Switch::OffFrom(at) = switch else {
            return None;
        };
        Some(at)
    });
    ends.min().filter(|at| *at > state.header().clock)
}
