"""The plumbing: a channel with mutual TLS and tidemark's service config, and request ids."""

import secrets
import time
import uuid
from pathlib import Path

import grpc


def connect(
    target: str, server_name: str, *, service_config: str, ca: str, cert: str, key: str
) -> grpc.Channel:
    """Opens a channel to a target such as `dns:///login.example.com:7443`. Keep it for all calls.

    `server_name` is the name in every node's certificate. The other arguments are paths.
    """
    tls = grpc.ssl_channel_credentials(*(Path(path).read_bytes() for path in (ca, key, cert)))
    options = [
        ("grpc.ssl_target_name_override", server_name),
        ("grpc.service_config", Path(service_config).read_text()),
        # A centre that loses power closes no connection. Pings notice that within a call's 30 s.
        ("grpc.keepalive_time_ms", 10_000),
        ("grpc.keepalive_timeout_ms", 5_000),
        ("grpc.http2.ping_timeout_ms", 5_000),
        ("grpc.http2.max_pings_without_data", 0),
    ]
    return grpc.secure_channel(target, tls, options)


def new_request_id() -> str:
    """Returns a UUIDv7. Python 3.14 has this as `uuid.uuid7()`."""
    unix_ms = time.time_ns() // 1_000_000
    high = (unix_ms << 16) | (7 << 12) | secrets.randbits(12)
    low = (0b10 << 62) | secrets.randbits(62)
    return str(uuid.UUID(int=(high << 64) | low))
