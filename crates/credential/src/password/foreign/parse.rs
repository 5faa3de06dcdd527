//! Parses the text forms in which frameworks and directories store password hashes.

use std::num::NonZeroU32;
use std::ops::RangeInclusive;

use argon2_rust::params::MIN_SALT_LENGTH;
use argon2_rust::{Algorithm, Argon2, Version};
use data_encoding::{BASE64_NOPAD, HEXLOWER_PERMISSIVE, Specification};
use ring::{digest, pbkdf2};
use zeroize::Zeroizing;

use crate::password::memory::library_params;

use super::{
    ARGON2_LANES_MAX, ARGON2_MEMORY_KIB_MAX, ARGON2_PASSES_MAX, ARGON2_WORK_KIB_MAX,
    BCRYPT_COST_MAX, ForeignHash, HashError, PBKDF2_ITERATIONS_MAX, Pbkdf2Function, Scheme,
};
use crate::password::phc::{HASH_BYTES_MAX, HASH_BYTES_MIN, TEXT_BYTES_MAX};

const HASH_BYTES: RangeInclusive<usize> = HASH_BYTES_MIN..=HASH_BYTES_MAX;
const BCRYPT_ALPHABET: &str = "./ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789";
const BCRYPT_COST_MIN: u32 = 4;

const BAD_ARGON2: HashError = HashError::Damaged("Argon2");
const BAD_BCRYPT: HashError = HashError::Damaged("bcrypt");
const BAD_PBKDF2: HashError = HashError::Damaged("PBKDF2");
const BAD_SSHA: HashError = HashError::Damaged("salted SHA");

type Parsed = Result<ForeignHash, HashError>;

impl ForeignHash {
    pub(crate) fn parse(text: &str) -> Parsed {
        if text.len() > TEXT_BYTES_MAX {
            return Err(HashError::TooLong);
        }
        if let Some((tag, rest)) = text.strip_prefix('{').and_then(|text| text.split_once('}')) {
            return tagged(&tag.to_ascii_lowercase(), rest);
        }
        match text.split_once('$').ok_or(HashError::UnknownScheme)? {
            // Django puts the name of its hasher first.
            ("" | "argon2", rest) => modular(rest),
            ("bcrypt", rest) => bcrypt(rest.strip_prefix('$').ok_or(BAD_BCRYPT)?, false),
            ("bcrypt_sha256", rest) => bcrypt(rest.strip_prefix('$').ok_or(BAD_BCRYPT)?, true),
            (name, rest) => pbkdf2_with_text_salt(name, rest),
        }
    }

    fn new(scheme: Scheme, salt: Vec<u8>, hash: Vec<u8>) -> Self {
        let hash = Zeroizing::new(hash);
        Self { scheme, salt, hash }
    }
}

/// Parses `{TAG}…`, as written by LDAP directories, Dovecot and Spring Security.
fn tagged(tag: &str, rest: &str) -> Parsed {
    match tag {
        "ssha" => salted_digest(&digest::SHA1_FOR_LEGACY_USE_ONLY, rest),
        "ssha256" => salted_digest(&digest::SHA256, rest),
        "ssha384" => salted_digest(&digest::SHA384, rest),
        "ssha512" => salted_digest(&digest::SHA512, rest),
        "crypt" | "bcrypt" | "blf-crypt" | "argon2" | "argon2i" | "argon2id" => {
            modular(rest.strip_prefix('$').ok_or(HashError::UnknownScheme)?)
        }
        other => pbkdf2_with_base64_salt(other, rest),
    }
}

/// Parses the modular crypt and PHC forms, after their leading `$`.
fn modular(text: &str) -> Parsed {
    let (id, rest) = text.split_once('$').unwrap_or((text, ""));
    match id {
        "argon2id" => argon2(Algorithm::Argon2id, rest),
        "argon2i" => argon2(Algorithm::Argon2i, rest),
        "argon2d" => argon2(Algorithm::Argon2d, rest),
        "2a" | "2b" | "2y" => bcrypt(text, false),
        other => pbkdf2_with_base64_salt(other, rest),
    }
}

