//! Recognises the kinds of file that tidemark writes or defines, from their first bytes.
//!
//! A recognised file is refused where another kind is expected. So each signature must fit no valid
//! file of another kind, and a file in doubt has no kind.

use std::collections::BTreeSet;

use consensus::storage::{export, image};
use decode::pem::{self, Kind};
use evidence::export::{access_report, joined};

/// A kind of tidemark's own files.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum FileKind {
    Backup,
    AuditExport,
    AuditFeed,
    FeedPosition,
    AccessReport,
    LogExport,
    Snapshot,
    Bundle,
    BundleReport,
    DrillSummary,
    Drill,
    Profile,
    NodeConfig,
    WitnessConfig,
    PortalConfig,
    Founding,
    Keys,
    RecoveryKey,
    ScriptSetUp,
    Policy,
    Institution,
    Timetable,
    Certificate,
    CertificateRequest,
    PrivateKey,
}

/// The keys and tables that together identify a TOML file.
const TOML_SIGNATURES: &[(FileKind, &[&str])] = &[
    (FileKind::Profile, &["cluster", "server_name", "ca"]),
    (FileKind::NodeConfig, &["node", "founding"]),
    (FileKind::WitnessConfig, &["cluster", "data", "private_key"]),
    (FileKind::PortalConfig, &["cookie_key"]),
    (FileKind::Keys, &["key.id", "key.purpose"]),
    (FileKind::ScriptSetUp, &["cluster", "from_ms", "until_ms"]),
    (FileKind::Policy, &["token_life_ms"]),
    (FileKind::Institution, &["application.for"]),
    (FileKind::Drill, &["version", "part"]),
    (FileKind::Timetable, &["always_open"]),
    (FileKind::Timetable, &["weekly.opens"]),
    (FileKind::Timetable, &["day.session.opens"]),
];

impl FileKind {
    /// Returns the kind of a file that begins with these bytes.
    pub(super) fn recognise(head: &[u8]) -> Option<Self> {
        let by_first_bytes = [
            (Self::Backup, head.starts_with(b"tidemark backup ")),
            (Self::Bundle, head.starts_with(b"tidemark evidence ")),
            (Self::AuditExport, joined::is_export(head)),
            (Self::AccessReport, access_report::is_report(head)),
            (Self::LogExport, export::is_log(head)),
            (Self::Snapshot, image::is_image(head)),
        ];
        if let Some((kind, _)) = by_first_bytes.into_iter().find(|(_, is_match)| *is_match) {
            return Some(kind);
        }
        let text = decode::text::lossy(head);
        let text = text.trim();
        if text.starts_with('{') {
            return Self::from_json(text);
        }
        if text.starts_with("-----") {
            return Self::from_pem(text);
        }
        let is_base64 = |byte: u8| byte.is_ascii_alphanumeric() || b"+/".contains(&byte);
        let unpadded = text.strip_suffix('=').unwrap_or_default();
        if unpadded.len() == 43 && unpadded.bytes().all(is_base64) {
            return Some(Self::RecoveryKey);
        }
        Self::from_toml(text)
    }

    fn from_json(text: &str) -> Option<Self> {
        let compact: String = text.split_whitespace().collect();
        let first_line = text.lines().next().unwrap_or_default();
        let is_event =
            ["\"record\":", "\"hash\":", "\"previous\":"].map(|key| first_line.contains(key));
        let has_schema = |name: &str| compact.contains(&format!("\"schema\":\"tidemark.{name}/"));
        let is_position =
            compact.starts_with("{\"version\":") && compact.contains("\"finished\":{");
        let candidates = [
            (Self::AuditFeed, is_event == [true; 3]),
            (Self::BundleReport, has_schema("evidence-report")),
            (Self::DrillSummary, has_schema("drill-report")),
            (Self::Founding, compact.starts_with("{\"cluster\":[")),
            (Self::FeedPosition, is_position),
        ];
        let found = candidates.into_iter().find(|(_, is_match)| *is_match);
        found.map(|(kind, _)| kind)
    }

