//! Tests `status --watch` and `doctor` on six processes, while nodes fail.

use std::io::{BufRead as _, BufReader};
use std::process::{Child, Command, Output, Stdio};

use crate::cluster::{ALL, Cluster, SECONDARY, TIDEMARK, code_and_text, tidemark, until, with};
use crate::exit::{LOSS, PRE_CHECK};

/// A running `status --watch` process. It is killed on drop.
struct Watch {
    child: Child,
    lines: std::io::Lines<BufReader<std::process::ChildStdout>>,
}

impl Watch {
    fn start(cluster: &Cluster) -> Self {
        let mut child = Command::new(TIDEMARK)
            .args(["status", "--watch", "--interval", "100ms"])
            .args(["--profile", &cluster.profile()])
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn()
            .expect("the binary runs");
        let lines = BufReader::new(child.stdout.take().unwrap()).lines();
        Self { child, lines }
    }

    /// Reads until a line contains `what`, and returns that line.
    fn until(&mut self, what: &str) -> String {
        let mut remaining = self.lines.by_ref().map_while(Result::ok);
        let line = remaining.find(|line| line.contains(what));
        line.unwrap_or_else(|| panic!("the watch ended before {what}"))
    }

    fn interrupt(mut self) -> i32 {
        let pid = self.child.id().to_string();
        let sent = Command::new("kill").args(["-INT", &pid]).status();
        assert!(sent.unwrap().success());
        self.child.wait().unwrap().code().unwrap_or(-1)
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        let _gone_already = self.child.kill();
        let _status = self.child.wait();
    }
}

/// Returns `doctor`'s finding for the named check, or `None` if the check passed.
fn finding(report: &serde_json::Value, name: &str) -> Option<String> {
    let checks = report["checks"].as_array().unwrap();
    let mut wrong = checks.iter().filter(|check| check["verdict"] != "OK");
    let failed_check = wrong.find(|check| check["check"] == name)?;
    assert!(
        failed_check["next"].is_string(),
        "the failed check has no next step: {failed_check}"
    );
    Some(failed_check["found"].as_str().unwrap().to_owned())
}

fn doctor(cluster: &Cluster, more: &[&str]) -> (i32, serde_json::Value) {
    let profile = cluster.profile();
    let mut all = vec!["doctor", "--profile", &profile, "--output", "json"];
    all.extend(more);
    let output = tidemark(&all);
    let document = serde_json::from_slice(&output.stdout);
    let document = document.unwrap_or_else(|error| panic!("{error}: {}", code_and_text(&output).1));
    (output.status.code().unwrap(), document)
}

fn assert_fits_a_screen(output: &Output) {
    let text = String::from_utf8_lossy(&output.stdout);
    assert!(text.lines().count() <= 24, "{text}");
    let is_command = |line: &str| line.starts_with("    tidemark ");
    let fits = |line: &str| line.chars().count() <= 100 || is_command(line);
    assert!(text.lines().all(fits), "{text}");
}

