//! `certificate request`: a caller generates its own key, and hands in only a certificate request.

use std::path::Path;

use credential::pki::certificate::Holder;
use credential::pki::key::PrivateKey;
use credential::pki::subject::Subject;
use custody::pkcs11::Uri;

use super::args::Request;
use super::files::{parse_caller, read_key, replace};
use super::own_profile;
use crate::bootstrap::certificates::{
    certificate_path, not_made, read_pem, require_approval_key, unusable,
};
use crate::bootstrap::create;
use crate::exit::{Failure, file_failure};
use crate::operator::token;
use crate::profile::Profile;
use crate::render::Output;

/// Opens a key on a token, and saves its URI as the key file. Every profile that is written for
/// the holder names that file, so each of them works unchanged.
fn link_token_key(uri: &str, holder: &Holder, path: &Path) -> Result<PrivateKey, Failure> {
    if !matches!(holder, Holder::Operator(_) | Holder::Script(_)) {
        return Err(Failure::usage("--key is only for operators and scripts"));
    }
    let uri = uri
        .parse::<Uri>()
        .map_err(|error| Failure::usage(format!("--key: {error}")))?;
    let here = std::env::current_dir();
    let uri = uri.relative_to(&here.map_err(|error| file_failure("read", Path::new("."), &error))?);
    if path.exists() && token::uri_in(&read_pem(path)?, path)?.as_ref() != Some(&uri) {
        let failure = unusable(path, "it already holds another key or URI");
        return Err(failure.next("pass --dir with a new folder"));
    }
    let key = PrivateKey::from_signing_key(&token::open(&uri, None)?);
    let key = key.map_err(|error| Failure::pre_check(format!("--key: {error}")))?;
    if !path.exists() {
        create(path, &format!("{uri}\n"), 0o600)?;
    }
    Ok(key)
}

pub(super) fn run(flags: &Request, output: Output) -> Result<(), Failure> {
    let holder = parse_caller(&flags.caller)?;
    let profile = flags.profile.as_deref().map(Profile::read).transpose()?;
    let certificate = certificate_path(&flags.dir, &holder);
    let [key_path, path] = ["key", "csr"].map(|end| certificate.with_extension(end));
    let is_new = flags.key.is_none() && !key_path.exists();
    let key = if let Some(uri) = &flags.key {
        link_token_key(uri, &holder, &key_path)?
    } else if is_new {
        let key = PrivateKey::generate().map_err(|error| not_made(error.into()))?;
        create(&key_path, key.pem(), 0o600)?;
        key
    } else {
        read_key(&key_path, None)?
    };
    require_approval_key(&key_path, &holder, key.public())
        .map_err(|failure| failure.next("to generate a new key, pass --dir with a new folder"))?;
    let subject = Subject::new(profile.as_ref().map(Profile::cluster), holder.clone());
    replace(&path, &subject.request(&key).map_err(not_made)?, 0o644)?;
    let own = match &profile {
        Some(profile) => own_profile(profile, &holder, &flags.dir, false)?,
        None => None,
    };
    let pin = key.public().pin();
    let document = serde_json::json!({
        "caller": flags.caller, "key": pin.to_string(), "private_key": key_path,
        "new_key": is_new, "request": path, "profile": own,
    });
    output.data(&document, || {
        let label = match (key.pem().is_empty(), is_new) {
            (true, _) => "token's URI is in",
            (false, true) => "wrote private key",
            (false, false) => "kept  private key",
        };
        format!(
            "{holder}: public key {pin}\n\
             {label}  {}\n\
             wrote request      {}\n\
             Hand in only the request. Save the certificate as {}, followed by any intermediate \
             certificates.",
            key_path.display(),
            path.display(),
            certificate.display(),
        )
    })
}
