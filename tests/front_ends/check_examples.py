"""Runs the programs of docs/examples against a real cluster, and against scripted failures.

usage: check_examples.py BUILT_EXAMPLES_FOLDER
"""

import json
import os
import re
import shutil
import socket
import subprocess
import sys
import time
import uuid
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

import grpc
from cluster import PASSWORD, WAIT_SECONDS, Cluster, Person, running_cluster
from google.rpc import error_details_pb2, status_pb2
from tidemark.account.v1 import account_pb2 as account


@dataclass
class Outcome:
    status: int
    stdout: str
    stderr: str

    def attempts(self) -> list[tuple[str, str, str]]:
        """Returns the method, the centre and the result of each logged attempt."""
        return re.findall(r"(?m)^(\w+)Request \S+ at (\w+): (\w+)$", self.stderr)

    def request_ids(self) -> list[str]:
        return re.findall(r"(?m)^\w+Request (\S+) at ", self.stderr)


@dataclass
class Example:
    command: list[str]
    cluster: Cluster
    person: Person

    def run(
        self, nodes: dict[str, str], code: Callable[[], str], on_log: Callable[[str], None] = lambda _: None
    ) -> Outcome:
        """Logs in. `code` runs when the example has sent the password and prompts for the code."""
        cluster = self.cluster
        command = [*self.command, self.person.user_id]
        command += [f"--ca={cluster.ca}", f"--cert={cluster.cert}", f"--key={cluster.key}"]
        command += [f"--node={centre}={address}" for centre, address in nodes.items()]
        pipe = subprocess.PIPE
        with subprocess.Popen(
            ["timeout", str(WAIT_SECONDS), *command], stdin=pipe, stdout=pipe, stderr=pipe, text=True
        ) as process:
            assert process.stdin and process.stdout and process.stderr
            stderr = ""
            for line in process.stderr:
                stderr += line
                on_log(line)
                if line in ("Password:\n", "One-time password:\n"):
                    print(PASSWORD if line == "Password:\n" else code(), file=process.stdin, flush=True)
            stdout = process.stdout.read()
        outcome = Outcome(process.returncode, stdout, stderr)
        assert PASSWORD not in stdout + stderr, "the password was printed"
        assert "Traceback" not in stderr, outcome
        return outcome


class ScriptedNode(grpc.GenericRpcHandler):
    """Fails calls with the given errors, in order. `None`, or the end of the list, is a success."""

    def __init__(self, errors: list[tuple[grpc.StatusCode, str] | None]):
        self.errors = errors
        self.requests: list[bytes] = []
        self.times: list[float] = []

    def service(self, handler_call_details: grpc.HandlerCallDetails) -> "grpc.RpcMethodHandler[bytes, bytes]":
        return grpc.unary_unary_rpc_method_handler(self.respond)

    def respond(self, request: bytes, context: grpc.ServicerContext) -> bytes:
        self.requests.append(request)
        self.times.append(time.monotonic())
        error = self.errors.pop(0) if self.errors else None
        if error is None:
            return b""
        code, reason = error
        status = status_pb2.Status()
        if reason:
            status.details.add().Pack(error_details_pb2.ErrorInfo(reason=reason))
            status.details.add().Pack(error_details_pb2.RetryInfo(retry_delay={"nanos": 300_000_000}))
        context.set_trailing_metadata((("grpc-status-details-bin", status.SerializeToString()),))
        context.abort(code, "scripted failure")

    def start(self, example: Example, port: int = 0) -> tuple[grpc.Server, int]:
        node = example.cluster.folder / "cluster/nodes/1"
        identity = ((node / "node.key").read_bytes(), (node / "node.pem").read_bytes())
        server = grpc.server(ThreadPoolExecutor(1), [self])
        port = server.add_secure_port(f"127.0.0.1:{port}", grpc.ssl_server_credentials([identity]))
        server.start()
        return server, port

    def serve(self, example: Example, before: dict[str, str] | None = None) -> Outcome:
        """Runs the example against this node, which is listed after the nodes `before`."""
        server, port = self.start(example)
        try:
            return example.run({**(before or {}), "east": f"127.0.0.1:{port}"}, lambda: "123456")
        finally:
            server.stop(None)


