//! Tests the rejection of bad files, folders and clocks, and of commands run out of order. Each
//! must change nothing, return the right exit code and print the next step.

use crate::cluster;

use std::fs;
use std::path::{Path, PathBuf};

use crate::cluster::{ALL, Cluster, code_and_text, tidemark};
use crate::exit::{ALREADY, DONE, PRE_CHECK, REFUSED};

/// Asserts that `text` contains all `words`.
fn assert_contains(text: &str, words: &[&str]) {
    for word in words {
        assert!(text.contains(word), "no \"{word}\" in:\n{text}");
    }
}

/// Starts a node that must refuse to run.
fn refuses_to_start(cluster: &mut Cluster, node: u64, words: &[&str]) {
    cluster.spawn(&[node]);
    let (code, log) = cluster.wait_for_exit(node);
    assert_eq!(code, PRE_CHECK, "{log}");
    assert_contains(&log, words);
}

fn edit(path: &Path, change: impl FnOnce(String) -> String) {
    let text = fs::read_to_string(path).unwrap();
    let changed = change(text.clone());
    assert_ne!(text, changed, "the edit did not change {}", path.display());
    fs::write(path, changed).unwrap();
}

fn write(folder: &Path, name: &str, text: &str) -> String {
    let path = folder.join(name);
    fs::write(&path, text).unwrap();
    path.to_str().unwrap().to_owned()
}

fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for entry in fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        let target = to.join(entry.file_name());
        if entry.file_type().unwrap().is_dir() {
            copy(&entry.path(), &target);
        } else {
            fs::copy(entry.path(), target).unwrap();
        }
    }
}

#[test]
fn an_unknown_field_in_the_configuration_is_refused() {
    let mut cluster = Cluster::initialise();
    edit(&cluster.path("nodes/1/node.toml"), |text| {
        text.replace("private_key", "privat_key")
    });
    refuses_to_start(
        &mut cluster,
        1,
        &["node.toml", "unknown field", "privat_key"],
    );
}

#[test]
fn the_key_file_of_another_cluster_is_refused() {
    let mut cluster = Cluster::start();
    let other = Cluster::initialise();
    cluster.kill(&[2]);
    fs::copy(
        other.path("nodes/2/keys.toml"),
        cluster.path("nodes/2/keys.toml"),
    )
    .unwrap();
    refuses_to_start(&mut cluster, 2, &["keys.toml", "is not the cluster's"]);
}

#[test]
fn the_data_folder_of_another_cluster_or_node_is_refused() {
    let mut cluster = Cluster::start();
    cluster.kill(&ALL);
    let mut other = Cluster::initialise();
    copy(&cluster.path("nodes/4/data"), &other.path("nodes/4/data"));
    fs::remove_file(other.path("nodes/4/data/keys.json")).unwrap();
    refuses_to_start(&mut other, 4, &["nodes/4/data", "cluster"]);

    fs::remove_dir_all(cluster.path("nodes/5/data")).unwrap();
    copy(&cluster.path("nodes/4/data"), &cluster.path("nodes/5/data"));
    refuses_to_start(&mut cluster, 5, &["nodes/5/data", "node 4"]);
}

#[test]
fn data_folder_in_use_is_refused_and_the_running_node_is_unaffected() {
    let cluster = Cluster::start();
    let config = cluster.path("nodes/3/second.toml");
    let text = fs::read_to_string(cluster.path("nodes/3/node.toml")).unwrap();
    let elsewhere: Vec<String> = text
        .lines()
        .map(|line| match line.split_once("127.0.0.1:") {
            Some((name, _)) => format!("{name}127.0.0.1:0\""),
            None => line.to_owned(),
        })
        .collect();
    fs::write(&config, elsewhere.join("\n")).unwrap();
    let (code, output) = code_and_text(&tidemark(&["serve", "--config", config.to_str().unwrap()]));
    assert_eq!(code, PRE_CHECK, "{output}");
    assert_contains(
        &output,
        &[
            "nodes/3/data",
            "in use",
            "stop it, or choose another folder",
        ],
    );
    let (code, output) = code_and_text(&cluster.status(3, &[]));
    assert_eq!(code, 0, "{output}");
}

