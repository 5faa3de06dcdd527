//! Checks certificate expiry: for nodes, for callers that have connected, and for callers in the
//! profile. Other callers' certificates are unknown, because only their keys are registered.
//! Also checks that the profile does not hold several operators' keys.

use std::cmp::{Reverse, max_by_key, min_by_key};
use std::collections::BTreeMap;
use std::path::Path;

use credential::pki::certificate;
use domain::UnixMs;
use proto::operator::v1::{GetStatusResponse, NodeCertificate};
use server::health::rules::CertificateDeadlines;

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

fn deadlines(one: &NodeCertificate) -> CertificateDeadlines {
    CertificateDeadlines::new(
        wire::unix_ms(one.start_time.as_ref()),
        wire::unix_ms(one.expire_time.as_ref()),
    )
}

fn until(now: UnixMs, not_after: UnixMs) -> String {
    let date = utc(not_after);
    match not_after.since(now) {
        0 => format!("expired at {date}"),
        1..DAY_MS => format!("expires at {date}, within a day"),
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
            let dates = deadlines(one);
            match one.name.strip_prefix("caller/") {
                // The newest that any node was shown is in use.
                Some(caller) => {
                    let known = callers.entry(caller.to_owned()).or_insert(dates);
                    *known = max_by_key(*known, dates, |one| (one.expiry, one.warning));
                }
                None => {
                    soonest = soonest.into_iter().chain([dates.expiry]).min();
                    nodes.push(ending(found.node.id, one, (machine, cluster)));
                }
            }
        }
    }
    let first = callers.values().map(|dates| dates.expiry).min();
    let callers = callers.into_iter().map(|(whose, dates)| CertificateExpiry {
        next: renew(&whose),
        whose,
        level: dates.verdict(machine).into(),
        when: until(machine, dates.expiry),
    });
    let mut checks = summarise("certificates of nodes", nodes, soonest);
    checks.extend(summarise("certificates shown", callers.collect(), first));
    checks
}

/// Smartcards are judged by the cluster's clock, everything else by the machine's.
fn ending(
    node: u64,
    one: &NodeCertificate,
    (machine, cluster): (UnixMs, UnixMs),
) -> CertificateExpiry {
    let dates = deadlines(one);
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
        level: dates.verdict(now).into(),
        when: until(now, dates.expiry),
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
        match most_urgent(profile, &path, now) {
            Ok(dates) => {
                soonest = soonest.into_iter().chain([dates.expiry]).min();
                let next = match path == file.ca {
                    true => ROTATE.to_owned(),
                    false => renew(&whose),
                };
                all.push(CertificateExpiry {
                    whose,
                    level: dates.verdict(now).into(),
                    when: until(now, dates.expiry),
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

/// Returns the deadlines of a file's most urgent certificate.
fn most_urgent(
    profile: &Profile,
    path: &Path,
    now: UnixMs,
) -> Result<CertificateDeadlines, Failure> {
    let path = profile.path(path);
    let bundle = read_bundle(&path)?;
    let mut first = CertificateDeadlines::new(UnixMs(0), UnixMs(u64::MAX));
    for der in bundle.certificates() {
        let start = certificate::not_before(der).map_err(|error| unusable(&path, error))?;
        let end = certificate::not_after(der).map_err(|error| unusable(&path, error))?;
        let next = CertificateDeadlines::new(start, end);
        first = min_by_key(first, next, |one| (Reverse(one.verdict(now)), one.expiry));
    }
    Ok(first)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn certificate_thresholds_shrink_only_with_a_short_known_lifetime() {
        let end = UnixMs(1_000 * DAY_MS);
        for (lifetime, warning, error) in [
            (None, 30 * DAY_MS, 2 * DAY_MS),
            (Some(730 * DAY_MS), 30 * DAY_MS, 2 * DAY_MS),
            (Some(40 * DAY_MS), 10 * DAY_MS, 2 * DAY_MS),
            (Some(240_000), 60_000, 24_000),
        ] {
            let one = NodeCertificate {
                name: "node".to_owned(),
                start_time: lifetime.map(|ms| wire::timestamp(end.minus(ms))),
                expire_time: Some(wire::timestamp(end)),
            };
            let level = |left| ending(1, &one, (end.minus(left), end)).level;
            assert_eq!(
                [warning + 1, warning].map(level),
                [Level::Ok, Level::Warning]
            );
            assert_eq!(
                [error + 1, error].map(level),
                [Level::Warning, Level::Error]
            );
        }
    }
}
