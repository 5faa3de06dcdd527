//! Decides which flags, files and confirmation the second operator must still type.

use std::collections::BTreeSet;

use domain::NodeId;
use domain::access::approval::Act;
use domain::directory::participant::ParticipantChange;
use domain::schedule::session::{self, Fencing};
use domain::topology::promotion::Loss;

use super::args::Sign;
use crate::exit::Failure;

const FENCE: &str = "--fence";
const SPLIT_BRAIN: &str = "--accept-split-brain";
const NO_LOSS: &str = "--accept-loss=0";
const GAP: &str = "--accept-gap";

/// The parts of `approval sign` that depend on the operation.
#[derive(Debug, Default)]
pub(crate) struct Requirements {
    /// The flags that accept a risk, in the form that `typed` returns.
    flags: Vec<String>,
    /// The starts of further flags that it takes.
    optional: &'static [&'static str],
    /// Whether the items to waive must be named.
    needs_items: bool,
    /// The placeholders of the files to give. The first is required.
    files: &'static [&'static str],
    /// The most files that may be given.
    files_max: usize,
    /// The value of `--confirm`.
    pub(crate) confirmation: Option<String>,
    /// The fact that makes the flags safe.
    pub(crate) check_first: Option<String>,
}

impl Requirements {
    pub(crate) fn for_act(act: &Act) -> Self {
        let mut needs = Self::default();
        match act {
            Act::Session(session::Act::Abandon(id), _) => {
                needs.optional = &[FENCE];
                needs.confirmation = Some(id.to_string());
            }
            Act::Session(session::Act::Resume(id), _) => {
                needs.accept_split_brain("the secondary");
                needs.confirmation = Some(id.to_string());
            }
            Act::Participant(act) if act.wanted == ParticipantChange::Delete => {
                needs.confirmation = Some(act.participant.to_string());
            }
            Act::DeleteCaller(caller) => needs.confirmation = Some(caller.to_string()),
            Act::ChangeRequest(_, _, Some(_)) => needs.take_files(&["CARD-VERIFIER"], 1),
            Act::Register(_) => needs.take_files(&["CERTIFICATE"], 1),
            Act::Import(terms) if terms.participants == 0 => needs.take_files(&["ROWS"], 2),
            Act::Import(_) => needs.take_files(&["ACCOUNTS", "PARTICIPANTS"], 2),
            Act::Recovery(_) => needs.take_files(&["BACKUP"], usize::MAX),
            Act::Promotion(terms) => {
                needs.optional = &[NO_LOSS, "--name-dead="];
                if terms.accepted_loss != Loss::None {
                    needs.flags.push(loss_flag(terms.accepted_loss));
                    needs.check("the old primary cannot be brought back in time");
                }
                if terms.accepts_split_brain {
                    needs.accept_split_brain("the old primary");
                }
                if !server::failover::declares_dead_nodes(terms, &BTreeSet::new()) {
                    needs.name_dead(&terms.left_out);
                }
                needs.confirmation = Some(terms.centre.to_string());
            }
            Act::Nodes(change) => {
                needs.confirmation = change.remove.first().map(|node| node.0.to_string());
                if let Some(tail) = &change.tail {
                    needs.optional = &["--name-dead="];
                    needs.name_dead(&tail.lost);
                    needs.confirmation = Some(change.centre.to_string());
                }
            }
            Act::Witness(change) => match change.fencing() {
                Some(Fencing::Hook) => needs.flags.push(FENCE.to_owned()),
                Some(Fencing::SplitBrainAccepted) => needs.accept_split_brain("the secondary"),
                None => {}
            },
            Act::Waiver(waiver) => {
                needs.optional = &["--waive", "--actor=", "--from=", "--until="];
                needs.needs_items = waiver.count > 0;
                if needs.needs_items {
                    needs.check("the access that these items removed may work again");
                }
                if waiver.gap.is_some() {
                    needs.flags.push(GAP.to_owned());
                    needs.check("no audit feed, export or archive covers the gap");
                }
            }
            Act::Session(session::Act::Open(_), _)
            | Act::Participant(_)
            | Act::ChangeRequest(_, _, None)
            | Act::Migration(_)
            | Act::Policy(..)
            | Act::Grant(_)
            | Act::Application(..)
            | Act::Client(_)
            | Act::Retention(_) => {}
        }
        needs
    }

