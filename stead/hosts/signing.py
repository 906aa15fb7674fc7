"""Sign the requests that a command sends to a locked ring through a host's agent.

An agent asks for each signature. It could ask for anything, so it gets one only for the request
that the client has sent, or for the certificate authority that the client has chosen.
"""

from __future__ import annotations

from typing import Any

from stead.hosts.operations import ChooseAuthority, Forward
from stead.hosts.protocol import Operation, SignatureRequest
from supervisor.base.control.signed import NO_KEY, Fields
from supervisor.certificates.core.documents import AUTHORITIES
from supervisor.certificates.messages import SetAuthority, StageAuthority
from supervisor.model.lock.grants import LOCAL_TARGET, hash_request
from supervisor.ring.lock.client import sign_request


def is_sent_request(operation: Forward, fields: Fields) -> bool:
    """Return whether an agent asks to sign exactly the request that it was to forward."""
    sent = {"by": fields.get("by"), "command": operation.command, **operation.fields}
    return hash_request(fields) == hash_request(sent)


def is_chosen_authority(choice: ChooseAuthority, fields: Fields) -> bool:
    """Return whether an agent asks to sign a choice. It has created the account by itself."""
    request_type = StageAuthority if choice.version else SetAuthority
    expected = {
        "command": request_type.command_name(),
        "group": choice.group,
        "directory": AUTHORITIES.get(choice.authority, choice.authority),
    }
    return all(fields.get(name) == value for name, value in expected.items())


def may_sign(operation: Operation[Any], fields: Fields) -> bool:
    if isinstance(operation, ChooseAuthority):
        return is_chosen_authority(operation, fields)
    return isinstance(operation, Forward) and is_sent_request(operation, fields)


def sign_forwarded(operation: Operation[Any], request: SignatureRequest) -> bytes:
    if not may_sign(operation, request.fields):
        return NO_KEY
    return sign_request(request.challenge, request.fields, target=LOCAL_TARGET)
