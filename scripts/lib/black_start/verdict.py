"""Compares what each client experienced with the limits. It reads only the record."""

from dataclasses import dataclass
from itertools import pairwise

from .record import BALANCER, DIRECT, PORTAL, ClientName, Record

LIMIT_SECONDS = {BALANCER: 10, PORTAL: 10, DIRECT: 40}
OWN_PARTS = {BALANCER: ["balancers"], PORTAL: ["portals"], DIRECT: []}


def last_needed_part(record: Record, route: str) -> str:
    """The primary needs one more site. The secondary cannot take over, because it has restarted."""

    def back(part: str) -> float:
        return record.events[f"{part} back"]

    return max(["dns", "keys", "east", min("west", "witness", key=back), *OWN_PARTS[route]], key=back)


@dataclass(frozen=True)
class Outcome:
    client: ClientName
    last_part: str
    # The times without a confirmed token, from that part's return to the end of the run.
    stalls: list[tuple[float, float]]
    is_served_early: bool
    last_failure: str

    @classmethod
    def from_record(cls, record: Record, client: ClientName) -> Outcome:
        part, successes = last_needed_part(record, client.route), record.successes(client)
        due, end = record.events[f"{part} back"], record.events["end"]
        failures = [check.failure for check in record.checks[client] if check.failure and check.ended < end]
        return cls(
            client,
            part,
            list(pairwise([due, *(at for at in successes if due < at < end), end])),
            any(record.events["cut"] < at < record.events[f"{part} on"] for at in successes),
            failures[-1] if failures else "none",
        )

    def has_recovered(self) -> bool:
        return len(self.stalls) > 1

    def long_stalls(self) -> list[tuple[float, float]]:
        return [
            (began, ended) for began, ended in self.stalls if ended - began > LIMIT_SECONDS[self.client.route]
        ]

    def problems(self) -> list[str]:
        due, found = self.stalls[0][0], []
        if self.is_served_early:
            found.append(f"was served without {self.last_part}, so its time counts from the wrong part")
        if not self.has_recovered():
            return [*found, f"was never served again; last failure: {self.last_failure}"]
        return found + [
            f"was not served from {began - due:.1f} s to {ended - due:.1f} s after {self.last_part} returned"
            for began, ended in self.long_stalls()
        ]

    def row(self) -> str:
        first, *later = (ended - began for began, ended in self.stalls)
        recovery, stall = (f"{first:.1f} s", f"{max(later):.1f} s") if later else ("never", "-")
        return table_row(
            str(self.client), self.last_part, recovery, stall, f"{LIMIT_SECONDS[self.client.route]} s"
        )


def table_row(client: str, part: str, recovery: str, stall: str, limit: str) -> str:
    return f"{client:25}{part:18}{recovery:>12}{stall:>22}{limit:>7}"


def outcomes(record: Record) -> list[Outcome]:
    clients = sorted(record.checks, key=lambda client: (client.route, client.label))
    return [Outcome.from_record(record, client) for client in clients]


def report(record: Record) -> bool:
    """Prints each client's times and every problem. Returns whether there was none."""
    found = outcomes(record)
    problems = [f"{outcome.client} {problem}" for outcome in found for problem in outcome.problems()]
    print(table_row("client", "last needed part", "served after", "longest later stall", "limit"))
    print("\n".join([*(outcome.row() for outcome in found), *(f"FAILED: {it}" for it in problems)]))
    return bool(found) and not problems
