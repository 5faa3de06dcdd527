//! Signs an operator's approval with the key in their profile, after printing the statement.
//!
//! `domain` defines the statement, so the CLI and the nodes agree on it.

use std::sync::OnceLock;

use credential::approval;
use credential::pki::key::PrivateKey;
use custody::pkcs11::TokenKey;
use domain::access::approval::Act;
use domain::auth::migration::{self, Switch};
use domain::schedule::session::Fencing;
use domain::topology::witness::{self, WitnessMode};
use domain::{ClusterId, Digest, UnixMs};
use proto::approval::v1::Approval;
use proto::operator::v1::{AccessChange, GetStatusResponse};
use zeroize::Zeroizing;

use super::token;
use crate::exit::Failure;
use crate::profile::{Identity, Profile};
use crate::render::{Output, local_time, one_line, wire};

/// How long an approval is valid. Below the nodes' limit, to allow for clock skew.
const LIFE_MS: u64 = 25 * 60_000;

/// The digest of the only operation that this process may sign, once `approval sign` has shown it.
static SHOWN: OnceLock<Digest> = OnceLock::new();

/// Refuses every later signature of this process, unless it is for `act`.
pub fn restrict_to(act: &Act) {
    SHOWN.get_or_init(|| act.digest());
}

/// Whether this process signs an operation that was chosen by its id.
#[must_use]
pub fn is_restricted() -> bool {
    SHOWN.get().is_some()
}

fn check_is_shown(shown: Option<&Digest>, act: &Act) -> Result<(), Failure> {
    if shown.is_none_or(|shown| *shown == act.digest()) {
        return Ok(());
    }
    let what = format!(
        "these arguments have another id, {}: a file, a flag or the cluster's state differs from \
         the first operator's; nothing was signed",
        act.id()
    );
    Err(Failure::pre_check(what).next("compare the arguments above, or both run the whole command"))
}

/// The main line's position when the operator read the state that they approve.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LinePosition {
    /// The cluster.
    pub cluster: ClusterId,
    /// The main line's epoch.
    pub epoch: u64,
    /// The last entry that the node had applied.
    pub index: u64,
    /// The node's clock.
    pub now: UnixMs,
}

impl LinePosition {
    /// Reads the position from a node's status.
    ///
    /// # Errors
    /// If it shows no main line.
    pub fn from_status(status: &GetStatusResponse) -> Result<Self, Failure> {
        let main = status.lines.first();
        let line = main.and_then(|main| main.line.as_ref());
        // A node that restarted without a quorum does not know yet that any entry is committed.
        let index = main.map(|main| main.applied_log_id.unwrap_or_default().index);
        let cluster = line.and_then(|line| line.cluster.parse().ok());
        match (cluster, line, index) {
            (Some(cluster), Some(line), Some(index)) => Ok(Self {
                cluster,
                epoch: line.epoch,
                index,
                now: wire::unix_ms(status.clock_time.as_ref()),
            }),
            _ => Err(
                Failure::pre_check("cannot sign: the node has not joined the main line yet")
                    .next("tidemark status"),
            ),
        }
    }
}

/// An operator's certificate and private key.
#[derive(Clone)]
pub struct Signer {
    certificate_pem: String,
    key: Key,
}

#[derive(Clone)]
enum Key {
    Pem(Zeroizing<String>),
    Token(TokenKey),
}

impl std::fmt::Debug for Signer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Signer").finish_non_exhaustive()
    }
}

impl Signer {
    /// The key and certificate of an identity of the profile.
    ///
    /// # Errors
    /// If a file cannot be read, or the key's token cannot be used.
    pub fn read(profile: &Profile, identity: &Identity) -> Result<Self, Failure> {
        let certificate_pem = profile.text(&identity.cert)?;
        let key = match token::key(profile, identity)? {
            Some(key) => Key::Token(key),
            None => Key::Pem(Zeroizing::new(profile.text(&identity.key)?)),
        };
        Ok(Self {
            certificate_pem,
            key,
        })
    }

    /// Takes a certificate and its key, both in PEM.
    #[must_use]
    pub fn new(certificate_pem: String, key_pem: Zeroizing<String>) -> Self {
        Self {
            certificate_pem,
            key: Key::Pem(key_pem),
        }
    }

