//! Parses a timestamp token (CMS `SignedData`, RFC 5652), and checks all but its signer's chain.
//!
//! Strict DER decoders reject real tokens, which have fractional seconds, unsorted sets or
//! indefinite lengths. So this module reads the fields in place, and verifies the original bytes.

use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};
use x509_cert::der::Decode;
use x509_cert::der::asn1::{GeneralizedTime, ObjectIdentifier};
use x509_parser::asn1_rs::{Any, FromBer};

use domain::UnixMs;

use super::{Error, RESPONSE_BYTES_MAX};
use crate::pki::x509::certificate::{EXTENDED_KEY_USAGE, KeyUsage, ParsedCertificate, oid};
use crate::pki::x509::der::{
    self, CONTEXT_0, DerElement, INTEGER, OBJECT_IDENTIFIER, OCTET_STRING, SEQUENCE,
};
use crate::pki::x509::signature::{HashFunction, Scheme, SignatureError};

const GENERALIZED_TIME: u8 = 0x18;
const CHUNKED_OCTET_STRING: u8 = 0x24;
const SET: u8 = 0x31;
const CONTEXT_1: u8 = 0xa1;
const CERTIFICATES_MAX: usize = 16;

const SIGNED_DATA: ObjectIdentifier = oid("1.2.840.113549.1.7.2");
const TST_INFO: ObjectIdentifier = oid("1.2.840.113549.1.9.16.1.4");
const CONTENT_TYPE: ObjectIdentifier = oid("1.2.840.113549.1.9.3");
const MESSAGE_DIGEST: ObjectIdentifier = oid("1.2.840.113549.1.9.4");
const SIGNING_CERTIFICATE: ObjectIdentifier = oid("1.2.840.113549.1.9.16.2.12");
const SIGNING_CERTIFICATE_V2: ObjectIdentifier = oid("1.2.840.113549.1.9.16.2.47");
const RSA_KEY: ObjectIdentifier = oid("1.2.840.113549.1.1.1");
const EC_KEY: ObjectIdentifier = oid("1.2.840.10045.2.1");
pub(super) const SHA256: ObjectIdentifier = oid("2.16.840.1.101.3.4.2.1");
const SHA384: ObjectIdentifier = oid("2.16.840.1.101.3.4.2.2");
const SHA512: ObjectIdentifier = oid("2.16.840.1.101.3.4.2.3");
pub(super) const TIME_STAMPING: ObjectIdentifier = oid("1.3.6.1.5.5.7.3.8");
pub(super) const ANY_PURPOSE: ObjectIdentifier = oid("2.5.29.37.0");

/// The unread elements of a BER value.
#[derive(Clone, Default)]
pub(super) struct Reader<'a>(pub(super) &'a [u8]);

impl<'a> Iterator for Reader<'a> {
    type Item = DerElement<'a>;

    fn next(&mut self) -> Option<Self::Item> {
        let (rest, any) = Any::from_ber(self.0).ok()?;
        let raw = self.0.get(..self.0.len() - rest.len())?;
        self.0 = rest;
        let (tag, content) = (*raw.first()?, any.data);
        Some(DerElement { tag, raw, content })
    }
}

impl<'a> Reader<'a> {
    /// Reads the next element. If it has another tag, it stays unread.
    pub(super) fn read(&mut self, tag: u8) -> Result<DerElement<'a>, Error> {
        require(self.0.first() == Some(&tag), Error::Malformed)?;
        self.next().ok_or(Error::Malformed)
    }

    pub(super) fn enter(&mut self, tag: u8) -> Result<Self, Error> {
        Ok(Self(self.read(tag)?.content))
    }

    /// Returns the elements after the next one, if that is this identifier.
    fn after(mut self, id: ObjectIdentifier) -> Result<Self, Error> {
        let found = self.read(OBJECT_IDENTIFIER)?.content;
        require(found == id.as_bytes(), Error::Malformed).map(|()| self)
    }

    /// Returns the value of the attribute with this identifier.
    fn attribute(&self, id: ObjectIdentifier) -> Result<Self, Error> {
        let found = self
            .clone()
            .find_map(|one| Self(one.content).after(id).ok());
        found.ok_or(Error::Malformed)?.enter(SET)
    }
}