def follows_a_switchover_between_password_and_code(example: Example, old: str, new: str) -> None:
    cluster = example.cluster

    def switch_and_read_code() -> str:
        code = cluster.mailed_code(example.person)
        cluster.run("centre", "switchover", "--to", new, "--confirm", new, "--reason=test")
        return code

    outcome = example.run(cluster.addresses, switch_and_read_code)
    assert outcome.status == 0, outcome
    logged_in = f"logged in as participants/C1/users/{example.person.user_id}\n"
    assert outcome.stdout.startswith(logged_in) and outcome.stdout.endswith("logged out\n"), outcome
    attempts = outcome.attempts()
    succeeded = [(method, centre) for method, centre, result in attempts if result == "OK"]
    assert succeeded == [("BeginLogin", old), ("VerifyFactor", new), ("Logout", new)], outcome
    verify = [attempt[1:] for attempt in attempts if attempt[0] == "VerifyFactor"]
    assert verify[0][0] == old and verify[0][1] != "OK", outcome
    # One id per call, however many attempts it took.
    ids = outcome.request_ids()
    assert len(set(ids)) == len({(attempt[0], id) for attempt, id in zip(attempts, ids, strict=True)}) == 3
    assert all(uuid.UUID(id).version == 7 for id in ids), outcome


def shows_the_reference_for_a_wrong_code(example: Example) -> None:
    def wrong_code() -> str:
        code = example.cluster.mailed_code(example.person)
        return code[:-1] + str((int(code[-1]) + 1) % 10)

    outcome = example.run(example.cluster.addresses, wrong_code)
    assert (outcome.status, outcome.stdout) == (1, ""), outcome
    results = [result for method, _, result in outcome.attempts() if method == "VerifyFactor"]
    assert results == ["CREDENTIALS_REJECTED"], outcome
    assert re.search(r"(?m)^reference: \S+\nsupport: \S", outcome.stderr), outcome


def skips_dead_nodes_at_once(example: Example) -> None:
    # Waiting out the connection timeout at each of them would use up the call's time.
    names = [f"west{number}" for number in range(11)]
    with socket.socket() as dead:
        # Bound but not listening: the port refuses connections, and nobody else can take it.
        dead.bind(("127.0.0.1", 0))
        before = dict.fromkeys(names, f"127.0.0.1:{dead.getsockname()[1]}")
        outcome = ScriptedNode([]).serve(example, before)
    assert outcome.status == 0, outcome
    assert [attempt[1] for attempt in outcome.attempts()] == [*names, "east", "east", "east"], outcome


def reaches_a_node_that_comes_back(example: Example) -> None:
    def start_at_first_failure(line: str) -> None:
        if line.endswith("UNAVAILABLE\n") and not servers:
            servers.append(ScriptedNode([]).start(example, port)[0])

    servers: list[grpc.Server] = []
    with socket.socket() as reserved:
        reserved.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEPORT, 1)
        reserved.bind(("127.0.0.1", 0))
        port = reserved.getsockname()[1]
        outcome = example.run({"east": f"127.0.0.1:{port}"}, lambda: "123456", start_at_first_failure)
    assert servers, outcome
    servers[0].stop(None)
    assert outcome.status == 0, outcome


def retries_with_the_same_message(example: Example) -> None:
    lost = (grpc.StatusCode.DEADLINE_EXCEEDED, "OUTCOME_UNKNOWN")
    node = ScriptedNode([lost, None, (grpc.StatusCode.UNAVAILABLE, "NO_LEADER")])
    outcome = node.serve(example)
    assert outcome.status == 0, outcome
    begin, begin_again, verify, verify_again, _logout = node.requests
    assert begin == begin_again and verify == verify_again, outcome
    assert node.times[1] - node.times[0] >= 0.29, "RetryInfo was ignored"


