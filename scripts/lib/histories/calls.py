"""The calls of a history. Each is recorded with its result, and some are retried with the same id."""

import random
import threading
from collections import defaultdict
from collections.abc import Callable, Iterable, Sequence
from typing import Any, cast

import grpc
from identity_bench.provider import PASSWORD
from pool import CallError
from tidemark.account.v1.account_pb2 import ACCOUNT_STATUS_SUSPENDED
from tidemark.admin.v1 import account_service_pb2 as admin
from tidemark.admin.v1.account_service_pb2_grpc import AccountServiceStub
from tidemark.auth.v1 import auth_service_pb2 as auth
from tidemark.auth.v1.auth_service_pb2_grpc import AuthServiceStub
from tidemark.line.v1 import line_pb2
from tidemark.token.v1 import token_service_pb2 as tokens
from tidemark.token.v1.token_service_pb2_grpc import TokenServiceStub
from totp import CODE_STEP_SECONDS, one_time_code
from year.cli import ANY, DEGRADED, DONE, Result
from year.machines import NODES

from .cluster import EAST, WEST, Account, Cluster, MachineAccount
from .history import History, Operation

PROTECTION_HEADER = "tidemark-protection"
MAIN_LINE = ("tidemark-line", "main")
# The chance that a client sends a write again if its outcome is unknown, and how often it does.
RETRY_CHANCE, RETRIES_MAX = 0.6, 2
# The reasons that reveal an account's state. The model checks these rejections like reads.
REJECTIONS = {
    "login": ("ACCESS_ON_HOLD",),
    "logout": ("TOKEN_EXPIRED",),
    "suspend": ("ALREADY_SO",),
    "remove-role": ("ALREADY_SO",),
    "remove-key": ("ALREADY_SO",),
}
LINES = {
    line_pb2.CARRY_FORWARD_CARRIED_FORWARD: "main",
    line_pb2.CARRY_FORWARD_DISCARDED_AT_ROLLOVER: "branch",
}


def role_numbers(roles: Iterable[str]) -> list[int]:
    return sorted(int(role.rpartition("r")[2]) for role in roles)


def send(method: Any, request: object, seconds: float, result: Operation, token: str = "") -> Any:
    """Returns the response, or None. `result` gets the outcome, by the table of the front-end guide."""
    response = None
    try:
        metadata = [("authorization", f"Bearer {token}")] if token else []
        metadata += [MAIN_LINE] if result.get("directed") else []
        response, call = method.with_call(request, timeout=seconds, metadata=metadata)
        headers = dict(call.initial_metadata())
        result["outcome"] = "done"
    except grpc.RpcError as failure:
        call = cast(Any, failure)
        headers = dict((*(call.initial_metadata() or ()), *(call.trailing_metadata() or ())))
        error = CallError(failure.code(), "", headers.get("grpc-status-details-bin", b""), sent=True)
        result["reason"] = error.reason or error.code.name
        if error.reason in REJECTIONS.get(result.get("kind", ""), ()):
            result["outcome"] = "rejected"
        else:
            result["outcome"] = "unknown" if error.outcome_unknown or not error.reason else "refused"
    result["unprotected"] = PROTECTION_HEADER in headers
    return response


def write(
    method_at: Callable[[str], Any], request: object, seconds: float, result: Operation, token: str = ""
) -> Any:
    """Like `send`, but may retry at the same centre. A refusal then leaves the outcome unknown."""
    node = str(result["node"])
    response = send(method_at(node), request, seconds, result, token)
    for retries in range(1, RETRIES_MAX + 1):
        if result["outcome"] != "unknown" or random.random() > RETRY_CHANCE:
            break
        result["retries"] = retries
        other = random.choice(EAST if node in EAST else WEST)
        response = send(method_at(other), request, seconds, result, token)
        if result["outcome"] == "refused":
            result["outcome"] = "unknown"
    return response


