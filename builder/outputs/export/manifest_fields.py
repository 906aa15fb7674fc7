"""Parse the descriptive fields in a package's MANIFEST."""

from __future__ import annotations

import re

from msgspec import Struct

# Captures the name and the value in a line such as "* __License__: MIT".
MANIFEST_FIELD = re.compile(r"^\* __(.+?)__: (.*)$", re.MULTILINE)


class ManifestFields(Struct, frozen=True, kw_only=True):
    """The descriptive fields of a package.

    A field is empty if the plan does not set it. Multiple licenses are separated by spaces.
    """

    description: str = ""
    license: str = ""
    url: str = ""
    maintainer: str = ""


def parse_manifest_fields(manifest: str) -> ManifestFields:
    """Parse the descriptive fields of a MANIFEST written by Habitat or Stead."""
    fields = dict(MANIFEST_FIELD.findall(manifest))
    # The description is on the second line, below the title.
    lines = manifest.split("\n")
    description = lines[1] if len(lines) > 1 and not lines[1].startswith("*") else ""
    maintainer = fields.get("Maintainer", "")
    return ManifestFields(
        description=clean_value(description),
        license=clean_value(fields.get("License", "")),
        url=clean_value(fields.get("Upstream URL", "")),
        maintainer="" if maintainer.startswith("No ") else maintainer.strip(),
    )


def clean_value(value: str) -> str:
    """Return a field without angle brackets, or "" if it is the placeholder for a missing value."""
    # This placeholder is part of the MANIFEST format. Do not reword it.
    if re.match(r"No .* provided", value):
        return ""
    return value.strip().strip("<>")
