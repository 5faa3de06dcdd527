//! The test fixture: one cluster, two firms, Saturday's sessions and the following Monday. Every
//! change goes through `apply`.
#![allow(unreachable_pub, reason = "not every test uses the whole fixture")]

mod cards;
mod drill;
mod facts;
mod giving;
mod logins;
mod people;
mod seed;

pub use cards::{card_proof, revocation_list};
pub use drill::{AFTER_DRILL, abandon, always_open, close_both, drill, drill_under, roll_over};
pub use facts::{under_v7, under_v8};
pub use giving::{entry, terms};
pub use seed::runner;

use std::collections::BTreeMap;

use domain::access::approval::{Act, Approval, Signed};
use domain::access::policy;
use domain::access::registration::CallerId;
use domain::apply::outcome::Result as ApplyResult;
use domain::apply::planted::{self, Fault};
use domain::audit::Row;
use domain::auth::portal::Portal;
use domain::auth::revocation;
use domain::auth::token::TokenId;
use domain::auth::used_steps;
use domain::directory::account::{Class, Imported};
use domain::directory::participant::Participant;
use domain::removal::Reply;
use domain::schedule::calendar::{Calendar, Timetable};
use domain::schedule::session::{self, Evidence};
use domain::topology::cluster::{self, Centre, FrontEnd, KeyPin, Node, Operator};
use domain::{
    AccountId, Actor, Answer, Applied, Ciphertext, Command, Digest, Envelope, LineId, LogId,
    NodeId, Outcome, Rejection, State, UnixMs, apply, line,
};

use crate::removed_access::effect;

pub const TIMETABLE: &str = r#"
[[weekly]]
id = "day"
weekdays = ["Mon", "Tue", "Wed", "Thu", "Fri"]
opens = "08:00"
closes = "20:00"

[[day]]
heading = "10 June 2023 (Saturday)"

[[day.session]]
id = "S1"
centre = "east"
opens = "18:00"
closes = "20:00"
purpose = "connectivity-test"

[[day.session]]
id = "S2"
centre = "west"
opens = "22:00"
closes = "23:00"
purpose = "connectivity-test"

[[day.session]]
id = "S3"
centre = "east"
opens = "23:00"
closes = "23:30"
purpose = "drill"
"#;

pub const MINUTE: u64 = 60_000;
pub const HOUR: u64 = 60 * MINUTE;
/// Saturday 10 June 2023, 17:55 in Hong Kong.
pub const SATURDAY_1755: UnixMs = UnixMs(1_686_390_900_000);
pub const SATURDAY_1800: UnixMs = UnixMs(SATURDAY_1755.0 + 5 * MINUTE);
pub const SATURDAY_2000: UnixMs = UnixMs(SATURDAY_1800.0 + 2 * HOUR);
pub const SATURDAY_2200: UnixMs = UnixMs(SATURDAY_1800.0 + 4 * HOUR);
pub const SATURDAY_2300: UnixMs = UnixMs(SATURDAY_1800.0 + 5 * HOUR);
/// Monday 12 June 2023, 08:00 in Hong Kong.
pub const MONDAY_0800: UnixMs = UnixMs(SATURDAY_1800.0 + 38 * HOUR);

pub fn id(text: &str) -> AccountId {
    AccountId::parse(text).unwrap()
}
pub fn session(text: &str) -> domain::SessionId {
    domain::SessionId::parse(text).unwrap()
}
pub fn encrypted(plaintext: &str) -> Ciphertext {
    Ciphertext {
        key: 1,
        nonce: [7; 12],
        bytes: plaintext.as_bytes().to_vec(),
    }
}
pub fn front() -> Actor {
    Actor::FrontEnd(domain::FrontEndId::parse("web").unwrap())
}
pub fn back() -> Actor {
    Actor::BackEnd(domain::BackEndId::parse("ccms").unwrap())
}
pub fn operator(name: &str) -> Actor {
    Actor::Operator(domain::OperatorId::parse(name).unwrap())
}
pub fn node() -> Actor {
    Actor::Node(NodeId(1))
}

pub fn calendar() -> Calendar {
    Calendar::new(
        Timetable::parse(TIMETABLE).unwrap(),
        std::collections::BTreeSet::new(),
    )
}