def does_not_repeat_a_code_that_may_be_spent(example: Example) -> None:
    for lost in (grpc.StatusCode.DEADLINE_EXCEEDED, "OUTCOME_UNKNOWN"), (grpc.StatusCode.UNAVAILABLE, ""):
        node = ScriptedNode([None, lost])
        outcome = node.serve(example)
        assert (outcome.status, len(node.requests)) == (1, 2), outcome
        assert "may have been applied" in outcome.stderr, outcome


def stops_when_the_line_has_changed(example: Example) -> None:
    node = ScriptedNode([(grpc.StatusCode.ABORTED, "LINE_CHANGED")])
    outcome = node.serve(example)
    assert (outcome.status, len(node.requests)) == (1, 1), outcome
    assert "may have been applied" not in outcome.stderr, outcome


def run_grpcurl_guide(cluster: Cluster, person: Person, is_code_right: bool) -> Outcome:
    guide = (Path(__file__).parents[2] / "docs/login/front-end.md").read_text("utf-8")
    script = guide.split("### Try it with grpcurl")[1].split("```")[1].removeprefix("bash")
    variables = {"NODE": cluster.addresses["east"], "USER_ID": person.user_id, "BINARY": cluster.binary}
    with subprocess.Popen(
        ["timeout", str(WAIT_SECONDS), "bash", "-ec", 'tidemark() { "$BINARY" "$@"; }' + script],
        cwd=cluster.folder,
        env={**os.environ, **variables},
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
    ) as process:
        print(PASSWORD, file=process.stdin, flush=True)
        code = cluster.mailed_code(person)
        if not is_code_right:
            code = code[:-1] + str((int(code[-1]) + 1) % 10)
        stdout, stderr = process.communicate(code + "\n")
    return Outcome(process.returncode, stdout, stderr)


def check_grpcurl_guide(cluster: Cluster, person: Person) -> None:
    if not (shutil.which("grpcurl") and shutil.which("jq")):
        print("skipped: the guide's login needs grpcurl and jq (TIDEMARK_INSTALL=yes installs them)")
        return
    outcome = run_grpcurl_guide(cluster, person, is_code_right=True)
    assert outcome.status == 0 and json.loads(outcome.stdout)["accessToken"], outcome
    outcome = run_grpcurl_guide(cluster, person, is_code_right=False)
    assert '"reason": "CREDENTIALS_REJECTED"' in outcome.stderr and "@error" not in outcome.stderr, outcome
    print("ok: the guide's grpcurl login works, and decodes error details")


def main() -> None:
    built = Path(sys.argv[1])
    with running_cluster() as cluster:
        people = cluster.add_people(3, account.CHANNEL_EMAIL)
        check_grpcurl_guide(cluster, people.pop())
        runs = [
            ([sys.executable, str(built / "python/login.py")], "east", "west"),
            (["node", str(built / "typescript/dist/src/login.js")], "west", "east"),
        ]
        examples = []
        for (command, old, new), person in zip(runs, people, strict=True):
            example = Example(command, cluster, person)
            follows_a_switchover_between_password_and_code(example, old, new)
            print(f"ok: {Path(command[1]).name} follows a switchover from {old} to {new}")
            examples.append(example)
        checks = (
            shows_the_reference_for_a_wrong_code,
            skips_dead_nodes_at_once,
            reaches_a_node_that_comes_back,
            retries_with_the_same_message,
            does_not_repeat_a_code_that_may_be_spent,
            stops_when_the_line_has_changed,
        )
        with ThreadPoolExecutor(4) as threads:
            started = [(each, check, threads.submit(check, each)) for check in checks for each in examples]
            for example, check, result in started:
                result.result()
                print(f"ok: {Path(example.command[1]).name} {check.__name__.replace('_', ' ')}")


if __name__ == "__main__":
    main()
