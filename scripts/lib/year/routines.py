"""The scheduled scripts for backups and archives, and the scripts' standing grants."""

import re
import shutil

from identity_bench.processes import BenchError

from .cli import ALREADY, DONE, REFUSED, as_script
from .machines import FRONT
from .waiting import until
from .world import Backup, World

DAY_S = 86_400
GRANT_DAYS = 100


def register_script(world: World, script: str) -> None:
    world.cli.run(f"certificate issue script/{script} --dir=cluster")
    world.cli.approve(f"caller register cluster/scripts/{script}.pem")
    grant(world, script)


def grant(world: World, script: str) -> None:
    """Each script is named after its operation. A grant ends in the evening, when none runs."""
    act = "--shadow" if script == "shadow" else f"--act={script}"
    end = (world.clock.now() // DAY_S + GRANT_DAYS) * DAY_S + 18 * 3600
    world.cli.approve(f"script grant {script} {act} --until={world.clock.text(end - world.clock.now())}")
    world.grants[script] = end


def is_granted(world: World, script: str, command: str) -> bool:
    """If the grant has expired, this requires that the cluster refuses the command."""
    if world.clock.now() < world.grants[script]:
        return True
    world.cli.run(f"{command} {as_script(script)}", (REFUSED,))
    world.journal.counts["runs refused for an expired grant"] += 1
    return False


def set_timetable(world: World) -> None:
    world.cli.change(f"calendar set {world.write('timetable.toml', world.timetable.file(with_drills=True))}")


def backup(world: World, by_hand: bool = False) -> None:
    file = f"{next(world.numbers)}.backup"
    take = f"backup take --out={file}"
    caller = as_script("backup") if world.is_upgraded and not by_hand else ""
    if caller and not is_granted(world, "backup", f"{take} --reason=year"):
        return
    began = world.clock.now()
    world.cli.change(f"{take} {caller}")
    verified = world.cli.run(f"backup verify {file} {caller} {'--online' if world.is_upgraded else ''}")
    if world.backup:
        (world.folder / world.backup.file).unlink()
    secrets, digest = dict(world.application.secrets), verified.json()["account_digest"]
    world.backup = Backup(file, world.record.snapshot(), secrets, digest, (began, world.clock.now()))


def archive(world: World) -> None:
    (world.machines.cluster / "archives").mkdir(exist_ok=True)
    if world.is_upgraded and world.clock.now() < world.grants["archive"]:
        try:
            world.cli.run(f"audit archive cluster/archives {as_script('archive')}", (DONE, ALREADY))
        except BenchError as error:
            # Still a violation, because no finding named the obstacle. Removing it lets later archives run.
            if "--lift-hold" in str(error):
                world.cli.approve("audit retention --lift-hold")
            if gap := re.search(r"(restore-\d+) has an open gap", str(error)):
                world.cli.approve(f"session answer-holds {gap[1]} --accept-gap")
            raise


def set_up_witness(world: World, operation: str) -> None:
    """Creates a new witness. `operation` is `add` or `replace`."""
    machines, address = world.machines, f"--address={world.machines.host('witness')}:{FRONT}"
    machines.stop("witness")
    shutil.rmtree(machines.home("witness"), ignore_errors=True)
    key = world.cli.run(f"witness init --dir=cluster/witness {address}").json()["key"]
    machines.start("witness")
    command = f"witness {operation} {address} --key={key} --mode=automatic"
    until("the new witness", lambda: world.cli.change(f"{command} --dry-run"))
    world.cli.approve(command)
