//! Converts Keycloak's passwords, apps and passkeys. No message quotes their data.

use std::collections::BTreeMap;

use credential::otp::app::App;
use credential::password::Verifier;
use credential::password::foreign::shorten_pbkdf2;
use credential::secret::Seed;
use credential::webauthn;
use data_encoding::BASE64_NOPAD;
use domain::auth::authenticator::AUTHENTICATORS_MAX;
use proto::admin::v1::ImportedPasskey;
use serde::Deserialize;
use zeroize::Zeroizing;

use super::{Realm, User};
use crate::AccountOptions;
use crate::person::{Person, printable};
use crate::spreadsheet::ReadError;

const DATA_BYTES_MAX: usize = 64 * 1024;
const DAMAGED: &str = "its data is missing or damaged";
const PASSWORDLESS: &str = "webauthn-passwordless";

/// Both kinds of data are JSON inside a string. Releases before 8 wrote the other fields instead.
#[derive(Default, Deserialize, Hash)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Credential {
    #[serde(rename = "type")]
    kind: String,
    temporary: bool,
    secret_data: Option<String>,
    credential_data: Option<String>,
    hashed_salted_value: Option<String>,
    salt: Option<String>,
    hash_iterations: Option<i64>,
    algorithm: Option<String>,
    digits: Option<u32>,
    period: Option<u32>,
}

#[derive(Deserialize)]
struct SecretData {
    value: String,
    salt: Option<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct HashData {
    algorithm: String,
    hash_iterations: i64,
    additional_parameters: Option<BTreeMap<String, Vec<String>>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct AppData {
    sub_type: String,
    digits: u32,
    period: u32,
    algorithm: String,
    secret_encoding: Option<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct PasskeyData {
    credential_id: String,
    credential_public_key: String,
    counter: u32,
}

fn parse<T: serde::de::DeserializeOwned>(text: Option<&str>) -> Result<T, &'static str> {
    let text = text.filter(|text| text.len() <= DATA_BYTES_MAX);
    serde_json::from_str(text.ok_or(DAMAGED)?).map_err(|_| DAMAGED)
}

/// Decodes base64 and base64url.
fn decode(text: &str) -> Result<Vec<u8>, &'static str> {
    let text = text
        .trim_end_matches('=')
        .replace('-', "+")
        .replace('_', "/");
    BASE64_NOPAD.decode(text.as_bytes()).map_err(|_| DAMAGED)
}

impl Credential {
    fn is_old_form(&self) -> bool {
        self.secret_data.is_none() && self.credential_data.is_none()
    }

    fn secret(&self) -> Result<SecretData, &'static str> {
        if !self.is_old_form() {
            return parse(self.secret_data.as_deref());
        }
        Ok(SecretData {
            value: self.hashed_salted_value.clone().ok_or(DAMAGED)?,
            salt: self.salt.clone(),
        })
    }

