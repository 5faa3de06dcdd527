//! Drops history and answers its items, with the commands that the nodes propose.

use std::mem::take;

use domain::audit::{RepeatReason, Row};
use domain::directory::{account, participant};
use domain::drill::restore::RestoreCheck;
use domain::removal::{
    self, AccessTarget, ItemCollector, MustRepeat, Reply, Selection, Waiver, ledger,
};
use domain::schedule::session::{Act, Command as Plan, Evidence, is_repeated};
use domain::topology::backup::{self, Backup, BackupId, BackupOrigin, Restored};
use domain::topology::cluster;
use domain::topology::promotion::{FreezeId, Terms};
use domain::{ClusterId, LineId, NodeId, SessionId, UnixMs};

use super::oracle::RemovalInForce;
use super::step::{Answers, ImportTime, Trail};
use super::*;
use crate::failover::centre;

/// Sessions `H0` to `H4` last an hour each, from 18:00. The odd ones are at the secondary.
const LAST_HOUR: u64 = 4;

pub(super) fn timetable() -> String {
    let entry = |id: &str, centre: &str, opens: u64, closes: &str| {
        format!(
            "[[day.session]]\nid = '{id}'\ncentre = '{centre}'\npurpose = 'connectivity-test'\n\
             opens = '{opens}:00'\ncloses = '{closes}'\n"
        )
    };
    let mut text = "[[day]]\ndate = 2023-06-10\n".to_owned();
    for (hour, centre) in (0..=LAST_HOUR).zip(["east", "west"].iter().cycle()) {
        text += &entry(
            &format!("H{hour}"),
            centre,
            18 + hour,
            &format!("{}:00", 19 + hour),
        );
    }
    // The script's grant is for this one.
    text + &entry("S2", "west", 23, "23:30")
}

/// An earlier point of the main line.
#[derive(Clone)]
pub(super) struct Mark {
    pub(super) state: State,
    rows: usize,
    pub(super) in_force: Vec<RemovalInForce>,
}

#[derive(Clone, Default)]
pub(super) struct Lines {
    marks: Vec<Mark>,
    /// The main line and its audit trail, while a branch serves.
    pub(super) paused: Option<(Mark, Vec<Row>)>,
    /// The secondary's copy of the main line, while it is cut off.
    pub(super) stale: Option<State>,
    /// The main line without the victim, if an import brought them.
    pub(super) before_import: Option<Mark>,
    hour: u64,
}

impl Lines {
    pub(super) fn latest_backup(&self) -> &State {
        &self.marks.last().unwrap().state
    }

    pub(super) fn session(&self) -> SessionId {
        session(&format!("H{}", self.hour))
    }

    pub(super) fn next_session(&self) -> SessionId {
        session(&format!("H{}", self.hour + 1))
    }

    pub(super) fn next_hour(&mut self) -> UnixMs {
        self.hour += 1;
        SATURDAY_1800.plus(self.hour * HOUR)
    }
}

impl Scene {
    /// Returns `None` if the step is not possible now.
    pub(super) fn take(&mut self, step: Step, coverage: &mut Coverage) -> Option<()> {
        match step {
            // The server checks cards, keys and secrets on the main line too, so they need no hold.
            Step::Do(Change::RevokeSerial | Change::NewCallerKey | Change::NewSecret)
                if self.lines.stale.is_some() =>
            {
                return None;
            }
            // These would register a retired client again, which also replaces its secret.
            Step::Do(Change::ToggleDeclaredRole | Change::ToggleRequiredRole)
                if self.lines.stale.is_some()
                    && attempt::wiki(&self.world.state).retired.is_some() =>
            {
                return None;
            }
            Step::Do(change) => self.change(change)?,
            Step::OnMain(change) => self.change_on_main(change)?,
            Step::StaleBranch => self.stale_branch()?,
            _ if self.lines.stale.is_some() => return None,
            Step::RollOver(answers) => self.roll_over(answers)?,
            _ if self.lines.paused.is_some() => return None,
            Step::Mark => self.mark(),
            Step::Branch | Step::CutOff if self.lines.hour == LAST_HOUR => return None,
            Step::CutOff => self.cut_off(),
            Step::Branch => self.branch(),
            Step::Promote(mark) => self.go_back(mark, None, coverage),
            Step::Restore(mark, trail) => self.go_back(mark, Some(trail), coverage),
            Step::Reimport(trail, time) => self.reimport(trail, time)?,
            Step::RecoverFromBackup(has_trail) => self.recover_from_backup(has_trail)?,
            Step::Repeat(choice) => {
                let (history, _, items) = self.unanswered(choice)?;
                repeat(&mut self.world, history, items);
            }
            Step::Waive(choice) => {
                let (history, at, items) = self.unanswered(choice)?;
                waive_by_two(&mut self.world, &history, Selection::Items(items));
                self.oracle.waive(&history, at);
            }
        }
        Some(())
    }