#[test]
fn status_watch_survives_node_failures_and_doctor_reports_them() {
    let mut cluster = Cluster::start();

    // A new cluster may be degraded for a moment.
    until("the new cluster is healthy", || {
        let is_ok = |node: &u64| {
            code_and_text(&cluster.status(*node, &[]))
                .1
                .contains("\nOK  ")
        };
        ALL.iter().all(is_ok)
    });
    assert_fits_a_screen(&cluster.status(1, &[]));
    // The watch prints one block per interval.
    let output = cluster.status(1, &["--nodes", "--watch", "--interval=50ms", "--count=2"]);
    let (code, report) = code_and_text(&output);
    assert_eq!(code, 0, "{report}");
    assert_eq!(report.matches("\nOK  ").count(), 2, "{report}");
    assert_eq!(report.matches("LAG  REPLICATION").count(), 2, "{report}");
    assert!(report.contains("checked 0."), "{report}");
    let json = [
        "--watch",
        "--interval",
        "50ms",
        "--count",
        "3",
        "--output",
        "json",
    ];
    let output = cluster.status(1, &json);
    let lines = String::from_utf8(output.stdout).unwrap();
    for line in lines.lines() {
        let sample: serde_json::Value = serde_json::from_str(line).unwrap();
        assert_eq!(sample["verdict"], "OK");
    }
    assert_eq!(lines.lines().count(), 3);

    // Every second, nodes exchange the client certificates that were presented to them.
    until("doctor checks the presented certificates", || {
        let report = doctor(&cluster, &[]).1;
        let checks = report["checks"].as_array().unwrap();
        checks
            .iter()
            .any(|check| check["check"] == "certificates shown")
    });
    let (code, report) = doctor(&cluster, &[]);
    // Only the checks that depend on the test machine may fail.
    let machine_checks = ["disks", "clocks"];
    let checks = report["checks"].as_array().unwrap();
    for check in checks.iter().filter(|check| check["verdict"] != "OK") {
        let name = check["check"].as_str().unwrap();
        assert!(machine_checks.contains(&name), "{check}");
    }
    assert!([0, LOSS, PRE_CHECK].contains(&code), "{report}");
    for name in [
        "reached",
        "peers",
        "clocks",
        "versions",
        "disks",
        "certificates of nodes",
        "certificates shown",
        "certificates of callers",
        "key files",
        "fence",
        "status",
        "digests",
        "lag",
        "protection",
        "mail",
        "backup",
        "holds",
        "approvals",
        "keys",
        "revocations",
        "holidays",
        "timetable",
        "grants",
        "requests",
        "reviews",
        "audit",
    ] {
        assert!(checks.iter().any(|check| check["check"] == name), "{name}");
    }

    let (profile, archive) = (cluster.profile(), cluster.path("support.zip"));
    let archived = ["doctor", "--profile", &profile, "--support-archive"];
    let archived = with(&archived, &[archive.to_str().unwrap()]);
    let output = tidemark(&archived);
    if output.status.success() {
        assert_fits_a_screen(&output);
    }
    let files = zip::ZipArchive::new(std::fs::File::open(&archive).unwrap()).unwrap();
    assert_eq!(files.len(), ALL.len() + 1);
    let (code, text) = code_and_text(&tidemark(&archived));
    assert!(code == PRE_CHECK && text.contains("exists"), "{text}");

    let mut watch = Watch::start(&cluster);
    watch.until("OK  ");
    // The watch polls the first reachable node.
    cluster.kill(&[1]);
    watch.until("at node 2");
    cluster.kill(&SECONDARY);
    watch.until("DEGRADED");
    until(
        "doctor reports an unreachable secondary and degraded replication",
        || {
            let report = doctor(&cluster, &[]).1;
            let unreachable = finding(&report, "peers").unwrap_or_default();
            finding(&report, "protection").is_some() && unreachable.contains("west")
        },
    );
    let (code, report) = doctor(&cluster, &[]);
    assert_eq!(code, PRE_CHECK, "{report}");
    assert_eq!(report["verdict"], "ERROR");
    assert!(
        finding(&report, "reached")
            .unwrap()
            .contains("is unreachable at")
    );
    let mut checks = report["checks"].as_array().unwrap().iter();
    assert!(checks.any(|check| check["code"] == "REPLICATION_DEGRADED"));

    cluster.kill(&[2, 3]);
    let missed = watch.until("ERROR  no node answers");
    watch.until("last known status:");
    assert_eq!(watch.interrupt(), PRE_CHECK, "{missed}");
    let unknown = ["Can people log in?      Cannot know", "What must I do?"];
    cluster.expect(&["status"], PRE_CHECK, &unknown);
    let (code, report) = doctor(&cluster, &[]);
    assert_eq!(code, PRE_CHECK);
    assert_eq!(
        report["checks"]
            .as_array()
            .unwrap()
            .iter()
            .filter(|check| check["check"] == "reached")
            .count(),
        ALL.len()
    );
}
