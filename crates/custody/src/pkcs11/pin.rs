//! Reads a token's PIN from a file.

use std::fs::File;
use std::io::Read as _;
use std::path::Path;

use zeroize::Zeroizing;

use super::error::Error;

const BYTES_MAX: u16 = 1_024;

/// Refuses a file that cannot hold a PIN, because trying it would cost a login attempt.
pub(super) fn read(path: &Path) -> Result<Zeroizing<String>, Error> {
    let mut bytes = Zeroizing::new(Vec::with_capacity(2 * usize::from(BYTES_MAX)));
    File::open(path)
        .and_then(|file| file.take(BYTES_MAX.into()).read_to_end(&mut bytes))
        .map_err(|error| Error::NoPin(format!("cannot read {}: {error}", path.display())))?;
    let text = decode::text::decode(&bytes)
        .map_err(|error| Error::NoPin(format!("cannot read {}: {error}", path.display())))?;
    let pin = text.trim_end_matches(['\r', '\n']);
    if pin.trim().is_empty()
        || pin.contains(char::is_control)
        || bytes.len() == usize::from(BYTES_MAX)
    {
        let path = path.display();
        return Err(Error::NoPin(format!(
            "{path} must hold only the PIN, on one line"
        )));
    }
    Ok(Zeroizing::new(pin.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn from_bytes(bytes: &[u8]) -> Result<Zeroizing<String>, Error> {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), bytes).unwrap();
        read(file.path())
    }

    #[test]
    fn line_ends_and_a_byte_order_mark_are_not_part_of_the_pin() {
        for text in [
            "0471",
            "0471\n",
            "0471\r\n",
            "0471\r",
            "0471\n\n",
            "\u{feff}0471\r\n",
        ] {
            assert_eq!(*from_bytes(text.as_bytes()).unwrap(), "0471", "{text:?}");
        }
        let utf16 = b"\xff\xfe0\x004\x007\x001\x00\r\0\n\0";
        assert_eq!(*from_bytes(utf16).unwrap(), "0471");
        assert_eq!(
            *from_bytes(" user:pä ß \n".as_bytes()).unwrap(),
            " user:pä ß "
        );
    }

    #[test]
    fn a_file_that_cannot_hold_a_pin_is_refused_without_quoting_it() {
        let long = "0471".repeat(300);
        for bytes in [
            b"".as_slice(),
            b" \n",
            b"# the PIN\n0471\n",
            b"0471\t\n",
            long.as_bytes(),
        ] {
            let error = from_bytes(bytes).unwrap_err().to_string();
            assert!(
                error.ends_with("must hold only the PIN, on one line"),
                "{error}"
            );
        }
        for (bytes, cause) in [
            (b"0471\xe4".as_slice(), "not valid UTF-8"),
            (b"0\x004\x007\x001\x00", "without a byte-order mark"),
        ] {
            let error = from_bytes(bytes).unwrap_err().to_string();
            assert!(error.contains(cause), "{error}");
        }
        let folder = tempfile::tempdir().unwrap();
        let missing = read(&folder.path().join("pin")).unwrap_err();
        assert!(missing.to_string().contains("cannot read") && !missing.is_pin_rejected());
    }
}
