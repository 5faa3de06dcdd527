//! Tests the fence hook on six processes (replication.md, "Fencing"). The hook receives the
//! old primary's name, and the promotion proceeds only if it succeeds. `session abandon --fence`
//! runs it against the secondary. The example hook in `deploy/` is tested with a fake `ipmitool`.

use std::fs;
use std::io::Read as _;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::{Command, Stdio};

use tests::cast::LAU;
use tests::cluster::{EAST, WEST};
use tests::record::{ClientAttempt, Durability};

use crate::administration::approvals::printed_command;
use crate::cluster::{ALL, Cluster, PRIMARY, SECONDARY, TIDEMARK, repository, until, with};
use crate::command_line::programs::is_running;
use crate::exit::{ALREADY, LOSS, PRE_CHECK, REFUSED, UNKNOWN, USAGE};
use crate::grpc_clients::GrpcClients;

/// Writes a hook that records its arguments and exits with the code in the file `verdict`. If the
/// code is 0, the hook first kills the processes listed in the file `processes`.
pub(crate) fn write_hook(path: &Path) {
    let text = "#!/bin/sh\n\
                here=$(dirname \"$0\")\n\
                echo \"$# $1\" >>\"$here/called\"\n\
                verdict=$(cat \"$here/verdict\")\n\
                if [ -e \"$here/daemon\" ]; then\n\
                setsid sleep 30 >&- 2>&- & echo $! >\"$here/daemon\"\n\
                fi\n\
                if [ \"$verdict\" = 0 ] && [ -e \"$here/processes\" ]; then\n\
                kill -KILL $(cat \"$here/processes\")\n\
                fi\n\
                exit \"$verdict\"\n";
    fs::write(path, text).unwrap();
    fs::set_permissions(path, fs::Permissions::from_mode(0o700)).unwrap();
}

/// Starts six nodes, with the hook on the secondary's. Returns `None` if a port was taken.
fn cluster_with_hook() -> Option<Cluster> {
    let mut cluster = Cluster::initialise();
    write_hook(&cluster.path("hook"));
    for node in SECONDARY {
        let file = cluster.path(&format!("nodes/{node}/node.toml"));
        let text = fs::read_to_string(&file).unwrap();
        // The path is relative to the config file's folder.
        fs::write(&file, format!("fence_hook = \"../../hook\"\n{text}")).unwrap();
    }
    cluster.spawn(&ALL);
    cluster.ready().then_some(cluster)
}

pub(crate) fn hook_calls(cluster: &Cluster) -> String {
    fs::read_to_string(cluster.path("called")).unwrap_or_default()
}

pub(crate) fn set_hook_exit_code(cluster: &Cluster, code: &str) {
    fs::write(cluster.path("verdict"), code).unwrap();
}

fn assert_not_promoted(cluster: &Cluster) {
    for node in SECONDARY {
        let node = node.to_string();
        let output = cluster.operator(&["status", "--nodes", "--node", &node]).1;
        assert!(output.contains("main, epoch 1"), "{output}");
        assert!(output.contains("east    primary"), "{output}");
    }
}

/// Starts an always-open service with one node per centre and a hook at the primary, and opens the
/// drill `d`.
fn cluster_in_a_drill() -> Cluster {
    let london = repository("deploy/london/timetable.toml");
    let cluster = Cluster::start_nodes(&[1, 2], || {
        let cluster = Cluster::initialise_with(&london, &["--nodes", "1"]);
        write_hook(&cluster.path("hook"));
        let file = cluster.path("nodes/1/node.toml");
        let text = fs::read_to_string(&file).unwrap();
        fs::write(&file, format!("fence_hook = \"../../hook\"\n{text}")).unwrap();
        cluster
    });
    wait_for_stage(&cluster, "open", "open");
    let file = cluster.parent().join("timetable.toml");
    let drill = "zone = 'Europe/London'\nalways_open = true\n[[day]]\ndate = 2023-06-10\n\
                 [[day.session]]\nid = 'd'\ncentre = 'west'\npurpose = 'drill'\n\
                 opens = '17:00'\ncloses = '23:00'\n";
    fs::write(&file, drill).unwrap();
    cluster.expect(&["calendar", "set", file.to_str().unwrap()], 0, &[]);
    wait_for_stage(&cluster, "open", "closed");
    cluster.expect_two_approvals(&["session", "approve", "d"], 0, "2 of 2");
    cluster.expect(&["session", "open", "d", "--confirm", "d"], 0, &[]);
    wait_for_stage(&cluster, "d", "open");
    cluster
}

