"""Read and encode the configuration that has been applied to service groups.

The ring replicates the configuration in the document `group/<service.group>/config`, which has
these keys:

    text          the configuration as TOML
    by, at, why   the user who applied it, the Unix time and the reason
    rolled        whether it is rolled out in batches
    undoes        the failed version that it rolls back
    failure       where and how that version failed
    failed_hook   the hook that failed
    restore       the ID of the restore that applied it
    copies        the pruned version that it stands in for
    spec          the spec with which a fleet's members run this version
    fleet         whether `stead apply` stored it for a change of the fleet
    table         whether its values are those of a [config] table in the fleet file

- A document's version, the number that users see, is the revision of its record, so both words mean
  the same number here. The highest is current, and the most recent ones are kept as history.
- Concurrent writes can give one number to two texts. Whatever must find a text again therefore
  stores its hash too (see `ConfigId`). Never show the hash, which could confirm a guessed password.
- A document is always complete, because the writing host merges and validates the configuration
  first (see commands/configuration/config.py).
- Records from other hosts may contain anything. An unreadable body becomes a document that no
  member can apply.
- A member uses a `rolled` document only after a rollout has pinned the member to that version. Any
  other document applies to all members at once.
- The text of a document with a spec ends with a comment that holds the spec's hash. The hash and
  the signature of the text therefore cover the spec, also on hosts that do not know about specs.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Sequence
from functools import lru_cache
from hashlib import blake2b
from typing import Any, Final, NamedTuple

from msgspec import Struct
from msgspec.structs import replace

from hart.toml import loads
from steadlib.errors import FormatError, InputError, LimitError, NotFoundError
from steadlib.limits import (
    GROUP_AUTHOR_MAX,
    GROUP_CONFIG_MAX,
    GROUP_REASON_MAX,
    RING_CONFIG_KEPT,
    RING_CONFIG_MAX,
    RING_GENERATION_MAX,
)
from steadlib.text import decode_text
from steadlib.wire import decode_map, encode
from supervisor.base.text import coerce_timestamp, one_line, shorten_line
from supervisor.gossip.messages import Record
from supervisor.model.groups.census_cache import RecordReader
from supervisor.model.spec.spec import ServiceGroup

NO_REVISION: Final = 0  # The revision of a group that has no document.
HASH_BYTES: Final = 12
SPEC_COMMENT: Final = re.compile(r"(?:\n# spec (?P<hash>[0-9a-f]{24})\n)+\Z")
SPEC_COMMENT_MAX: Final = 64  # The comment does not count towards the limit of a configuration.


class ConfigId(NamedTuple):
    """A version and the hash of its text. The hash is empty if only the number is known."""

    version: int
    hash: str = ""

    def matches(self, other: ConfigId) -> bool:
        return self.version == other.version and (not self.hash or other.hash in ("", self.hash))


def hash_text(text: str) -> str:
    return blake2b(text.encode(), digest_size=HASH_BYTES).hexdigest()


@lru_cache(maxsize=256)  # Each decision of a rollout asks for every stored version.
def read_spec_hash(text: str) -> str:
    """Return the hash of the spec that a configuration's text names, or ""."""
    comment = SPEC_COMMENT.search(text)
    return comment["hash"] if comment is not None else ""


def parse_hash(value: object) -> str:
    """Return a stored hash, or "" if it is missing or invalid."""
    return value if isinstance(value, str) and len(value) == 2 * HASH_BYTES else ""


