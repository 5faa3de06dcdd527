//! Wraps key files with the CLI, and rotates, backs up, restores and recovers with them. Follows
//! docs/rules/key-custody.md and docs/runbooks/lost-hsm.md.

use std::fs;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, chown, symlink};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use tests::search::{self, Search, Secrets};

use super::softhsm::{SoftHsm, spawn_nodes};
use crate::cluster::{Cluster, TIDEMARK, code_and_text, free_ports, repository, until};
use crate::exit::{ALREADY, DONE, LOSS, PRE_CHECK, USAGE};

const PIN_REJECTED: i32 = 9;
pub(super) const RECOVERY: &str = "file:recovery.key";
const NODES: [u64; 2] = [1, 2];

/// Stands in for Vault's client. It accepts only the two calls of the example hook.
const MOCK_VAULT: &str = r#"#!/bin/sh
case "$*" in
    'write -field=ciphertext transit/encrypt/tidemark-'*' plaintext=-') printf 'vault:v1:' ;;
    'write -field=plaintext transit/decrypt/tidemark-'*' ciphertext=-') ;;
    *) exit 2 ;;
esac
sed 's/^vault:v1://' | tr 'A-Za-z' 'N-ZA-Mn-za-m'
"#;

/// An operator's folder, which holds `keys.toml`.
pub(super) struct Workstation {
    folder: tempfile::TempDir,
    softhsm_conf: PathBuf,
}

impl Workstation {
    pub(super) fn new(cluster: &Cluster, hsm: Option<&SoftHsm>) -> Self {
        let desk = Self {
            folder: tempfile::tempdir().unwrap(),
            softhsm_conf: hsm.map(SoftHsm::conf).unwrap_or_default(),
        };
        fs::copy(cluster.path("nodes/1/keys.toml"), desk.path("keys.toml")).unwrap();
        desk.script("vault", MOCK_VAULT);
        desk
    }

    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    fn script(&self, name: &str, text: &str) {
        fs::write(self.path(name), text).unwrap();
        fs::set_permissions(self.path(name), fs::Permissions::from_mode(0o755)).unwrap();
    }

    pub(super) fn keys(&self) -> String {
        fs::read_to_string(self.path("keys.toml")).unwrap()
    }

    /// Runs a command in the folder, and asserts its exit code and that it prints `words`.
    pub(super) fn expect(&self, line: &str, code: i32, words: &str) -> String {
        let mut command = Command::new(TIDEMARK);
        command.args(line.split_whitespace()).stdin(Stdio::null());
        command.env("SOFTHSM2_CONF", &self.softhsm_conf);
        command.env("VAULT_PROGRAM", self.path("vault"));
        let output = command.current_dir(self.folder.path()).output().unwrap();
        let (exit, text) = code_and_text(&output);
        assert!(
            exit == code && text.contains(words),
            "{line}: {exit}\n{text}"
        );
        text
    }

    /// Like `expect`, and asserts that the key file is unchanged.
    pub(super) fn unchanged(&self, line: &str, code: i32, words: &str) -> String {
        let before = self.keys();
        let text = self.expect(line, code, words);
        assert_eq!(self.keys(), before, "{line}");
        assert!(!self.path("keys.partial").exists(), "{line}");
        text
    }

    pub(super) fn wrap(&self, name: &str, source: &str) {
        self.expect(&wrap(name, source), DONE, "wraps: ");
    }

    /// Puts the key file on each node, atomically.
    fn distribute(&self, cluster: &Cluster) {
        for node in NODES {
            let file = cluster.path(&format!("nodes/{node}/keys.toml"));
            fs::copy(self.path("keys.toml"), file.with_extension("new")).unwrap();
            fs::rename(file.with_extension("new"), file).unwrap();
        }
    }

    fn spawn(&self, cluster: &mut Cluster) {
        let vault = self.path("vault");
        let environment = [("VAULT_PROGRAM", vault.as_path())];
        spawn_nodes(cluster, &self.softhsm_conf, &environment);
    }

