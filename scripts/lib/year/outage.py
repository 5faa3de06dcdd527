"""Measures the time in which a session is due, but clients of the load balancer are not served."""

import time
from collections import defaultdict

from pool import CallError
from tidemark.account.v1.account_pb2 import PORTAL_CCMS
from tidemark.auth.v1.auth_service_pb2 import ListLandingOptionsRequest
from tidemark.auth.v1.auth_service_pb2_grpc import AuthServiceStub
from tidemark.token.v1.token_service_pb2 import IntrospectTokenRequest
from tidemark.token.v1.token_service_pb2_grpc import TokenServiceStub

from .journal import Journal
from .rpc import Channels, call_once

PROBE_PAUSE_S = 0.25
PROBE_CALL_S = 1


class OutageMeter:
    def __init__(self, channels: Channels, journal: Journal) -> None:
        self.channels, self.journal = channels, journal
        self.is_due = False
        # Any token that the cluster has issued. Confirming that it has ended needs a quorum too.
        self.token = ""
        self.seconds: dict[str, float] = defaultdict(float)
        self.code_pauses: dict[str, float] = defaultdict(float)

    def add(self, seconds: float) -> None:
        self.seconds[self.journal.event] += seconds

    def is_served(self) -> bool:
        landing = ListLandingOptionsRequest(portal=PORTAL_CCMS)
        check = IntrospectTokenRequest(access_token=self.token, portal=PORTAL_CCMS, scope="online-functions")
        front, back = AuthServiceStub(self.channels.front), TokenServiceStub(self.channels.back)
        try:
            if self.token:
                call_once(back.IntrospectToken, check, seconds=PROBE_CALL_S)
            session = call_once(front.ListLandingOptions, landing, seconds=PROBE_CALL_S).session
        except CallError:
            return False
        return session.open and not session.interrupted

    def probe(self) -> None:
        began = time.monotonic()
        with self.channels.lock:
            if self.is_due and not self.is_served() and self.is_due:
                self.add(time.monotonic() - began + PROBE_PAUSE_S)
