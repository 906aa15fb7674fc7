"""Refuse to pass a value to a host whose identity a token could have chosen.

The declaration pins each listed name to a member ID, and in an unlocked ring any token can rewrite
it. A new reader's ID must therefore be confirmed by SSH, by the file, or by a unique member name.

A *reader* can decrypt a secret. A locked ring needs no such check, because an operator has signed
its *declaration*, the file as the ring stores it.
"""

from __future__ import annotations

from collections.abc import Collection

from stead.plan.placement import list_namesakes
from stead.plan.secrets.inputs import Inputs
from steadlib.errors import DeniedError


def check_identities(
    inputs: Inputs, subject: str, new_readers: Collection[str]
) -> tuple[DeniedError, ...]:
    if inputs.state.facts.is_locked or not new_readers:
        return ()
    return tuple(
        DeniedError(
            subject,
            f"cannot include {key}, because that name does not identify one member",
            next="apply the file over SSH, or list the host by its member ID",
        )
        for key, host in inputs.declaration.hosts.items()
        if host.member_id in new_readers
        and key not in inputs.verified_hosts
        and list_namesakes(key, inputs.state) != [host.member_id]
    )