fn wait_for_stage(cluster: &Cluster, session: &str, stage: &str) {
    until(&format!("{session} is {stage}"), || {
        let (_, shown) = cluster.operator(&["session", "show", session]);
        shown.contains(&format!("), {stage}\n"))
    });
}

#[test]
fn abandon_with_fence_resumes_the_primary_only_after_approvals_and_a_successful_hook() {
    let mut cluster = cluster_in_a_drill();
    cluster.kill(&[2]);
    let close = ["session", "close", "d", "--confirm", "d"];
    let way_out = [
        "not merely cut off",
        "abandon d --approve --accept-split-brain --reason",
    ];
    cluster.expect(&close, PRE_CHECK, &way_out);
    // One refusal names everything that is missing, and the complete command.
    let way_out = "session abandon d --approve --fence --reason \"west is lost\" --confirm d";
    let missing = ["needs --reason TEXT and --confirm d. Also, ", way_out];
    let bare = cluster.expect(&["session", "abandon", "d"], USAGE, &missing);
    assert!(!bare.contains("approved by"), "{bare}");
    let abandon = ["session", "abandon", "d", "--confirm", "d"];
    let abandon = with(&abandon, &["--reason", "west is lost"]);
    cluster.expect(&abandon, REFUSED, &[way_out]);
    let fence = with(&abandon, &["--fence"]);
    cluster.expect(&with(&fence, &["--accept-split-brain"]), USAGE, &[]);

    set_hook_exit_code(&cluster, "0");
    // A released script takes any result but a refusal to mean that the session has ended.
    cluster.expect(&fence, REFUSED, &["NOT_APPROVED", "d --approve --fence"]);
    cluster.expect(&["approval", "list"], 0, &["nothing waits"]);
    let approve = with(&fence, &["--approve"]);
    cluster.expect(&approve, LOSS, &["1 of 2", "approval sign", "--fence"]);
    let listed = cluster.expect(&["approval", "list"], 0, &["abandon session d"]);
    let sign = with(&printed_command(&listed), &["--as", "bob"]);
    // An approval of fencing does not accept a split brain.
    let split_brain = with(
        &abandon,
        &["--accept-split-brain", "--approve", "--as", "bob"],
    );
    cluster.expect(&split_brain, LOSS, &["1 of 2"]);
    assert_eq!(hook_calls(&cluster), "");

    set_hook_exit_code(&cluster, "1");
    fs::write(cluster.path("daemon"), "").unwrap();
    let daemon_runs = || is_running(&fs::read_to_string(cluster.path("daemon")).unwrap());
    cluster.expect(&sign, REFUSED, &["NOT_FENCED", "has not resumed"]);
    assert!(!daemon_runs(), "it could stop west later");
    cluster.expect(&with(&fence, &["--dry-run"]), 0, &["would fence west"]);
    assert_eq!(hook_calls(&cluster), "1 west\n");
    wait_for_stage(&cluster, "d", "open");

    set_hook_exit_code(&cluster, "0");
    let words = [
        "d is abandoned (secondary fenced)",
        "codes are paused for",
        "access that the branch removed after its last contact",
    ];
    cluster.expect(&fence, LOSS, &words);
    assert!(daemon_runs(), "the hook's success may rest on it");
    wait_for_stage(&cluster, "open-2023-06-10-2200Z", "open");
    cluster.expect(&fence, ALREADY, &[]);
    assert_eq!(hook_calls(&cluster), "1 west\n1 west\n");
}