    fn take_files(&mut self, files: &'static [&'static str], files_max: usize) {
        (self.files, self.files_max) = (files, files_max);
    }

    fn check(&mut self, fact: &str) {
        self.check_first = Some(match self.check_first.take() {
            Some(earlier) => format!("{earlier}; {fact}"),
            None => fact.to_owned(),
        });
    }

    fn accept_split_brain(&mut self, centre: &str) {
        self.flags.push(SPLIT_BRAIN.to_owned());
        self.check(&format!("{centre}'s nodes are off, not merely cut off"));
    }

    fn name_dead(&mut self, nodes: &BTreeSet<NodeId>) {
        if !nodes.is_empty() {
            self.flags.push(dead_flag(nodes.iter().map(|node| node.0)));
            self.check("the nodes that are named dead stay off");
        }
    }

    /// Returns the command that signs the operation. `known` has the further flags that the caller
    /// knows, such as a file's path; placeholders stand for the rest.
    pub(crate) fn command(&self, id: &str, known: &[String]) -> String {
        let has = |start: &str| known.iter().any(|flag| flag.starts_with(start));
        let mut words = self.flags.clone();
        words.extend(known.iter().map(|flag| quoted(flag)));
        if self.needs_items && !has("--waive") {
            words.push("--waive=ITEM".to_owned());
        }
        if !has("--file") {
            words.extend(self.files.iter().map(|name| format!("--file={name}")));
        }
        let confirmation = self.confirmation.iter();
        words.extend(confirmation.map(|target| format!("--confirm {target}")));
        let flags: String = words.iter().map(|word| format!(" {word}")).collect();
        format!("tidemark approval sign {id}{flags}")
    }

    /// Refuses the command unless it has exactly the operation's flags. Names every fault at once.
    pub(crate) fn check_flags(
        &self,
        flags: &Sign,
        known: &[String],
        can_ask: bool,
    ) -> Result<(), Failure> {
        let given = typed(flags);
        let lacking = self.flags.iter().filter(|flag| !given.contains(flag));
        let mut missing: Vec<String> = lacking.cloned().collect();
        if self.needs_items && flags.waive.is_empty() && !flags.waive_all {
            missing.push("--waive or --waive-all".to_owned());
        }
        let files = self.files.iter().take(1).skip(flags.file.len());
        missing.extend(files.map(|name| format!("--file={name}")));
        let is_unconfirmed = flags.confirm.confirm.is_none() && !can_ask && !flags.change.dry_run;
        if let Some(target) = self.confirmation.as_ref().filter(|_| is_unconfirmed) {
            missing.push(format!("--confirm {target}"));
        }
        let mut unwanted = given;
        unwanted.retain(|flag| {
            !self.flags.contains(flag) && !self.optional.iter().any(|one| flag.starts_with(one))
        });
        let surplus = flags.file.iter().skip(self.files_max);
        unwanted.extend(surplus.map(|path| file_flag(path)));
        if self.confirmation.is_none() && flags.confirm.confirm.is_some() {
            unwanted.push("--confirm".to_owned());
        }
        let mut faults = Vec::new();
        if !missing.is_empty() {
            faults.push(format!("needs {}", missing.join(", ")));
        }
        if !unwanted.is_empty() {
            faults.push(format!("does not take {}", unwanted.join(", ")));
        }
        if faults.is_empty() {
            return Ok(());
        }
        let command = self.command(&flags.id, known);
        let what = format!(
            "this operation {}; nothing was signed",
            faults.join(", and ")
        );
        Err(Failure::usage(what).next(match &self.check_first {
            Some(fact) => format!("check first that {fact}; then run: {command}"),
            None => command,
        }))
    }
}

/// Returns the typed flags that the operation's own command takes too, each as one word.
pub(crate) fn typed(flags: &Sign) -> Vec<String> {
    let switches = [
        (flags.fence, FENCE),
        (flags.accept_split_brain, SPLIT_BRAIN),
        (flags.waive_all, "--waive-all"),
        (flags.accept_gap, GAP),
    ];
    let set = switches.into_iter().filter(|(is_set, _)| *is_set);
    let mut words: Vec<String> = set.map(|(_, flag)| flag.to_owned()).collect();
    words.extend(flags.accept_loss.map(loss_flag));
    if !flags.name_dead.is_empty() {
        let nodes = BTreeSet::from_iter(flags.name_dead.iter().copied());
        words.push(dead_flag(nodes.into_iter()));
    }
    words.extend(flags.waive.iter().map(|item| format!("--waive={item}")));
    for (name, value) in [
        ("actor", &flags.actor),
        ("from", &flags.from),
        ("until", &flags.until),
    ] {
        words.extend(value.as_ref().map(|value| format!("--{name}={value}")));
    }
    words
}

/// Returns the flag that gives `approval sign` this file.
pub(crate) fn file_flag(path: &std::path::Path) -> String {
    format!("--file={}", path.display())
}

fn loss_flag(loss: Loss) -> String {
    match loss {
        Loss::None => NO_LOSS.to_owned(),
        Loss::AtMost(entries) => format!("--accept-loss={entries}"),
        Loss::Unknown => "--accept-loss=unknown".to_owned(),
    }
}

fn dead_flag(nodes: impl Iterator<Item = u64>) -> String {
    let nodes: Vec<String> = nodes.map(|node| node.to_string()).collect();
    format!("--name-dead={}", nodes.join(","))
}

/// Quotes the value of `--flag=value` for a shell.
pub(crate) fn quoted(flag: &str) -> String {
    printed_text::shell_word(&crate::render::one_line(flag))
}
