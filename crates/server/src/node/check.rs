//! Validates a configuration and its files without binding, locking or writing anything.

use std::net::SocketAddr;
use std::path::Path;

use consensus::cluster::monitor::facts::FenceHook;
use consensus::cluster::node::Error as OpenError;
use consensus::storage::identity;
use credential::password::breached::BreachedPasswords;
use domain::NodeId;
use outbound::proxy::Proxy;
use rustix::fs::{Access, AtFlags, CWD};

use super::certificates::CertificateFiles;
use super::{Error, check_keys, listen, read_base, read_founding, read_keys};
use crate::config::{Config, MailTransport};
use crate::mail::Outbox;
use crate::tasks::logouts::LogoutSender;
use crate::tasks::node_facts;
use crate::tasks::revocation_lists::ListFetcher;

/// Reads and validates every file that the node needs to start, except the lines' stored data.
/// Warnings go to the log. Returns whether the keys were checked: those of a wrapped key file are
/// not if `may_unwrap` is false, or if the key source fails.
///
/// # Errors
/// The first problem that would prevent the node from starting, or make its peers reject it.
#[consensus::boxed]
pub async fn check(config: &Config, may_unwrap: bool) -> Result<bool, Error> {
    let founding = read_founding(&config.founding)?;
    let problems = founding.problems();
    if !problems.is_empty() {
        return Err(OpenError::Founding(problems.join("; ")).into());
    }
    read_base(&config.founding, &founding).await?;
    check_data(config)?;
    let source = config.unwrap_with.clone().filter(|_| may_unwrap);
    let has_keys = match read_keys(config, &founding, source).await {
        Ok((keyring, _)) => check_keys(config, &founding, &keyring).map(|()| true)?,
        Err(Error::Unwrap { path, source })
            if config.unwrap_with.is_some()
                && !source.is_pin_rejected()
                && !matches!(*source, custody::Error::Malformed(_)) =>
        {
            if may_unwrap {
                let path = path.display();
                tracing::warn!("cannot unwrap {path}, so the node could not start now: {source}");
            }
            false
        }
        Err(error) => return Err(error),
    };
    let credentials = CertificateFiles::read(config)?.credentials;
    credentials.check_replacement(None, config, founding.cluster)?;
    if let Some(path) = &config.breached_passwords {
        BreachedPasswords::open(path)?;
    }
    let proxy = load_proxy(config)?;
    let proxy = proxy.as_ref();
    ListFetcher::from_config(&config.revocation_lists, proxy)?;
    LogoutSender::from_config(&config.backchannel_logout, proxy)?;
    crate::tasks::trust::timestamp_client(config.timestamp.as_ref(), proxy)?;
    let mut mail = config.mail.clone();
    if let MailTransport::Folder(folder) = &mut mail.transport {
        // `Outbox::open` would create a missing mail folder, and this check must not write. So give
        // it the nearest parent folder that exists.
        *folder = writable_ancestor("mail.folder", folder)?.to_owned();
    }
    Outbox::open(&mail, proxy)?;
    texts::Languages::load(config.texts.as_deref())?;
    if let FenceHook::Problem(problem) = node_facts::fence_hook(config.fence_hook.as_deref()) {
        tracing::warn!("{problem}");
    }
    check_listeners(config).await?;
    Ok(has_keys)
}

pub(super) fn load_proxy(config: &Config) -> Result<Option<Proxy>, Error> {
    let proxy = config.proxy.as_ref().map(|settings| settings.load());
    proxy
        .transpose()
        .map_err(|problem| invalid("proxy", problem))
}

fn invalid(key: &str, problem: String) -> Error {
    let key = key.to_owned();
    Error::Setting { key, problem }
}

fn check_data(config: &Config) -> Result<(), Error> {
    writable_ancestor("data", &config.data)?;
    match identity::owner(&config.data).map_err(OpenError::from)? {
        Some(owner) if owner.slot() != NodeId(config.node) => {
            let (data, node) = (config.data.display(), config.node);
            let problem = format!("{data} belongs to node {owner}, not to node {node}");
            Err(invalid("data", problem))
        }
        Some(_) | None => Ok(()),
    }
}

/// Returns `folder`, or its nearest existing parent if it is missing. Fails unless this user can
/// write there.
pub(super) fn writable_ancestor<'a>(key: &str, folder: &'a Path) -> Result<&'a Path, Error> {
    let existing = folder.ancestors().find(|path| path.exists());
    let existing = existing.unwrap_or(Path::new("."));
    let access = Access::WRITE_OK | Access::EXEC_OK;
    if existing.is_dir() && rustix::fs::accessat(CWD, existing, access, AtFlags::EACCESS).is_ok() {
        return Ok(existing);
    }
    let existing = existing.display();
    let problem = format!("{existing} is not a folder that this user can write to");
    Err(invalid(key, problem))
}

/// Resolves the listeners' host names, and rejects two listeners on the same address.
async fn check_listeners(config: &Config) -> Result<(), Error> {
    let mut taken: Vec<(String, SocketAddr)> = Vec::new();
    if let Some(card_login) = &config.card_login {
        taken.push(("card_login.listen".to_owned(), card_login.listen));
    }
    let all = &config.listen;
    for (name, address) in [
        ("front", Some(&all.front)),
        ("back", Some(&all.back)),
        ("operator", Some(&all.operator)),
        ("peer", Some(&all.peer)),
        ("health", all.health.as_ref()),
        ("metrics", all.metrics.as_ref()),
    ] {
        let Some(address) = address else { continue };
        let address = listen::resolve(name, address).await?;
        let key = format!("listen.{name}");
        if let Some((other, _)) = taken.iter().find(|(_, other)| overlap(address, *other)) {
            let problem = format!("{other} also uses port {}", address.port());
            return Err(invalid(&key, problem));
        }
        taken.push((key, address));
    }
    Ok(())
}

pub(super) fn overlap(one: SocketAddr, other: SocketAddr) -> bool {
    let is_wildcard = one.ip().is_unspecified() || other.ip().is_unspecified();
    let same_host = one.ip() == other.ip() || (is_wildcard && one.is_ipv4() == other.is_ipv4());
    one.port() != 0 && one.port() == other.port() && same_host
}
