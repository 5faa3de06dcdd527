//! Reads the key that an administrator pastes for a machine.

use domain::Digest;
use domain::sso::client::PublicKey;

use super::Error;
use super::public_key::{VerifyingKey, keys_in_json, keys_in_pem};

/// Maximum length of the pasted text. It has room for a chain of certificates.
pub const TEXT_BYTES_MAX: usize = 16 * 1024;
const RSA_BITS_MIN: usize = 2_048;

/// The reason why a text is no machine's key. It never quotes the text.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum KeyError {
    /// The text holds a private key.
    #[error(
        "a public key, but this is a private key. It was not stored. If anybody else has seen it, \
         generate a new one; then paste only its public half, as `openssl pkey -in FILE -pubout` prints it"
    )]
    Private,
    /// The text holds no key in a known form.
    #[error(
        "a PEM public key that starts with -----BEGIN PUBLIC KEY-----, a PEM certificate or a JWK"
    )]
    Unreadable,
    /// The text is PEM, but cannot be read in full.
    #[error(
        "a whole key or certificate, such as one from -----BEGIN PUBLIC KEY----- to its END \
         line, but {0}"
    )]
    Pem(decode::pem::Error),
    /// The text holds several keys.
    #[error("one key, but this text has several")]
    Several,
    /// The key's type or size is not supported.
    #[error("an undamaged key of type P-256, Ed25519, or RSA with 2048 to 8192 bits")]
    Unsupported,
}

/// Reads one public key, and returns it in canonical form, so that every spelling has the same id.
///
/// # Errors
/// If the text holds a private key, an unsupported key, several keys or none.
pub fn read(text: &str) -> Result<PublicKey, KeyError> {
    let text = typed_text::trim(text);
    let words: Vec<_> = text.split_whitespace().collect();
    if words.join(" ").contains("PRIVATE KEY") || text.contains("Private-Lines:") {
        return Err(KeyError::Private);
    }
    let keys = if text.len() > TEXT_BYTES_MAX {
        Err(Error::NoPublicKey)
    } else if text.starts_with('{') {
        keys_in_json(text)
    } else {
        keys_in_pem(text)
    };
    let keys = keys.map_err(|error| {
        if error == Error::PrivateKey {
            KeyError::Private
        } else if let Error::Pem(cause) = error {
            KeyError::Pem(cause)
        } else {
            KeyError::Unreadable
        }
    })?;
    match keys.as_slice() {
        [] => Err(KeyError::Unreadable),
        [Some(key)] if rsa_bits(key).is_none_or(|bits| bits >= RSA_BITS_MIN) => {
            Ok(PublicKey(key.to_spki()))
        }
        [_] => Err(KeyError::Unsupported),
        _ => Err(KeyError::Several),
    }
}

fn rsa_bits(key: &VerifyingKey) -> Option<usize> {
    let VerifyingKey::Rsa { n, .. } = key else {
        return None;
    };
    Some(n.len() * 8 - n.first()?.leading_zeros() as usize)
}

/// Returns the key's id, which `openssl pkey -pubout -outform DER | sha256sum` prints too.
#[must_use]
pub fn id(key: &PublicKey) -> Digest {
    crate::digest::sha256(&key.0)
}

/// Returns the key's type for people, such as `RSA 3072`.
#[must_use]
pub fn type_name(key: &PublicKey) -> String {
    let parsed = VerifyingKey::from_spki(&key.0);
    match (&parsed, parsed.as_ref().and_then(rsa_bits)) {
        (_, Some(bits)) => format!("RSA {bits}"),
        (Some(VerifyingKey::Ed25519(_)), _) => "Ed25519".to_owned(),
        (Some(_), _) => "P-256".to_owned(),
        (None, _) => String::new(),
    }
}

#[cfg(test)]
mod tests {
    use data_encoding::{BASE64, BASE64URL_NOPAD};
    use rcgen::{CertificateParams, KeyPair, PublicKeyData, SigningKey};
    use serde_json::json;

