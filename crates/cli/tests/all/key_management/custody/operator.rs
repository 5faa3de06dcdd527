//! Tests operators whose keys are on a PKCS#11 token.

use std::fs;
use std::io::Write as _;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use super::softhsm::{MODULE, PIN, SoftHsm};
use crate::cluster::{Cluster, TIDEMARK, code_and_text, free_ports, until_ok};
use crate::exit::{PRE_CHECK, USAGE};

const PIN_REJECTED: i32 = 9;
const P256: &str = "EC:prime256v1";

/// A cluster's folder, and one token for each operator. All operators' files are in `own/`.
struct Site {
    cluster: Cluster,
    hsm: SoftHsm,
}

fn profile(id: &str) -> String {
    format!("--profile own/operators/{id}.profile.toml")
}

impl Site {
    fn new() -> Self {
        let cluster = Cluster::empty(Path::new(TIDEMARK));
        let hsm = SoftHsm::new();
        Self { cluster, hsm }
    }

    fn command(&self, program: &str) -> Command {
        let mut command = Command::new(program);
        command.env("SOFTHSM2_CONF", self.hsm.conf());
        command.current_dir(self.cluster.parent());
        command.stdin(Stdio::null());
        command
    }

    fn run(&self, line: &str) -> (i32, String) {
        let output = self
            .command(TIDEMARK)
            .args(line.split_whitespace())
            .output();
        let (code, text) = code_and_text(&output.unwrap());
        assert!(!text.contains(PIN), "{text}");
        (code, text)
    }

    fn expect(&self, line: &str, code: i32, part: &str) -> String {
        let (exit, text) = self.run(line);
        assert!(
            exit == code && text.contains(part),
            "{line}: exit {exit}, wanted {code} and \"{part}\"\n{text}"
        );
        text
    }

    fn read(&self, path: &str) -> String {
        fs::read_to_string(self.cluster.parent().join(path)).unwrap()
    }

    fn write(&self, path: &str, text: &str) {
        let path = self.cluster.parent().join(path);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    }

    /// Generates a key on a new token. Returns the command that requests its certificate.
    fn generate(&self, id: &str, key: &str) -> String {
        self.hsm.add_token(id);
        let generate = format!("--keypairgen --label key --id 01 --key-type {key}");
        self.hsm.tool(id, &generate.split(' ').collect::<Vec<_>>());
        let uri = self.hsm.uri(id, "key");
        format!("certificate request operator/{id} --dir own --key {uri}")
    }

    /// Creates a cluster for alice and bob, and gives them their certificates and profiles.
    fn initialise(keys: [&str; 2]) -> Self {
        let site = Self::new();
        for (id, key) in ["alice", "bob"].into_iter().zip(keys) {
            site.expect(&site.generate(id, key), 0, "Hand in only the request");
            let request = site.read(&format!("own/operators/{id}.csr"));
            site.write(&format!("requests/{id}.csr"), &request);
        }
        let init = "init --dir cluster --nodes 1 --always-open --operator-requests requests";
        site.expect(&format!("{init} --port {}", free_ports()), 0, "");
        site.write("own/ca/peer.pem", &site.read("cluster/ca/peer.pem"));
        for file in [
            "alice.pem",
            "alice.profile.toml",
            "bob.pem",
            "bob.profile.toml",
        ] {
            let text = site.read(&format!("cluster/operators/{file}"));
            site.write(&format!("own/operators/{file}"), &text);
        }
        site
    }

    fn wait_until_healthy(&self, id: &str) {
        for node in [1, 2] {
            let status = format!("status --node {node} {}", profile(id));
            until_ok("the cluster is healthy", || match self.run(&status) {
                (0, text) if !text.contains("DEGRADED") => Ok(()),
                (_, text) => Err(text),
            });
        }
    }

    /// Builds a PKCS#11 module from C source, and returns its path.
    fn build_module(&self, source: &str) -> String {
        self.write("module.c", source);
        let build = ["-shared", "-fPIC", "-o", "module.so", "module.c"];
        assert!(self.command("cc").args(build).status().unwrap().success());
        format!("{}/module.so", self.cluster.parent().display())
    }
}

