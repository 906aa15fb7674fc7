"""The ring document that holds a fleet's declaration, its changes, its history and its permits.

Each *owner*, the fleet file or a project's environment, has its own document.

Writing a revision of this document is the only write of `stead apply` that takes effect. Everything
else follows from it on the hosts.

- A *change* applies one edit of the file, with a *step*, a rollout, for each affected group. It
  *retains* the removed services until its steps have succeeded.
- Concurrent revisions can have the same number, so each also has an ID. Its *ancestry* lists the
  IDs of the revisions that it builds on, from which a host can tell what its author knew.

Format 1, which Stead 0.4.0 has stored, has no changes and is converted when it is read. Format 3
adds the versions of secrets, a staged certificate authority, the later rounds of a change, the
passwords of sites, `private_network` in a spec, and projects. A revision without any of them is
stored in format 2, so that hosts with Stead 0.5.0 can follow it.

A *permit* lets a host run a group in a *locked* ring, where changes need an operator's signature.
"""

from __future__ import annotations

import zlib
from functools import lru_cache
from typing import Final

from msgspec import Struct, field

from steadlib.errors import FormatError, InputError, LimitError
from steadlib.limits import KIB, MIB, RING_CONFIG_MAX
from steadlib.messages import from_plain, to_plain
from steadlib.wire import decode, encode
from supervisor.fleet.core.change import Change
from supervisor.fleet.core.declaration import Declaration, parse_spec
from supervisor.fleet.core.declaration_validation import SUBJECT, validate
from supervisor.fleet.core.document_format_1 import (
    FirstContent,
    SpecChange,
    with_unknown_scopes,
)
from supervisor.fleet.core.owners import FLEET_FILE, PROJECTS_MAX
from supervisor.fleet.core.project_history import Entry
from supervisor.fleet.core.status_types import Checkout, FleetRevision
from supervisor.gossip.messages import Record
from supervisor.gossip.records.digest import hash16
from supervisor.gossip.records.records import Records
from supervisor.model.groups.config import hash_text
from supervisor.model.lock.scopes import get_declaration_key
from supervisor.model.spec.spec import ServiceGroup
from supervisor.ring.lock.core.proofs import Approval

FORMAT: Final = 3  # The newest one.
UNVERSIONED_FORMAT: Final = 2
# The ring adds its own data to a record: the list of earlier writes and, after a conflict, a proof.
# The 6 KiB leave room for them.
BODY_MAX: Final = RING_CONFIG_MAX - 6 * KIB
UNPACKED_MAX: Final = MIB
HISTORY_KEPT: Final = 20
# A host that has missed more revisions than this keeps the services that they have removed.
ANCESTORS_KEPT: Final = 256
ID_SIZE: Final = 6


class FormerGroup(Struct, frozen=True):
    """The group that a service leaves, because the file has changed its `group`."""

    former_spec: str  # The service has this spec until it has entered the new group.
    revision: int  # The revision of the fleet that has changed the group.