fn require(condition: bool, error: Error) -> Result<(), Error> {
    condition.then_some(()).ok_or(error)
}

/// A token with a valid signature by `signer`.
pub(super) struct Token {
    pub(super) at: UnixMs,
    /// The nonce as a DER integer.
    pub(super) nonce: Option<Vec<u8>>,
    pub(super) signer: ParsedCertificate,
    pub(super) certificates: Vec<ParsedCertificate>,
}

impl Token {
    pub(super) fn open(token: &[u8], sha256: &[u8; 32]) -> Result<Self, Error> {
        require(token.len() <= RESPONSE_BYTES_MAX, Error::Malformed)?;
        let mut outer = Reader(token).enter(SEQUENCE)?.after(SIGNED_DATA)?;
        let mut signed = outer.enter(CONTEXT_0)?.enter(SEQUENCE)?;
        let (_version, _hashes) = (signed.read(INTEGER)?, signed.read(SET)?);
        let mut octets = signed.enter(SEQUENCE)?.after(TST_INFO)?.enter(CONTEXT_0)?;
        let content: Vec<u8> = match octets.enter(CHUNKED_OCTET_STRING) {
            Ok(chunks) => chunks.flat_map(|chunk| chunk.content).copied().collect(),
            Err(_) => octets.read(OCTET_STRING)?.content.to_vec(),
        };
        // The set may also hold attribute certificates, which do not parse.
        let certificates = signed.enter(CONTEXT_0).unwrap_or_default();
        let certificates = certificates.filter_map(|one| ParsedCertificate::parse(one.raw));
        let certificates: Vec<_> = certificates.take(CERTIFICATES_MAX).collect();
        let _revocation_lists = signed.read(CONTEXT_1);
        let mut signers = signed.enter(SET)?;
        let signer = verify_signer(signers.enter(SEQUENCE)?, &content, &certificates)?.clone();
        require(signers.0.is_empty(), Error::Malformed)?;
        require(is_for_timestamps(&signer), Error::Usage)?;

        let mut info = Reader(&content).enter(SEQUENCE)?;
        require(info.read(INTEGER)?.content == [1], Error::Malformed)?;
        let _policy = info.read(OBJECT_IDENTIFIER)?;
        let mut imprint = info.enter(SEQUENCE)?;
        let is_sha256 = imprint.enter(SEQUENCE)?.after(SHA256).is_ok();
        let hash = imprint.read(OCTET_STRING)?.content;
        require(is_sha256 && hash == sha256, Error::Imprint)?;
        let _serial = info.read(INTEGER)?;
        let at = parse_time(info.read(GENERALIZED_TIME)?.content).ok_or(Error::Malformed)?;
        let (first, last) = signer.validity;
        let is_valid = (first..=last).contains(&(at.0 / 1_000).cast_signed());
        require(is_valid, Error::Validity)?;
        // The nonce is the only integer among the optional fields.
        let nonce = info.find(|field| field.tag == INTEGER);
        Ok(Self {
            at,
            nonce: nonce.map(|nonce| der::encode_unsigned(nonce.content)),
            signer,
            certificates,
        })
    }
}

