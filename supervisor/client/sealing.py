"""Encrypt a secret's value in a client, so that the supervisor receives only ciphertext.

Every client seals through `seal_value`, which needs a resolved, non-empty list of readers. A caller
obtains that list in one of two ways:

- `fetch_named_readers` resolves the hosts that the caller names.
- `fetch_present_readers` asks who reads the secret now. The responding host may not have heard of
  a recent removal, so a command that also changes the readers must name them instead.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence

from msgspec import Struct

from steadlib.cli.console import say
from steadlib.errors import UsageError
from supervisor.base import clock
from supervisor.client.login_name import get_login_name
from supervisor.model.messages.config import GetSecretRecipients, SecretRecipients, StoreSecret

SendRequest = Callable[[GetSecretRecipients], SecretRecipients]


class Readers(Struct, frozen=True, kw_only=True):
    """The hosts for which a value is to be encrypted."""

    group: str  # The group's full name, even if the caller has named only its service.
    public_keys: tuple[bytes, ...]
    names: tuple[str, ...]
    revision: int  # The revision of the secret's record when the readers were resolved.
    are_named: bool  # Whether the caller has chosen them.


def fetch_named_readers(send: SendRequest, group: str, key: str, hosts: Sequence[str]) -> Readers:
    """Resolve member names, member IDs and hexadecimal public keys."""
    if not hosts:
        raise UsageError(
            f"secret {key} of {group}",
            "would not be readable by any host",
            next="name at least one host that may read it",
        )
    return _fetch_readers(send, GetSecretRecipients(group=group, key=key, hosts=list(hosts)))


def fetch_present_readers(
    send: SendRequest, group: str, key: str, *, command_line: str | None = None
) -> Readers:
    """Return the readers of the stored value, or else those of the group's newest secret.

    If there are none, the error suggests `command_line` with a list of hosts.
    """
    request = GetSecretRecipients(group=group, key=key, command_line=command_line)
    return _fetch_readers(send, request)


def _fetch_readers(send: SendRequest, request: GetSecretRecipients) -> Readers:
    reply = send(request)
    return Readers(
        group=reply.group or request.group,
        public_keys=tuple(map(bytes.fromhex, reply.readers)),
        names=tuple(reply.hosts),
        revision=reply.revision,
        are_named=bool(request.hosts),
    )


def seal_value(key: str, value: str, readers: Readers, *, by: str, at: float) -> StoreSecret:
    """Encrypt a value, and return the request that stores it unless the secret has changed."""
    from supervisor.model.secrets import sealed  # This loads libsodium, which is slow.

    secret = sealed.seal(readers.group, key, value, readers.public_keys, by=by, at=at)
    return StoreSecret(
        group=readers.group,
        key=key,
        body=secret.encode_body(),
        revision=readers.revision,
        has_default_readers=not readers.are_named,
    )


def build_secret_request(
    send_request: SendRequest,
    group: str,
    key: str,
    get_value: Callable[[], str],
    hosts: Sequence[str],
    *,
    command_line: str | None = None,
) -> StoreSecret:
    """Encrypt a secret and build the request that stores it.

    The supervisor is first asked which hosts may read the secret. Only then is `get_value` called,
    and its result is encrypted for those hosts. `hosts` holds the values of the option `--for`,
    without which the secret keeps its readers.

    `command_line` is quoted in an error that asks for a list of hosts. It defaults to
    `config apply --secret`.
    """
    if hosts:
        readers = fetch_named_readers(send_request, group, key, hosts)
    else:
        readers = fetch_present_readers(send_request, group, key, command_line=command_line)
    request = seal_value(key, get_value(), readers, by=get_login_name(), at=clock.wall())
    say(f"{key} is encrypted for {', '.join(readers.names)}")
    return request
