//! Builds the signed bundle of a small drill, as a node and a runner would.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Cursor;

use crate::bundle::{self, BundleSubject, BundleWriter, ClusterFacts, Extract, ServiceFacts};
use credential::SeededEntropy;
use credential::approval;
use credential::keys::attestation::Attestation;
use credential::keys::checkpoint::PublicKey;
use credential::keys::key_file;
use credential::keys::keyring::Keyring;
use credential::pki::authority::{Authority, Validity};
use credential::pki::certificate::{Holder, Identity};
use data_encoding::BASE64;
use domain::access::approval::{Act, ApprovalMap};
use domain::access::keys::node::NodeKey;
use domain::access::script::Grant;
use domain::audit::{Head, Kind, RepeatReason, Row, Verdict};
use domain::auth::factor::Method;
use domain::directory::account::Class;
use domain::drill::repeats::RepeatFindings;
use domain::drill::statement::{Discards, Finding, Initiations, Statement};
use domain::removal::Reply;
use domain::schedule::calendar::Session;
use domain::schedule::session::{self, Boundary, BranchRecord, Evidence, Phase, Plan};
use domain::sso::logout::LogoutTally;
use domain::{ClusterId, Digest, LogId, NodeId, UnixMs};

use crate::run::{Probe, ProbeWrite, RunRecord, Sample, Targets};
use crate::{Anchors, Assessment};

pub(super) const CLUSTER: ClusterId = ClusterId([7; 16]);
pub(super) const START: UnixMs = UnixMs(1_686_405_600_000);
/// Text that is markup in HTML and XML, and that reverses what follows it.
pub(super) const HOSTILE: &str = "<script>\"a\" & ]]>\u{202e}\u{1}";

pub(super) fn keyring(seed: u64) -> Keyring {
    let file = key_file::generate(START, &SeededEntropy::new(seed));
    Keyring::parse(&file).ok().unwrap()
}

pub(super) fn keys(seed: u64) -> Vec<PublicKey> {
    Vec::from_iter(keyring(seed).checkpoint_keys().map(|(_, key)| key))
}

/// The time of this second of the drill.
pub(super) fn at(second: u64) -> UnixMs {
    START.plus(second * 1_000)
}

/// Appends a row, a second after the one before it.
fn append(rows: &mut Vec<Row>, first_second: usize, kind: Kind, account: Option<usize>) {
    rows.push(row((first_second + rows.len()) as u64, kind, account));
}

/// Links the rows into a hash chain, with one log entry each.
pub(super) fn chain(rows: &mut [Row], mut head: Head) {
    for row in rows {
        (row.sequence, row.previous) = (head.sequence, head.hash);
        row.log.index = head.sequence;
        head = row.head();
    }
}

/// A row that is not in a chain yet.
pub(super) fn row(second: u64, kind: Kind, account: Option<usize>) -> Row {
    Row {
        sequence: 0,
        previous: Digest::ZERO,
        log: LogId::default(),
        at: at(second),
        session: None,
        kind,
        verdict: Verdict::Done,
        actor: "script/dr".to_owned(),
        by: HOSTILE.to_owned(),
        account: account.map(|number| format!("U{number:07}").parse().unwrap()),
        participant: account.map(|_| "C00001".parse().unwrap()),
        class: Some(Class::User),
        portal: None,
        method: Some(Method::Otp),
        repeat: (kind == Kind::AccountSuspended).then_some(RepeatReason::Suspension),
        removed: None,
        attempt: None,
        rules: None,
        reason: None,
        ordered_by: Vec::new(),
        detail: None,
        access: None,
        approval: None,
        approved: None,
        facts: None,
        address: None,
    }
}

/// Two operators' signatures.
pub(super) fn approvals(act: &Act) -> ApprovalMap {
    let valid = Validity {
        not_before: UnixMs(1_577_836_800_000),
        not_after: UnixMs(2_208_988_800_000),
    };
    let authority = Authority::create("operators", valid).unwrap();
    let statement = act.statement((CLUSTER, 1), 0, START);
    let sign = |name: &str| {
        let identity = Identity {
            cluster: CLUSTER,
            holder: Holder::Operator(name.parse().unwrap()),
        };
        let issued = authority.issue_client(&identity, valid).unwrap();
        let signed = approval::sign(&issued.key_pem, &issued.certificate_pem, statement.clone());
        (name.parse().unwrap(), signed.unwrap())
    };
    ["alice", "bob"].map(sign).into()
}

