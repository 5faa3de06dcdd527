//! Prepares a production cluster with `init`, approves its set-up, and prints its configuration.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::Command;

use server::config::MailTransport;
use tests::search::{self, Search, Secrets};

use crate::cluster::{
    Cluster, RunningCommand, TIDEMARK, code_and_text, free_ports, repository, until_ok,
};
use crate::exit::{ALREADY, DONE, LOSS, PRE_CHECK, REFUSED, USAGE};

const WRAPS: &str = "--wrap east=hook:east --wrap west=hook:west --wrap recovery=file:recovery.key";
const SETTINGS: &str = "authenticator_issuer = 'Thames' # hunter2
[mail]
from = 'Thames <no-reply@thames.example>'
[mail.smtp]
host = 'localhost'
port = 23999
user = 'tidemark'
[mail.smtp.oauth]
token_url = 'https://localhost:23999/token?key=hunter2'
client_id = 'tidemark'
client_secret_file = '../../../secret'
scope = 'mail'
";

fn write_inputs(folder: &Path) {
    for (name, filter) in [
        ("east", "tr A-Za-z N-ZA-Mn-za-m"),
        ("west", "tr A-Za-z a-zA-Z"),
    ] {
        fs::write(folder.join(name), format!("#!/bin/sh\n{filter}\n")).unwrap();
        fs::set_permissions(folder.join(name), fs::Permissions::from_mode(0o755)).unwrap();
    }
    fs::write(folder.join("settings.toml"), SETTINGS).unwrap();
    fs::write(folder.join("secret"), "hunter2").unwrap();
}

fn command(folder: &Path, line: &str) -> Command {
    let mut command = Command::new(TIDEMARK);
    command.args(line.split_whitespace()).current_dir(folder);
    command
}

fn attempt(folder: &Path, line: &str, code: i32, words: &str) -> Result<String, String> {
    match code_and_text(&command(folder, line).output().unwrap()) {
        (exit, text) if exit == code && text.contains(words) => Ok(text),
        (exit, text) => Err(format!("{line}: {exit}\n{text}")),
    }
}

pub(super) fn expect(folder: &Path, line: &str, code: i32, words: &str) -> String {
    attempt(folder, line, code, words).unwrap_or_else(|text| panic!("{text}"))
}

#[test]
fn init_wraps_the_keys_and_configures_nodes_portal_and_balancer() {
    let folder = tempfile::tempdir().unwrap();
    let (folder, dir) = (folder.path(), folder.path().join("cluster"));
    write_inputs(folder);
    let init = format!(
        "init --dir cluster --nodes 1 --host a.example,fd00::2 --port 7444 --health {WRAPS} \
         --node-settings settings.toml --portal-url https://Login.Thames.example:443/"
    );
    expect(folder, &init, DONE, "new recovery key");
    let read = |name: &str| fs::read_to_string(dir.join(name)).unwrap();
    let edited = format!("card_identity = 'upn'\n{}", read("nodes/1/node.toml"));
    fs::write(dir.join("nodes/1/node.toml"), edited).unwrap();
    let prepare = "node prepare --dir cluster --node 3 --centre west --host c.example --port 7444";
    expect(folder, prepare, DONE, "");
    assert!(read("nodes/3/node.toml").contains("card_identity = \"upn\""));
    for (node, centre) in [(1, "east"), (2, "west"), (3, "west")] {
        let config = server::Config::read(&dir.join(format!("nodes/{node}/node.toml"))).unwrap();
        assert!(matches!(config.mail.transport, MailTransport::Smtp(_)));
        let keys = fs::read_to_string(config.keys).unwrap();
        let opened = custody::open(&keys, config.unwrap_with.as_ref(), Some(centre)).unwrap();
        assert_eq!(opened.wrap.as_deref(), Some(centre));
    }

    let recovery = custody::KeySource::File(folder.join("recovery.key"));
    let opened = custody::open(&read("nodes/1/keys.toml"), Some(&recovery), None).unwrap();
    let mut secrets = Secrets::default();
    opened.edited(|plain| secrets.add_keys(plain)).unwrap();
    assert_eq!(secrets.0.len(), 2);
    let search = Search::new(&secrets);
    for file in search::files(folder)
        .into_iter()
        .chain([dir.join("nodes/1/keys.toml")])
    {
        let found = search.find(&fs::read(&file).unwrap());
        assert!(found.is_empty(), "{}", file.display());
    }

    expect(
        folder,
        "portal --check --offline --config cluster/portal.toml",
        DONE,
        "is valid",
    );
    assert!(read("portal.toml").contains("\"https://login.thames.example\""));
    let balancer = read("haproxy.cfg");
    for (text, times) in [
        ("    server ", 9),
        ("bind :7444\n    bind :7445\n", 1),
        ("server node-1 a.example check port 7448\n", 2),
        (
            "allow-dup-ip init-addr 255.255.255.255\n    server node-1-dns a.example check port 7448\n",
            2,
        ),
        (
            "server told-node-2 fd00::2: backup track running/node-2\n",
            1,
        ),
    ] {
        assert_eq!(balancer.matches(text).count(), times, "{text}\n{balancer}");
    }
    let partly = "init --dir other --wrap recovery=file:recovery.key";
    expect(folder, partly, DONE, "no wrap named west");
}

