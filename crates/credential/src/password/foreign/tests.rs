//! Tests the verification of imported password hashes, using hashes made by the original libraries.

use super::{HashError, shorten_pbkdf2};
use crate::password::phc::Params;
use crate::password::{Memory, Verdict, Verifier, verify};
use crate::secret::Password;

/// Hashes of `TYPED`, made with Python's bcrypt, argon2-cffi, hashlib, passlib, Django and Werkzeug.
const VECTORS: &str = include_str!("vectors.txt");
/// A password that Unicode normalisation (NFKC) changes: it has a full-width comma and digits, and
/// a combining accent.
const TYPED: &str = "tide，１２ cafe\u{301}";
const ARGON2_TAIL: &str = "c29tZXNhbHQ$nf65EOgLrQMR/uIPnA4rEsF5h7TKyQwu9U1bMCHGi/4";
const BCRYPT_TAIL: &str = "MM6M4EEX44WPHh7AJUl4Su.CyBHiy9BIzHyt96Cp9MQTtRQ8qU3s2";
const PBKDF2_TAIL: &str = "salt$Mk6Yv22SwOGIS3zOs3/EMZEQtJl5ikA6mNRdZAXU2wo=";

fn verdict(hash: &str, typed: &str) -> Verdict {
    let verifier = Verifier::parse(hash).unwrap();
    let password = Password::parse_existing(typed).unwrap();
    verify(&password, &verifier, &mut Memory::default()).unwrap()
}

#[test]
fn every_supported_imported_hash_format_verifies_the_unnormalised_password_s21() {
    assert_eq!(VECTORS.lines().count(), 30);
    for hash in VECTORS.lines() {
        assert_eq!(verdict(hash, TYPED), Verdict::RightAsTyped, "{hash}");
        assert_eq!(verdict(hash, "tide，１３"), Verdict::Wrong, "{hash}");
        let verifier = Verifier::from_bytes(hash.as_bytes()).unwrap();
        assert!(verifier.needs_rehash(&Params::STANDARD), "{hash}");
    }
}

#[test]
fn imported_hash_verifies_a_password_outside_the_length_limits_for_new_passwords() {
    let short = "{SSHA}nY3XciKCG/gkt6gc1cJg5fs8Uo8nxDgH";
    assert_eq!(verdict(short, "abc"), Verdict::Right);
    let long = "{SSHA}da5Mf1EIrk3H2GhfFlSSBx6r1ddLCaF0";
    assert_eq!(verdict(long, &"long ".repeat(80)), Verdict::Right);
    assert_eq!(verdict(long, &"long ".repeat(79)), Verdict::Wrong);
}

#[test]
fn bcrypt_uses_the_first_72_bytes_and_ignores_unused_salt_bits() {
    let password = "0123456789".repeat(8);
    let hash = format!("$2b$04${BCRYPT_TAIL}");
    assert_eq!(verdict(&hash, &password), Verdict::Right);
    assert_eq!(verdict(&hash, &password[..71]), Verdict::Wrong);
    let unused_bits = hash.replace("4Su.", "4Sv.");
    assert_eq!(verdict(&unused_bits, &password), Verdict::Right);
}

#[test]
fn imported_hash_is_accepted_at_the_cost_limit_and_rejected_just_above_it() {
    let argon2 = |params: &str| format!("$argon2id$v=19${params}${ARGON2_TAIL}");
    let bcrypt = |cost: u32| format!("$2b${cost}${BCRYPT_TAIL}");
    let pbkdf2 = |iterations: u64| format!("pbkdf2_sha256${iterations}${PBKDF2_TAIL}");
    for (highest, above) in [
        (argon2("m=262144,t=1,p=1"), argon2("m=262145,t=1,p=1")),
        (argon2("m=262144,t=4,p=1"), argon2("m=262144,t=5,p=1")),
        (argon2("m=64,t=16,p=1"), argon2("m=64,t=17,p=1")),
        (argon2("m=256,t=1,p=16"), argon2("m=256,t=1,p=17")),
        (bcrypt(14), bcrypt(15)),
        (pbkdf2(2_000_000), pbkdf2(2_000_001)),
        (pbkdf2(1), pbkdf2((1 << 32) + 1)),
    ] {
        assert!(Verifier::parse(&highest).is_ok(), "{highest}");
        let error = Verifier::parse(&above).err().unwrap();
        assert!(matches!(error, HashError::TooCostly { .. }), "{above}");
    }
}

