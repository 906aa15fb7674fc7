"""Read security advisories in the formats of OSV and NVD from directories and zip files.

osv.dev publishes a list for each ecosystem. A list can have several hundred thousand entries,
so only entries that mention a relevant package are parsed. A corrupt entry is an error, because an
audit against an incomplete list could pass when it should fail.
"""

from __future__ import annotations

import codecs
import json
import re
import zipfile
import zlib
from collections.abc import Collection, Iterator
from pathlib import Path
from typing import IO, Any, Final

from builder.outputs.attestations.core.nvd import NVD, convert_record
from steadlib.errors import FormatError, LimitError, NotFoundError
from steadlib.files import open_regular, translate_os_errors
from steadlib.limits import MIB

ENTRY_MAX: Final = 32 * MIB  # The largest entries list every version of the kernel.
NAME_FIELD: Final = re.compile(rb'"(?:name|purl)"\s*:\s*"([^"]*)"')
ECOSYSTEM_FIELD: Final = re.compile(rb'"ecosystem"\s*:\s*"([^"]*)"')
NVD_FEED_START: Final = re.compile(rb'\s*\{[^\[{]*"vulnerabilities"\s*:\s*\[')
RECORD_SEPARATOR: Final = re.compile(r"[\s,]*")
RETRY_HINT: Final = "download the advisory database again"
# Python package names have many equivalent spellings, so case and separators are normalized.
NORMALIZATION_TABLE: Final = bytes.maketrans(
    b"ABCDEFGHIJKLMNOPQRSTUVWXYZ_.", b"abcdefghijklmnopqrstuvwxyz--"
)
DOWNLOAD_HINT: Final = (
    "download an advisory database, for example "
    "https://osv-vulnerabilities.storage.googleapis.com/PyPI/all.zip for PyPI"
)


class AdvisoryList:
    """A file, zip file or directory of advisories.

    After a scan, `scanned_count` is the number of entries, and `ecosystems` holds the ecosystems
    that the list covers, such as "PyPI" and "Debian:12".
    """

    def __init__(self, path: Path) -> None:
        self.path = path
        self.scanned_count = 0
        self.ecosystems: set[str] = set()

    def find_mentioning(self, names: Collection[bytes]) -> Iterator[dict[str, Any]]:
        """Yield at least the entries that mention one of these names or package URLs."""
        normalized_names = frozenset(name.translate(NORMALIZATION_TABLE) for name in names)
        self.scanned_count = 0
        for path in self._list_files():
            try:
                with translate_os_errors(path):
                    yield from self._scan_file(path, normalized_names)
            except (
                zipfile.BadZipFile,
                zipfile.LargeZipFile,
                zlib.error,
                NotImplementedError,
                EOFError,
            ) as error:
                raise FormatError(
                    str(path), f"is not a valid zip file: {error}", next=RETRY_HINT
                ) from error
        if not self.scanned_count:
            raise NotFoundError(
                str(self.path),
                "contains no OSV advisories or NVD feeds (*.json)",
                next=DOWNLOAD_HINT,
            )

    def _list_files(self) -> list[Path]:
        if not self.path.is_dir():
            return [self.path]
        return sorted([*self.path.rglob("*.json"), *self.path.glob("*.zip")])

    def _scan_file(self, path: Path, names: frozenset[bytes]) -> Iterator[dict[str, Any]]:
        for location, stream in iter_documents(path):
            data = stream.read(MIB)
            if start := NVD_FEED_START.match(data):
                yield from self._scan_nvd_feed(location, data[start.end() :], stream)
                continue
            if len(data) == MIB:
                data = check_entry_size(data + stream.read(ENTRY_MAX), location)
            yield from self._scan_osv_entry(location, data, names)

    def _scan_osv_entry(
        self, location: str, data: bytes, names: frozenset[bytes]
    ) -> Iterator[dict[str, Any]]:
        self.scanned_count += 1
        labels = {label.decode(errors="replace") for label in ECOSYSTEM_FIELD.findall(data)}
        # PyPI's list has some entries that also concern npm, which does not make it cover npm.
        if len({label.partition(":")[0] for label in labels}) == 1:
            self.ecosystems |= labels
        if names.isdisjoint(
            mentioned.translate(NORMALIZATION_TABLE)
            for mentioned in NAME_FIELD.findall(data.replace(b"\\/", b"/"))
        ):
            return
        try:
            entry = json.loads(data)
        except (ValueError, RecursionError) as error:
            raise FormatError(location, "is not valid JSON", next=RETRY_HINT) from error
        if not isinstance(entry, dict) or not isinstance(entry.get("id"), str):
            raise FormatError(
                location,
                "is not an OSV advisory",
                next="specify a directory or zip file that contains only OSV advisories",
            )
        yield entry

    def _scan_nvd_feed(
        self, location: str, head: bytes, stream: IO[bytes]
    ) -> Iterator[dict[str, Any]]:
        self.ecosystems.add(NVD)
        try:
            for item in iter_array_items(head, stream):
                self.scanned_count += 1
                if advisory := convert_record(item["cve"]):
                    yield advisory
        except (ValueError, LookupError, TypeError, AttributeError, RecursionError) as error:
            raise FormatError(location, "is not a valid NVD 2.0 feed", next=RETRY_HINT) from error


def iter_documents(path: Path) -> Iterator[tuple[str, IO[bytes]]]:
    """Yield the location and the content of a JSON file, or of each JSON file in a zip file."""
    with open_regular(path.resolve()) as file:
        if path.suffix == ".json":
            yield str(path), file
            return
        with zipfile.ZipFile(file) as archive:
            for entry in archive.infolist():
                if entry.filename.endswith(".json"):
                    with archive.open(entry) as member:
                        yield f"{entry.filename} in {path}", member


def iter_array_items(head: bytes, stream: IO[bytes]) -> Iterator[Any]:
    """Parse the rest of a JSON array of objects piecewise, because a feed has hundreds of MB."""
    decode = codecs.getincrementaldecoder("utf-8")().decode
    parser = json.JSONDecoder()
    text, position = decode(head), 0
    while True:
        if separator := RECORD_SEPARATOR.match(text, position):
            position = separator.end()
        if text.startswith("]", position):
            return
        try:
            item, position = parser.raw_decode(text, position)
        except ValueError:
            if len(text) - position > ENTRY_MAX or not (block := stream.read(MIB)):
                raise
            text, position = text[position:] + decode(block), 0
        else:
            yield item


def check_entry_size(data: bytes, location: str) -> bytes:
    if len(data) > ENTRY_MAX:
        raise LimitError(location, f"is larger than {ENTRY_MAX} bytes")
    return data
