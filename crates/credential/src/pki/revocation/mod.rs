//! Reads a card authority's revocation list (RFC 5280 §5) and verifies its signature.
//!
//! Full, partitioned and delta lists are accepted. An indirect list would be mistaken for its
//! signer's own, so it is rejected even if the extension that identifies it is not critical.

mod body;
#[cfg(test)]
mod key_change_tests;
mod signer;

use std::borrow::Cow;

use decode::{pem, text};

use domain::UnixMs;
use domain::auth::card::CardRejection;
use domain::auth::revocation::{List, REVOKED_MAX};

use self::body::ListBody;
use self::signer::SignerSearch;
use crate::pki::card::{self, Anchors, CHAIN_MAX};
use crate::pki::x509::certificate::ParsedCertificate;
use crate::pki::x509::signature::SignedData;

/// The maximum size of a revocation list file.
pub const LIST_BYTES_MAX: usize = 32 * 1024 * 1024;

/// The reason for rejecting a revocation list.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The list has too many bytes or entries.
    #[error(
        "the list has more than {LIST_BYTES_MAX} bytes or {REVOKED_MAX} entries; ask the authority \
         for partitioned lists"
    )]
    TooLarge,
    /// The file is not a revocation list.
    #[error("the file is not a revocation list in DER or PEM")]
    Unreadable,
    /// The file is PEM, but cannot be read in full.
    #[error("expected a PEM revocation list, but {0}")]
    Pem(pem::Error),
    /// The certificate with this number, among those in the list's file, cannot be read.
    #[error("certificate {0} in the list's file is damaged, or not X.509")]
    AppendedCertificate(usize),
    /// The list's file holds too many certificates.
    #[error("the file holds more than {CHAIN_MAX} certificates; keep only the signer's chain")]
    TooManyCertificates,
    /// The file holds more than one list.
    #[error("the file holds several revocation lists; set each from a file of its own")]
    SeveralLists,
    /// A trust anchor for smartcards cannot be read.
    #[error(transparent)]
    Certificate(#[from] card::Error),
    /// The list is not signed by a trusted authority.
    #[error(
        "the list is not signed by a configured card anchor; append its signer's certificates to \
         it, in PEM"
    )]
    Signature,
    /// The signature algorithm or the issuer's key is unsupported.
    #[error("the list's signature algorithm, or its issuer's key, is not supported")]
    UnsupportedAlgorithm,
    /// The issuer's key usage does not allow signing lists.
    #[error("the key usage of the issuer's certificate does not include cRLSign")]
    KeyUsage,
    /// The CRL number or `nextUpdate` is missing or invalid.
    #[error(
        "the list needs a CRL number of at most 20 octets, and a nextUpdate after its thisUpdate"
    )]
    NumberOrTime,
    /// The signer's certificate chains to a trust anchor, but the path is not valid.
    #[error("the signer's certificate is not valid: {0}; append its current one")]
    InvalidSigner(CardRejection),
    /// The list is indirect, or covers attribute certificates.
    #[error(
        "this is an indirect list or one of attribute certificates; set the card issuer's own list"
    )]
    Indirect,
    /// The list has an unsupported critical extension.
    #[error("the list has the unsupported critical extension {0}")]
    CriticalExtension(String),
}

/// Parses a revocation list in DER or PEM, and verifies that its signer has a valid path to a trust
/// anchor at `now`. The path can use the configured intermediates, and those in a PEM file.
///
/// `domain` checks that no certificate on that path is revoked.
///
/// # Errors
/// [`Error`].
pub fn read_at(file: &[u8], anchors: &Anchors, now: UnixMs) -> Result<List, Error> {
    read_file(file, anchors, Some(now))
}

/// Like [`read_at`], but validates the signer as of the time at which the list was issued.
///
/// # Errors
/// [`Error`].
pub fn read(file: &[u8], anchors_pem: &str) -> Result<List, Error> {
    read_file(file, &Anchors::from_pem(anchors_pem)?, None)
}

fn read_file(file: &[u8], anchors: &Anchors, now: Option<UnixMs>) -> Result<List, Error> {
    if file.len() > LIST_BYTES_MAX {
        return Err(Error::TooLarge);
    }
    let (der, appended) = split_file(file)?;
    read_der(&der, anchors, &appended, now)
}

