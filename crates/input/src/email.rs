//! E-mail addresses: validation on entry, and the form that is sent to a mail server.

use domain::directory::account::EMAIL_BYTES_MAX;
use idna::uts46::{AsciiDenyList, DnsLength, Hyphens, Uts46};
use lettre::Address;

/// The maximum length of the part before the `@` (RFC 5321 §4.5.3.1.1).
const LOCAL_PART_BYTES_MAX: usize = 64;

/// Why mail cannot be delivered to an address.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum AddressError {
    /// The address contains white space, or does not have exactly one `@` with text on both sides.
    #[error("write one address as name@firm.example, without spaces")]
    Form,
    /// The address is longer than SMTP allows.
    #[error("use at most {LOCAL_PART_BYTES_MAX} bytes before the @ and {EMAIL_BYTES_MAX} in all")]
    TooLong,
    /// The local part is not ASCII, so every relay would need SMTPUTF8.
    #[error("use only ASCII before the @, because many mail servers refuse other characters")]
    NonAsciiLocalPart,
    /// The part before the `@` has a character or a dot that RFC 5322 does not allow without
    /// quotes.
    #[error("remove quotes, brackets, commas, colons, semicolons and stray dots before the @")]
    LocalPart,
    /// The domain is malformed, unqualified or an IP address.
    #[error("write a full domain name after the @, such as firm.example")]
    Domain,
}

/// Checks that any mail server can deliver to `address`. Call this wherever an address is entered.
/// Stored addresses are not checked again.
///
/// # Errors
/// [`AddressError`], which says what to correct.
pub fn validate(address: &str) -> Result<(), AddressError> {
    let (local, domain) = address.split_once('@').ok_or(AddressError::Form)?;
    let has_space = address.contains(char::is_whitespace);
    if local.is_empty() || domain.is_empty() || domain.contains('@') || has_space {
        return Err(AddressError::Form);
    }
    if !local.is_ascii() {
        return Err(AddressError::NonAsciiLocalPart);
    }
    if local.len() > LOCAL_PART_BYTES_MAX || address.len() > EMAIL_BYTES_MAX {
        return Err(AddressError::TooLong);
    }
    let domain = ascii_domain(domain).filter(|domain| is_qualified(domain));
    let domain = domain.ok_or(AddressError::Domain)?;
    if local.len() + 1 + domain.len() > EMAIL_BYTES_MAX {
        return Err(AddressError::TooLong);
    }
    if local.contains('"') || Address::new(local, domain).is_err() {
        return Err(AddressError::LocalPart);
    }
    Ok(())
}

/// Runs [`validate`] on the `email` cell of an import file. An empty cell is allowed.
///
/// # Errors
/// The problem to report for the row.
pub fn validate_cell(cell: &str) -> Result<(), String> {
    if cell.is_empty() {
        return Ok(());
    }
    validate(cell).map_err(|error| format!("email: {cell:?} cannot receive mail: {error}"))
}

/// Converts an address to the form that is sent to a mail server, with an international domain in
/// Punycode. It accepts some addresses that [`validate`] rejects, because earlier releases stored
/// them.
#[must_use]
pub fn wire_form(address: &str) -> Option<Address> {
    let (local, domain) = address.rsplit_once('@')?;
    // The `lettre` crate allows control characters in a bracketed domain. A line break there could
    // inject an SMTP command.
    if address.contains(char::is_control) {
        return None;
    }
    if domain.is_ascii() {
        return Address::new(local, domain).ok();
    }
    Address::new(local, ascii_domain(domain)?).ok()
}

/// The lower-case ASCII form of a host name, if it is a valid one.
#[must_use]
pub fn ascii_domain(domain: &str) -> Option<String> {
    let ascii = Uts46::new().to_ascii(
        domain.as_bytes(),
        AsciiDenyList::STD3,
        Hyphens::CheckFirstLast,
        DnsLength::Verify,
    );
    ascii.ok().map(std::borrow::Cow::into_owned)
}

/// Whether a host name has at least two labels and is not an IPv4 address.
#[must_use]
pub fn is_qualified(domain: &str) -> bool {
    let last_label = domain.rsplit_once('.').map(|(_, label)| label);
    last_label.is_some_and(|label| !label.bytes().all(|byte| byte.is_ascii_digit()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn email_address_with_an_international_domain_is_sent_in_punycode() {
        for (entered, sent) in [
            ("Ida.O'Neil+x@Firm.example", "Ida.O'Neil+x@Firm.example"),
            ("ida@ab--cd.example", "ida@ab--cd.example"),
            ("ida@bücher.example", "ida@xn--bcher-kva.example"),
            ("ida@BÜCHER。example", "ida@xn--bcher-kva.example"),
            ("ida@xn--bcher-kva.example", "ida@xn--bcher-kva.example"),
            ("ida@公司.香港", "ida@xn--55qx5d.xn--j6w193g"),
        ] {
            assert_eq!(validate(entered), Ok(()), "{entered}");
            assert_eq!(wire_form(entered).unwrap().to_string(), sent);
        }
    }

    #[test]
    fn undeliverable_addresses_are_refused_with_the_cause() {
        use AddressError::{Domain, Form, LocalPart, NonAsciiLocalPart, TooLong};
        let long_local = format!("{}@firm.example", "a".repeat(65));
        let long_punycode = format!("{}@{}example", "a".repeat(60), "ü.".repeat(28));
        let long_label = format!("ida@{}.example", "a".repeat(64));
        for (address, cause) in [
            ("ida", Form),
            ("ida@", Form),
            ("@firm.example", Form),
            ("ida＠firm.example", Form),
            ("a@firm.example;b@firm.example", Form),
            ("Ida <ida@firm.example>", Form),
            ("ida@firm.example\r\nBcc: x", Form),
            ("ida@firm\u{a0}.example", Form),
            ("陳@firm.example", NonAsciiLocalPart),
            ("\u{200b}ida@firm.example", NonAsciiLocalPart),
            ("ida.@firm.example", LocalPart),
            ("i..da@firm.example", LocalPart),
            ("\"ida\"@firm.example", LocalPart),
            ("mailto:ida@firm.example", LocalPart),
            ("ida@firm", Domain),
            ("ida@firm,example", Domain),
            ("ida@firm..example", Domain),
            ("ida@firm.example.", Domain),
            ("ida@-firm.example", Domain),
            ("ida@fi_rm.example", Domain),
            ("ida@xn--a.example", Domain),
            ("ida@192.0.2.1", Domain),
            ("ida@[192.0.2.1]", Domain),
            (&long_label, Domain),
            (&long_local, TooLong),
            (&long_punycode, TooLong),
        ] {
            assert_eq!(validate(address), Err(cause), "{address}");
        }
    }

    #[test]
    fn addresses_that_only_earlier_releases_accepted_can_still_be_used_as_recipients() {
        for stored in ["陳@firm.example", "ida@firm", "\"i da\"@firm.example"] {
            assert_eq!(wire_form(stored).unwrap().to_string(), stored);
        }
        assert_eq!(wire_form("ida@[a\r\nb]"), None);
    }
}
