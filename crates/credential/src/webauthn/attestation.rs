//! Verifies `packed` attestation (WebAuthn §8.2), which proves a device's model.

use decode::pem;
use x509_cert::der::asn1::ObjectIdentifier;
use x509_parser::x509::X509Version;

use domain::UnixMs;

use super::Error;
use super::cbor::CborMap;
use super::cose::{self, CoseKey};
use crate::pki::certificate;
use crate::pki::x509::certificate::ParsedCertificate;
use crate::pki::x509::path::PathBuilder;
use crate::pki::x509::signature::SignatureError;

const OBJECT_BYTES_MAX: usize = 32 * 1024;
const CHAIN_MAX: usize = 8;
/// `domain` finds the policy's anchors, and derives their ids, by exactly these lines.
const ANCHOR_MARKERS: [&str; 2] = ["-----BEGIN CERTIFICATE-----", "-----END CERTIFICATE-----"];
/// `id-fido-gen-ce-aaguid`.
const MODEL_EXTENSION: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.3.6.1.4.1.45724.1.1.4");
/// The DER header of that extension's value: an OCTET STRING of 16 bytes.
const MODEL_HEADER: &[u8] = b"\x04\x10";
const SUBJECT_UNIT: &str = "Authenticator Attestation";

/// An authenticator's response to a request for a new passkey.
pub(super) struct AttestationObject {
    pub(super) authenticator_data: Vec<u8>,
    /// The attestation statement, if its format is `packed`. Other formats are ignored.
    pub(super) packed: Option<CborMap>,
}

impl AttestationObject {
    pub(super) fn parse(bytes: &[u8]) -> Result<Self, Error> {
        let read = || {
            let map = (bytes.len() <= OBJECT_BYTES_MAX).then_some(bytes);
            let map = map.and_then(CborMap::parse)?;
            let statement = map.get("attStmt")?;
            let packed = match map.get("fmt")?.as_text()? {
                "packed" => Some(CborMap::from_value(statement.clone())?),
                _ => None,
            };
            Some(Self {
                authenticator_data: map.bytes("authData")?.to_vec(),
                packed,
            })
        };
        read().ok_or(Error::MalformedAttestation)
    }
}

/// An attestation statement in the `packed` format.
pub(super) struct PackedStatement<'a> {
    algorithm: i32,
    signature: &'a [u8],
    /// The attestation certificate, then its issuers. Empty for self-attestation.
    chain: Vec<&'a [u8]>,
}

impl<'a> PackedStatement<'a> {
    pub(super) fn parse(map: &'a CborMap) -> Result<Self, Error> {
        let malformed = Error::MalformedAttestation;
        let mut chain = Vec::new();
        if let Some(x5c) = map.get("x5c") {
            let all = x5c.as_array();
            let all = all.filter(|all| (1..=CHAIN_MAX).contains(&all.len()));
            for one in all.ok_or(malformed)? {
                chain.push(one.as_bytes().ok_or(malformed)?.as_slice());
            }
        }
        Ok(Self {
            algorithm: map.integer("alg").ok_or(malformed)?,
            signature: map.bytes("sig").ok_or(malformed)?,
            chain,
        })
    }

    /// Verifies the statement, and returns the certificates that vouch for the model. There are
    /// none for self-attestation, or if the attestation key's algorithm is unsupported.
    pub(super) fn verify(
        &self,
        message: &[u8],
        credential_key: &CoseKey,
        model: [u8; 16],
    ) -> Result<Vec<ParsedCertificate>, Error> {
        let parsed = self.chain.iter().map(|der| ParsedCertificate::parse(der));
        let chain: Option<Vec<_>> = parsed.collect();
        let chain = chain.ok_or(Error::AttestationCertificate("cannot be read"))?;
        let Some(leaf) = chain.first() else {
            let is_valid = self.algorithm == credential_key.algorithm
                && credential_key.verifies(message, self.signature);
            return is_valid.then_some(chain).ok_or(Error::AttestationSignature);
        };
        let scheme = cose::scheme(self.algorithm).ok_or(SignatureError::Unsupported);
        match scheme.and_then(|scheme| leaf.key.verify(scheme, message, self.signature)) {
            Ok(()) => check_certificate(leaf, model).map_err(Error::AttestationCertificate)?,
            Err(SignatureError::Invalid) => return Err(Error::AttestationSignature),
            Err(SignatureError::Unsupported) => return Ok(Vec::new()),
        }
        Ok(chain)
    }
}

