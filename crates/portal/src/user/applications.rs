//! A person's applications: the cluster's list, merged with those behind forward authentication.

use proto::oidc::v1::{ListOwnApplicationsRequest, OwnApplication};

use crate::config::Application;
use crate::i18n::Language;
use crate::web::{Login, Visit};

/// One application on the account page.
pub(super) struct ApplicationRow {
    pub(super) label: String,
    /// Its start page; empty if none is known.
    pub(super) url: String,
    pub(super) roles: String,
    pub(super) available: bool,
}

impl ApplicationRow {
    pub(super) fn is_link(&self) -> bool {
        self.available && !self.url.is_empty()
    }
}

/// An e-mail address that clients do not get until the person confirms it.
pub(super) struct UnconfirmedEmail {
    pub(super) address: String,
    /// When it starts to receive codes; empty if it already does.
    pub(super) codes_from: String,
}

pub(super) async fn list(
    v: &Visit,
    login: &Login,
) -> (Vec<ApplicationRow>, Option<UnconfirmedEmail>) {
    let request = ListOwnApplicationsRequest {
        access_token: login.token.clone(),
    };
    // The page can do without the list if this call fails.
    let own = v.read(request).await.unwrap_or_default();
    let reached = login.functions_open.then_some(login.scopes.as_slice());
    let rows = merge(
        &v.config().applications,
        &own.applications,
        reached,
        v.language(),
    );
    let codes_from = own.email_codes_from_time.map(|time| v.time(Some(time)));
    let email = UnconfirmedEmail {
        address: own.unconfirmed_email,
        codes_from: codes_from.unwrap_or_default(),
    };
    (
        rows,
        Some(email).filter(|email| !email.address.is_empty() && !v.is_for_drills()),
    )
}

/// `reached` holds the login's scopes, or is `None` while business functions are closed.
fn merge(
    proxied: &[Application],
    own: &[OwnApplication],
    reached: Option<&[String]>,
    language: Language,
) -> Vec<ApplicationRow> {
    let row = |label: &str, url: &str, owner: Option<&OwnApplication>, available: bool| {
        let roles = owner.map(|owner| owner.roles.join(language.comma()));
        ApplicationRow {
            label: label.to_owned(),
            url: url.to_owned(),
            roles: roles.unwrap_or_default(),
            available,
        }
    };
    // Until an application is registered, people see only those that this login reaches.
    let any_registered = own.iter().any(|one| !one.label.is_empty());
    let mut rows = Vec::new();
    for known in proxied {
        let owner = own.iter().find(|one| one.scopes.contains(&known.scope));
        let is_reached = reached.is_some_and(|scopes| scopes.contains(&known.scope));
        if is_reached || (any_registered && owner.is_some()) {
            rows.push(row(
                known.name.get(language),
                known.url.as_str(),
                owner,
                reached.is_some(),
            ));
        }
    }
    for one in own.iter().filter(|one| !one.label.is_empty()) {
        let is_listed = proxied.iter().any(|known| {
            one.scopes.contains(&known.scope)
                && (one.url.is_empty() || one.url == known.url.as_str())
        });
        if !is_listed {
            rows.push(row(&one.label, &one.url, Some(one), one.available));
        }
    }
    rows
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Brand;

    fn proxied(scope: &str) -> Application {
        Application {
            id: scope.to_owned(),
            name: Brand::default().name,
            url: format!("https://login.example/{scope}/").parse().unwrap(),
            scope: scope.to_owned(),
        }
    }

    fn ccms(label: &str) -> OwnApplication {
        OwnApplication {
            label: label.to_owned(),
            scopes: vec!["online".to_owned(), "reports".to_owned()],
            available: true,
            ..Default::default()
        }
    }

    fn rows(own: &[OwnApplication], reached: Option<&[String]>) -> Vec<String> {
        let all = ["online", "reports", "margin"].map(proxied);
        let rows = merge(&all, own, reached, Language::english());
        let text = |row: &ApplicationRow| format!("{} [{}] {}", row.url, row.roles, row.is_link());
        rows.iter().map(text).collect()
    }

    #[test]
    fn without_registered_applications_only_the_logins_scopes_are_listed() {
        let scopes = vec!["online".to_owned()];
        for own in [Vec::new(), vec![ccms("")]] {
            let listed = rows(&own, Some(scopes.as_slice()));
            assert_eq!(listed, ["https://login.example/online/ [] true"]);
            assert!(rows(&own, None).is_empty());
        }
    }

    #[test]
    fn registered_applications_are_listed_once_with_their_roles_and_availability() {
        let own = [
            OwnApplication {
                roles: vec!["maker".to_owned(), "viewer".to_owned()],
                ..ccms("CCMS")
            },
            OwnApplication {
                label: "Wiki".to_owned(),
                url: "https://wiki.example/".to_owned(),
                ..Default::default()
            },
        ];
        let scopes = vec!["openid".to_owned()];
        assert_eq!(
            rows(&own, Some(scopes.as_slice())),
            [
                "https://login.example/online/ [maker, viewer] true",
                "https://login.example/reports/ [maker, viewer] true",
                "https://wiki.example/ [] false",
            ]
        );
    }
}
