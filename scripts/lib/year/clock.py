"""The cluster's simulated clock, which runs at real speed between its jumps."""

import time
import uuid
from contextlib import suppress
from datetime import date, datetime
from zoneinfo import ZoneInfo

from pool import CallError, new_request_id
from tidemark.operator.v1 import clock_service_pb2 as clock
from tidemark.operator.v1.clock_service_pb2_grpc import ClockServiceStub

from .machines import Machines
from .rpc import Channels, call_once
from .waiting import until

ZONE = ZoneInfo("Europe/London")


def local(day: date, time_of_day: str) -> float:
    return datetime.fromisoformat(f"{day}T{time_of_day}").replace(tzinfo=ZONE).timestamp()


class Clock:
    def __init__(self, machines: Machines, channels: Channels) -> None:
        self.machines, self.channels = machines, channels
        self.offset = 0.0

    def now(self) -> float:
        return time.time() + self.offset

    def today(self) -> date:
        return datetime.fromtimestamp(self.now(), ZONE).date()

    def text(self, ahead_s: float = 0) -> str:
        return datetime.fromtimestamp(self.now() + ahead_s, ZONE).isoformat(timespec="seconds")

    def request_id(self) -> str:
        return str(
            uuid.UUID(bytes=int(self.now() * 1000).to_bytes(6) + uuid.UUID(new_request_id()).bytes[6:])
        )

    def offsets(self) -> dict[str, float]:
        found = {}
        for node in self.machines.working_nodes():
            with suppress(CallError):
                stub = ClockServiceStub(self.channels.operators[node])
                reading = call_once(stub.GetClock, clock.GetClockRequest())
                found[node] = reading.clock_time.ToMilliseconds() / 1000 - time.time()
        return found

    def read(self) -> None:
        self.offset = max(until("a node's clock", self.offsets).values())

    def advance(self, to: float) -> None:
        """Returns once all ready nodes have reached the time."""
        until("the clock to advance", lambda: self.now() >= to or self.try_advance(to))

    def try_advance(self, to: float) -> bool:
        # Only a node of the branch also advances the branch.
        serving = self.machines.serving()
        for node in sorted(serving) or filter(self.machines.is_ready, self.machines.working_nodes()):
            request = clock.AdvanceClockRequest(request_id=self.request_id())
            request.clock_time.FromMilliseconds(int(to * 1000) + 1)
            with suppress(CallError):
                call_once(ClockServiceStub(self.channels.operators[node]).AdvanceClock, request)
                break

        def agree() -> bool:
            offsets = self.offsets()
            self.offset = max(offsets.values(), default=self.offset)
            return not any(
                self.machines.is_ready(node) for node in offsets if self.offset - offsets[node] > 0.5
            )

        until("the nodes' clocks to agree", agree)
        return self.now() >= to