#[test]
fn node_with_a_damaged_log_record_stops_and_names_the_file() {
    let mut cluster = Cluster::start();
    cluster.import();
    cluster::until("node 5 has stored the import", || {
        store(&cluster, 5)
            .windows(NAME.len())
            .any(|part| part == NAME)
    });
    cluster.kill(&[5]);
    let original = cluster.path("store-as-it-was");
    let folder = cluster.path("nodes/5/data/wal");
    copy(&folder, &original);
    let mut bytes = store(&cluster, 5);
    let at = bytes
        .windows(NAME.len())
        .rposition(|part| part == NAME)
        .unwrap();
    bytes[at] ^= 1;
    fs::write(store_path(&cluster, 5), &bytes).unwrap();
    // Start twice: a failed start must not repair the damage.
    for _ in 0..2 {
        cluster.spawn(&[5]);
        let (code, log) = cluster.wait_for_exit(5);
        assert_eq!(code, PRE_CHECK, "{log}");
        assert_contains(
            &log,
            &[
                "damaged",
                "nodes/5/data/wal/main.e1/000000000001.wal",
                "move its data folder away",
            ],
        );
        assert!(!log.contains("panicked"), "{log}");
    }
    // The other nodes are unaffected.
    let (code, output) = code_and_text(&cluster.status(1, &[]));
    assert_eq!(code, 0, "{output}");

    // With the original log restored, the node starts again.
    fs::remove_dir_all(&folder).unwrap();
    copy(&original, &folder);
    cluster.spawn(&[5]);
    assert!(cluster.ready());
}

const NAME: &[u8] = b"Harbour Securities Limited";

fn store_path(cluster: &Cluster, node: u64) -> PathBuf {
    cluster.path(&format!("nodes/{node}/data/wal/main.e1/000000000001.wal"))
}

fn store(cluster: &Cluster, node: u64) -> Vec<u8> {
    fs::read(store_path(cluster, node)).unwrap()
}

/// Source of an `LD_PRELOAD` library that sets only the wall clock one year ahead.
const YEAR_AHEAD: &str = r#"
#[repr(C)]
pub struct Timespec { seconds: i64, nanos: i64 }
unsafe extern "C" { fn syscall(number: i64, clock: i64, at: *mut Timespec) -> i64; }
#[cfg(target_arch = "x86_64")]
const CLOCK_GETTIME: i64 = 228;
#[cfg(target_arch = "aarch64")]
const CLOCK_GETTIME: i64 = 113;
#[unsafe(no_mangle)]
pub unsafe extern "C" fn clock_gettime(clock: i32, at: *mut Timespec) -> i32 {
    unsafe {
        let answer = syscall(CLOCK_GETTIME, i64::from(clock), at);
        if answer == 0 && clock == 0 { (*at).seconds += 365 * 86_400; }
        answer as i32
    }
}
"#;

#[cfg(all(
    target_os = "linux",
    target_env = "gnu",
    any(target_arch = "x86_64", target_arch = "aarch64")
))]
#[test]
fn node_with_clock_a_year_ahead_neither_leads_nor_changes_cluster_time() {
    let mut cluster = Cluster::start();
    cluster.import();
    let source = write(&cluster.path(""), "ahead.rs", YEAR_AHEAD);
    let library = cluster.path("ahead.so");
    let built = std::process::Command::new("rustc")
        .args(["--edition", "2024", "--crate-type", "cdylib", "-O", "-o"])
        .arg(&library)
        .arg(&source)
        .output()
        .unwrap();
    assert!(built.status.success(), "{}", code_and_text(&built).1);

    // In the primary, node 3 has a wrong clock and node 1 is down, so only node 2 may lead.
    cluster.kill(&[1, 3]);
    cluster.spawn_in(&[3], &[("LD_PRELOAD", library.as_path())]);
    cluster::until("node 2 leads", || {
        let (code, output) = code_and_text(&cluster.status(2, &["--output", "json"]));
        (code == 0 || code == 6) && output.contains("\"leader\"")
    });
    cluster::until("node 3 reports its clock offset", || {
        let (_, output) = code_and_text(&cluster.status(3, &[]));
        output.contains("clock")
    });
    let (_, output) = code_and_text(&cluster.status(3, &[]));
    assert!(output.contains("\nERROR  "), "{output}");

    // A new change gets the correct nodes' time.
    let (code, output) = cluster.operator(&["session", "approve", S2, "--node", "2"]);
    assert_eq!(code, 0, "{output}");
    let (_, output) = code_and_text(&cluster.status(2, &["--nodes"]));
    assert_contains(&output, &["clock 2023-06-10"]);
    cluster.spawn(&[1]);
    cluster.kill(&[3]);
    cluster.spawn(&[3]);
    assert!(cluster.ready());
    let (_, output) = code_and_text(&cluster.status(3, &["--nodes"]));
    assert_contains(&output, &["clock 2023-06-10"]);
}

