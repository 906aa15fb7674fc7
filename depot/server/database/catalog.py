"""Record types for the catalog's accounts, origins, keys, packages and channels.

The catalog is the depot's database. A release can be published in two archive formats: Habitat's
`.hart` format and Stead's own block format. A published file is never changed or removed, but a
file in the other format can be added to the same release.

See schema.py for the tables, sqlite_reader.py for queries, sqlite_writer.py for writes and
access.py for access control.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Final, NamedTuple

from msgspec import Struct, field

from hart.artifact import BLOCK_FORMAT, FORMAT
from hart.ident import Ident


class DepotAccount(Struct, frozen=True, kw_only=True):
    id: int
    name: str
    created_us: int


class OriginRecord(Struct, frozen=True, kw_only=True):
    name: str
    owner_id: int
    owner: str
    visibility: str
    created_us: int
    updated_us: int
    package_count: int
    secret_key: str | None = None  # The revision of the newest secret signing key.


class Channel(Struct, frozen=True, kw_only=True):
    id: int
    origin: str
    name: str
    owner_id: int
    created_us: int
    updated_us: int


class ChannelMembership(Struct, frozen=True):
    """A package's membership in a channel."""

    channel: str
    created_us: int
    promoted_us: int


# The visibilities of a package.
PUBLIC: Final = "public"
PRIVATE: Final = "private"  # Visible only to members of the origin.
HIDDEN: Final = "hidden"  # Like PRIVATE, but anyone can download the package by its full ident.
VISIBILITIES: Final = (PUBLIC, PRIVATE, HIDDEN)

EVERY_PACKAGE: Final = ""


class ChannelPackage(NamedTuple):
    """A package name in a channel. The name EVERY_PACKAGE matches all packages."""

    origin: str
    channel: str
    name: str


class PackageFile(Struct, frozen=True):
    """A release's archive in one package format.

    `checksum` is the lowercase hex BLAKE2b-256 of the whole file, and is also the blob's name.
    """

    checksum: str
    size: int
    key_name: str


@dataclass(frozen=True, slots=True, kw_only=True)
class ArtifactMetadata:
    """The metadata of a verified upload. Dependencies are ident strings."""

    ident: Ident
    target: str
    # The lowercase hex BLAKE2b-256 of the whole artifact, which is also the blob's name.
    checksum: str
    size: int
    key_name: str
    package_type: str
    is_a_service: bool
    deps: tuple[str, ...]
    tdeps: tuple[str, ...]  # All runtime dependencies, including transitive ones.
    build_deps: tuple[str, ...]
    build_tdeps: tuple[str, ...]
    exposes: tuple[int, ...]  # The ports that the service listens on.
    manifest: str  # The text of the MANIFEST file.
    config: str  # The default configuration, in TOML.


class Package(Struct, frozen=True, kw_only=True):
    """A published package.

    `artifact` holds the metadata recorded at upload. It describes the file in Habitat's format if
    there is one, and otherwise the file in Stead's format.
    """

    id: int
    artifact: ArtifactMetadata
    owner_id: int
    visibility: str
    created_us: int
    updated_us: int
    channels: tuple[str, ...]
    stead_file: PackageFile | None = None  # The file in Stead's format.
    yank_reason: str | None = None  # The reason why this release must not be used.
    deprecation_reason: str | None = (
        None  # The reason why the package as a whole should no longer be used.
    )
    successor: str | None = None  # The package that replaces this deprecated one.
    # A channel whose signed state revokes this release's key, so hosts reject the release.
    revoked_in: str | None = None

    @property
    def ident(self) -> Ident:
        return self.artifact.ident

    def get_file(self, format_: str) -> PackageFile | None:
        """Return the file in the given format, or None if it has not been published.

        `format_` is either FORMAT (Habitat's) or BLOCK_FORMAT (Stead's).
        """
        if format_ == BLOCK_FORMAT:
            return self.stead_file
        primary_file = PackageFile(
            self.artifact.checksum, self.artifact.size, self.artifact.key_name
        )
        return None if primary_file == self.stead_file else primary_file

    def find_file(self, checksum: str) -> PackageFile | None:
        for file in map(self.get_file, (BLOCK_FORMAT, FORMAT)):
            if file is not None and file.checksum == checksum:
                return file
        return None


@dataclass(frozen=True, slots=True)
class ListingEntry:
    """A row in a package listing.

    The row is either a release with all its targets or just a package name, in which case `version`
    and `release` are None.
    """

    origin: str
    name: str
    version: str | None
    release: str | None
    channels: tuple[str, ...]
    platforms: tuple[str, ...]


class CatalogPage(Struct, frozen=True):
    rows: list[ListingEntry]
    total: int
    yanked: frozenset[str] = frozenset()  # The idents of yanked releases.
    private: frozenset[str] = frozenset()  # The idents of non-public releases.
    # In a listing of package names, the newest `version/release` for each `(origin, name)`.
    newest: Mapping[tuple[str, str], str] = field(default_factory=dict)


@dataclass(frozen=True, slots=True, kw_only=True)
class PackageVersion:
    """A summary of all releases of one package version."""

    version: str
    release_count: int
    latest: str
    platforms: tuple[str, ...]
    visibility: str = PUBLIC  # Private if any of the releases is private.


class PackageQuery(Struct, frozen=True, kw_only=True):
    """The filters for a package listing.

    `version` requires `name`, and `channel` requires `origin`. `search_terms` searches all origins,
    and `name_substring` matches a substring of the package name. `distinct` lists package names
    instead of releases.
    """

    origin: str | None = None
    name: str | None = None
    version: str | None = None
    channel: str | None = None
    search_terms: tuple[str, ...] = ()
    distinct: bool = False
    newest_first: bool = False
    name_substring: str = ""


class StoredFile(Struct, frozen=True):
    """A package row and the properties that its blob is expected to have."""

    id: int
    ident: str
    target: str
    checksum: str
    size: int
    key_name: str