/// Verifies a `SignerInfo` over `content`, and returns the signer's certificate.
fn verify_signer<'a>(
    mut fields: Reader<'_>,
    content: &[u8],
    certificates: &'a [ParsedCertificate],
) -> Result<&'a ParsedCertificate, Error> {
    // The signer's id is not signed, so the signing-certificate attribute selects the certificate.
    let (_version, _id) = (fields.read(INTEGER)?, fields.next());
    let hash = hash_function(&fields.enter(SEQUENCE)?)?;
    let attributes = fields.enter(CONTEXT_0)?;
    let algorithm = fields.read(SEQUENCE)?;
    let signature = fields.read(OCTET_STRING)?.content;

    attributes.attribute(CONTENT_TYPE)?.after(TST_INFO)?;
    let signed_hash = attributes.attribute(MESSAGE_DIGEST)?.read(OCTET_STRING)?;
    let is_intact = signed_hash.content == hash.digest(content).as_ref();
    require(is_intact, Error::Signature)?;
    let mut signer: Option<&ParsedCertificate> = None;
    for id in [SIGNING_CERTIFICATE, SIGNING_CERTIFICATE_V2] {
        if let Ok(value) = attributes.attribute(id) {
            let named = named_certificate(value, id, certificates)?;
            let agrees = signer.is_none_or(|other| other.der() == named.der());
            require(agrees, Error::NoSigner)?;
            signer = Some(named);
        }
    }
    let signer = signer.ok_or(Error::NoSigner)?;

    // Many authorities name only the key's type here.
    let scheme = if Reader(algorithm.content).after(RSA_KEY).is_ok() {
        Scheme::Pkcs1(hash)
    } else if Reader(algorithm.content).after(EC_KEY).is_ok() {
        Scheme::Ecdsa(hash)
    } else {
        let scheme = Scheme::from_der(algorithm.raw).filter(|one| *one != Scheme::Pkcs1Sha1);
        scheme.ok_or(Error::Unsupported)?
    };
    match (signer.key).verify(scheme, &der::encode(SET, attributes.0), signature) {
        Ok(()) => Ok(signer),
        Err(SignatureError::Invalid) => Err(Error::Signature),
        Err(SignatureError::Unsupported) => Err(Error::Unsupported),
    }
}

/// Finds the certificate whose hash is first in a signing-certificate attribute. Later hashes name
/// one possible chain, which need not be the one that the verifier trusts.
fn named_certificate<'a>(
    mut value: Reader<'_>,
    attribute: ObjectIdentifier,
    certificates: &'a [ParsedCertificate],
) -> Result<&'a ParsedCertificate, Error> {
    let mut id = value.enter(SEQUENCE)?.enter(SEQUENCE)?.enter(SEQUENCE)?;
    let hash = id.enter(SEQUENCE).map(|named| hash_function(&named));
    let hash = hash.unwrap_or(Ok(HashFunction::Sha256))?;
    let expected = id.read(OCTET_STRING)?.content;
    let fingerprint = |der: &[u8]| match attribute == SIGNING_CERTIFICATE {
        true => digest(&SHA1_FOR_LEGACY_USE_ONLY, der),
        false => hash.digest(der),
    };
    let mut all = certificates.iter();
    all.find(|one| fingerprint(one.der()).as_ref() == expected)
        .ok_or(Error::NoSigner)
}

fn hash_function(algorithm: &Reader<'_>) -> Result<HashFunction, Error> {
    use HashFunction::{Sha256, Sha384, Sha512};
    let mut known = [(SHA256, Sha256), (SHA384, Sha384), (SHA512, Sha512)].into_iter();
    let found = known.find(|(id, _)| algorithm.clone().after(*id).is_ok());
    Ok(found.ok_or(Error::Unsupported)?.1)
}

/// Whether the certificate meets RFC 3161 §2.3, and its key may sign.
fn is_for_timestamps(certificate: &ParsedCertificate) -> bool {
    let purposes = certificate.extension(EXTENDED_KEY_USAGE);
    let mut usages = [KeyUsage::DigitalSignature, KeyUsage::NonRepudiation].into_iter();
    purposes.and_then(der::decode::<Vec<ObjectIdentifier>>) == Some(vec![TIME_STAMPING])
        && (certificate.critical_extensions()).any(|id| *id == EXTENDED_KEY_USAGE)
        && usages.any(|usage| certificate.key_usage(usage) != Some(false))
}

/// Parses `YYYYMMDDhhmmss[.fraction]Z`, rounded down to milliseconds.
fn parse_time(text: &[u8]) -> Option<UnixMs> {
    let text = std::str::from_utf8(text).ok()?.strip_suffix('Z')?;
    let (whole, fraction) = text.split_once('.').unwrap_or((text, "0"));
    let whole = der::encode(GENERALIZED_TIME, format!("{whole}Z").as_bytes());
    let seconds = GeneralizedTime::from_der(&whole).ok()?.to_unix_duration();
    let millis: u64 = format!("{fraction:0<3.3}").parse().ok()?;
    let is_number = fraction.bytes().all(|byte| byte.is_ascii_digit());
    is_number.then_some(UnixMs(seconds.as_secs() * 1_000 + millis))
}
