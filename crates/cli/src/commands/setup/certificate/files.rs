//! File handling that the certificate commands share.

use std::fs::{self, File, Permissions};
use std::io::{self, Write as _};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, fchown};
use std::path::{Path, PathBuf};

use credential::pki::bundle::Bundle;
use credential::pki::certificate::{self, Holder};
use credential::pki::key::{PrivateKey, PublicKey};
use credential::pki::subject::Subject;
use domain::UnixMs;

use super::removed;
use crate::bootstrap::certificates::{read_bundle, read_pem, unusable};
use crate::exit::{Failure, file_failure};
use crate::operator::token;

/// Parses `ROLE/ID`. The error is the reason why the text is invalid.
pub(super) fn parse_holder(text: &str) -> Result<Holder, String> {
    let uri = format!("tidemark://{}/{text}", domain::ClusterId([0; 16]));
    match uri.parse::<certificate::Identity>() {
        Ok(identity) => Ok(identity.holder),
        Err(certificate::Error::Id(malformed)) => Err(malformed.to_string()),
        Err(_) => Err("it is not a known role, a slash and an id, in lower case".to_owned()),
    }
}

/// Parses `ROLE/ID`, and refuses a node.
pub(super) fn parse_caller(text: &str) -> Result<Holder, Failure> {
    match parse_holder(text) {
        Ok(Holder::Node(_)) => Err(Failure::usage(
            "this command does not issue node certificates; use `tidemark node prepare` or \
             `tidemark certificate renew`",
        )),
        Ok(holder) => Ok(holder),
        Err(cause) => {
            let what = format!("\"{text}\" is not a valid caller: {cause}");
            Err(Failure::usage(what).next(
                "write ROLE/ID, such as operator/carol, front-end/web-3, back-end/core-2 or \
                 script/saturday",
            ))
        }
    }
}

/// Reads a PEM key, or opens the token whose URI the file holds. With `public`, the token needs no
/// copy of the public key.
pub(super) fn read_key(path: &Path, public: Option<&PublicKey>) -> Result<PrivateKey, Failure> {
    let text = read_pem(path)?;
    let key = match token::uri_in(&text, path)? {
        Some(uri) => PrivateKey::from_signing_key(&token::open(&uri, public)?),
        None => PrivateKey::from_pem(&text),
    };
    key.map_err(|error| unusable(path, error))
}

/// A node's or caller's existing certificate. It may have expired.
pub(super) struct CertificateFile {
    pub(super) path: PathBuf,
    pub(super) chain: Bundle,
    pub(super) subject: Subject,
    pub(super) key: PublicKey,
    pub(super) not_before: UnixMs,
    pub(super) not_after: UnixMs,
}

impl CertificateFile {
    pub(super) fn read(path: PathBuf) -> Result<Self, Failure> {
        let chain = read_bundle(&path)?;
        Self::from_chain(path.clone(), chain).map_err(|problem| unusable(&path, problem))
    }

    pub(super) fn from_chain(path: PathBuf, chain: Bundle) -> Result<Self, String> {
        let damaged = |error: certificate::Error| error.to_string();
        let leaf = chain.certificates().first();
        let leaf = leaf.map_or(&[][..], |der| der.as_ref());
        Ok(Self {
            subject: Subject::from_certificate(leaf).map_err(damaged)?,
            not_before: certificate::not_before(leaf).map_err(damaged)?,
            not_after: certificate::not_after(leaf).map_err(damaged)?,
            key: PublicKey::from_certificate(leaf).map_err(|error| error.to_string())?,
            chain,
            path,
        })
    }

    /// Whether at most a third of the lifetime is left.
    pub(super) fn is_due(&self, now: UnixMs) -> bool {
        let until_expiry = |from: UnixMs| self.not_after.0.saturating_sub(from.0);
        until_expiry(now) <= until_expiry(self.not_before) / 3
    }

    /// Every node's and caller's certificate in a cluster folder, except those of removed nodes.
    pub(super) fn read_all(dir: &Path) -> Result<Vec<Self>, Failure> {
        let nodes = node_folders(dir)?.into_iter();
        let nodes = nodes.filter(|node| !removed::marker(node).exists());
        let mut paths: Vec<PathBuf> = nodes.map(|node| node.join("node.pem")).collect();
        for folder in ["operators", "scripts", "front-ends", "back-ends"] {
            paths.extend(entries(&dir.join(folder))?);
        }
        paths.retain(|path| path.extension().is_some_and(|end| end == "pem") && path.exists());
        paths.into_iter().map(Self::read).collect()
    }
}

pub(super) fn node_folders(dir: &Path) -> Result<Vec<PathBuf>, Failure> {
    let mut folders = entries(&dir.join("nodes"))?;
    folders.retain(|path| path.is_dir());
    Ok(folders)
}

/// A folder's entries in order; none if it does not exist.
fn entries(folder: &Path) -> Result<Vec<PathBuf>, Failure> {
    let listed: io::Result<Vec<PathBuf>> = fs::read_dir(folder)
        .and_then(|entries| entries.map(|entry| entry.map(|one| one.path())).collect());
    let mut paths = match listed {
        Ok(paths) => paths,
        Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
        Err(error) => return Err(file_failure("read", folder, &error)),
    };
    paths.sort();
    Ok(paths)
}

/// Writes a file atomically and durably. An existing file keeps its owner and mode, so that a node
/// can still read it; `mode` is for a new one.
pub(super) fn replace(path: &Path, text: &str, mode: u32) -> Result<(), Failure> {
    let write = || {
        let path = fs::canonicalize(path).or_else(|_| std::path::absolute(path))?;
        let folder = path.parent().unwrap_or(&path);
        let mut new = tempfile::NamedTempFile::new_in(folder)?;
        new.write_all(text.as_bytes())?;
        let mut permissions = Permissions::from_mode(mode);
        if let Ok(old) = fs::metadata(&path) {
            // The services' sandbox forbids this call, even if it changes nothing.
            let created = new.as_file().metadata()?;
            if (created.uid(), created.gid()) != (old.uid(), old.gid()) {
                fchown(new.as_file(), Some(old.uid()), Some(old.gid()))?;
            }
            permissions = old.permissions();
        }
        new.as_file().set_permissions(permissions)?;
        new.as_file().sync_all()?;
        new.persist(&path).map_err(|failed| failed.error)?;
        File::open(folder)?.sync_all()
    };
    write().map_err(|error: io::Error| file_failure("write", path, &error))
}