/// Parses `v=19$m=65536,t=3,p=4$salt$hash`. Hashes made by Argon2 version 16 may lack the `v=`
/// field.
fn argon2(algorithm: Algorithm, text: &str) -> Parsed {
    let (version, rest) = match text.split_once('$') {
        Some(("v=19", rest)) => (Version::V0x13, rest),
        Some(("v=16", rest)) => (Version::V0x10, rest),
        _ => (Version::V0x10, text),
    };
    let [params, salt, hash] = split(rest, '$').ok_or(BAD_ARGON2)?;
    // Libraries differ in the order of the parameters.
    let params: [&str; 3] = split(params, ',').ok_or(BAD_ARGON2)?;
    let param = |key: &str, name, limit| {
        let value = params.iter().find_map(|param| param.strip_prefix(key));
        at_most(name, value.and_then(number).ok_or(BAD_ARGON2)?, limit)
    };
    let memory = param("m=", "the Argon2 memory in KiB", ARGON2_MEMORY_KIB_MAX)?;
    let passes = param("t=", "the number of Argon2 passes", ARGON2_PASSES_MAX)?;
    let lanes = param("p=", "the number of Argon2 lanes", ARGON2_LANES_MAX)?;
    at_most(
        "the Argon2 memory in KiB times passes",
        u64::from(memory) * u64::from(passes),
        ARGON2_WORK_KIB_MAX,
    )?;
    let salt = base64(salt).filter(|salt| salt.len() >= MIN_SALT_LENGTH as usize);
    let hash = base64(hash).filter(|hash| HASH_BYTES.contains(&hash.len()));
    let (salt, hash) = salt.zip(hash).ok_or(BAD_ARGON2)?;
    let params = library_params(memory, passes, lanes, hash.len()).map_err(|_| BAD_ARGON2)?;
    let scheme = Scheme::Argon2(Argon2::new(algorithm, version, params));
    Ok(ForeignHash::new(scheme, salt, hash))
}

/// Parses `2b$10$`, followed by 22 characters of salt and 31 of hash.
fn bcrypt(text: &str, prehashed: bool) -> Parsed {
    let Some(["2a" | "2b" | "2y", cost, rest]) = split(text, '$') else {
        return Err(BAD_BCRYPT);
    };
    let cost = number(cost).ok_or(BAD_BCRYPT)?;
    let cost = at_most("the bcrypt cost", cost, BCRYPT_COST_MAX)?;
    if cost < BCRYPT_COST_MIN || rest.len() != 22 + 31 {
        return Err(BAD_BCRYPT);
    }
    let mut specification = Specification::new();
    specification.symbols.push_str(BCRYPT_ALPHABET);
    // The salt's last character has unused bits. Accept any value there, because some libraries do
    // not zero them.
    specification.check_trailing_bits = false;
    let encoding = specification.encoding().map_err(|_| BAD_BCRYPT)?;
    let decode = |text: &str| encoding.decode(text.as_bytes()).map_err(|_| BAD_BCRYPT);
    let (salt, hash) = rest.split_at_checked(22).ok_or(BAD_BCRYPT)?;
    let scheme = Scheme::Bcrypt { cost, prehashed };
    Ok(ForeignHash::new(scheme, decode(salt)?, decode(hash)?))
}

/// Parses PHC's `i=29000,l=32$salt$hash` or passlib's `29000$salt$hash`. `id` names the digest.
fn pbkdf2_with_base64_salt(id: &str, text: &str) -> Parsed {
    let algorithm = match id {
        "pbkdf2" => pbkdf2_algorithm(Some("sha1"))?,
        other => pbkdf2_algorithm(other.strip_prefix("pbkdf2-"))?,
    };
    let [params, salt, hash] = split(text, '$').ok_or(BAD_PBKDF2)?;
    let (salt, hash) = base64(salt).zip(base64(hash)).ok_or(BAD_PBKDF2)?;
    let iterations = match params.split_once(",l=") {
        None => params,
        Some((iterations, length)) if length.parse() == Ok(hash.len()) => iterations,
        Some(_) => return Err(BAD_PBKDF2),
    };
    let iterations = iterations.strip_prefix("i=").unwrap_or(iterations);
    pbkdf2(algorithm, iterations, salt, hash)
}

