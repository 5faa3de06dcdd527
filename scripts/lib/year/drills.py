"""Shadow drills and pausing drills, run by a script while people work."""

from identity_bench.processes import BenchError

from . import auditor, life, operators, oracle, routines
from .cli import DONE, PRECONDITION, as_script
from .clock import local
from .journal import Check
from .machines import CENTRES, other
from .timetable import DRILL_CLOSES, DRILL_OPENS
from .waiting import until
from .world import World

RUNNER_S = 180


class Runner:
    """`tidemark drill start` in the background."""

    def __init__(self, world: World, name: str, flags: str) -> None:
        self.machines, self.name, self.folder = world.machines, name, f"evidence/{name}"
        self.command = (
            f"drill start {flags} --dir={self.folder} --require-canary --poll=200ms {as_script('shadow')}"
        )
        self.machines.launch(name, world.cli.binary, *self.command.split())

    def output(self) -> str:
        return self.machines.log(self.name).read_text()

    def await_output(self, *texts: str) -> None:
        def has_printed() -> bool:
            return any(text in self.output() for text in texts)

        until(
            f"{self.name} to print {texts}",
            lambda: has_printed() or not self.machines.runs(self.name),
            RUNNER_S,
        )
        if not has_printed():
            self.finish()

    def finish(self, *accepted: int) -> int:
        try:
            until(f"{self.name} to end", lambda: not self.machines.runs(self.name), RUNNER_S)
            code = self.machines.processes[self.name].returncode
        finally:
            self.machines.stop(self.name)
        if code not in accepted:
            raise BenchError(f"{self.name} exited with {code}: {self.output()[-1200:]}")
        return code


def shadow_drill(world: World) -> None:
    if not routines.is_granted(world, "shadow", "drill start --kind=shadow --dir=evidence/refused"):
        return
    token = world.outage.is_due and world.front.log_in(life.resident(world))
    runner = Runner(world, f"shadow-{world.clock.today()}", "--kind=shadow")
    runner.finish(DONE)
    world.journal.require(not token or world.front.is_active(token), Check.SERVICE, "the drill ended a login")
    auditor.check_drill(world, runner.folder, set(), set())


class PausingDrill:
    """Opens today's session at the secondary, where people then make changes."""

    def __init__(self, world: World, life_events: int = 3) -> None:
        self.world, self.today, clock = world, world.clock.today(), world.clock
        session, self.primary = f"drill-{self.today}", world.cli.primary()
        acts = "--act=open --act=rollover --act=canary"
        world.cli.approve(f"script grant shadow {session} {acts} --until={self.today}T19:00")
        clock.advance(local(self.today, DRILL_OPENS) - 110)
        self.runner = Runner(world, session, session)
        self.runner.await_output("prepared; waiting", "the main line is paused")
        self.boundary = world.record.snapshot()
        clock.advance(local(self.today, DRILL_OPENS) - 1)
        until("the branch to serve", lambda: world.machines.serving() == set(CENTRES[other(self.primary)]))
        world.await_service()
        world.outage.is_due = True
        oracle.check_login(world, life.resident(world))
        self.runner.await_output("changed its password")
        life.happen(world, life.BRANCH_EVENTS, life_events)
        life.change_password(world)
        self.changed = auditor.changed_since(world, self.boundary)
        removals = world.record.removals[self.boundary.removal_count :]
        self.removed = {user_id for user_id, _ in removals if user_id in self.boundary.people}
        self.token = world.front.log_in(life.resident(world))
        world.record.drop_since(self.boundary)

    def skip_to_end(self, seconds_left: float) -> None:
        self.world.outage.is_due = self.world.timetable.is_open(self.today)
        self.world.clock.advance(local(self.today, DRILL_CLOSES) - seconds_left)

    def await_main_line(self, centre: str) -> None:
        world = self.world
        until(f"{centre} to serve", lambda: world.machines.serving() == set(CENTRES[centre]))
        world.await_service()
        oracle.check_login(world, life.resident(world))
        world.journal.require(
            not world.front.is_active(self.token), Check.BRANCH_CHANGE, "its token is active"
        )


def pausing_drill(world: World, life_events: int = 3) -> None:
    drill = PausingDrill(world, life_events)
    drill.skip_to_end(1)
    if world.outage.is_due:
        drill.await_main_line(drill.primary)
        # Before an operator has answered: the holds alone must keep the thief out.
        oracle.check_refusals(world, drill.changed | drill.removed)
    with world.journal.checking(Check.PROCEDURE):
        if drill.runner.finish(DONE, PRECONDITION) == PRECONDITION:
            operators.attend(world)
            world.cli.run(drill.runner.command)
    auditor.check_drill(world, drill.runner.folder, drill.changed, drill.removed)
