//! Tests that every kind of operation can be signed by its id, and that a node cannot swap one.

#![allow(clippy::unwrap_used, reason = "a test may fail loudly")]

use std::collections::{BTreeMap, BTreeSet};

use clap::Parser;
use domain::access::policy::Policy;
use domain::access::registration::RegistrationTerms;
use domain::access::{canary, script};
use domain::audit::Head;
use domain::audit::retention::{self, RetentionSettings};
use domain::auth::factor::Method;
use domain::auth::migration::{Change, Subject, Switch};
use domain::auth::portal::Portal;
use domain::directory::account::import;
use domain::directory::participant::{self, Participant, ParticipantChange};
use domain::primitives::encoding::encode;
use domain::recovery::{self, Scope};
use domain::removal::ledger::Gap;
use domain::removal::{Selection, Waiver};
use domain::schedule::session::{self, Fencing};
use domain::sso::application::Settings;
use domain::topology::backup::BackupId;
use domain::topology::centre::nodes::{self, DroppedTail};
use domain::topology::cluster::{KeyPin, Node};
use domain::topology::promotion::{self, FreezeId, Loss};
use domain::topology::witness::{self, WitnessKey, WitnessMode};
use domain::{CentreName, ChangeRequestId, Digest, LogId, NodeId, UnixMs};
use proto::operator::v1::{ListApprovalsResponse, WaitingApproval};

use super::*;
use crate::commands::signing::quoted;

#[derive(Parser)]
struct CommandLine {
    #[command(flatten)]
    flags: Sign,
}

/// Parses a printed `tidemark approval sign` command whose words need no quotes.
fn parse(command: &str) -> Sign {
    let words = command.strip_prefix("tidemark approval ").unwrap();
    CommandLine::parse_from(words.split(' ').chain(["--profile=p"])).flags
}

fn listed_as(act: &Act) -> WaitingApproval {
    WaitingApproval {
        id: act.id(),
        act: encode(act),
        approvers: vec!["alice".to_owned()],
        needed_count: 2,
        ..WaitingApproval::default()
    }
}

fn entry_of(act: &Act) -> Entry {
    Entry::verify(listed_as(act), 4).unwrap()
}

fn firm(wanted: ParticipantChange, seen: Option<Digest>) -> Act {
    Act::Participant(participant::Act {
        participant: "F1".parse().unwrap(),
        wanted,
        seen,
    })
}

fn promotion(accepted_loss: Loss, accepts_split_brain: bool, left_out: &[u64]) -> Act {
    Act::Promotion(Box::new(promotion::Terms {
        centre: CentreName::parse("west").unwrap(),
        epoch: 2,
        boundary: LogId::default(),
        genesis: Digest::ZERO,
        voters: BTreeMap::from([(NodeId(4), FreezeId([1; 16]))]),
        left_out: left_out.iter().copied().map(NodeId).collect(),
        accepted_loss,
        accepts_split_brain,
        old: None,
        reason: "--east is lost".to_owned(),
    }))
}

fn node_changes() -> Vec<Act> {
    let node = Node {
        id: NodeId(1006),
        address: "10.2.0.6:7446".to_owned(),
    };
    let tail = DroppedTail {
        epoch: 1,
        node: NodeId(1),
        read: BTreeSet::new(),
        applied: LogId::default(),
        last: LogId::default(),
        from: 0,
        head: Head {
            sequence: 0,
            hash: Digest::ZERO,
        },
        lost: BTreeSet::from([NodeId(2), NodeId(3)]),
    };
    let change = |add: bool, remove: bool, tail: Option<DroppedTail>, is_move: bool| {
        Act::Nodes(Box::new(nodes::Change {
            centre: CentreName::parse("west").unwrap(),
            add: Vec::from_iter(add.then(|| node.clone())),
            remove: BTreeSet::from_iter(remove.then_some(NodeId(6))),
            tail: tail.map(Box::new),
            moved: is_move.then(|| node.clone()),
        }))
    };
    vec![
        change(true, false, None, false),
        change(false, true, None, false),
        change(true, true, None, false),
        change(false, false, None, true),
        change(true, true, Some(tail), false),
    ]
}

fn migrations() -> [Change; 6] {
    let date = "2023-06-12".parse().unwrap();
    let switch = |of, switch| Change::Switch {
        of,
        method: Method::Otp,
        switch,
    };
    [
        Change::Schedule { date },
        Change::Approve {
            date,
            reference: "--as=mallory".to_owned(),
        },
        Change::Postpone { date },
        Change::Withdraw,
        switch(Subject::Service, Switch::On),
        switch(
            Subject::Participant("F1".parse().unwrap()),
            Switch::OffFrom(UnixMs(1_686_398_400_000)),
        ),
    ]
}