pub fn founding() -> cluster::Founding {
    let centre = |name: &str, ids: [u64; 3]| Centre {
        name: domain::CentreName::parse(name).unwrap(),
        nodes: ids
            .map(|id| Node {
                id: NodeId(id),
                address: format!("127.0.0.1:{id}"),
            })
            .to_vec(),
    };
    let operator = |name: &str| Operator {
        id: domain::OperatorId::parse(name).unwrap(),
        key: KeyPin([name.as_bytes()[0]; 32]),
    };
    cluster::Founding {
        cluster: domain::ClusterId([9; 16]),
        title: "test".into(),
        primary: centre("east", [1, 2, 3]),
        secondary: Some(centre("west", [4, 5, 6])),
        operators: vec![operator("ann"), operator("ben"), operator("dan")],
        front_ends: vec![FrontEnd {
            id: domain::FrontEndId::parse("web").unwrap(),
            key: KeyPin([2; 32]),
            portals: vec![Portal::Ccms, Portal::Dms],
        }],
        back_ends: vec![],
        policy: policy::Policy::default(),
        calendar: calendar(),
        simulated_clock: false,
        clock_offset_ms: 0,
        keys: Vec::new(),
        restored: None,
        rules_version: Some(domain::state::RULES_VERSION),
        witness: None,
    }
}

/// One line under test: its state, log and audit records.
#[derive(Debug, Clone)]
pub struct World {
    pub state: State,
    pub line: LineId,
    pub now: UnixMs,
    pub log: Vec<(LogId, Envelope)>,
    pub rows: Vec<Row>,
    /// Issued tokens, oldest first.
    pub tokens: Vec<TokenId>,
    /// Each entry's effect on access is checked from this rules version on.
    pub checked_from: u32,
    /// Whether each record's facts must agree with its sentence.
    pub compares_facts: bool,
    counter: u64,
}

impl World {
    /// A main line before its first entry.
    pub fn empty() -> Self {
        Self {
            state: State::unfounded(),
            line: LineId::Main,
            now: SATURDAY_1755,
            log: Vec::new(),
            rows: Vec::new(),
            tokens: Vec::new(),
            checked_from: domain::apply::rules::V7,
            compares_facts: true,
            counter: 0,
        }
    }

    /// A bootstrapped cluster. Each firm has users `U1` to `U4` and administrators `D1` and `D2`.
    /// All have a card and e-mail, except `U3` (no card) and `U4` (neither).
    pub fn founded() -> Self {
        Self::founded_at(SATURDAY_1755)
    }

    /// Like `founded`, but bootstrapped at `now`.
    pub fn founded_at(now: UnixMs) -> Self {
        Self::founded_from(founding(), now)
    }

    pub fn founded_from(founding: cluster::Founding, now: UnixMs) -> Self {
        let mut world = Self::empty();
        world.now = now;
        let founding = Box::new(founding);
        world.done(&node(), Command::Cluster(cluster::Command::Found(founding)));
        let mut participants = Vec::new();
        let mut accounts = Vec::new();
        for firm in ["A", "B"] {
            let participant = domain::ParticipantId::parse(firm).unwrap();
            participants.push(Participant::new(participant.clone(), firm.into()));
            for (name, class, email, card) in [
                ("U1", Class::User, true, true),
                ("U2", Class::User, true, true),
                ("U3", Class::User, true, false),
                ("U4", Class::User, false, false),
                ("D1", Class::DelegatedAdmin, true, true),
                ("D2", Class::DelegatedAdmin, true, true),
            ] {
                let name = format!("{firm}{name}");
                accounts.push(Imported {
                    id: id(&name),
                    participant: participant.clone(),
                    class,
                    title: name.clone(),
                    email: email.then(|| format!("{name}@example.com")),
                    card: card.then(|| {
                        (
                            domain::CardNumber::parse(&format!("CARD-{name}")).unwrap(),
                            encrypted("friday"),
                        )
                    }),
                    roles: Default::default(),
                    leaves_on: None,
                    transfer: None,
                    key: None,
                });
            }
        }
        let imported = world.import(&participants, &accounts);
        assert!(
            matches!(imported.result, ApplyResult::Done(_)),
            "{imported:?}"
        );
        world
    }

    /// A bootstrapped cluster in which session 1 is open.
    pub fn in_session_1() -> Self {
        let mut world = Self::founded();
        world.start("S1", SATURDAY_1800);
        world
    }

    /// A cluster with this timetable and rules version, in which the session `first` is open.
    pub fn serving(timetable: &str, version: u32, (first, now): (&str, UnixMs)) -> Self {
        let founding = cluster::Founding {
            calendar: Calendar::new(Timetable::parse(timetable).unwrap(), [].into()),
            rules_version: Some(version),
            ..founding()
        };
        let mut world = Self::founded_from(founding, SATURDAY_1755);
        world.start(first, now);
        world
    }

    /// Like `in_session_1`, under this rules version.
    pub fn in_session_1_under(version: u32) -> Self {
        Self::serving(TIMETABLE, version, ("S1", SATURDAY_1800))
    }

