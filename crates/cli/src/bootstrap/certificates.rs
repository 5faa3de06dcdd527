//! The CAs and certificates of a cluster folder: where they are, and how they are first issued.
//!
//! A CA whose key tidemark does not have produces certificate requests instead of certificates.

use std::path::{Path, PathBuf};

use clap::{Args, ValueEnum};
use credential::pki::authority::{self, Authorities, Authority, Validity};
use credential::pki::bundle::Bundle;
use credential::pki::certificate::{self, Holder};
use credential::pki::key::{PrivateKey, PublicKey};
use credential::pki::subject::Subject;
use domain::topology::cluster::KeyPin;
use domain::{ClusterId, UnixMs};
use input::file::InputFile;
use zeroize::Zeroizing;

use super::{Plan, PlannedNode, create};
use crate::args::read_input;
use crate::exit::Failure;
use crate::profile::Profile;
pub(crate) use server::health::rules::utc;

/// How many days the certificates of a new cluster are valid.
pub(crate) const CERTIFICATE_DAYS: u16 = 730;
/// How many days a new CA is valid: ten years.
pub(crate) const CA_DAYS: u16 = 3_653;
const DAY_MS: u64 = 86_400_000;
/// Certificates start this much earlier, to allow for clock skew.
const LEEWAY_MS: u64 = 3_600_000;

/// Flags for keys and CAs that exist before the cluster does.
#[derive(Debug, Clone, Default, Args)]
pub struct KeySources {
    /// A folder with each operator's certificate request, as `ID.csr`. The operators keep their
    /// private keys, and each gets a profile of their own. Use this in production.
    #[arg(long, value_name = "DIR")]
    pub operator_requests: Option<PathBuf>,
    /// A folder with your own CAs' certificates: `peer.pem`, `front.pem`, `back.pem`,
    /// `operator.pem`, and optionally `card.pem`. Certificate requests are then written instead
    /// of certificates.
    #[arg(long, value_name = "DIR")]
    pub external_ca: Option<PathBuf>,
}

impl KeySources {
    /// The steps that remain before the cluster in `dir` can be used, each on a new line.
    pub(crate) fn next_steps(&self, dir: &Path) -> String {
        let (mut text, dir) = (String::new(), dir.display());
        if self.external_ca.is_some() {
            text.push_str(&format!(
                "\nBefore the first start, have your CA sign each .csr file in {dir}, and save \
                 the certificate beside it as .pem, followed by any intermediate certificates."
            ));
        }
        if self.operator_requests.is_some() {
            text.push_str(&format!(
                "\nGive each operator these files from {dir}: ca/peer.pem, operators/ID.pem and \
                 operators/ID.profile.toml."
            ));
        }
        if self.external_ca.is_some() && self.operator_requests.is_some() {
            text.push_str(
                "\nTheir requests lack the new cluster's id. For one that your CA can sign, each \
                 runs: tidemark certificate request operator/ID --dir DIR --profile PROFILE",
            );
        }
        text
    }

    /// The profile that operators pass to commands, for the cluster in `dir`.
    pub(crate) fn profile_hint(&self, dir: &Path) -> String {
        match self.operator_requests {
            Some(_) => "DIR/operators/ID.profile.toml".to_owned(),
            None => shell_word(&dir.join("profile.toml")),
        }
    }

    /// The warning for a cluster in `dir` whose operators do not keep their own keys.
    pub(crate) fn shared_keys_warning(&self, dir: &Path) -> Option<String> {
        self.operator_requests.is_none().then(|| {
            format!(
                "every operator's private key is written to {}, so one person can give two \
                 approvals. For production, have each operator run `tidemark certificate request`, \
                 and add --operator-requests",
                dir.join("operators").display()
            )
        })
    }

    /// The public key that an operator handed in, if operators keep their own keys.
    pub(super) fn public_key(&self, holder: &Holder) -> Result<Option<PublicKey>, Failure> {
        let (Some(folder), Holder::Operator(id)) = (&self.operator_requests, holder) else {
            return Ok(None);
        };
        read_request(&folder.join(format!("{id}.csr")), holder).map(Some)
    }
}