/// A hash of `password` with SHA-1 and 64 bytes, which are four blocks. It is right for 500,001
/// iterations.
fn long_sha1(iterations: u32) -> String {
    let hash =
        "73ipgWN00lox9sxhbBOnCPVZGnqk4PEMgulV91L8O9JVGvK/728msifym8I1tqK8APITdErf51tK8sQ3dKmMWA";
    format!("$pbkdf2$i={iterations}$c2FsdA${hash}")
}

#[test]
fn pbkdf2_cost_and_its_limit_count_the_blocks_of_output() {
    let cost = |hash: &str| Verifier::parse(hash).map(|one| one.pbkdf2_cost());
    assert_eq!(cost(&long_sha1(500_000)), Ok(Some(2_000_000)));
    let sha512 = long_sha1(500_001).replace("pbkdf2", "pbkdf2-sha512");
    assert_eq!(cost(&sha512), Ok(Some(500_001)));
    let above = cost(&long_sha1(500_001));
    assert!(matches!(
        above,
        Err(HashError::TooCostly {
            found: 2_000_004,
            ..
        })
    ));
    assert!(shorten_pbkdf2(&long_sha1(500_000)).is_none());
    assert!(shorten_pbkdf2(&long_sha1(2_000_001)).is_none());
}

#[test]
fn pbkdf2_hash_above_the_limit_verifies_by_its_first_block() {
    let hash = long_sha1(500_001);
    let short = shorten_pbkdf2(&hash).unwrap();
    assert_eq!(
        *short,
        "$pbkdf2-sha1$i=500001$c2FsdA$73ipgWN00lox9sxhbBOnCPVZGno"
    );
    assert_eq!(
        Verifier::parse(&short).unwrap().pbkdf2_cost(),
        Some(500_001)
    );

    let stored = Verifier::from_bytes(hash.as_bytes()).unwrap();
    assert_eq!(stored.pbkdf2_cost(), Some(500_001));
    let password = Password::parse_existing("password").unwrap();
    let verdict = verify(&password, &stored, &mut Memory::default());
    assert_eq!(verdict, Ok(Verdict::Right));
}

#[test]
fn damaged_and_unknown_hashes_are_refused() {
    for damaged in [
        format!("$2b$03${BCRYPT_TAIL}"),
        format!("$2b$10${}", &BCRYPT_TAIL[1..]),
        format!("$2b$10${}é{}", &BCRYPT_TAIL[..21], &BCRYPT_TAIL[23..]),
        format!("pbkdf2_sha256$0${PBKDF2_TAIL}"),
        "pbkdf2_sha256$1000$salt$".to_owned(),
        "$pbkdf2-sha256$i=1000,l=32$c2FsdA$AAAAAAAAAAAAAAAAAAAAAA".to_owned(),
        format!("$argon2id$v=20$m=256,t=2,p=1${ARGON2_TAIL}"),
        format!("$argon2id$v=19$m=256,t=0,p=1${ARGON2_TAIL}"),
        format!("$argon2id$v=19$m=8,t=1,p=4${ARGON2_TAIL}"),
        format!("$argon2id$v=19$m=256,t=2,p=1,keyid=AAAA${ARGON2_TAIL}"),
        "{SSHA}AAAAAAAAAAAAAAAAAAAAAAAAAAA=".to_owned(),
    ] {
        let error = Verifier::parse(&damaged).err().unwrap();
        assert!(matches!(error, HashError::Damaged(_)), "{damaged}");
    }
    let buggy_bcrypt = format!("$2x$10${BCRYPT_TAIL}");
    for unknown in ["", "pa$$word", "{MD5}AAAA", "$1$a$b", &buggy_bcrypt] {
        let error = Verifier::parse(unknown).err();
        assert_eq!(error, Some(HashError::UnknownScheme), "{unknown}");
    }
}

#[test]
fn verifying_a_large_imported_argon2_hash_does_not_use_the_reusable_thread_buffer() {
    let verifier = Verifier::parse(&format!("$argon2i$v=19$m=20000,t=1,p=1${ARGON2_TAIL}"));
    let mut memory = Memory::default();
    let password = Password::parse("password").unwrap();
    let verdict = verify(&password, &verifier.unwrap(), &mut memory);
    assert_eq!(verdict, Ok(Verdict::Wrong));
    assert_eq!(memory.worked_kib(), 0);
}