class ConfigDocument(Struct, frozen=True):
    """One version of a group's configuration.

    `applied_at` is a Unix time. If the document is unreadable, `read_error` holds the reason.
    """

    version: int
    text: str
    author: str = ""
    applied_at: float = 0.0
    reason: str = ""
    read_error: str = ""
    uses_rollout: bool = False
    reverted_version: int = 0  # The failed version that this document rolls back.
    # Where and how that version failed. Some stored documents have this only in `reason`.
    failure: str = ""
    failed_hook: str = ""
    restore_id: str = ""
    copied_version: int = 0
    spec: str = ""  # The text of a spec file, if a fleet file has declared the group's service.
    is_declared: bool = False  # Whether it was stored for a change of the fleet.
    is_from_table: bool = False  # Whether the fleet file had a table with its values.
    implied_keys: tuple[tuple[str, ...], ...] = ()  # The paths of the keys that the file implied.

    @property
    def id(self) -> ConfigId:
        return ConfigId(self.version, hash_text(self.text))

    @property
    def values_text(self) -> str:
        """The text without the comment that identifies the spec."""
        return SPEC_COMMENT.sub("", self.text)

    @property
    def spec_hash(self) -> str:
        """The hash of the spec that the text names. A stored copy may lack the spec itself."""
        return read_spec_hash(self.text)

    def with_spec(self, spec: str) -> ConfigDocument:
        """Return this document with another spec, or without one if `spec` is empty."""
        comment = f"\n# spec {hash_text(spec)}\n" if spec else ""
        return replace(self, text=self.values_text + comment, spec=spec)

    def with_spec_of(self, other: ConfigDocument | None) -> ConfigDocument:
        """Return this document with the spec that another one includes or names."""
        if other is None:
            return self.with_spec("")
        comment = other.text.removeprefix(other.values_text)
        return replace(self, text=self.values_text + comment, spec=other.spec)

    def parse_table(self, group: ServiceGroup) -> dict[str, Any]:
        """Parse the configuration. Raise FormatError or LimitError if it is invalid."""
        if self.read_error:
            raise FormatError(f"configuration {self.version} of {group}", self.read_error)
        subject = f"configuration {self.version} of {group}"
        return loads(self.text, thing=subject, limit=GROUP_CONFIG_MAX + SPEC_COMMENT_MAX)

    def encode_body(self) -> bytes:
        """Encode the document as the body of a ring record."""
        fields = {
            "text": self.text,
            "by": one_line(self.author, GROUP_AUTHOR_MAX),
            "at": self.applied_at,
            "why": shorten_line(self.reason, GROUP_REASON_MAX),
        }
        if self.failure:
            fields |= {
                "failure": shorten_line(self.failure, GROUP_REASON_MAX),
                "failed_hook": self.failed_hook,
            }
        if self.restore_id:
            fields["restore"] = self.restore_id
        if self.copied_version:
            fields["copies"] = self.copied_version
        if self.spec:
            fields["spec"] = self.spec
        if self.is_declared:
            fields |= {"fleet": True, "table": self.is_from_table}
        if self.implied_keys:
            fields["implied"] = [list(path) for path in self.implied_keys]
        if self.uses_rollout:
            fields["rolled"] = True
        elif self.reverted_version:
            fields["undoes"] = self.reverted_version
        return encode(fields)


def make_config_key(group: ServiceGroup) -> str:
    return f"group/{group}/config"


def parse_document(group: ServiceGroup, version: int, raw: bytes) -> ConfigDocument:
    """Build a document after validating its version, size, encoding and TOML syntax.

    Raise LimitError or FormatError if validation fails.
    """
    subject = f"configuration {version} of {group}"
    if len(raw) > GROUP_CONFIG_MAX:
        raise LimitError(subject, f"is {len(raw)} bytes, but the limit is {GROUP_CONFIG_MAX}")
    if not 0 < version <= RING_GENERATION_MAX:
        raise FormatError(
            subject,
            "the version must be a positive integer",
            next="stead config apply GROUP [VERSION] [FILE|-]",
        )
    document = ConfigDocument(version, decode_text(raw, subject=subject))
    document.parse_table(group)
    return document


def parse_record(record: Record) -> ConfigDocument:
    """Parse a record from any host. Errors are stored in `read_error` and never raised."""
    return parse_body(record.version.major, record.body or b"")


def parse_body(version: int, raw: bytes) -> ConfigDocument:
    try:
        body = decode_map(raw, subject="it", limit=RING_CONFIG_MAX)
    except InputError as error:
        return ConfigDocument(version, text="", read_error=f"cannot be read: {error.cause}")
    if not isinstance(text := body.get("text"), str):
        return ConfigDocument(
            version, text="", read_error="cannot be read: the record has no text field"
        )
    undoes, copies = body.get("undoes"), body.get("copies")
    return ConfigDocument(
        version,
        text,
        author=one_line(body.get("by"), GROUP_AUTHOR_MAX),
        applied_at=coerce_timestamp(body.get("at")),
        reason=shorten_line(body.get("why"), GROUP_REASON_MAX),
        uses_rollout=body.get("rolled") is True,
        reverted_version=undoes if type(undoes) is int and 0 < undoes < version else 0,
        failure=shorten_line(body.get("failure"), GROUP_REASON_MAX),
        failed_hook=one_line(body.get("failed_hook"), GROUP_AUTHOR_MAX),
        restore_id=one_line(body.get("restore"), GROUP_AUTHOR_MAX),
        copied_version=copies if type(copies) is int and 0 < copies < version else 0,
        spec=_read_spec(text, body.get("spec")),
        is_declared=body.get("fleet") is True,
        is_from_table=body.get("table") is True,
        implied_keys=_read_paths(body.get("implied")),
    )


