"""The ring document that holds a fleet's declaration, its history and its permits."""

from __future__ import annotations

import zlib
from collections.abc import Collection, Mapping
from functools import lru_cache
from typing import Final, TypeVar

from msgspec import Struct
from msgspec.structs import replace

from steadlib.errors import FormatError, LimitError
from steadlib.limits import KIB, MIB, RING_CONFIG_MAX
from steadlib.messages import from_plain, to_plain
from steadlib.wire import decode, encode
from supervisor.features.fleet.core.declaration import Declaration
from supervisor.features.fleet.core.state import Checkout, FleetRevision
from supervisor.features.fleet.core.validation import SUBJECT, validate
from supervisor.gossip.messages import Record
from supervisor.gossip.records.digest import hash16
from supervisor.gossip.records.records import Records
from supervisor.model.lock.scopes import FLEET_KEY
from supervisor.ring.lock.core.proofs import Approval

T = TypeVar("T")
FORMAT: Final = 1
# The rest of the record is for the lineage, and for the proof that a conflict record includes.
BODY_MAX: Final = RING_CONFIG_MAX - 6 * KIB
UNPACKED_MAX: Final = MIB
HISTORY_KEPT: Final = 20
# A host that has missed more revisions than this keeps the services that they have removed.
ANCESTORS_KEPT: Final = 256
ID_SIZE: Final = 6


class SpecChange(Struct, frozen=True, omit_defaults=True):
    """The last change to a service's spec."""

    id: str
    fallback: str = ""  # The last good spec before the change.
    rejection: str = ""  # Why the change was undone, if that was known at a later publication.


class Content(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The compressed part of the document."""

    declaration: Declaration = Declaration()
    ancestry: tuple[bytes, ...] = ()  # The IDs of this revision and its ancestors, newest first.
    changes: dict[str, SpecChange] = {}
    changed_services: tuple[str, ...] = ()
    changed_configs: tuple[str, ...] = ()
    earlier: tuple[FleetRevision, ...] = ()
    permits: tuple[Approval, ...] = ()

    @property
    def id(self) -> bytes:
        return self.ancestry[0] if self.ancestry else b""


class Body(Struct, frozen=True):
    """The stored form. Two equal changes differ only in `by`, `at`, `why` and `checkout`."""

    format: int
    content: bytes = b""
    by: str = ""
    at: float = 0.0
    why: str = ""
    checkout: Checkout | None = None


class Document(Struct, frozen=True):
    revision: int = 0
    content: Content = Content()
    history: tuple[FleetRevision, ...] = ()  # Oldest first.


NO_DOCUMENT: Final = Document()


def pack(value: object) -> bytes:
    return zlib.compress(encode(to_plain(value)))


def unpack(data: bytes, value_type: type[T], limit: int = UNPACKED_MAX) -> T:
    """Decompress and decode a value of at most `limit` bytes, or raise InputError."""
    decompressor = zlib.decompressobj()
    try:
        plain = decompressor.decompress(data, limit)
    except zlib.error as error:
        raise FormatError(SUBJECT, f"is corrupt: {error}") from None
    if not decompressor.eof:
        raise FormatError(SUBJECT, "is truncated or too large")
    return from_plain(decode(plain, thing=SUBJECT, limit=limit), value_type, thing=SUBJECT)


def read_document(records: Records) -> Document:
    """Return the current document. Raise InputError if it is unreadable."""
    record = records.get(FLEET_KEY)
    return NO_DOCUMENT if record is None else _parse_record(record)


@lru_cache(maxsize=2)
def _parse_record(record: Record) -> Document:
    revision = record.version.major
    if record.body is None:
        return Document(revision)
    body = from_plain(decode(record.body, thing=SUBJECT), Body, thing=SUBJECT)
    if body.format > FORMAT:
        raise FormatError(
            SUBJECT, "was published by a newer version of Stead", next="upgrade Stead on this host"
        )
    content = unpack(body.content, Content)
    validate(content.declaration)
    if not content.id or content.changes.keys() != content.declaration.services.keys():
        raise FormatError(SUBJECT, "is incomplete")
    services = list(content.changed_services)
    latest = FleetRevision(
        revision=revision,
        by=body.by,
        at=body.at,
        summary=body.why,
        services=services,
        checkout=body.checkout,
    )
    return Document(revision, content, (*content.earlier, latest))


def encode_document(
    content: Content, *, by: str, at: float, summary: str, checkout: Checkout | None = None
) -> bytes:
    """Return the document's body, or raise LimitError."""
    body = encode(to_plain(Body(FORMAT, pack(content), by, at, summary, checkout)))
    sizes = (
        (len(body), BODY_MAX, "after"),
        (len(encode(to_plain(content))), UNPACKED_MAX, "before"),
    )
    for size, limit, stage in sizes:
        if size > limit:
            raise LimitError(
                SUBJECT,
                f"has {size} bytes {stage} compression, but the limit is {limit}",
                next="list fewer hosts, and start the others with stead sup run --role ROLE",
            )
    return body


def revise(
    parent: Document,
    declaration: Declaration,
    revision: int,
    rejections: Mapping[str, str],
    proven: Collection[str],
) -> Content:
    """Return the content of the next revision, without permits.

    `rejections` has the reasons of the undone changes by their IDs. `proven` names the services
    whose current spec works on some host.
    """
    before = parent.content.declaration
    revision_id = hash16(parent.content.id, encode([revision, to_plain(declaration)]))[:ID_SIZE]
    changes = {}
    for name, service in declaration.services.items():
        change_id = f"{name}@{revision_id.hex()}"
        if (last := parent.content.changes.get(name)) is None:
            changes[name] = SpecChange(change_id)
        elif service.parse() == before.services[name].parse():
            changes[name] = replace(last, rejection=rejections.get(last.id, ""))
        elif last.fallback and (last.id in rejections or name not in proven):
            changes[name] = SpecChange(change_id, last.fallback)
        else:
            changes[name] = SpecChange(change_id, before.services[name].spec)
    return Content(
        declaration=declaration,
        ancestry=(revision_id, *parent.content.ancestry)[:ANCESTORS_KEPT],
        changes=changes,
        changed_services=_list_changed(before.services, declaration.services),
        changed_configs=_list_changed(before.config_versions, declaration.config_versions),
        earlier=parent.history[1 - HISTORY_KEPT :],
    )


def _list_changed(before: Mapping[str, object], after: Mapping[str, object]) -> tuple[str, ...]:
    return tuple(name for name in sorted({*before, *after}) if before.get(name) != after.get(name))
