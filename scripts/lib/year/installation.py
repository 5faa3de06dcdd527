"""Creates the cluster and its people, and upgrades it."""

import base64
import hashlib
import json
import re
import tempfile
from functools import partial
from pathlib import Path

from identity_bench.processes import run
from identity_bench.web import ORIGIN

from . import custody, life, oracle, reviews, routines, unused
from .application import ROLE
from .journal import Check
from .machines import CENTRES, FRONT, MEMBERS, NODES, other
from .record import CARD_PASSWORD, Person
from .timetable import FIRST_DAY, OPENS, holidays_file
from .waiting import until
from .world import World

FIRM_SIZE = 100
RETENTION_DAYS = 90
POLICY = {
    "self_service_reset": "true",
    "drill_rpo_ms": "0",
    "password_min_length": "12",
    "password_history": "4",
    "password_first_wait_ms": "1800000",
    "suspend_unused_days": str(unused.LIMIT_DAYS),
    "access_review_days": str(reviews.INTERVAL_DAYS),
}


def imported_hash(password: str) -> str:
    digest = hashlib.pbkdf2_hmac("sha256", password.encode(), b"saltsaltsaltsalt", 1000)
    return f"pbkdf2_sha256$1000$saltsaltsaltsalt${base64.b64encode(digest).decode()}"


def address_flags(world: World) -> str:
    return f"--host={','.join(map(world.machines.host, NODES))} --port={FRONT} --health --metrics"


def configure_nodes(world: World) -> None:
    for centre, nodes in CENTRES.items():
        for node in nodes:
            file = world.machines.home(node) / "node.toml"
            source = f'unwrap_with = "{custody.source(world.machines, centre)}"\n'
            file.write_text(source + file.read_text() + world.relay.settings)


def await_nodes(world: World) -> None:
    until("the nodes to be ready", lambda: world.machines.is_ready(*NODES))
    world.clock.read()


def install(world: World, firms: int) -> None:
    machines, cli = world.machines, world.cli
    cli.run(
        f"init --dir=cluster {address_flags(world)} --operators=alice,bob,carol --front-ends=web-1,web-2 "
        f"--witness=automatic --witness-address={machines.host('witness')}:{FRONT} "
        f"--timetable={world.write('timetable.toml', world.timetable.file(with_drills=False))} "
        f"--holidays={world.write('holidays.txt', holidays_file(FIRST_DAY.year))} "
        f"--simulated-clock={FIRST_DAY}T{OPENS}"
    )
    custody.create_tokens(machines)
    custody.wrap_keys(machines, cli)
    configure_nodes(world)
    cli.run("portal --config=portal.toml --init=cluster/profile.toml")
    settings = re.sub(r"(?m)^(listen|public_url) = .*\n", "", (world.folder / "portal.toml").read_text())
    settings += f'listen = "{machines.host("portal")}:{FRONT}"\npublic_url = "{ORIGIN}"\n'
    world.write("portal.toml", settings + 'trusted_proxies = ["127.0.0.1"]\n')
    machines.start(*MEMBERS, "portal")
    world.balancer.start()
    world.channels.connect()
    await_nodes(world)
    world.await_service()
    world.application.register()
    import_firms(world, firms)
    cli.approve("canary enable")
    routines.register_script(world, "shadow")
    for firm in (*life.BUSY_FIRMS, life.QUIET_FIRM):
        for number in range(3, 7):
            life.enrol(world, world.record.people[f"{firm}U{number}"])


def import_firms(world: World, count: int) -> None:
    firms, card_hash = [f"F{number:02}" for number in range(count)], imported_hash(CARD_PASSWORD)
    rows = "participant,id,class,name,email,card,card_password_phc,roles\n"
    for firm in firms:
        for number in range(FIRM_SIZE):
            is_admin = number < 3
            user_id = f"{firm}{'A' if is_admin else 'U'}{number}"
            person = Person(user_id, firm, is_admin, has_role=not is_admin and number % 2 == 1)
            person.note_use(world.clock.now())
            world.record.people[user_id] = person
            rows += f"{firm},{user_id},{'da' if is_admin else 'user'},Some Body,{person.email},K{user_id},"
            rows += f"{card_hash},{ROLE if person.has_role else ''}\n"
    names = world.write(
        "firms.csv", "participant,name\n" + "".join(f"{firm},Firm {firm}\n" for firm in firms)
    )
    world.cli.approve(f"account import {world.write('accounts.csv', rows)} --participants={names}")


def newest_rules(world: World) -> int:
    """The rules version with which the current binary starts a new cluster."""
    with tempfile.TemporaryDirectory() as parent:
        folder = Path(parent) / "cluster"
        run(world.current_binary, "init", f"--dir={folder}", "--nodes=1", "--always-open")
        return int(json.loads((folder / "nodes/1/founding.json").read_text())["rules_version"])


def set_policy(world: World, settings: dict[str, str]) -> None:
    policy = run(world.cli.binary, "policy", "show", env=world.machines.environment("operator"))
    for key, value in settings.items():
        policy = f"{key} = {value}\n" + re.sub(rf"(?m)^{key} = .*\n", "", policy)
    world.cli.approve(f"policy set {world.write('policy.toml', policy)}")


def upgrade(world: World) -> None:
    """Follows the upgrade runbook while people work, and then turns the routine controls on."""
    machines, cli = world.machines, world.cli
    routines.backup(world)
    token = world.front.log_in(life.resident(world))
    primary, leader = cli.primary(), until("a leader", cli.leader)
    cli.binary = world.current_binary
    machines.binaries = dict.fromkeys(machines.binaries, world.current_binary)
    with oracle.writing(world):
        for node in sorted(CENTRES[other(primary)] + CENTRES[primary], key=lambda node: node == leader):
            machines.stop(node)
            machines.start(node)
            until(f"node {node} to be ready", partial(machines.is_ready, node))
            world.await_service()
            life.change_password(world)
        machines.stop("witness", "portal")
        machines.start("witness", "portal")
    world.journal.require(world.front.is_active(token), Check.SERVICE, "the upgrade ended a login")
    rules = newest_rules(world)
    until("the new rules version", lambda: cli.status()["rules_version"] >= rules)
    world.is_upgraded = True
    set_policy(world, POLICY)
    cli.approve(f"audit retention --days={RETENTION_DAYS} --backups=4")
    if world.timetable.drills:
        routines.set_timetable(world)
    world.application.register_api()
    for script in ("backup", "archive"):
        routines.register_script(world, script)
    routines.backup(world)
    world.renewal.enable()
