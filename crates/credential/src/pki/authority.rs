//! Certificate authorities for a new cluster and the demo: one each for nodes, cards and each kind
//! of caller.
//!
//! An installation can use its own PKI instead. Callers pass in each validity period, because two
//! clocks apply: TLS uses the real clock, and card logins use the cluster's, which may be
//! simulated. Generated keys are ECDSA P-256.

use std::net::IpAddr;
use std::time::Duration;

use rcgen::{
    BasicConstraints, Certificate, CertificateParams, CertificateRevocationListParams,
    DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyIdMethod, KeyUsagePurpose,
    RevokedCertParams, SerialNumber,
};
use ring::rand::SystemRandom;
use rustls_pki_types::CertificateDer;
use time::OffsetDateTime;
use zeroize::Zeroizing;

use domain::UnixMs;
use domain::auth::revocation::Serial;
use domain::primitives::id::{CardNumber, ClusterId, NodeId};
use domain::topology::cluster::KeyPin;

use crate::pki::certificate::{self, Holder, Identity};
use crate::pki::key::{self, PrivateKey, PublicKey};
use crate::pki::subject::Subject;

/// The OID of X.520's `serialNumber` attribute, which holds the card number in a smartcard's
/// certificate.
pub(crate) const SERIAL_NUMBER_OID: [u64; 4] = [2, 5, 4, 5];

/// The latest time that a certificate can express: the end of the year 9999.
const END_OF_TIME: UnixMs = UnixMs(253_402_300_799_000);

