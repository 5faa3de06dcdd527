//! Checks certificate expiry: for nodes, for callers that have connected, and for callers in the
//! profile. Other callers' certificates are unknown, because only their keys are registered.
//! Also checks that the profile does not hold several operators' keys.

use std::collections::BTreeMap;
use std::path::Path;

use domain::UnixMs;
use proto::operator::v1::{GetStatusResponse, NodeCertificate};
use server::health::rules;

use super::{Check, Level, NodeProbe};
use crate::bootstrap::certificates::{read_bundle, unusable, utc};
use crate::commands::setup::init;
use crate::exit::Failure;
use crate::profile::{Identity, Profile};
use crate::render::wire;

const DAY_MS: u64 = 86_400_000;
/// What to do about a CA.
const ROTATE: &str = "follow docs/runbooks/rotate-ca.md to its end, starting with `tidemark \
                      certificate rotate-ca begin --dir DIR`; if that was done, copy the current \
                      file from the cluster folder";

/// What to do about a node's or caller's certificate.
fn renew(holder: &str) -> String {
    let then = match holder.starts_with("node/") {
        true => "copy node.pem to the node, and send it SIGHUP",
        false => "and give the certificate to its holder",
    };
    format!(
        "run `tidemark certificate renew {holder} --dir DIR` (with --csr for your own CA), {then}"
    )
}

fn level(now: UnixMs, not_after: UnixMs) -> Level {
    rules::certificate(not_after.since(now)).into()
}

fn until(now: UnixMs, not_after: UnixMs) -> String {
    let date = utc(not_after);
    match not_after.since(now) {
        0 => format!("expired at {date}"),
        left => format!("expires at {date}, in {} days", left / DAY_MS),
    }
}

struct CertificateExpiry {
    whose: String,
    level: Level,
    when: String,
    next: String,
}

/// Reports each certificate that expires soon, or one summary if none does.
fn summarise(
    name: &'static str,
    all: Vec<CertificateExpiry>,
    soonest: Option<UnixMs>,
) -> Vec<Check> {
    let count = all.len();
    let near: Vec<Check> = all
        .into_iter()
        .filter(|ending| ending.level != Level::Ok)
        .map(|ending| {
            let found = format!("{}: {}", ending.whose, ending.when);
            Check::problem(ending.level, name, found, ending.next)
        })
        .collect();
    match (near.is_empty(), soonest) {
        (true, Some(soonest)) => {
            let found = format!(
                "{count} certificates, the first expires at {}",
                utc(soonest)
            );
            vec![Check::ok(name, found)]
        }
        (true, None) => Vec::new(),
        (false, _) => near,
    }
}