    pub fn next_id(&mut self) -> [u8; 16] {
        self.counter += 1;
        let mut id = [0; 16];
        id[..8].copy_from_slice(&self.counter.to_be_bytes());
        id
    }

    pub fn next_log_id(&self) -> LogId {
        LogId {
            term: 1,
            node: 1,
            index: self.log.len() as u64 + 1,
        }
    }

    pub fn propose(&mut self, mut envelope: Envelope) -> Applied {
        let at = self.next_log_id();
        envelope.command = self.signed(&envelope.actor, envelope.command);
        let is_checked =
            self.state.header().rules_version >= self.checked_from && effect::is_small(&self.state);
        let before = is_checked.then(|| self.state.clone());
        let applied = apply(&mut self.state, &self.line, at, &envelope);
        if let Some(Err(violation)) =
            before.map(|one| effect::check(&one, &self.state, &applied.audit))
        {
            std::panic::panic_any(violation);
        }
        for row in applied.audit.iter().filter(|_| self.compares_facts) {
            facts::check(&self.state, row);
        }
        self.log.push((at, envelope));
        self.rows.extend(applied.audit.iter().cloned());
        applied
    }

    /// Attaches the operator's signed approval, if the command needs one.
    fn signed(&self, actor: &Actor, command: Command) -> Command {
        let (Actor::Operator(operator), Some(act)) =
            (actor, Act::from_command(&self.state, &command))
        else {
            return command;
        };
        if matches!(command, Command::Signed(_)) {
            return command;
        }
        let approval = self.approval(operator.as_str(), &act);
        Command::Signed(Box::new(Signed { approval, command }))
    }

    /// Builds an operator's approval for the current state, as the server passes it on.
    pub fn approval(&self, operator: &str, act: &Act) -> Approval {
        let holder = CallerId::Operator(domain::OperatorId::parse(operator).unwrap());
        let mut known = self.state.registrations();
        let known = known.find(|known| known.holder == holder);
        let header = self.state.header();
        let place = (self.state.cluster().unwrap(), header.epoch);
        let until = header.clock.max(self.now).plus(20 * MINUTE);
        Approval {
            statement: act.statement(place, header.applied.index, until),
            key: known.map_or(KeyPin([0; 32]), |known| known.key),
            certificate: b"a certificate".to_vec(),
            signature: b"a signature".to_vec(),
        }
    }

    /// Sets the policy, with the approval of two operators.
    pub fn raise_rules(&mut self, to: u32) {
        self.done(
            &node(),
            Command::Cluster(cluster::Command::RaiseRules { to }),
        );
    }

    pub fn set_policy(&mut self, policy: policy::Policy) {
        for who in ["ann", "ben"] {
            let policy = policy.clone();
            self.done(&operator(who), Command::SetPolicy { policy, seen: None });
        }
    }

    pub fn submit(&mut self, actor: &Actor, command: Command) -> Outcome {
        self.propose(Envelope {
            at: self.now,
            actor: actor.clone(),
            line: self.line.clone(),
            request: None,
            command,
            address: None,
        })
        .outcome
    }

    pub fn done(&mut self, actor: &Actor, command: Command) -> Answer {
        match self.submit(actor, command.clone()).result {
            ApplyResult::Done(answer) => answer,
            other => panic!("{command:?} gave {other:?}"),
        }
    }

    pub fn rejected(&mut self, actor: &Actor, command: Command) -> Rejection {
        match self.submit(actor, command.clone()).result {
            ApplyResult::Rejected(rejection) => rejection,
            other => panic!("{command:?} gave {other:?}"),
        }
    }

    /// Advances the test's time and the line's clock, as an idle leader does.
    pub fn at(&mut self, now: UnixMs) {
        self.now = self.now.max(now);
        self.submit(
            &node(),
            Command::Cluster(cluster::Command::AdvanceClock {
                to: self.now,
                offset_ms: None,
            }),
        );
    }

    pub fn start(&mut self, name: &str, now: UnixMs) {
        self.at(now);
        self.done(
            &node(),
            Command::Session(session::Command::Start {
                session: session(name),
            }),
        );
    }

    pub fn close(&mut self, name: &str, now: UnixMs) {
        self.at(now);
        self.done(
            &node(),
            Command::Session(session::Command::Close {
                session: session(name),
            }),
        );
    }

    pub fn approve(&mut self, act: session::Act) {
        let id = match &act {
            session::Act::Open(id) | session::Act::Abandon(id) | session::Act::Resume(id) => {
                id.clone()
            }
        };
        let primary = domain::CentreName::parse("east").unwrap();
        let planned = self.state.calendar().session(&id, &primary).unwrap();
        let plan = session::Plan::digest_of(&planned);
        for who in ["ann", "ben"] {
            self.done(
                &operator(who),
                Command::Session(session::Command::Approve {
                    act: act.clone(),
                    plan,
                }),
            );
        }
    }

