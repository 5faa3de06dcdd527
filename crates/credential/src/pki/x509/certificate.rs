//! A parsed certificate of a card, an attestation key or an authority.

use std::collections::BTreeMap;

use x509_cert::der::asn1::ObjectIdentifier;
use x509_cert::ext::pkix::BasicConstraints;
use x509_cert::ext::pkix::name::GeneralName;
use x509_cert::name::Name;

use domain::Digest;
use domain::auth::revocation::{Issuer, IssuerId, NAME_LETTERS_MAX};
use domain::primitives::text::is_misleading;

use super::der::{self, DerElement};
use super::signature::{PublicKey, SignatureError, SignedData};

pub(crate) const fn oid(text: &str) -> ObjectIdentifier {
    ObjectIdentifier::new_unwrap(text)
}

pub(crate) const KEY_USAGE: ObjectIdentifier = oid("2.5.29.15");
pub(crate) const SUBJECT_ALT_NAME: ObjectIdentifier = oid("2.5.29.17");
pub(crate) const BASIC_CONSTRAINTS: ObjectIdentifier = oid("2.5.29.19");
pub(crate) const NAME_CONSTRAINTS: ObjectIdentifier = oid("2.5.29.30");
pub(crate) const DISTRIBUTION_POINTS: ObjectIdentifier = oid("2.5.29.31");
pub(crate) const AUTHORITY_KEY_ID: ObjectIdentifier = oid("2.5.29.35");
pub(crate) const EXTENDED_KEY_USAGE: ObjectIdentifier = oid("2.5.29.37");
/// `certificatePolicies`, `policyMappings`, `policyConstraints` and `inhibitAnyPolicy`.
pub(crate) const POLICY_EXTENSIONS: [ObjectIdentifier; 4] = [
    oid("2.5.29.32"),
    oid("2.5.29.33"),
    oid("2.5.29.36"),
    oid("2.5.29.54"),
];
/// The OID of Microsoft's user principal name (UPN), a subject alternative name of type
/// `otherName`.
pub(crate) const UPN: ObjectIdentifier = oid("1.3.6.1.4.1.311.20.2.3");

/// A bit in the first byte of the key usage extension.
#[derive(Debug, Clone, Copy)]
pub(crate) enum KeyUsage {
    DigitalSignature = 0x80,
    NonRepudiation = 0x40,
    CertificateSigning = 0x04,
    ListSigning = 0x02,
}

/// A distinguished name, as encoded and as parsed.
#[derive(Debug, Clone)]
pub(crate) struct DistinguishedName {
    pub(crate) raw: Vec<u8>,
    pub(crate) parsed: Name,
}

impl DistinguishedName {
    pub(crate) fn parse(raw: &[u8]) -> Option<Self> {
        Some(Self {
            parsed: der::decode(raw)?,
            raw: raw.to_vec(),
        })
    }

    /// Compares by RFC 5280 §7.1, which ignores case, spacing and the string type.
    pub(crate) fn matches(&self, other: &Self) -> bool {
        self.raw == other.raw || pkix_path::names_match(&self.parsed, &other.parsed)
    }
}

#[derive(Debug, Clone)]
struct Extension {
    critical: bool,
    value: Vec<u8>,
}

/// A parsed certificate. Extensions are decoded on use, so a malformed but unused one is harmless.
#[derive(Debug, Clone)]
pub(crate) struct ParsedCertificate {
    der: Vec<u8>,
    pub(crate) serial: Vec<u8>,
    pub(crate) issuer: DistinguishedName,
    pub(crate) subject: DistinguishedName,
    /// The first and the last valid second, in Unix time.
    pub(crate) validity: (i64, i64),
    pub(crate) key: PublicKey,
    /// This certificate's id and name as a CA. The revocation lists that it signs are stored under
    /// them.
    pub(crate) as_issuer: Issuer,
    extensions: BTreeMap<ObjectIdentifier, Extension>,
}