    pub(super) fn here(&self) -> Mark {
        Mark {
            state: self.world.state.clone(),
            rows: self.world.rows.len(),
            in_force: self.oracle.in_force.clone(),
        }
    }

    pub(super) fn mark(&mut self) {
        self.lines.marks.push(self.here());
    }

    /// Chooses one step's unanswered items.
    fn unanswered(&self, choice: usize) -> Option<(SessionId, UnixMs, BTreeSet<u64>)> {
        let (state, mut steps) = (&self.world.state, BTreeMap::<_, BTreeSet<_>>::new());
        let items = ledger::histories(state).flat_map(|one| ledger::items(state, &one.id, 0));
        for item in items.filter(|item| item.reply.is_none()) {
            let step = steps.entry((item.history.clone(), item.change.at));
            step.or_default().insert(item.change.sequence);
        }
        let index = choice.checked_rem(steps.len())?;
        let ((history, at), items) = steps.into_iter().nth(index)?;
        Some((history, at, items))
    }

    /// A promotion leaves the cluster without a secondary.
    pub(super) fn reinstate(&mut self) {
        let world = &mut self.world;
        if world.state.secondary_nodes().next().is_none() {
            let centres = world.state.centres().unwrap();
            let mut change = centre::nodes(&[4, 5, 6], &[]);
            change
                .add
                .iter_mut()
                .for_each(|one| one.id = centres.next_id_in_slot(one.id));
            for who in ["ann", "ben"] {
                world.done(&operator(who), centre::change_nodes(&change));
            }
        }
    }

    fn branch(&mut self) {
        self.reinstate();
        let world = &mut self.world;
        world.close(self.lines.session().as_str(), self.lines.next_hour());
        let id = self.lines.session();
        let session = || id.clone();
        world.approve(Act::Open(session()));
        world.done(
            &operator("ann"),
            Command::Session(Plan::Open { session: session() }),
        );
        let fork = domain::line::fork(&world.state);
        let genesis = fork.digests().full;
        let verified = world.state.secondary_nodes().collect();
        world.done(
            &node(),
            Command::Session(Plan::ConfirmOpen {
                session: session(),
                digest: genesis,
                verified,
            }),
        );
        self.lines.paused = Some((self.here(), take(&mut self.world.rows)));
        let world = &mut self.world;
        world.state = fork;
        world.line = LineId::Branch {
            session: session(),
            genesis,
        };
        world.done(
            &node(),
            Command::Session(Plan::BranchStart {
                session: session(),
                genesis,
            }),
        );
        world.start(id.as_str(), world.now);
    }

    fn roll_over(&mut self, answers: Answers) -> Option<()> {
        let (main, rows) = self.lines.paused.take()?;
        let (world, id, now) = (
            &mut self.world,
            self.lines.session(),
            self.lines.next_hour(),
        );
        world.close(id.as_str(), now);
        let evidence = world.evidence();
        let mut collector = ItemCollector::for_branch();
        world.rows.iter().for_each(|row| collector.add(row));
        (world.state, world.rows, world.line) = (main.state, rows, LineId::Main);
        world.close(id.as_str(), now);
        // As a node does, record the items that the evidence cannot tell from a namesake's.
        let mut free = collector.finish();
        free.retain(|item| item.needs_firm(&world.state));
        for command in removal::record_commands(&id, free, None) {
            world.done(&node(), command);
        }
        self.oracle.drop_history(main.in_force, &id);
        let (actor, mut digits, items) = match answers {
            Answers::ByNode => (node(), 0, &[][..]),
            Answers::Automatic if world.state.rules().holds_removals() => (node(), 0, &[][..]),
            Answers::Mixed(digits) if world.state.rules().holds_removals() => {
                (operator("ann"), digits, &evidence.must_repeat[..])
            }
            _ => (operator("ann"), 0, &evidence.must_repeat[..]),
        };
        let (mut replies, mut repeated) = (BTreeMap::new(), Vec::new());
        for step in items.chunk_by(|one, next| one.at == next.at) {
            let reply = match digits % 3 {
                0 => {
                    repeated.extend_from_slice(step);
                    Reply::Repeated
                }
                1 => {
                    self.oracle.waive(&id, step[0].at);
                    Reply::Waived {
                        reason: "test".to_owned(),
                    }
                }
                _ => Reply::Held,
            };
            replies.extend(step.iter().map(|item| (item.sequence, reply.clone())));
            digits /= 3;
        }
        if repeated.iter().any(|item| item.of == AccessTarget::Cards) {
            self.oracle.store_list_again(&id, now);
        }
        repeat_for_rollover(world, &evidence, repeated);
        let command = Plan::RollOver {
            session: id,
            evidence: Box::new(evidence),
            replies,
            gap_accepted: None,
        };
        world.done(&actor, Command::Session(command));
        world.start(self.lines.session().as_str(), now);
        Some(())
    }

