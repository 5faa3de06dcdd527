//! Checks that `audit watch --position-file` misses no event when it or a node restarts.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::process::{Child, Command};

use serde_json::Value;

use super::{NODES, SESSION, at_drill_time, drill};
use crate::cluster::{Cluster, TIDEMARK, repository, until, until_ok};

/// An `audit watch` process that appends to `events.jsonl`. Dropping it sends SIGKILL.
struct Feed(Child);

impl Feed {
    fn start(cluster: &Cluster) -> Self {
        let mut options = File::options();
        let events = options.create(true).append(true);
        Self::start_into(cluster, events.open(cluster.path("events.jsonl")).unwrap())
    }

    fn start_into(cluster: &Cluster, stdout: File) -> Self {
        let child = Command::new(TIDEMARK)
            .args(["audit", "watch", "--output", "json"])
            .args(["--profile", &cluster.profile(), "--position-file"])
            .arg(cluster.path("position"))
            .stdout(stdout)
            .spawn();
        Self(child.unwrap())
    }

    fn exit_code(mut self) -> Option<i32> {
        until("the feed exits", || self.0.try_wait().unwrap().is_some());
        self.0.wait().unwrap().code()
    }

    fn stop(self) {
        let pid = self.0.id().to_string();
        assert!(Command::new("kill").arg(pid).status().unwrap().success());
        assert_eq!(self.exit_code(), Some(0));
    }
}

impl Drop for Feed {
    fn drop(&mut self) {
        let _already_gone = self.0.kill();
        let _status = self.0.wait();
    }
}

fn printed(cluster: &Cluster) -> Vec<Value> {
    let text = fs::read_to_string(cluster.path("events.jsonl")).unwrap();
    let lines = text.split_inclusive('\n');
    let complete = lines.filter(|line| line.ends_with('\n'));
    complete.map(|line| line.parse().unwrap()).collect()
}

fn hashes(events: &[Value]) -> BTreeSet<String> {
    let hashes = events.iter().map(|event| event["hash"].to_string());
    hashes.collect()
}

/// Waits until the feed has printed every event that `audit list` shows for these lines.
fn wait_until_caught_up(cluster: &Cluster, lines: &[&str]) {
    for line in lines {
        let list = ["audit", "list", "--line", line, "--output", "json"];
        let listed: Value = cluster.expect(&list, 0, &[]).parse().unwrap();
        let listed = hashes(listed["events"].as_array().unwrap());
        assert!(!listed.is_empty(), "{line}");
        until_ok(line, || {
            let lacking = listed.difference(&hashes(&printed(cluster))).count();
            let problem = || format!("{lacking} events are not printed");
            (lacking == 0).then_some(()).ok_or_else(problem)
        });
    }
}

fn assert_documented(event: &Value) {
    let page = fs::read_to_string(repository("docs/operate/audit-events.md")).unwrap();
    let keys = |object: &Value| Vec::from_iter(object.as_object().unwrap().keys().cloned());
    for key in [keys(event), keys(&event["record"])].concat() {
        assert!(page.contains(&format!("`{key}`")), "{key} is undocumented");
    }
}

#[test]
fn feed_misses_no_event_across_restarts_a_drill_and_a_lost_node() {
    let mut cluster = Cluster::start_nodes(&NODES, || at_drill_time("1"));

    // Events that could not be written do not count as printed.
    let full = File::options().write(true).open("/dev/full").unwrap();
    assert_eq!(Feed::start_into(&cluster, full).exit_code(), Some(1));
    let feed = Feed::start(&cluster);
    wait_until_caught_up(&cluster, &["main"]);
    feed.stop();

    // Run a whole drill while the feed is stopped. After a clean stop, no event is repeated.
    drill(&cluster);
    let feed = Feed::start(&cluster);
    wait_until_caught_up(&cluster, &["main", SESSION]);
    let events = printed(&cluster);
    assert_eq!(hashes(&events).len(), events.len());
    events.iter().for_each(assert_documented);

    drop(feed);
    cluster.expect(&["participant", "create", "C00081", "One"], 0, &[]);
    let feed = Feed::start(&cluster);
    wait_until_caught_up(&cluster, &["main"]);

    cluster.kill_and_start(&[1]);
    until("the participant is created", || {
        let (code, _) = cluster.operator(&["participant", "create", "C00082", "Two"]);
        code == 0 || cluster.operator(&["participant", "show", "C00082"]).0 == 0
    });
    cluster.wait_until_protected();
    wait_until_caught_up(&cluster, &["main", SESSION]);
    feed.stop();
}

#[test]
fn every_event_kind_is_documented() {
    let page = fs::read_to_string(repository("docs/operate/audit-events.md")).unwrap();
    // serde's error for an unknown variant lists all known variants.
    let error = serde_json::from_str::<domain::audit::Kind>("\"\"").unwrap_err();
    let error = error.to_string();
    let kinds: Vec<&str> = error.split('`').skip(3).step_by(2).collect();
    assert!(kinds.contains(&"Founded"), "{error}");
    let is_absent = |kind: &&&str| !page.contains(&format!("`{kind}`"));
    let absent: Vec<_> = kinds.iter().filter(is_absent).collect();
    assert!(
        absent.is_empty(),
        "docs/operate/audit-events.md lacks {absent:?}"
    );
}
