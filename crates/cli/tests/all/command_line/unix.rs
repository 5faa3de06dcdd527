//! Tests Unix process behaviour: signals, descriptor limits, standard streams and input files.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::net::TcpStream;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use crate::cluster::{Cluster, TIDEMARK, code_and_text, free_ports, repository, tidemark, until};
use crate::exit::{DONE, PRE_CHECK};

/// A child process that is killed on drop.
struct Process(Child);

impl Process {
    fn signal(&self, name: &str) {
        signal(self.0.id(), name);
    }

    fn exit_code(&mut self) -> Option<i32> {
        until("the process exits", || self.0.try_wait().unwrap().is_some());
        self.0.wait().unwrap().code()
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _exited_already = self.0.kill();
        let _status = self.0.wait();
    }
}

fn signal(process: u32, name: &str) {
    let sent = Command::new("kill")
        .args([name, &process.to_string()])
        .status();
    assert!(sent.unwrap().success());
}

/// One node on the real clock, not started yet.
fn one_node() -> Cluster {
    let cluster = Cluster::empty(Path::new(TIDEMARK));
    let (dir, port) = (cluster.parent().join("cluster"), free_ports().to_string());
    let timetable = repository("deploy/local/day.toml");
    let timetable = timetable.to_str().unwrap();
    let shape = ["--single-centre", "--nodes", "1", "--timetable", timetable];
    let init = ["init", "--dir", dir.to_str().unwrap(), "--port", &port];
    assert!(tidemark(&[&init[..], &shape].concat()).status.success());
    cluster
}

fn full_disk() -> Stdio {
    File::create("/dev/full").unwrap().into()
}

fn closed_pipe() -> Stdio {
    io::pipe().unwrap().1.into()
}

#[test]
fn a_failed_stdout_fails_the_command_and_a_closed_pipe_ends_it_quietly() {
    for arguments in [&["completions", "bash"][..], &["--help"], &["--version"]] {
        let run = |stdout: Stdio| {
            let output = Command::new(TIDEMARK)
                .args(arguments)
                .stdout(stdout)
                .output();
            code_and_text(&output.unwrap())
        };
        let (code, message) = run(full_disk());
        assert_eq!(code, 1, "{arguments:?}");
        assert!(message.contains("cannot write to stdout"), "{message}");
        assert_eq!(run(closed_pipe()), (DONE, String::new()));
    }
}

#[test]
fn watch_exits_when_its_stdout_fails_or_closes() {
    let cluster = Cluster::start_nodes(&[1], one_node);
    let watch = |noun: &str, verb: &str, stdout: Stdio| {
        let mut command = Command::new(TIDEMARK);
        command.args([noun, verb, "--profile", &cluster.profile()]);
        Process(command.stdout(stdout).spawn().unwrap()).exit_code()
    };
    assert_eq!(watch("status", "--watch", full_disk()), Some(1));
    assert_eq!(watch("status", "--watch", closed_pipe()), Some(DONE));
    // `audit watch` detects the closed pipe even though it has nothing to write.
    assert_eq!(watch("audit", "watch", closed_pipe()), Some(DONE));
}

#[test]
fn every_kind_of_input_file_has_a_size_limit() {
    let cluster = one_node();
    for command in [
        "serve --config /dev/zero",
        "status --profile /dev/zero",
        "policy set /dev/zero --reason test",
        "revocation set /dev/zero",
        "caller register /dev/zero --reason test",
        "calendar lint --offline --timetable /dev/zero",
        "calendar set --holidays /dev/zero --reason test",
        "key list --file /dev/zero",
        "drill check /dev/zero",
        "drill verify /dev/zero",
    ] {
        let mut run = Command::new(TIDEMARK);
        run.args(command.split(' '))
            .env("TIDEMARK_PROFILE", cluster.profile());
        let (code, message) = code_and_text(&run.output().unwrap());
        assert_eq!(code, PRE_CHECK, "{command}: {message}");
        assert!(message.contains("the limit for"), "{command}: {message}");
    }
}

#[test]
fn sighup_reloads_certificates_and_a_bad_file_does_not_stop_the_node() {
    let mut cluster = Cluster::start_nodes(&[1], one_node);
    signal(cluster.process(1), "-HUP");
    until("the node reloads", || {
        cluster.log(1).contains("reloaded the")
    });
    fs::write(cluster.path("nodes/1/node.pem"), "half a file").unwrap();
    signal(cluster.process(1), "-HUP");
    until("the reload fails", || {
        cluster.log(1).contains("reload failed")
    });
    cluster.expect(&["status"], DONE, &[]);
    assert_eq!(cluster.terminate(1).0, DONE);
}

