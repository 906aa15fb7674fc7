"""Limit the readers that have disappeared without evidence of their termination.

Such a host may only be switched off. It can be dropped if reader rules have admitted it, because
they admit it again when it returns.
"""

from __future__ import annotations

from collections.abc import Set as AbstractSet
from typing import Final

from steadlib.limits import RING_FILE_MAX
from steadlib.wire import encode
from supervisor.model.secrets.sealed import SPARE_BYTES, PublicKey, SealedSecret

# This many remain readers, so that a warm pool can start while no other reader is running.
FORGOTTEN_KEPT: Final = 64


def select_surplus(secret: SealedSecret, known_hosts: AbstractSet[PublicKey]) -> set[PublicKey]:
    """Return the readers to drop when rules admit another one."""
    admitted = [reader for reader in secret.list_admitted() if reader not in known_hosts]
    surplus = set(admitted[:-FORGOTTEN_KEPT])
    # Older versions have not recorded which readers the rules admitted.
    others = secret.readers.keys() - known_hosts - set(admitted)
    if len(others) > FORGOTTEN_KEPT and _is_full(secret):
        surplus |= others
    return surplus


def _is_full(secret: SealedSecret) -> bool:
    return len(encode(secret.without_history().to_fields())) > RING_FILE_MAX - SPARE_BYTES
