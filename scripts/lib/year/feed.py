"""The audit feed, which must deliver every record of the main line through all events."""

import json
from contextlib import suppress

from .journal import Check
from .waiting import until
from .world import World


def supervise(world: World) -> None:
    """Starts the feed unless it runs. It exits whenever no node responds for its timeout."""
    if world.is_upgraded and not world.machines.runs("feed"):
        world.journal.counts["starts of the feed"] += 1
        flags = ("--output=json", "--position-file=cluster/audit.position")
        world.machines.launch("feed", world.cli.binary, "audit", "watch", *flags)


def check(world: World) -> None:
    """Reads up to a new record. None may be missing since the first."""
    marker, sequences = f"X{next(world.numbers)}", set[int]()
    world.cli.change(f"participant create {marker} Firm")
    supervise(world)
    with world.journal.checking(Check.AUDIT), world.machines.log("feed").open("rb") as log:

        def find_marker() -> int | None:
            supervise(world)
            for line in log:
                if not line.endswith(b"\n"):
                    log.seek(-len(line), 1)
                    break
                # The log also has the feed's messages.
                with suppress(ValueError):
                    if (event := json.loads(line))["line"] == "main" and "sequence" in event:
                        sequences.add(event["sequence"])
                        if event["participant"].endswith(marker):
                            return int(event["sequence"])
            return None

        last = until("the feed to deliver a new record", find_marker)
        missing = sorted(set(range(min(sequences), last)) - sequences)
        world.journal.require(
            not missing, Check.AUDIT, f"the feed omits {len(missing)} records: {missing[:5]}"
        )