#[test]
fn promotion_completes_only_after_the_fence_hook_succeeds_i11_i12() {
    let mut cluster = (0..5)
        .find_map(|_| cluster_with_hook())
        .expect("free ports");
    until("replication is not degraded", || {
        let (code, output) = cluster.operator(&["status", "--nodes"]);
        code == 0 && !output.contains("DEGRADED")
    });
    // `doctor` checks the hook in advance. Here, the primary's nodes have no hook.
    let hook = cluster.path("hook");
    let wait_for_doctor = |found: &str| {
        until("doctor reports the hook's problem", || {
            cluster.operator(&["doctor"]).1.contains(found)
        });
    };
    wait_for_doctor("node 1, 2, 3: no fence hook, but other nodes have one");
    fs::set_permissions(&hook, fs::Permissions::from_mode(0o600)).unwrap();
    wait_for_doctor("hook is not executable by the node's user");
    fs::remove_file(&hook).unwrap();
    wait_for_doctor("hook does not exist");
    write_hook(&hook);
    until("doctor accepts the hook", || {
        !cluster.operator(&["doctor"]).1.contains("the fence hook")
    });
    let create = ["participant", "create", "C00081", "A firm"];
    cluster.expect(&create, 0, &[]);
    let grpc = GrpcClients::connect(&cluster);
    let clients = grpc.clients(&LAU);
    // The primary only hangs, so it could resume at any moment.
    cluster.pause(&PRIMARY);
    let processes = PRIMARY.map(|node| cluster.process(node).to_string());
    fs::write(cluster.path("processes"), processes.join(" ")).unwrap();
    until("east is unreachable", || {
        let status = ["status", "--nodes", "--node", "4"];
        cluster.operator(&status).1.contains("0/3")
    });
    let promote = ["centre", "promote", "--to", "west", "--confirm", "west"];
    let promote = [&promote[..], &["--reason", "the east burns"]].concat();
    let promote = [&promote[..], &["--accept-loss", "unknown"]].concat();
    let second = [&promote[..], &["--as", "bob"]].concat();

    // The first approval does not call the hook.
    set_hook_exit_code(&cluster, "1");
    cluster.expect(&promote, 0, &["1 of 2"]);
    assert_eq!(hook_calls(&cluster), "");
    // The hook fails, so nothing is promoted.
    cluster.expect(&second, REFUSED, &["NOT_FENCED", "Nothing was promoted"]);
    assert_eq!(hook_calls(&cluster), "1 east\n");
    assert_not_promoted(&cluster);
    assert!(
        cluster
            .log(4)
            .contains("the fence hook did not stop the old primary")
    );
    // Nothing is promoted if the hook is not executable.
    fs::set_permissions(&hook, fs::Permissions::from_mode(0o600)).unwrap();
    cluster.expect(&second, REFUSED, &["NOT_FENCED"]);
    assert_eq!(hook_calls(&cluster), "1 east\n");
    assert_not_promoted(&cluster);

    // Once the hook succeeds, the same promotion order completes.
    fs::set_permissions(&hook, fs::Permissions::from_mode(0o700)).unwrap();
    set_hook_exit_code(&cluster, "0");
    let words = ["west is the primary", "fencing: by the hook"];
    cluster.expect(&second, LOSS, &words);
    assert_eq!(hook_calls(&cluster), "1 east\n1 east\n");
    let there = ["participant", "show", "C00081", "--node", "4"];
    cluster.expect(&there, 0, &["A firm"]);
    let output = cluster.operator(&["status", "--nodes", "--node", "4"]).1;
    assert!(output.contains("main, epoch 2"), "{output}");
    for node in PRIMARY {
        cluster.wait_for_exit(node);
    }
    grpc.wait_for_logins(&clients, WEST);
    let record = grpc.runtime.block_on(clients.end());
    assert_eq!(record.centre_changes(EAST), 1, "I12");
    let protected = |one: &ClientAttempt| one.durability() == Some(Durability::Protected);
    grpc.assert_writes_kept(WEST, &record, protected);
}

/// Ctrl-C during a slow hook reports an unknown outcome. The same order can then be retried.
#[test]
fn interrupt_after_the_approval_is_sent_reports_an_unknown_outcome() {
    let mut cluster = (0..5)
        .find_map(|_| cluster_with_hook())
        .expect("free ports");
    until("replication is not degraded", || {
        let (code, output) = cluster.operator(&["status", "--nodes"]);
        code == 0 && !output.contains("DEGRADED")
    });
    cluster.kill(&[1, 2, 3]);
    let promote = ["centre", "promote", "--to", "west", "--confirm", "west"];
    let promote = [&promote[..], &["--reason", "the east burns"]].concat();
    let promote = [&promote[..], &["--accept-loss", "unknown", "--node", "4"]].concat();
    let second = [&promote[..], &["--as", "bob"]].concat();
    cluster.expect(&promote, 0, &["1 of 2"]);
    let slow = "#!/bin/sh\necho called >>\"$(dirname \"$0\")/called\"\nsleep 8\nexit 1\n";
    fs::write(cluster.path("hook"), slow).unwrap();
    let mut invocation = Command::new(TIDEMARK)
        .args(&second)
        .args(["--profile", &cluster.profile()])
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    until("the hook is called", || !hook_calls(&cluster).is_empty());
    let pid = invocation.id().to_string();
    assert!(
        Command::new("kill")
            .args(["-INT", &pid])
            .status()
            .unwrap()
            .success()
    );
    let mut output = String::new();
    invocation
        .stderr
        .take()
        .unwrap()
        .read_to_string(&mut output)
        .unwrap();
    assert_eq!(invocation.wait().unwrap().code(), Some(UNKNOWN), "{output}");
    assert!(
        output.contains("interrupted after your approval was sent"),
        "{output}"
    );
    assert!(output.contains("tidemark status --node 4"), "{output}");

    write_hook(&cluster.path("hook"));
    set_hook_exit_code(&cluster, "0");
    cluster.expect(
        &second,
        LOSS,
        &["west is the primary", "fencing: by the hook"],
    );
}

