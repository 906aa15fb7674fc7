"""Describe the variants of the included PostgreSQL package: a major version and extensions."""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from typing import Final

from msgspec import Struct

from steadlib.errors import FormatError
from steadlib.fields import Fields
from steadlib.spelling import did_you_mean

POSTGRESQL: Final = "postgresql"
DEFAULT_VERSION: Final = 18
OLDEST_VERSION: Final = 14  # The package's hooks use options that older versions lack.
# Maps the names in `CREATE EXTENSION` to their conda-forge packages.
EXTENSION_PACKAGES: Final = {"postgis": "postgis", "vector": "pgvector"}
PLAN_NAME: Final = re.compile(r"postgresql(?:@(?P<version>[0-9]{1,3}))?(?P<extensions>(?:\+\w+)*)")


class Variant(Struct, frozen=True):
    """A major version, which is 0 if any will do, and the extensions beyond PostgreSQL's own."""

    version: int = 0
    extensions: frozenset[str] = frozenset()

    def __str__(self) -> str:
        title = f"PostgreSQL {self.version}" if self.version else "PostgreSQL"
        return f"{title} with {' and '.join(sorted(self.extensions))}" if self.extensions else title

    @property
    def plan_name(self) -> str:
        """The argument of `stead pkg build`, such as `postgresql@17+vector`."""
        name = f"{POSTGRESQL}@{self.version}" if self.version else POSTGRESQL
        return "+".join((name, *sorted(self.extensions)))

    def satisfies(self, wanted: Variant) -> bool:
        return wanted.version in (0, self.version) and wanted.extensions <= self.extensions

    def complete(self, fallback: Variant) -> Variant:
        """Add the extensions of `fallback`, and its version if this variant has none."""
        return Variant(self.version or fallback.version, self.extensions | fallback.extensions)


def parse_plan_name(name: str) -> Variant | None:
    if (match := PLAN_NAME.fullmatch(name)) is None:
        return None
    variant = _create(int(match["version"] or 0), match["extensions"].split("+")[1:])
    return require_supported(variant, name)


def read_variant(fields: Fields, prefix: str = "") -> Variant:
    """Read the keys `version` and `extensions`, each with a prefix."""
    version = str(fields.table.get(f"{prefix}version", 0))
    if not re.fullmatch(r"[0-9]{1,3}", version):
        raise fields.build_type_error(f"{prefix}version", "a major version, such as 17")
    return _create(int(version), fields.texts(f"{prefix}extensions", []))


def read_declared_variant(defaults: Mapping[str, object]) -> Variant:
    """Return the variant that an application's default.toml asks for."""
    table = defaults.get(POSTGRESQL)
    if not isinstance(table, dict):
        return Variant()
    # An application may have its own use for these keys, so no value is an error.
    major = re.match(r"[0-9]{1,2}", str(table.get("server_version")))
    names = table.get("server_extensions")
    return _create(
        int(major[0]) if major else 0, map(str, names) if isinstance(names, list) else ()
    )


def _create(version: int, names: Iterable[str]) -> Variant:
    aliases = {package: name for name, package in EXTENSION_PACKAGES.items()}
    return Variant(version, frozenset(aliases.get(name, name) for name in names))


def require_supported(variant: Variant, subject: str) -> Variant:
    """Return the variant, or raise FormatError if Stead cannot package it."""
    if 0 < variant.version < OLDEST_VERSION:
        raise FormatError(
            subject,
            f"asks for PostgreSQL {variant.version}, which Stead does not support",
            next=f"set postgresql-version in stead.toml to {OLDEST_VERSION} or later",
        )
    for name in sorted(variant.extensions - EXTENSION_PACKAGES.keys()):
        raise FormatError(
            subject,
            f"asks for the PostgreSQL extension {name[:80]}, but Stead can add only "
            f"{' and '.join(EXTENSION_PACKAGES)}{did_you_mean(name, EXTENSION_PACKAGES)}",
            next=(
                "remove it if it is unused or part of PostgreSQL, as pg_trgm is; otherwise use an "
                "external database: see docs/guides/databases.md"
            ),
        )
    return variant
