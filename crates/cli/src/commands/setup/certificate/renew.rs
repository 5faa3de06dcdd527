//! `certificate renew`: replaces certificates with new ones for the same names and keys.
//!
//! The cluster registers a caller's key, not its certificate. Renewal therefore needs no approval
//! and no running node, and works after the certificates have expired.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::path::Path;

use credential::pki::certificate::Holder;

use super::args::Renew;
use super::files::{CertificateFile, node_folders, parse_holder, read_key, replace};
use super::removed;
use super::signer::SigningCommand;
use crate::bootstrap::certificates::{
    Ca, CaRole, certificate_path, not_made, read_folder_profile, rotation_hint, unusable, utc,
    valid_for,
};
use crate::commands::setup::init::now;
use crate::exit::Failure;
use crate::render::{Output, Table};

pub(super) async fn run(flags: &Renew, output: Output) -> Result<(), Failure> {
    let mut certificates = match flags.all {
        true => all_but_removed(flags, output).await?,
        false => {
            let named = flags.holders.iter().map(|name| find(&flags.dir, name));
            named.collect::<Result<_, Failure>>()?
        }
    };
    if certificates.is_empty() {
        let what = format!("{} has no certificates", flags.dir.display());
        return Err(Failure::pre_check(what).next("pass the cluster's folder with --dir"));
    }
    if flags.if_due {
        let now = now()?;
        certificates.retain(|certificate| certificate.is_due(now));
        if certificates.is_empty() {
            let document = serde_json::json!({"certificates": [], "dry_run": flags.dry_run});
            return output.data(&document, || "no certificate is due".to_owned());
        }
    }
    // A holder who only writes a request may have no profile.
    if let Ok(profile) = read_folder_profile(&flags.dir) {
        let name = &profile.file().server_name;
        for CertificateFile { subject, .. } in &mut certificates {
            let is_node = matches!(subject.holder, Holder::Node(_));
            let is_address = name.parse::<std::net::IpAddr>().is_ok();
            if is_node && !is_address && !subject.names.contains(name) {
                output.note(&format!(
                    "{}: added the profile's server name, {name}",
                    subject.holder
                ));
                subject.names.insert(0, name.clone());
            }
        }
    }
    if let Some(program) = &flags.sign_with {
        return write_signed(flags, program, &certificates, output);
    }
    match flags.csr {
        true => write_requests(flags, &certificates, output),
        false => write_certificates(flags, &certificates, output),
    }
}

/// Reads the certificates for `--all`, and names the removed nodes that it leaves out.
async fn all_but_removed(flags: &Renew, output: Output) -> Result<Vec<CertificateFile>, Failure> {
    let mut certificates = CertificateFile::read_all(&flags.dir)?;
    let slots = match &flags.profile {
        Some(profile) => removed::fetch(profile, &flags.dir).await?,
        None => Vec::new(),
    };
    let is_removed = |one: &mut CertificateFile| matches!(one.subject.holder, Holder::Node(id) if slots.contains(&id.slot().0));
    let mut skipped = node_folders(&flags.dir)?;
    skipped.retain(|folder| removed::marker(folder).exists());
    for mut one in certificates.extract_if(.., is_removed) {
        one.path.pop();
        skipped.push(one.path);
    }
    for slot in slots.iter().filter(|_| !flags.dry_run) {
        removed::mark(&flags.dir, *slot)?;
    }
    for folder in skipped {
        output.note(&format!(
            "skipped {}: the node was removed. If it has been added again, delete {}",
            folder.display(),
            removed::marker(&folder).display()
        ));
    }
    Ok(certificates)
}

/// Reads the certificate that an argument names, by its file or by its holder.
fn find(dir: &Path, name: &str) -> Result<CertificateFile, Failure> {
    if Path::new(name).is_file() {
        return CertificateFile::read(name.into());
    }
    let mut holder = parse_holder(name).map_err(|cause| {
        let what = format!("\"{name}\" is neither a file nor a node or caller: {cause}");
        Failure::usage(what)
            .next("write ROLE/ID, such as node/1, operator/alice or front-end/web-1")
    })?;
    // `status` shows a replaced node as 1001, but its certificate still names node 1.
    if let Holder::Node(id) = &mut holder {
        *id = id.slot();
    }
    let path = certificate_path(dir, &holder);
    let next = match path.exists() {
        true => "copy the current certificate from its holder to this file",
        false => "check --dir, or pass the path of the certificate",
    };
    let found = CertificateFile::read(path).map_err(|failure| failure.next(next))?;
    if found.subject.holder != holder {
        let problem = format!("it names {}, not {holder}", found.subject.holder);
        return Err(unusable(&found.path, problem));
    }
    Ok(found)
}