    /// Asserts that no file in this folder or in these clusters holds a key in clear.
    fn assert_no_key_in_clear(&self, clusters: &[&Cluster]) {
        let recovery = ::custody::KeySource::File(self.path("recovery.key"));
        let opened = ::custody::open(&self.keys(), Some(&recovery), None).unwrap();
        let mut secrets = Secrets::default();
        opened.edited(|plain| secrets.add_keys(plain)).unwrap();
        assert_eq!(secrets.0.len(), 3);
        let mut files = search::files(self.folder.path());
        files.push(self.path("keys.toml"));
        for cluster in clusters {
            files.extend(search::files(cluster.parent()));
            files.extend(NODES.map(|node| cluster.path(&format!("nodes/{node}/keys.toml"))));
        }
        let search = Search::new(&secrets);
        for file in files {
            let found = search.find(&fs::read(&file).unwrap());
            assert!(found.is_empty(), "{}: {found:?}", file.display());
        }
    }
}

/// The command that adds a wrap. A plain file ignores `--unwrap-with`.
pub(super) fn wrap(name: &str, source: &str) -> String {
    format!("key wrap --file keys.toml --name {name} --with {source} --unwrap-with {RECOVERY}")
}

fn vault_hook() -> String {
    format!(
        "hook:{}",
        repository("deploy/hooks/vault-transit").display()
    )
}

/// A cluster with one node in each centre.
pub(super) fn two_nodes() -> Cluster {
    Cluster::initialise_with(&repository("deploy/demo/timetable.toml"), &["--nodes", "1"])
}

fn set_source(cluster: &Cluster, node: u64, source: &str) {
    let path = cluster.path(&format!("nodes/{node}/node.toml"));
    let text = fs::read_to_string(&path).unwrap();
    let rest = text.lines().filter(|line| !line.starts_with("unwrap_with"));
    let rest: Vec<&str> = rest.collect();
    let text = format!("unwrap_with = '{source}'\n{}\n", rest.join("\n"));
    fs::write(path, text).unwrap();
}

pub(super) fn add_key(hsm: &SoftHsm, token: &str) -> String {
    hsm.add_token(token);
    hsm.add_aes_key(token, "wrap");
    hsm.uri(token, "wrap")
}

fn until_done(cluster: &Cluster, line: &str) {
    let words: Vec<&str> = line.split(' ').collect();
    until(line, || {
        [DONE, LOSS, ALREADY].contains(&cluster.operator(&words).0)
    });
}

/// Wraps a running cluster's file, rotates a key, takes a backup and restores it.
fn rotate_back_up_and_restore(hsm: Option<&SoftHsm>, source: &str) {
    let mut cluster = two_nodes();
    let desk = Workstation::new(&cluster, hsm);
    for node in NODES {
        set_source(&cluster, node, source);
    }
    desk.spawn(&mut cluster);
    assert!(cluster.ready());
    cluster.wait_until_protected();
    cluster.import();
    desk.wrap("recovery", RECOVERY);
    desk.wrap("east", source);
    desk.unchanged("key add keys.toml", PRE_CHECK, "--unwrap-with");
    let add = format!("key add keys.toml --unwrap-with {source}");
    desk.expect(&add, DONE, "key announce 3");
    desk.distribute(&cluster);
    for step in ["key announce 3", "key use 3", "key reseal"] {
        until_done(&cluster, step);
    }
    let backup = desk.path("b.backup");
    let take = format!("backup take --out {} --reason test", backup.display());
    until_done(&cluster, &take);
    let verify = "backup verify b.backup --keys keys.toml";
    desk.expect(verify, PRE_CHECK, "--unwrap-with");
    let verify = format!("{verify} --unwrap-with {RECOVERY}");
    desk.expect(&verify, DONE, "authenticated with key 3");

    let mut new = Cluster::empty(Path::new(TIDEMARK));
    let restore = |folder: &Path, source: &str| {
        format!(
            "backup restore b.backup --keys keys.toml --by alice --reason test --port {} \
             --init {} --unwrap-with {source}",
            free_ports(),
            folder.display()
        )
    };
    desk.expect(&restore(Path::new("r"), RECOVERY), DONE, "set unwrap_with");
    let config = fs::read_to_string(desk.path("r/nodes/1/node.toml")).unwrap();
    assert!(!config.contains("recovery"), "{config}");
    desk.expect(&restore(&new.path(""), source), DONE, "as unwrap_with");
    desk.spawn(&mut new);
    assert!(new.ready());
    let accounts = |cluster: &Cluster| cluster.expect(&["account", "list"], DONE, &["C00001"]);
    assert_eq!(accounts(&new), accounts(&cluster));
    new.kill(&NODES);
    cluster.kill(&NODES);
    desk.assert_no_key_in_clear(&[&cluster, &new]);
}

