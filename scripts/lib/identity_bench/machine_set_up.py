"""Creates machines as a firm does, because they cannot be imported.

The firm's only administrator requests each change by gRPC, and an operator approves it. This module
needs the Python of `scripts/examples python`. scripts/histories imports it, and the benchmark runs it.
"""

import json
import os
import sys
import time
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

import grpc
from pool import new_request_id
from tidemark.admin.v1 import change_request_service_pb2 as changes
from tidemark.admin.v1.account_service_pb2 import GetAccountRequest
from tidemark.admin.v1.account_service_pb2_grpc import AccountServiceStub
from tidemark.admin.v1.change_request_service_pb2_grpc import ChangeRequestServiceStub
from tidemark.auth.v1 import auth_service_pb2 as auth
from tidemark.auth.v1.auth_service_pb2_grpc import AuthServiceStub
from totp import CODE_STEP_SECONDS, one_time_code
from year.rpc import OPTIONS, call

from .processes import run
from .provider import PASSWORD

APPROVALS_AT_ONCE = 4


@dataclass
class Administrator:
    """The only administrator of a firm, who has an app and `PASSWORD`."""

    user_id: str
    seed: bytes
    front_end: grpc.Channel
    # Approves the change request with this name, as an operator.
    approve: Callable[[str], object]
    # Both follow the cluster's clock.
    now: Callable[[], float] = time.time
    request_id: Callable[[], str] = new_request_id

    def log_in(self) -> str:
        service = AuthServiceStub(self.front_end)
        begin = auth.BeginLoginRequest(
            request_id=self.request_id(), user_id=self.user_id, option="dms-otp-security", password=PASSWORD
        )
        login_id = call(service.BeginLogin, begin).login_id
        code = one_time_code(self.seed, int(self.now()) // CODE_STEP_SECONDS)
        verify = auth.VerifyFactorRequest(request_id=self.request_id(), login_id=login_id, code=code)
        return call(service.VerifyFactor, verify).access_token

    def create_machines(self, public_keys: Mapping[str, Sequence[str]]) -> dict[str, str]:
        """Takes each machine's resource name and PEM keys, and returns its `client_id`."""
        token = self.log_in()

        def change(name: str, act: changes.ChangeAct) -> None:
            request = changes.CreateChangeRequestRequest(
                request_id=self.request_id(), account=name, act=act, reason="set-up"
            )
            made = call(ChangeRequestServiceStub(self.front_end).CreateChangeRequest, request, token)
            self.approve(made.name)

        def create(name: str) -> str:
            first, *others = (changes.NewMachineKey(public_key=pem) for pem in public_keys[name])
            change(name, changes.ChangeAct(create=changes.NewAccount(title="Batch job", key=first)))
            for key in others:
                change(name, changes.ChangeAct(add_key=key))
            found = call(AccountServiceStub(self.front_end).GetAccount, GetAccountRequest(name=name), token)
            return found.account.client_id

        with ThreadPoolExecutor(APPROVALS_AT_ONCE) as pool:
            return dict(zip(public_keys, pool.map(create, public_keys), strict=True))


def main(folder: Path, binary: str, port: str) -> None:
    """Creates the machines of FOLDER/machines.json in FOLDER/cluster, and prints their client ids."""
    files = ("ca/peer.pem", "front-ends/web-1.key", "front-ends/web-1.pem")
    tls = grpc.ssl_channel_credentials(*((folder / "cluster" / file).read_bytes() for file in files))
    env = os.environ | {"TIDEMARK_PROFILE": str(folder / "cluster/profile.toml")}

    def approve(name: str) -> None:
        run(binary, "request", "approve", name, "--reason=benchmark", "--as=alice", env=env)

    client_ids: dict[str, str] = {}
    with grpc.secure_channel(f"127.0.0.1:{port}", tls, OPTIONS) as channel:
        for firm in json.loads((folder / "machines.json").read_text()):
            maker = Administrator(firm["administrator"], bytes.fromhex(firm["seed"]), channel, approve)
            client_ids |= maker.create_machines(firm["machines"])
    json.dump(client_ids, sys.stdout)
