"""The steps that scripts/black-start runs.

plan SEED WAIT_SECONDS_MAX          prints the kind of loss, and then each wait with its part
accounts                            prints the people to import
clients FOLDER RECORD LANGUAGE…     runs the clients
await RECORD SECONDS                waits until every client is served again
verdict RECORD                      prints the times, and fails if one is over its limit
"""

import sys
import time
from pathlib import Path

from .clients import people, run_clients
from .plan import Plan
from .record import Record
from .verdict import report


def await_service(path: Path, seconds: int) -> bool:
    began = time.time()
    while time.time() < began + seconds:
        time.sleep(1)
        record = Record.read(path)
        if all(max(record.successes(client), default=0) > began for client in record.checks):
            return True
    return False


def main(arguments: list[str]) -> bool:
    match arguments:
        case ["plan", seed, wait_seconds_max]:
            plan = Plan.from_seed(int(seed), int(wait_seconds_max))
            print(plan.loss)
            print("\n".join(f"{wait} {part}" for wait, part in plan.steps))
        case ["accounts"]:
            print(people().csv(), end="")
        case ["clients", folder, record, *languages]:
            run_clients(Path(folder), Path(record), languages)
        case ["await", record, seconds]:
            return await_service(Path(record), int(seconds))
        case ["verdict", record]:
            return report(Record.read(Path(record)))
        case _:
            sys.exit(__doc__)
    return True


if __name__ == "__main__":
    sys.exit(0 if main(sys.argv[1:]) else 1)
