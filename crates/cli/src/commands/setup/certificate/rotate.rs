//! `certificate rotate-ca`: replaces CAs in two steps, between which both old and new are trusted.
//!
//! `ca/NAME.previous.pem` lists the old certificates while a rotation is in progress. Both steps
//! can be repeated after an interruption. Anchors that were added by hand are left alone.

use std::fs;
use std::path::Path;

use credential::pki::authority::Authority;
use credential::pki::bundle::Bundle;
use domain::UnixMs;

use super::args::{BeginRotation, RotateCa, Rotation};
use super::files::{CertificateFile, node_folders, replace};
use crate::bootstrap::certificates::{
    CA_DAYS, CaRole, certificate_path, not_made, read_bundle, read_external_ca,
    read_folder_profile, shell_word, unusable, utc, valid_for,
};
use crate::bootstrap::witness;
use crate::commands::setup::init::now;
use crate::exit::{Exit, Failure, file_failure};
use crate::render::Output;

const PREVIOUS_CERTIFICATES: &str = "previous.pem";
const PREVIOUS_KEY: &str = "previous.key";

pub(super) fn run(flags: &RotateCa, output: Output) -> Result<(), Failure> {
    match flags {
        RotateCa::Begin(flags) => begin(flags, output),
        RotateCa::Finish(flags) => finish(flags, output),
    }
}

/// The old and the new certificates of one CA.
struct CaRotation {
    role: CaRole,
    old: Bundle,
    /// Empty until the rotation has begun.
    new: Bundle,
}

impl CaRotation {
    /// Reads the CAs that the flags select.
    fn read_all(flags: &Rotation) -> Result<Vec<Self>, Failure> {
        let roles = CaRole::ALL.into_iter();
        let roles = roles.filter(|role| flags.ca.is_empty() || flags.ca.contains(role));
        roles.map(|role| Self::read(&flags.dir, role)).collect()
    }

    fn read(dir: &Path, role: CaRole) -> Result<Self, Failure> {
        let trusted = read_bundle(&role.file(dir, "pem"))?;
        let previous = role.file(dir, PREVIOUS_CERTIFICATES);
        let old = match previous.exists() {
            true => read_bundle(&previous)?,
            false => trusted.clone(),
        };
        let new = trusted.without(&old);
        Ok(Self { role, old, new })
    }

    /// Records the new CA in `ca/`. The last write commits.
    fn record(&self, dir: &Path, new: Option<&Authority>) -> Result<(), Failure> {
        let file = |extension| self.role.file(dir, extension);
        replace(&file(PREVIOUS_CERTIFICATES), &self.old.to_pem(), 0o644)?;
        let (key, previous_key) = (file("key"), file(PREVIOUS_KEY));
        if key.exists() && !previous_key.exists() {
            fs::rename(&key, previous_key).map_err(|error| file_failure("rename", &key, &error))?;
        }
        if let Some(new) = new {
            replace(&key, new.key_pem(), 0o600)?;
        }
        let trusted = self.new.followed_by(&self.old);
        replace(&file("pem"), &trusted.to_pem(), 0o644)
    }

    /// Makes the nodes' and the witness's anchor files trust the new CA, and the old one only if `keep_old`.
    fn update_anchors(&self, dir: &Path, keep_old: bool) -> Result<(), Failure> {
        let mut folders = node_folders(dir)?;
        // A witness trusts only the nodes' CA, and its folder may have been moved to its site.
        let witness = dir.join(witness::FOLDER);
        folders.extend(Some(witness).filter(|folder| self.role.anchor_file(folder).exists()));
        for folder in folders {
            let path = self.role.anchor_file(&folder);
            let anchors = read_bundle(&path)?;
            let others = anchors.without(&self.old);
            // A node that trusts only the institution's own cards must not trust software cards.
            if self.role == CaRole::Card && others == anchors {
                continue;
            }
            let kept = if keep_old { &anchors } else { &others };
            replace(&path, &self.new.followed_by(kept).to_pem(), 0o644)?;
        }
        Ok(())
    }

    /// Forgets the old CA. Removing its certificate file commits.
    fn forget_old(&self, dir: &Path) -> Result<(), Failure> {
        replace(&self.role.file(dir, "pem"), &self.new.to_pem(), 0o644)?;
        for path in [PREVIOUS_KEY, PREVIOUS_CERTIFICATES].map(|end| self.role.file(dir, end)) {
            if path.exists() {
                fs::remove_file(&path).map_err(|error| file_failure("remove", &path, &error))?;
            }
        }
        Ok(())
    }
}

fn generate(role: CaRole, now: UnixMs) -> Result<Authority, Failure> {
    let mut validity = valid_for(CA_DAYS, now);
    if role == CaRole::Card {
        // Cards are validated by the cluster's clock, which may be simulated.
        validity.not_before = UnixMs(0);
    }
    let name = format!("tidemark {} CA {}", role.name(), utc(now));
    Authority::create(&name, validity).map_err(not_made)
}

/// A CA without a key may be the institution's, which only an explicit `--ca` replaces.
fn require_own_ca(dir: &Path, role: CaRole) -> Result<(), Failure> {
    let key = role.file(dir, "key");
    if key.exists() || role.file(dir, PREVIOUS_KEY).exists() {
        return Ok(());
    }
    let what = format!("{} is missing, so this may be your own CA", key.display());
    Err(Failure::pre_check(what).next(
        "to change to new CAs of your own, pass --external-ca. To have tidemark generate them, \
         name them, such as --ca peer,front,back,operator",
    ))
}

