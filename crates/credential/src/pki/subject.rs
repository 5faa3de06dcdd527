//! The names and key usages in a node's or caller's certificate. Also builds certificate requests.

use std::net::IpAddr;

use rcgen::string::Ia5String;
use rcgen::{
    CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, KeyUsagePurpose, SanType,
};
use x509_parser::extensions::GeneralName;

use domain::primitives::id::ClusterId;

use crate::pki::authority::Error;
use crate::pki::certificate::{self, Holder, Identity};
use crate::pki::key::PrivateKey;

/// The identity and names to put in a certificate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Subject {
    /// The cluster. `None` only in a request made before the cluster exists.
    pub cluster: Option<ClusterId>,
    /// The role and id.
    pub holder: Holder,
    /// A node's DNS names.
    pub names: Vec<String>,
    /// A node's IP addresses.
    pub addresses: Vec<IpAddr>,
}

impl Subject {
    /// A subject without DNS names or addresses.
    #[must_use]
    pub fn new(cluster: Option<ClusterId>, holder: Holder) -> Self {
        Self {
            cluster,
            holder,
            names: Vec::new(),
            addresses: Vec::new(),
        }
    }

    /// The subject of a DER certificate, for renewing it.
    ///
    /// # Errors
    /// If the certificate cannot be read, or has no tidemark URI.
    pub fn from_certificate(der: &[u8]) -> Result<Self, certificate::Error> {
        let Identity { cluster, holder } = certificate::peer(der)?.identity;
        let mut subject = Self::new(Some(cluster), holder);
        let parsed = certificate::parse(der)?;
        let names = parsed.subject_alternative_name().ok().flatten();
        for name in names.iter().flat_map(|names| &names.value.general_names) {
            if let GeneralName::DNSName(name) = name {
                subject.names.push((*name).to_owned());
            } else if let GeneralName::IPAddress(bytes) = name {
                let v4 = <[u8; 4]>::try_from(*bytes).map(IpAddr::from);
                let v6 = <[u8; 16]>::try_from(*bytes).map(IpAddr::from);
                subject.addresses.extend(v4.or(v6).ok());
            }
        }
        Ok(subject)
    }

    /// A PEM certificate request (PKCS #10) with every name and usage that tidemark needs.
    ///
    /// # Errors
    /// If a name is invalid, or signing fails.
    pub fn request(&self, key: &PrivateKey) -> Result<String, Error> {
        Ok(self.params()?.serialize_request(key)?.pem()?)
    }

    pub(crate) fn params(&self) -> Result<CertificateParams, Error> {
        let mut params = CertificateParams::default();
        params.distinguished_name = DistinguishedName::new();
        let name = self.holder.to_string();
        params.distinguished_name.push(DnType::CommonName, name);
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        if let Some(cluster) = self.cluster {
            let holder = self.holder.clone();
            let uri = ia5(&Identity { cluster, holder }.to_string())?;
            params.subject_alt_names.push(SanType::URI(uri));
        }
        if matches!(self.holder, Holder::Node(_)) {
            let usages = &mut params.extended_key_usages;
            usages.push(ExtendedKeyUsagePurpose::ServerAuth);
            for name in &self.names {
                params.subject_alt_names.push(SanType::DnsName(ia5(name)?));
            }
            let addresses = self.addresses.iter().copied().map(SanType::IpAddress);
            params.subject_alt_names.extend(addresses);
        }
        Ok(params)
    }
}

fn ia5(text: &str) -> Result<Ia5String, Error> {
    Ia5String::try_from(text).map_err(|_| Error::Name(text.to_owned()))
}