/// Parses Django's `pbkdf2_sha256$600000$salt$base64` or Werkzeug's
/// `pbkdf2:sha256:600000$salt$hex`.
fn pbkdf2_with_text_salt(name: &str, text: &str) -> Parsed {
    if let Some(["pbkdf2", function, iterations]) = split(name, ':') {
        let algorithm = pbkdf2_algorithm(Some(function))?;
        let [salt, hash] = split(text, '$').ok_or(BAD_PBKDF2)?;
        let hash = HEXLOWER_PERMISSIVE.decode(hash.as_bytes());
        let hash = hash.map_err(|_| BAD_PBKDF2)?;
        return pbkdf2(algorithm, iterations, salt.into(), hash);
    }
    let algorithm = pbkdf2_algorithm(name.strip_prefix("pbkdf2_"))?;
    let [iterations, salt, hash] = split(text, '$').ok_or(BAD_PBKDF2)?;
    // Django always pads its base64. Requiring the padding detects a hash that a narrow database
    // column has truncated.
    let hash = data_encoding::BASE64.decode(hash.as_bytes());
    let hash = hash.map_err(|_| BAD_PBKDF2)?;
    pbkdf2(algorithm, iterations, salt.into(), hash)
}

fn pbkdf2_algorithm(function: Option<&str>) -> Result<Pbkdf2Function, HashError> {
    let (name, algorithm, block_bytes) = match function {
        Some("sha1") => ("sha1", pbkdf2::PBKDF2_HMAC_SHA1, 20),
        Some("sha256") => ("sha256", pbkdf2::PBKDF2_HMAC_SHA256, 32),
        Some("sha384") => ("sha384", pbkdf2::PBKDF2_HMAC_SHA384, 48),
        Some("sha512") => ("sha512", pbkdf2::PBKDF2_HMAC_SHA512, 64),
        _ => return Err(HashError::UnknownScheme),
    };
    Ok(Pbkdf2Function {
        name,
        algorithm,
        block_bytes,
    })
}

fn pbkdf2(algorithm: Pbkdf2Function, iterations: &str, salt: Vec<u8>, hash: Vec<u8>) -> Parsed {
    let iterations = at_most(
        "the number of PBKDF2 iterations",
        number(iterations).ok_or(BAD_PBKDF2)?,
        PBKDF2_ITERATIONS_MAX,
    )?;
    let iterations = NonZeroU32::new(iterations).ok_or(BAD_PBKDF2)?;
    if salt.is_empty() || !HASH_BYTES.contains(&hash.len()) {
        return Err(BAD_PBKDF2);
    }
    let scheme = Scheme::Pbkdf2(algorithm, iterations);
    Ok(ForeignHash::new(scheme, salt, hash))
}

/// Parses base64 of `digest(password + salt)` followed by the salt.
fn salted_digest(algorithm: &'static digest::Algorithm, text: &str) -> Parsed {
    let length = algorithm.output_len();
    // The salt comes last and has no fixed length, so a length check cannot detect truncation. Only
    // strict base64 decoding can.
    let mut hash = data_encoding::BASE64
        .decode(text.as_bytes())
        .ok()
        .filter(|bytes| bytes.len() > length)
        .ok_or(BAD_SSHA)?;
    let salt = hash.split_off(length);
    Ok(ForeignHash::new(
        Scheme::SaltedDigest(algorithm),
        salt,
        hash,
    ))
}

fn split<const N: usize>(text: &str, separator: char) -> Option<[&str; N]> {
    text.split(separator).collect::<Vec<_>>().try_into().ok()
}

fn number(text: &str) -> Option<u64> {
    let is_plain = text.bytes().all(|byte| byte.is_ascii_digit());
    text.parse().ok().filter(|_| is_plain)
}

pub(super) fn at_most(parameter: &'static str, found: u64, limit: u32) -> Result<u32, HashError> {
    let value = u32::try_from(found).ok().filter(|value| *value <= limit);
    value.ok_or(HashError::TooCostly {
        parameter,
        found,
        limit,
    })
}

/// Decodes base64 with or without padding, and passlib's variant with `.` for `+`.
fn base64(text: &str) -> Option<Vec<u8>> {
    let text = Zeroizing::new(text.trim_end_matches('=').replace('.', "+"));
    BASE64_NOPAD.decode(text.as_bytes()).ok()
}
