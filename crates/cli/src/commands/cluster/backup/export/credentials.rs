//! Converts a stored password hash or app to Keycloak's credential. No error quotes their data.

use credential::keys::associated::AssociatedData;
use credential::keys::keyring::Keyring;
use credential::otp::app::App;
use credential::password::Verifier;
use credential::password::portable::{PortableHash, PortableScheme};
use data_encoding::BASE64;
use domain::AccountId;
use domain::auth::authenticator::Label;
use domain::auth::factor::{Ciphertext, Method, Password};
use domain::auth::totp::STEP_MS;
use serde_json::{Value, json};

use crate::exit::Failure;

/// Returns `None` if Keycloak lacks the hash's function.
pub(super) fn password(
    keyring: &Keyring,
    account: &AccountId,
    password: &Password,
) -> Result<Option<Value>, Failure> {
    let row = AssociatedData::verifier(account, Method::Otp);
    let text = keyring.decrypt(&password.verifier, &row).ok();
    let verifier = text.and_then(|text| Verifier::from_bytes(&text).ok());
    let verifier = verifier.ok_or_else(|| unreadable("password hash", account))?;
    Ok(verifier.portable().and_then(|hash| {
        let secret = json!({
            "value": BASE64.encode(hash.hash),
            "salt": BASE64.encode(hash.salt),
        });
        Some(json!({
            "type": "password",
            "createdDate": password.set_at.0,
            "secretData": secret.to_string(),
            "credentialData": hash_data(&hash)?.to_string(),
        }))
    }))
}

fn hash_data(hash: &PortableHash<'_>) -> Option<Value> {
    match hash.scheme {
        PortableScheme::Argon2 {
            variant,
            version,
            memory_kib,
            passes,
            lanes,
        } => Some(json!({
            "algorithm": "argon2",
            "hashIterations": passes,
            "additionalParameters": {
                "type": [variant.strip_prefix("argon2")?],
                "version": [if version == 16 { "1.0" } else { "1.3" }],
                "memory": [memory_kib.to_string()],
                "parallelism": [lanes.to_string()],
                "hashLength": [hash.hash.len().to_string()],
            },
        })),
        PortableScheme::Pbkdf2 { digest, iterations } => {
            let algorithm = match digest {
                "sha1" => "pbkdf2",
                "sha256" => "pbkdf2-sha256",
                "sha512" => "pbkdf2-sha512",
                _ => return None,
            };
            Some(json!({ "algorithm": algorithm, "hashIterations": iterations }))
        }
    }
}

/// Converts the person's app with this `number`, from 1.
pub(super) fn app(
    keyring: &Keyring,
    account: &AccountId,
    number: usize,
    label: &Label,
    seed: &Ciphertext,
) -> Result<Value, Failure> {
    let bytes = keyring.decrypt(seed, &AssociatedData::seed(account)).ok();
    let app = bytes.and_then(|bytes| App::from_bytes(&bytes).ok());
    let app = app.ok_or_else(|| unreadable("app", account))?;
    let (seed, parameters) = app.parts();
    let data = json!({
        "subType": "totp",
        "algorithm": format!("Hmac{}", parameters.algorithm.as_str()),
        "digits": parameters.digits.count(),
        "period": STEP_MS / 1_000,
        "counter": 0,
        "secretEncoding": "BASE32",
    });
    Ok(json!({
        "type": "otp",
        // Keycloak refuses two of a person's apps with one name.
        "userLabel": format!("App {number} {}", label.name).trim_end(),
        "createdDate": label.created_at.0,
        "secretData": json!({ "value": seed.text().as_str() }).to_string(),
        "credentialData": data.to_string(),
    }))
}

fn unreadable(what: &str, account: &AccountId) -> Failure {
    Failure::mismatch(format!(
        "cannot read the {what} of {account}; nothing was written"
    ))
    .next("export with the tidemark release that took the backup, or a later one")
}