/// One operation for each command that takes two operators.
fn every_operation() -> Vec<Act> {
    let id = || domain::SessionId::parse("S2").unwrap();
    let application = Settings {
        id: "trading".parse().unwrap(),
        label: "Trading".to_owned(),
        portal: Portal::Ccms,
        roles: BTreeSet::new(),
        require_role: false,
        participants: BTreeSet::new(),
        single_sign_on: true,
        method: None,
        phishing_resistant: false,
        max_login_age_s: None,
        client: None,
    };
    let gap = Gap {
        from: UnixMs(0),
        until: None,
    };
    let items = [(7, "account U1".to_owned())];
    let waiver = Waiver::new(id(), Selection::Items(BTreeSet::new()), &items, Some(gap));
    let retention = |days| retention::Change::Set(RetentionSettings { days, backups: 3 });
    let mut all = vec![
        Act::Session(session::Act::Open(id()), Digest::ZERO),
        Act::Session(session::Act::Abandon(id()), Digest::ZERO),
        Act::Session(session::Act::Resume(id()), Digest::ZERO),
        firm(ParticipantChange::Resume, None),
        firm(ParticipantChange::Delete, None),
        Act::Participant(canary::enabling()),
        Act::ChangeRequest(ChangeRequestId([1; 16]), Digest::ZERO, None),
        Act::ChangeRequest(ChangeRequestId([1; 16]), Digest::ZERO, Some(Digest::ZERO)),
        Act::Policy(Box::new(Policy::for_new_cluster()), Some(Digest::ZERO)),
        Act::Import(Box::new(import::Terms {
            participants: 1,
            accounts: 2,
            parts: vec![Digest::ZERO],
        })),
        Act::Register(RegistrationTerms {
            holder: "front-end/web-1".parse().unwrap(),
            key: KeyPin([2; 32]),
            portals: vec![Portal::Ccms, Portal::Dms],
            drill: true,
            limited: false,
            lifts: [].into(),
        }),
        Act::DeleteCaller("operator/carol".parse().unwrap()),
        Act::Grant(Box::new(script::Terms {
            script: "saturday".parse().unwrap(),
            session: id(),
            plan: Digest::ZERO,
            deeds: BTreeSet::from([script::ScriptOperation::Open]),
            from: UnixMs(1),
            until: UnixMs(2),
            runs: 1,
            participants: BTreeSet::new(),
        })),
        promotion(Loss::None, false, &[]),
        promotion(Loss::AtMost(3), false, &[]),
        promotion(Loss::Unknown, true, &[5, 6]),
        application.act(false, None),
        application.act(true, Some(60)),
        Act::Client(ClientException::Admission(application.id.clone(), id())),
        Act::Witness(witness::Change::Set(witness::Settings {
            key: WitnessKey([7; 32]),
            address: "witness.example.net:7450".to_owned(),
            mode: WitnessMode::Automatic,
            unattended: true,
            protects_drills: false,
        })),
        Act::Witness(witness::Change::Remove(None)),
        Act::Witness(witness::Change::Remove(Some(Fencing::Hook))),
        Act::Witness(witness::Change::Override(Fencing::SplitBrainAccepted)),
        Act::Waiver(Box::new(waiver)),
        Act::Recovery(Box::new(recovery::Terms {
            backup: BackupId([3; 16]),
            scope: Scope::Account("F1U1".parse().unwrap()),
            deleted_at: UnixMs(1),
            is_held: false,
            difference: Digest::ZERO,
        })),
        Act::Retention(retention(Some(30))),
        Act::Retention(retention(None)),
        Act::Retention(retention::Change::LiftHold(12)),
    ];
    all.extend(migrations().map(Act::Migration));
    all.extend(node_changes());
    all
}

#[test]
fn the_samples_cover_every_kind_of_operation() {
    // The error lists the variants, each between backquotes, after the unknown one.
    let error = serde_json::from_str::<Act>("\"?\"")
        .unwrap_err()
        .to_string();
    let kinds: BTreeSet<&str> = error.split('`').skip(3).step_by(2).collect();
    let printed = Vec::from_iter(every_operation().iter().map(|act| format!("{act:?}")));
    let sampled = printed.iter().filter_map(|act| act.split('(').next());
    assert!(kinds.len() >= 17, "{error}");
    assert_eq!(BTreeSet::from_iter(sampled), kinds);
}

