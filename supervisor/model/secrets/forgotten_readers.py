"""Limit the readers that have disappeared without evidence of their termination.

Such a host may only be switched off. It can be dropped if reader rules have admitted it, because
they admit it again when it returns. This module performs no I/O.
"""

from __future__ import annotations

from collections.abc import Set as AbstractSet
from typing import Final

from supervisor.model.secrets.sealed import PublicKey, SealedSecret

# This many remain readers, so that a warm pool can start while no other reader is running.
FORGOTTEN_KEPT: Final = 64
# With more readers, a record has no room for a fallback, and twice as many fill it.
CROWDED_READERS: Final = 512


def select_surplus(secret: SealedSecret, known_hosts: AbstractSet[PublicKey]) -> set[PublicKey]:
    """Return the readers to drop when rules admit another one."""
    admitted = [reader for reader in secret.list_admitted() if reader not in known_hosts]
    surplus = set(admitted[:-FORGOTTEN_KEPT])
    # Older versions have not recorded which readers the rules admitted.
    others = secret.readers.keys() - known_hosts - set(admitted)
    if len(secret.readers) > CROWDED_READERS and len(others) > FORGOTTEN_KEPT:
        surplus |= others
    return surplus
