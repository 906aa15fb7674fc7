"""Store a new secret, encrypting it before it leaves this process."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from functools import partial

from supervisor.client.sealing import build_secret_request
from supervisor.client.sending import send
from supervisor.model.messages.config import ApplySecret


def store_secret(
    root: str | None, targets: Iterable[Sequence[str]], value: str, hosts: Sequence[str] = ()
) -> None:
    """Store the same secret value under each of the given (group, key) pairs.

    `hosts` lists the hosts that may read the secret. If it is empty, the readers stay unchanged.
    """
    for group, key in targets:
        sealed = build_secret_request(partial(send, root), group, key, lambda: value, hosts)
        send(
            root,
            ApplySecret(
                group=sealed.group,
                key=key,
                body=sealed.body,
                revision=sealed.revision,
                has_default_readers=sealed.has_default_readers,
                wait_s=0,
            ),
            shown=False,
        )
