//! `certificate request`: a caller generates its own key, and hands in only a certificate request.

use credential::pki::key::PrivateKey;
use credential::pki::subject::Subject;

use super::args::Request;
use super::files::{parse_caller, read_key, replace};
use super::own_profile;
use crate::bootstrap::certificates::{certificate_path, not_made, require_approval_key};
use crate::bootstrap::create;
use crate::exit::Failure;
use crate::profile::Profile;
use crate::render::Output;

pub(super) fn run(flags: &Request, output: Output) -> Result<(), Failure> {
    let holder = parse_caller(&flags.caller)?;
    let profile = flags.profile.as_deref().map(Profile::read).transpose()?;
    let certificate = certificate_path(&flags.dir, &holder);
    let [key_path, path] = ["key", "csr"].map(|end| certificate.with_extension(end));
    let is_new = !key_path.exists();
    let key = if is_new {
        let key = PrivateKey::generate().map_err(|error| not_made(error.into()))?;
        create(&key_path, key.pem(), 0o600)?;
        key
    } else {
        read_key(&key_path)?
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
        let verb = if is_new { "wrote" } else { "kept " };
        format!(
            "{holder}: public key {pin}\n\
             {verb} private key  {}\n\
             wrote request      {}\n\
             Hand in only the request. Save the certificate as {}, followed by any intermediate \
             certificates.",
            key_path.display(),
            path.display(),
            certificate.display(),
        )
    })
}