/// The statements of two nodes that agree at this entry.
pub(super) fn statements(session: &str, entry: LogId) -> Vec<String> {
    let digest = || Digest::ZERO.to_string();
    let digests = Finding::Digests {
        entry,
        account: digest(),
        full: digest(),
        nodes: vec![1, 2],
    };
    let findings = [
        (
            2,
            Finding::Boundary {
                entry,
                recorded: Some(digest()),
                main: Some(digest()),
                branch: Some(digest()),
            },
        ),
        (1, digests.clone()),
        (2, digests),
        (
            1,
            Finding::Replay {
                entry,
                snapshot: None,
                account: digest(),
            },
        ),
        (1, Finding::Initiations(Initiations::default())),
        (2, Finding::Discards(Discards::default())),
    ];
    findings
        .map(|(node, finding)| signed(session, node, finding))
        .into()
}

pub(super) fn signed(session: &str, node: u64, finding: Finding) -> String {
    let statement = Statement {
        cluster: CLUSTER.to_string(),
        node,
        centre: String::new(),
        session: session.to_owned(),
        at: START,
        finding,
    };
    let signed = Attestation::sign(&keyring(1), serde_json::to_string(&statement).unwrap());
    BASE64.encode(&serde_json::to_vec(&signed.unwrap()).unwrap())
}

pub(super) fn sample(second: u64, is_good: bool) -> Sample {
    Sample {
        at: START.plus(second * 1_000),
        probe: Probe::Login,
        latency_us: 40_000,
        centre: "east".to_owned(),
        error: (!is_good).then(|| "UNAVAILABLE".to_owned()),
    }
}

/// A bundle's contents before they are signed.
pub(super) struct Drill {
    pub(super) plan: Plan,
    pub(super) main: Vec<Row>,
    pub(super) branch: Vec<Row>,
    pub(super) dropped: Vec<Row>,
    pub(super) run: RunRecord,
    pub(super) grants: Vec<Grant>,
    /// Replaces the plan as the bundle's subject.
    pub(super) subject: Option<BundleSubject>,
    /// Absent as in release 0.2.0.
    pub(super) service: Option<ServiceFacts>,
    pub(super) logouts: Vec<LogoutTally>,
    pub(super) node_keys: Vec<NodeKey>,
    pub(super) repeats: Option<RepeatFindings>,
    pub(super) timestamp: Option<Result<Vec<u8>, String>>,
}

impl Drill {
    /// Each account sets up 2FA, then logs in on the branch and changes its password there.
    pub(super) fn with_accounts(accounts: usize) -> Self {
        let (mut main, mut branch) = (Vec::new(), Vec::new());
        for account in 0..accounts {
            append(&mut main, 0, Kind::Initiated, Some(account));
        }
        append(&mut main, 0, Kind::SessionOpened, None);
        let fork = main.len();
        append(&mut branch, fork, Kind::BranchStarted, None);
        for account in 0..accounts {
            append(&mut branch, fork, Kind::LoginVerified, Some(account));
            append(&mut branch, fork, Kind::PasswordChanged, Some(account));
        }
        append(&mut branch, fork, Kind::AccountSuspended, Some(0));
        append(&mut branch, fork, Kind::SessionClosed, None);
        append(&mut main, 0, Kind::RolledOver, None);
        Self::from_rows("S2", main, accounts, branch)
    }

