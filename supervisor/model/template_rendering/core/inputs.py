"""Record the inputs of a rendering, to decide whether a change requires a restart.

A package's configuration schema can mark a key as `reload`, which means that the key can change
without a restart. Inputs are recorded only for packages that mark some keys. They are stored as
digests, because some values are secret and they only need to be compared. The `reload` keys are
omitted, so two sets of inputs are equal if they differ only in keys that need no restart.

The data of other members is stored as one digest. If it has changed as well as the configuration,
either could have changed a file. If there are too many keys for the service's record, they share
one digest, and the restart reason cannot name them.
"""

from __future__ import annotations

import hashlib
import json
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Final

from hart.config.schema import unmarked
from steadlib.limits import KIB
from supervisor.base.text import to_serializable

# The maximum size of the keys and digests in a service's record, which is written on every start.
INPUTS_MAX_BYTES: Final = 32 * KIB
COMBINED_KEY = "its configuration"  # The name of the shared digest, as shown in a restart reason.


@dataclass(frozen=True, slots=True, kw_only=True)
class RenderInputs:
    """Digests of the values from which a service's files were rendered.

    `keys` maps each dotted key that is not marked `reload` to a digest. `others` is one digest of
    all other data.
    """

    keys: Mapping[str, str]
    others: str

    def to_table(self) -> dict[str, object]:
        """Serialize the inputs for the service's record."""
        return {"others": self.others, "keys": dict(self.keys)}

    @classmethod
    def parse(cls, table: object) -> RenderInputs | None:
        """Parse the inputs from a service's record, or return None if it has none."""
        if not isinstance(table, Mapping):
            return None
        return cls(
            keys={str(key): str(digest) for key, digest in dict(table.get("keys", {})).items()},
            others=str(table.get("others", "")),
        )


def compute_render_inputs(
    config: Mapping[str, object], reload_keys: frozenset[str] | set[str], other_data: object
) -> RenderInputs | None:
    """Compute the render inputs, or return None if no key is marked `reload`.

    `others` must have a stable `repr()`.
    """
    if not reload_keys:
        return None
    restart_values = unmarked(config, reload_keys)  # The values of all other dotted keys.
    keys = {
        key: _digest(json.dumps(to_serializable(value), sort_keys=True))
        for key, value in restart_values.items()
    }
    if sum(len(key.encode()) + len(digest) for key, digest in keys.items()) > INPUTS_MAX_BYTES:
        keys = {COMBINED_KEY: _digest(json.dumps(keys, sort_keys=True))}
    return RenderInputs(keys=keys, others=_digest(repr(other_data)))


def find_changed_keys(before: RenderInputs, after: RenderInputs) -> list[str]:
    """Return the changed keys that are not marked `reload`."""
    return sorted(
        key for key in {*before.keys, *after.keys} if before.keys.get(key) != after.keys.get(key)
    )


def _digest(text: str) -> str:
    return hashlib.blake2b(text.encode(), digest_size=8).hexdigest()