/// An error from creating or loading a certificate.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// An error from `rcgen`.
    #[error("cannot create the certificate: {0}")]
    Rcgen(#[from] rcgen::Error),
    /// A new or loaded certificate cannot be parsed.
    #[error(transparent)]
    Certificate(#[from] certificate::Error),
    /// An authority's key cannot be read.
    #[error(transparent)]
    Key(#[from] key::Error),
    /// An authority's key and certificate do not belong together.
    #[error("the CA's private key does not belong to its certificate")]
    KeyMismatch,
    /// The validity period is empty, or ends too late.
    #[error("a certificate must expire after its start time and before the year 10000")]
    Validity,
    /// A name is not valid in a certificate.
    #[error("\"{0}\" is not a valid name for a certificate")]
    Name(String),
}

/// A certificate's validity period, with a precision of one second.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Validity {
    /// The start of the period, inclusive.
    pub not_before: UnixMs,
    /// The end of the period, inclusive.
    pub not_after: UnixMs,
}

/// A newly issued certificate with its private key.
pub struct IssuedCertificate {
    /// The certificate.
    pub certificate: CertificateDer<'static>,
    /// The certificate as PEM.
    pub certificate_pem: String,
    /// The private key as PEM (PKCS #8). It is secret.
    pub key_pem: Zeroizing<String>,
    /// The fingerprint of the public key, used to register the holder.
    pub key: KeyPin,
}

/// A certificate authority (CA).
pub struct Authority {
    certificate: CertificateDer<'static>,
    certificate_pem: String,
    chain_pem: String,
    issuer: Issuer<'static, PrivateKey>,
}

/// The authorities of a cluster, one for each use.
pub struct Authorities {
    /// Signs node certificates. Trusted by the peer listener, and by clients to verify servers.
    pub peer: Authority,
    /// Signs front-end certificates. Trusted by the front listener.
    pub front: Authority,
    /// Signs back-end certificates. Trusted by the back listener.
    pub back: Authority,
    /// Signs operator certificates. Trusted by the operator listener.
    pub operator: Authority,
    /// Signs smartcards.
    pub card: Authority,
}

impl Authorities {
    /// Creates the CAs for a new cluster.
    ///
    /// # Errors
    /// [`Error`].
    pub fn create(cluster_name: &str, validity: Validity) -> Result<Self, Error> {
        let make = |what: &str| Authority::create(&format!("{cluster_name} {what} CA"), validity);
        Ok(Self {
            peer: make("peer")?,
            front: make("front end")?,
            back: make("back end")?,
            operator: make("operator")?,
            card: make("card")?,
        })
    }
}

impl Authority {
    /// Creates a self-signed CA that can sign only end-entity certificates.
    ///
    /// # Errors
    /// [`Error`].
    pub fn create(name: &str, validity: Validity) -> Result<Self, Error> {
        Self::self_signed(name, validity, BasicConstraints::Constrained(0))
    }

    /// Creates a self-signed CA that can also sign intermediate CAs.
    ///
    /// # Errors
    /// [`Error`].
    pub fn create_root(name: &str, validity: Validity) -> Result<Self, Error> {
        Self::self_signed(name, validity, BasicConstraints::Unconstrained)
    }

    /// Creates an intermediate CA under this one. It can sign further intermediates.
    ///
    /// # Errors
    /// [`Error`].
    pub fn create_intermediate(&self, name: &str, validity: Validity) -> Result<Self, Error> {
        let params = authority_params(name, validity, BasicConstraints::Unconstrained)?;
        let key = PrivateKey::generate()?;
        let certificate = params.signed_by(&key, &self.issuer)?;
        let chain_pem = format!("{}{}", certificate.pem(), self.chain_pem);
        Ok(Self {
            chain_pem,
            ..Self::from_parts(&certificate, params, key)
        })
    }

    fn self_signed(
        name: &str,
        validity: Validity,
        constraints: BasicConstraints,
    ) -> Result<Self, Error> {
        let params = authority_params(name, validity, constraints)?;
        let key = PrivateKey::generate()?;
        let certificate = params.self_signed(&key)?;
        Ok(Self::from_parts(&certificate, params, key))
    }

    fn from_parts(certificate: &Certificate, params: CertificateParams, key: PrivateKey) -> Self {
        Self {
            certificate: certificate.der().clone(),
            certificate_pem: certificate.pem(),
            chain_pem: String::new(),
            issuer: Issuer::new(params, key),
        }
    }

    /// Loads an authority from its key and the first certificate of a PEM text.
    ///
    /// # Errors
    /// If either cannot be read, or they do not belong together.
    pub fn load(certificate_pem: &str, key_pem: &str) -> Result<Self, Error> {
        let certificate = certificate::first_from_pem(certificate_pem)?;
        let key = PrivateKey::from_pem(key_pem)?;
        if key.public().pin() != certificate::spki_fingerprint(&certificate)? {
            return Err(Error::KeyMismatch);
        }
        Ok(Self {
            issuer: Issuer::from_ca_cert_der(&certificate, key)?,
            certificate,
            certificate_pem: certificate_pem.to_owned(),
            chain_pem: String::new(),
        })
    }

    /// The CA's certificate.
    #[must_use]
    pub fn certificate(&self) -> &CertificateDer<'static> {
        &self.certificate
    }

    /// The certificate as PEM.
    #[must_use]
    pub fn certificate_pem(&self) -> &str {
        &self.certificate_pem
    }

    /// This CA's certificate chain as PEM, without the root; empty for a root. It is appended to
    /// the cards and revocation lists that this CA signs.
    #[must_use]
    pub fn chain_pem(&self) -> &str {
        &self.chain_pem
    }

    /// The private key as PEM. It is secret, and must not be copied to the nodes.
    #[must_use]
    pub fn key_pem(&self) -> &str {
        self.issuer.key().pem()
    }

    /// Issues a node's certificate, for both server and client authentication. `names` and
    /// `addresses` are the DNS names and IP addresses that clients connect to.
    ///
    /// # Errors
    /// [`Error`].
    pub fn issue_node(
        &self,
        cluster: ClusterId,
        node: NodeId,
        names: &[&str],
        addresses: &[IpAddr],
        validity: Validity,
    ) -> Result<IssuedCertificate, Error> {
        let subject = Subject {
            names: names.iter().map(|name| (*name).to_owned()).collect(),
            addresses: addresses.to_vec(),
            ..Subject::new(Some(cluster), Holder::Node(node))
        };
        self.issue(&valid_for(subject.params()?, validity)?)
    }

    /// Issues a client-only certificate, for a front end, back end or operator.
    ///
    /// # Errors
    /// [`Error`].
    pub fn issue_client(
        &self,
        identity: &Identity,
        validity: Validity,
    ) -> Result<IssuedCertificate, Error> {
        let subject = Subject::new(Some(identity.cluster), identity.holder.clone());
        self.issue(&valid_for(subject.params()?, validity)?)
    }

    /// Issues a PEM certificate for an existing public key.
    ///
    /// # Errors
    /// [`Error`].
    pub fn certify(
        &self,
        subject: &Subject,
        key: &PublicKey,
        validity: Validity,
    ) -> Result<String, Error> {
        let mut params = valid_for(subject.params()?, validity)?;
        // Use a random serial number. rcgen would derive it from the key, so a renewed certificate
        // would repeat the old number.
        let serial = ring::rand::generate::<[u8; 16]>(&SystemRandom::new());
        let serial = serial.map_err(|_| rcgen::Error::RingUnspecified)?.expose();
        params.serial_number = Some(SerialNumber::from_slice(&serial));
        Ok(params.signed_by(key.info(), &self.issuer)?.pem())
    }

    /// Issues a card's certificate, with the card number as the subject's `serialNumber`.
    ///
    /// # Errors
    /// [`Error`].
    pub fn issue_card(
        &self,
        number: &CardNumber,
        name: &str,
        validity: Validity,
    ) -> Result<IssuedCertificate, Error> {
        let mut params = params(name, validity)?;
        params.distinguished_name.push(
            DnType::CustomDnType(SERIAL_NUMBER_OID.to_vec()),
            number.as_str(),
        );
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        self.issue(&params)
    }

    /// Issues a PEM revocation list with the given list number, revoked serials and validity.
    ///
    /// # Errors
    /// [`Error`].
    pub fn revoke(
        &self,
        number: u64,
        serials: &[Serial],
        validity: Validity,
    ) -> Result<String, Error> {
        let this_update = time(validity.not_before);
        let revoked = |serial: &Serial| RevokedCertParams {
            serial_number: SerialNumber::from_slice(serial.as_bytes()),
            revocation_time: this_update,
            reason_code: None,
            invalidity_date: None,
        };
        let list = CertificateRevocationListParams {
            this_update,
            next_update: time(validity.not_after),
            crl_number: SerialNumber::from(number),
            issuing_distribution_point: None,
            revoked_certs: serials.iter().map(revoked).collect(),
            key_identifier_method: KeyIdMethod::Sha256,
        };
        Ok(list.signed_by(&self.issuer)?.pem()?)
    }

    pub(crate) fn issue(&self, params: &CertificateParams) -> Result<IssuedCertificate, Error> {
        let key = PrivateKey::generate()?;
        let certificate = params.signed_by(&key, &self.issuer)?;
        Ok(IssuedCertificate {
            key: certificate::spki_fingerprint(certificate.der())?,
            certificate_pem: certificate.pem(),
            certificate: certificate.der().clone(),
            key_pem: Zeroizing::new(key.pem().to_owned()),
        })
    }
}