    /// A drill that was rolled over. Its branch continues the main line's row number `last_shared`.
    pub(super) fn from_rows(
        id: &str,
        mut main: Vec<Row>,
        last_shared: usize,
        mut branch: Vec<Row>,
    ) -> Self {
        chain(&mut main, Head::default());
        let (fork, boundary) = (main[last_shared].head(), main[last_shared].log);
        chain(&mut branch, fork);
        let rollover = main.iter().find(|row| row.kind == Kind::RolledOver);
        let rollover = rollover.or(main.last()).unwrap();
        let closed = branch.last().unwrap();
        let session: Session = serde_json::from_value(serde_json::json!({
            "id": id, "centre": "west", "day": "2023-06-10", "opens": START, "closes": closed.at,
            "purpose": domain::schedule::calendar::Purpose::Drill, "title": HOSTILE,
            "business_functions_open": false,
        }))
        .unwrap();
        let mut evidence = Evidence {
            session: session.id.clone(),
            boundary,
            genesis: Digest::ZERO,
            closed: closed.log,
            closed_at: closed.at,
            audit: closed.head(),
            audit_from: fork.sequence,
            account: Digest::ZERO,
            full: Digest::ZERO,
            forgotten: BTreeMap::new(),
            accounts: 0,
            must_repeat: Vec::new(),
            revocations: Vec::new(),
            used_steps: None,
            unlisted: 0,
            logouts: None,
            early_requests: None,
        };
        evidence.count(branch.iter());
        let waived = evidence.must_repeat.iter().map(|item| {
            let reason = HOSTILE.to_owned();
            (item.sequence, Reply::Waived { reason })
        });
        let replies = waived.collect();
        let final_record = BranchRecord {
            replies,
            evidence: Some(evidence),
            held: BTreeSet::new(),
            at: rollover.at,
            log: rollover.log,
            gap_accepted: None,
            notifications: None,
            ending: None,
        };
        let open = session::Act::Open(session.id.clone());
        let plan = Plan {
            approved_by: approvals(&Act::Session(open, Plan::digest_of(&session))),
            session,
            phase: Phase::RolledOver,
            opened_at: main[last_shared].at,
            started_at: None,
            closed_at: Some(closed.at),
            boundary: Some(Boundary {
                at: boundary,
                epoch: 1,
                digest: Some(Digest::ZERO),
            }),
            final_record: Some(final_record),
            unplanned: None,
            shadow: None,
            lease: None,
        };
        let run = RunRecord {
            targets: Targets {
                rto_ms: Some(5_000),
                rpo_ms: Some(0),
            },
            samples: vec![sample(0, true), sample(1, false), sample(3, true)],
            writes: vec![ProbeWrite {
                at: START,
                survived: true,
            }],
            statements: statements(id, rollover.log),
            notes: vec![HOSTILE.to_owned()],
            ..RunRecord::default()
        };
        Self {
            plan,
            main,
            branch,
            dropped: Vec::new(),
            run,
            grants: Vec::new(),
            subject: None,
            service: None,
            logouts: Vec::new(),
            node_keys: Vec::new(),
            repeats: None,
            timestamp: None,
        }
    }

    pub(super) fn final_record(&mut self) -> &mut BranchRecord {
        self.plan.final_record.as_mut().unwrap()
    }

    /// Signs whatever the drill holds, true or not.
    pub(super) fn bundle(&self) -> Vec<u8> {
        let (mut writer, run) = self.writer();
        if let Some(result) = &self.timestamp {
            writer.timestamp(result.clone());
        }
        [writer.sign(&keyring(1)).unwrap(), run].concat()
    }

    /// A writer that has the facts and the rows, and the run record.
    pub(super) fn writer(&self) -> (BundleWriter, Vec<u8>) {
        let run = serde_json::to_vec(&self.run).unwrap();
        let participants = [("C00001", HOSTILE), ("C00002", "Absent Ltd")];
        let session = BundleSubject::Session(Box::new(self.plan.clone()));
        let mut writer = BundleWriter::new(&ClusterFacts {
            cluster: CLUSTER,
            title: HOSTILE.to_owned(),
            zone: "Europe/London".to_owned(),
            simulated_clock: false,
            node: NodeId(1),
            at: START,
            caller: "script/dr".to_owned(),
            run_digest: bundle::run_digest(&run),
            primary: "east".parse().unwrap(),
            secondary: Some("west".parse().unwrap()),
            subject: self.subject.clone().unwrap_or(session),
            drill_rto_ms: Some(10_000),
            drill_rpo_ms: None,
            grants: self.grants.clone(),
            participants: participants
                .map(|(id, name)| (id.parse().unwrap(), name.to_owned()))
                .into(),
            gaps: Vec::new(),
            institution: "Thames Clearing".to_owned(),
            drill_callers: ["front-end/drills".to_owned()].into(),
            service: self.service.clone(),
            logouts: self.logouts.clone(),
            node_keys: self.node_keys.clone(),
            repeats: self.repeats.clone(),
        });
        for (extract, rows) in [
            (Extract::Main, &self.main),
            (Extract::Branch, &self.branch),
            (Extract::Dropped, &self.dropped),
        ] {
            for row in rows {
                writer.row(extract, row);
            }
        }
        (writer, run)
    }

    pub(super) fn assess_with(&self, anchors: &Anchors) -> Assessment {
        Assessment::with_anchors(Cursor::new(self.bundle()), &keys(1), anchors).unwrap()
    }

    pub(super) fn assess(&self) -> Assessment {
        Assessment::from_bundle(Cursor::new(self.bundle()), &keys(1)).unwrap()
    }
}
