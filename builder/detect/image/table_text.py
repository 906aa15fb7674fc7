"""Edit the tables of an image's plan."""

from __future__ import annotations

import re
import tomllib
from contextlib import suppress

from builder.detect.configuration.toml_text import render_entries
from builder.plan.image_table import BUILD_KEYS, SOURCE_KEYS
from builder.plan.model import Image
from hart.config.toml_lines import find_key_lines
from steadlib.errors import PlanError


def replace_source(text: str, image: Image, *, thing: str) -> str:
    """Return a plan's text with another image and its build settings, preserving comments."""
    wanted = {key: getattr(image, key) for key in (*SOURCE_KEYS, *BUILD_KEYS)}
    entries = render_entries(
        {key: value for key, value in wanted.items() if value and value != "."}
    )
    numbers = find_key_lines(text)
    lines = text.split("\n")
    for key in wanted:
        index = numbers.get(("image", key), 0) - 1
        if index >= 0 and key in BUILD_KEYS:
            lines[index] = f"# {lines[index]}"
        elif match := re.match(rf"""\s*{key}\s*=\s*("[^"]+"|'[^']+')""", lines[index]):
            lines[index] = "\n".join(entries) + lines[index][match.end() :]
    edited = "\n".join(lines)
    with suppress(tomllib.TOMLDecodeError):
        expected = tomllib.loads(text)
        kept = {key: value for key, value in expected["image"].items() if key not in wanted}
        expected["image"] = kept | tomllib.loads("\n".join(entries))
        if tomllib.loads(edited) == expected:
            return edited
    raise PlanError(thing, "has an [image] table that Stead cannot edit", next=f"set {entries[0]}")