class Calls:
    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        people = {account.id: list(account.first_roles) for account in cluster.accounts}
        self.history = History(people, [machine.id for machine in cluster.machine_accounts])
        self.auth = {node: AuthServiceStub(cluster.front[node]) for node in NODES}
        self.back_end = {node: TokenServiceStub(cluster.back[node]) for node in NODES}
        self.operator = {node: AccountServiceStub(cluster.channels.operators[node]) for node in NODES}
        self.lock = threading.Lock()
        # The history names a token by its index here.
        self.tokens: dict[str, list[str]] = {account.id: [] for account in cluster.accounts}
        self.used_steps: defaultdict[str, int] = defaultdict(int)

    def header(self) -> dict[str, Any]:
        return {"request_id": self.cluster.clock.request_id()}

    def unused_step(self, account: Account) -> int | None:
        """A code works once. The previous step's is still accepted, which gives a second login."""
        current = int(self.cluster.clock.now()) // CODE_STEP_SECONDS
        step = max(self.used_steps[account.id] + 1, current - 1)
        return step if step <= current else None

    def log_in(self, node: str, account: Account, seconds: float) -> Operation:
        operation: Operation = {"kind": "login", "account": account.id, "node": int(node)}
        begin = auth.BeginLoginRequest(
            **self.header(), user_id=account.id, option=account.application.option, password=PASSWORD
        )
        # The first call changes nothing that the model has. If it fails, the login never takes effect.
        first: Operation = {"kind": "begin-login", "call": self.history.now()}
        if not (begun := send(self.auth[node].BeginLogin, begin, seconds, first)):
            failed = first | operation | {"outcome": "refused", "return": self.history.now()}
            self.history.operations.append(failed)
            return failed
        with self.lock:
            if not (step := self.unused_step(account)):
                return first
            self.used_steps[account.id] = step
        code = one_time_code(account.seed, step)
        verify = auth.VerifyFactorRequest(**self.header(), login_id=begun.login_id, code=code)
        with self.history.record(operation):
            if response := write(lambda at: self.auth[at].VerifyFactor, verify, seconds, operation):
                with self.lock:
                    operation.update(token=len(self.tokens[account.id]), line=LINES[response.carry_forward])
                    self.tokens[account.id].append(response.access_token)
        return operation

    def log_out(self, node: str, account: Account, token: int, seconds: float) -> Operation:
        operation: Operation = {"kind": "logout", "account": account.id, "node": int(node), "token": token}
        request = auth.LogoutRequest(**self.header())
        with self.history.record(operation):
            secret = self.tokens[account.id][token]
            write(lambda at: self.auth[at].Logout, request, seconds, operation, secret)
        return operation

    def suspend(self, node: str, account: Account | MachineAccount, seconds: float) -> Operation:
        operation: Operation = {"kind": "suspend", "account": account.id, "node": int(node)}
        request = admin.SuspendAccountRequest(**self.header(), name=account.name, reason="history")
        with self.history.record(operation):
            if response := write(lambda at: self.operator[at].SuspendAccount, request, seconds, operation):
                operation["line"] = LINES[response.carry_forward]
        return operation

    def remove_role(
        self, node: str, account: Account, role: int, seconds: float, on_main: bool = False
    ) -> Operation:
        operation: Operation = {"kind": "remove-role", "account": account.id, "node": int(node), "role": role}
        operation["directed"] = on_main
        request = admin.RemoveRoleRequest(
            **self.header(), name=account.name, role=account.role(role), reason="history"
        )
        with self.history.record(operation):
            if response := write(lambda at: self.operator[at].RemoveRole, request, seconds, operation):
                operation["line"] = LINES[response.carry_forward]
        return operation

    def grant_role(self, node: str, account: Account, role: int) -> Operation:
        operation: Operation = {"kind": "grant-role", "account": account.id, "node": int(node), "role": role}
        file = self.cluster.write("roles.csv", f"user_id,role\n{account.id},{account.role(role)}\n")
        return self.approve(
            operation, f"account import-roles {file}", lambda _: f"account import-roles {file}"
        )

    def resume(self, node: str, account: Account) -> Operation:
        operation: Operation = {"kind": "resume", "account": account.id, "node": int(node)}
        return self.approve(
            operation,
            f"account resume {account.name}",
            lambda made: f"request approve {made.json()['request']}",
        )

    def approve(self, operation: Operation, first: str, second: Callable[[Result], str]) -> Operation:
        """Grants access, which takes two operators' signatures, and therefore the CLI."""
        flags = f"--node={operation['node']} --timeout=1s --reason=history"
        made = self.cluster.cli.run(f"{first} {flags} --as=alice", ANY)
        if made.code not in (DONE, DEGRADED):
            return {"outcome": "refused"}
        with self.history.record(operation):
            result = self.cluster.cli.run(f"{second(made)} {flags} --as=bob", ANY)
            code = result.code
            # The exit codes do not tell which step of a command failed, so any failure is unknown.
            operation["reason"] = f"exit code {code}"
            # If the line changed between the two commands, the second approval counts as a first.
            if code in (DONE, DEGRADED) and result.json().get("done", True):
                # Under `async`, the CLI does not warn of what the policy has chosen.
                is_unprotected = code == DEGRADED or self.cluster.protection == "async"
                operation.update(outcome="done", unprotected=is_unprotected)
        return operation

    def read_account(self, node: str, account: Account, seconds: float) -> Operation:
        operation: Operation = {"kind": "read-account", "account": account.id, "node": int(node)}
        request = admin.GetAccountRequest(name=account.name)
        with self.history.record(operation):
            if response := send(self.operator[node].GetAccount, request, seconds, operation):
                operation["suspended"] = response.account.status == ACCOUNT_STATUS_SUSPENDED
                operation["roles"] = role_numbers(response.account.roles)
        return operation

    def check_tokens(
        self, node: str, wanted: Sequence[tuple[Account, int]], seconds: float, is_local: bool = False
    ) -> Operation:
        """Checks one token, or several in a batch. Returns the first one's operation."""
        freshness = tokens.FRESHNESS_LOCAL if is_local else tokens.FRESHNESS_LINEARIZABLE
        operations: list[Operation] = []
        batch = tokens.BatchIntrospectTokensRequest(freshness=freshness)
        for account, token in wanted:
            operations.append(
                {
                    "kind": "check-token",
                    "account": account.id,
                    "node": int(node),
                    "token": token,
                    "local": is_local,
                }
            )
            batch.requests.add(
                access_token=self.tokens[account.id][token],
                portal=account.application.portal,
                scope=account.application.scope,
                freshness=freshness,
            )
        result: Operation = {}
        with self.history.record(*operations):
            if len(wanted) == 1:
                response = send(self.back_end[node].IntrospectToken, batch.requests[0], seconds, result)
                found = response and [response.introspection]
            else:
                response = send(self.back_end[node].BatchIntrospectTokens, batch, seconds, result)
                found = response and response.introspections
            for index, operation in enumerate(operations):
                operation.update(result)
                if response and (one := found[index]).active:
                    line = one.line.line.partition("/")[0]
                    operation.update(
                        active=True, roles=role_numbers(one.roles), line=line, epoch=one.line.epoch
                    )
        return operations[0]