/// Those of the nodes, the anchors that they trust, and what callers showed them.
pub(super) fn of_nodes(found: &[NodeProbe<'_>], status: &GetStatusResponse) -> Vec<Check> {
    let Ok(machine) = init::now() else {
        return Vec::new();
    };
    let cluster = wire::unix_ms(status.clock_time.as_ref());
    let (mut nodes, mut callers) = (Vec::new(), BTreeMap::new());
    let mut soonest: Option<UnixMs> = None;
    for found in found {
        let certificates = found
            .itself()
            .into_iter()
            .flat_map(|node| &node.certificates);
        for one in certificates {
            let not_after = wire::unix_ms(one.expire_time.as_ref());
            match one.name.strip_prefix("caller/") {
                // The newest that any node was shown is in use.
                Some(caller) => {
                    let known: &mut UnixMs = callers.entry(caller.to_owned()).or_insert(UnixMs(0));
                    *known = not_after.max(*known);
                }
                None => {
                    soonest = soonest.into_iter().chain([not_after]).min();
                    nodes.push(ending(found.node.id, one, not_after, (machine, cluster)));
                }
            }
        }
    }
    let first = callers.values().copied().min();
    let callers = callers
        .into_iter()
        .map(|(whose, not_after)| CertificateExpiry {
            next: renew(&whose),
            whose,
            level: level(machine, not_after),
            when: until(machine, not_after),
        });
    let mut checks = summarise("certificates of nodes", nodes, soonest);
    checks.extend(summarise("certificates shown", callers.collect(), first));
    checks
}

/// Smartcards are judged by the cluster's clock, everything else by the machine's.
fn ending(
    node: u64,
    one: &NodeCertificate,
    not_after: UnixMs,
    (machine, cluster): (UnixMs, UnixMs),
) -> CertificateExpiry {
    let now = if one.name == "anchor/cards" {
        cluster
    } else {
        machine
    };
    let (whose, next) = match one.name.strip_prefix("anchor/") {
        Some("cards") => (
            format!("node {node}'s trust anchor for cards"),
            "update the card issuers in anchors.cards, and send the node SIGHUP; for the card CA \
             from tidemark init, see docs/runbooks/rotate-ca.md"
                .to_owned(),
        ),
        Some(role) => (
            format!("node {node}'s trust anchor for {role}"),
            ROTATE.to_owned(),
        ),
        None if one.name == "card-listener" => (
            format!("node {node}'s card listener certificate"),
            "replace the file in card_login.certificate, and send the node SIGHUP".to_owned(),
        ),
        None => (
            format!("node {node}'s certificate"),
            renew(&format!("node/{node}")),
        ),
    };
    CertificateExpiry {
        whose,
        level: level(now, not_after),
        when: until(now, not_after),
        next,
    }
}

/// Those of the callers that the profile knows, and of the nodes' authority.
pub(super) fn of_profile(profile: &Profile) -> Vec<Check> {
    const NAME: &str = "certificates of callers";
    let Ok(now) = init::now() else {
        return Vec::new();
    };
    let file = profile.file();
    let cert = |kind: &str, id: &str, of: &Identity| (format!("{kind}/{id}"), of.cert.clone());
    let operators = file.operators.iter();
    let scripts = file.scripts.iter();
    let front_ends = file.front_ends.iter();
    let back_ends = file.back_ends.iter();
    let named = std::iter::once(("the node CA".to_owned(), file.ca.clone()))
        .chain(operators.map(|(id, of)| cert("operator", id.as_str(), of)))
        .chain(scripts.map(|(id, of)| cert("script", id.as_str(), of)))
        .chain(front_ends.map(|(id, of)| cert("front-end", id.as_str(), of)))
        .chain(back_ends.map(|(id, of)| cert("back-end", id.as_str(), of)));
    let (mut all, mut checks) = (Vec::new(), Vec::new());
    let mut soonest: Option<UnixMs> = None;
    for (whose, path) in named {
        match ends(profile, &path) {
            Ok(not_after) => {
                soonest = soonest.into_iter().chain([not_after]).min();
                let next = match path == file.ca {
                    true => ROTATE.to_owned(),
                    false => renew(&whose),
                };
                all.push(CertificateExpiry {
                    whose,
                    level: level(now, not_after),
                    when: until(now, not_after),
                    next,
                });
            }
            Err(failure) => checks.push(Check::problem(
                Level::Warning,
                NAME,
                format!("{whose}: {}", failure.what),
                "restore the file, or remove its entry from the profile",
            )),
        }
    }
    checks.extend(summarise(NAME, all, soonest));
    checks
}

/// Warns if the profile lets one person give two approvals. A cluster with a simulated clock is for
/// rehearsals, where one person plays every operator.
pub(super) fn shared_profile(profile: &Profile, status: &GetStatusResponse) -> Option<Check> {
    let operators = profile.file().operators.iter();
    let with_key = operators.filter(|(_, identity)| {
        match crate::operator::token::locate(profile, identity) {
            // A PIN that must be typed stays with its owner.
            Ok(Some(uri)) => matches!(uri.pin_path(), Ok(Some(pin)) if pin.exists()),
            Ok(None) | Err(_) => profile.path(&identity.key).exists(),
        }
    });
    let ids: Vec<&str> = with_key.map(|(id, _)| id.as_str()).collect();
    (ids.len() > 1 && !status.simulated_clock).then(|| {
        Check::problem(
            Level::Warning,
            "profile",
            format!(
                "it holds the private keys of {}, so one person can give two approvals",
                ids.join(", ")
            ),
            "have each operator run tidemark certificate request; see \"Replace a key\" in \
             docs/rules/certificates.md",
        )
    })
}

/// When the first of a file's certificates ends.
fn ends(profile: &Profile, path: &Path) -> Result<UnixMs, Failure> {
    let path = profile.path(path);
    let bundle = read_bundle(&path)?;
    let mut first = UnixMs(u64::MAX);
    for der in bundle.certificates() {
        let end = credential::pki::certificate::not_after(der);
        first = first.min(end.map_err(|error| unusable(&path, error))?);
    }
    Ok(first)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_certificate_is_told_of_a_month_before_its_end() {
        let now = UnixMs(1_000 * DAY_MS);
        let in_days = |days: u64| level(now, now.plus(days * DAY_MS));
        assert_eq!(in_days(31), Level::Ok);
        assert_eq!(in_days(30), Level::Warning);
        assert_eq!(in_days(2), Level::Error);
        assert_eq!(level(now, now.minus(1)), Level::Error);
    }
}