pub(crate) fn read_der(
    der: &[u8],
    anchors: &Anchors,
    appended: &[ParsedCertificate],
    now: Option<UnixMs>,
) -> Result<List, Error> {
    let signed = SignedData::parse(der).ok_or(Error::Unreadable)?;
    let body = ListBody::parse(signed.body).ok_or(Error::Unreadable)?;
    let pool = [anchors.certificates(), appended, anchors.intermediates()].concat();
    let search = SignerSearch {
        anchors: anchors.certificates(),
        pool: &pool,
        now: now.unwrap_or(body.this_update),
    };
    let signer = search.find(&signed, &body.issuer)?;
    body.into_list(signer)
}

/// Splits a file into the DER list and up to `CHAIN_MAX` certificates.
fn split_file(file: &[u8]) -> Result<(Cow<'_, [u8]>, Vec<ParsedCertificate>), Error> {
    if SignedData::parse(file).is_some() {
        return Ok((Cow::Borrowed(file), Vec::new()));
    }
    let (list, chain) = pem::revocation_list(&text::lossy(file)).map_err(|error| {
        if error.is_other_format() {
            Error::Unreadable
        } else if matches!(error, pem::Error::Several(_)) {
            Error::SeveralLists
        } else {
            Error::Pem(error)
        }
    })?;
    if chain.len() > CHAIN_MAX {
        return Err(Error::TooManyCertificates);
    }
    let intermediates = chain.iter().zip(1..).map(|(der, number)| {
        ParsedCertificate::parse(der).ok_or(Error::AppendedCertificate(number))
    });
    let intermediates = intermediates.collect::<Result<_, _>>()?;
    Ok((Cow::Owned(list.to_vec()), intermediates))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use domain::auth::revocation::Serial;

    use super::*;
    use crate::pki::authority::{Authority, Validity};

    /// A validity period from 2020 to 2040.
    const VALIDITY: Validity = Validity {
        not_before: UnixMs(1_577_836_800_000),
        not_after: UnixMs(2_208_988_800_000),
    };
    /// A validity period of one day, from 10 June 2023.
    const DAY: Validity = Validity {
        not_before: UnixMs(1_686_391_200_000),
        not_after: UnixMs(1_686_477_600_000),
    };

    fn serial(bytes: &[u8]) -> Serial {
        Serial::from_bytes(bytes).unwrap()
    }

    #[test]
    fn parsed_crl_has_the_expected_number_validity_times_and_revoked_serials() {
        let authority = Authority::create("test card CA", VALIDITY).unwrap();
        let revoked = [serial(&[9, 9]), serial(&[1]), serial(&[9, 9])];
        let pem = authority.revoke(7, &revoked, DAY).unwrap();
        let list = read(pem.as_bytes(), authority.certificate_pem()).unwrap();
        assert!(list.issuer.name.contains("test card CA"), "{}", list.issuer);
        assert_eq!(list.anchor, list.issuer.id);
        assert_eq!(list.number, 7);
        assert_eq!(list.this_update, DAY.not_before);
        assert_eq!(list.next_update, DAY.not_after);
        assert_eq!(list.serials, [serial(&[1]), serial(&[9, 9])]);
    }

    #[test]
    fn crl_is_accepted_only_if_a_configured_trust_anchor_signed_it() {
        let authority = Authority::create("test card CA", VALIDITY).unwrap();
        let same_name = Authority::create("test card CA", VALIDITY).unwrap();
        let pem = same_name.revoke(7, &[], DAY).unwrap();
        let refused = read(pem.as_bytes(), authority.certificate_pem());
        assert_eq!(refused, Err(Error::Signature));
        let both = format!(
            "{}{}",
            authority.certificate_pem(),
            same_name.certificate_pem()
        );
        read(pem.as_bytes(), &both).unwrap();
    }

    #[test]
    fn crl_from_an_intermediate_ca_needs_the_full_chain_to_the_trust_anchor() {
        let root = Authority::create_root("test root CA", VALIDITY).unwrap();
        let middle = root
            .create_intermediate("test middle CA", VALIDITY)
            .unwrap();
        let issuing = middle
            .create_intermediate("test card CA", VALIDITY)
            .unwrap();
        let pem = issuing.revoke(7, &[serial(&[5])], DAY).unwrap();
        let anchors = root.certificate_pem();
        let (own, above) = (issuing.certificate_pem(), middle.certificate_pem());
        for [before, after] in [[own, above], [above, own]] {
            let file = format!("{before}{pem}{after}");
            let list = read(file.as_bytes(), anchors).unwrap();
            assert!(list.issuer.name.contains("test card CA"), "{}", list.issuer);
            assert!(card::Anchors::from_pem(anchors).unwrap().has(list.anchor));
            assert_ne!(list.issuer.id, list.anchor);
            assert_eq!(list.serials, [serial(&[5])]);
        }
        let stranger = Authority::create("test root CA", VALIDITY).unwrap();
        let whole = format!("{pem}{own}{above}");
        for (file, anchors) in [
            (&pem, anchors),
            (&format!("{pem}{own}"), anchors),
            (&format!("{pem}{above}"), anchors),
            (&whole, stranger.certificate_pem()),
        ] {
            assert_eq!(read(file.as_bytes(), anchors), Err(Error::Signature));
        }
    }

    #[test]
    fn malformed_or_oversized_crl_is_rejected() {
        let authority = Authority::create("test card CA", VALIDITY).unwrap();
        let anchors = authority.certificate_pem();
        for text in [
            "",
            "-----BEGIN X509 CRL-----\nMAA=\n-----END X509 CRL-----\n",
        ] {
            let refused = read(text.as_bytes(), anchors);
            assert_eq!(refused, Err(Error::Unreadable), "{text}");
        }
        let large = vec![0x30; LIST_BYTES_MAX + 1];
        assert_eq!(read(&large, anchors), Err(Error::TooLarge));
    }

    #[test]
    fn no_certificate_beside_a_crl_is_skipped() {
        let root = Authority::create_root("test root CA", VALIDITY).unwrap();
        let issuing = root.create_intermediate("test card CA", VALIDITY).unwrap();
        let (anchors, own) = (root.certificate_pem(), issuing.certificate_pem());
        let pem = issuing.revoke(7, &[serial(&[5])], DAY).unwrap();
        let joined = format!("\u{feff}{}\u{feff}{own}", pem.trim_end());
        let utf16: Vec<u8> = joined.encode_utf16().flat_map(u16::to_le_bytes).collect();
        for file in [joined.as_bytes(), &utf16] {
            assert_eq!(read(file, anchors).unwrap().serials, [serial(&[5])]);
        }
        let empty = "-----BEGIN CERTIFICATE-----\nMAA=\n-----END CERTIFICATE-----\n";
        for (file, cause) in [
            (own.to_owned(), "holds a certificate"),
            (format!("{pem}{own}{}", own.split_at(99).0), "PEM block 3"),
            (format!("{pem}{own}{empty}"), "certificate 2 in the list's"),
            (format!("{pem}{}", own.repeat(CHAIN_MAX + 1)), "more than"),
        ] {
            let error = read(file.as_bytes(), anchors).unwrap_err().to_string();
            assert!(error.contains(cause), "{cause}: {error}");
        }
    }

    #[test]
    fn file_with_two_crls_is_rejected_rather_than_read_in_part() {
        let authority = Authority::create("test card CA", VALIDITY).unwrap();
        let lists = [1, 2].map(|number| authority.revoke(number, &[], DAY).unwrap());
        let refused = read(lists.concat().as_bytes(), authority.certificate_pem());
        assert_eq!(refused, Err(Error::SeveralLists));
    }

    proptest! {
        #[test]
        fn crl_with_a_flipped_bit_is_rejected_or_parses_to_the_same_content(at in 0_usize..300, bit in 0_u8..8) {
            let authority = Authority::create("test card CA", VALIDITY).unwrap();
            let pem = authority.revoke(7, &[serial(&[5])], DAY).unwrap();
            let mut der = pem::revocation_list(&pem).unwrap().0.to_vec();
            let before = read(&der, authority.certificate_pem()).unwrap();
            let at = at % der.len();
            if let Some(byte) = der.get_mut(at) {
                *byte ^= 1 << bit;
            }
            // A bit flip outside the signed part may still parse, but must not change the content.
            if let Ok(after) = read(&der, authority.certificate_pem()) {
                prop_assert_eq!(after, before);
            }
        }
    }
}
