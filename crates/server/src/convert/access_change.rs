//! Converts an operation's effect on restrictions and roles to messages.

use std::collections::BTreeMap;

use domain::access::approval::{self, Act};
use domain::access::policy::Policy;
use domain::{State, UnixMs};
use proto::operator::v1::AccessChange;

/// Returns the restrictions and roles of the record that `act` would replace. For a policy, these
/// are the settings that differ.
pub(crate) fn access_changes(state: &State, now: UnixMs, act: &Act) -> Vec<AccessChange> {
    if let Act::Policy(new, _) = act {
        return policy_changes(state.policy(), new);
    }
    let changes = approval::access_changes(state, now, act).into_iter();
    changes
        .map(|change| AccessChange {
            name: change.name.to_owned(),
            before: change.before,
            after: change.after,
        })
        .collect()
}

fn policy_changes(before: &Policy, after: &Policy) -> Vec<AccessChange> {
    let (mut before, after) = (settings(before), settings(after));
    let mut changes = Vec::new();
    for (name, after) in after {
        let before = before.remove(&name).unwrap_or_default();
        changes.push(AccessChange {
            name,
            before,
            after,
        });
    }
    changes.extend(before.into_iter().map(|(name, before)| AccessChange {
        name,
        before,
        after: String::new(),
    }));
    changes.retain(|change| change.before != change.after);
    changes
}

/// Returns each setting under its dotted key in the policy's file.
fn settings(policy: &Policy) -> BTreeMap<String, String> {
    let mut tables = vec![(
        String::new(),
        toml::Table::try_from(policy).unwrap_or_default(),
    )];
    let mut settings = BTreeMap::new();
    while let Some((prefix, table)) = tables.pop() {
        for (key, value) in table {
            if let toml::Value::Table(inner) = value {
                tables.push((format!("{prefix}{key}."), inner));
            } else {
                settings.insert(format!("{prefix}{key}"), value.to_string());
            }
        }
    }
    settings
}