    /// Approves and opens session 2 at `now`. The resulting state is the genesis.
    pub fn open_session_2(&mut self, now: UnixMs) {
        self.at(now);
        self.approve(session::Act::Open(session("S2")));
        self.done(
            &operator("ann"),
            Command::Session(session::Command::Open {
                session: session("S2"),
            }),
        );
    }

    /// Records that the secondary's nodes have verified the genesis with this digest.
    pub fn confirm(&mut self, digest: Digest) {
        self.done(
            &node(),
            Command::Session(session::Command::ConfirmOpen {
                session: session("S2"),
                digest,
                verified: vec![NodeId(4), NodeId(5)],
            }),
        );
    }

    /// Starts the serving branch of session 2, and confirms it on the main line.
    pub fn branch(&mut self) -> Self {
        let branch = self.branch_at(self.now);
        if let LineId::Branch { genesis, .. } = &branch.line {
            self.confirm(*genesis);
        }
        branch
    }

    /// Starts the branch of session 2, with its first entry at `began`.
    pub fn branch_at(&self, began: UnixMs) -> Self {
        let mut branch = self.fork_at(began);
        let genesis = branch.state.digests().full;
        branch.done(
            &node(),
            Command::Session(session::Command::BranchStart {
                session: session("S2"),
                genesis,
            }),
        );
        branch.start("S2", SATURDAY_2200);
        branch
    }

    /// A branch of session 2 before its first entry.
    pub fn fork_at(&self, began: UnixMs) -> Self {
        self.fork_for("S2", began)
    }

    /// A branch of the named session before its first entry.
    pub fn fork_for(&self, name: &str, began: UnixMs) -> Self {
        let genesis = line::fork(&self.state);
        let digest = genesis.digests().full;
        Self {
            state: genesis,
            line: LineId::Branch {
                session: session(name),
                genesis: digest,
            },
            now: began,
            log: Vec::new(),
            rows: Vec::new(),
            tokens: Vec::new(),
            compares_facts: self.compares_facts,
            checked_from: self.checked_from,
            counter: 1 << 32,
        }
    }

    /// Builds the evidence of this closed branch, for rollover.
    pub fn evidence(&self) -> Evidence {
        let LineId::Branch { session, genesis } = &self.line else {
            panic!("only a branch has evidence");
        };
        let digests = self.state.digests();
        let mut evidence = Evidence {
            session: session.clone(),
            boundary: self.state.plan(session).unwrap().boundary.unwrap().at,
            genesis: *genesis,
            closed: self.state.header().applied,
            closed_at: self.state.header().clock,
            audit: self.state.header().audit,
            audit_from: self.rows.first().map_or(0, |row| row.sequence),
            account: digests.account,
            full: digests.full,
            forgotten: BTreeMap::new(),
            accounts: 0,
            must_repeat: Vec::new(),
            unlisted: 0,
            revocations: revocation::branch_lists(&self.state).cloned().collect(),
            used_steps: used_steps::to_carry(&self.state),
            logouts: domain::sso::logout::BranchLogouts::from_branch(&self.state),
            early_requests: domain::apply::early_requests::EarlyRequests::from_branch(&self.state),
        };
        evidence.count(self.rows.iter());
        evidence
    }

    pub fn roll_over(&mut self, evidence: Evidence, replies: BTreeMap<u64, Reply>) -> Outcome {
        self.submit(
            &operator("ann"),
            Command::Session(session::Command::RollOver {
                session: session("S2"),
                evidence: Box::new(evidence),
                replies,
                gap_accepted: None,
            }),
        )
    }
}

/// Whether a token was issued.
pub fn issued(outcome: &Outcome) -> bool {
    matches!(outcome.result, ApplyResult::Done(Answer::TokenIssued(_)))
}

/// Plants the fault for the rest of the process, and asserts that the test then fails.
pub fn assert_detected(fault: Fault, test: fn()) {
    test();
    planted::plant(Some(fault));
    let result = std::panic::catch_unwind(test);
    assert!(result.is_err(), "{fault:?} was not detected");
}

/// Waives every must-repeat item.
pub fn waive(evidence: &Evidence) -> BTreeMap<u64, Reply> {
    let reason = "test".to_owned();
    evidence
        .must_repeat
        .iter()
        .map(|item| {
            (
                item.sequence,
                Reply::Waived {
                    reason: reason.clone(),
                },
            )
        })
        .collect()
}
