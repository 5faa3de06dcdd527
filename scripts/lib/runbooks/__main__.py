"""Plays the scenes of the chosen pages, one cluster at a time."""

import os
import shutil
import signal
import sys
import tempfile
import time
from contextlib import closing
from functools import partial
from pathlib import Path

from . import alerts, backups, drills, incidents, keys, maintenance  # noqa: F401 (they register their scenes)
from .page import Failure, read_commands
from .reader import Reader
from .site import Site, faketime_library
from .stage import SCENES

PAGES = {path.stem: path for path in sorted((Path(__file__).parents[3] / "docs/runbooks").glob("*.md"))}
# Commands that no scene can run: for each page, a part of the command, and the reason.
NOT_RUN = {
    "backup": {"ssh vault": "It needs a second machine."},
    "drill": {"--check /opt": "It names the institution's own program."},
    "release": {"promotion cancelled": "The link would have to fail within one step of the second approval."},
    "shadow-drill": {
        "--with-participants": "It takes two hours. The scene starts one like it, to cancel it."
    },
    "witness": {"witness serve": "It never ends. The scene starts the witness itself."},
}


def print_programs(names: list[str]) -> None:
    """Prints what these pages need, as PROGRAM:PACKAGE."""
    if any(scene.at for name in names for scene in SCENES[name]) and not faketime_library():
        print("faketime:faketime")
    if any(command.text.startswith("curl") for name in names for command in read_commands(PAGES[name])):
        print("curl:curl")
    if "alerts" in names:
        print("openssl:openssl")


def check_page(name: str, writes: bool, programs: Path) -> None:
    reader = Reader(PAGES[name], writes)
    for text in NOT_RUN.get(name, {}):
        reader.skip(text)
    for scene in SCENES[name]:
        folder = Path(tempfile.mkdtemp(prefix=f"runbook-{name}-")).resolve()
        try:
            with closing(Site(folder, programs)) as site:
                if scene.at:
                    site.set_clocks(scene.at)
                scene.play(site, partial(reader.follow, site.shell))
        except Failure as failure:
            raise Failure(f"{failure}\nthe logs of the scene {scene.play.__name__} are in {folder}") from None
        shutil.rmtree(folder)
    reader.finish()


def main(action: str, *chosen: str) -> int:
    names = [Path(name).stem for name in chosen] or list(PAGES)
    if unknown := (set(names) | set(SCENES)) - set(PAGES):
        print(f"no such runbook: {', '.join(sorted(unknown))}", file=sys.stderr)
        return 2
    if action == "programs":
        print_programs(names)
        return 0
    # The nodes are in sessions of their own, so only unwinding stops them.
    for number in signal.SIGTERM, signal.SIGHUP:
        signal.signal(number, lambda received, _: sys.exit(128 + received))
    exit_code = 0
    with tempfile.TemporaryDirectory() as programs:
        # Another run may rebuild the binary, so this one uses a copy.
        shutil.copy(os.environ["TIDEMARK_BIN"], Path(programs, "tidemark"))
        for name in names:
            start = time.monotonic()
            try:
                check_page(name, action == "write", Path(programs))
                print(f"ok      {name} ({time.monotonic() - start:.0f} s)")
            except Failure as failure:
                print(f"FAILED  {name}: {failure}")
                exit_code = 1
    return exit_code


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
