"""The description of a build's inputs, and the cache key that follows from it."""

from __future__ import annotations

import json
from collections.abc import Mapping
from hashlib import blake2b
from typing import Final, NamedTuple

from msgspec import Struct

# Raise this number when keys start to cover a new input, so that older entries are not found.
KEY_FORMAT: Final = 4


class FileState(NamedTuple):
    """An input file. Unlike `digest`, `stamp` changes whenever the file is written."""

    mode: int
    digest: str
    stamp: str
    is_attested: bool  # Whether the file counts toward the digest that the provenance publishes.


class Description(Struct, frozen=True, kw_only=True):
    """The inputs of a build. `unknown` explains why they are incomplete, or is empty."""

    files: Mapping[str, FileState]
    settings: Mapping[str, str]
    tools: Mapping[str, str]
    unknown: str = ""

    @property
    def entries(self) -> dict[str, str]:
        """The value of each input, by the name that messages use for it."""
        return {
            **{f"file {name}": f"{file.mode:o} {file.digest}" for name, file in self.files.items()},
            **{f"host tool {name}": version for name, version in self.tools.items()},
            **self.settings,
        }

    @property
    def key(self) -> str | None:
        return None if self.unknown else hash_value([KEY_FORMAT, self.entries])

    @property
    def attested_digest(self) -> str:
        """The digest of the files for the provenance, which does not depend on the umask."""
        return hash_value(
            {
                name: [file.mode & 0o100, file.digest]
                for name, file in self.files.items()
                if file.is_attested
            }
        )


def hash_value(value: object, *, key: bytes = b"") -> str:
    return blake2b(json.dumps(value, sort_keys=True).encode(), digest_size=32, key=key).hexdigest()


def list_changes(before: Mapping[str, str], after: Mapping[str, str]) -> list[str]:
    """Return the names of the entries that were added, removed or changed."""
    return sorted(name for name in {*before, *after} if before.get(name) != after.get(name))