class Content(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The compressed part of the document.

    A stored version of a group's configuration normally includes the service's spec. `base_specs`
    and `former_groups` supply the spec where there is no such version.

    Attributes:
        ancestry: The IDs of this revision and its ancestors, newest first.
        changes: The changes that had not succeeded when the revision was published, and its own.
        base_specs: By group, the spec from before its first version that includes one.
        former_groups: By group, such as `web.green`, the one that its service has left, such as
            `web.blue`.
        spec_hashes: The earlier specs that each group may still be given in a locked ring.
        edited_services: The services that this revision has edited.
        replaced_secrets: The earlier version of each GROUP:KEY that this revision has changed.
        earlier: The author, time and summary of the preceding revisions, oldest first.
        permits: In a locked ring, the operator's signed lists of who may run each group.
        entries: A project's history of releases and variables, oldest first.
    """

    declaration: Declaration = Declaration()
    ancestry: tuple[bytes, ...] = ()
    changes: tuple[Change, ...] = ()
    base_specs: dict[str, str] = {}
    former_groups: dict[str, FormerGroup] = field(default_factory=dict, name="moves")
    spec_hashes: dict[str, tuple[str, ...]] = {}
    edited_services: tuple[str, ...] = ()
    replaced_secrets: dict[str, int] = {}
    earlier: tuple[FleetRevision, ...] = ()
    permits: tuple[Approval, ...] = ()
    entries: tuple[Entry, ...] = ()

    @property
    def id(self) -> bytes:
        return self.ancestry[0] if self.ancestry else b""

    @property
    def format(self) -> int:
        """The oldest format that can store this content."""
        has_new_change = any(change.later_rounds or change.restore for change in self.changes)
        is_new = self.declaration.needs_third_format or has_new_change
        return FORMAT if is_new else UNVERSIONED_FORMAT

    def approves_spec(self, group: str, spec: str) -> bool:
        """Return whether this document has a spec or its hash. A locked ring runs no other spec.

        Specs reach the hosts in a group's configuration, which a user with the role `operate` may
        write. Only an administrator may write this document, so such a user cannot add a spec.
        """
        if hash_text(spec) in self.spec_hashes.get(group, ()):
            return True
        name = group.partition(".")[0]
        services = [change.retained_services.get(name) for change in self.changes]
        known = [item.spec for item in (self.declaration.services.get(name), *services) if item]
        known += [former.former_spec for former in self.former_groups.values()]
        known += self.base_specs.values()
        return spec in known or any(parse_spec(spec) == parse_spec(text) for text in known)


class Body(Struct, frozen=True):
    """The stored form of a revision.

    The author (`by`), time (`at`), summary (`why`) and Git commit (`checkout`) are kept outside
    `content`, so that two applies of the same edit have the same `content`.
    """

    format: int
    content: bytes = b""  # A packed `Content`, or a `FirstContent` in format 1.
    by: str = ""
    at: float = 0.0
    why: str = ""
    checkout: Checkout | None = None


class Document(Struct, frozen=True):
    revision: int = 0
    content: Content = Content()
    history: tuple[FleetRevision, ...] = ()  # Oldest first.
    # Only in format 1: the last change to each service's spec.
    spec_changes: dict[str, SpecChange] | None = None

    @property
    def owner(self) -> str:
        return self.content.declaration.owner

    @property
    def format(self) -> int:
        return 1 if self.spec_changes is not None else self.content.format


def build_empty_document(owner: str, revision: int = 0) -> Document:
    return Document(revision, Content(declaration=Declaration(owner=owner)))


def pack(value: object) -> bytes:
    return zlib.compress(encode(to_plain(value)))


def unpack[T](data: bytes, value_type: type[T], limit: int = UNPACKED_MAX) -> T:
    """Decompress and decode a value of at most `limit` bytes, or raise InputError."""
    decompressor = zlib.decompressobj()
    try:
        plain = decompressor.decompress(data, limit)
    except zlib.error as error:
        raise FormatError(SUBJECT, f"is corrupt: {error}") from None
    if not decompressor.eof:
        raise FormatError(SUBJECT, "is truncated or too large")
    return from_plain(decode(plain, thing=SUBJECT, limit=limit), value_type, thing=SUBJECT)


def read_document(records: Records, owner: str) -> Document:
    """Return an owner's current document. Raise InputError if it is unreadable."""
    record = records.get(get_declaration_key(owner))
    if record is None or is_taken_over(records, owner):
        return build_empty_document(owner)
    return _parse_record(record, owner)


def is_taken_over(records: Records, owner: str) -> bool:
    """Return whether the fleet file has the services of a project, whose document is then void."""
    if owner == FLEET_FILE:
        return False
    try:
        return owner in read_document(records, FLEET_FILE).content.declaration.former_projects
    except InputError:  # The fleet's converger reports that. It must not stop the projects.
        return False


@lru_cache(maxsize=PROJECTS_MAX + 2)
def _parse_record(record: Record, owner: str) -> Document:
    revision = record.version.major
    if record.body is None:
        return build_empty_document(owner, revision)
    body = from_plain(decode(record.body, thing=SUBJECT), Body, thing=SUBJECT)
    if body.format > FORMAT:
        raise FormatError(
            SUBJECT, "was published by a newer version of Stead", next="upgrade Stead on this host"
        )
    spec_changes = None
    if body.format >= UNVERSIONED_FORMAT:
        content = unpack(body.content, Content)
    else:
        first = unpack(body.content, FirstContent)
        content, spec_changes = _upgrade(first), first.changes
    if content.declaration.owner != owner:
        raise FormatError(SUBJECT, "is stored for another owner")
    _validate_content(content)
    services = list(content.edited_services)
    latest = FleetRevision(
        revision=revision,
        by=body.by,
        at=body.at,
        summary=body.why,
        services=services,
        checkout=body.checkout,
        releases=content.declaration.list_built_releases(),
        replaced_secrets=content.replaced_secrets,
    )
    return Document(revision, content, (*content.earlier, latest), spec_changes)


def _upgrade(first: FirstContent) -> Content:
    if first.changes.keys() != first.declaration.services.keys():
        raise FormatError(SUBJECT, "is incomplete")
    return Content(
        declaration=with_unknown_scopes(first.declaration),
        ancestry=first.ancestry,
        edited_services=first.changed_services,
        earlier=first.earlier,
        permits=first.permits,
    )


def _validate_content(content: Content) -> None:
    """Raise InputError for anything that would make a host fail while it follows the revision."""
    if not content.id:
        raise FormatError(SUBJECT, "is incomplete")
    validate(content.declaration)
    specs = [
        *content.base_specs.values(),
        *(former.former_spec for former in content.former_groups.values()),
    ]
    for change in content.changes:
        specs += [service.spec for service in change.retained_services.values()]
        for step in change.list_all_steps():
            ServiceGroup.parse(step.group)
    for text in specs:
        parse_spec(text)


def encode_document(
    content: Content, *, by: str, at: float, summary: str, checkout: Checkout | None = None
) -> bytes:
    """Return the document's body, or raise LimitError."""
    body = encode(to_plain(Body(content.format, pack(content), by, at, summary, checkout)))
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


def revise(parent: Document, declaration: Declaration, revision: int) -> Content:
    """Return the content of the next revision, without changes or permits."""
    before = parent.content.declaration
    revision_id = hash16(parent.content.id, encode([revision, to_plain(declaration)]))[:ID_SIZE]
    names = sorted({*before.services, *declaration.services})
    return Content(
        declaration=declaration,
        ancestry=(revision_id, *parent.content.ancestry)[:ANCESTORS_KEPT],
        edited_services=tuple(
            name for name in names if before.services.get(name) != declaration.services.get(name)
        ),
        replaced_secrets={
            location: before.secret_versions.get(location, 0)
            for location in before.secret_names
            if before.secret_versions.get(location) != declaration.secret_versions.get(location)
        },
        earlier=parent.history[1 - HISTORY_KEPT :],
    )
