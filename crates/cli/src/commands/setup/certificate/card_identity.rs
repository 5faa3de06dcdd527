//! `certificate card-identity`: the card number to register for each `card_identity` setting.

use std::io::Read;
use std::path::Path;

use credential::pki::card::CardIdentity;

use crate::exit::{Failure, file_failure};
use crate::render::Output;

/// Largest certificate file, in bytes.
const FILE_BYTES_MAX: u64 = 1024 * 1024;

/// Prints the identities of the file's first certificate.
pub(super) fn run(file: &Path, output: Output) -> Result<(), Failure> {
    let der = first_certificate(file)?;
    let identities = CardIdentity::ALL.map(|kind| (kind.name(), kind.extract(&der)));
    // Every certificate has an issuer and a serial number.
    if identities.iter().all(|(_, number)| number.is_none()) {
        let what = format!(
            "{} is not an X.509 certificate in PEM or DER",
            file.display()
        );
        return Err(Failure::pre_check(what).next("export the card's authentication certificate"));
    }
    let mut data = serde_json::Map::new();
    let mut lines = Vec::new();
    for (kind, number) in &identities {
        let number = number.as_ref().map(|number| number.as_str());
        data.insert(kind.replace('-', "_"), number.into());
        lines.push(format!("{kind:<23}{}", number.unwrap_or("-")));
    }
    output.data(&serde_json::Value::Object(data), || lines.join("\n"))
}

fn first_certificate(path: &Path) -> Result<Vec<u8>, Failure> {
    let mut bytes = Vec::new();
    let read = toolkit::stream::open(path)
        .and_then(|file| file.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes))
        .map_err(|error| file_failure("read", path, &error))?;
    if read as u64 > FILE_BYTES_MAX {
        let what = format!(
            "{} is larger than 1 MiB, the limit for a certificate",
            path.display()
        );
        return Err(Failure::pre_check(what).next("give a file with the card's certificate"));
    }
    match decode::pem::certificates(&decode::text::lossy(&bytes)) {
        Ok(chain) => Ok(chain.first().map_or_else(Vec::new, |der| der.to_vec())),
        Err(error) if error.is_other_format() => Ok(bytes),
        Err(error) => {
            let what = format!("{} is not an X.509 certificate: {error}", path.display());
            Err(Failure::pre_check(what).next("export the card's authentication certificate"))
        }
    }
}