/// The five CAs of a cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub enum CaRole {
    /// Signs nodes.
    Peer,
    /// Signs front ends.
    Front,
    /// Signs back ends.
    Back,
    /// Signs operators and scripts.
    Operator,
    /// Signs software smartcards.
    Card,
}

impl CaRole {
    pub(crate) const ALL: [Self; 5] = [
        Self::Peer,
        Self::Front,
        Self::Back,
        Self::Operator,
        Self::Card,
    ];

    pub(crate) fn for_holder(holder: &Holder) -> Self {
        match holder {
            Holder::Node(_) => Self::Peer,
            Holder::FrontEnd(_) => Self::Front,
            Holder::BackEnd(_) => Self::Back,
            Holder::Operator(_) | Holder::Script(_) => Self::Operator,
        }
    }

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Peer => "peer",
            Self::Front => "front",
            Self::Back => "back",
            Self::Operator => "operator",
            Self::Card => "card",
        }
    }

    /// The CA's file with this extension, in a cluster folder.
    pub(crate) fn file(self, dir: &Path, extension: &str) -> PathBuf {
        dir.join(format!("ca/{}.{extension}", self.name()))
    }

    /// Its trust anchor file, in a node's or a witness's folder.
    pub(crate) fn anchor_file(self, node: &Path) -> PathBuf {
        let plural = if self == Self::Card { "s" } else { "" };
        node.join(format!("anchors/{}{plural}.pem", self.name()))
    }
}

/// Where a cluster folder has a holder's certificate. Its key and request differ in the extension.
pub(crate) fn certificate_path(dir: &Path, holder: &Holder) -> PathBuf {
    dir.join(match holder {
        Holder::Node(id) => format!("nodes/{id}/node.pem"),
        Holder::FrontEnd(id) => format!("front-ends/{id}.pem"),
        Holder::BackEnd(id) => format!("back-ends/{id}.pem"),
        Holder::Operator(id) => format!("operators/{id}.pem"),
        Holder::Script(id) => format!("scripts/{id}.pem"),
    })
}

/// A validity that starts now.
pub(crate) fn valid_for(days: impl Into<u64>, now: UnixMs) -> Validity {
    Validity {
        not_before: now.minus(LEEWAY_MS),
        not_after: now.plus(days.into() * DAY_MS),
    }
}

pub(crate) fn read_pem(path: &Path) -> Result<Zeroizing<String>, Failure> {
    read_input(InputFile::Pem, path).map(Zeroizing::new)
}

/// The failure for a file with the wrong contents.
pub(crate) fn unusable(path: &Path, problem: impl std::fmt::Display) -> Failure {
    Failure::pre_check(format!("cannot use {}: {problem}", path.display()))
}

pub(crate) fn not_made(error: authority::Error) -> Failure {
    Failure::pre_check(format!("cannot create the certificate: {error}"))
}

pub(crate) fn read_bundle(path: &Path) -> Result<Bundle, Failure> {
    Bundle::from_pem(&read_pem(path)?).map_err(|error| unusable(path, error))
}

/// Reads the profile of a cluster folder, for a command that has `--dir` and no `--profile`.
pub(crate) fn read_folder_profile(dir: &Path) -> Result<Profile, Failure> {
    let path = dir.join("profile.toml");
    Profile::read(&path).map_err(|failure| match path.exists() {
        true => failure,
        false => failure.next("pass --dir with the folder that tidemark init created"),
    })
}

/// Formats a path for a suggested command, so that a shell reads it as one word.
pub(crate) fn shell_word(path: &Path) -> String {
    printed_text::shell_word(&path.display().to_string())
}

/// Reads the certificates of one of the institution's CAs.
pub(crate) fn read_external_ca(folder: &Path, role: CaRole) -> Result<Bundle, Failure> {
    let path = folder.join(format!("{}.pem", role.name()));
    let bundle = read_bundle(&path)?;
    if !bundle.has_only_cas() {
        let problem = "it has a certificate that is damaged, or not a CA's";
        return Err(unusable(&path, problem).next("keep only CA certificates in the file"));
    }
    Ok(bundle)
}

