//! Tests of the spellings that are read, and of the faults that are named.
#![allow(clippy::unwrap_used, reason = "a test may fail loudly")]

use super::*;
use crate::text::lossy;
use crate::text::tests::utf16;

/// A SEQUENCE of 129 bytes, which all have the value of `triple`'s bytes.
fn block(label: &str, triple: &str) -> String {
    let (first, second, third) = (triple.repeat(15), triple.repeat(16), triple.repeat(12));
    format!("-----BEGIN {label}-----\nMIGB{first}\n{second}\n{third}\n-----END {label}-----\n")
}

fn one(label: &str) -> String {
    block(label, "AQEB")
}

fn two(label: &str) -> String {
    block(label, "AgIC")
}

fn der(byte: u8) -> Vec<u8> {
    [&[0x30, 0x81, 0x81][..], &[byte; 129]].concat()
}

fn bytes<T: AsRef<[u8]>>(all: &[T]) -> Vec<Vec<u8>> {
    all.iter().map(|one| one.as_ref().to_vec()).collect()
}

/// The files in which two blocks may arrive.
fn spellings(first: &str, second: &str) -> Vec<Vec<u8>> {
    let both = format!("{first}{second}");
    let indented = |prefix: &str| format!("{prefix}{}", both.replace('\n', &format!("\n{prefix}")));
    let marked = format!("\u{feff}{first}\u{feff}{second}").replace('\n', "\r\n");
    let texts = [
        both.clone(),
        marked.clone(),
        both.replace('\n', "\r"),
        both.replace('\n', "\r\r\n"),
        format!("{}{}", first.trim_end(), second.trim_end()),
        format!("{}\u{feff}{second}", first.trim_end()),
        format!(
            "Bag Attributes\n    localKeyID: 01\n{first}subject=CN = b\n-----\n{second}Regards"
        ),
        format!("# BEGIN MANAGED BLOCK\n{first}# the END\n{second}\0"),
        format!("---\nca: |\n{}", indented("    ")),
        indented("\t"),
        indented("> > "),
        both.replace('\n', " \t\n"),
        both.replace('\n', "\n\n"),
        both.replace('\n', " "),
        both.replace('\n', ""),
        format!("ca=\"{}\"", both.replace('\n', "\\r\\n")),
        both.replace("QEB", "QEB\n"),
        both.replace(' ', "\u{a0}").replace('\n', "\u{200b}\n"),
        both.replace("END ", "END\n"),
    ];
    let mut files = Vec::from(texts.map(String::into_bytes));
    files.push(utf16(&marked, u16::to_le_bytes));
    files.push(utf16(&marked, u16::to_be_bytes));
    files.push([b"friendlyName: Z\xfcrich\n", both.as_bytes()].concat());
    files
}

#[test]
fn every_spelling_gives_the_same_certificates() {
    for file in spellings(&one("CERTIFICATE"), &two("CERTIFICATE")) {
        let text = lossy(&file);
        let read = certificates(&text).map(|all| bytes(&all));
        assert_eq!(read, Ok(vec![der(1), der(2)]), "{text:?}");
        let standard = standard_certificates(&text).unwrap();
        let by_library = CertificateDer::pem_slice_iter(standard.as_bytes());
        assert_eq!(Ok(bytes(&Vec::from_iter(by_library.flatten()))), read);
    }
}

#[test]
fn every_spelling_gives_the_same_key_list_and_request() {
    for file in spellings(&two("CERTIFICATE"), &one("PRIVATE KEY")) {
        let text = lossy(&file);
        assert_eq!(private_key(&text).unwrap().secret_der(), der(1));
        assert_eq!(bytes(&certificates(&text).unwrap()), [der(2)]);
        let standard = standard_private_key(&text).unwrap();
        let by_library = PrivateKeyDer::from_pem_slice(standard.as_bytes()).unwrap();
        assert_eq!(by_library.secret_der(), der(1));
        assert!(has_private_key(&text));
    }
    for file in spellings(&one("X509 CRL"), &two("CERTIFICATE")) {
        let (list, chain) = revocation_list(&lossy(&file)).unwrap();
        assert_eq!((list.to_vec(), bytes(&chain)), (der(1), vec![der(2)]));
    }
    for file in spellings(&one("PUBLIC KEY"), &two("CERTIFICATE")) {
        let (keys, chain) = public_keys(&lossy(&file)).unwrap();
        assert_eq!([bytes(&keys), bytes(&chain)], [[der(1)], [der(2)]]);
    }
    for file in spellings(&two("PRIVATE KEY"), &one("NEW CERTIFICATE REQUEST")) {
        assert_eq!(request(&lossy(&file)).unwrap().to_vec(), der(1));
    }
}