const S2: &str = "S2-2023-06-10";

#[test]
fn invalid_timetable_or_policy_is_rejected_by_every_command_and_never_signed() {
    let cluster = Cluster::start();
    let good = fs::read_to_string(cluster::repository("deploy/demo/timetable.toml")).unwrap();
    let folder = tempfile::tempdir().unwrap();
    let cases = [
        (
            good.replace("10 June 2023 (Saturday)", "10 June 2022 (Saturday)"),
            &["10 June 2022 was a Friday, not a Saturday"][..],
        ),
        (
            good.replace("opens = \"22:00\"", "opens = \"19:30\""),
            &["S1-2023-06-10", "S2-2023-06-10", "overlap"][..],
        ),
        (good.replacen("opens =", "opens\u{a0}=", 1), &["no-break"]),
        (String::new(), &["is empty"]),
        ("\u{feff}\r\n".to_owned(), &["is empty"]),
    ];
    let (_, before) = cluster.operator(&["calendar", "show"]);
    for (text, words) in cases {
        let file = write(folder.path(), "timetable.toml", &text);
        let (code, output) = code_and_text(&tidemark(&[
            "calendar",
            "lint",
            "--offline",
            "--timetable",
            &file,
        ]));
        assert_eq!(code, PRE_CHECK, "{output}");
        assert_contains(&output, words);
        let (code, output) = cluster.operator(&["calendar", "set", &file]);
        assert_eq!(code, PRE_CHECK, "{output}");
        assert_contains(&output, words);
        let dir = folder.path().join("cluster");
        let (code, output) = code_and_text(&tidemark(&[
            "init",
            "--dir",
            dir.to_str().unwrap(),
            "--timetable",
            &file,
        ]));
        assert_eq!(code, PRE_CHECK, "{output}");
        assert_contains(&output, words);
        assert!(!dir.exists(), "a rejected init left a folder behind");
    }
    // Only the cluster knows its centres.
    let file = write(
        folder.path(),
        "wset.toml",
        &good.replace("\"west\"", "\"wset\""),
    );
    for command in [
        &["calendar", "lint", "--timetable"][..],
        &["calendar", "set"],
    ] {
        let arguments = cluster::with(command, &[&file]);
        cluster.expect(&arguments, PRE_CHECK, &["there is no centre wset"]);
    }
    assert_eq!(cluster.operator(&["calendar", "show"]).1, before);
    let file = write(folder.path(), "holidays.txt", "# none\n");
    let clear = ["calendar", "set", "--holidays", &file];
    cluster.expect(&clear, DONE, &["all holidays are removed"]);

    let (_, policy) = cluster.operator(&["policy", "show"]);
    let contact = policy
        .lines()
        .find(|it| it.starts_with("support_contact ="));
    let policy = policy.replace(contact.unwrap(), "support_contact = \"\"");
    let file = write(folder.path(), "policy.toml", &policy);
    let text = cluster.expect(
        &["policy", "set", &file],
        PRE_CHECK,
        &["must have 1 to 256"],
    );
    assert!(!text.contains("before and after"), "{text}");
}

