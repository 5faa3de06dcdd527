"""Samples the nodes' disk and memory each day, and compares month twelve with month six."""

import json
import os
import re
import statistics
from collections import Counter
from contextlib import suppress

from identity_bench.processes import read_files

from .journal import Check
from .machines import NODES
from .world import World

MONTH_SIX = range(152, 182)
# It ends before a late restore, which starts with empty disks.
MONTH_TWELVE = range(334, 357)
RATIO_MAX = 1.2
MIB = 2**20


class Growth:
    def __init__(self, world: World) -> None:
        self.world = world
        self.samples: dict[int, Counter[str]] = {}

    def sample(self, day: int) -> None:
        """Adds up all nodes. growth.jsonl also has the bytes of each part of the data folder."""
        machines = self.world.machines
        sizes = self.samples[day] = Counter[str]()
        for node in machines.working_nodes():
            status = "".join(read_files(machines.processes[node].pid, "status"))
            sizes["memory"] += 1024 * sum(map(int, re.findall(r"RssAnon:\s+(\d+)", status)))
            data = machines.home(node) / "data"
            for folder, _, files in os.walk(data):
                part = re.sub(r"[-.]e?\d.*", "-*", os.path.relpath(folder, data))
                for file in files:
                    with suppress(FileNotFoundError):
                        size = os.stat(f"{folder}/{file}").st_blocks * 512
                        sizes.update({"disk": size, part: size})
        with (self.world.folder / "growth.jsonl").open("a") as log:
            print(json.dumps({"day": day, **sizes}), file=log)

    def check(self) -> None:
        for kind in ("disk", "memory"):
            six, twelve = (
                statistics.median(sizes[kind] for day, sizes in self.samples.items() if day in month)
                / len(NODES)
                / MIB
                for month in (MONTH_SIX, MONTH_TWELVE)
            )
            text = f"{kind} per node, months six and twelve: {six:.1f} and {twelve:.1f} MiB"
            text += f" ({twelve / six:.2f} times)"
            self.world.journal.info(text)
            self.world.journal.require(twelve <= RATIO_MAX * six, Check.GROWTH, text)
