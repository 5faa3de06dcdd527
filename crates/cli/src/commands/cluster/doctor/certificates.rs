//! Checks the profile: the expiry of its certificates, and that it does not hold several operators'
//! keys.

use std::cmp::{Reverse, min_by_key};
use std::path::Path;

use credential::pki::certificate;
use domain::UnixMs;
use proto::operator::v1::GetStatusResponse;
use server::health::rules::CertificateDeadlines;

use super::{Check, Level};
use crate::bootstrap::certificates::{read_bundle, unusable, utc};
use crate::commands::setup::init;
use crate::exit::Failure;
use crate::profile::{Identity, Profile};

/// What to do about a CA.
const ROTATE: &str = "follow docs/runbooks/rotate-ca.md to its end, starting with `tidemark \
                      certificate rotate-ca begin --dir DIR`; if that was done, copy the current \
                      file from the cluster folder";

/// What to do about a caller's certificate.
fn renew(holder: &str) -> String {
    format!(
        "run `tidemark certificate renew {holder} --dir DIR` (with --csr for your own CA), and \
         give the certificate to its holder"
    )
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
                    when: dates.describe(now),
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