/// A fake `ipmitool`. Host `absent` is unreachable, `stuck` stays on, and `slow` is off at the
/// fourth poll. To check concurrency, a power-off waits until every host in the file `together` has
/// received one, and creates the file `alone` on timeout.
const IPMITOOL: &str = r#"#!/bin/sh
here=$(dirname "$0")/..
cat >/dev/null
host=$2 action=$9
echo "$host $action" >>"$here/calls"
: >"$here/ordered.$host"
case $host in *absent*) exit 1 ;; esac
if [ "$action" = off ]; then
    left=200
    for other in $(cat "$here/together"); do
        until [ -e "$here/ordered.$other" ]; do
            left=$((left - 1))
            [ "$left" -gt 0 ] || { echo "$host" >>"$here/alone"; exit 1; }
            sleep 0.05
        done
    done
    exit 0
fi
polls=$(grep -c "^$host status" "$here/calls")
case $host in *stuck*) polls=0 ;; *slow*) ;; *) polls=4 ;; esac
[ "$polls" -ge 4 ] && echo 'Chassis Power is off' || echo 'Chassis Power is on'
"#;

/// Runs the example hook with `hosts` as its hosts file. Returns whether it succeeded, and the log
/// of `ipmitool` calls.
fn run_example_hook(hosts: Option<&str>) -> (bool, String) {
    let folder = tempfile::tempdir().unwrap();
    let at = |name: &str| folder.path().join(name);
    fs::create_dir(at("bin")).unwrap();
    fs::write(at("bin/ipmitool"), IPMITOOL).unwrap();
    fs::set_permissions(at("bin/ipmitool"), fs::Permissions::from_mode(0o700)).unwrap();
    let shipped = fs::read_to_string(repository("deploy/fence/power-off.example")).unwrap();
    let here = folder.path().to_str().unwrap();
    let hook = shipped.replace("/etc/tidemark/fence", here);
    assert_ne!(hook, shipped);
    fs::write(at("hook"), hook).unwrap();
    fs::write(at("together"), hosts.unwrap_or_default()).unwrap();
    if let Some(hosts) = hosts {
        fs::write(at("east.hosts"), hosts).unwrap();
    }
    let path = std::env::var("PATH").unwrap();
    let ended = Command::new("sh")
        .arg(at("hook"))
        .arg("east")
        .env("PATH", format!("{here}/bin:{path}"))
        .stdin(Stdio::null())
        .status()
        .unwrap();
    assert!(!at("alone").exists(), "hosts were switched off in turn");
    let calls = fs::read_to_string(at("calls")).unwrap_or_default();
    (ended.success(), calls)
}

#[test]
fn example_hook_succeeds_only_when_every_host_is_off() {
    // Hosts are powered off concurrently and polled until off. The final newline is optional.
    for hosts in ["quick\nslow\nlast\n", "quick\n\nlast\nslow"] {
        let (is_off, calls) = run_example_hook(Some(hosts));
        assert!(is_off, "{hosts:?}\n{calls}");
        for host in ["quick", "slow", "last"] {
            assert!(calls.contains(&format!("{host} off\n")), "{calls}");
        }
        assert_eq!(calls.matches("slow status").count(), 4, "{calls}");
    }
    for hosts in ["quick\nstuck", "stuck\nquick\n", "quick\nabsent", "absent"] {
        let (is_off, calls) = run_example_hook(Some(hosts));
        assert!(!is_off, "{hosts:?}\n{calls}");
        // A host that stays on does not block the others.
        let all = hosts
            .lines()
            .all(|host| calls.contains(&format!("{host} off\n")));
        assert!(all, "{hosts:?}\n{calls}");
    }
    // An empty or missing hosts file is a failure.
    for hosts in [Some(""), Some("\n \n"), None] {
        assert_eq!(run_example_hook(hosts), (false, String::new()), "{hosts:?}");
    }
}
