//! Tests of signing and verification. `samples.json` was generated with Python's jwcrypto.

use super::opaque::OpaqueToken;
use super::*;
use crate::SeededEntropy;
use crate::keys::key_file;
use domain::UnixMs;
use domain::sso::authorization::AuthorizationId;

fn keyring(seed: u64) -> Keyring {
    Keyring::parse(&key_file::generate(UnixMs(0), &SeededEntropy::new(seed))).unwrap()
}

fn samples() -> Value {
    serde_json::from_str(include_str!("samples.json")).unwrap()
}

#[test]
fn a_signed_token_verifies_only_with_its_published_key() {
    let own = keyring(1);
    let key = generate(&own, 2).unwrap();
    let set = key_set([&key].into_iter(), true);
    let published = read_public_keys(set.as_bytes()).unwrap();
    for (index, algorithm) in [Algorithm::Rs256, Algorithm::Es256].into_iter().enumerate() {
        let text = sign(&own, &key, algorithm, "JWT", &json!({ "sub": "a" })).unwrap();
        let token = Jwt::parse(&text).unwrap();
        assert_eq!((token.text("sub"), token.typ()), (Some("a"), Some("JWT")));
        assert!(token.is_signed_by(&published[index].0));
        assert!(!token.is_signed_by(&published[1 - index].0));
        let other = BASE64URL_NOPAD.encode(br#"{"sub":"b"}"#);
        let altered = text.replace(text.split('.').nth(1).unwrap(), &other);
        assert!(
            !Jwt::parse(&altered)
                .unwrap()
                .is_signed_by(&published[index].0)
        );
    }
    assert!(!key_set([&key].into_iter(), false).contains("P-256"));
    let foreign = sign(&keyring(2), &key, Algorithm::Rs256, "JWT", &json!({}));
    assert_eq!(foreign, Err(Error::DamagedKey(2)));
    assert_eq!(generate(&own, 1), Err(Error::MissingKey(1)));
}

#[test]
fn another_librarys_keys_thumbprints_and_tokens_are_understood() {
    for sample in [&samples()["rsa"], &samples()["ec"]] {
        let pem = sample["pem"].as_str().unwrap();
        let keys = read_public_keys(pem.as_bytes()).unwrap();
        let saved = format!("\u{feff}{}", pem.replace('\n', "\r\n"));
        for file in [saved, sample["jwk"].to_string()] {
            assert_eq!(read_public_keys(file.as_bytes()).as_ref(), Ok(&keys));
        }
        let thumbprint = VerifyingKey::from_spki(&keys[0].0).unwrap().thumbprint();
        assert_eq!(thumbprint, sample["thumbprint"]);
        for token in sample["tokens"].as_array().unwrap() {
            assert!(
                Jwt::parse(token.as_str().unwrap())
                    .unwrap()
                    .is_signed_by(&keys[0].0)
            );
        }
    }
}

#[test]
fn private_weak_and_missing_keys_are_refused() {
    let samples = samples();
    for (file, error) in [
        (samples["short"].as_str().unwrap(), Error::UnsupportedKey),
        (r#"{"kty":"EC","d":"AA"}"#, Error::PrivateKey),
        ("-----BEGIN EC PRIVATE KEY-----", Error::PrivateKey),
        (r#"{"keys":[]}"#, Error::NoPublicKey),
        ("", Error::NoPublicKey),
    ] {
        assert_eq!(read_public_keys(file.as_bytes()), Err(error), "{file}");
    }
}

#[test]
fn unsigned_symmetric_and_critical_tokens_are_refused() {
    for header in [
        r#"{"alg":"none"}"#,
        r#"{"alg":"HS256"}"#,
        r#"{"alg":"RS256","crit":["b64"]}"#,
    ] {
        let text = format!("{}.e30.", BASE64URL_NOPAD.encode(header.as_bytes()));
        assert_eq!(Jwt::parse(&text).err(), Some(Error::Algorithm), "{header}");
    }
}

#[test]
fn an_opaque_token_names_its_authorization_and_has_its_own_hash() {
    let (id, entropy) = (AuthorizationId([7; 16]), SeededEntropy::new(1));
    let [one, other] = [(); 2].map(|()| OpaqueToken::generate(id, &entropy));
    let parsed = OpaqueToken::parse(&one.reveal()).unwrap();
    assert_eq!((parsed.id(), parsed.digest()), (id, one.digest()));
    assert_ne!(one.digest(), other.digest());
    assert!(OpaqueToken::parse(&(one.reveal() + "A")).is_none());
}
