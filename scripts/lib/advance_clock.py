"""Advances a cluster's simulated clock, and prints the seconds by which it was past that time.

It serves `scripts/bench-drill --unused`.

usage: scripts/examples python scripts/lib/advance_clock.py CLUSTER_FOLDER UNIX_SECONDS
"""

import sys
import tomllib
import uuid
from pathlib import Path

import grpc
from tidemark.operator.v1 import clock_service_pb2 as clock
from tidemark.operator.v1.clock_service_pb2_grpc import ClockServiceStub

CALL_S = 30


def main(folder: Path, to: int) -> None:
    profile = tomllib.loads((folder / "profile.toml").read_text())
    files = ("ca/peer.pem", "operators/alice.key", "operators/alice.pem")
    tls = grpc.ssl_channel_credentials(*((folder / file).read_bytes() for file in files))
    options = [("grpc.ssl_target_name_override", profile["server_name"])]
    stub = ClockServiceStub(grpc.secure_channel(profile["node"][0]["operator"], tls, options))
    now_ms = stub.GetClock(clock.GetClockRequest(), timeout=CALL_S).clock_time.ToMilliseconds()
    print(now_ms / 1000 - to)
    if now_ms >= to * 1000:
        return
    request_id = uuid.UUID(bytes=now_ms.to_bytes(6) + uuid.uuid7().bytes[6:])
    request = clock.AdvanceClockRequest(request_id=str(request_id))
    request.clock_time.FromSeconds(to)
    stub.AdvanceClock(request, timeout=CALL_S)


main(Path(sys.argv[1]), int(sys.argv[2]))
