//! Removals that reach only the main line, while a branch serves or before it opens from a stale copy.

use std::mem::{replace, swap, take};

use domain::LineId;
use domain::removal::mirror::MainLineFollower;
use domain::schedule::session::unplanned::{BoundaryOutcome, Order};
use domain::schedule::session::{Act, Command as Plan, may_open_unplanned};

use super::*;
use crate::sessions::unplanned::adopt;

impl Scene {
    /// Operators approve the next session, and the secondary gets nothing after that.
    pub(super) fn cut_off(&mut self) {
        self.reinstate();
        self.world.approve(Act::Open(self.lines.next_session()));
        self.lines.stale = Some(self.world.state.clone());
    }

    pub(super) fn stale_branch(&mut self) -> Option<()> {
        let (stale, world) = (self.lines.stale.take()?, &mut self.world);
        world.close(self.lines.session().as_str(), self.lines.next_hour());
        let (id, by, header) = (self.lines.session(), operator("ann"), stale.header());
        let (session, approved_by) = may_open_unplanned(&stale, world.now, &by, &id).unwrap();
        let order = Order {
            session,
            boundary: header.applied,
            epoch: header.epoch,
            genesis: stale.digests().full,
            clock: header.clock,
            committed: header.applied,
            used: Vec::new(),
            used_count: 0,
            revision: 0,
            degraded_since: None,
            approved_by,
            by,
            reason: "test".to_owned(),
            at: world.now,
        };
        world.done(&node(), adopt(&order, BoundaryOutcome::OnMainLine));
        self.lines.paused = Some((self.here(), take(&mut self.world.rows)));
        let world = &mut self.world;
        world.state = stale;
        world.line = LineId::Branch {
            session: id.clone(),
            genesis: order.genesis,
        };
        let order = Box::new(order);
        world.done(&node(), Command::Session(Plan::BeginUnplanned { order }));
        world.start(id.as_str(), world.now);
        // The thief is quicker than the primary.
        self.loot.take_tokens(world);
        self.follow_main_line();
        Some(())
    }

    pub(super) fn change_on_main(&mut self, change: Change) -> Option<()> {
        // The server checks a card against the lists of both lines, and no person can reach this one.
        if matches!(
            change,
            Change::RevokeSerial | Change::LogIn | Change::ForgeStaffRemoval
        ) {
            return None;
        }
        let (mut main, mut rows) = self.lines.paused.take()?;
        // The previous change was on the other line.
        self.last = None;
        let line = replace(&mut self.world.line, LineId::Main);
        swap(&mut self.world.state, &mut main.state);
        swap(&mut self.world.rows, &mut rows);
        self.world.at(self.world.now);
        let (on_branch, known) = (
            replace(&mut self.oracle.in_force, main.in_force),
            self.world.now,
        );
        let made = self.change(change);
        main.in_force = replace(&mut self.oracle.in_force, on_branch);
        self.oracle.copy_removals(&main.in_force, known);
        swap(&mut self.world.state, &mut main.state);
        swap(&mut self.world.rows, &mut rows);
        self.world.line = line;
        self.lines.paused = Some((main, rows));
        self.follow_main_line();
        made
    }

    /// Proposes what the branch's leader does once it has the main line's records.
    fn follow_main_line(&mut self) {
        let ((main, rows), world) = (self.lines.paused.as_ref().unwrap(), &mut self.world);
        let Some(follower) = MainLineFollower::new(&main.state, &world.state) else {
            return;
        };
        let items = rows
            .iter()
            .filter_map(|row| follower.item(&main.state, &world.state, row));
        for command in follower.commands(&main.state, &world.state, items.collect(), true) {
            world.done(&node(), command);
        }
        assert_eq!(domain::removal::mirror::gap(&world.state), None);
    }
}
