"""Helpers for the certificate commands that store a sealed secret.

A sealed secret is encrypted so that only selected hosts can read it.
"""

from __future__ import annotations

from collections.abc import Callable
from importlib import import_module
from types import ModuleType
from typing import TypedDict

import click

from steadlib.about import advise_extra
from steadlib.errors import UsageError
from supervisor.cli.configuration.config_secret import build_secret_request
from supervisor.client.sealing import SendRequest

for_option = click.option(
    "--for",
    "hosts",
    metavar="HOST,HOST",
    help=(
        "Hosts that can read the private keys [default: the hosts that can read the group's "
        "secrets]."
    ),
)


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
        return import_module("supervisor.certificates.pem")
    except ImportError:
        raise UsageError(
            "certificates",
            "the required library is not installed",
            next=advise_extra("certificates"),
        ) from None