#[test]
fn label_selects_the_format() {
    for label in [
        "X509 CERTIFICATE",
        "X.509 CERTIFICATE",
        "TRUSTED CERTIFICATE",
    ] {
        assert_eq!(bytes(&certificates(&one(label)).unwrap()), [der(1)]);
    }
    let key = |label| private_key(&(two("EC PARAMETERS") + &one(label))).unwrap();
    assert!(matches!(key("EC PRIVATE KEY"), PrivateKeyDer::Sec1(_)));
    assert!(matches!(key("RSA PRIVATE KEY"), PrivateKeyDer::Pkcs1(_)));
    assert!(matches!(key("PRIVATE KEY"), PrivateKeyDer::Pkcs8(_)));
}

#[test]
fn faulty_block_beside_good_ones_is_named_with_its_cause() {
    let (good, next) = (one("CERTIFICATE"), two("CERTIFICATE"));
    let without_line = |index| {
        let lines = next.lines().enumerate().filter(|(at, _)| *at != index);
        lines.flat_map(|(_, line)| [line, "\n"]).collect::<String>()
    };
    let with_trust = two("TRUSTED CERTIFICATE").replace("\n-----END", "MAA=\n-----END");
    for (faulty, cause) in [
        (without_line(0), "BEGIN line"),
        (without_line(1), "lines are missing"),
        (without_line(2), "lines are missing"),
        (without_line(4), "has no END line"),
        (next.replace("\n-----END", "AgIC\n-----END"), "or repeated"),
        (next.replacen('-', "", 1), "BEGIN line"),
        (next.replacen("E-----", "E----", 1), "BEGIN line"),
        (next.replace("-----", "—–"), "BEGIN line"),
        (next.replace("-----", ""), "BEGIN line"),
        (next.to_lowercase(), "BEGIN line"),
        (next.replace("-----END", "----END"), "END line"),
        (next.replace("END CERTIFICATE", "END X509 CRL"), "END line"),
        (next.replacen("AgIC", "Ag?C", 1), "not base64"),
        (next.replacen("AgIC", "Ag=C", 1), "not base64"),
        (format!("# {next}"), "commented out"),
        (
            utf16(&next, u16::to_le_bytes)
                .into_iter()
                .map(char::from)
                .collect(),
            "UTF-16",
        ),
        (two("X509 CRL"), "holds a revocation list"),
        (two("CERTIFICATE REQUEST"), "holds a certificate request"),
        (two("PKCS7"), "openssl pkcs7 -print_certs"),
        (two("CERTIFICAT"), "another kind"),
        (with_trust, "trust settings"),
    ] {
        for after in ["", good.as_str()] {
            let text = format!("{good}{faulty}{after}");
            let error = certificates(&text).unwrap_err().to_string();
            assert!(error.contains(cause), "{cause}: {error}");
            assert!(error.contains("PEM block 2 (line "), "{error}");
            assert!(!error.contains("AgIC"), "{error}");
        }
    }
    let utf8_after_utf16 = [
        utf16(&format!("\u{feff}{good}"), u16::to_le_bytes),
        next.into(),
    ];
    let error = certificates(&lossy(&utf8_after_utf16.concat()));
    assert_eq!(error, Err(Error::Encoding(Place { block: 2, line: 6 })));
}

#[test]
fn file_that_is_cut_anywhere_in_its_last_block_is_refused() {
    let (good, next) = (one("CERTIFICATE"), two("CERTIFICATE"));
    // Five dashes alone may be a rule in the text around the blocks.
    for length in "-----B".len()..next.trim_end().len() {
        let text = format!("{good}{}", next.split_at(length).0);
        assert!(certificates(&text).is_err(), "{text}");
    }
}

#[test]
fn missing_encrypted_or_second_key_is_named() {
    let (key, chain) = (one("RSA PRIVATE KEY"), two("CERTIFICATE"));
    let header = "KEY-----\nProc-Type: 4,ENCRYPTED\nDEK-Info: AES-128-CBC,00\n\n";
    let (first, second) = (Place { block: 1, line: 1 }, Place { block: 2, line: 6 });
    let holds = |kind| Error::OtherKind { place: first, kind };
    let encrypted = chain.clone() + &one("ENCRYPTED PRIVATE KEY");
    assert_eq!(bytes(&certificates(&encrypted).unwrap()), [der(2)]);
    for (text, error) in [
        ("\u{feff} \n".to_owned(), Error::Empty),
        ("0\u{fffd}\u{1}".to_owned(), Error::NotPem),
        (encrypted, Error::Encrypted(second)),
        (
            key.replacen("KEY-----\n", header, 1),
            Error::Encrypted(first),
        ),
        (key.repeat(2), Error::Several(second)),
        (one("OPENSSH PRIVATE KEY"), holds(Kind::OpenSshKey)),
        (chain, holds(Kind::Certificate)),
    ] {
        assert_eq!(private_key(&text), Err(error), "{text}");
    }
}
