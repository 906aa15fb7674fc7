"""Merge concurrent versions of the documents that hold sets, such as the operator tokens.

An *entry* is one element of the set, or one of the document's other fields. Each entry has the
stamp of the write that last changed it. An entry that only one version has is new if the other
version has not seen that stamp, and was removed otherwise.
"""

from __future__ import annotations

from collections.abc import Collection
from typing import Any, Final

from msgspec import Struct, field
from msgspec.structs import replace

from steadlib.limits import RING_CONFIG_MAX
from steadlib.wire import encode
from supervisor.gossip.concurrency.lineage import Fields, Lineage, Stamp, Version, combine
from supervisor.gossip.concurrency.tables import identify_revocation
from supervisor.gossip.keys.key_rotation import DOCUMENT_KEY
from supervisor.gossip.records.digest import hash16

# The field that holds the elements of each set. For ring keys, see keys/expulsion.py.
ELEMENT_FIELDS: Final = {
    "ring/operators": "tokens",
    "ring/join": "tokens",
    "ring/incident-rules": "silences",
    DOCUMENT_KEY: "keys",
}
LIST_FIELD: Final = "silences"  # These elements are stored as a list, and contain their IDs.
UNKNOWN_SLOT: Final = b""  # The slot of writes by older versions of Stead.
SIZE_MAX: Final = RING_CONFIG_MAX - 512  # This leaves room for the lineage.

Path = tuple[Any, ...]  # The name of a field, followed by an ID if the entry is an element.


class MergedSet(Struct):
    """The result of a merge. `lost` names the values that lost to a concurrent change."""

    fields: Fields
    lineage: Lineage
    lost: list[tuple[str, Stamp, Version]] = field(default_factory=list)


def stamp_entries(
    key: str, fields: Fields, parent: Version | None, new: Stamp
) -> dict[bytes, Stamp]:
    """Return the stamps for a write, in which each changed entry gets the stamp `new`."""
    before = _split_entries(key, parent.fields) if parent is not None else {}
    return {
        _hash_path(path): (
            _get_stamp(parent, path) if parent is not None and before.get(path) == value else new
        )
        for path, value in _split_entries(key, fields).items()
    }


def merge_sets(first: Version, second: Version) -> MergedSet:
    """Merge two concurrent versions. The order of the arguments does not matter."""
    key = first.record.key
    versions = (first, second)
    entries = [_split_entries(key, version.fields) for version in versions]
    merged: dict[Path, Any] = {}
    stamps: dict[bytes, Stamp] = {}
    lost: list[tuple[str, Stamp, Version]] = []
    for path in sorted({*entries[0], *entries[1]}, key=encode):
        candidates = [
            (_get_stamp(version, path), own[path], version, other)
            for version, own, other in zip(versions, entries, versions[::-1], strict=True)
            if path in own
        ]
        unseen = [entry for entry in candidates if not entry[3].lineage.has_seen(entry[0])]
        if not unseen and len(candidates) == 1:
            continue  # The other version has removed the entry.
        # The latest write wins. The values break a tie between the results of earlier merges.
        *losers, (stamp, value, _, _) = sorted(
            unseen or candidates, key=lambda entry: (entry[0][::-1], encode(entry[1]))
        )
        for lost_stamp, lost_value, version, _ in losers:
            if len(path) > 1:
                value = _combine_uses(value, lost_value)
            elif lost_value != value:
                lost.append((str(path[0]), lost_stamp, version))
        merged[path], stamps[_hash_path(path)] = value, stamp
    unknown_writes = [
        Lineage({UNKNOWN_SLOT: version.revision})
        for version in versions
        if version.known_lineage is None
    ]
    lineage = combine(first.lineage, second.lineage, *unknown_writes)
    return MergedSet(_join_within_limit(key, merged), replace(lineage, stamps=stamps), lost)


def drop_revoked(key: str, fields: Fields, revoked: Collection[bytes]) -> Fields:
    """Remove the revoked elements and their sessions. Return `fields` itself if there are none."""
    entries = _split_entries(key, fields)

    def is_revoked(path: Path) -> bool:
        parent_id = _get_attribute(entries[path], "of")
        element_ids = (*path[1:], parent_id) if parent_id else path[1:]
        return any(identify_revocation(key, element_id) in revoked for element_id in element_ids)

    remaining = {path: value for path, value in entries.items() if not is_revoked(path)}
    return fields if len(remaining) == len(entries) else _join_entries(key, remaining)


def _split_entries(key: str, fields: Fields | None) -> dict[Path, Any]:
    entries: dict[Path, Any] = {}
    for name, value in (fields or {}).items():
        if name != ELEMENT_FIELDS[key]:
            entries[(name,)] = value
        elif isinstance(value, dict):
            entries |= {(name, element_id): element for element_id, element in value.items()}
        elif isinstance(value, list):
            entries |= {(name, str(_get_attribute(element, "id"))): element for element in value}
    return entries


def _join_entries(key: str, entries: dict[Path, Any]) -> Fields:
    name = ELEMENT_FIELDS[key]
    elements = {path[1]: value for path, value in entries.items() if len(path) > 1}
    fields = {path[0]: value for path, value in entries.items() if len(path) == 1}
    return {**fields, name: list(elements.values()) if name == LIST_FIELD else elements}


def _join_within_limit(key: str, entries: dict[Path, Any]) -> Fields:
    """Join the entries, dropping the elements that expire first if the document is too large."""

    def get_expiry(path: Path) -> float:
        until = _get_attribute(entries[path], "until")
        return until if isinstance(until, int | float) else 0

    excess = len(encode(_join_entries(key, entries))) - SIZE_MAX
    for path in sorted((path for path in entries if len(path) > 1), key=get_expiry):
        if excess > 0:
            excess -= len(encode(path[1])) + len(encode(entries.pop(path)))
    return _join_entries(key, entries)


def _combine_uses(token: Any, other: Any) -> Any:
    """Add the hosts that used a join token concurrently, as far as it has uses left."""
    match token, other:
        case {"used": list(used), "uses": int(limit)}, {"used": list(other_used)}:
            hosts = used + [host for host in other_used if host not in used]
            return {**token, "used": hosts[: max(limit, len(used))]}
        case _:
            return token


def _get_stamp(version: Version, path: Path) -> Stamp:
    unknown = (UNKNOWN_SLOT, version.inherited_lineage.horizon)
    return version.lineage.stamps.get(_hash_path(path), unknown)


def _hash_path(path: Path) -> bytes:
    return hash16(encode(path))[:6]


def _get_attribute(element: Any, name: str) -> Any:
    return element.get(name) if isinstance(element, dict) else None
