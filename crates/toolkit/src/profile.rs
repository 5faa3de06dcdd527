//! The profile file: a cluster's addresses, and the credentials to connect with.
//!
//! `tidemark init` writes one with every identity whose key it generated. An operator or script can
//! also have one of their own. Paths in it are relative to the file.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use credential::pki::certificate::Holder;
use domain::{BackEndId, CentreName, ClusterId, FrontEndId, OperatorId, ScriptId};
use input::file::InputFile;
pub use reachability::PublicAddresses;
use serde::{Deserialize, Serialize};

use crate::args::read_input;
use crate::exit::{Failure, file_failure};
use crate::stream;

/// Where a holder's folder has the CA of `[public]`.
pub const PUBLIC_CA: &str = "ca/public.pem";

/// The contents of the profile file.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct File {
    /// The cluster's uuid.
    pub cluster: String,
    /// The name that every node's certificate holds (R19).
    pub server_name: String,
    /// The authority of the nodes' certificates.
    pub ca: PathBuf,
    /// Operators, by id; the first one is taken if none is named.
    #[serde(default)]
    pub operators: BTreeMap<OperatorId, Identity>,
    /// Scripts, by id. One is used if `--as` names it, or if there is no operator.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub scripts: BTreeMap<ScriptId, Identity>,
    /// Front ends, by id; for drills.
    #[serde(default)]
    pub front_ends: BTreeMap<FrontEndId, Identity>,
    /// Back ends, by id; for drills.
    #[serde(default)]
    pub back_ends: BTreeMap<BackEndId, Identity>,
    /// The CA of software smartcards, for drills. Only a test cluster has one.
    #[serde(default)]
    pub cards: Option<Identity>,
    /// Folders in which nodes leave the mail that they send; for drills.
    #[serde(default)]
    pub mailboxes: Vec<PathBuf>,
    /// The addresses that people, front ends and back ends use.
    #[serde(default, skip_serializing_if = "PublicAddresses::is_unset")]
    pub public: PublicAddresses,
    /// The nodes.
    #[serde(default)]
    pub node: Vec<Node>,
}

impl File {
    /// The text of a profile with only this operator or script, to be stored beside its
    /// certificate. Other holders have none.
    pub fn for_holder(&self, holder: &Holder) -> Result<Option<String>, Failure> {
        let identity = |id: &str| Identity {
            cert: PathBuf::from(format!("{id}.pem")),
            key: PathBuf::from(format!("{id}.key")),
        };
        let mut file = Self {
            ca: PathBuf::from("../ca/peer.pem"),
            operators: BTreeMap::new(),
            scripts: BTreeMap::new(),
            front_ends: BTreeMap::new(),
            back_ends: BTreeMap::new(),
            cards: None,
            mailboxes: Vec::new(),
            public: PublicAddresses {
                ca: self
                    .public
                    .ca
                    .as_ref()
                    .map(|_| Path::new("..").join(PUBLIC_CA)),
                // The holder works on another machine.
                outside: false,
                ..self.public.clone()
            },
            ..self.clone()
        };
        match holder {
            Holder::Operator(id) => file.operators = [(id.clone(), identity(id.as_str()))].into(),
            Holder::Script(id) => file.scripts = [(id.clone(), identity(id.as_str()))].into(),
            Holder::FrontEnd(_) | Holder::BackEnd(_) | Holder::Node(_) => return Ok(None),
        }
        let text = toml::to_string_pretty(&file)
            .map_err(|error| Failure::internal(format!("cannot write TOML: {error}")))?;
        Ok(Some(format!(
            "# How {holder} reaches the cluster. Paths are relative to this file.\n\n{text}"
        )))
    }
}

/// A certificate and its key, PEM files.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Identity {
    /// The certificate.
    pub cert: PathBuf,
    /// Its private key. An operator or script may give a `pkcs11:` URI, here or in that file.
    pub key: PathBuf,
}

/// Where a node listens.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Node {
    /// Its number.
    pub id: u64,
    /// Its centre.
    pub centre: CentreName,
    /// Its front-end listener, host and port.
    pub front: String,
    /// Its back-end listener.
    pub back: String,
    /// Its operators' listener.
    pub operator: String,
}

/// A profile, read and checked.
#[derive(Debug, Clone)]
pub struct Profile {
    file: File,
    cluster: ClusterId,
    path: PathBuf,
    folder: PathBuf,
}

/// Keeps the text of a profile that came through a pipe: many commands read it more than once.
fn read_text(path: &Path) -> std::io::Result<String> {
    static PIPED: OnceLock<(PathBuf, String)> = OnceLock::new();
    if let Some((_, text)) = PIPED.get().filter(|(piped, _)| piped == path) {
        return Ok(text.clone());
    }
    let text = InputFile::Profile.read_text(path)?;
    if stream::is_stdin(path) || stream::is_pipe_or_device(path) {
        PIPED.get_or_init(|| (path.to_owned(), text.clone()));
    }
    Ok(text)
}

impl Profile {
    /// Reads a profile file.
    ///
    /// # Errors
    /// If it cannot be read, has unknown fields, or names no node.
    pub fn read(path: &Path) -> Result<Self, Failure> {
        let text =
            read_text(path).map_err(|error| {
                file_failure("read", path, &error).with_reason("NO_PROFILE").next(
                "check --profile or TIDEMARK_PROFILE; `tidemark init` writes DIR/profile.toml",
            )
            })?;
        let invalid = |what: String| Failure::pre_check(what).with_reason("BAD_PROFILE");
        let file: File = input::file::parse_toml(&text).map_err(|error| {
            invalid(format!(
                "{} is not a valid profile: {error}",
                path.display()
            ))
        })?;
        let cluster = file.cluster.parse().map_err(|_| {
            invalid(format!(
                "{}: `cluster` is not a UUID: \"{}\"",
                path.display(),
                file.cluster
            ))
        })?;
        if file.node.is_empty() {
            return Err(invalid(format!(
                "{} lists no node: add a [[node]] with its addresses",
                path.display()
            )));
        }
        let folder = path.parent().unwrap_or_else(|| Path::new("")).to_path_buf();
        Ok(Self {
            file,
            cluster,
            path: path.to_owned(),
            folder,
        })
    }

