//! Explains the policy's settings for passkeys and recovery codes to operators.

use domain::access::policy::Policy;
use domain::auth::authenticator::allow_list;
use proto::operator::v1::{SetPolicyResponse, UnlistedPasskey};
use serde_json::{Value, json};

use crate::render::Output;

/// Keys that the node omits while they have their default, each with its comment.
const OMITTED_KEYS: [(&str, &str); 11] = [
    (
        "password_min_length",
        "# To require longer passwords:\n# password_min_length = 12\n",
    ),
    (
        "password_history",
        "# To refuse a person's latest passwords:\n# password_history = 4\n",
    ),
    (
        "password_first_wait_ms",
        "# To make people wait 30 minutes after ten wrong passwords:\n\
         # password_first_wait_ms = 1800000\n",
    ),
    (
        "suspend_unused_days",
        "# To suspend unused accounts, after a warning:\n# suspend_unused_days = 90\n",
    ),
    (
        "access_review_days",
        "# To have firms review access every quarter:\n# access_review_days = 92\n",
    ),
    (
        "restore_drill_interval_ms",
        "# To warn after eight days without a passed restore drill:\n\
         # restore_drill_interval_ms = 691200000\n",
    ),
    (
        "two_operator_waivers",
        "# To require two operators for waiving a theft, or a retired key or secret:\n\
         # two_operator_waivers = true\n",
    ),
    (
        "credential_import_closed",
        "# To refuse credentials in imports, for good:\n# credential_import_closed = true\n",
    ),
    (
        "self_service_reset",
        "# To let people reset a forgotten password:\n# self_service_reset = true\n",
    ),
    (
        "recovery_codes",
        "# To turn recovery codes off:\n# recovery_codes = false\n",
    ),
    (
        "phishing_resistant_administrators",
        "# To require a passkey or a card of delegated administrators:\n\
         # phishing_resistant_administrators = true\n",
    ),
];

const TABLE_EXAMPLE: &str = r#"
# To turn passkeys on, list every portal's origin, including those for shadow drills.
# Passkeys are bound to rp_id, so choose a domain that you will keep.
# [passkeys]
# rp_id = "example.com"
# origins = ["https://login.example.com"]
"#;

/// Adds a comment for each absent setting, at a place where TOML allows it to be uncommented.
pub(super) fn with_examples(policy: &str) -> String {
    let lacks = |start: &str| !policy.lines().any(|line| line.starts_with(start));
    let omitted = OMITTED_KEYS.into_iter().filter(|(key, _)| lacks(key));
    let keys: String = omitted.map(|(_, comment)| comment).collect();
    let table = match lacks("[passkeys]") {
        true => TABLE_EXAMPLE,
        false => "",
    };
    format!("{keys}{policy}{table}")
}

/// Rewrites a policy for comparison, with each setting on one line. An attestation anchor becomes
/// the SHA-256 of its text. A policy that cannot be parsed is returned unchanged.
pub(super) fn comparable(text: &str) -> String {
    let Ok(mut policy) = toml::from_str::<Policy>(text) else {
        return text.to_owned();
    };
    if let Some(settings) = &mut policy.passkeys {
        for anchor in &mut settings.attestation_anchors {
            *anchor = format!("sha256 {}", credential::jose::sha256(anchor));
        }
    }
    toml::to_string(&policy).unwrap_or_else(|_| text.to_owned())
}

/// Describes the people whom the new policy would lock out.
pub(super) fn warnings(old: &Policy, new: &Policy) -> Vec<String> {
    let mut warnings = Vec::new();
    if new.phishing_resistant_administrators && !old.phishing_resistant_administrators {
        warnings.push(
            "delegated administrators will be logged out unless they used a passkey or a card. \
             Those with neither will need account issue-code, and either a recovery code at \
             /dms/recover or account reset-channel. Count them first: tidemark account readiness"
                .to_owned(),
        );
    }
    if new.credential_import_closed && !old.credential_import_closed {
        warnings.push("no import can ever carry credentials again, including cards".to_owned());
    }
    if old.recovery_codes && !new.recovery_codes {
        warnings.push("existing recovery codes will be refused".to_owned());
    }
    if let Some(before) = &old.passkeys {
        let after = new.passkeys.as_deref().cloned().unwrap_or_default();
        for rp_id in before.rp_ids() {
            if !after.rp_ids().any(|kept| kept == rp_id) {
                warnings.push(format!("passkeys created for {rp_id} will stop working"));
            }
        }
        for origin in &before.origins {
            if !after.origins.contains(origin) {
                warnings.push(format!("passkeys will stop working at {origin}"));
            }
        }
    }
    warnings
}