#[test]
fn idle_connections_beyond_the_descriptor_limit_do_not_block_other_clients() {
    let mut cluster = Cluster::start_nodes(&[1], || {
        let mut cluster = one_node();
        let limited = cluster.parent().join("limited");
        let script = format!("#!/bin/sh\nulimit -n 256\nexec '{TIDEMARK}' \"$@\"\n");
        fs::write(&limited, script).unwrap();
        fs::set_permissions(&limited, fs::Permissions::from_mode(0o700)).unwrap();
        cluster.use_binary(&limited);
        cluster
    });
    let config = server::Config::read(&cluster.path("nodes/1/node.toml"));
    let listen = config.unwrap().listen;
    let idle: Vec<TcpStream> = [listen.front, listen.back, listen.peer, listen.operator]
        .iter()
        .flat_map(|address| (0..100).map(move |_| TcpStream::connect(address.to_string()).unwrap()))
        .collect();
    // The timeout is shorter than the handshake timeout, which would also free descriptors.
    cluster.expect(&["status", "--timeout", "4s"], DONE, &[]);
    drop(idle);
    let (code, log) = cluster.terminate(1);
    assert_eq!(code, DONE, "{log}");
    assert!(log.contains("at its cap of"), "{log}");
    assert!(!log.contains("Too many open files"), "{log}");
}

#[test]
fn node_serves_and_stops_with_a_closed_full_or_stalled_stderr() {
    let (_never_read, mut stalled) = io::pipe().unwrap();
    let stalled_stderr = stalled.try_clone().unwrap().into();
    std::thread::spawn(move || stalled.write_all(&vec![b'\n'; 4 << 20]));
    for stderr in [closed_pipe(), full_disk(), stalled_stderr] {
        let cluster = one_node();
        let mut serve = Command::new(TIDEMARK);
        serve
            .args(["serve", "--config"])
            .arg(cluster.path("nodes/1/node.toml"));
        let mut node = Process(
            serve
                .env("TIDEMARK_LOG", "info")
                .stderr(stderr)
                .spawn()
                .unwrap(),
        );
        until("the node serves", || {
            cluster.status(1, &[]).status.success()
        });
        node.signal("-TERM");
        assert_eq!(node.exit_code(), Some(DONE));
    }
}

#[test]
fn drill_run_refuses_a_cluster_on_the_real_clock() {
    let cluster = Cluster::start_nodes(&[1], one_node);
    let annex = fs::read_to_string(repository("deploy/drills/annex-1.toml")).unwrap();
    let demo = repository("deploy/demo");
    let (head, _) = annex.split_once("[[person]]").unwrap();
    let head = head.replace("../demo", demo.to_str().unwrap());
    let import =
        "[[part]]\ntitle = \"Import\"\n[[part.step]]\ntitle = \"Import\"\ndo.import = {}\n";
    let drill = cluster.path("drill.toml");
    fs::write(&drill, format!("person = []\n{head}{import}")).unwrap();
    let run = ["drill", "run", drill.to_str().unwrap()];
    cluster.expect(&run, PRE_CHECK, &["real clock", "--simulated-clock"]);
    let listed = cluster.expect(&["participant", "list"], DONE, &[]);
    assert_eq!(listed.lines().count(), 1, "{listed}");
}

#[test]
fn every_list_prints_csv() {
    let cluster = Cluster::start_nodes(&[1], one_node);
    cluster.import();
    let (log, keys) = (cluster.path("main.log"), cluster.path("nodes/1/keys.toml"));
    cluster.expect(&["log", "export", log.to_str().unwrap()], DONE, &[]);
    for (command, first_heading) in [
        ("account list", "ACCOUNT"),
        ("account reviews", "ACT"),
        ("audit list", ""),
        ("calendar lint", "VERDICT"),
        ("calendar show", "SESSION"),
        ("caller list", "CALLER"),
        ("doctor", "VERDICT"),
        ("key list", "KEY"),
        (&format!("key list --file {}", keys.display()), "KEY"),
        (&format!("log list {}", log.display()), "ENTRY"),
        ("node list", "NODE"),
        ("participant list", "PARTICIPANT"),
        ("request list", "REQUEST"),
        ("revocation show", "ISSUER"),
        ("script list", "GRANT"),
        ("session list", "SESSION"),
        ("token list C00001U1", "DIGEST"),
    ] {
        let mut run = Command::new(TIDEMARK);
        run.args(command.split(' ')).args(["--output", "csv"]);
        let output = run
            .env("TIDEMARK_PROFILE", cluster.profile())
            .output()
            .unwrap();
        let mut csv = csv::Reader::from_reader(output.stdout.as_slice());
        let headings = csv.headers().unwrap().clone();
        assert!(
            headings.len() > 1,
            "{command}: {}",
            code_and_text(&output).1
        );
        assert!(
            headings[0].starts_with(first_heading),
            "{command}: {headings:?}"
        );
        assert!(csv.records().all(|row| row.is_ok()), "{command}");
    }
}