#[test]
fn init_names_the_balancers_only_if_it_writes_their_file_and_is_given_their_name() {
    let folder = tempfile::tempdir().unwrap();
    let machines = "--host a.example,b.example --health --port 7443";
    let name = "--server-name api.example";
    for (dir, flags, is_named) in [
        ("named", format!("{machines} {name} --metrics"), true),
        ("default", machines.to_owned(), false),
        ("trial", format!("--health {name}"), false),
        ("pods", format!("--kubernetes {name}"), false),
    ] {
        let init = format!("init --dir {dir} --nodes 1 {flags}");
        expect(folder.path(), &init, DONE, "");
        let dir = folder.path().join(dir);
        let text = fs::read_to_string(dir.join("profile.toml")).unwrap();
        let addresses = ["[public]", "\"api.example:7443\"", "\"api.example:7444\""];
        assert_eq!(
            addresses.map(|it| text.contains(it)),
            [is_named; 3],
            "{text}"
        );
    }
    for (dir, has_exporter) in [("named", true), ("default", false)] {
        let text = fs::read_to_string(folder.path().join(dir).join("haproxy.cfg")).unwrap();
        assert_eq!(text.contains("bind :8405"), has_exporter, "{text}");
    }
}

#[test]
fn refused_init_leaves_no_file_and_prints_no_secret() {
    let folder = tempfile::tempdir().unwrap();
    let folder = folder.path();
    write_inputs(folder);
    let refused = |flags: &str, code, words| {
        let text = expect(folder, &format!("init --dir cluster {flags}"), code, words);
        assert!(!text.contains("hunter2"), "{text}");
        assert_eq!(fs::read_dir(folder).unwrap().count(), 4, "{flags}");
    };
    for (flags, words) in [
        (
            "--wrap pkcs11:token=a?pin-value=hunter2",
            "east, west or recovery",
        ),
        (
            "--wrap east=pkcs11:token=a?pin-value=hunter2",
            "--wrap east",
        ),
        ("--wrap east=file:key", "a centre needs"),
        ("--wrap east=hook:east --wrap east=hook:west", "twice"),
        ("--wrap recovery=file:cluster/key", "outside --dir"),
        ("--portal-url http://login.example", "https://"),
        ("--portal-url https://login.example/path", "without a path"),
    ] {
        refused(flags, USAGE, words);
    }
    refused(
        &WRAPS.replace("hook:west", "hook:absent"),
        PRE_CHECK,
        "--wrap west",
    );
    // This fails only when the second certificate is written.
    refused(
        &format!("{WRAPS} --front-ends web,web"),
        PRE_CHECK,
        "web.key",
    );
    for (text, words) in [
        ("", "is empty"),
        ("# none yet", "no settings"),
        (
            "[mail.smtp]\npassword = 'hunter2'",
            "unknown field `password`",
        ),
        ("[mail.smtp]\npassword = 'hunter2", "line 2"),
        ("[mail.smtp]\nhost = 'a'\nport = 'b'", "port: "),
        (
            "[listen]\nfront = 'a:1'",
            "`listen` is written for each node",
        ),
    ] {
        fs::write(folder.join("settings.toml"), text).unwrap();
        refused("--node-settings settings.toml", PRE_CHECK, words);
    }
}

