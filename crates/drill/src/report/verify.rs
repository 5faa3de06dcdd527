//! `drill verify`: checks an evidence bundle, or the `report.json` of `drill run`, offline.

use std::fs::File;
use std::io::{self, Read as _, Write as _};
use std::path::{Path, PathBuf};

use clap::Args;
use credential::keys::checkpoint::PublicKey;
use credential::pki::certificate;
use domain::ClusterId;
use evidence::bundle::BEGINNING;
use evidence::{Anchors, Assessment, Verdict, counted, summary};
use input::file::InputFile;
use rustls::pki_types::CertificateDer;

use super::{BUNDLE_FILE, finish, publish, read_summary};
use toolkit::exit::{Exit, Failure, file_failure};
use toolkit::render::Output;
use toolkit::stream;

/// Enough of a file to hold a bundle's first line, or a report's `schema`, which is its first key.
const HEAD_BYTES: u64 = 128;
/// The largest bundle that is accepted from a pipe.
const PIPED_GIB_MAX: u64 = 4;

/// Flags of `drill verify`.
#[derive(Debug, Clone, Args)]
pub struct Verify {
    /// An evidence bundle (evidence.tmk), or the report.json of `drill run`.
    pub report: PathBuf,
    /// The cluster's public key, from `tidemark key list`. Required for a bundle; may be repeated.
    #[arg(long = "key", value_name = "HEX")]
    pub keys: Vec<PublicKey>,
    /// Fail unless the evidence is of this cluster. A restored copy has the same key, but another
    /// id.
    #[arg(long, value_name = "ID", value_parser = parse_cluster)]
    pub cluster: Option<ClusterId>,
    /// Fail unless a node certificate from this CA (PEM; the cluster's ca/peer.pem) endorses the key
    /// of every statement.
    #[arg(long, value_name = "FILE", requires = "keys")]
    pub node_ca: Option<PathBuf>,
    /// Fail unless the bundle has a timestamp from an authority under this CA (PEM).
    #[arg(long, value_name = "FILE", requires = "keys")]
    pub timestamp_ca: Option<PathBuf>,
    /// Write report.html, report.json and junit.xml from the verified bundle to this directory.
    #[arg(long, value_name = "DIR", requires = "keys")]
    pub dir: Option<PathBuf>,
}

fn parse_cluster(text: &str) -> Result<ClusterId, &'static str> {
    text.parse()
        .map_err(|_| "a cluster's id is a uuid; see `tidemark status --output json`")
}

fn check_cluster(found: &str, pinned: Option<ClusterId>) -> Result<(), Failure> {
    match pinned.filter(|pinned| pinned.to_string() != found) {
        None => Ok(()),
        Some(pinned) => {
            let what = format!("the evidence is of cluster {found}, not of {pinned}");
            Err(Failure::mismatch(what).next("do not use it as evidence for that cluster"))
        }
    }
}

/// Reads the CA certificates that a flag names, if it is given.
fn read_anchors(
    flag: &str,
    path: Option<&Path>,
) -> Result<Option<Vec<CertificateDer<'static>>>, Failure> {
    let Some(path) = path else { return Ok(None) };
    let text = InputFile::Pem
        .read_text(path)
        .map_err(|error| file_failure("read", path, &error))?;
    let unusable = |error: certificate::Error| {
        Failure::pre_check(format!("cannot use {flag} {}: {error}", path.display()))
            .next("give a file with the CA's certificate in PEM")
    };
    let anchors = certificate::from_pem(&text).map_err(unusable)?;
    for anchor in &anchors {
        certificate::spki_fingerprint(anchor).map_err(unusable)?;
    }
    Ok(Some(anchors))
}