#[test]
#[ignore = "needs SoftHSM: scripts/custody test"]
fn token_keys_connect_and_approve_and_their_approvals_verify_offline() {
    let mut site = Site::initialise([P256, "rsa:2048 --always-auth"]);
    site.cluster.spawn(&[1, 2]);
    site.wait_until_healthy("alice");
    let register = |site: &Site, certificate: &str, by: [&str; 2]| {
        for (id, count) in by.into_iter().zip(["1 of 2", "2 of 2"]) {
            let line = format!(
                "caller register {certificate} --reason test {}",
                profile(id)
            );
            site.expect(&line, 0, count);
        }
    };
    for (id, key) in [("carol", "EC:secp384r1"), ("dave", "rsa:2048")] {
        let request = site.generate(id, key);
        site.expect(&format!("{request} {}", profile("alice")), 0, "token's URI");
        let issue = format!("certificate issue operator/{id} --dir cluster --out own");
        site.expect(&format!("{issue} --request own/operators/{id}.csr"), 0, "");
        register(&site, &format!("own/operators/{id}.pem"), ["alice", "bob"]);
        site.wait_until_healthy(id);
    }

    // The URI can also be in the profile itself.
    let uri = site.hsm.uri("carol", "key");
    let path = "own/operators/carol.profile.toml";
    site.write(path, &site.read(path).replace("carol.key", &uri));
    site.write("own/operators/carol.key", "");
    site.expect("certificate issue script/nightly --dir cluster", 0, "");
    register(&site, "cluster/scripts/nightly.pem", ["carol", "dave"]);

    let dave = profile("dave");
    site.expect(&format!("audit export audit.bin {dave}"), 0, "");
    let keys = site.expect(&format!("key list --output json {dave}"), 0, "");
    let (_, key) = keys.split_once("\"checkpoint_key\": \"").unwrap();
    let verify = format!("audit verify audit.bin --key {}", &key[..64]);
    site.expect(&verify, 0, "6 operators' approvals good");
    let (_, report) = site.run(&format!("doctor --all {dave}"));
    assert!(report.contains("certificates of nodes"), "{report}");
    site.expect(
        "certificate renew own/operators/dave.pem --csr",
        0,
        "dave.csr",
    );

    // An RSA token without PSS cannot use TLS 1.3.
    let conf = fs::read_to_string(site.hsm.conf()).unwrap();
    fs::write(site.hsm.conf(), conf + "slots.mechanisms = CKM_RSA_PKCS\n").unwrap();
    site.wait_until_healthy("dave");
}

#[test]
#[ignore = "needs SoftHSM: scripts/custody test"]
fn a_missing_token_key_or_pin_and_another_keys_certificate_are_named() {
    let site = Site::initialise([P256, P256]);
    let (status, key) = (
        format!("status {}", profile("alice")),
        "own/operators/alice.key",
    );
    site.hsm.unplug();
    site.expect(
        &status,
        PRE_CHECK,
        "no PKCS#11 token matches \"token=alice\"",
    );
    site.hsm.plug_in();
    let uri = site.hsm.uri("alice", "key");
    let (without_pin, _) = uri.split_once('&').unwrap();
    for (text, expected) in [
        (
            uri.replace("=alice", "=bob"),
            "save this key's certificate as",
        ),
        (
            uri.replace("=key", "=other"),
            "no private key with \"object=other\"",
        ),
        (
            uri.replace("token=alice;", ""),
            "several PKCS#11 tokens match",
        ),
        (
            uri.replace(MODULE, "/missing.so"),
            "cannot load the PKCS#11 module",
        ),
        (without_pin.to_owned(), "type it at a terminal"),
        (format!("{without_pin}&pin-value={PIN}"), "use pin-source"),
        // The token works, and no node runs.
        (format!("\u{feff}{uri}\r\n"), "no node answers"),
    ] {
        site.write(key, &text);
        site.expect(&status, PRE_CHECK, expected);
    }

    let request = "certificate request operator/alice --dir own --key";
    site.expect(&format!("{request} {uri}"), 0, "token's URI");
    let other = format!("{request} {}", site.hsm.uri("bob", "key"));
    site.expect(&other, PRE_CHECK, "already holds another key");
    assert!(site.read(key).contains("token=alice"));
    site.expect(
        &format!("{request} {uri}&pin-value={PIN}"),
        USAGE,
        "use pin-source",
    );
    let front_end = format!("certificate request front-end/web --dir own --key {uri}");
    site.expect(&front_end, USAGE, "only for operators and scripts");
}