    /// Signs the operation for the state at `seen`.
    ///
    /// # Errors
    /// If the key or the certificate cannot be used, or `restrict_to` named another operation.
    pub fn sign(&self, act: &Act, seen: &LinePosition) -> Result<Approval, Failure> {
        self.sign_until(act, seen, seen.now.plus(LIFE_MS))
    }

    /// As `sign`, valid until `expires_at`.
    ///
    /// # Errors
    /// As `sign`.
    pub fn sign_until(
        &self,
        act: &Act,
        seen: &LinePosition,
        expires_at: UnixMs,
    ) -> Result<Approval, Failure> {
        check_is_shown(SHOWN.get(), act)?;
        let statement = act.statement((seen.cluster, seen.epoch), seen.index, expires_at);
        let signed = match &self.key {
            Key::Pem(key) => approval::sign(key, &self.certificate_pem, statement),
            Key::Token(key) => PrivateKey::from_signing_key(key)
                .map_err(|_| approval::Error::Key)
                .and_then(|key| approval::sign_with(&key, &self.certificate_pem, statement)),
        };
        let signed =
            signed.map_err(|error| Failure::pre_check(format!("nothing was signed: {error}")))?;
        Ok(Approval {
            certificate: signed.certificate,
            signature: signed.signature,
            index: seen.index,
            expire_time: Some(wire::timestamp(expires_at)),
        })
    }
}

/// Formats an argument for display. Times are signed as numbers.
fn display_argument(act: &Act, name: &str, value: String) -> String {
    match (act, name) {
        (Act::Waiver(waiver), "gap") => waiver
            .gap
            .map_or(value, |gap| gap.describe(&local_time::zone())),
        (Act::Recovery(terms), "deleted") => local_time::format(terms.deleted_at),
        (Act::Grant(terms), "from") => local_time::format(terms.from),
        (Act::Grant(terms), "until") => local_time::format(terms.until),
        (Act::Migration(migration::Change::Switch { switch, .. }), "switch") => match *switch {
            Switch::OffFrom(at) => format!("off from {}", local_time::format(at)),
            Switch::OnFrom(at) => format!("on from {}", local_time::format(at)),
            Switch::On | Switch::Off => value,
        },
        // This does not claim that nothing is dropped: the removed node's log was not read.
        (Act::Nodes(change), "dropped") if change.tail.is_none() => {
            "not assessed (only a reinstatement lists lost writes)".to_owned()
        }
        _ => value,
    }
}

/// Explains an operation whose arguments do not show its full effect.
fn consequence(act: &Act) -> Option<&'static str> {
    let Act::Witness(change) = act else {
        return None;
    };
    if matches!(change, witness::Change::Set(new) if new.mode == WitnessMode::Automatic) {
        return Some(
            "This is a standing order: if the primary is lost, the secondary promotes itself in \
             your name, with no person involved. Once approved, it does not expire. To withdraw \
             it, change the mode.",
        );
    }
    change.fencing().map(|fencing| match fencing {
        Fencing::Hook => "The last approval stops the secondary, and the primary continues alone.",
        Fencing::SplitBrainAccepted => {
            "If the secondary is running and reaches the witness, both centres may serve, and its \
             promotion would wrongly report no loss."
        }
    })
}

/// Formats the arguments, each on a new line.
#[must_use]
pub fn argument_lines(act: &Act) -> String {
    let mut text = String::new();
    for (name, value) in act.arguments() {
        if !value.is_empty() {
            let value = one_line(&display_argument(act, name, value));
            text.push_str(&format!("\n  {name:<11} {value}"));
        }
    }
    text
}

/// Formats a record's restrictions and roles under a heading, each on a new line that starts with
/// `indent`. Empty if there are none.
#[must_use]
pub fn access_lines(changes: &[AccessChange], indent: &str) -> String {
    if changes.is_empty() {
        return String::new();
    }
    let shown = |value: &str| one_line(if value.is_empty() { "none" } else { value });
    let mut text = format!("\n{indent}access before and after (the node's word)");
    for change in changes {
        let (name, before) = (one_line(&change.name), shown(&change.before));
        let line = if change.before == change.after {
            format!("  {name:<11} {before}")
        } else {
            format!("! {name:<11} {before} -> {}", shown(&change.after))
        };
        text.push_str(&format!("\n{indent}{line}"));
    }
    text
}