    /// The thief replaces a password whose removal has not been read yet.
    fn change_password_in_gap(&mut self, kept: &[RemovalInForce], coverage: &mut Coverage) {
        let password = |world: &World| {
            let mut all = attempt::stored(world).into_iter();
            all.find(|one| matches!(one, Access::Password(Method::Otp, _)))
        };
        let Some(used) = password(&self.world).filter(|one| self.oracle.is_removed(one)) else {
            return;
        };
        if self
            .change(Change::SetPassword(Method::Otp, Routine))
            .is_some()
        {
            self.oracle
                .extend(kept, &used, &password(&self.world).unwrap());
            count(coverage, "gained".to_owned());
        }
    }

    /// Drops all that follows the mark. Returns the history, and the items that it has yet to get.
    fn drop_after(&mut self, mark: &Mark, trail: Option<Trail>) -> (SessionId, Vec<MustRepeat>) {
        let (world, mut collector) = (&mut self.world, ItemCollector::default());
        world
            .rows
            .drain(mark.rows..)
            .for_each(|row| collector.add(&row));
        let mut items = collector.finish();
        world.state = mark.state.clone();
        let history = match trail {
            None => promote(world),
            Some(trail) => restore(world, (trail == Trail::AtOnce).then(|| take(&mut items))),
        };
        let (current, due) = (world.state.header().current.clone(), self.lines.session());
        if current.as_ref() != Some(&due) {
            current
                .iter()
                .for_each(|over| world.close(over.as_str(), world.now));
            world.start(due.as_str(), world.now);
        }
        (history, items)
    }

    /// Drops the victim's import, and runs it again.
    fn reimport(&mut self, trail: Option<Trail>, time: ImportTime) -> Option<()> {
        let mark = self.lines.before_import.clone()?;
        let is_early = time == ImportTime::BeforeItems;
        if (trail.is_none() && mark.state.reference() != self.world.state.reference())
            || (is_early && trail == Some(Trail::AtOnce))
        {
            return None;
        }
        let read = ledger::Coverage::Until(self.world.state.header().clock);
        let (history, items) = self.drop_after(&mark, trail);
        let world = &mut self.world;
        if is_early {
            returns::import(world);
            // The thief is quicker than the records.
            world.at(world.now.plus(2 * MINUTE));
            self.loot.take_tokens(world);
        }
        for command in removal::record_commands(&history, items, Some(read)) {
            world.done(&operator("ann"), command);
        }
        if time == ImportTime::AfterRepeats {
            repeat_open(world, &history);
        }
        if !is_early {
            returns::import(world);
        }
        self.oracle.drop_history(mark.in_force, &history);
        self.oracle.note_import();
        self.lines.marks = vec![self.here()];
        Some(())
    }

    /// Restores a mark, or without `trail`, promotes nodes that have nothing after it.
    fn go_back(&mut self, choice: usize, trail: Option<Trail>, coverage: &mut Coverage) {
        let (world, marks) = (&mut self.world, &mut self.lines.marks);
        let is_usable =
            |mark: &&Mark| trail.is_some() || mark.state.reference() == world.state.reference();
        let usable = marks.iter().rev().take_while(is_usable).count();
        marks.truncate(marks.len() - choice % usable);
        let mark = marks.last().unwrap().clone();
        let until = world.state.header().clock;
        let (history, items) = self.drop_after(&mark, trail);
        let world = &mut self.world;
        if trail != Some(Trail::AtOnce) {
            // The thief is quicker than the records.
            self.loot.take_tokens(world);
            if items.iter().any(|one| one.of.to_string() == "JLEE") {
                or_undo(world, names::create_namesake);
            }
            if choice == 0 {
                self.change_password_in_gap(&mark.in_force, coverage);
            }
            for command in
                removal::record_commands(&history, items, Some(ledger::Coverage::Until(until)))
            {
                self.world.done(&operator("ann"), command);
            }
        }
        if self.oracle.drop_history(mark.in_force, &history) {
            count(coverage, "nested".to_owned());
        }
        self.mark();
    }
}

/// Promotes the primary's own nodes, so that the timetable stays valid. Returns the dropped history.
pub(crate) fn promote(world: &mut World) -> SessionId {
    let history = session(&format!(
        "promotion-{}",
        world.state.header().audit.sequence
    ));
    let terms = Terms {
        centre: domain::CentreName::parse("east").unwrap(),
        voters: [1, 2, 3].map(|id| (NodeId(id), FreezeId([7; 16]))).into(),
        left_out: BTreeSet::new(),
        ..centre::terms(world)
    };
    let order = centre::signed_order(world, terms, &["ann", "ben"]);
    world.done(&node(), centre::begin(order));
    history
}