    /// The file that the profile was read from.
    #[must_use]
    pub fn source(&self) -> &Path {
        &self.path
    }

    /// The cluster.
    #[must_use]
    pub fn cluster(&self) -> ClusterId {
        self.cluster
    }

    /// The contents of the profile file.
    #[must_use]
    pub fn file(&self) -> &File {
        &self.file
    }

    /// The nodes.
    #[must_use]
    pub fn nodes(&self) -> &[Node] {
        &self.file.node
    }

    /// The operator of this name, or the first one.
    ///
    /// # Errors
    /// If the profile has no such operator.
    pub fn operator(&self, name: Option<&str>) -> Result<(&OperatorId, &Identity), Failure> {
        let name = name.map(|name| name.strip_prefix("operator/").unwrap_or(name));
        let found = match name {
            Some(name) => self
                .file
                .operators
                .iter()
                .find(|(id, _)| id.as_str() == name),
            None => self.file.operators.first_key_value(),
        };
        found.ok_or_else(|| {
            let known: Vec<&str> = self.file.operators.keys().map(OperatorId::as_str).collect();
            Failure::usage(match name {
                Some(name) => format!("the profile has no operator \"{name}\""),
                None => "the profile has no operator".to_owned(),
            })
            .next(match known.is_empty() {
                true => "use your own profile: --profile operators/ID.profile.toml".to_owned(),
                false => format!("pass --as with one of: {}", known.join(", ")),
            })
        })
    }

    /// The identity for the operators' listener: the operator or script of this name. The default
    /// is the first operator, or else the first script.
    ///
    /// # Errors
    /// If the profile has nobody of that name.
    pub fn actor(&self, name: Option<&str>) -> Result<&Identity, Failure> {
        let script = match name {
            Some(name) => {
                let id = name.strip_prefix("script/").unwrap_or(name);
                let mut scripts = self.file.scripts.iter();
                scripts.find(|(known, _)| known.as_str() == id)
            }
            None => self.file.scripts.first_key_value(),
        };
        match (self.operator(name), script) {
            (Ok((_, identity)), _) | (Err(_), Some((_, identity))) => Ok(identity),
            (Err(missing), None) => Err(missing),
        }
    }

    /// Resolves a path that is relative to the profile file.
    #[must_use]
    pub fn path(&self, path: &Path) -> PathBuf {
        self.folder.join(path)
    }

    /// The text of a file that the profile names.
    ///
    /// # Errors
    /// If it cannot be read.
    pub fn text(&self, path: &Path) -> Result<String, Failure> {
        if custody::pkcs11::Uri::has_scheme(&path.to_string_lossy()) {
            return Err(Failure::pre_check(format!(
                "{}: only the key of an operator or script can be a pkcs11: URI",
                self.path.display()
            )));
        }
        read_input(InputFile::Pem, &self.path(path))
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a test may fail loudly")]
mod tests {
    use super::*;

    const PROFILE: &str = r#"
cluster = "0188a1f0-0000-7abc-8123-456789abcdef"
server_name = "www.ccass.com"
ca = "ca/node.pem"

[operators.bob]
cert = "b.pem"
key = "b.key"

[operators.alice]
cert = "a.pem"
key = "a.key"

[[node]]
id = 1
centre = "east"
front = "127.0.0.1:7010"
back = "127.0.0.1:7011"
operator = "127.0.0.1:7012"
"#;

    fn read(text: &str) -> Result<Profile, Failure> {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("profile.toml");
        std::fs::write(&path, text).unwrap();
        Profile::read(&path)
    }

    #[test]
    fn the_first_operator_acts_unless_another_is_named() {
        let profile = read(PROFILE).unwrap();
        assert_eq!(profile.operator(None).unwrap().0.as_str(), "alice");
        assert_eq!(profile.operator(Some("bob")).unwrap().0.as_str(), "bob");
        let printed = profile.operator(Some("operator/bob")).unwrap();
        assert_eq!(printed.0.as_str(), "bob");
        let missing = profile.operator(Some("carol")).unwrap_err();
        assert_eq!(missing.exit, crate::exit::Exit::Usage);
        assert_eq!(missing.next.unwrap(), "pass --as with one of: alice, bob");
    }

    #[test]
    fn a_profile_from_a_pipe_can_be_read_twice() {
        use std::io::Write as _;
        use std::os::fd::AsRawFd as _;
        let (reader, mut writer) = std::io::pipe().unwrap();
        writer.write_all(PROFILE.as_bytes()).unwrap();
        drop(writer);
        let path = PathBuf::from(format!("/dev/fd/{}", reader.as_raw_fd()));
        let first = Profile::read(&path).unwrap();
        assert_eq!(Profile::read(&path).unwrap().cluster(), first.cluster());
    }

    #[test]
    fn an_unknown_field_is_refused() {
        let refused = read(&PROFILE.replace("server_name", "servername")).unwrap_err();
        assert!(refused.what.contains("servername"), "{refused}");
        assert!(read(&PROFILE.replace("[[node]]", "[[nodes]]")).is_err());
    }
}