    use super::*;
    use crate::jose::{Jwt, check_public_key, read_public_keys};

    fn rsa_jwk(modulus: &[u8]) -> String {
        json!({ "kty": "RSA", "n": BASE64URL_NOPAD.encode(modulus), "e": "AQAB" }).to_string()
    }

    #[test]
    fn every_spelling_of_a_key_has_one_id() {
        let pair = KeyPair::generate_for(&rcgen::PKCS_ED25519).unwrap();
        let pem = pair.public_key_pem();
        let certificate = CertificateParams::default().self_signed(&pair).unwrap();
        let x = BASE64URL_NOPAD.encode(pair.public_key_raw());
        let jwk = json!({ "kty": "OKP", "crv": "Ed25519", "x": x, "kid": "any" });
        for text in [
            pem.clone(),
            format!("\u{feff}{}", pem.replace('\n', "\r\n")),
            pem.replace('\n', " "),
            pem.replace(' ', "\u{a0}"),
            format!(
                "Here it is:\n\n    {}\nRegards",
                pem.replace('\n', "\n    ")
            ),
            certificate.pem(),
            jwk.to_string(),
            json!({ "keys": [jwk] }).to_string(),
        ] {
            let key = read(&text).unwrap();
            assert_eq!(key.0, pair.subject_public_key_info(), "{text}");
            assert_eq!(type_name(&key), "Ed25519");
        }
        let padded = [&[0][..], &[0x81; 256]].concat();
        assert_eq!(read(&rsa_jwk(&padded)), read(&rsa_jwk(&[0x81; 256])));
        assert_eq!(type_name(&read(&rsa_jwk(&padded)).unwrap()), "RSA 2048");
    }

    #[test]
    fn each_unusable_text_has_its_cause() {
        let pair = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        let (public, private) = (pair.public_key_pem(), pair.serialize_pem());
        let p384 = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P384_SHA384).unwrap();
        for (text, cause) in [
            (private.clone(), KeyError::Private),
            (format!("{public}{private}"), KeyError::Private),
            (private.replace(' ', "\u{a0}"), KeyError::Private),
            (
                json!({ "kty": "EC", "d": "AA" }).to_string(),
                KeyError::Private,
            ),
            (BASE64.encode(&pair.serialize_der()), KeyError::Unreadable),
            (String::new(), KeyError::Unreadable),
            (public.repeat(2), KeyError::Several),
            (p384.public_key_pem(), KeyError::Unsupported),
            (rsa_jwk(&[0x41; 256]), KeyError::Unsupported),
            (
                json!({ "kty": "oct", "k": "AA" }).to_string(),
                KeyError::Unsupported,
            ),
        ] {
            assert_eq!(read(&text), Err(cause), "{text}");
        }
        let cut_off = read(&format!("{public}{}", public.split_at(60).0)).unwrap_err();
        assert!(cut_off.to_string().contains("PEM block 2"), "{cut_off}");
    }

    #[test]
    fn ed25519_signs_under_both_names_and_only_for_machines() {
        let [pair, other] = [(); 2].map(|()| KeyPair::generate_for(&rcgen::PKCS_ED25519).unwrap());
        let key = read(&pair.public_key_pem()).unwrap();
        for (name, is_valid) in [("EdDSA", true), ("Ed25519", true), ("ES256", false)] {
            let header = BASE64URL_NOPAD.encode(json!({ "alg": name }).to_string().as_bytes());
            let signed = format!("{header}.e30");
            let signature = BASE64URL_NOPAD.encode(&pair.sign(signed.as_bytes()).unwrap());
            let token = Jwt::parse(&format!("{signed}.{signature}")).unwrap();
            assert_eq!(token.is_signed_by(&key.0), is_valid);
            assert!(!token.is_signed_by(&other.subject_public_key_info()));
        }
        assert!(check_public_key(&key).is_err());
        assert!(read_public_keys(pair.public_key_pem().as_bytes()).is_err());
    }
}