#[test]
fn the_listed_command_of_every_operation_is_accepted_and_names_a_real_command() {
    for act in every_operation() {
        let entry = entry_of(&act);
        let flags = parse(&entry.command());
        let checked = Requirements::for_act(&act).check_flags(&flags, &[], false);
        assert_eq!(checked, Ok(()), "{act:?}");
        let flags = completed(&flags, &entry).unwrap();
        for is_so in [false, true] {
            let circumstances = Circumstances {
                file: Path::new("-file"),
                has_roles: is_so,
                has_witness: is_so,
            };
            let command = original::command(&act, &flags, circumstances);
            let is_sent_directly = act.name() == "application.register";
            assert_eq!(command.is_ok(), !is_sent_directly, "{act:?}: {command:?}");
        }
    }
}

#[test]
fn a_summary_names_no_account_and_quotes_nobody() {
    for act in every_operation() {
        let summary = describe(&act);
        for private in ["U1", "mallory", "east is lost", "Trading"] {
            assert!(!summary.contains(private), "{summary}");
        }
    }
    let deletion = describe(&firm(ParticipantChange::Delete, None));
    assert_eq!(deletion, "delete participant F1 and all its accounts");
}

#[test]
fn one_refusal_names_every_flag_that_accepts_a_risk() {
    let act = promotion(Loss::Unknown, true, &[5, 6]);
    let bare = parse(&format!("tidemark approval sign {} --fence", act.id()));
    let checked = Requirements::for_act(&act).check_flags(&bare, &[], false);
    let refused = checked.unwrap_err();
    assert_eq!(
        refused.what,
        "this operation needs --accept-loss=unknown, --accept-split-brain, --name-dead=5,6, \
         --confirm west, and does not take --fence; nothing was signed"
    );
    let next = refused.next.unwrap();
    let (fact, command) = next.split_once("; then run: ").unwrap();
    assert!(fact.contains("nodes are off"), "{fact}");
    assert_eq!(command, entry_of(&act).command());
}

#[test]
fn a_node_cannot_list_other_arguments_or_content_under_an_id() {
    let participant = |title: &str| Participant::new("F1".parse().unwrap(), title.to_owned());
    let (real, harmless) = (participant("Harbour Securities"), participant("A test"));
    let deletion = firm(ParticipantChange::Delete, Some(real.etag()));
    let swapped = WaitingApproval {
        act: encode(&deletion),
        ..listed_as(&firm(ParticipantChange::Resume, Some(real.etag())))
    };
    assert!(Entry::verify(swapped, 1).is_err());

    let shown = content::checked(&deletion, &encode(&real)).unwrap();
    assert!(shown.contains("Harbour Securities"), "{shown}");
    assert!(content::checked(&deletion, &encode(&harmless)).is_err());
    for act in every_operation() {
        let has_content = matches!(
            act,
            Act::Session(..) | Act::Grant(_) | Act::ChangeRequest(..) | Act::Policy(..)
        );
        assert_eq!(content::checked(&act, &[]).is_err(), has_content, "{act:?}");
    }
}

#[test]
fn a_nodes_text_cannot_add_lines_or_reach_the_printed_command() {
    let mut entry = entry_of(&firm(ParticipantChange::Delete, None));
    let (lines, command) = (entry.text().lines().count(), entry.command());
    entry.listed.reason = "gone\n  erases      0 accounts\u{1b}[2K".to_owned();
    entry.listed.waived_item = "7; reboot".to_owned();
    assert_eq!(entry.text().lines().count(), lines);
    assert!(!entry.text().contains('\u{1b}'));
    assert_eq!(entry.command(), command);
    assert_eq!(
        quoted("--reason=Kay's $HOME"),
        r#"--reason="Kay's "'$HOME'"#
    );
}

#[test]
fn a_confirmed_list_replaces_that_of_a_node_that_is_cut_off() {
    let stale = WaitingApproval {
        unconfirmed: true,
        ..listed_as(&firm(ParticipantChange::Delete, None))
    };
    let in_memory = listed_as(&promotion(Loss::None, false, &[]));
    let response = |approvals, confirmed| ListApprovalsResponse {
        approvals,
        confirmed,
        ..ListApprovalsResponse::default()
    };
    let mut listing = Listing::default();
    listing.add(response(vec![stale.clone(), in_memory.clone()], false), 4);
    listing.add(response(vec![stale], false), 5);
    assert_eq!(listing.listed.len(), 2);
    listing.add(response(Vec::new(), true), 1);
    assert_eq!(listing.listed, [(in_memory, 4)]);
}
