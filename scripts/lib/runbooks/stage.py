"""What the scenes share: their registry, and the cluster that the pages describe."""

from collections import defaultdict
from collections.abc import Callable
from dataclasses import dataclass
from typing import Protocol

from .site import Site

DRILL = "drill-2030-06-08"
ALWAYS_OPEN = 'zone = "UTC"\nalways_open = true\n'
WEEKDAYS = """zone = "UTC"
[[weekly]]
id = "day"
weekdays = ["Mon", "Tue", "Wed", "Thu", "Fri"]
opens = "08:00"
closes = "20:00"
"""
SATURDAY_DRILL = f"""[[day]]
date = 2030-06-08
title = "Saturday drill"
[[day.session]]
id = "{DRILL}"
centre = "west"
opens = "22:00"
closes = "23:00"
purpose = "drill"
source = "Notice 12"
"""


class Follow(Protocol):
    def __call__(self, heading: str, through: str | None = None) -> None:
        """Runs the page's commands under this heading; see `Reader.follow`."""


Play = Callable[[Site, Follow], None]


@dataclass(frozen=True)
class Scene:
    play: Play
    # The time at which it starts, if its page names dates. That needs libfaketime.
    at: str | None


SCENES: dict[str, list[Scene]] = defaultdict(list)


def scene(page: str, at: str | None = None) -> Callable[[Play], None]:
    """Registers a situation of a page. Each gets an empty site."""
    return lambda play: SCENES[page].append(Scene(play, at))


def create_cluster(
    site: Site, nodes: int = 3, witness: str = "", timetable: str = ALWAYS_OPEN, flags: str = ""
) -> None:
    """Starts a healthy cluster with `nodes` in each centre, one firm, and a verified backup."""
    site.write("timetable.toml", timetable)
    flags += f" --witness {witness}" if witness else ""
    site.cli(
        f"init --dir cluster --nodes {nodes} --port {site.port} --health --operators alice,bob,carol "
        f"--server-name login.example.net --timetable timetable.toml {flags}"
    )
    site.start(*(["witness"] if witness else []), *(str(node + 1) for node in range(2 * nodes)))
    site.wait_until_protected()
    site.cli("participant create C00001 'Harbour Securities'")
    request = site.cli(
        "account create participants/C00001/delegatedAdmins/ADA --title 'Ada Chan' --email ada@example.com "
        "--reason set-up 2>/dev/null"
    )
    site.cli(f"request approve {request.split()[0]} --as bob")
    site.cli("backup take --out hourly.backup --reason hourly")
    site.cli("backup verify hourly.backup --online")


def register_script(site: Site, name: str) -> None:
    site.cli(f"certificate issue script/{name} --dir cluster")
    site.approve(f"caller register cluster/scripts/{name}.pem --limited --reason set-up")


def open_drill(site: Site) -> None:
    """The scene must have started less than 25 minutes before the drill, because approvals expire."""
    site.approve(f"session approve {DRILL}")
    site.set_clocks("2030-06-08 22:00:00")
    site.wait_until_protected()
    site.wait_for("is open|ALREADY", f"tidemark session open {DRILL} --confirm {DRILL}")
    site.wait_for(r"log in\? +Yes, at west")
