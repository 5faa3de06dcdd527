//! Parses the signed part of a revocation list.
//!
//! Entries are parsed one at a time, and only after the signature has been verified. Parsing the
//! whole list at once would take many times the file's size in memory.

use x509_cert::ext::pkix::crl::dp::IssuingDistributionPoint;
use x509_parser::prelude::{ASN1Time, FromDer, RevokedCertificate, X509Extension};
use x509_parser::x509::ReasonCode;

use domain::UnixMs;
use domain::auth::revocation::{Delta, List, Partition, REVOKED_MAX, Serial};

use super::Error;
use super::signer::ValidSigner;
use crate::pki::x509::certificate::{DistinguishedName, displayable};
use crate::pki::x509::der::{self, CONTEXT_0, DerElement, INTEGER, SEQUENCE};
use crate::pki::x509::distribution_point;

/// The maximum length of a CRL number (RFC 5280 §5.2.3).
const NUMBER_BYTES_MAX: usize = 20;

// The DER-encoded object identifiers of the extensions, without tag and length. All begin with
// 2.5.29.
const CRL_NUMBER: &[u8] = &[0x55, 0x1d, 20];
const REASON_CODE: &[u8] = &[0x55, 0x1d, 21];
const DELTA_INDICATOR: &[u8] = &[0x55, 0x1d, 27];
const ISSUING_DISTRIBUTION_POINT: &[u8] = &[0x55, 0x1d, 28];
const CERTIFICATE_ISSUER: &[u8] = &[0x55, 0x1d, 29];
const FRESHEST_CRL: &[u8] = &[0x55, 0x1d, 46];

/// The serial numbers in a list, each kind sorted.
#[derive(Default)]
struct Entries {
    revoked: Vec<Serial>,
    /// Those of `revoked` that are on hold.
    holds: Vec<Serial>,
    /// Those that a delta list removes from its base.
    removed: Vec<Serial>,
}

/// The fields of a `TBSCertList`, the signed part of a revocation list.
pub(super) struct ListBody<'a> {
    pub(super) issuer: DistinguishedName,
    pub(super) this_update: UnixMs,
    next_update: Option<UnixMs>,
    entries: &'a [u8],
    extensions: &'a [u8],
}

impl<'a> ListBody<'a> {
    pub(super) fn parse(body: DerElement<'a>) -> Option<Self> {
        let fields = &mut { body.content };
        let _version = DerElement::take_tagged(fields, INTEGER);
        let _algorithm = DerElement::take_tagged(fields, SEQUENCE)?;
        let issuer = DistinguishedName::parse(DerElement::take(fields)?.raw)?;
        let this_update = take_time(fields)?;
        let next_update = take_time(fields);
        let entries = DerElement::take_tagged(fields, SEQUENCE);
        let extensions = match DerElement::take_tagged(fields, CONTEXT_0) {
            Some(wrapper) => DerElement::parse(wrapper.content)?.content,
            None => &[],
        };
        fields.is_empty().then(|| Self {
            issuer,
            this_update,
            next_update,
            entries: entries.map(|entries| entries.content).unwrap_or_default(),
            extensions,
        })
    }

    pub(super) fn into_list(self, signer: ValidSigner) -> Result<List, Error> {
        let (mut number, mut partition, mut base) = (None, None, None);
        let mut announces_deltas = false;
        let mut rest = self.extensions;
        while !rest.is_empty() {
            let (after, extension) =
                X509Extension::from_der(rest).map_err(|_| Error::Unreadable)?;
            rest = after;
            match extension.oid.as_bytes() {
                CRL_NUMBER => number = crl_number(extension.value),
                DELTA_INDICATOR => {
                    base = Some(crl_number(extension.value).ok_or(Error::Unreadable)?)
                }
                FRESHEST_CRL => announces_deltas = true,
                ISSUING_DISTRIBUTION_POINT => partition = self.partition(extension.value)?,
                _ => ignore(&extension)?,
            }
        }
        let next_update = self.next_update.filter(|next| *next > self.this_update);
        let (number, next_update) = number.zip(next_update).ok_or(Error::NumberOrTime)?;
        let short_number = number.as_bytes().iter().try_fold(0_u64, |value, byte| {
            Some(value.checked_mul(256)? | u64::from(*byte))
        });
        let Entries {
            revoked,
            holds,
            removed,
        } = self.entries(base.is_some())?;
        Ok(List {
            issuer: signer.issuer,
            anchor: signer.anchor,
            number: short_number.unwrap_or(u64::MAX),
            this_update: self.this_update,
            next_update,
            serials: revoked,
            long_number: short_number.is_none().then_some(number),
            partition,
            signer: Some(signer.signer),
            delta: base.map(|base| Delta { base, removed }),
            holds,
            announces_deltas,
        })
    }

    fn partition(&self, value: &[u8]) -> Result<Option<Partition>, Error> {
        let point: IssuingDistributionPoint = der::decode(value).ok_or(Error::Unreadable)?;
        if point.indirect_crl || point.only_contains_attribute_certs {
            return Err(Error::Indirect);
        }
        Ok(distribution_point::partition(&point, &self.issuer.parsed))
    }

    fn entries(&self, is_delta: bool) -> Result<Entries, Error> {
        let mut all = Entries::default();
        let mut rest = self.entries;
        while !rest.is_empty() {
            if all.revoked.len() + all.removed.len() == REVOKED_MAX {
                return Err(Error::TooLarge);
            }
            let (after, entry) =
                RevokedCertificate::from_der(rest).map_err(|_| Error::Unreadable)?;
            rest = after;
            for extension in entry.extensions() {
                match extension.oid.as_bytes() {
                    CERTIFICATE_ISSUER => return Err(Error::Indirect),
                    REASON_CODE => {}
                    _ => ignore(extension)?,
                }
            }
            let serial = Serial::from_bytes(entry.raw_serial()).ok_or(Error::Unreadable)?;
            let reason = entry.reason_code().map(|(_, reason)| reason);
            // Only a delta list may remove an entry. In a full list, every entry revokes.
            if is_delta && reason == Some(ReasonCode::RemoveFromCRL) {
                all.removed.push(serial);
                continue;
            }
            if reason == Some(ReasonCode::CertificateHold) {
                all.holds.push(serial.clone());
            }
            all.revoked.push(serial);
        }
        for serials in [&mut all.revoked, &mut all.holds, &mut all.removed] {
            serials.sort_unstable();
            serials.dedup();
        }
        Ok(all)
    }
}

/// Skips an unknown extension, or fails if it is critical.
fn ignore(extension: &X509Extension<'_>) -> Result<(), Error> {
    if extension.critical {
        let oid = extension.oid.to_id_string();
        return Err(Error::CriticalExtension(displayable(&oid)));
    }
    Ok(())
}

fn crl_number(value: &[u8]) -> Option<Serial> {
    let integer = DerElement::parse(value).filter(|value| value.tag == INTEGER)?;
    Serial::from_bytes(integer.content).filter(|number| number.0.len() <= NUMBER_BYTES_MAX)
}

fn take_time(fields: &mut &[u8]) -> Option<UnixMs> {
    const UTC_TIME: u8 = 0x17;
    const GENERALIZED_TIME: u8 = 0x18;
    let field = DerElement::take_tagged(fields, UTC_TIME)
        .or_else(|| DerElement::take_tagged(fields, GENERALIZED_TIME))?;
    let (_, time) = ASN1Time::from_der(field.raw).ok()?;
    Some(UnixMs(
        u64::try_from(time.timestamp()).ok()?.checked_mul(1_000)?,
    ))
}