/// Warns of the enrolled passkeys that a dry run found outside the allow-list.
pub(super) fn warn_of_unlisted(report: &SetPolicyResponse, output: Output) {
    if report.unlisted_passkey_count == 0 {
        return;
    }
    let policy = toml::from_str::<Policy>(&report.policy_toml);
    let effect = match policy.is_ok_and(|policy| allow_list::is_enforced(&policy)) {
        true => "This policy refuses them",
        false => "They keep working until you set passkeys.enforce_allow_list = true",
    };
    output.note(&format!(
        "warning: existing passkeys outside the allow-list: {} (--dry-run lists {}). {effect}. \
         Accounts that then need a card, a recovery code or account reset-channel: {}",
        report.unlisted_passkey_count,
        report.unlisted_passkeys.len(),
        report.locked_out_count
    ));
}

pub(super) fn unlisted_line(passkey: &UnlistedPasskey) -> String {
    let proof = if passkey.attested {
        ""
    } else {
        ", not attested"
    };
    let spare = if passkey.locked_out {
        ", no other authenticator"
    } else {
        ""
    };
    format!(
        "unlisted passkey: {} {} (model {}{proof}{spare})",
        passkey.user_id, passkey.authenticator_id, passkey.model
    )
}

pub(super) fn unlisted_document(report: &SetPolicyResponse) -> Value {
    let passkeys = report.unlisted_passkeys.iter().map(|one| {
        json!({
            "user_id": one.user_id, "authenticator": one.authenticator_id, "model": one.model,
            "attested": one.attested, "locked_out": one.locked_out,
        })
    });
    json!({
        "count": report.unlisted_passkey_count, "locked_out_accounts": report.locked_out_count,
        "passkeys": Vec::from_iter(passkeys),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::access::policy::differences;

    /// The output of `policy show`, with every example uncommented.
    fn uncommented() -> String {
        let shown = with_examples(&toml::to_string(&Policy::default()).unwrap());
        let lines = shown.lines().map(|line| match line.contains(['=', '[']) {
            true => line.trim_start_matches("# "),
            false => line,
        });
        Vec::from_iter(lines).join("\n")
    }

    #[test]
    fn the_examples_are_valid_where_they_are_printed() {
        let policy: Policy = toml::from_str(&uncommented()).unwrap();
        assert!(policy.problems().is_empty(), "{:?}", policy.problems());
        assert!(policy.phishing_resistant_administrators && !policy.recovery_codes);
        let stored = toml::to_string(&policy).unwrap();
        assert_eq!(with_examples(&stored), stored);
    }

    #[test]
    fn an_anchor_is_one_changed_line_and_layout_is_none() {
        let before = uncommented();
        let after = format!(
            "{}\nattestation_anchors = [\"AAAA\\nBBBB\"]",
            before.replace("origins = [", "origins = [\n  ")
        );
        let changes = differences(&comparable(&before), &comparable(&after));
        assert_eq!(changes.len(), 1, "{changes:?}");
        let start = "+ attestation_anchors = [\"sha256 ";
        assert!(changes[0].starts_with(start), "{changes:?}");
    }

    #[test]
    fn only_changes_that_lock_people_out_have_warnings() {
        let strict: Policy = toml::from_str(&uncommented()).unwrap();
        assert!(warnings(&strict, &strict).is_empty());
        let tightened = warnings(&Policy::default(), &strict);
        assert_eq!(tightened.len(), 3);
        assert!(tightened[0].contains("/dms/recover"), "{tightened:?}");
        assert_eq!(
            warnings(&strict, &Policy::default()),
            [
                "passkeys created for example.com will stop working",
                "passkeys will stop working at https://login.example.com",
            ]
        );
    }
}
