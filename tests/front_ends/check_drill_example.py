"""Runs the example drill_check.py in real drills: the circular's Saturday, and two shadow drills.

usage: check_drill_example.py BUILT_EXAMPLES_FOLDER
"""

import base64
import json
import shutil
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from datetime import datetime
from pathlib import Path
from unittest import mock

import grpc
from cluster import PASSWORD, WAIT_SECONDS, Cluster, Person, running_cluster, wait_for
from simulated_drill_check import SimulatedClock
from tidemark.account.v1 import account_pb2 as account

TIMETABLE = Path(__file__).resolve().parents[2] / "deploy/demo/timetable.toml"
SESSION = "S2-2023-06-10"
PROGRAM = "check/simulated_drill_check.py"
PORT_OFFSET = 20


def approve(cluster: Cluster, *command: str) -> None:
    for operator in ("alice", "bob"):
        cluster.run(*command, "--reason=test", "--as", operator)


def register(cluster: Cluster, role: str, name: str, *flags: str) -> None:
    cluster.run("certificate", "issue", f"{role}/{name}", "--dir=cluster")
    approve(cluster, "caller", "register", f"cluster/{role}s/{name}.pem", *flags)


def advance(cluster: Cluster, centre: str, local_time: str) -> None:
    to = datetime.fromisoformat(f"{local_time}+08:00").timestamp()

    def has_advanced() -> bool:
        # A line that is just starting refuses the request.
        with suppress(grpc.RpcError):
            clock = SimulatedClock(cluster.folder / "cluster", centre)
            if clock.time() < to:
                clock.advance(to)
            return clock.time() >= to
        return False

    wait_for(f"clock at {local_time}", has_advanced)


def configure(cluster: Cluster, person: Person, **others: str) -> None:
    settings = {
        "user_id": person.user_id,
        "password": PASSWORD,
        "totp_key": base64.b32encode(person.seed).decode(),
        "cert": str(cluster.cert),
        "key": str(cluster.key),
        **others,
    }
    lines = (f"{name} = {json.dumps(value)}\n" for name, value in settings.items())
    (cluster.folder / "check/drill_check.toml").write_text("".join(lines))


@contextmanager
def drill(cluster: Cluster, session: str, *flags: str) -> Iterator[None]:
    """Runs a drill during the block, and then waits for it to pass."""
    command = [cluster.binary, "drill", "start", session, "--check", PROGRAM, "--poll=200ms", *flags]
    command.append("--profile=cluster/scripts/drill.profile.toml")
    log = cluster.folder / f"{session}.log"
    with log.open("wb") as output:
        runner = subprocess.Popen(command, cwd=cluster.folder, stdout=output, stderr=output)
    try:
        yield
        assert runner.wait(WAIT_SECONDS) == 0, log.read_text()
    finally:
        runner.kill()
        runner.wait()


def wait_for_stage(cluster: Cluster, session: str, stage: str) -> None:
    log = cluster.folder / f"{session}.log"
    wait_for(f"result of {stage} in {log}", lambda: f"check {stage} the drill (" in log.read_text())


def expect_checks(cluster: Cluster, session: str, *expected: tuple[str, str]) -> str:
    """Compares each stage's result and the start of its output. Returns the last output."""
    checks = json.loads((cluster.folder / session / "evidence/report.json").read_text())["checks"]
    for check, (result, output) in zip(checks, expected, strict=True):
        assert check["result"] == result and check["output"].startswith(output), checks
        assert PASSWORD not in check["output"], "the password was printed"
    return str(checks[-1]["output"])


def logs_in_on_a_shadow_branch_with_a_front_end_for_drills(cluster: Cluster, person: Person) -> None:
    logged_in = ("PASS", f"{person.user_id} logged in")
    approve(cluster, "script", "grant", "drill", "--shadow", "--participant=C1", "--until=2023-06-11")
    configure(cluster, person)
    with drill(cluster, "shadow-1", "--kind=shadow"):
        pass
    skipped = ("NOT_TESTED", "drill_check.toml has no shadow_cert")
    expect_checks(cluster, "shadow-1", logged_in, skipped, logged_in)

    register(cluster, "front-end", "shadow", "--drill")
    identity = "../cluster/front-ends/shadow"
    configure(cluster, person, shadow_cert=f"{identity}.pem", shadow_key=f"{identity}.key")
    with drill(cluster, "shadow-2", "--kind=shadow", "--with-participants", "--close-after=10m"):
        wait_for_stage(cluster, "shadow-2", "during")
        advance(cluster, "west", "2023-06-10T18:20")
    expect_checks(cluster, "shadow-2", logged_in, logged_in, logged_in)


def plays_saturday_and_prints_mondays_command(cluster: Cluster, person: Person) -> None:
    logged_in = f"{person.user_id} logged in with the usual password\n"
    approve(
        cluster, "script", "grant", "drill", SESSION, "--act=open", "--act=rollover", "--until=2023-06-11"
    )
    advance(cluster, "east", "2023-06-10T20:01")
    closed = ("NOT_TESTED", "no session is open at the primary\n")
    with drill(cluster, SESSION):
        wait_for_stage(cluster, SESSION, "before")
        cluster.run("session", "show", SESSION, "--wait-for=open", f"--within={WAIT_SECONDS}s")
        advance(cluster, "west", "2023-06-10T22:01")
        cluster.run("session", "show", SESSION, "--wait-for=serving", f"--within={WAIT_SECONDS}s")
        wait_for_stage(cluster, SESSION, "during")
        advance(cluster, "west", "2023-06-10T23:01")
    changed = ("PASS", f"{logged_in}changed the password on the branch\n")
    output = expect_checks(cluster, SESSION, closed, changed, closed)

    advance(cluster, "east", "2023-06-12T08:01")
    cluster.run("session", "show", "day-2023-06-12", "--wait-for=serving", f"--within={WAIT_SECONDS}s")
    command = ["sh", "-c", output.split("once one is, run: ")[1]]
    monday = subprocess.run(command, capture_output=True, text=True, timeout=WAIT_SECONDS, check=False)
    assert (monday.returncode, monday.stdout) == (0, logged_in), monday

    configure(cluster, person, password="not the usual password")
    wrong = subprocess.run(command, capture_output=True, text=True, timeout=WAIT_SECONDS, check=False)
    assert wrong.returncode == 1 and "CREDENTIALS_REJECTED" in wrong.stdout, wrong


def main() -> None:
    calendar = (f"--timetable={TIMETABLE}", "--simulated-clock=2023-06-10T18:01")
    with running_cluster(PORT_OFFSET, calendar) as cluster:
        shutil.copytree(Path(sys.argv[1]) / "python", cluster.folder / "check")
        shutil.copy(Path(__file__).with_name(Path(PROGRAM).name), cluster.folder / PROGRAM)
        clock = SimulatedClock(cluster.folder / "cluster", "east")
        with mock.patch("totp.time", clock), mock.patch("uuid.time", clock):
            (person,) = cluster.add_people(1, account.CHANNEL_AUTHENTICATOR)
        register(cluster, "script", "drill", "--limited")
        for check in (
            logs_in_on_a_shadow_branch_with_a_front_end_for_drills,
            plays_saturday_and_prints_mondays_command,
        ):
            check(cluster, person)
            print(f"ok: drill_check.py {check.__name__.replace('_', ' ')}")


if __name__ == "__main__":
    main()