#[test]
fn set_up_needs_two_operators_and_config_shows_exactly_its_effects() {
    let mut cluster = Cluster::empty(Path::new(TIDEMARK));
    let folder = &cluster.parent().to_owned();
    write_inputs(folder);
    fs::copy(
        repository("deploy/london/timetable.toml"),
        folder.join("days"),
    )
    .unwrap();
    for id in ["alice", "bob"] {
        expect(
            folder,
            &format!("certificate request operator/{id} --dir own"),
            DONE,
            "",
        );
    }
    let init = format!(
        "init --dir cluster --nodes 1 --port {} --timetable days --witness automatic {WRAPS} \
         --operator-requests own/operators --node-settings settings.toml --scripts drill,backup \
         --portal-url https://login.thames.example",
        free_ports()
    );
    expect(folder, &init, DONE, "script approve --set-up");
    // The portal's name is an example, so nothing may probe it.
    for holder in ["operators/alice", "operators/bob", "scripts/backup"] {
        let path = cluster.path(&format!("{holder}.profile.toml"));
        let text = fs::read_to_string(&path).unwrap();
        let table = "[public]\nportals = [\"https://login.thames.example\"]\n";
        assert!(text.contains(table), "{text}");
        fs::write(
            path,
            text.replace(table, &format!("{table}outside = true\n")),
        )
        .unwrap();
    }
    for key in ["operators/alice.key", "operators/bob.key"] {
        fs::copy(folder.join("own").join(key), cluster.path(key)).unwrap();
    }
    let witness = command(
        folder,
        "witness serve --config cluster/witness/witness.toml",
    );
    let _witness = RunningCommand::start(witness);
    cluster.spawn(&[1, 2]);
    let by = |id: &str, line: &str| format!("{line} --profile cluster/operators/{id}.profile.toml");
    let run = |id, line: &str, code, words| expect(folder, &by(id, line), code, words);
    until_ok("the secondary is in sync", || {
        let text = code_and_text(
            &command(folder, &by("alice", "status --output json"))
                .output()
                .unwrap(),
        )
        .1;
        text.contains("\"grant\": \"none\"")
            .then_some(())
            .ok_or(text)?;
        attempt(folder, &by("alice", "config"), DONE, "").map(drop)
    });
    let before = run("alice", "config", DONE, "");
    for line in [
        "policy.passkeys.rp_id = \"login.thames.example\"",
        "node.2.mail.smtp.oauth.token_url = \"https://localhost:23999/token\"",
        "node.2.keys_wrapped = true",
        "retention.backups = 168",
        "calendar.day.8_June_2030_(Saturday).session.drill-2030-06-08.opens = \"23:00\"",
        "institution.application.ccms.for = \"users\"",
    ] {
        assert!(before.lines().any(|it| it == line), "{line}\n{before}");
    }
    assert!(!before.contains("hunter2") && before.lines().is_sorted());

    let approve = "script approve --set-up cluster/operators/set-up.toml --reason new";
    expect(folder, "init --dir other --scripts backup", DONE, "");
    run(
        "bob",
        &approve.replace("cluster/", "other/"),
        PRE_CHECK,
        "another cluster",
    );
    run("bob", &format!("{approve} --dry-run"), DONE, "witness.set");
    for _ in 0..2 {
        let text = run("alice", approve, DONE, "another operator must");
        assert_eq!(text.matches("\n  waits  ").count(), 6, "{text}");
    }
    assert_eq!(run("bob", "config --node 2", DONE, ""), before);
    let script = "--profile cluster/scripts/backup.profile.toml";
    let backup = format!("backup take --out first.backup --reason test {script}");
    expect(folder, &backup, PRE_CHECK, "not registered");

    run("bob", approve, DONE, "the set-up is approved");
    run("bob", approve, ALREADY, "already approved");
    expect(folder, &backup, DONE, "");
    let doctor = Command::new(TIDEMARK)
        .current_dir(folder)
        .args(["doctor", "--all"])
        .args(script.split(' '))
        .output();
    let text = String::from_utf8(doctor.unwrap().stdout).unwrap();
    assert!(
        text.contains("skipped: this script") && !text.contains("no active grant"),
        "{text}"
    );
    let people = format!("account list {script}");
    expect(folder, &people, REFUSED, "SCRIPT_MAY_NOT");
    let after = run("alice", "config", DONE, "");
    let added: Vec<&str> = after
        .lines()
        .filter(|line| !before.contains(line))
        .collect();
    let expected = [
        "caller.script/backup.limited = true",
        "caller.script/backup.state = \"registered\"",
        "caller.script/drill.limited = true",
        "caller.script/drill.state = \"registered\"",
        "cluster.canaries = true",
        "grant.backup.backup = true",
        "grant.drill.canary = true",
        "grant.drill.shadow = true",
        "witness.standing_order = true",
    ];
    assert_eq!(added, expected);

    run(
        "alice",
        "caller retire script/backup --reason stolen",
        DONE,
        "",
    );
    run("bob", approve, PRE_CHECK, "script/backup is retired");

    cluster.kill(&[2]);
    let partial = run("alice", "config", LOSS, "node.2 = \"UNKNOWN\"");
    assert!(partial.contains("node.1.keys_wrapped = true"), "{partial}");

    cluster.kill(&[1]);
    restore_and_approve_again(folder);
}

