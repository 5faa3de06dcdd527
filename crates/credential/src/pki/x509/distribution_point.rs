//! Reads the distribution points of certificates and revocation lists (RFC 5280 §4.2.1.13, §5.2.5).

use x509_cert::der::Encode;
use x509_cert::ext::pkix::crl::dp::{self, IssuingDistributionPoint, ReasonFlags};
use x509_cert::ext::pkix::name::{DistributionPointName, GeneralName};
use x509_cert::name::Name;

use domain::Digest;
use domain::auth::revocation::{
    CertificateScope, Coverage, DistributionPoint, POINT_NAMES_MAX, Partition, ReasonSet,
};

use super::certificate::{DISTRIBUTION_POINTS, DistinguishedName, ParsedCertificate, displayable};
use super::der;

/// Extracts a certificate's distribution points and CA flag. If a CA splits its revocation list
/// into partitions, these decide which partitions apply to the certificate.
pub(crate) fn coverage(certificate: &ParsedCertificate) -> Coverage {
    let issuer = &certificate.issuer.parsed;
    // A list whose distribution point is the issuer's name covers every certificate (§6.3.3).
    let mut points = vec![DistributionPoint {
        name: name_digest(&GeneralName::DirectoryName(issuer.clone())),
        reasons: ReasonSet::ALL,
    }];
    let extension = certificate.extension(DISTRIBUTION_POINTS);
    let listed = extension.and_then(der::decode::<Vec<dp::DistributionPoint>>);
    // Skip points with a `cRLIssuer`. They refer to indirect revocation lists, which are not
    // supported.
    for point in listed
        .iter()
        .flatten()
        .filter(|point| point.crl_issuer.is_none())
    {
        let names = full_names(point.distribution_point.as_ref(), issuer);
        points.extend(names.iter().map(|name| DistributionPoint {
            name: name_digest(name),
            reasons: reason_set(point.reasons),
        }));
    }
    points.truncate(POINT_NAMES_MAX);
    Coverage {
        is_authority: certificate.is_authority(),
        points,
    }
}

/// Returns the digest of a CA's name, which all its keys share.
pub(crate) fn authority_name(name: &DistinguishedName) -> Digest {
    name_digest(&GeneralName::DirectoryName(name.parsed.clone()))
}

/// Reads which certificates and revocation reasons a list is limited to. Returns `None` if the
/// extension sets no limit.
pub(crate) fn partition(point: &IssuingDistributionPoint, issuer: &Name) -> Option<Partition> {
    let names = full_names(point.distribution_point.as_ref(), issuer);
    let reasons = reason_set(point.only_some_reasons);
    let mut label: Vec<String> = names.first().map(name_text).into_iter().collect();
    let scope = if point.only_contains_user_certs {
        label.push("end entities only".to_owned());
        CertificateScope::EndEntities
    } else if point.only_contains_ca_certs {
        label.push("CAs only".to_owned());
        CertificateScope::Authorities
    } else {
        CertificateScope::All
    };
    if reasons != ReasonSet::ALL {
        label.push(format!("reason flags {:#x} only", reasons.0));
    }
    let mut names: Vec<Digest> = names.iter().map(name_digest).collect();
    names.sort_unstable();
    names.dedup();
    (!label.is_empty()).then(|| Partition {
        names,
        scope,
        reasons,
        label: displayable(&label.join(", ")),
    })
}

fn reason_set(flags: Option<ReasonFlags>) -> ReasonSet {
    flags.map_or(ReasonSet::ALL, |flags| {
        ReasonSet(flags.bits() & ReasonSet::ALL.0)
    })
}

fn full_names(name: Option<&DistributionPointName>, issuer: &Name) -> Vec<GeneralName> {
    match name {
        None => Vec::new(),
        Some(DistributionPointName::FullName(names)) => names.clone(),
        Some(DistributionPointName::NameRelativeToCRLIssuer(relative)) => {
            let mut name = issuer.clone();
            name.0.push(relative.clone());
            vec![GeneralName::DirectoryName(name)]
        }
    }
}

fn name_text(name: &GeneralName) -> String {
    if let GeneralName::UniformResourceIdentifier(uri) = name {
        uri.to_string()
    } else if let GeneralName::DirectoryName(name) = name {
        name.to_string()
    } else {
        format!("distribution point {}", name_digest(name).short())
    }
}

/// Hashes a distribution point's name. Names that are equal under RFC 5280 §7 get the same digest.
/// Stored revocation lists are keyed by this digest, so its input must not change.
fn name_digest(name: &GeneralName) -> Digest {
    if let GeneralName::UniformResourceIdentifier(uri) = name {
        // A URI's scheme and host are case-insensitive, but its path is not.
        let uri = uri.as_str();
        let path_start = uri
            .match_indices('/')
            .nth(2)
            .map_or(uri.len(), |(at, _)| at);
        let (origin, path) = uri.split_at(path_start);
        let origin = origin.to_ascii_lowercase();
        Digest::of(
            "tidemark distribution point uri",
            &[origin.as_bytes(), path.as_bytes()],
        )
    } else if let GeneralName::DirectoryName(name) = name {
        let mut parts = Vec::new();
        for attribute in name.0.iter().flat_map(|rdn| rdn.0.iter()) {
            let value = attribute.value.value().to_ascii_lowercase();
            let words = value
                .split(|byte| *byte == b' ')
                .filter(|word| !word.is_empty());
            parts.push(attribute.oid.as_bytes().to_vec());
            parts.push(words.collect::<Vec<_>>().join(&b' '));
        }
        let parts: Vec<&[u8]> = parts.iter().map(Vec::as_slice).collect();
        Digest::of("tidemark distribution point name", &parts)
    } else {
        let der = name.to_der().unwrap_or_default();
        Digest::of("tidemark distribution point", &[&der])
    }
}