impl ParsedCertificate {
    pub(crate) fn parse(der: &[u8]) -> Option<Self> {
        let parsed = crate::pki::certificate::parse(der).ok()?;
        let mut extensions = BTreeMap::new();
        for extension in parsed.extensions() {
            let (critical, value) = (extension.critical, extension.value.to_vec());
            let id = der::oid(extension.oid.as_bytes())?;
            if extensions
                .insert(id, Extension { critical, value })
                .is_some()
            {
                return None;
            }
        }
        // Stored revocation lists are keyed by this digest, so its input must not change.
        let subject = DerElement::parse(parsed.subject().as_raw())?;
        let spki = DerElement::parse(parsed.public_key().raw)?;
        let id = Digest::of("tidemark card issuer", &[subject.content, spki.content]);
        let validity = parsed.validity();
        Some(Self {
            der: der.to_vec(),
            serial: parsed.raw_serial().to_vec(),
            issuer: DistinguishedName::parse(parsed.issuer().as_raw())?,
            subject: DistinguishedName::parse(subject.raw)?,
            validity: (
                validity.not_before.timestamp(),
                validity.not_after.timestamp(),
            ),
            key: PublicKey::from_spki(parsed.public_key()),
            as_issuer: Issuer {
                id: IssuerId(id),
                name: displayable(&parsed.subject().to_string()),
            },
            extensions,
        })
    }

    pub(crate) fn der(&self) -> &[u8] {
        &self.der
    }

    pub(crate) fn verify_signed_by(&self, issuer: &Self) -> Result<(), SignatureError> {
        let signed = SignedData::parse(&self.der).ok_or(SignatureError::Invalid)?;
        signed.verify_certificate(&issuer.key)
    }

    pub(crate) fn extension(&self, id: ObjectIdentifier) -> Option<&[u8]> {
        Some(&self.extensions.get(&id)?.value)
    }

    pub(crate) fn critical_extensions(&self) -> impl Iterator<Item = &ObjectIdentifier> {
        let all = self.extensions.iter();
        all.filter_map(|(id, extension)| extension.critical.then_some(id))
    }

    pub(crate) fn is_authority(&self) -> bool {
        let constraints = self.extension(BASIC_CONSTRAINTS);
        constraints
            .and_then(der::decode::<BasicConstraints>)
            .is_some_and(|constraints| constraints.ca)
    }

    pub(crate) fn is_self_issued(&self) -> bool {
        self.subject.matches(&self.issuer)
    }

    /// Whether the key usage includes `usage`; `None` without that extension.
    pub(crate) fn key_usage(&self, usage: KeyUsage) -> Option<bool> {
        let bits = DerElement::parse(self.extension(KEY_USAGE)?);
        let first_byte = bits.and_then(|bits| bits.content.get(1));
        Some(first_byte.is_some_and(|byte| byte & usage as u8 != 0))
    }

    /// Whether the extended key usage includes one of `purposes`; `None` without that extension.
    pub(crate) fn extended_key_usage(&self, purposes: &[ObjectIdentifier]) -> Option<bool> {
        let listed: Option<Vec<ObjectIdentifier>> =
            der::decode(self.extension(EXTENDED_KEY_USAGE)?);
        Some(listed.is_some_and(|listed| listed.iter().any(|one| purposes.contains(one))))
    }

    /// The subject alternative names, undecoded; `None` if the extension is malformed.
    pub(crate) fn raw_alternative_names(&self) -> Option<Vec<DerElement<'_>>> {
        match self.extension(SUBJECT_ALT_NAME) {
            Some(names) => DerElement::parse(names)?.children(),
            None => Some(Vec::new()),
        }
    }

    /// The subject alternative names that can be decoded.
    pub(crate) fn alternative_names(&self) -> Vec<GeneralName> {
        let names = self.raw_alternative_names().unwrap_or_default();
        names
            .iter()
            .filter_map(|name| der::decode(name.raw))
            .collect()
    }
}

/// Makes text from a certificate or revocation list safe to show to operators: removes misleading
/// characters, and limits the length.
pub(crate) fn displayable(text: &str) -> String {
    let safe = text.chars().filter(|letter| !is_misleading(*letter));
    safe.take(NAME_LETTERS_MAX).collect()
}