def _read_paths(value: object) -> tuple[tuple[str, ...], ...]:
    paths = value if isinstance(value, list) else []
    return tuple(tuple(map(str, path)) for path in paths if isinstance(path, list))


def _read_spec(text: str, spec: object) -> str:
    """Return a stored spec if the text names it, and otherwise an empty string."""
    return spec if isinstance(spec, str) and read_spec_hash(text) == hash_text(spec) else ""


def find_document(documents: Iterable[ConfigDocument], wanted: ConfigId) -> ConfigDocument | None:
    same_version = (document for document in documents if document.version == wanted.version)
    return next((document for document in same_version if wanted.matches(document.id)), None)


class GroupConfigs:
    """A view of the group configurations in this host's copy of the ring's records.

    `read_kept` returns the documents that the group's local member has saved. `list_selected` is
    set by the reader of rollouts, and returns the versions that they have selected, best first.
    """

    def __init__(
        self,
        records: RecordReader,
        read_kept: Callable[[ServiceGroup], Sequence[ConfigDocument]] = lambda _: (),
    ) -> None:
        self._records, self._read_kept = records, read_kept
        self.list_selected: Callable[[ServiceGroup], Sequence[ConfigId]] = lambda _: ()

    def set_selection_reader(self, read: Callable[[ServiceGroup], Sequence[ConfigId]]) -> None:
        self.list_selected = read

    def list_stored(self, group: ServiceGroup) -> list[ConfigDocument]:
        """Return the ring's documents, newest first, including those that share a number."""
        history = self._records.history(make_config_key(group))
        stored = [parse_record(record) for record in history if record.body is not None]
        return self._rank(group, stored)

    def list_all(self, group: ServiceGroup, *, with_kept: bool = True) -> list[ConfigDocument]:
        """Return the stored documents and the copies of pruned ones, newest first."""
        stored = self.list_stored(group)
        if len(stored) < RING_CONFIG_KEPT:  # Nothing was pruned, so anything else was deleted.
            return stored
        copies = [
            replace(document, version=document.copied_version, copied_version=0)
            for document in stored
            if document.copied_version and document.uses_rollout
        ]
        for document in (*(self._read_kept(group) if with_kept else ()), *copies):
            if find_document(stored, document.id) is None:
                stored.append(document)
        return self._rank(group, stored)

    def _rank(self, group: ServiceGroup, documents: list[ConfigDocument]) -> list[ConfigDocument]:
        """Sort by version. Within one, prefer a rollout's selection, and then the ring's order."""
        if len({document.version for document in documents}) < len(documents):
            selected = list(self.list_selected(group))
            documents.sort(key=lambda document: [*selected, document.id].index(document.id))
        return sorted(documents, key=lambda document: -document.version)

    def documents(self, group: ServiceGroup) -> list[ConfigDocument]:
        """Return the document that each stored version number stands for, newest first."""
        return _drop_displaced(self.list_stored(group))

    def has_all_versions(self, group: ServiceGroup) -> bool:
        """Return whether the history has every configuration that the group has ever had."""
        history = self._records.history(make_config_key(group))
        starts_with_first = min((record.version.major for record in history), default=1) == 1
        return starts_with_first and len(history) < RING_CONFIG_KEPT

    def find(self, group: ServiceGroup, wanted: ConfigId) -> ConfigDocument | None:
        return find_document(self.list_all(group), wanted)

    def get_change_marker(
        self, group: ServiceGroup, pin: int | None = None, pin_hash: str = ""
    ) -> object:
        """Return a value that changes whenever the documents that a member may use change.

        `pin` is the version to which a rollout has pinned the member, if any.
        """
        pinned = self.find(group, ConfigId(pin, pin_hash)) if pin else None
        return [document.id for document in _select_usable(self.list_stored(group), pinned)]

    def current(self, group: ServiceGroup) -> ConfigDocument | None:
        """Return the group's current document, or None if it has none."""
        record = self._records.get(make_config_key(group))
        return None if record is None or record.body is None else parse_record(record)

    def find_published(self, group: ServiceGroup) -> ConfigDocument | None:
        """Return the newest document, except for those that wait for a step of the fleet."""
        current = self.current(group)
        if current is None or not current.is_declared:
            return current
        selected, documents = self.list_selected(group), self.documents(group)
        return next(
            (item for item in documents if not item.is_declared or item.id in selected), None
        )

    def current_version(self, group: ServiceGroup) -> int:
        """Return the version of the current document, or of its removal."""
        record = self._records.get(make_config_key(group))
        return NO_REVISION if record is None else record.version.major

    def versions(self, group: ServiceGroup) -> list[int]:
        """Return the stored versions, oldest first."""
        return [document.version for document in reversed(self.documents(group))]

    def get_document(
        self, group: ServiceGroup, version: int, text_hash: str = ""
    ) -> ConfigDocument:
        """Return the document with this version and hash, or raise NotFoundError."""
        if (document := self.find(group, ConfigId(version, text_hash))) is not None:
            return document
        if version in self.versions(group):
            raise NotFoundError(
                f"configuration {version} of {group}",
                "has not reached this host, which has a concurrent change with the same number",
                next="stead ring status",
            )
        available_versions = ", ".join(map(str, self.versions(group))) or "none"
        raise NotFoundError(
            f"configuration {version} of {group}",
            f"is not in the history; available versions: {available_versions}",
            next=f"stead config history {group}",
        )

    def list_group_names(self) -> list[str]:
        """Return the names of the groups that have a document."""
        config_keys = (key for key in self._records.keys("group/") if key.endswith("/config"))
        return [key.split("/")[1] for key in config_keys]  # The key is "group/<name>/config".

    def candidates(
        self,
        group: ServiceGroup,
        min_version: int = NO_REVISION,
        pinned_version: int | None = None,
        pinned_hash: str = "",
    ) -> Sequence[ConfigDocument | None]:
        """Return the documents that a member may use, in order of preference.

        These are the stored documents from the newest down to version `min_version`. A document
        that has `uses_rollout` set is included only if its version is `pinned_version`, which is
        the version that a rollout has selected for the member. The list ends with None if the
        member may also fall back to running without any group configuration.

        An older version never stands in for a pinned version that is not stored. In that case,
        raise NotFoundError unless a newer document applies.
        """
        stored = self.list_stored(group)
        pinned = self.find(group, ConfigId(pinned_version, pinned_hash)) if pinned_version else None
        documents = _select_usable(stored, pinned)
        if pinned_version and pinned is None:
            newer = [document for document in documents if document.version > pinned_version]
            return newer or [self.get_document(group, pinned_version, pinned_hash)]
        min_version = min_version if pinned_version is None else min(min_version, pinned_version)
        # "No configuration" preceded the oldest stored document only if none has been pruned.
        is_history_complete = len(stored) < RING_CONFIG_KEPT
        allows_no_config = is_history_complete and (not documents or min_version == NO_REVISION)
        if pinned is not None and pinned.spec_hash:  # A fleet's service never gets the defaults.
            allows_no_config = False
        usable: list[ConfigDocument | None] = [
            document for document in documents if document.version >= min_version
        ]
        if not usable and documents:
            usable = [documents[0]]  # Fall back to the newest document.
        return [*usable, None] if allows_no_config or not usable else usable


def _drop_displaced(documents: Iterable[ConfigDocument]) -> list[ConfigDocument]:
    """Return the first document of each version, newest first."""
    by_version: dict[int, ConfigDocument] = {}
    for document in documents:
        by_version.setdefault(document.version, document)
    return [by_version[version] for version in sorted(by_version, reverse=True)]


def _select_usable(
    stored: Sequence[ConfigDocument], pinned: ConfigDocument | None
) -> list[ConfigDocument]:
    documents = _drop_displaced(stored if pinned is None else [pinned, *stored])
    if pinned is not None and pinned.spec_hash:  # Values never run with another spec than theirs.
        documents = [document for document in documents if document.spec_hash == pinned.spec_hash]
    return [document for document in documents if document is pinned or not document.uses_rollout]
