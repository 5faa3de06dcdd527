"""Samples the nodes' disk and memory, and compares month twelve with month six."""

import json
import os
import re
import statistics
import time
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
# A node keeps 19 MiB per core for ten real seconds after it hashes a password. Without a rest, its
# memory would depend on how fast the days pass.
REST_S = 13
# The days between the samples that are compared.
EVERY_DAYS = {"disk": 3, "memory": 6}


class Growth:
    def __init__(self, world: World) -> None:
        self.world = world
        self.samples: dict[int, Counter[str]] = {}

    def sample(self, day: int) -> None:
        """Adds up all nodes. growth.jsonl also has the bytes of each part of the data folder."""
        if day % EVERY_DAYS["disk"]:
            return
        if day % EVERY_DAYS["memory"] == 0 and (day in MONTH_SIX or day in MONTH_TWELVE):
            time.sleep(REST_S)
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
        for kind, every in EVERY_DAYS.items():
            six, twelve = (
                statistics.median(self.samples[day][kind] for day in month if day % every == 0)
                / len(NODES)
                / MIB
                for month in (MONTH_SIX, MONTH_TWELVE)
            )
            text = f"{kind} per node, months six and twelve: {six:.1f} and {twelve:.1f} MiB"
            text += f" ({twelve / six:.2f} times)"
            self.world.journal.info(text)
            self.world.journal.require(twelve <= RATIO_MAX * six, Check.GROWTH, text)
