"""A running installation, and the threads that fill its record."""

import html
import json
import re
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from http.client import HTTPException

from identity_bench.processes import BenchError
from year.cli import REFUSED
from year.machines import NODES
from year.waiting import repeating, until

from .clients import PAGES_PATIENCE_S, Clients
from .prometheus import Prometheus
from .record import CODES_PAUSED, GRPC, PAGES, Alerts, Reading, Record
from .site import WEST_FIRST, Site

JOB_PAUSE_S = 8
QUESTION = "Can people log in?"


class Watch:
    def __init__(self, site: Site) -> None:
        self.site = site
        hosts = {site.machines.host(node): f"node {node}" for node in NODES}
        self.record = Record(hosts | {site.machines.host(name): name for name in ("witness", "balancer")})
        self.clients, self.prometheus = Clients(site, self.record), Prometheus(site)

    @contextmanager
    def running(self) -> Iterator[None]:
        """Installs everything, and enters the block once it is healthy."""
        self.site.install()
        self.prometheus.start()
        self.clients.connect()
        if (backup := self.site.run_backup_job()).code:
            raise BenchError(f"the backup job fails without a fault: {backup.stderr}")
        until("Prometheus to reach every target", self.prometheus.reaches_all)
        with ExitStack() as threads:
            threads.callback(self.clients.pool.shutdown)
            threads.enter_context(repeating(self.clients.begin_logins, 1))
            threads.enter_context(repeating(lambda: self.record.truths.append(self.site.truth()), 0.5))
            threads.enter_context(repeating(lambda: self.record.readings.append(self.read_status()), 1))
            threads.enter_context(
                repeating(lambda: self.record.west_readings.append(self.read_from_west()), 2)
            )
            threads.enter_context(repeating(self.read_page, 1))
            threads.enter_context(repeating(self.read_alerts, 1))
            threads.enter_context(repeating(self.is_job_refused, JOB_PAUSE_S))
            until("people to log in", self.people_log_in)
            until("a healthy cluster", self.is_healthy)
            yield

    def is_healthy(self) -> bool:
        status = self.read_status()
        if status.exit_code or status.first_step:
            raise BenchError(f"status exits with {status.exit_code}, and its step is {status.first_step}")
        if alerts := self.prometheus.critical_alerts():
            raise BenchError(f"these alerts fire: {sorted(alerts)}")
        return True

    def people_log_in(self) -> bool:
        """Whether the last two logins of each kind worked. Raises the failure of one that did not."""
        latest = [one for kind in (GRPC, PAGES) for one in self.record.attempts_of(kind)[-2:]]
        if failed := [one for one in latest if one.failure]:
            raise BenchError(f"by {failed[-1].kind}: {failed[-1].failure}")
        return len(latest) == 4 and all(time.time() - one.began < PAGES_PATIENCE_S for one in latest)

    def read_from_west(self) -> Reading:
        return self.read_status(f"--profile={WEST_FIRST}")

    def read_status(self, *flags: str) -> Reading:
        began, result = time.time(), self.site.cli.execute(["status", *flags])
        return Reading(began, time.time(), result.code, json.loads(result.stdout or "{}"))

    def read_page(self) -> None:
        """Records the status page's first answer in the form that `status` gives it."""
        began, page = time.time(), ""
        with suppress(OSError, HTTPException):
            page = self.site.status_page()[2].decode()
        lines = [line.strip() for line in re.sub(r"<[^>]*>", "\n", page).splitlines() if line.strip()]
        text = html.unescape(lines[lines.index(QUESTION) + 1]) if QUESTION in lines else "no answer"
        login = {"state": "yes" if text.startswith("Yes") else "no", "text": text}
        findings = [{"code": CODES_PAUSED}] if CODES_PAUSED in page else []
        document = {"answers": {"login": login}, "findings": findings}
        self.record.page_readings.append(Reading(began, time.time(), 0, document))

    def read_alerts(self) -> None:
        with suppress(BenchError):
            self.record.alerts.append(Alerts(time.time(), self.prometheus.critical_alerts()))

    def is_job_refused(self) -> bool:
        """Runs the backup job. A failure during an outage is no refusal."""
        result = self.site.run_backup_job()
        if is_refused := result.code == REFUSED and "grant" in result.stderr.lower():
            self.record.job_refusals.append(time.time())
        return is_refused