/// Verifies the file.
///
/// # Errors
/// Exit code 7 if the file was altered, is of another cluster, or a proof failed; otherwise the
/// code of the drill itself.
pub fn verify(flags: &Verify, output: Output) -> Result<(), Failure> {
    let path = &flags.report;
    check_file_kind(path, !flags.keys.is_empty())?;
    // With a key, only a signed file passes: an unsigned report cannot stand in for a bundle.
    if flags.keys.is_empty() {
        return verify_report(path, flags.cluster, output);
    }
    let anchors = Anchors {
        nodes: read_anchors("--node-ca", flags.node_ca.as_deref())?,
        timestamp: read_anchors("--timestamp-ca", flags.timestamp_ca.as_deref())?,
    };
    let file = open_bundle(path)?;
    let assessment = publish::assess(&file, path, &flags.keys, &anchors)?;
    check_cluster(&assessment.cluster, flags.cluster)?;
    if let Some(folder) = &flags.dir {
        publish::write_reports(&assessment, folder)?;
        output.note(&format!("report: {}", folder.join("report.html").display()));
    }
    finish(&assessment, output)
}

/// Opens a bundle. Verification reads it twice, so a pipe is copied to an unnamed temporary file.
fn open_bundle(path: &Path) -> Result<File, Failure> {
    let input = stream::open_binary(path)?;
    if input.metadata().is_ok_and(|found| found.is_file()) {
        return Ok(input);
    }
    let copy = || -> io::Result<File> {
        let (mut copy, mut head) = (tempfile::tempfile()?, Vec::new());
        (&input).take(HEAD_BYTES).read_to_end(&mut head)?;
        copy.write_all(&head)?;
        // The head is enough to reject any other input.
        let limit = PIPED_GIB_MAX << 30;
        if head.starts_with(BEGINNING) && io::copy(&mut (&input).take(limit), &mut copy)? == limit {
            let problem = format!("it is larger than {PIPED_GIB_MAX} GiB");
            return Err(io::Error::other(problem));
        }
        Ok(copy)
    };
    copy().map_err(|error| {
        file_failure("make a temporary copy of", path, &error)
            .next("save the bundle to a file and give its path, or set TMPDIR to another folder")
    })
}

/// Rejects the paths that are easy to give by mistake. Two different files are named `report.json`:
/// a drill file's summary, and the report that is generated from a bundle.
fn check_file_kind(path: &Path, has_key: bool) -> Result<(), Failure> {
    let name = path.display();
    if path.is_dir() {
        let failure = Failure::pre_check(format!("{name} is a folder; name a file in it"));
        return Err(failure.next(bundle_advice(path)));
    }
    let head = read_head(path);
    if head.starts_with(BEGINNING) {
        return match has_key {
            true => Ok(()),
            false => Err(
                Failure::usage("cannot verify a bundle without a trusted key")
                    .next("pass --key HEX, from `tidemark key list`"),
            ),
        };
    }
    let head = decode::text::lossy(&head);
    let advice = || bundle_advice(path.parent().unwrap_or(path));
    if head.contains(Assessment::SCHEMA) {
        let exit = if has_key {
            Exit::Mismatch
        } else {
            Exit::PreCheck
        };
        let what =
            format!("{name} is generated from a bundle and is not signed; verify the bundle");
        return Err(Failure::new(exit, what).next(advice()));
    }
    if has_key && head.contains(summary::SCHEMA) {
        let what = format!("{name} is a drill file's unsigned summary, so --key cannot verify it");
        return Err(Failure::mismatch(what).next(format!("leave out --key, or {}", advice())));
    }
    Ok(())
}

/// Reads only regular files: a report may come through a pipe, which can be read only once.
/// Returns nothing after an error, which the full read then reports.
fn read_head(path: &Path) -> Vec<u8> {
    let mut head = Vec::new();
    if path.is_file() {
        let _reported_later =
            File::open(path).and_then(|file| file.take(HEAD_BYTES).read_to_end(&mut head));
    }
    head
}

/// Returns the command that verifies the bundle in this folder or in its `evidence` folder.
fn bundle_advice(folder: &Path) -> String {
    let places = [
        folder.join(BUNDLE_FILE),
        folder.join("evidence").join(BUNDLE_FILE),
    ];
    let bundle = places.into_iter().find(|path| path.is_file());
    let bundle = bundle.unwrap_or_else(|| PathBuf::from(BUNDLE_FILE));
    format!("run tidemark drill verify {} --key HEX", bundle.display())
}

