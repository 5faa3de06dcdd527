"""Logs a person in at `tidemark dev`, checks the token and logs out."""

import os
import sys

import grpc
from dev import ADDRESS, SCOPE, Dev
from login import reason

dev = Dev(os.environ.get("CONTROLS", "http://127.0.0.1:8401"))
try:
    login = dev.log_in(dev.person["password"])
    print(f"logged in as {login.account}")
    print(f"the token belongs to {dev.back_end.check_token(login.access_token, SCOPE).user_id}")
    dev.front_end.logout(login.access_token, ADDRESS)
    print("logged out")
except grpc.RpcError as error:
    sys.exit(f"{reason(error) or error.code().name}: {error.details()}")
