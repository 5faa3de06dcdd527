"""Computes an authenticator app's one-time codes (RFC 6238): SHA-1, six digits, 30 seconds."""

import base64
import hmac
import time

CODE_STEP_SECONDS = 30


def code_step() -> int:
    return int(time.time()) // CODE_STEP_SECONDS


def one_time_code(seed: bytes, step: int) -> str:
    digest = hmac.digest(seed, step.to_bytes(8), "sha1")
    return f"{(int.from_bytes(digest[digest[-1] & 15 :][:4]) & 0x7FFFFFFF) % 10**6:06}"


def decode_seed(secret: str) -> bytes:
    """Decodes the secret that tidemark shows, which is Base32 without padding."""
    return base64.b32decode(secret + "=" * (-len(secret) % 8))
