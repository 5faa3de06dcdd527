//! `certificate`: issues, requests and renews certificates, and rotates CAs. All of it works
//! offline, on a folder with the layout that `init` creates. Only `renew --profile` calls a node.

pub mod args;
pub(crate) mod card_identity;
mod files;
pub(crate) mod removed;
mod renew;
mod request;
mod rotate;
mod signer;

use std::path::{Path, PathBuf};

use credential::pki::authority::Validity;
use credential::pki::certificate::Holder;
use credential::pki::subject::Subject;

pub(crate) use crate::bootstrap::certificates::not_made;
use crate::bootstrap::certificates::{
    Ca, CaRole, certificate_path, read_folder_profile, read_request, rotation_hint, shell_word,
    utc, valid_for,
};
use crate::bootstrap::create;
use crate::commands::setup::certificate::args::{Certificate, Issue};
use crate::commands::setup::init::now;
use crate::exit::Failure;
use crate::profile::Profile;
use crate::render::Output;

/// Runs a certificate command.
///
/// # Errors
/// The failure, with its exit code.
pub async fn run(flags: &Certificate, output: Output) -> Result<(), Failure> {
    match flags {
        Certificate::Issue(flags) => issue(flags, output),
        Certificate::Request(flags) => request::run(flags, output),
        Certificate::Renew(flags) => Box::pin(renew::run(flags, output)).await,
        Certificate::RotateCa(flags) => rotate::run(flags, output),
        Certificate::CardIdentity { file } => card_identity::run(file, output),
    }
}

/// The CA for a new node. With `csr`, it produces a request and needs no key.
pub(crate) fn node_ca(dir: &Path, csr: bool) -> Result<Ca, Failure> {
    match csr {
        true => Ok(Ca::External(String::new())),
        false => Ca::load(dir, CaRole::Peer, now()?, "add --csr"),
    }
}

fn warn_if_capped(ca: &Ca, role: CaRole, wanted: Validity, dir: &Path, output: Output) {
    if let Some(end) = ca.not_after().filter(|end| *end < wanted.not_after) {
        output.note(&format!(
            "warning: the {} CA expires at {}, and its certificates end with it\n  next: {}",
            role.name(),
            utc(end),
            rotation_hint(dir)
        ));
    }
}

/// Gives an operator or script a profile in `dir`, with the nodes' CA certificates. Existing files
/// are kept. Returns the profile's path; other callers have none.
fn own_profile(
    cluster: &Profile,
    holder: &Holder,
    dir: &Path,
    dry_run: bool,
) -> Result<Option<PathBuf>, Failure> {
    let Some(text) = cluster.file().for_holder(holder)? else {
        return Ok(None);
    };
    let path = certificate_path(dir, holder).with_extension("profile.toml");
    let anchors = CaRole::Peer.file(dir, "pem");
    if !dry_run && !anchors.exists() {
        create(&anchors, &cluster.text(&cluster.file().ca)?, 0o644)?;
    }
    let public_ca = dir.join(crate::profile::PUBLIC_CA);
    if let Some(source) = &cluster.file().public.ca
        && !dry_run
        && !public_ca.exists()
    {
        create(&public_ca, &cluster.text(source)?, 0o644)?;
    }
    if !dry_run && !path.exists() {
        create(&path, &text, 0o644)?;
    }
    Ok(Some(path))
}

/// The commands that certify the key that `holder` already has in `out`.
fn keep_key_hint(dir: &Path, out: &Path, holder: &Holder) -> String {
    let certificate = certificate_path(out, holder);
    let request = shell_word(&certificate.with_extension("csr"));
    let (dir, out) = (shell_word(dir), shell_word(out));
    match certificate.exists() {
        true => format!(
            "run `tidemark certificate renew {} --dir {dir}`",
            shell_word(&certificate)
        ),
        false => format!(
            "run `tidemark certificate request {holder} --dir {out}` and then `tidemark \
             certificate issue {holder} --dir {dir} --out {out} --request {request}`"
        ),
    }
}

fn issue(flags: &Issue, output: Output) -> Result<(), Failure> {
    let profile = read_folder_profile(&flags.dir)?;
    let holder = files::parse_caller(&flags.caller)?;
    let (role, now) = (CaRole::for_holder(&holder), now()?);
    let out = flags.out.as_ref().unwrap_or(&flags.dir);
    let with_own_ca = format!(
        "have it sign the request from `tidemark certificate request {holder} --dir {} --profile \
         {}`",
        shell_word(out),
        shell_word(profile.source())
    );
    let ca = Ca::load(&flags.dir, role, now, &with_own_ca)?;
    let request = flags.request.as_deref();
    let given = request
        .map(|path| read_request(path, &holder))
        .transpose()?;
    let subject = Subject::new(Some(profile.cluster()), holder.clone());
    let validity = valid_for(flags.days, now);
    let issued = ca.issue(&subject, given, validity).map_err(not_made)?;
    let path = certificate_path(out, &holder);
    let new_files = issued.files(&path);
    if let Some((existing, ..)) = new_files.iter().rfind(|(path, ..)| path.exists()) {
        let keep = keep_key_hint(&flags.dir, out, &holder);
        return Err(
            Failure::pre_check(format!("{} already exists", existing.display())).next(format!(
                "to keep the key, {keep}; for a new key, pass --out with another folder"
            )),
        );
    }
    warn_if_capped(&ca, role, validity, &flags.dir, output);
    if flags.dry_run {
        output.note("dry run: nothing was written");
    } else {
        issued.create(&path)?;
    }
    let profile_path = own_profile(&profile, &holder, out, flags.dry_run)?;
    let document = serde_json::json!({
        "caller": flags.caller, "certificate": path, "key": issued.key.to_string(),
        "profile": profile_path, "dry_run": flags.dry_run,
    });
    output.data(&document, || {
        let verb = if flags.dry_run {
            "would write"
        } else {
            "wrote"
        };
        let argument = shell_word(&path);
        let (key, path) = (path.with_extension("key"), path.display());
        let mut text = format!(
            "{holder}: public key {}\n{verb} certificate  {path}",
            issued.key
        );
        if request.is_none() {
            text.push_str(&format!("\n{verb} private key  {}", key.display()));
        }
        if let Some(profile) = &profile_path {
            let profile = profile.display();
            text.push_str(&format!(
                "\n{verb} profile      {profile}\nOnce registered, {holder} passes it with \
                 --profile."
            ));
        }
        format!(
            "{text}\nNext, two operators each run: tidemark caller register {argument} --reason \
             TEXT"
        )
    })
}