#[test]
fn import_with_bad_rows_imports_nothing_and_reports_each_bad_row() {
    let cluster = Cluster::start();
    let folder = tempfile::tempdir().unwrap();
    let firms = "participant,name\nC00001,Harbour\nC00002,Lion Rock, Limited\n";
    let participants = write(folder.path(), "p.csv", firms);
    let accounts = write(
        folder.path(),
        "a.csv",
        "participant,id,class,name,email,card,card_password_phc\n\
         C00001,C00001U1,user,Good,good@harbour.example,,\n\
         C00001,C00001U2,admin,Bad class,b@harbour.example,,\n\
         C00001,C00001U1,user,Twice,c@harbour.example,,\n\
         C00001,C00001U4,user,No address,nowhere,,\n\
         C00001,C00001U5,user,Short row\n\
         C00009,C00009U1,user,Stranger,x@harbour.example,,\n\
         C00002,C00002U1,user,Good too,good@lionrock.example,,\n",
    );
    let import = [
        "account",
        "import",
        &accounts,
        "--participants",
        &participants,
    ];
    // One run reports both the errors found locally and those that only a node can find.
    for more in [&[][..], &["--dry-run"]] {
        let (code, output) = cluster.operator(&[&import[..], more].concat());
        assert_eq!(code, PRE_CHECK, "{output}");
        let bad = ["a.csv:3:", "a.csv:4:", "a.csv:5:", "a.csv:6:", "p.csv:3:"];
        assert_contains(&output, &bad);
        let unknown_participant = "a.csv:7: participant: there is no participant C00009";
        assert_contains(&output, &[unknown_participant, "nothing was imported"]);
        assert!(!output.contains("would be imported"), "{output}");
        for good in ["a.csv:2:", "a.csv:8:", "p.csv:2:"] {
            assert!(!output.contains(good), "{output}");
        }
    }

    // The valid rows were not imported either, so they can be imported next.
    let fixed = "participant,id,class,name,email,card,card_password_phc\n\
                  C00001,C00001U1,user,Good,good@harbour.example,,\n";
    write(folder.path(), "a.csv", fixed);
    write(folder.path(), "p.csv", "participant,name\nC00001,Harbour\n");
    cluster.import_with(&import);
    // Existing accounts are reported before any approval is signed.
    let (code, output) = cluster.operator(&import);
    assert_eq!(code, PRE_CHECK, "{output}");
    assert_contains(&output, &["a.csv:2:", "exists already"]);
    assert!(!output.contains("signing"), "{output}");
}

#[test]
fn import_needs_two_operators_to_approve_identical_files_s34() {
    let cluster = Cluster::start();
    let folder = tempfile::tempdir().unwrap();
    let head = "participant,id,class,name,email,card,card_password_phc\n";
    let own = format!("{head}C00001,C00001A9,da,Me,me@elsewhere.example,,\n");
    let participants = write(folder.path(), "p.csv", "participant,name\nC00001,Harbour\n");
    let accounts = write(folder.path(), "a.csv", &own);
    let import = [
        "account",
        "import",
        &accounts,
        "--participants",
        &participants,
    ];
    let waits = [
        "signing",
        "account.import",
        "1 of 2",
        "nothing was imported yet",
    ];
    for _ in 0..2 {
        let (code, output) = cluster.operator(&import);
        assert_eq!(code, 0, "{output}");
        assert_contains(&output, &waits);
    }
    let issue = ["account", "issue-code", "C00001A9", "--reason", "alone"];
    let (code, output) = cluster.operator(&issue);
    assert_ne!(code, 0, "{output}");
    // A second operator with different rows starts a separate import.
    write(folder.path(), "a.csv", &own.replace("me@", "you@"));
    let bob = [&import[..], &["--as", "bob"]].concat();
    let (code, output) = cluster.operator(&bob);
    assert_eq!(code, 0, "{output}");
    assert_contains(&output, &waits);
    let (_, listed) = cluster.operator(&["account", "list"]);
    assert!(!listed.contains("C00001A9"), "{listed}");
    write(folder.path(), "a.csv", &own);
    let (code, output) = cluster.operator(&bob);
    assert_eq!(code, 0, "{output}");
    assert_contains(&output, &["1 participants and 1 accounts imported"]);
}

