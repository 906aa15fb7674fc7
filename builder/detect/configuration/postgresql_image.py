"""Detect the major version and the extensions of the PostgreSQL image in a Compose file."""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Final

from builder.detect.application import Application, Finding
from hart.runtime.postgresql_variant import OLDEST_VERSION, Variant, require_supported
from steadlib.errors import FormatError, with_next

IMAGES: Final = (
    r"postgres(?:ql)?|(?:postgis|pgvector|timescaledb)[\w-]*|pgvecto-rs|paradedb|citus|pgrouting"
)
# Maps a pattern for an image's name or tag to the extension that the image adds.
EXTENSIONS: Final = {
    "citus": "citus",
    "paradedb": "pg_search",
    "pgrouting": "pgrouting",
    "pgvecto-?rs": "vectors",
    "pgvector(?!s)": "vector",
    "postgis": "postgis",
    "timescaledb": "timescaledb",
    "vectorchord": "vchord",
}
# Matches the major version in tags such as `0.8.0-pg17`, `16-3.4` and `9.6-alpine`.
VERSION: Final = re.compile(r"(?:.*\bpg)?(9|[1-9][0-9])(?![0-9])")


def parse_variant(reference: str, oldest: int = OLDEST_VERSION) -> Variant:
    """Return an image's variant, or the oldest supported one if its version is too old."""
    image = reference.partition("@")[0].rpartition("/")[2]
    version = VERSION.match(image.partition(":")[2])
    names = (name for pattern, name in EXTENSIONS.items() if re.search(pattern, image))
    return Variant(max(int(version[1]), oldest) if version else 0, frozenset(names))


def find_image(application: Application) -> str:
    services = application.compose.services.values()
    return next((one.base_image for one in services if re.fullmatch(IMAGES, one.pulled_name)), "")


def report_variant(reference: str, file: str, *, is_bound: bool) -> Iterator[Finding]:
    if (variant := parse_variant(reference)) == Variant():
        return
    message = f"uses {variant}"
    if is_raised := (declared := parse_variant(reference, oldest=0)) != variant:
        message += f", because Stead does not support version {declared.version}"
    if not is_bound:
        message += ": set database, postgresql-version and postgresql-extensions in stead.toml"
    try:
        require_supported(variant, "the database image")
    except FormatError as error:
        message = with_next(error)
    key = "default.toml: postgresql" if is_bound else ""
    yield Finding(what=message, file=file, key=key, guessed=is_raised)
