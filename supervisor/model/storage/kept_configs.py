"""Keep the configurations that a service runs or may roll back to.

The ring prunes its history regardless of what members need, so each service saves these documents
next to its record, in `<name>.configs` with mode 0600.
"""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path

from msgspec import Struct

from steadlib.errors import SteadError
from steadlib.files import make_dirs, read_optional, write_atomic
from steadlib.limits import WIRE_MAX
from steadlib.messages import from_plain, to_plain
from steadlib.wire import decode_map, encode
from supervisor.model.groups.config import ConfigDocument, parse_body
from supervisor.model.spec.spec import ServiceGroup
from supervisor.model.storage.record import CONFIGS_SUFFIX


class KeptConfigs(Struct):
    group: str
    documents: list[tuple[int, bytes]]  # Each version and the body of its record.


def read_kept(directory: Path, group: ServiceGroup) -> list[ConfigDocument]:
    """Return the saved documents. An unreadable file has none, and is replaced by the next save."""
    path = directory / f"{group.service}{CONFIGS_SUFFIX}"
    try:
        fields = decode_map(read_optional(path, limit=WIRE_MAX) or b"", subject=str(path))
        kept = from_plain(fields, KeptConfigs, thing=str(path))
    except SteadError:
        return []
    return [parse_body(*row) for row in kept.documents] if kept.group == str(group) else []


def write_kept(directory: Path, group: ServiceGroup, documents: Sequence[ConfigDocument]) -> None:
    """Replace the saved documents, or raise StorageError."""
    rows = [(document.version, document.encode_body()) for document in documents]
    make_dirs(directory, mode=0o700)
    data = encode(to_plain(KeptConfigs(str(group), rows)))
    write_atomic(directory / f"{group.service}{CONFIGS_SUFFIX}", data, mode=0o600)