#[test]
fn session_commands_out_of_order_are_rejected_with_the_next_step() {
    let cluster = Cluster::start();
    cluster.run_steps(&[
        "do.import = {}",
        "at = \"2023-06-10 20:01\"\ndo.approve = { session = \"S2-2023-06-10\", operator = 1 }",
    ]);
    let open = ["session", "open", S2, "--confirm", S2];
    let close = ["session", "close", S2, "--confirm", S2];
    let rollover = ["session", "rollover", S2, "--confirm", S2];
    let with = |args: &[&'static str], flag| [args, &[flag]].concat();
    let expect = |args: &[&str], code: i32, words: &[&str]| {
        let (exit_code, output) = cluster.operator(args);
        assert_eq!(exit_code, code, "{args:?}\n{output}");
        assert_contains(&output, words);
    };

    expect(&open, REFUSED, &["session approve"]);
    expect(&rollover, REFUSED, &["has not been opened", "session list"]);
    expect(&["session", "approve", S2, "--as", "bob"], 0, &["2 of 2"]);
    expect(&["session", "open", S2], 2, &["--confirm S2-2023-06-10"]);
    expect(
        &["session", "open", "S9", "--confirm", "S9"],
        PRE_CHECK,
        &["session list"],
    );
    expect(&open, 0, &["boundary"]);
    expect(&open, ALREADY, &["open"]);
    expect(&with(&open, "--ok-if-done"), 0, &[]);
    cluster::until("the branch has started", || {
        !cluster.operator(&rollover).1.contains("is still opening")
    });
    expect(&rollover, REFUSED, &["session close"]);

    cluster.run_steps(
        &[
            "at = \"2023-06-10 22:30\"\ndo.rollover = { session = \"S2-2023-06-10\" }\nrefused = \"SESSION_NOT_CLOSED\"",
        ],
    );
    expect(&rollover, REFUSED, &["session close"]);
    // While a node catches up, the command fails with advice and changes nothing. Retry it.
    let retry_until_done = |args: &[&str], code: i32, words: &[&str]| {
        let deadline = std::time::Instant::now() + std::time::Duration::from_secs(20);
        loop {
            let (exit_code, output) = cluster.operator(args);
            if exit_code == 0 {
                return;
            }
            assert_eq!(exit_code, code, "{output}");
            assert_contains(&output, words);
            assert!(std::time::Instant::now() < deadline, "{output}");
        }
    };
    // If the branch has just started serving, an older request may be meant for another line.
    retry_until_done(&close, REFUSED, &["LINE_CHANGED", "a new request id"]);
    expect(&close, ALREADY, &[]);
    expect(&with(&close, "--ok-if-done"), 0, &[]);
    // The branch's audit records may still be in transit.
    retry_until_done(&rollover, PRE_CHECK, &["try again"]);
    expect(&rollover, ALREADY, &["already"]);
    expect(&with(&rollover, "--ok-if-done"), 0, &[]);
    expect(&open, REFUSED, &["rolled over"]);
}

#[test]
fn init_refuses_to_overwrite_an_existing_cluster() {
    let cluster = Cluster::initialise();
    let before = fs::read(cluster.path("nodes/1/keys.toml")).unwrap();
    let (code, output) = code_and_text(&tidemark(&[
        "init",
        "--dir",
        cluster.path("").to_str().unwrap(),
    ]));
    assert_eq!(code, PRE_CHECK, "{output}");
    assert_contains(&output, &["not empty", "choose a new or empty folder"]);
    assert_eq!(fs::read(cluster.path("nodes/1/keys.toml")).unwrap(), before);
}

#[test]
fn node_closes_connections_that_send_garbage_and_keeps_serving() {
    use std::io::{Read as _, Write as _};

    let cluster = Cluster::start();
    let config = fs::read_to_string(cluster.path("nodes/1/node.toml")).unwrap();
    let addresses = config.lines().filter_map(|line| {
        let from = line.find("127.0.0.1:")?;
        Some(line[from..].trim_end_matches('"').to_owned())
    });
    for address in addresses {
        let mut stream = std::net::TcpStream::connect(&address).unwrap();
        let limit = std::time::Duration::from_secs(20);
        stream.set_read_timeout(Some(limit)).unwrap();
        let _cut_off_while_writing = stream.write_all(&[0x5a; 256 * 1024]);
        let mut response = Vec::new();
        if let Err(error) = stream.read_to_end(&mut response) {
            let kind = error.kind();
            assert_ne!(
                kind,
                std::io::ErrorKind::WouldBlock,
                "{address} kept the connection open"
            );
        }
    }
    let (code, output) = code_and_text(&cluster.status(1, &[]));
    assert_eq!(code, 0, "{output}");
}
