"""A running `tidemark dev`: its settings, its controls and its first person. Not for production."""

import json
from typing import Any
from urllib.request import Request, urlopen

import grpc
from channel import connect
from login import BackEnd, FrontEnd
from tidemark.auth.v1.auth_service_pb2 import VerifyFactorResponse

ADDRESS = "192.0.2.1"
SCOPE = "online-functions"


class Dev:
    def __init__(self, controls: str):
        self.controls = controls
        self.description = self.control("GET", "/")
        self.person = self.description["people"][0]
        self.front_end = FrontEnd(self.connect(self.description["front_end"]))
        self.back_end = BackEnd(self.connect(self.description["back_end"]))

    def connect(self, caller: dict[str, str]) -> grpc.Channel:
        return connect(
            f"dns:///{caller['address']}",
            self.description["server_name"],
            service_config=self.description["service_config"],
            ca=self.description["ca"],
            cert=caller["certificate"],
            key=caller["key"],
        )

    def control(self, method: str, path: str) -> Any:
        with urlopen(Request(self.controls + path, method=method), timeout=120) as response:
            return json.load(response)

    def log_in(self, password: str) -> VerifyFactorResponse:
        user_id = self.person["user_id"]
        pending = self.front_end.begin_login(user_id, self.person["option"], password, ADDRESS)
        # In production, the person reads this code from their app.
        code = self.control("POST", f"/people/{user_id}/code")["code"]
        return self.front_end.verify_factor(pending.login_id, code, ADDRESS)