/// Forwards to SoftHSM, and appends one byte to the file `logins` for each `C_Login`. That is the
/// 19th function of the list, after the version.
const COUNTING_MODULE: &str = r#"
#include <dlfcn.h>
#include <stdio.h>
#include <string.h>
typedef unsigned long word;
static void *list[69];
static word (*real)(word, word, void *, word);
static word login(word session, word user, void *pin, word length) {
    FILE *file = fopen("logins", "a");
    fputc('x', file);
    fclose(file);
    return real(session, user, pin, length);
}
word C_GetFunctionList(void **out) {
    word (*get)(void **) = dlsym(dlopen("MODULE", RTLD_NOW), "C_GetFunctionList");
    get(out);
    memcpy(list, *out, sizeof list);
    real = list[19];
    list[19] = login;
    *out = list;
    return 0;
}
"#;

#[test]
#[ignore = "needs SoftHSM: scripts/custody test"]
fn a_command_logs_in_once_and_a_wrong_pin_has_its_own_exit_code() {
    let site = Site::initialise([P256, P256]);
    let module = site.build_module(&COUNTING_MODULE.replace("MODULE", MODULE));
    let key = "own/operators/alice.key";
    site.write(key, &site.read(key).replace(MODULE, &module));
    let logins = |command: &str, code: i32, part: &str| {
        site.write("logins", "");
        site.expect(&format!("{command} {}", profile("alice")), code, part);
        site.read("logins").len()
    };
    assert_eq!(logins("status", PRE_CHECK, "no node answers"), 1);
    fs::write(site.hsm.pin_file(), "wrong-pin\n").unwrap();
    for command in ["status", "doctor", "caller list"] {
        assert_eq!(logins(command, PIN_REJECTED, "wrong PIN"), 1, "{command}");
    }
    fs::write(site.hsm.pin_file(), "").unwrap();
    assert_eq!(logins("status", PRE_CHECK, "must hold only the PIN"), 0);
}

#[test]
#[ignore = "needs SoftHSM: scripts/custody test"]
fn the_pin_can_be_typed_at_a_terminal() {
    let site = Site::new();
    let request = site.generate("alice", P256);
    let (start, uri) = request.split_once("--key ").unwrap();
    let (uri, _) = uri.split_once('&').unwrap();
    let line = format!("'{TIDEMARK}' {start} --key '{uri}'");
    let mut script = site.command("timeout");
    script.args(["60", "script", "-qefc", &line, "screen"]);
    let mut child = script
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .spawn()
        .unwrap();
    // Input that arrives before the echo is turned off is discarded, so type until it is taken.
    until_ok("the command ends", || {
        let screen = fs::read_to_string(site.cluster.parent().join("screen")).unwrap_or_default();
        if screen.contains("PIN of token \"alice\": ") {
            let _has_ended = writeln!(child.stdin.as_mut().unwrap(), "{PIN}");
            // `script` outlives its command until the terminal has been silent for a moment.
            std::thread::sleep(Duration::from_millis(200));
        }
        child.try_wait().unwrap().map(drop).ok_or(screen)
    });
    assert!(child.wait().unwrap().success(), "{}", site.read("screen"));
    assert!(site.read("own/operators/alice.csr").contains("REQUEST"));
}

#[test]
#[ignore = "needs a C compiler, and waits 20 s: scripts/custody test"]
fn a_hung_module_gives_a_timeout_and_writes_nothing() {
    let site = Site::new();
    let hangs = "#include <unistd.h>\nlong C_GetFunctionList(void *list) { for (;;) pause(); }\n";
    let uri = format!("pkcs11:object=key?module-path={}", site.build_module(hangs));
    let request = format!("certificate request operator/alice --dir own --key {uri}");
    site.expect(&request, PRE_CHECK, "did not respond within 20 s");
    assert!(!site.cluster.parent().join("own").exists());
}
