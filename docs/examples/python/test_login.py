"""Logs in through a drill and a takeover, at a `tidemark dev` of the test's own."""

import json
import os
import subprocess
from collections.abc import Iterator
from itertools import takewhile

import grpc
import pytest
from dev import ADDRESS, SCOPE, Dev
from login import reason
from tidemark.line.v1.line_pb2 import CARRY_FORWARD_DISCARDED_AT_ROLLOVER


@pytest.fixture
def dev() -> Iterator[Dev]:
    command = [os.environ.get("TIDEMARK_BIN", "tidemark"), "dev", "--port", "0", "--output", "json"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
        try:
            # It prints its description once it is ready.
            lines = takewhile(lambda line: line != "}\n", process.stdout or ())
            yield Dev(json.loads("".join(lines) + "}")["controls"])
        finally:
            process.terminate()


def test_people_log_in_through_a_drill_and_a_takeover(dev: Dev) -> None:
    def is_active(token: str) -> bool:
        return dev.back_end.check_token(token, SCOPE).active

    with pytest.raises(grpc.RpcError) as refused:
        dev.log_in("a wrong password")
    assert reason(refused.value) == "CREDENTIALS_REJECTED"

    # A drill is served by the other centre, and its logins end with it.
    dev.control("POST", "/drill/begin")
    in_drill = dev.log_in(dev.person["password"])
    assert in_drill.carry_forward == CARRY_FORWARD_DISCARDED_AT_ROLLOVER
    assert is_active(in_drill.access_token)
    dev.control("POST", "/drill/end")
    assert not is_active(in_drill.access_token)

    # A takeover logs nobody out.
    before = dev.log_in(dev.person["password"])
    dev.control("POST", "/centres/east/lose")
    assert is_active(before.access_token)
    after = dev.log_in(dev.person["password"])
    assert is_active(after.access_token)
    dev.front_end.logout(after.access_token, ADDRESS)
    assert not is_active(after.access_token)
