//! Chooses the next step after an import's rows were refused.

use std::collections::{BTreeMap, BTreeSet};

use domain::audit::help_desk::StaffRole;
use import_terms::IN_ANOTHER_FIRM;
use proto::operator::v1::{ApplicationSettings, ListApplicationsRequest};

use crate::exit::Failure;
use crate::operator::{Operator, read_response};
use import_files::{Problem, Rows};

pub(super) const CORRECT_OR_EXCLUDE: &str =
    "correct the rows, or leave each out with --exclude NAME; the whole file can be imported again";
const MAP_ROLE: &str = "in Keycloak's export, --map-role FROM=TO renames a role instead, and \
                        --map-role FROM= drops it";
const DERIVE_ID: &str = "ids and login names are unique across all firms. Leave that person out \
    with --exclude NAME, then import the row alone with --column id=, which derives an id from a \
    login name such as ann@firm.example. In Keycloak, change the username and export again";

fn is_missing_role(problem: &Problem) -> bool {
    let causes = [
        " is not registered",
        " declares only ",
        " declares no roles",
    ];
    causes.iter().any(|cause| problem.text.contains(cause))
}

/// Returns one command for each application that lacks any of the roles.
fn role_commands<'a>(
    roles: impl Iterator<Item = &'a str>,
    registered: &[ApplicationSettings],
) -> Vec<String> {
    let mut needed = BTreeMap::<&str, BTreeSet<&str>>::new();
    let roles = roles.filter(|role| StaffRole::from_text(role).is_none());
    for (application, name) in roles.filter_map(|role| role.split_once('/')) {
        needed.entry(application).or_default().insert(name);
    }
    let mut commands = Vec::new();
    for (id, names) in needed {
        let known = registered.iter().find(|one| one.application == id);
        let declared = known.iter().flat_map(|one| &one.roles);
        let declared: BTreeSet<&str> = declared.map(String::as_str).collect();
        if names.is_subset(&declared) {
            continue;
        }
        // An update replaces the list, and takes an omitted role from everybody who holds it.
        let all: Vec<&str> = names.union(&declared).copied().collect();
        let (verb, client) = match known {
            Some(_) => ("update", ""),
            None => ("register", " --issuer URL --redirect-uri URL"),
        };
        commands.push(format!(
            "tidemark application {verb} {id} --role {}{client} --reason TEXT",
            all.join(",")
        ));
    }
    commands
}

/// Returns the commands that declare all missing roles, if that is among the problems. The node
/// reports only the first such role of a row.
pub(super) async fn declare_roles(
    node: &Operator,
    problems: &[Problem],
    roles: &BTreeSet<String>,
) -> Option<String> {
    if !problems.iter().any(is_missing_role) {
        return None;
    }
    let request = node.request(ListApplicationsRequest {}, None);
    let listed = read_response(node.application().list_applications(request).await).ok()?;
    let registered = listed.applications.into_iter();
    let registered: Vec<_> = registered.filter_map(|one| one.settings).collect();
    let commands = role_commands(roles.iter().map(String::as_str), &registered);
    let commands = Some(commands.join("\n  ")).filter(|text| !text.is_empty())?;
    Some(format!(
        "two operators declare the missing roles:\n  {commands}"
    ))
}

/// The failure that lists the problems of `account import`, with their remedies.
pub(super) async fn refuse(node: &Operator, problems: &[Problem], rows: &Rows) -> Failure {
    let roles = rows.accounts.iter().flat_map(|row| &row.roles);
    let roles: BTreeSet<String> = roles.cloned().collect();
    let commands = declare_roles(node, problems, &roles).await;
    import_files::refused(problems).next(for_accounts(problems, commands))
}

fn for_accounts(problems: &[Problem], declare_roles: Option<String>) -> String {
    let is_clash = |problem: &Problem| problem.text.contains(IN_ANOTHER_FIRM);
    let has_remedy =
        |one: &Problem| is_clash(one) || (declare_roles.is_some() && is_missing_role(one));
    let has_others = !problems.iter().all(has_remedy);
    let mut steps = Vec::from_iter(declare_roles.map(|text| format!("{text}\n{MAP_ROLE}")));
    steps.extend(problems.iter().any(is_clash).then(|| DERIVE_ID.to_owned()));
    steps.extend(has_others.then(|| CORRECT_OR_EXCLUDE.to_owned()));
    steps.join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_command_declares_all_missing_roles_and_keeps_the_others() {
        let registered = ["books", "mail"].map(|id| ApplicationSettings {
            application: id.to_owned(),
            roles: vec!["old".to_owned()],
            ..ApplicationSettings::default()
        });
        let roles = [
            "books/a",
            "books/b",
            "mail/old",
            "pay/c",
            "tidemark/help-desk",
            "tidemark/auditor",
        ];
        assert_eq!(
            role_commands(roles.into_iter(), &registered),
            [
                "tidemark application update books --role a,b,old --reason TEXT",
                "tidemark application register pay --role c --issuer URL --redirect-uri URL --reason TEXT",
            ]
        );
    }

    #[test]
    fn rows_are_blamed_only_for_their_own_faults() {
        let next = |text: &str, roles: Option<&str>| {
            let problem = Problem {
                path: "a.csv".into(),
                line: 2,
                text: text.to_owned(),
            };
            for_accounts(&[problem], roles.map(str::to_owned))
        };
        let role = "roles: A cannot have books/a: books declares only old";
        assert_eq!(next(role, Some("run")), format!("run\n{MAP_ROLE}"));
        assert_eq!(next(role, None), CORRECT_OR_EXCLUDE);
        assert_eq!(
            next("id: A exists already in another firm, F2", None),
            DERIVE_ID
        );
    }
}
