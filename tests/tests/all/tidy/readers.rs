//! Only the crate `decode` turns a file's bytes into text, and PEM into DER.

use super::LAYERS;
use super::layout::crate_code;

/// Code that looks for a byte-order mark, or decodes by itself. Writing a mark is allowed.
const TEXT_READERS: [&str; 13] = [
    r"matches('\u{feff}",
    r"replace('\u{feff}",
    r"prefix('\u{feff}",
    r#"prefix("\u{feff}"#,
    r"\xef\xbb",
    "0xef, 0xbb",
    r"\xff\xfe",
    "0xff, 0xfe",
    "decode_utf16(",
    "from_utf16",
    "for_bom(",
    "new_decoder",
    "utf_8.decode",
];

/// The PEM parsers of rustls, x509-parser, rcgen and reqwest, and a search by hand.
const PEM_READERS: [&str; 8] = [
    "pemobject",
    "x509_parser::pem",
    "parse_x509_pem",
    "keypair::from_pem",
    "from_ca_cert_pem",
    "from_pem_bundle",
    "-----begin \"",
    "key-----\"",
];

/// tonic takes only PEM, so its callers pass it through `decode::pem` first.
const TONIC_READERS: [&str; 2] = ["(Certificate::from_pem(", "(Identity::from_pem("];

/// The files or folders that may match, and why.
const EXCEPTIONS: [&str; 3] = [
    // WebAuthn has its own rule for the mark in signed data.
    "credential/webauthn/client_data.rs",
    // The kernel reads scripts, and fails on a mark. This file explains the failure.
    "supervisor/inspect.rs",
    // Its text also arrives through the API, and joined files have a mark in the middle.
    "holidays/",
];

fn own_readers(code: &str) -> Vec<&'static str> {
    let lower = code.to_lowercase();
    let readers = TEXT_READERS.into_iter().chain(PEM_READERS);
    let mut found: Vec<_> = readers.filter(|reader| lower.contains(reader)).collect();
    // In lower case, tonic's `Certificate` would be `credential`'s module `certificate`.
    let calls_tonic = TONIC_READERS.iter().any(|call| code.contains(call));
    if calls_tonic && !code.contains("pem::standard_") {
        found.push("tonic");
    }
    found
}

#[test]
fn only_the_decode_crate_reads_byte_order_marks_and_pem() {
    let mut problems = Vec::new();
    for &(name, _) in LAYERS.iter().filter(|(name, _)| *name != "decode") {
        for (path, code) in crate_code(name) {
            let path = format!("{name}/{}", path.display());
            let found = own_readers(&code);
            if !found.is_empty() && !EXCEPTIONS.iter().any(|start| path.starts_with(start)) {
                problems.push(format!("{path}: {found:?}"));
            }
        }
    }
    assert!(
        problems.is_empty(),
        "call `decode::text` or `decode::pem`:\n{}",
        problems.join("\n")
    );
}

#[test]
fn the_search_finds_readers_and_passes_writers() {
    for reader in [
        r"text.trim_start_matches('\u{feff}')",
        "[0xEF, 0xBB, 0xBF, rest @ ..] => rest,",
        "use rustls_pki_types::pem::PemObject as _;",
        r#"text.contains("-----BEGIN ")"#,
        "config.identity(Identity::from_pem(chain, key))",
    ] {
        assert!(!own_readers(reader).is_empty(), "{reader}");
    }
    for harmless in [
        r#"format!("\u{feff}{headings}")"#,
        r#"pem.push_str("-----BEGIN CERTIFICATE-----\n");"#,
        "Ok(certificate::from_pem(&text)?)",
    ] {
        assert_eq!(own_readers(harmless), [""; 0], "{harmless}");
    }
}
