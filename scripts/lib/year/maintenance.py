"""Planned work: new keys, secrets and CAs, and a switchover."""

import signal

from . import auditor, custody, life, oracle, routines
from .journal import Check
from .machines import MEMBERS, other, replace_file
from .waiting import until
from .world import World

CAS = "--dir=cluster --ca=peer,front,back,operator"


def use_new_key(world: World, purpose: str) -> None:
    key = max(one["id"] for one in world.cli.run("key list").json()["keys"]) + 1
    world.cli.run(f"key add keys.toml --purpose={purpose} --id={key} {custody.RECOVERY}")
    custody.distribute_keys(world.machines)
    until(f"a node to load key {key}", lambda: world.cli.change(f"key announce {key}"))
    until(f"all nodes to load key {key}", lambda: world.cli.change(f"key use {key}"))
    auditor.key_flags(world)


def rotate_keys(world: World) -> None:
    use_new_key(world, "digest")
    use_new_key(world, "seal")
    world.cli.run("key reseal")


def retire_keys(world: World) -> None:
    keys = world.cli.run("key list").json()["keys"]
    old = [key["id"] for key in keys if key["used_until"] and key["stage"] != "retired"]
    for key in old:
        world.cli.change(f"key retire {key} --confirm={key}")
    # No backup that the run may restore needs the old keys after this one.
    routines.backup(world, by_hand=True)
    for key in old:
        custody.remove_key(world.machines, key)


def replace_secret(world: World) -> None:
    application = world.application
    login = oracle.portal_login(world, life.resident(world))
    application.replace_secret("--overlap=10m")
    works = application.introspect(login, secret=application.replaced_secrets[-1])
    world.journal.require(works, Check.LOCKED_OUT, "the old secret is refused during its overlap")
    world.clock.advance(world.clock.now() + 601)


def reload_all(world: World) -> None:
    machines = world.machines

    def reloads() -> list[int]:
        return [machines.log(name).read_text().count("reloaded the") for name in MEMBERS]

    replace_file(
        machines.home("witness") / "anchors/peer.pem", (machines.cluster / "ca/peer.pem").read_bytes()
    )
    before = reloads()
    machines.send(signal.SIGHUP, *MEMBERS)
    until("the reloads", lambda: all(now > then for now, then in zip(reloads(), before, strict=True)))
    # A reload does not reach the connection with which the portal follows the simulated clock.
    machines.stop("portal", "feed")
    machines.start("portal")
    world.channels.connect()
    oracle.check_application(world, life.resident(world))


def rotate_cas(world: World) -> None:
    with world.renewal.lock:
        for step in (f"rotate-ca begin {CAS}", "renew --all --dir=cluster", f"rotate-ca finish {CAS}"):
            world.cli.run(f"certificate {step}")
            reload_all(world)
        world.renewal.enable()


def switch_over(world: World) -> None:
    token, centre = world.front.log_in(life.resident(world)), other(world.cli.primary())
    with oracle.writing(world):
        world.cli.change(f"centre switchover --to={centre} --confirm={centre}")
        world.primary = centre
        world.await_service()
    world.journal.require(world.front.is_active(token), Check.SERVICE, "the switchover ended a login")
    folder = f"evidence/switchover-{world.clock.today()}"
    world.cli.run(f"centre report --dir={folder}")
    auditor.verify_bundle(world, folder)