/// Reads the public key of a holder's certificate request.
pub(crate) fn read_request(path: &Path, holder: &Holder) -> Result<PublicKey, Failure> {
    let key = read_pem(path).and_then(|pem| {
        let key = PublicKey::from_request(&pem).map_err(|error| unusable(path, error))?;
        require_approval_key(path, holder, &key).map(|()| key)
    });
    key.map_err(|failure| {
        failure.next(format!(
            "have the holder run `tidemark certificate request {holder} --dir NEW_DIR`, and copy \
             the .csr file to {}",
            path.display()
        ))
    })
}

/// Refuses an operator's key that cannot sign approvals.
pub(crate) fn require_approval_key(
    path: &Path,
    holder: &Holder,
    key: &PublicKey,
) -> Result<(), Failure> {
    if matches!(holder, Holder::Operator(_)) && key.key_type().is_none() {
        return Err(unusable(path, credential::approval::Error::Key));
    }
    Ok(())
}

/// One CA of a cluster folder.
pub(crate) enum Ca {
    /// Its private key is here.
    Local(Box<Authority>),
    /// The institution runs it. This is the PEM text of its certificates.
    External(String),
}

impl Ca {
    /// Loads a CA with its key, and refuses one that has expired. `with_own_ca` is the step to take
    /// instead if the institution runs the CA.
    pub(crate) fn load(
        dir: &Path,
        role: CaRole,
        now: UnixMs,
        with_own_ca: &str,
    ) -> Result<Self, Failure> {
        let (path, key_path) = (role.file(dir, "pem"), role.file(dir, "key"));
        let restore = |failure: Failure| {
            failure.next(format!(
                "restore the current ca/ from offline storage. With your own CA, {with_own_ca}. If \
                 the key is lost, follow docs/runbooks/rotate-ca.md, starting with `tidemark \
                 certificate rotate-ca begin --ca {} --dir {}`",
                role.name(),
                shell_word(dir)
            ))
        };
        let certificates = read_bundle(&path).map_err(|failure| {
            failure.next("restore the file, or copy it from a node's anchors/ folder")
        })?;
        let key = read_pem(&key_path).map_err(restore)?;
        let authority = Authority::load(&certificates.to_pem(), &key).map_err(|error| {
            match matches!(error, authority::Error::Certificate(_)) {
                true => unusable(&path, error),
                false => restore(unusable(&key_path, error)),
            }
        })?;
        let ca = Self::Local(Box::new(authority));
        match ca.not_after() {
            Some(end) if end <= now => {
                let what = format!("the {} CA expired at {}", role.name(), utc(end));
                Err(Failure::pre_check(what).next(rotation_hint(dir)))
            }
            Some(_) | None => Ok(ca),
        }
    }

    /// When a local CA expires. It issues nothing that is valid for longer.
    pub(crate) fn not_after(&self) -> Option<UnixMs> {
        match self {
            Self::Local(authority) => certificate::not_after(authority.certificate()).ok(),
            Self::External(_) => None,
        }
    }

    pub(super) fn certificate_pem(&self) -> &str {
        match self {
            Self::Local(authority) => authority.certificate_pem(),
            Self::External(pem) => pem,
        }
    }

    /// Certifies the given key, or a new one.
    pub(crate) fn issue(
        &self,
        subject: &Subject,
        given: Option<PublicKey>,
        mut validity: Validity,
    ) -> Result<Issued, authority::Error> {
        let (public, private) = match given {
            Some(public) => (public, None),
            None => {
                let private = PrivateKey::generate()?;
                (private.public().clone(), Some(private))
            }
        };
        let end = self.not_after().unwrap_or(validity.not_after);
        validity.not_after = validity.not_after.min(end);
        let (certificate, request) = match (self, &private) {
            (Self::Local(authority), _) => {
                (Some(authority.certify(subject, &public, validity)?), None)
            }
            (Self::External(_), Some(private)) => (None, Some(subject.request(private)?)),
            (Self::External(_), None) => (None, None),
        };
        Ok(Issued {
            key: public.pin(),
            not_after: validity.not_after,
            certificate,
            request,
            private,
        })
    }

    /// Certifies a new key for a node.
    pub(crate) fn issue_node(
        &self,
        cluster: ClusterId,
        node: &PlannedNode,
        server_name: &str,
        validity: Validity,
    ) -> Result<Issued, authority::Error> {
        let (peer_name, host) = (server::peer_name(node.id), node.listen[0].host());
        let mut names = vec![server_name, &peer_name];
        names.extend(host.name());
        let subject = Subject {
            names: names.into_iter().map(str::to_owned).collect(),
            addresses: host.ip().into_iter().collect(),
            ..Subject::new(Some(cluster), Holder::Node(node.id))
        };
        self.issue(&subject, None, validity)
    }
}