#[test]
fn rotation_backup_and_restore_through_the_example_hook_write_no_key_in_clear() {
    rotate_back_up_and_restore(None, &vault_hook());
}

#[test]
#[ignore = "needs SoftHSM: scripts/custody test"]
fn rotation_backup_and_restore_with_a_token_write_no_key_in_clear() {
    let hsm = SoftHsm::new();
    rotate_back_up_and_restore(Some(&hsm), &add_key(&hsm, "east"));
}

#[test]
fn refused_wrap_leaves_the_file_unchanged() {
    let desk = Workstation::new(&two_nodes(), None);
    let dry_run = format!("{} --dry-run", wrap("recovery", RECOVERY));
    desk.unchanged(&dry_run, DONE, "nothing was changed");
    assert!(!desk.path("recovery.key").exists());
    let forgetful = format!("echo {}=", "A".repeat(43));
    for (script, words) in [
        ("echo sealed >&2; exit 1", "failed (exit status: 1): sealed"),
        ("cat", "returned the key unencrypted"),
        ("echo a; echo b", "must print one line"),
        ("echo a", "did not print 32 bytes"),
        (forgetful.as_str(), "does not unwrap its own wrap"),
    ] {
        desk.script("bad", &format!("#!/bin/sh\n{script}\n"));
        desk.unchanged(&wrap("east", "hook:bad"), PRE_CHECK, words);
    }
    desk.unchanged(&wrap("east", "hook:absent"), PRE_CHECK, "cannot be started");
    desk.unchanged(&wrap("a/b", RECOVERY), USAGE, "--name");
    let with_pin = "pkcs11:token=a;object=b?module-path=/absent.so&pin-value=hunter2";
    let text = desk.unchanged(&wrap("east", with_pin), USAGE, "pin-source");
    assert!(!text.contains("hunter2"), "{text}");

    desk.wrap("recovery", RECOVERY);
    desk.unchanged(&wrap("recovery", "file:new.key"), PRE_CHECK, "--replace");
    assert!(!desk.path("new.key").exists());
    fs::write(desk.path("other.key"), format!("{}=\r\n", "A".repeat(43))).unwrap();
    let add = "key add keys.toml --unwrap-with file:other.key";
    desk.unchanged(add, PRE_CHECK, "wrong key");
}

#[test]
fn wrap_follows_a_link_and_keeps_the_owner_and_mode() {
    let desk = Workstation::new(&two_nodes(), None);
    let real = desk.path("real.toml");
    fs::rename(desk.path("keys.toml"), &real).unwrap();
    symlink(&real, desk.path("keys.toml")).unwrap();
    fs::set_permissions(&real, fs::Permissions::from_mode(0o640)).unwrap();
    if real.metadata().unwrap().uid() == 0 {
        chown(&real, Some(1234), Some(5678)).unwrap();
    }
    let access = |path: &Path| {
        let metadata = path.metadata().unwrap();
        (metadata.uid(), metadata.gid(), metadata.mode() & 0o777)
    };
    let before = access(&real);
    desk.wrap("recovery", RECOVERY);
    assert_eq!(access(&real), before);
    assert_eq!(access(&desk.path("recovery.key")).2, 0o600);
    assert!(!fs::read_to_string(real).unwrap().contains("\nsecret"));
}

