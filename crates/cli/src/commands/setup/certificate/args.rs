//! Flags of `certificate`.

use std::path::PathBuf;

use clap::{Args, Subcommand};

use crate::bootstrap::certificates::{CERTIFICATE_DAYS, CaRole};

/// Certificate commands. They work offline.
#[derive(Debug, Clone, Subcommand)]
pub enum Certificate {
    /// Issue a client certificate, and a profile for an operator or script.
    #[command(after_help = "Example:\n  tidemark certificate issue operator/carol --dir cluster")]
    Issue(Issue),
    /// Generate your own private key, and a certificate request to hand in.
    #[command(after_help = "Example:\n  tidemark certificate request operator/carol --dir carol")]
    Request(Request),
    /// Renew certificates of nodes and callers. Keys and registrations stay the same.
    #[command(
        after_help = "Examples:\n  tidemark certificate renew node/1 --dir cluster\n  \
         tidemark certificate renew --all --dir cluster\n  \
         tidemark certificate renew /etc/tidemark/node.pem --csr"
    )]
    Renew(Renew),
    /// Replace certificate authorities without downtime.
    #[command(subcommand)]
    RotateCa(RotateCa),
    /// Print a smartcard's card number for each value of the `card_identity` setting.
    #[command(after_help = "Example:\n  tidemark certificate card-identity card.pem")]
    CardIdentity {
        /// The card's certificate, PEM or DER, of at most 1 MiB. It is not validated.
        file: PathBuf,
    },
}

/// Flags of `certificate issue`.
#[derive(Debug, Clone, Args)]
pub struct Issue {
    /// Role and id: `operator/carol`, `front-end/web-3`, `back-end/core-2` or `script/saturday`.
    pub caller: String,
    /// The folder that `tidemark init` created. It must contain `ca/`.
    #[arg(long, value_name = "DIR")]
    pub dir: PathBuf,
    /// How many days the certificate is valid.
    #[arg(long, value_name = "NUMBER", default_value_t = 365)]
    pub days: u16,
    /// Certify the key of this certificate request, instead of generating one.
    #[arg(long, value_name = "FILE")]
    pub request: Option<PathBuf>,
    /// Write the files to this folder instead of `--dir`.
    #[arg(long, value_name = "DIR")]
    pub out: Option<PathBuf>,
    /// Validate the request, but write no files.
    #[arg(long)]
    pub dry_run: bool,
}

/// Flags of `certificate request`.
#[derive(Debug, Clone, Args)]
pub struct Request {
    /// Role and id: `operator/carol`, `front-end/web-3`, `back-end/core-2` or `script/saturday`.
    pub caller: String,
    /// Your own folder. A key that is already there, such as `operators/carol.key`, is kept.
    #[arg(long, value_name = "DIR")]
    pub dir: PathBuf,
    /// Any profile of the cluster. The request then names the cluster, which your own CA needs.
    #[arg(long, value_name = "FILE")]
    pub profile: Option<PathBuf>,
    /// Use the key that this `pkcs11:` URI names on a token. For operators and scripts.
    #[arg(long, value_name = "URI")]
    pub key: Option<String>,
}

/// Flags of `certificate renew`.
#[derive(Debug, Clone, Args)]
pub struct Renew {
    /// Role and id, such as `node/1` or `operator/alice`, or the path of a certificate.
    #[arg(value_name = "HOLDER", required_unless_present = "all")]
    pub holders: Vec<String>,
    /// Renew every node's and caller's certificate in the folder, except those of removed nodes.
    #[arg(long, conflicts_with = "holders")]
    pub all: bool,
    /// With `--all`: read the removed nodes from the running cluster, with this operator's profile.
    #[arg(long, value_name = "FILE", conflicts_with = "holders")]
    pub profile: Option<PathBuf>,
    /// The folder that `tidemark init` created.
    #[arg(long, value_name = "DIR", default_value = ".")]
    pub dir: PathBuf,
    /// How many days the certificates are valid. They never outlive their CA.
    #[arg(
        long,
        value_name = "NUMBER",
        default_value_t = CERTIFICATE_DAYS,
        value_parser = clap::value_parser!(u16).range(1..)
    )]
    pub days: u16,
    /// Also replace the private key. Only for nodes.
    #[arg(long)]
    pub new_key: bool,
    /// Write certificate requests for your own CA, and leave the certificates unchanged.
    #[arg(long, conflicts_with_all = ["days", "new_key"])]
    pub csr: bool,
    /// Have this program sign: it reads a request on stdin, and prints the certificate chain.
    #[arg(long, value_name = "PROGRAM", conflicts_with_all = ["days", "new_key", "csr"])]
    pub sign_with: Option<PathBuf>,
    /// Renew only certificates in the last third of their lifetime.
    #[arg(long)]
    pub if_due: bool,
    /// Show the result, but write no files.
    #[arg(long)]
    pub dry_run: bool,
}

/// The two steps of a CA rotation. Renew all certificates between them.
#[derive(Debug, Clone, Subcommand)]
pub enum RotateCa {
    /// Create new CAs, and trust them beside the old ones.
    #[command(after_help = "Example:\n  tidemark certificate rotate-ca begin --dir cluster")]
    Begin(BeginRotation),
    /// Stop trusting the old CAs, once every certificate is renewed.
    #[command(after_help = "Example:\n  tidemark certificate rotate-ca finish --dir cluster")]
    Finish(Rotation),
}

/// Flags of both steps of `certificate rotate-ca`.
#[derive(Debug, Clone, Args)]
pub struct Rotation {
    /// The folder that `tidemark init` created.
    #[arg(long, value_name = "DIR")]
    pub dir: PathBuf,
    /// Only these CAs. Default: all.
    #[arg(long, value_enum, value_delimiter = ',', value_name = "NAME")]
    pub ca: Vec<CaRole>,
}

/// Flags of `certificate rotate-ca begin`.
#[derive(Debug, Clone, Args)]
pub struct BeginRotation {
    /// The folder and the CAs.
    #[command(flatten)]
    pub rotation: Rotation,
    /// Change to your own CAs, whose certificates are in this folder as `NAME.pem`.
    #[arg(long, value_name = "DIR")]
    pub external_ca: Option<PathBuf>,
}
