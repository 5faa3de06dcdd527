//! Runs the drill from the circular's annex against six in-process nodes. Also checks how a failing
//! drill is reported.

use std::path::{Path, PathBuf};
use std::time::Duration;

use credential::SystemEntropy;
use credential::secret::Token;
use drill::report::{read_summary, write_summary};
use drill::scenario::{Drill, Setting, failure, play};
use evidence::Verdict;
use evidence::summary::Report;
use tests::cluster;
use tests::search::{Search, Secrets, files, private};
use tidemark::args::Connection;
use tidemark::commands;
use tidemark::commands::access::audit::args as audit;
use tidemark::commands::access::log::args as log;
use tidemark::commands::sessions::session::args as session;
use tidemark::render::{Format, Output};

mod proofs;

/// The `deploy` folder, which holds the drill files and their data.
fn deploy() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../deploy")
}

/// Runs a drill file against a new cluster. The drill sets the timetable.
async fn run_drill(drill: &Path) -> Report {
    let folder = tempfile::tempdir().unwrap();
    run_drill_in(folder.path(), drill, async |_| ()).await
}

/// Runs a drill with the cluster in `folder`, and calls `then` before the nodes stop.
async fn run_drill_in(folder: &Path, drill: &Path, then: impl AsyncFnOnce(&Report)) -> Report {
    let profile = cluster::found(folder, "");
    let nodes = Box::pin(cluster::start_all(folder, cluster::cheap())).await;
    let setting = Setting {
        profile,
        folder: deploy().join("drills"),
        replayer: PathBuf::from(env!("CARGO_BIN_EXE_tidemark")),
        evidence: Some(folder.join("evidence")),
    };
    let report = Box::pin(play(drill, setting, Output::new(Format::Json))).await;
    let report = report.unwrap();
    then(&report).await;
    for node in nodes {
        node.stop().await;
    }
    report
}

/// Writes the session report, the audit exports and the log export to `out`.
async fn export_files(folder: &Path, out: &Path) {
    let output = || Output::new(Format::Json);
    let connection = || Connection {
        profile: folder.join("profile.toml"),
        operator: None,
        node: None,
        timeout: Duration::from_secs(20),
    };
    let report = session::Report {
        session: cluster::S2.to_owned(),
        dir: Some(out.join("session")),
        connection: connection(),
    };
    let report = session::Session::Report(report);
    commands::sessions::session::run(&report, output())
        .await
        .unwrap();
    for line in ["main", "reads"] {
        let export = audit::Audit::Export(audit::Export {
            line: line.to_owned(),
            file: out.join(format!("{line}.audit")),
            connection: connection(),
        });
        commands::access::audit::run(&export, output())
            .await
            .unwrap();
    }
    let export = log::Log::Export(log::Export {
        line: "main".to_owned(),
        file: out.join("main.log"),
        connection: connection(),
    });
    commands::access::log::run(&export, output()).await.unwrap();
}

/// Collects the drill's secrets that exist in files: passwords, mailed codes and keys.
fn secrets(folder: &Path, drill: &Path) -> Secrets {
    let mut secrets = Secrets::default();
    for person in Drill::read(drill).unwrap().person {
        for password in person.passwords.values() {
            secrets.add("a password", password);
        }
    }
    secrets.add("a verifier", "$argon2id$");
    for node in 1..=6 {
        let own = folder.join(format!("nodes/{node}"));
        secrets.add_keys(&std::fs::read_to_string(own.join("keys.toml")).unwrap());
        for mail in std::fs::read_dir(own.join("data/outbox")).unwrap() {
            let mail = input::mail::Mail::parse(&std::fs::read(mail.unwrap().path()).unwrap());
            if let Some(code) = mail.as_ref().and_then(|mail| mail.code()) {
                secrets.add("a code", code);
            }
        }
    }
    for folder in ["operators", "front-ends", "back-ends", "ca"].map(|name| folder.join(name)) {
        for entry in std::fs::read_dir(folder).unwrap() {
            let path = entry.unwrap().path();
            if path.extension().is_some_and(|ending| ending == "key") {
                let pem = std::fs::read_to_string(path).unwrap();
                secrets.add("a private key", private(&pem));
            }
        }
    }
    secrets
}

/// Whether a word has the format of a token (32 bytes in base64) or an authenticator seed (20 bytes
/// in base32). The test does not know their actual values.
fn looks_secret(word: &str) -> bool {
    let seed = |letter: u8| letter.is_ascii_uppercase() || (b'2'..=b'7').contains(&letter);
    Token::parse(word).is_ok() || (word.len() == 32 && word.bytes().all(seed))
}

fn words(text: &str) -> impl Iterator<Item = &str> {
    text.split(|letter: char| !letter.is_ascii_alphanumeric() && letter != '-' && letter != '_')
}

fn write_drill_file(folder: &Path, text: &str) -> PathBuf {
    let path = folder.join("drill.toml");
    std::fs::write(&path, text).unwrap();
    path
}