/// The next step when a CA is too old to issue certificates.
pub(crate) fn rotation_hint(dir: &Path) -> String {
    format!(
        "follow docs/runbooks/rotate-ca.md, starting with `tidemark certificate rotate-ca begin \
         --dir {}`",
        shell_word(dir)
    )
}

/// A holder's new files.
pub(crate) struct Issued {
    /// The fingerprint of its public key.
    pub(crate) key: KeyPin,
    pub(crate) not_after: UnixMs,
    certificate: Option<String>,
    request: Option<String>,
    private: Option<PrivateKey>,
}

impl Issued {
    /// The path, text and mode of each file, given the certificate's path.
    pub(crate) fn files(&self, certificate: &Path) -> Vec<(PathBuf, &str, u32)> {
        let files = [
            ("key", self.private.as_ref().map(PrivateKey::pem), 0o600),
            ("pem", self.certificate.as_deref(), 0o644),
            ("csr", self.request.as_deref(), 0o644),
        ];
        let files = files.into_iter().filter_map(|(extension, text, mode)| {
            Some((certificate.with_extension(extension), text?, mode))
        });
        files.collect()
    }

    /// The private key and the certificate, both PEM, unless either is made elsewhere.
    pub(crate) fn key_and_certificate(&self) -> Option<(&str, &str)> {
        Some((self.private.as_ref()?.pem(), self.certificate.as_deref()?))
    }

    /// Writes the files. Never overwrites.
    pub(crate) fn create(&self, certificate: &Path) -> Result<(), Failure> {
        let mut files = self.files(certificate).into_iter();
        files.try_for_each(|(path, text, mode)| create(&path, text, mode))
    }
}

/// The CAs of a new cluster.
pub(super) struct ClusterCas {
    pub(super) peer: Ca,
    pub(super) front: Ca,
    pub(super) back: Ca,
    pub(super) operator: Ca,
    pub(super) card: Ca,
}

impl ClusterCas {
    /// Reads the institution's CAs, and generates the others.
    pub(super) fn new(plan: &Plan) -> Result<Self, Failure> {
        let validity = valid_for(CA_DAYS, plan.now);
        let mut all = Authorities::create(&plan.title, validity).map_err(not_made)?;
        if let Some(begins) = plan.simulated {
            // Cards are validated by the cluster's clock, which may be years from the machine's.
            let validity = Validity {
                not_before: begins.min(plan.now).minus(365 * DAY_MS),
                ..valid_for(CA_DAYS, begins.max(plan.now))
            };
            let name = format!("{} card CA", plan.title);
            all.card = Authority::create(&name, validity).map_err(not_made)?;
        }
        let choose = |role: CaRole, generated: Authority| {
            let external = plan.sources.external_ca.as_deref();
            match external.filter(|dir| role != CaRole::Card || dir.join("card.pem").exists()) {
                Some(dir) => read_external_ca(dir, role).map(|ca| Ca::External(ca.to_pem())),
                None => Ok(Ca::Local(Box::new(generated))),
            }
        };
        Ok(Self {
            peer: choose(CaRole::Peer, all.peer)?,
            front: choose(CaRole::Front, all.front)?,
            back: choose(CaRole::Back, all.back)?,
            operator: choose(CaRole::Operator, all.operator)?,
            card: choose(CaRole::Card, all.card)?,
        })
    }

    /// Writes `ca/`. No node needs it, so its keys can go to offline storage.
    pub(super) fn write(&self, dir: &Path) -> Result<(), Failure> {
        let Self {
            peer,
            front,
            back,
            operator,
            card,
        } = self;
        for (role, ca) in CaRole::ALL.iter().zip([peer, front, back, operator, card]) {
            create(&role.file(dir, "pem"), ca.certificate_pem(), 0o644)?;
            if let Ca::Local(authority) = ca {
                create(&role.file(dir, "key"), authority.key_pem(), 0o600)?;
            }
        }
        Ok(())
    }
}