fn verify_report(path: &Path, cluster: Option<ClusterId>, output: Output) -> Result<(), Failure> {
    let hint = "for a live drill or a role change, verify its evidence.tmk with --key HEX";
    let report = read_summary(path).map_err(|failure| failure.next(hint))?;
    check_cluster(&report.cluster, cluster)?;
    let found = report.contradictions();
    let tested = report
        .proofs
        .iter()
        .filter(|proof| proof.result != Verdict::NotTested)
        .count();
    let missing = report.missing_proofs();
    let document = serde_json::json!({
        "drill": report.drill, "contradictions": found, "missing_proofs": missing,
        "cluster": report.cluster,
    });
    output.data(&document, || {
        if !found.is_empty() {
            return format!("ERROR  {}:\n  {}", report.drill, found.join("\n  "));
        }
        let skipped = match missing.is_empty() {
            true => String::new(),
            false => format!(" (the drill file skips {})", missing.join(", ")),
        };
        format!(
            "OK  {}: {} verified{skipped}; this summary is unsigned, so give auditors the bundle\n\
             cluster: {}",
            report.drill,
            counted(tested, "proof"),
            report.cluster
        )
    })?;
    if found.is_empty() {
        return Ok(());
    }
    Err(Failure::mismatch(format!(
        "the report failed {}; do not use it as evidence, and repeat tidemark drill run",
        counted(found.len(), "check")
    )))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn bundle_from_a_pipe_can_be_read_again() {
        use std::io::Seek as _;
        use std::os::fd::AsRawFd as _;
        let bytes = [BEGINNING, [7_u8; 1_000].as_slice()].concat();
        let (reader, mut writer) = io::pipe().unwrap();
        writer.write_all(&bytes).unwrap();
        drop(writer);
        let path = PathBuf::from(format!("/dev/fd/{}", reader.as_raw_fd()));
        let (mut file, mut found) = (open_bundle(&path).unwrap(), Vec::new());
        file.rewind().unwrap();
        file.read_to_end(&mut found).unwrap();
        assert_eq!(found, bytes);
    }

    #[test]
    fn unusable_ca_file_is_refused_with_its_name_and_the_cause() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("ca.pem");
        let refusal = || read_anchors("--node-ca", Some(&path)).unwrap_err();
        assert!(refusal().what.starts_with("cannot read"), "{}", refusal());
        let block = |kind| format!("-----BEGIN {kind}-----\nMAA=\n-----END {kind}-----\n");
        for (text, cause) in [
            (String::new(), "the file is empty"),
            ("text".to_owned(), "not PEM"),
            (block("PUBLIC KEY"), "holds a public key"),
            (block("CERTIFICATE"), "not X.509"),
        ] {
            fs::write(&path, text).unwrap();
            let failure = refusal();
            assert_eq!(failure.exit, Exit::PreCheck);
            for part in ["--node-ca", "ca.pem", cause] {
                assert!(failure.what.contains(part), "{failure}");
            }
        }
    }

    #[test]
    fn wrong_path_is_refused_with_the_command_for_the_bundle() {
        let folder = tempfile::tempdir().unwrap();
        let write = |name: &str, bytes: &[u8]| {
            let path = folder.path().join(name);
            fs::write(&path, bytes).unwrap();
            path
        };
        let json = |schema: &str| format!("{{\n  \"schema\": \"{schema}\"").into_bytes();
        fs::create_dir(folder.path().join("evidence")).unwrap();
        let bundle = write("evidence/evidence.tmk", BEGINNING);
        let generated = write("evidence/report.json", &json(Assessment::SCHEMA));
        let unsigned = write("report.json", &json(summary::SCHEMA));
        assert_eq!(check_file_kind(&bundle, true), Ok(()));
        assert_eq!(check_file_kind(&unsigned, false), Ok(()));
        for (path, has_key, exit) in [
            (folder.path(), false, Exit::PreCheck),
            (generated.as_path(), false, Exit::PreCheck),
            (generated.as_path(), true, Exit::Mismatch),
            (unsigned.as_path(), true, Exit::Mismatch),
        ] {
            let failure = check_file_kind(path, has_key).unwrap_err();
            assert_eq!(failure.exit, exit, "{failure}");
            let command = format!("drill verify {} --key HEX", bundle.display());
            assert!(failure.to_string().ends_with(&command), "{failure}");
        }
    }
}
