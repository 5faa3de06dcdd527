//! Checks the name constraints that the `pkix-path` library does not: user principal names, empty
//! constraints, and name types that have no matching rules (RFC 5280 §4.2.1.10).

use std::mem::discriminant;

use x509_cert::der::{Encode, Tagged};
use x509_cert::ext::pkix::NameConstraints;
use x509_cert::ext::pkix::constraints::name::GeneralSubtree;
use x509_cert::ext::pkix::name::GeneralName;

use domain::auth::card::CardRejection;

use super::certificate::{NAME_CONSTRAINTS, ParsedCertificate, UPN};
use super::der;

/// The name constraints of one authority.
pub(crate) struct IssuerConstraints {
    permitted: Vec<GeneralSubtree>,
    excluded: Vec<GeneralSubtree>,
}

impl IssuerConstraints {
    pub(crate) fn from_certificate(
        issuer: &ParsedCertificate,
    ) -> Result<Option<Self>, CardRejection> {
        let Some(value) = issuer.extension(NAME_CONSTRAINTS) else {
            return Ok(None);
        };
        let decoded: NameConstraints = der::decode(value).ok_or(CardRejection::Malformed)?;
        let mut permitted = decoded.permitted_subtrees.unwrap_or_default();
        let excluded = decoded.excluded_subtrees.unwrap_or_default();
        let mut all = permitted.iter().chain(&excluded);
        if all.any(|subtree| subtree.minimum != 0 || subtree.maximum.is_some()) {
            return Err(CardRejection::Malformed);
        }
        // An empty constraint permits every name of its type, so drop all permitted subtrees of
        // that type. Windows CAs issue such constraints.
        let bases = permitted.iter().map(|subtree| subtree.base.clone());
        let wildcards: Vec<_> = bases.filter(is_wildcard).collect();
        permitted.retain(|subtree| !wildcards.iter().any(|any| same_form(any, &subtree.base)));
        Ok(Some(Self {
            permitted,
            excluded,
        }))
    }

    pub(crate) fn for_library(&self) -> NameConstraints {
        NameConstraints {
            permitted_subtrees: Some(self.permitted.clone()),
            excluded_subtrees: Some(self.excluded.clone()),
        }
    }

    /// Checks the alternative names that `pkix-path` does not fully check. If a constraint applies
    /// to a name's type but cannot be compared with the name, the certificate is rejected.
    pub(crate) fn check_remaining_forms(
        &self,
        subject: &ParsedCertificate,
    ) -> Result<(), CardRejection> {
        let names = subject.raw_alternative_names();
        let allowed = names.ok_or(CardRejection::Malformed)?.iter().all(|raw| {
            let Some(name) = der::decode::<GeneralName>(raw.raw) else {
                let mut all = self.permitted.iter().chain(&self.excluded);
                return all.all(|subtree| subtree.base.tag().octet() != raw.tag);
            };
            self.allows(&name)
        });
        allowed.then_some(()).ok_or(CardRejection::NameConstraint)
    }

    fn allows(&self, name: &GeneralName) -> bool {
        let of_form = |subtrees: &[GeneralSubtree]| -> Vec<GeneralName> {
            let bases = subtrees.iter().map(|subtree| &subtree.base);
            bases
                .filter(|base| same_form(base, name))
                .cloned()
                .collect()
        };
        let (permitted, excluded) = (of_form(&self.permitted), of_form(&self.excluded));
        if excluded.iter().any(is_wildcard) {
            return false;
        }
        if let Some(upn) = upn_text(name) {
            let within = |base: &GeneralName| upn_text(base).map(|base| upn_within(upn, base));
            return excluded.iter().all(|base| within(base) == Some(false))
                && (permitted.is_empty()
                    || permitted.iter().any(|base| within(base) == Some(true)));
        }
        match name {
            GeneralName::OtherName(_)
            | GeneralName::EdiPartyName(_)
            | GeneralName::RegisteredId(_) => permitted.is_empty() && excluded.is_empty(),
            GeneralName::Rfc822Name(_)
            | GeneralName::DnsName(_)
            | GeneralName::DirectoryName(_)
            | GeneralName::UniformResourceIdentifier(_)
            | GeneralName::IpAddress(_) => true,
        }
    }
}

/// The text of a user principal name.
pub(crate) fn upn_text(name: &GeneralName) -> Option<&str> {
    let GeneralName::OtherName(other) = name else {
        return None;
    };
    let text = std::str::from_utf8(other.value.value()).ok();
    text.filter(|_| other.type_id == UPN)
}

/// Whether a user principal name (UPN) matches a constraint. The constraint is one UPN, a domain
/// (with or without `@`), or `.domain` for all subdomains.
fn upn_within(upn: &str, constraint: &str) -> bool {
    let (upn, constraint) = (upn.to_ascii_lowercase(), constraint.to_ascii_lowercase());
    let domain = upn.rsplit('@').next().unwrap_or_default();
    match constraint.split_once('@') {
        Some(("", base)) => domain == base,
        Some(_) => upn == constraint,
        None if constraint.starts_with('.') => domain.ends_with(&constraint),
        None => domain == constraint,
    }
}

fn is_wildcard(base: &GeneralName) -> bool {
    const TAG_AND_LENGTH: usize = 2;
    upn_text(base) == Some("") || base.to_der().is_ok_and(|der| der.len() == TAG_AND_LENGTH)
}

fn same_form(one: &GeneralName, other: &GeneralName) -> bool {
    if let (GeneralName::OtherName(one), GeneralName::OtherName(other)) = (one, other) {
        return one.type_id == other.type_id;
    }
    discriminant(one) == discriminant(other)
}
