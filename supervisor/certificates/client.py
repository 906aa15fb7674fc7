"""Build the requests that carry a certificate's secrets, encrypted for the hosts that read them."""

from __future__ import annotations

import json
from collections.abc import Callable, Sequence
from secrets import token_hex
from types import ModuleType
from typing import TypedDict

from steadlib.about import advise_extra
from steadlib.errors import UsageError
from supervisor.base import clock
from supervisor.certificates.core.documents import ACCOUNT_SECRET, INTERNAL_CA
from supervisor.certificates.messages import SetAuthority
from supervisor.client.sealing import SendRequest, build_secret_request


class SealedFields(TypedDict):
    """The request fields that carry a secret: `key` is its name and `body` its encrypted value."""

    group: str
    key: str
    body: bytes
    revision: int | None


def build_sealed_fields(
    send_request: SendRequest,
    group: str,
    key: str,
    get_secret: Callable[[], str],
    hosts: str | None,
    *,
    command_line: str,
) -> SealedFields:
    """Encrypt a secret and return the fields of the request that stores it.

    `command_line` is the user's command line, which is quoted in the error that asks for a list of
    hosts.
    """
    request = build_secret_request(
        send_request,
        group,
        key,
        get_secret,
        hosts.split(",") if hosts else (),
        command_line=command_line,
    )
    return {"group": request.group, "key": key, "body": request.body, "revision": request.revision}


def import_pem_module() -> ModuleType:
    """Import the PEM module, or raise UsageError if the `certificates` extra is missing."""
    try:
        from supervisor.certificates import pem  # It needs that extra.
    except ImportError:
        raise UsageError(
            "certificates",
            "the required library is not installed",
            next=advise_extra("certificates"),
        ) from None
    return pem


def create_internal_authority(
    send_request: SendRequest, group: str, hosts: str | None, renew: Sequence[str]
) -> SetAuthority:
    """Build the request for a new private CA whose key only the group's hosts can read."""
    pem = import_pem_module()
    key = pem.new_key()
    certificate = pem.create_root_certificate(group, key, clock.wall()).decode()
    text = json.dumps({"key": key.decode(), "certificate": certificate, "seed": token_hex(16)})
    secret_fields = build_sealed_fields(
        send_request,
        group,
        ACCOUNT_SECRET,
        lambda: text,
        hosts,
        command_line=f"stead certificate authority {group} {INTERNAL_CA}",
    )
    return SetAuthority(
        directory=INTERNAL_CA, trust=certificate, renew=list(renew), **secret_fields
    )
