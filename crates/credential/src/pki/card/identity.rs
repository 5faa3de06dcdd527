//! Extracts a card's identity from the certificate field that the `card_identity` config key names.

use data_encoding::HEXUPPER;
use ring::digest::{SHA256, digest};
use serde::Deserialize;
use x509_cert::ext::pkix::name::GeneralName;

use domain::primitives::id::CardNumber;

use crate::pki::authority::SERIAL_NUMBER_OID;
use crate::pki::x509::certificate::ParsedCertificate;
use crate::pki::x509::name_constraints::upn_text;

/// The number of bytes that identify an issuer in a card number. They are the start of the SHA-256
/// of the issuer's name.
const ISSUER_DIGEST_BYTES: usize = 16;

/// The part of a certificate that is compared with an account's card number.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum CardIdentity {
    /// The `serialNumber` attribute of the subject.
    #[default]
    SubjectSerialNumber,
    /// The user principal name among the subject alternative names.
    Upn,
    /// The `urn:uuid:` URI among the subject alternative names, as on PIV cards.
    Uuid,
    /// The issuer's name and the certificate's serial number.
    IssuerAndSerial,
}

impl CardIdentity {
    /// All variants.
    pub const ALL: [Self; 4] = [
        Self::SubjectSerialNumber,
        Self::Upn,
        Self::Uuid,
        Self::IssuerAndSerial,
    ];

    /// The name of this variant in the `card_identity` setting.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::SubjectSerialNumber => "subject-serial-number",
            Self::Upn => "upn",
            Self::Uuid => "uuid",
            Self::IssuerAndSerial => "issuer-and-serial",
        }
    }

    /// Extracts the card number from a DER certificate, without validating the certificate. Returns
    /// `None` unless there is exactly one field of this kind, and it is a well-formed card number.
    #[must_use]
    pub fn extract(self, der: &[u8]) -> Option<CardNumber> {
        self.number(&ParsedCertificate::parse(der)?)
    }

    pub(super) fn number(self, card: &ParsedCertificate) -> Option<CardNumber> {
        let found = self.candidates(card);
        let [text] = found.as_slice() else {
            return None;
        };
        // Each kind of field must have its own format. Otherwise a value in a field that the CA
        // checks loosely could match a card number that was registered from another field.
        let well_formed = match self {
            Self::SubjectSerialNumber => !text.contains(['@', ':']),
            Self::Upn => text.contains('@'),
            Self::Uuid => !text.contains('@'),
            Self::IssuerAndSerial => true,
        };
        CardNumber::parse(text).ok().filter(|_| well_formed)
    }

    fn candidates(self, card: &ParsedCertificate) -> Vec<String> {
        match self {
            Self::SubjectSerialNumber => {
                let attributes = card.subject.parsed.0.iter().flat_map(|rdn| rdn.0.iter());
                attributes
                    .filter(|one| one.oid.arcs().map(u64::from).eq(SERIAL_NUMBER_OID))
                    .map(|one| String::from_utf8_lossy(one.value.value()).into_owned())
                    .collect()
            }
            Self::Upn => {
                let names = card.alternative_names();
                names
                    .iter()
                    .filter_map(upn_text)
                    .map(str::to_owned)
                    .collect()
            }
            Self::Uuid => card
                .alternative_names()
                .iter()
                .filter_map(uuid_urn)
                .collect(),
            Self::IssuerAndSerial => {
                let hash = digest(&SHA256, &card.issuer.raw);
                let issuer = hash.as_ref().get(..ISSUER_DIGEST_BYTES).unwrap_or_default();
                let (issuer, serial) = (HEXUPPER.encode(issuer), HEXUPPER.encode(&card.serial));
                vec![format!("{issuer}:{serial}")]
            }
        }
    }
}

fn uuid_urn(name: &GeneralName) -> Option<String> {
    let GeneralName::UniformResourceIdentifier(uri) = name else {
        return None;
    };
    Some(uri.as_str().to_ascii_lowercase()).filter(|uri| uri.starts_with("urn:uuid:"))
}