fn authority_params(
    name: &str,
    validity: Validity,
    constraints: BasicConstraints,
) -> Result<CertificateParams, Error> {
    let mut params = params(name, validity)?;
    params.is_ca = IsCa::Ca(constraints);
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    Ok(params)
}

pub(crate) fn params(name: &str, validity: Validity) -> Result<CertificateParams, Error> {
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);
    valid_for(params, validity)
}

fn valid_for(
    mut params: CertificateParams,
    validity: Validity,
) -> Result<CertificateParams, Error> {
    if validity.not_before >= validity.not_after || validity.not_after > END_OF_TIME {
        return Err(Error::Validity);
    }
    params.not_before = time(validity.not_before);
    params.not_after = time(validity.not_after);
    params.use_authority_key_identifier_extension = true;
    Ok(params)
}

/// Converts a time to `rcgen`'s type, truncated to whole seconds.
fn time(at: UnixMs) -> OffsetDateTime {
    rcgen::date_time_ymd(1970, 1, 1) + Duration::from_secs(at.0 / 1_000)
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use rustls_pki_types::{ServerName, UnixTime};
    use webpki::{EndEntityCert, KeyUsage, anchor_from_trusted_cert};

    use super::*;
    use domain::primitives::id::{FrontEndId, OperatorId};

    /// A validity period from 2020 to 2040.
    const VALIDITY: Validity = Validity {
        not_before: UnixMs(1_577_836_800_000),
        not_after: UnixMs(2_208_988_800_000),
    };
    const CLUSTER: ClusterId = ClusterId([7; 16]);

    fn verified(
        issued: &IssuedCertificate,
        anchor: &Authority,
        usage: KeyUsage,
        at_s: u64,
    ) -> Result<(), webpki::Error> {
        let anchors = [anchor_from_trusted_cert(anchor.certificate()).unwrap()];
        EndEntityCert::try_from(&issued.certificate)
            .unwrap()
            .verify_for_usage(
                webpki::ALL_VERIFICATION_ALGS,
                &anchors,
                &[],
                UnixTime::since_unix_epoch(Duration::from_secs(at_s)),
                usage,
                None,
                None,
            )
            .map(|_| ())
    }

    #[test]
    fn node_certificate_is_valid_as_server_and_client_for_its_names() {
        let authority = Authority::create("test peer CA", VALIDITY).unwrap();
        let issued = authority
            .issue_node(
                CLUSTER,
                NodeId(3),
                &["localhost", "tidemark"],
                &[IpAddr::V4(Ipv4Addr::LOCALHOST)],
                VALIDITY,
            )
            .unwrap();
        let now_s = 1_700_000_000;
        verified(&issued, &authority, KeyUsage::server_auth(), now_s).unwrap();
        verified(&issued, &authority, KeyUsage::client_auth(), now_s).unwrap();
        let certificate = EndEntityCert::try_from(&issued.certificate).unwrap();
        for name in ["localhost", "tidemark", "127.0.0.1"] {
            let name = ServerName::try_from(name).unwrap();
            certificate.verify_is_valid_for_subject_name(&name).unwrap();
        }
        let peer = certificate::peer(&issued.certificate).unwrap();
        assert_eq!(peer.identity.holder, Holder::Node(NodeId(3)));
        assert_eq!(peer.identity.cluster, CLUSTER);
        assert_eq!(peer.key, issued.key);
    }

    #[test]
    fn certificate_is_valid_only_within_its_validity_period() {
        let authority = Authority::create("test peer CA", VALIDITY).unwrap();
        let issued = authority
            .issue_node(CLUSTER, NodeId(3), &["localhost"], &[], VALIDITY)
            .unwrap();
        let at = |at_s| verified(&issued, &authority, KeyUsage::server_auth(), at_s);
        assert!(at(1_577_836_799).is_err());
        assert_eq!(at(1_577_836_800), Ok(()));
        assert_eq!(at(2_208_988_800), Ok(()));
        assert!(at(2_208_988_801).is_err());
    }

    #[test]
    fn client_certificate_is_valid_only_as_client_and_under_its_own_ca() {
        let authorities = Authorities::create("test", VALIDITY).unwrap();
        let identity = Identity {
            cluster: CLUSTER,
            holder: Holder::FrontEnd(FrontEndId::parse("ccms-web").unwrap()),
        };
        let issued = authorities.front.issue_client(&identity, VALIDITY).unwrap();
        let now_s = 1_700_000_000;
        let check = |anchor, usage| verified(&issued, anchor, usage, now_s);
        assert_eq!(check(&authorities.front, KeyUsage::client_auth()), Ok(()));
        assert!(check(&authorities.front, KeyUsage::server_auth()).is_err());
        for other in [&authorities.back, &authorities.operator, &authorities.peer] {
            assert!(check(other, KeyUsage::client_auth()).is_err());
        }
        assert_eq!(
            certificate::peer(&issued.certificate).unwrap().identity,
            identity
        );
    }

    #[test]
    fn ca_loaded_from_pem_issues_valid_certificates() {
        let made = Authority::create("test operator CA", VALIDITY).unwrap();
        let loaded = Authority::load(made.certificate_pem(), made.key_pem()).unwrap();
        let identity = Identity {
            cluster: CLUSTER,
            holder: Holder::Operator(OperatorId::parse("li.wei").unwrap()),
        };
        let issued = loaded.issue_client(&identity, VALIDITY).unwrap();
        assert_eq!(
            verified(&issued, &made, KeyUsage::client_auth(), 1_700_000_000),
            Ok(())
        );
        let again = loaded.issue_client(&identity, VALIDITY).unwrap();
        assert_ne!(issued.key, again.key);
    }

    #[test]
    fn invalid_validity_period_or_name_is_rejected() {
        let backwards = Validity {
            not_before: VALIDITY.not_after,
            not_after: VALIDITY.not_before,
        };
        let endless = Validity {
            not_after: UnixMs(u64::MAX),
            ..VALIDITY
        };
        for validity in [backwards, endless] {
            let made = Authority::create("test", validity);
            assert!(matches!(made.err(), Some(Error::Validity)));
        }
        let authority = Authority::create("test", VALIDITY).unwrap();
        let issued = authority.issue_node(CLUSTER, NodeId(1), &["größe"], &[], VALIDITY);
        assert!(matches!(issued.err(), Some(Error::Name(_))));
    }
}