/// Converts the same for JSON output.
#[must_use]
pub fn access_documents(changes: &[AccessChange]) -> serde_json::Value {
    let document = |change: &AccessChange| serde_json::json!({ "name": change.name, "before": change.before, "after": change.after });
    changes.iter().map(document).collect()
}

/// Prints the statement to be signed on stderr.
pub fn show(act: &Act, seen: &LinePosition, output: Output) {
    let mut text = format!("signing       {}", act.name());
    if SHOWN.get() == Some(&act.digest()) {
        text.push_str(", with the arguments above");
    } else {
        text.push_str(&argument_lines(act));
    }
    let until = local_time::format(seen.now.plus(LIFE_MS));
    text.push_str(&format!(
        "\n  {:<12}{}, epoch {}, as of entry {}, until {until}",
        "cluster", seen.cluster, seen.epoch, seen.index
    ));
    output.note(&text);
    if let Some(consequence) = consequence(act) {
        output.note(consequence);
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a test may fail loudly")]
mod tests {
    use std::collections::BTreeSet;

    use domain::access::script::{ScriptOperation, Terms};
    use domain::topology::centre::nodes::Change;
    use domain::{CentreName, SessionId};

    use super::*;

    fn shown(act: &Act, name: &str) -> String {
        let mut arguments = act.arguments().into_iter();
        let (_, value) = arguments.find(|(argument, _)| *argument == name).unwrap();
        display_argument(act, name, value)
    }

    #[test]
    fn the_times_of_a_grant_are_shown_as_times() {
        let act = Act::Grant(Box::new(Terms {
            script: "saturday".parse().unwrap(),
            session: SessionId::parse("S2-2023-06-10").unwrap(),
            plan: Digest::ZERO,
            deeds: BTreeSet::from([ScriptOperation::Open]),
            from: UnixMs(1_686_398_400_000),
            until: UnixMs(1_686_420_000_000),
            runs: 1,
            participants: BTreeSet::new(),
        }));
        assert_eq!(shown(&act, "from"), "2023-06-10 20:00:00+08:00");
        assert_eq!(shown(&act, "until"), "2023-06-11 02:00:00+08:00");
        assert_eq!(shown(&act, "script"), "saturday");
    }

    fn go_live(reference: &str) -> Act {
        Act::Migration(domain::auth::migration::Change::Approve {
            date: "2023-06-12".parse().unwrap(),
            reference: reference.to_owned(),
        })
    }

    #[test]
    fn only_the_operation_that_was_shown_can_be_signed() {
        let (listed, other) = (go_live("REG-1"), go_live("REG-2"));
        assert_eq!(check_is_shown(None, &other), Ok(()));
        assert_eq!(check_is_shown(Some(&listed.digest()), &listed), Ok(()));
        let refused = check_is_shown(Some(&listed.digest()), &other).unwrap_err();
        assert!(refused.what.contains("nothing was signed"), "{refused}");
    }

    #[test]
    fn an_argument_cannot_pass_for_further_lines() {
        let text = argument_lines(&go_live("REG\n  date        2030-01-01\u{1b}[2K"));
        assert_eq!(text.matches('\n').count(), 2, "{text}");
        assert!(!text.contains('\u{1b}'), "{text}");
    }

    #[test]
    fn only_automatic_mode_is_shown_as_a_standing_order() {
        let explained = |mode| {
            let settings = witness::Settings {
                key: witness::WitnessKey([7; 32]),
                address: "witness.example.net:7450".to_owned(),
                mode,
                unattended: false,
                protects_drills: false,
            };
            consequence(&settings.act())
        };
        let automatic = explained(WitnessMode::Automatic).unwrap();
        assert!(automatic.contains("standing order"));
        assert_eq!(explained(WitnessMode::Observe), None);
    }

    #[test]
    fn node_replacement_does_not_claim_that_nothing_is_dropped() {
        let act = Act::Nodes(Box::new(Change {
            centre: CentreName::parse("west").unwrap(),
            add: Vec::new(),
            remove: BTreeSet::new(),
            tail: None,
            moved: None,
        }));
        assert_eq!(
            shown(&act, "dropped"),
            "not assessed (only a reinstatement lists lost writes)"
        );
    }
}
