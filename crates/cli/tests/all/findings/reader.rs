//! Plays an operator who knows only what `status` prints.

use proto::health::Code;
use serde_json::Value;

use crate::cluster::{Cluster, run, until_ok, with};
use crate::exit::{DONE, LOSS};

/// Reads `status`, from one node or from the node that the command chooses.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Reader(Option<u64>);

/// The reader who names no node.
pub(crate) const READER: Reader = Reader(None);

impl Reader {
    pub(crate) const fn at(node: u64) -> Self {
        Self(Some(node))
    }

    /// The status as JSON, or null if no node responds.
    pub(crate) fn status(self, cluster: &Cluster) -> Value {
        let node = self.0.map(|node| format!("--node={node}"));
        let command = with(&["status"], &Vec::from_iter(node.as_deref()));
        document(cluster, &command)
    }

    /// Waits until the status has a finding with this code.
    pub(crate) fn sees(self, cluster: &Cluster, code: Code) -> Finding {
        self.sees_with(cluster, code, "")
    }

    /// Waits until the status has such a finding with `words` in its observation or its step.
    pub(crate) fn sees_with(self, cluster: &Cluster, code: Code, words: &str) -> Finding {
        let mut found = Value::Null;
        until_ok(&format!("the status has {code} with \"{words}\""), || {
            let status = self.status(cluster);
            let has_words = |one: &&Value| {
                let texts = [&one["observed"], &one["next"]["text"]];
                let mut texts = texts.into_iter().map(|text| text.as_str().unwrap_or(""));
                texts.any(|text| text.contains(words))
            };
            let matching = with_code(&status, code).find(has_words).cloned();
            found = matching.ok_or_else(|| status["findings"].to_string())?;
            Ok(())
        });
        let runbook = found["runbook"].as_str().unwrap();
        let page = crate::cluster::repository(runbook.split('#').next().unwrap());
        assert!(page.exists(), "{found}");
        Finding {
            reader: self,
            code,
            document: found,
            has_gone: false,
        }
    }
}

fn document(cluster: &Cluster, command: &[&str]) -> Value {
    let profile = cluster.profile();
    let flags = ["--output=json", "--timeout=3s", "--profile", &profile];
    let output = run(cluster.binary(), &with(command, &flags));
    serde_json::from_slice(&output.stdout).unwrap_or_default()
}

fn with_code(status: &Value, code: Code) -> impl Iterator<Item = &Value> {
    let findings = status["findings"].as_array().into_iter().flatten();
    findings.filter(move |one| one["code"] == code.as_str())
}

/// A finding that the test has caused. The test fails unless it also sees it go.
#[derive(Debug)]
#[must_use]
pub(crate) struct Finding {
    reader: Reader,
    code: Code,
    pub(crate) document: Value,
    has_gone: bool,
}

impl Finding {
    /// Asserts the kind of the step (`wait`, `physical` or `command`), and words in its text.
    #[track_caller]
    pub(crate) fn advises(self, kind: &str, words: &str) -> Self {
        let step = &self.document["next"];
        assert_eq!(step["kind"], kind, "{}", self.document);
        let text = step["text"].as_str().unwrap();
        assert!(text.contains(words), "{}", self.document);
        self
    }

    /// Asserts the fact that the reader must check. The test has made it true.
    #[track_caller]
    pub(crate) fn checks_first(self, words: &str) -> Self {
        let fact = self.document["next"]["check_first"].as_str().unwrap_or("");
        assert!(fact.contains(words), "{}", self.document);
        self
    }

    /// Runs the printed command in the cluster's folder. If it takes two, the second operator finds
    /// it in `approval list`, and runs the command that is printed there. No run may be refused.
    #[track_caller]
    pub(crate) fn run_command(self, cluster: &Cluster) -> Self {
        let step = &self.document["next"];
        let words = step["command"].as_array().unwrap().iter();
        let words: Vec<&str> = words.map(|word| word.as_str().unwrap()).collect();
        assert_eq!(words.first(), Some(&"tidemark"), "{}", self.document);
        let is_risky = |word: &&str| word.starts_with("--accept-") || word.starts_with("--waive");
        let is_unchecked = words.iter().any(is_risky) && step["check_first"].is_null();
        assert!(!is_unchecked, "{}", self.document);

        let earlier = waiting_commands(cluster);
        succeed(cluster, &words[1..]);
        if step["operators"] == 2 {
            let mut waiting = waiting_commands(cluster);
            waiting.retain(|command| !earlier.contains(command));
            assert_eq!(waiting.len(), 1, "{words:?}: {waiting:?}");
            let sign = shlex::split(&waiting[0]).unwrap();
            let sign: Vec<&str> = sign.iter().skip(1).map(String::as_str).collect();
            succeed(cluster, &with(&sign, &["--as", "bob"]));
        }
        self
    }

    /// Waits until the status no longer has a finding with this code.
    pub(crate) fn goes(mut self, cluster: &Cluster) {
        self.has_gone = true;
        until_ok(&format!("{} has gone", self.code), || {
            let status = self.reader.status(cluster);
            let has_responded = status["verdict"].is_string();
            let has_gone = has_responded && with_code(&status, self.code).next().is_none();
            (has_gone.then_some(())).ok_or_else(|| status["findings"].to_string())
        });
    }

    /// Ends a finding whose step leads to another finding with the same code, or to escalation.
    pub(crate) fn stays(mut self) {
        self.has_gone = true;
    }
}

impl Drop for Finding {
    fn drop(&mut self) {
        let is_done = self.has_gone || std::thread::panicking();
        assert!(is_done, "the test never saw {} go", self.code);
    }
}

fn waiting_commands(cluster: &Cluster) -> Vec<String> {
    let listed = document(cluster, &["approval", "list"]);
    let entries = listed["approvals"].as_array().into_iter().flatten();
    let command = |entry: &Value| entry["command"].as_str().unwrap().to_owned();
    entries.map(command).collect()
}

#[track_caller]
fn succeed(cluster: &Cluster, command: &[&str]) {
    let mut process = std::process::Command::new(cluster.binary());
    process.args(command).current_dir(cluster.parent());
    let output = process.env("TIDEMARK_PROFILE", cluster.profile()).output();
    let (code, text) = crate::cluster::code_and_text(&output.unwrap());
    assert!([DONE, LOSS].contains(&code), "{command:?}: {code}\n{text}");
}