pub(super) fn restore(world: &mut World, items: Option<Vec<MustRepeat>>) -> SessionId {
    let (at, by) = (world.now, domain::OperatorId::parse("ann").unwrap());
    let origin = BackupOrigin {
        id: BackupId(world.next_id()),
        at,
        node: NodeId(1),
        by: by.to_string(),
    };
    let backup = Backup::from_state(&world.state, origin, 1).unwrap();
    let history = session(&format!("restore-{}", backup.audit.sequence));
    let mut founding = Box::new(world.state.founding().unwrap().clone());
    let check = RestoreCheck::new(&world.state, items.clone().unwrap_or_default());
    let account_digest = backup.digests.account;
    world.state = backup::base(&world.state);
    if let Some(items) = items {
        ledger::preload(&mut world.state, &backup, items, at);
    }
    founding.cluster = ClusterId(world.next_id());
    founding.restored = Some(Box::new(Restored {
        roles: None,
        backup,
        base: world.state.digests().full,
        at,
        by,
        reason: "test".to_owned(),
    }));
    world.done(&node(), Command::Cluster(cluster::Command::Found(founding)));
    // A restore drill must not fail a correct restore, whatever was removed.
    assert_eq!(check.holds(&world.state).problems, [""; 0]);
    assert_eq!(check.account_digest(&world.state), account_digest);
    history
}

pub(super) fn repeat(world: &mut World, history: SessionId, items: BTreeSet<u64>) {
    let command = removal::Command::Repeat { history, items };
    world.done(&operator("ann"), Command::Removal(command));
}

/// Repeats all the items of a history that nobody has answered yet.
pub(super) fn repeat_open(world: &mut World, history: &SessionId) {
    let items = ledger::items(&world.state, history, 0);
    let items: BTreeSet<_> = items.map(|item| item.change.sequence).collect();
    if !items.is_empty() {
        repeat(world, history.clone(), items);
    }
}

pub(crate) fn waive_by_two(world: &mut World, history: &SessionId, selection: Selection) {
    let waiver = Box::new(Waiver::from_state(&world.state, history, selection, false));
    let reason = "test".to_owned();
    by_two(
        world,
        Command::Removal(removal::Command::Waive { waiver, reason }),
    )
    .unwrap();
}

fn repeat_for_rollover(world: &mut World, evidence: &Evidence, items: Vec<MustRepeat>) {
    let (lists, items): (Vec<_>, Vec<_>) = items
        .into_iter()
        .partition(|item| item.of == AccessTarget::Cards);
    for list in evidence.revocations.iter().filter(|_| !lists.is_empty()) {
        world.done(
            &operator("ann"),
            Command::SetRevocationList(Box::new(list.clone())),
        );
    }
    if !world.state.rules().holds_removals() {
        let since = world.state.plan(&evidence.session).unwrap().opened_at;
        for item in items {
            if !is_repeated(&world.state, (evidence, since), &item) {
                world.submit(&operator("ann"), released_repeat(item));
            }
        }
    } else if !items.is_empty() {
        let numbers = items.iter().map(|item| item.sequence).collect();
        for command in removal::record_commands(&evidence.session, items, None) {
            world.done(&operator("ann"), command);
        }
        repeat(world, evidence.session.clone(), numbers);
    }
}

/// The command with which the server of release 0.3.0 repeats an item.
fn released_repeat(item: MustRepeat) -> Command {
    use RepeatReason as R;
    use account::Command as A;
    let (account, token, reason) = (id(VICTIM), None, "repeated".to_owned());
    if let AccessTarget::Participant(participant) = item.of {
        return Command::Participant(participant::Command::Suspend {
            participant,
            reason,
        });
    }
    Command::Account(match (item.kind, item.method.unwrap_or(Method::Otp)) {
        (R::Suspension | R::Deletion | R::EmailCompromised, _)
        | (R::PasswordCompromised, Method::Smartcard) => A::Suspend {
            account,
            token,
            reason,
        },
        (R::MethodDisabled, method) => A::DisableMethod {
            account,
            token,
            method,
            from: None,
            reason,
        },
        (R::RoleRemoval, _) => A::RemoveRole {
            account,
            token,
            role: item.role.unwrap(),
            reason,
        },
        (R::AuthenticatorRemoval, _) => A::RevokeAuthenticator {
            account,
            token,
            authenticator: item.authenticator.unwrap().0,
            reason,
        },
        (R::CardRevocation, _) => A::RevokeCard {
            account,
            token,
            reason,
        },
        _ => A::RevokeOtp { account, reason },
    })
}
