"""Reads the one-time code in a mail that a node sent."""

import email
import email.policy
import re


def codes_in(mail: bytes) -> dict[str, str]:
    """Returns the code under the recipient's address, or nothing for a notice."""
    message = email.message_from_bytes(mail, policy=email.policy.default)
    body = message.get_body(("plain",))
    code = re.search(r"(?m)^Code: (\S+)", body.get_content()) if body else None
    return {message["To"].addresses[0].addr_spec: code[1]} if code else {}
