"""Wraps the key file under one SoftHSM key per centre, and a recovery key."""

import re
import shutil
from pathlib import Path

from identity_bench.processes import run

from .cli import Cli
from .machines import CENTRES, NODES, Machines, replace_file

MODULE = Path("/usr/lib/softhsm/libsofthsm2.so")
PIN = "246810"
RECOVERY = "--unwrap-with=file:recovery.key"


def source(machines: Machines, centre: str) -> str:
    return f"pkcs11:token=year;object={centre}?module-path={MODULE}&pin-source={machines.folder}/hsm/pin"


def create_tokens(machines: Machines) -> None:
    folder, env = machines.folder / "hsm", machines.environment("operator")
    (folder / "operator").mkdir(parents=True)
    replace_file(folder / "pin", PIN.encode())
    for name in ("operator", *NODES):
        (folder / f"{name}.conf").write_text(f"directories.tokendir = {folder / name}\nlog.level = ERROR\n")
    run(*f"softhsm2-util --init-token --free --label year --pin {PIN} --so-pin {PIN}".split(), env=env)
    for centre in CENTRES:
        tool = f"pkcs11-tool --module {MODULE} --token-label year --login --pin {PIN} --label {centre}"
        run(*f"{tool} --keygen --key-type AES:32 --sensitive --private --usage-decrypt".split(), env=env)
    # SoftHSM's file store fails when several processes log in at once.
    for node in NODES:
        shutil.copytree(folder / "operator", folder / node)


def wrap_keys(machines: Machines, cli: Cli) -> None:
    shutil.copy(machines.home("1") / "keys.toml", machines.folder)
    cli.run("key wrap --file=keys.toml --name=recovery --with=file:recovery.key")
    for centre in CENTRES:
        cli.run(f"key wrap --file=keys.toml --name={centre} --with={source(machines, centre)} {RECOVERY}")
    distribute_keys(machines)


def distribute_keys(machines: Machines) -> None:
    for node in NODES:
        replace_file(machines.home(node) / "keys.toml", (machines.folder / "keys.toml").read_bytes())


def remove_key(machines: Machines, key: int) -> None:
    file = machines.folder / "keys.toml"
    file.write_text(re.sub(rf"\[\[key\]\]\nid = {key}\n[^\[]*", "", file.read_text()))
    distribute_keys(machines)