fn begin(flags: &BeginRotation, output: Output) -> Result<(), Failure> {
    let (dir, now) = (&flags.rotation.dir, now()?);
    read_folder_profile(dir)?;
    let mut planned = Vec::new();
    for mut rotation in CaRotation::read_all(&flags.rotation)? {
        let (role, is_new) = (rotation.role, rotation.new.is_empty());
        let mut generated = None;
        match &flags.external_ca {
            _ if !is_new => {}
            // Without --ca, the folder's files select the CAs.
            Some(folder)
                if flags.rotation.ca.is_empty()
                    && !folder.join(format!("{}.pem", role.name())).exists() =>
            {
                continue;
            }
            Some(folder) => {
                rotation.new = read_external_ca(folder, role)?.without(&rotation.old);
                if rotation.new.is_empty() {
                    let problem = format!("the cluster already trusts this {} CA", role.name());
                    return Err(unusable(folder, problem).next("select the others with --ca"));
                }
            }
            None => {
                if flags.rotation.ca.is_empty() {
                    require_own_ca(dir, role)?;
                }
                let authority = generate(role, now)?;
                let new = Bundle::from_pem(authority.certificate_pem());
                rotation.new = new.map_err(|error| not_made(error.into()))?;
                generated = Some(authority);
            }
        }
        planned.push((rotation, is_new, generated));
    }
    if planned.is_empty() {
        return Err(Failure::pre_check(
            "--external-ca has none of peer.pem, front.pem, back.pem, operator.pem and card.pem",
        ));
    }
    let mut results = Vec::new();
    for (rotation, is_new, generated) in &planned {
        if *is_new {
            rotation.record(dir, generated.as_ref())?;
        }
        rotation.update_anchors(dir, true)?;
        results.push((
            rotation.role,
            if *is_new { "added" } else { "added earlier" },
        ));
    }
    let next = "Copy each node's anchors/ to it, and send it SIGHUP. Give ca/peer.pem to every \
                client.\nOnly then renew the certificates.";
    report(&results, "new", next, output)
}

fn finish(flags: &Rotation, output: Output) -> Result<(), Failure> {
    let (dir, now) = (&flags.dir, now()?);
    let mut rotations = CaRotation::read_all(flags)?;
    rotations.retain(|rotation| !rotation.new.is_empty());
    if rotations.is_empty() {
        let what = format!("no CA rotation is in progress in {}", dir.display());
        return Err(Failure::new(Exit::Already, what));
    }
    require_renewed(dir, &rotations, now)?;
    let mut results = Vec::new();
    for rotation in &rotations {
        // Cards are not in this folder, so nothing here shows that they were replaced.
        let cards_may_work = rotation.role == CaRole::Card && rotation.old.not_after() > Some(now);
        if cards_may_work && flags.ca.is_empty() {
            let kept = "kept; once its cards are replaced, repeat this with --ca card";
            results.push((rotation.role, kept));
            continue;
        }
        rotation.update_anchors(dir, false)?;
        rotation.forget_old(dir)?;
        results.push((rotation.role, "removed"));
    }
    let next = "Copy each node's anchors/ to it, and send it SIGHUP. Give ca/peer.pem to every \
                client.\nStore ca/*.key offline.";
    report(&results, "old", next, output)
}

/// Refuses to remove a CA that a certificate in the folder still depends on.
fn require_renewed(dir: &Path, rotations: &[CaRotation], now: UnixMs) -> Result<(), Failure> {
    let (mut stale, mut arguments, mut needs_request) = (Vec::new(), Vec::new(), false);
    for file in CertificateFile::read_all(dir)? {
        let holder = &file.subject.holder;
        let role = CaRole::for_holder(holder);
        let rotation = rotations.iter().find(|rotation| rotation.role == role);
        if rotation.is_some_and(|rotation| !rotation.new.accepts(file.chain.certificates(), now)) {
            stale.push(holder.to_string());
            // The holder's name does not select a copy under another file name.
            arguments.push(match file.path == certificate_path(dir, holder) {
                true => holder.to_string(),
                false => shell_word(&file.path),
            });
            needs_request |= !role.file(dir, "key").exists();
        }
    }
    if stale.is_empty() {
        return Ok(());
    }
    let (arguments, dir) = (arguments.join(" "), shell_word(dir));
    let renew = format!("tidemark certificate renew {arguments} --dir {dir}");
    let next = match needs_request {
        true => format!(
            "if your new CA has already signed them, append its intermediate certificates to each \
             file. Otherwise have it sign the requests from `tidemark certificate renew --all \
             --dir {dir} --csr`, and those of holders who keep their own keys. If tidemark \
             generated the new CA, restore ca/*.key and omit --csr"
        ),
        false => format!("run `{renew}`"),
    };
    let what = format!("no valid certificate from the new CA: {}", stale.join(" "));
    Err(Failure::pre_check(what).next(next))
}

fn report(
    results: &[(CaRole, &str)],
    age: &str,
    next: &str,
    output: Output,
) -> Result<(), Failure> {
    let mut document = serde_json::Map::new();
    let mut lines = Vec::new();
    for (role, result) in results {
        let word = result.split([' ', ';']).next();
        document.insert(role.name().to_owned(), word.into());
        lines.push(format!("{age} {} CA: {result}", role.name()));
    }
    output.data(&document, || lines.join("\n"))?;
    if results.iter().any(|(role, _)| *role == CaRole::Peer) {
        output.note(
            "If the cluster has a witness, copy ca/peer.pem to its anchors/, and send it SIGHUP.",
        );
    }
    output.note(next);
    Ok(())
}
