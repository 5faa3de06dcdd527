"""Makes the Python example's calls for the conformance run. client.py describes the protocol."""

import sys

import grpc
from channel import connect
from login import BackEnd, FrontEnd, reason
from tidemark.line.v1.line_pb2 import CarryForward

name, config, ca, *callers = sys.argv[1:]
front, back = (
    connect(target, name, service_config=config, ca=ca, cert=cert, key=key)
    for target, cert, key in (callers[:3], callers[3:])
)
front_end, back_end = FrontEnd(front), BackEnd(back)


def call(method: str, *args: str) -> tuple[object, ...]:
    if method == "BeginLogin":
        pending = front_end.begin_login(*args)
        return pending.login_id, pending.expire_time.seconds
    if method == "VerifyFactor":
        login = front_end.verify_factor(*args)
        return login.access_token, CarryForward.Name(login.carry_forward)
    if method == "IntrospectToken":
        token = back_end.check_token(*args)
        return (token.user_id,) if token.active else ()
    front_end.logout(*args)
    return ()


for line in sys.stdin:
    try:
        print("OK", *call(*line.removesuffix("\n").split("\t")), sep="\t", flush=True)
    except grpc.RpcError as error:
        print(error.code().value[0], reason(error), repr(error.details()), sep="\t", flush=True)