    fn hash_data(&self) -> Result<HashData, &'static str> {
        if !self.is_old_form() {
            return parse(self.credential_data.as_deref());
        }
        Ok(HashData {
            algorithm: self.algorithm.clone().ok_or(DAMAGED)?,
            hash_iterations: self.hash_iterations.ok_or(DAMAGED)?,
            additional_parameters: None,
        })
    }

    fn app_data(&self) -> Result<AppData, &'static str> {
        if !self.is_old_form() {
            return parse(self.credential_data.as_deref());
        }
        Ok(AppData {
            sub_type: self.kind.clone(),
            digits: self.digits.ok_or(DAMAGED)?,
            period: self.period.ok_or(DAMAGED)?,
            algorithm: self.algorithm.clone().ok_or(DAMAGED)?,
            secret_encoding: None,
        })
    }

    /// Returns the hash in PHC form.
    fn password(&self) -> Result<String, String> {
        let (secret, data) = (self.secret()?, self.hash_data()?);
        let (passes, parameters) = (
            data.hash_iterations,
            data.additional_parameters.unwrap_or_default(),
        );
        let parameter = |name: &str| {
            parameters
                .get(name)
                .and_then(|all| all.first())
                .ok_or(DAMAGED)
        };
        let phc = |scheme: String| {
            let salt = secret
                .salt
                .as_deref()
                .unwrap_or_default()
                .trim_end_matches('=');
            format!("${scheme}${salt}${}", secret.value.trim_end_matches('='))
        };
        let hash = match data.algorithm.as_str() {
            "argon2" => {
                let version = match parameter("version")?.as_str() {
                    "1.3" => 19,
                    "1.0" => 16,
                    _ => return Err(DAMAGED.to_owned()),
                };
                let (kind, memory, lanes) = (
                    parameter("type")?,
                    parameter("memory")?,
                    parameter("parallelism")?,
                );
                phc(format!(
                    "argon2{kind}$v={version}$m={memory},t={passes},p={lanes}"
                ))
            }
            name @ ("pbkdf2" | "pbkdf2-sha256" | "pbkdf2-sha512") => {
                phc(format!("{name}$i={passes}"))
            }
            "bcrypt" => secret.value.clone(),
            _ => return Err("its hash algorithm is not supported".to_owned()),
        };
        let hash = shorten_pbkdf2(&hash).map_or(hash, |short| short.to_string());
        Verifier::parse(&hash).map_err(|error| error.to_string())?;
        Ok(hash)
    }

    /// Returns the secret in the form of the column `totp_secret`.
    fn app(&self) -> Result<String, &'static str> {
        let (secret, data) = (self.secret()?, self.app_data()?);
        if data.sub_type != "totp" || data.period != 30 {
            return Err("only codes that change every 30 seconds are supported");
        }
        let seed = match data.secret_encoding {
            None => Seed::from_bytes(Zeroizing::new(secret.value.into_bytes())),
            Some(name) if name.eq_ignore_ascii_case("base32") => Seed::parse(&secret.value),
            Some(_) => return Err("its secret has an unknown encoding"),
        };
        let seed = seed.map_err(|_| "its secret does not have 16 to 64 bytes")?;
        let algorithm = data.algorithm.to_ascii_lowercase();
        let algorithm = algorithm.strip_prefix("hmac").unwrap_or(&algorithm);
        let text = format!("{algorithm}:{}:{}", data.digits, *seed.text());
        match App::parse(&text) {
            Ok(app) if app.is_standard() => Ok(seed.text().to_string()),
            Ok(_) => Ok(text),
            Err(_) => Err("only SHA-1, SHA-256 and SHA-512 with six or eight digits are supported"),
        }
    }

    fn passkey(&self, user: &User, rp_id: &str) -> Result<ImportedPasskey, &'static str> {
        let data: PasskeyData = parse(self.credential_data.as_deref())?;
        let key = ImportedPasskey {
            credential_id: decode(&data.credential_id)?,
            public_key: decode(&data.credential_public_key)?,
            rp_id: rp_id.to_ascii_lowercase(),
            user_handle: user.id.clone().into_bytes(),
            counter: data.counter,
            verifies_user: self.kind == PASSWORDLESS,
        };
        let is_usable =
            webauthn::is_importable(&key.credential_id, &key.public_key, &key.user_handle);
        is_usable
            .then_some(key)
            .ok_or("it is not a valid ES256, EdDSA or RS256 key")
    }

    fn rp_id<'a>(
        &self,
        realm: &'a Realm,
        options: &'a AccountOptions,
    ) -> Result<&'a str, ReadError> {
        let rp_id = match self.kind == PASSWORDLESS {
            true => &realm.web_authn_policy_passwordless_rp_id,
            false => &realm.web_authn_policy_rp_id,
        };
        let rp_id = Some(rp_id)
            .filter(|id| !id.is_empty())
            .or(options.passkey_rp_id.as_ref());
        rp_id.map(String::as_str).ok_or_else(|| {
            ReadError::new(
                "the realm has passkeys, but does not name their host",
                "add --passkey-rp-id with the host of Keycloak's login page, or drop them with \
                 --column passkeys=",
            )
        })
    }
}

/// Adds the user's credentials to the person, and a finding for each that cannot be kept.
pub(super) fn read(
    person: &mut Person,
    user: &User,
    realm: &Realm,
    options: &AccountOptions,
) -> Result<(), ReadError> {
    let mut apps = Vec::new();
    let is_temporary = user
        .required_actions
        .iter()
        .any(|name| name == "UPDATE_PASSWORD");
    for credential in &user.credentials {
        let is_full = apps.len() + person.row.passkeys.len() >= AUTHENTICATORS_MAX;
        let kind = match credential.kind.as_str() {
            "totp" | "hotp" => "otp",
            other => other,
        };
        match kind {
            "password" if options.header("password_hash").is_some() => {}
            "otp" if options.header("totp_secret").is_some() => {}
            "webauthn" | PASSWORDLESS if options.header("passkeys").is_some() => {}
            "password" if is_temporary || credential.temporary => {
                person.drops("the password: it had to be changed, so others may know it")
            }
            "password" if person.row.password_hash.is_empty() => match credential.password() {
                Ok(hash) => person.row.password_hash = hash,
                Err(why) => person.drops(format!("the password: {why}")),
            },
            "otp" | "webauthn" | PASSWORDLESS if is_full => person.drops(format!(
                "an authenticator beyond the first {AUTHENTICATORS_MAX}"
            )),
            "otp" => match credential.app() {
                Ok(secret) => apps.push(secret),
                Err(why) => person.drops(format!("an app: {why}")),
            },
            "webauthn" | PASSWORDLESS => {
                let rp_id = credential.rp_id(realm, options)?;
                match credential.passkey(user, rp_id) {
                    Ok(key) => person.row.passkeys.push(key),
                    Err(why) => person.drops(format!("a passkey: {why}")),
                }
            }
            other => person.drops(format!("a credential of type {}", printable(other))),
        }
    }
    person.row.totp_secret = apps.join(";");
    Ok(())
}
