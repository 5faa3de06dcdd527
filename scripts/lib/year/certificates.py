"""Certificates that live for minutes of real time, and the timer that renews them."""

import shutil
import signal
import threading
from pathlib import Path

from .cli import ALREADY, DONE, Cli
from .journal import Check, Journal
from .machines import HEALTH, Machines

TIMER_PAUSE_S = 10
# Each holder's file, and the process that uses it.
SHORT_LIVED = {
    "node/2": ("nodes/2/node.pem", "2"),
    "node/5": ("nodes/5/node.pem", "5"),
    "front-end/web-1": ("front-ends/web-1.pem", "portal"),
}


class RenewalTimer:
    def __init__(self, machines: Machines, cli: Cli, journal: Journal) -> None:
        self.machines, self.cli, self.journal = machines, cli, journal
        # Held by anything else that changes the cluster folder's certificates.
        self.lock = threading.RLock()
        self.is_wanted, self.is_enabled = True, False
        self.unloaded: set[str] = set()
        shutil.copy(Path(__file__).with_name("sign-certificate"), machines.folder)

    def enable(self) -> None:
        if self.is_wanted:
            self.renew("")
            self.is_enabled = True

    def tick(self) -> None:
        if self.is_enabled:
            with self.journal.checking(Check.PROCEDURE):
                self.renew("--if-due")

    def renew(self, flags: str) -> None:
        with self.lock:
            files = {process: self.machines.cluster / file for file, process in SHORT_LIVED.values()}
            before = {process: file.read_bytes() for process, file in files.items()}
            command = (
                f"certificate renew {' '.join(SHORT_LIVED)} --dir=cluster --sign-with=./sign-certificate"
            )
            self.cli.run(f"{command} {flags}", (DONE, ALREADY))
            renewed = {process for process, file in files.items() if file.read_bytes() != before[process]}
            self.journal.counts["certificates renewed"] += len(renewed)
            self.unloaded |= renewed
            for process in sorted(self.unloaded - self.machines.broken):
                # Like systemd, reload a node only once it has started.
                if process == "portal" or self.machines.get(process, HEALTH, "/livez") is not None:
                    self.machines.send(signal.SIGHUP, process)
                    self.unloaded.remove(process)