/// A restore takes the flags of `init`, and the same approval brings the scripts back.
fn restore_and_approve_again(folder: &Path) {
    let restore = format!(
        "backup restore first.backup --keys cluster/nodes/1/keys.toml --unwrap-with hook:east \
         --init restored --by alice --reason lost --port {} --scripts drill,backup \
         --portal-url https://login.thames.example --node-settings",
        free_ports()
    );
    expect(
        folder,
        &format!("{restore} secret --dry-run"),
        PRE_CHECK,
        "line 1",
    );
    let approve = "script approve --set-up restored/operators/set-up.toml";
    let elsewhere = restore.replace("login.thames", "other.thames");
    let elsewhere = format!("{elsewhere} settings.toml --front-ends web-1,app --dry-run");
    for warning in [
        "passkeys will not work at https://other.thames.example",
        "front_end = \"app\"; edit it if the portal is web-1",
    ] {
        expect(folder, &elsewhere, DONE, warning);
    }
    let restored = expect(folder, &format!("{restore} settings.toml"), DONE, approve);
    assert!(
        !restored.contains("will not work") && !restored.contains("edit it"),
        "{restored}"
    );
    expect(
        folder,
        "portal --check --config restored/portal.toml",
        DONE,
        "is valid",
    );
    let _nodes = [1, 2].map(|node| {
        let serve = format!("serve --config restored/nodes/{node}/node.toml");
        RunningCommand::start(command(folder, &serve))
    });
    let profile = "--profile restored/profile.toml";
    until_ok("the restored nodes have the mail relay", || {
        attempt(
            folder,
            &format!("config {profile}"),
            DONE,
            "node.2.mail.smtp.port = 23999",
        )
        .map(drop)
    });
    let backup = "backup take --out second.backup --reason test \
                  --profile restored/scripts/backup.profile.toml";
    for (id, words, code) in [
        ("alice", "another operator must", PRE_CHECK),
        ("bob", "is approved", DONE),
    ] {
        expect(
            folder,
            &format!("{approve} --reason lost {profile} --as {id}"),
            DONE,
            words,
        );
        expect(folder, backup, code, "");
    }
}

#[test]
fn portal_listens_on_the_port_of_its_url_unless_a_tls_proxy_does() {
    for (scheme, listen) in [("http", "127.0.0.1:9000"), ("https", "127.0.0.1:8400")] {
        let cluster = Cluster::empty(Path::new(TIDEMARK));
        let init =
            format!("init --dir cluster --always-open --portal-url {scheme}://localhost:9000");
        expect(cluster.parent(), &init, DONE, "Start the portal");
        let config = fs::read_to_string(cluster.path("portal.toml")).unwrap();
        assert!(config.contains(listen), "{config}");
    }
}