    /// A file with blocks of several kinds has none.
    fn from_pem(text: &str) -> Option<Self> {
        let mut kinds = pem::kinds(text).map(|kind| {
            if kind == Kind::Certificate {
                Some(Self::Certificate)
            } else if kind == Kind::Request {
                Some(Self::CertificateRequest)
            } else {
                kind.is_private_key().then_some(Self::PrivateKey)
            }
        });
        let first = kinds.next()?;
        first.filter(|_| kinds.all(|kind| kind == first))
    }

    /// Reads only the names. The text may be cut short, and its values may be secret.
    fn from_toml(text: &str) -> Option<Self> {
        let (mut names, mut table) = (BTreeSet::new(), String::new());
        for line in text.lines().map(str::trim) {
            if let Some(header) = line.strip_prefix('[') {
                let name = header.trim_start_matches('[').split(']').next();
                let name = name.unwrap_or_default().trim();
                names.insert(name.to_owned());
                table = format!("{name}.");
            } else if let Some((key, _)) = line.split_once('=') {
                let key = key.trim_end();
                if key
                    .bytes()
                    .all(|byte| byte.is_ascii_lowercase() || byte == b'_')
                {
                    names.insert(format!("{table}{key}"));
                }
            }
        }
        let mut signatures = TOML_SIGNATURES.iter();
        let found = signatures.find(|(_, wanted)| wanted.iter().all(|name| names.contains(*name)));
        found.map(|(kind, _)| *kind)
    }

    /// Returns its name, and the command that reads it, if any, with `FILE` for the path.
    pub(super) fn describe(self) -> (&'static str, &'static str) {
        match self {
            Self::Backup => ("a backup", "backup verify FILE"),
            Self::AuditExport => ("an audit export or archive", "audit list --archives FILE"),
            Self::AuditFeed => (
                "the audit feed's file",
                "session answer-holds SESSION --audit FILE",
            ),
            Self::FeedPosition => (
                "the audit feed's position file",
                "audit watch --position-file FILE",
            ),
            Self::AccessReport => ("an access report", "audit verify FILE --key HEX"),
            Self::LogExport => ("a log export", "log list FILE"),
            Self::Snapshot => (
                "a snapshot of a node's state",
                "log replay LOG --restored-from FILE",
            ),
            Self::Bundle => ("an evidence bundle", "drill verify FILE --key HEX"),
            Self::BundleReport => (
                "the unsigned report of an evidence bundle",
                "drill verify evidence.tmk --key HEX",
            ),
            Self::DrillSummary => ("the report of a drill file", "drill verify FILE"),
            Self::Drill => ("a drill file", "drill check FILE"),
            Self::Profile => ("a profile", "status --profile FILE"),
            Self::NodeConfig => ("a node's configuration", "serve --check --config FILE"),
            Self::WitnessConfig => (
                "a witness's configuration",
                "witness serve --check --config FILE",
            ),
            Self::PortalConfig => ("a portal's configuration", "portal --check --config FILE"),
            Self::Founding => (
                "a cluster's founding file",
                "witness init --founding FILE --ca anchors/peer.pem --dir DIR --address HOST:PORT",
            ),
            Self::Keys => ("a key file", "key list --file FILE"),
            Self::RecoveryKey => (
                "a recovery key",
                "backup verify BACKUP --keys keys.toml --unwrap-with file:FILE",
            ),
            Self::ScriptSetUp => ("the scripts' set-up file", "script approve --set-up FILE"),
            Self::Policy => ("a policy", "policy set FILE --dry-run"),
            Self::Institution => (
                "an institution's settings",
                "institution set FILE --dry-run",
            ),
            Self::Timetable => ("a timetable", "calendar lint --timetable FILE"),
            Self::Certificate => ("a certificate", "caller register FILE --dry-run"),
            Self::CertificateRequest => (
                "a certificate request",
                "certificate issue CALLER --dir DIR --request FILE",
            ),
            Self::PrivateKey => ("a private key", ""),
        }
    }

    /// Returns the next step for somebody who has such a file at `path`.
    pub(super) fn advice(self, path: &str) -> String {
        let command = self.describe().1.replace("FILE", path);
        if self == Self::PrivateKey {
            return "keep it private; its certificate is the .pem file from tidemark certificate issue".to_owned();
        }
        if self == Self::BundleReport {
            return format!("to verify the bundle beside it, run tidemark {command}");
        }
        format!("to read that file, run tidemark {command}")
    }
}