#[test]
fn prepared_node_gets_the_wrapped_file_and_its_centres_source() {
    let cluster = two_nodes();
    let desk = Workstation::new(&cluster, None);
    desk.wrap("recovery", RECOVERY);
    // Node 1's folder still has the plain file.
    fs::copy(desk.path("keys.toml"), cluster.path("nodes/2/keys.toml")).unwrap();
    set_source(&cluster, 2, "hook:/west");
    let folder = cluster.path("");
    let prepare = format!("node prepare --dir {} --host 127.0.0.1", folder.display());
    let read = |name: &str| fs::read_to_string(cluster.path(name)).unwrap();
    desk.expect(
        &format!("{prepare} --node 3 --centre east"),
        DONE,
        "set unwrap_with",
    );
    assert_eq!(read("nodes/3/keys.toml"), desk.keys());
    desk.expect(
        &format!("{prepare} --node 4 --centre west"),
        DONE,
        "is copied",
    );
    assert!(read("nodes/4/node.toml").contains("\nunwrap_with = \"hook:/west\"\n"));
}

#[test]
#[ignore = "needs SoftHSM: scripts/custody test"]
fn token_failures_are_explained_and_leave_the_file_unchanged() {
    let hsm = SoftHsm::new();
    let (east, west) = (add_key(&hsm, "east"), add_key(&hsm, "west"));
    let desk = Workstation::new(&two_nodes(), Some(&hsm));
    desk.wrap("recovery", RECOVERY);
    desk.wrap("east", &east);
    let add = |source: &str| format!("key add keys.toml --unwrap-with {source}");
    let both_fail = |source: &str, code: i32, words: &str| {
        desk.unchanged(&add(source), code, words);
        desk.unchanged(&wrap("new", source), code, words);
    };
    let pin = fs::read(hsm.pin_file()).unwrap();
    fs::write(hsm.pin_file(), "not-the-pin").unwrap();
    both_fail(&east, PIN_REJECTED, "PIN");
    fs::write(hsm.pin_file(), pin).unwrap();
    both_fail(&hsm.uri("north", "wrap"), PRE_CHECK, "north");
    both_fail(&hsm.uri("east", "absent"), PRE_CHECK, "absent");
    desk.unchanged(&add(&west), PRE_CHECK, "wrong key");
    hsm.unplug();
    both_fail(&east, PRE_CHECK, "token");
    hsm.plug_in();
    desk.wrap("west", &west);
    desk.expect(&add(&west), DONE, "key announce 3");
    let list = format!("key list --file keys.toml --unwrap-with {east}");
    desk.expect(&list, DONE, "recovery, east, west; opened with east");
}

#[test]
#[ignore = "needs SoftHSM: scripts/custody test"]
fn recovery_key_restarts_the_cluster_after_both_tokens_are_lost() {
    let mut cluster = two_nodes();
    let lost = SoftHsm::new();
    let mut desk = Workstation::new(&cluster, Some(&lost));
    desk.wrap("recovery", RECOVERY);
    for (node, centre) in [(1, "east"), (2, "west")] {
        let source = add_key(&lost, centre);
        desk.wrap(centre, &source);
        set_source(&cluster, node, &source);
    }
    desk.distribute(&cluster);
    desk.spawn(&mut cluster);
    assert!(cluster.ready());
    cluster.wait_until_protected();
    cluster.import();
    let accounts = cluster.expect(&["account", "list"], DONE, &["C00001"]);
    cluster.kill(&NODES);
    lost.unplug();
    desk.spawn(&mut cluster);
    for node in NODES {
        assert_ne!(cluster.wait_for_exit(node).0, DONE);
    }

    let new = SoftHsm::new();
    desk.softhsm_conf = new.conf();
    let list = format!("key list --file keys.toml --unwrap-with {RECOVERY}");
    desk.expect(&list, DONE, "opened with recovery");
    let start_over = format!("{} --start-over", wrap("recovery", RECOVERY));
    desk.expect(&start_over, DONE, "wraps: recovery\n");
    for (node, centre) in [(1, "east"), (2, "west")] {
        let source = add_key(&new, centre);
        desk.wrap(centre, &source);
        set_source(&cluster, node, &source);
    }
    desk.distribute(&cluster);
    desk.spawn(&mut cluster);
    assert!(cluster.ready());
    assert_eq!(cluster.expect(&["account", "list"], DONE, &[]), accounts);
    // The lost tokens no longer open the file, if they turn up.
    lost.plug_in();
    desk.softhsm_conf = lost.conf();
    let old = format!(
        "key list --file keys.toml --unwrap-with {}",
        lost.uri("east", "wrap")
    );
    desk.expect(&old, PRE_CHECK, "wrong key");
}
