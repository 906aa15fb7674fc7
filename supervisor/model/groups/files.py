"""Read and encode the files that are distributed to a service group.

The ring replicates each file in the document `group/<service.group>/file/<name>`, which has these
keys:

    data     the content as bytes
    by, at   the user who uploaded it, and the Unix time
    undoes   the failed revision that it replaces
    failure  why that revision failed

- A name is a single plain path component. The sender and every receiver validate it, because a name
  from the network could otherwise point into any directory.
- Names are case-sensitive, as they are on disk.
- A file with an unreadable body is reported and is not distributed.

config_files/group_files.py writes the files to disk.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Final

from msgspec import Struct

from steadlib.errors import FormatError, InputError, LimitError
from steadlib.limits import FACT_REASON_MAX, GROUP_AUTHOR_MAX, GROUP_FILE_MAX, RING_FILE_MAX
from steadlib.wire import decode_map, encode
from supervisor.base.text import coerce_timestamp, one_line, shorten_line
from supervisor.gossip.messages import Record
from supervisor.model.groups.census_cache import RecordReader
from supervisor.model.spec.spec import ServiceGroup

FILE_NAME_MAX: Final = 128  # The maximum length of a file name, which must fit into a ring key.
# Matches a name such as "server.pem", which must not start with a dot or a dash.
FILE_NAME_PATTERN: Final = re.compile(r"[A-Za-z0-9_@+~][A-Za-z0-9._@+~-]*", re.ASCII)


def validate_file_name(name: str) -> str:
    """Validate and return a file name. Raise FormatError or LimitError if invalid."""
    subject = f"file name {name[:FILE_NAME_MAX]!r}"
    if not FILE_NAME_PATTERN.fullmatch(name):
        raise FormatError(
            subject,
            "may contain only letters, digits and . _ @ + ~ -, and must not start with a dot or a "
            "dash",
            next="choose another name with --name NAME",
        )
    if len(name) > FILE_NAME_MAX:
        raise LimitError(
            subject,
            f"is longer than {FILE_NAME_MAX} characters",
            next="choose another name with --name NAME",
        )
    return name


class RingFile(Struct, frozen=True, kw_only=True):
    """One revision of a group's file.

    `by` is the user who uploaded it, and `at` is the Unix time of the upload. `reverted_revision`
    is the failed revision that this one replaces, or 0 if this revision is not a rollback.
    """

    name: str
    revision: int
    data: bytes
    by: str = ""
    at: float = 0.0
    reverted_revision: int = 0
    failure: str = ""

    def encode_body(self) -> bytes:
        """Encode the file as a record body. Raise LimitError if it is too large."""
        if len(self.data) > GROUP_FILE_MAX:
            raise LimitError(
                f"file {self.name}",
                f"is larger than {GROUP_FILE_MAX} bytes",
                next="include the file in a package",
            )
        fields = {"data": self.data, "by": one_line(self.by, GROUP_AUTHOR_MAX), "at": self.at}
        if self.reverted_revision:
            fields["undoes"] = self.reverted_revision
            fields["failure"] = shorten_line(self.failure, FACT_REASON_MAX)
        return encode(fields)


def make_file_key(group: ServiceGroup, name: str) -> str:
    return f"{make_file_prefix(group)}{validate_file_name(name)}"


def make_file_prefix(group: ServiceGroup) -> str:
    return f"group/{group}/file/"


def read(record: Record) -> RingFile:
    """Parse a file record. Raise FormatError or LimitError if it is invalid."""
    _, _, name = record.key.partition("/file/")
    body = decode_map(record.body or b"", subject=record.key, limit=RING_FILE_MAX)
    if not isinstance(data := body.get("data"), bytes):
        raise FormatError(record.key, "has no content")
    if len(data) > GROUP_FILE_MAX:
        raise LimitError(record.key, f"is {len(data)} bytes, but the limit is {GROUP_FILE_MAX}")
    undoes = body.get("undoes")
    # The major part of a record's version is the file's revision.
    return RingFile(
        name=validate_file_name(name),
        revision=record.version.major,
        data=data,
        by=one_line(body.get("by"), GROUP_AUTHOR_MAX),
        at=coerce_timestamp(body.get("at")),
        failure=shorten_line(body.get("failure"), FACT_REASON_MAX),
        reverted_revision=undoes
        if type(undoes) is int and 0 < undoes < record.version.major
        else 0,
    )


NO_RECORDS: Final[Mapping[str, Record]] = {}


class RingFiles:
    """A view of the groups' files in this host's copy of the ring's records."""

    def __init__(self, records: RecordReader) -> None:
        self._ring_records = records
        self._digest = b""
        # Keyed by group and then by file name.
        self._records_by_group: dict[str, dict[str, Record]] = {}

    def records(self, group: ServiceGroup) -> Mapping[str, Record]:
        """Return the group's records by file name.

        The same object is returned for as long as the ring's records are unchanged.
        """
        if (digest := self._ring_records.digest) != self._digest:
            self._digest = digest
            self._records_by_group = {}
            for key in self._ring_records.keys("group/"):
                record = self._ring_records.get(key)
                _, group_name, rest = key.split("/", 2)
                if rest.startswith("file/") and record is not None:
                    self._records_by_group.setdefault(group_name, {})[
                        rest.removeprefix("file/")
                    ] = record
        return self._records_by_group.get(str(group), NO_RECORDS)

    def revision(self, group: ServiceGroup, name: str) -> int:
        """Return the revision of a file or of its removal, or 0 if it never existed."""
        record = self._ring_records.get(make_file_key(group, name))
        return 0 if record is None else record.version.major

    def files(self, group: ServiceGroup) -> tuple[list[RingFile], list[str]]:
        """Return the valid files sorted by name, and error messages for the invalid ones."""
        files, errors = [], []
        for _, record in sorted(self.records(group).items()):
            try:
                files.append(read(record))
            except InputError as error:
                errors.append(error.describe())
        return files, errors