fn annex() -> String {
    std::fs::read_to_string(deploy().join("drills/annex-1.toml")).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn annex_drill_passes_every_proof_and_reports_kept_and_discarded_changes() {
    let report = run_drill(&deploy().join("drills/annex-1.toml")).await;
    let failed = report
        .steps
        .iter()
        .filter(|step| step.result == Verdict::Fail);
    let failed: Vec<_> = failed.map(|step| (&step.title, &step.told)).collect();
    assert!(failed.is_empty(), "{failed:?}");
    for id in [
        "I1",
        "I3",
        "I4",
        "I5",
        "I6",
        "R51",
        "nodes, full",
        "nodes, account",
    ] {
        let proof = report.proofs.iter().find(|proof| proof.id == id);
        let proof = proof.unwrap_or_else(|| panic!("there is no proof {id}"));
        assert_eq!(proof.result, Verdict::Pass, "{proof:?}");
    }
    assert_eq!(report.severity(), None);
    assert!(failure(&report).is_none());
    assert_eq!(report.source, "CD/OEC/SEOCH/093/2023", "R57");

    // Read the report back from its file, as an auditor would.
    let folder = tempfile::tempdir().unwrap();
    write_summary(&report, folder.path()).unwrap();
    let text = std::fs::read_to_string(folder.path().join("report.json")).unwrap();
    let json: serde_json::Value = serde_json::from_str(&text).unwrap();
    for list in [
        "carried",
        "forgotten",
        "must_repeat",
        "matrix",
        "proofs",
        "steps",
    ] {
        assert!(!json[list].as_array().unwrap().is_empty(), "{list}");
    }
    let carried = json["carried"].as_array().unwrap();
    assert!(carried.iter().all(|one| one["found_after"] == true), "I3");
    let read = read_summary(&folder.path().join("report.json")).unwrap();
    assert!(read.contradictions().is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn r52_files_written_by_the_cli_contain_no_drill_secrets() {
    let drill = deploy().join("drills/annex-1.toml");
    let (folder, out) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let running = run_drill_in(folder.path(), &drill, async |report| {
        write_summary(report, out.path()).unwrap();
        export_files(folder.path(), out.path()).await;
    });
    assert_eq!(Box::pin(running).await.severity(), None);
    let secrets = secrets(folder.path(), &drill);
    let count = |what: &str| secrets.0.iter().filter(|(name, _)| name == what).count();
    for what in [
        "a password",
        "a code",
        "a key of the key file",
        "a private key",
    ] {
        assert!(count(what) > 3, "{what}: {}", count(what));
    }
    let search = Search::new(&secrets);
    let mut known = Secrets::default();
    known.add("a user id", "C00001U1");
    let control = Search::new(&known);
    let mut controls = 0;
    let paths = files(out.path());
    assert_eq!(paths.len(), 2 + 2 + 2 + 1, "{paths:?}");
    for path in paths {
        let bytes = std::fs::read(&path).unwrap();
        let found = search.find(&bytes);
        assert!(found.is_empty(), "{} holds {found:?}", path.display());
        controls += control.find(&bytes).len();
        if let Ok(text) = String::from_utf8(bytes) {
            let found = words(&text).find(|word| looks_secret(word));
            assert_eq!(found, None, "{}", path.display());
        }
    }
    assert!(controls > 6, "the search missed the control values");
    // Positive control: the format check detects a token and a seed.
    let token = Token::random(&SystemEntropy::new());
    let text = format!("a token: {}, it says", *token.text());
    assert!(words(&text).any(looks_secret));
    assert!(words("otpauth=JBSWY3DPEHPK3PXPJBSWY3DPEHPK3PXP").any(looks_secret));
}

#[tokio::test(flavor = "multi_thread")]
async fn drill_with_one_wrong_expectation_exits_with_1() {
    let folder = tempfile::tempdir().unwrap();
    let right = "do.unready = { person = \"ho\" }";
    let text = annex().replace(right, "do.unready = { person = \"chan\" }");
    assert_ne!(text, annex());
    let report = run_drill(&write_drill_file(folder.path(), &text)).await;
    let failed = report
        .steps
        .iter()
        .filter(|step| step.result == Verdict::Fail);
    assert_eq!(failed.count(), 1, "{:?}", report.steps);
    assert_eq!(report.result, Verdict::Fail);
    assert_eq!(failure(&report).unwrap().exit.code(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn drill_with_a_failed_proof_exits_with_7() {
    // Run only the part before session 1. No user initiates, so I3 cannot be proved.
    let annex = annex();
    let end = annex.find("\ntitle = \"18:00, session 1").unwrap();
    let head = annex[..end].trim_end().trim_end_matches("[[part]]");
    let folder = tempfile::tempdir().unwrap();
    let report = run_drill(&write_drill_file(folder.path(), head)).await;
    let proof = report.proofs.iter().find(|proof| proof.id == "I3").unwrap();
    assert_eq!(proof.result, Verdict::Fail);
    assert!(
        report
            .anomalies
            .concat()
            .contains("did not reach the rollover")
    );
    assert_eq!(failure(&report).unwrap().exit.code(), 7);
}