/// Checks the requirements of WebAuthn §8.2.1.
fn check_certificate(leaf: &ParsedCertificate, model: [u8; 16]) -> Result<(), &'static str> {
    let parsed = certificate::parse(leaf.der()).map_err(|_| "cannot be read")?;
    let subject = parsed.subject();
    let mut units = subject.iter_organizational_unit();
    let is_named = units.any(|unit| unit.as_str().is_ok_and(|unit| unit == SUBJECT_UNIT))
        && subject.iter_country().next().is_some()
        && subject.iter_organization().next().is_some()
        && subject.iter_common_name().next().is_some();
    let is_model = |value: &[u8]| value.strip_prefix(MODEL_HEADER) == Some(model.as_slice());
    if parsed.version() != X509Version::V3 {
        Err("is not of X.509 version 3")
    } else if !is_named {
        Err("needs a subject with C, O, CN and the OU \"Authenticator Attestation\"")
    } else if leaf.is_authority() {
        Err("is a CA's certificate")
    } else if leaf.critical_extensions().any(|id| *id == MODEL_EXTENSION) {
        Err("marks its AAGUID extension as critical")
    } else if leaf.extension(MODEL_EXTENSION).is_none_or(is_model) {
        Ok(())
    } else {
        Err("is for another model (AAGUID) than the device reports")
    }
}

/// Whether the chain's first certificate is the anchor, or has a valid path to it.
pub(super) fn is_trusted(chain: &[ParsedCertificate], anchor: &str, now: UnixMs) -> bool {
    let Some((leaf, intermediates)) = chain.split_first() else {
        return false;
    };
    // An older policy may have anything before the certificate.
    let block = anchor
        .rfind(ANCHOR_MARKERS[0])
        .and_then(|at| anchor.get(at..));
    let anchors = read_anchor(block.unwrap_or_default()).unwrap_or_default();
    let builder = PathBuilder {
        anchors: &anchors,
        intermediates,
    };
    anchors.iter().any(|anchor| anchor.der() == leaf.der())
        || builder.find(leaf, |path| path.validate(now)).is_ok()
}

/// Checks an entry of the policy's `attestation_anchors`. It holds one or more certificates: roots,
/// intermediates or attestation certificates.
///
/// # Errors
/// [`Error::Anchor`] or [`Error::AnchorPem`].
pub fn check_anchor(pem: &str) -> Result<(), Error> {
    read_anchor(pem).map(drop)
}

fn read_anchor(pem: &str) -> Result<Vec<ParsedCertificate>, Error> {
    // The policy is stored in clear.
    if pem::has_private_key(pem) {
        return Err(Error::Anchor(
            "contains a private key; paste only the certificate",
        ));
    }
    let all = pem::certificates(pem).map_err(|error| {
        if error.is_other_format() {
            Error::Anchor(
                "is not a PEM certificate; paste its text, from the BEGIN to the END line",
            )
        } else {
            Error::AnchorPem(error)
        }
    })?;
    if ANCHOR_MARKERS.map(|marker| pem.matches(marker).count()) != [all.len(); 2] {
        return Err(Error::Anchor(
            "has unusual BEGIN or END lines; paste it as `openssl x509 -in FILE` prints it",
        ));
    }
    let mut anchors = Vec::new();
    for der in &all {
        let anchor =
            ParsedCertificate::parse(der).ok_or(Error::Anchor("is damaged; copy it again"))?;
        if !anchor.key.is_supported() {
            return Err(Error::Anchor(
                "needs a key of RSA with 2048 to 8192 bits, P-256, P-384, P-521 or Ed25519",
            ));
        }
        anchors.push(anchor);
    }
    Ok(anchors)
}