/// Signs every certificate before it writes any.
fn write_certificates(
    flags: &Renew,
    certificates: &[CertificateFile],
    output: Output,
) -> Result<(), Failure> {
    let cluster = read_folder_profile(&flags.dir)?.cluster();
    let now = now()?;
    let validity = valid_for(flags.days, now);
    let (mut cas, mut renewed) = (BTreeMap::new(), Vec::new());
    for old in certificates {
        let holder = &old.subject.holder;
        if old.subject.cluster != Some(cluster) {
            let failure = unusable(&old.path, "it belongs to another cluster");
            return Err(failure.next("pass --dir with that cluster's folder"));
        }
        if flags.new_key && !matches!(holder, Holder::Node(_)) {
            let what = format!("--new-key is for nodes: a new key of {holder} must be registered");
            return Err(
                Failure::usage(what).next("see \"Replace a key\" in docs/rules/certificates.md")
            );
        }
        let role = CaRole::for_holder(holder);
        let ca = match cas.entry(role) {
            Entry::Occupied(entry) => entry.into_mut(),
            Entry::Vacant(entry) => entry.insert(Ca::load(&flags.dir, role, now, "add --csr")?),
        };
        let key = (!flags.new_key).then(|| old.key.clone());
        let new = ca.issue(&old.subject, key, validity).map_err(not_made)?;
        let is_capped = new.not_after < validity.not_after;
        if is_capped && new.not_after <= old.not_after && !flags.new_key {
            return Err(Failure::pre_check(format!(
                "cannot extend the certificate of {holder}: the {} CA expires at {}",
                role.name(),
                utc(new.not_after)
            ))
            .next(rotation_hint(&flags.dir)));
        }
        renewed.push((old, new));
    }
    for (role, ca) in &cas {
        super::warn_if_capped(ca, *role, validity, &flags.dir, output);
    }
    let mut table = Table::new(&["HOLDER", "EXPIRES", "FILE"]);
    let mut document = Vec::new();
    for (old, new) in &renewed {
        if !flags.dry_run {
            let mut files = new.files(&old.path).into_iter();
            files.try_for_each(|(path, text, mode)| replace(&path, text, mode))?;
        }
        let (holder, expires) = (old.subject.holder.to_string(), utc(new.not_after));
        document.push(serde_json::json!({
            "holder": holder, "certificate": old.path, "expires": expires,
            "key": new.key.to_string(),
        }));
        table.row([holder, expires, old.path.display().to_string()]);
    }
    let next = match flags.new_key {
        true => "Copy each certificate and its key to the node, and send it SIGHUP.",
        false => "Copy each file to its holder. Send nodes SIGHUP; restart front and back ends.",
    };
    report(flags, document, &table, next, output)
}

/// Renews each certificate on its own, so that one refusal does not let the others expire.
fn write_signed(
    flags: &Renew,
    program: &Path,
    certificates: &[CertificateFile],
    output: Output,
) -> Result<(), Failure> {
    let mut table = Table::new(&["HOLDER", "EXPIRES", "FILE"]);
    let (mut document, mut result) = (Vec::new(), Ok(()));
    let mut renew = |old: &CertificateFile| -> Result<(), Failure> {
        let Some(request) = build_request(flags, old, output)? else {
            return Ok(());
        };
        let signer = SigningCommand::new(program, &flags.dir, old)?;
        // A dry run does not call the CA, which would issue a certificate.
        let mut expires = old.not_after;
        if !flags.dry_run {
            let new = signer.sign(&request, flags.if_due)?;
            replace(&old.path, &new.chain.to_pem(), 0o644)?;
            expires = new.not_after;
        }
        let (holder, expires) = (old.subject.holder.to_string(), utc(expires));
        document.push(
            serde_json::json!({"holder": holder, "certificate": old.path, "expires": expires}),
        );
        table.row([holder, expires, old.path.display().to_string()]);
        Ok(())
    };
    for old in certificates {
        let renewed = renew(old);
        if renewed.is_err() && result.is_err() {
            output.note(&format!("{} was not renewed either", old.subject.holder));
        }
        result = result.and(renewed);
    }
    if result.is_ok() || !document.is_empty() {
        let next = "Nodes and portals load a new certificate on SIGHUP.";
        report(flags, document, &table, next, output)?;
    }
    result
}

/// Returns `None` if `--all` skips the holder.
fn build_request(
    flags: &Renew,
    old: &CertificateFile,
    output: Output,
) -> Result<Option<String>, Failure> {
    let (holder, key_path) = (&old.subject.holder, old.path.with_extension("key"));
    if flags.all && !key_path.exists() {
        output.note(&format!("skipped {holder}: its private key is not here"));
        return Ok(None);
    }
    if !key_path.exists() {
        let what = format!("a request needs the private key {}", key_path.display());
        return Err(Failure::pre_check(what).next(format!(
            "have {holder} run `tidemark certificate renew CERTIFICATE --csr` where the key is"
        )));
    }
    let key = read_key(&key_path, Some(&old.key))?;
    if *key.public() != old.key {
        let problem = format!("it is not the key of {}", old.path.display());
        return Err(unusable(&key_path, problem));
    }
    old.subject.request(&key).map(Some).map_err(not_made)
}

fn write_requests(
    flags: &Renew,
    certificates: &[CertificateFile],
    output: Output,
) -> Result<(), Failure> {
    let mut requests = Vec::new();
    for old in certificates {
        if let Some(request) = build_request(flags, old, output)? {
            let holder = old.subject.holder.to_string();
            requests.push((holder, old.path.with_extension("csr"), request));
        }
    }
    let mut table = Table::new(&["HOLDER", "REQUEST"]);
    let mut document = Vec::new();
    for (holder, path, request) in requests {
        if !flags.dry_run {
            replace(&path, &request, 0o644)?;
        }
        document.push(serde_json::json!({"holder": holder, "request": path}));
        table.row([holder, path.display().to_string()]);
    }
    let next = "Have your CA sign each request. Save the certificate over the old one, followed by \
                any intermediate certificates.";
    report(flags, document, &table, next, output)
}

fn report(
    flags: &Renew,
    certificates: Vec<serde_json::Value>,
    table: &Table,
    next: &str,
    output: Output,
) -> Result<(), Failure> {
    let document = serde_json::json!({"certificates": certificates, "dry_run": flags.dry_run});
    output.data(&document, || table.text())?;
    output.note(match flags.dry_run {
        true => "dry run: nothing was written",
        false => next,
    });
    Ok(())
}
