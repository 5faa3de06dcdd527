//! The `[proxy]` table of `node.toml`: the egress proxy for the node's HTTP requests.

use std::path::{Path, PathBuf};

use input::file::InputFile;
use outbound::proxy::Proxy;
use serde::Deserialize;
use zeroize::Zeroizing;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct ProxyTable {
    url: String,
    #[serde(default)]
    except: Vec<String>,
    user: Option<String>,
    password_file: Option<PathBuf>,
}

/// The validated settings of an egress proxy. They hold no secret.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProxyConfig {
    proxy: Proxy,
    /// The user, and the file with the password.
    login: Option<(String, PathBuf)>,
}

/// Validates the table, and resolves its relative path against `base`.
pub(super) fn resolve(
    table: Option<ProxyTable>,
    base: &Path,
) -> Result<Option<ProxyConfig>, String> {
    let Some(table) = table else { return Ok(None) };
    let proxy = Proxy::new(&table.url, &table.except).map_err(|error| error.to_string())?;
    if table.user.is_some() != table.password_file.is_some() {
        return Err("set both proxy.user and proxy.password_file, or neither".to_owned());
    }
    let login = table
        .user
        .zip(table.password_file.map(|path| base.join(path)));
    Ok(Some(ProxyConfig { proxy, login }))
}

impl ProxyConfig {
    /// Reads the password, if there is one.
    pub(crate) fn load(&self) -> Result<Proxy, String> {
        let Some((user, path)) = &self.login else {
            return Ok(self.proxy.clone());
        };
        let text = InputFile::Secret.read_text(path).map(Zeroizing::new);
        let text = text.map_err(|error| format!("cannot read {}: {error}", path.display()))?;
        let proxy = self.proxy.clone().with_login(user, text.trim_end());
        proxy.map_err(|error| error.to_string())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    fn load(text: &str) -> Result<Proxy, String> {
        let tables = input::file::parse_toml::<BTreeMap<String, ProxyTable>>(text);
        let table = tables.map_err(|error| error.to_string())?.remove("proxy");
        resolve(table, Path::new("/nowhere"))?.unwrap().load()
    }

    #[test]
    fn wrong_proxy_table_is_explained_without_a_misplaced_password() {
        for (text, expected) in [
            ("[proxy]\nurl = 'http://u:hush@p'", "proxy.password_file"),
            ("[proxy]\nurl = 'http://u:hush@p", "line 2"),
            ("proxy = 'http://u:hush@p'", "line 1"),
            (
                "[proxy]\nurl = 'http://p'\npassword = 'hush'",
                "password_file",
            ),
            ("[proxy]\nurl = 'http://p'\nuser = 'u'", "or neither"),
            (
                "[proxy]\nurl = 'http://p'\nuser = 'u'\npassword_file = 'f'",
                "/nowhere/f",
            ),
        ] {
            let error = load(text).unwrap_err();
            assert!(
                error.contains(expected) && !error.contains("hush"),
                "{error}"
            );
        }
    }
}
