//! Checks that long listings use constant memory, and print no rows if they fail.

use std::fs;
use std::io::{BufRead as _, BufReader, Read as _};
use std::process::{Child, Command, Stdio};

use crate::cluster::{Cluster, TIDEMARK, repository};

const ACCOUNTS: usize = 20_000;
/// The accounts of the participant `C0`: enough to fill a pipe and every fixed buffer.
const FEW: usize = 4_000;
/// Larger than allocator noise, but far smaller than the other accounts as JSON values.
const GROWTH_KIB_MAX: u64 = 12 * 1024;

fn populated() -> Cluster {
    let timetable = repository("deploy/demo/timetable.toml");
    let initialise = || Cluster::initialise_with(&timetable, &["--nodes", "1"]);
    let cluster = Cluster::start_nodes(&[1, 2], initialise);
    let mut accounts = "participant,id,class,name,email\n".to_owned();
    for number in 0..ACCOUNTS {
        let (firm, name) = (usize::from(number >= FEW), "Name".repeat(25));
        accounts += &format!("C{firm},U{number},user,{name},user{number}@firm.example\n");
    }
    let paths = ["accounts.csv", "firms.csv"].map(|name| cluster.path(name));
    fs::write(&paths[0], accounts).unwrap();
    fs::write(&paths[1], "participant,name\nC0,Few\nC1,Many\n").unwrap();
    let [accounts, firms] = paths.each_ref().map(|path| path.to_str().unwrap());
    cluster.wait_until_protected();
    cluster.import_with(&["account", "import", accounts, "--participants", firms]);
    cluster
}

fn spawn(cluster: &Cluster, arguments: &str) -> Child {
    Command::new(TIDEMARK)
        .args(arguments.split(' '))
        .args(["--profile", &cluster.profile()])
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap()
}

/// Returns the command's peak resident memory in KiB, and how many accounts it listed.
fn measure(cluster: &Cluster, arguments: &str) -> (u64, usize) {
    let mut child = spawn(cluster, arguments);
    let status = format!("/proc/{}/status", child.id());
    let peak_so_far = || {
        let status = fs::read_to_string(&status).ok()?;
        let line = status.lines().find(|line| line.starts_with("VmHWM:"))?;
        line.split_whitespace().nth(1)?.parse::<u64>().ok()
    };
    // The command cannot exit while the pipe is full.
    let (mut stdout, mut printed, mut peak) = (child.stdout.take().unwrap(), Vec::new(), None);
    while (&mut stdout)
        .take(16_384)
        .read_to_end(&mut printed)
        .unwrap()
        > 0
    {
        peak = peak.max(peak_so_far());
    }
    assert!(child.wait().unwrap().success(), "{arguments}");
    let printed = String::from_utf8(printed).unwrap();
    (peak.unwrap(), printed.matches("/users/U").count())
}

#[test]
fn account_lists_need_constant_memory_and_print_nothing_if_they_fail() {
    let mut cluster = populated();
    for command in [
        "account list --output json",
        "account list --output csv",
        "account list --output table",
        "account readiness --accounts --output json",
    ] {
        let few = measure(&cluster, &format!("{command} --participant C0"));
        let all = measure(&cluster, command);
        eprintln!("{command}: {} KiB, then {} KiB", few.0, all.0);
        assert_eq!((few.1, all.1), (FEW, ACCOUNTS), "{command}");
        assert!(all.0 < few.0 + GROWTH_KIB_MAX, "{command}");
    }

    // A failed CSV listing must print nothing, because partial CSV looks complete.
    let mut child = spawn(&cluster, "account list --output csv --timeout 2s");
    let (mut stderr, mut line) = (BufReader::new(child.stderr.take().unwrap()), String::new());
    stderr.read_line(&mut line).unwrap();
    assert_eq!(line, "5000 accounts so far\n");
    cluster.kill(&[1, 2]);
    let output = child.wait_with_output().unwrap();
    assert!(!output.status.success());
    assert_eq!(String::from_utf8_lossy(&output.stdout), "");
}
