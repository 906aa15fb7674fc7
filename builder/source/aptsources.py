"""Convert the host's apt sources into `deb-src` entries or `deb` entries.

Both `.list` files and deb822 `.sources` files are supported. Every enabled entry is converted to
the requested type. It keeps options such as its signing keys and trust settings, but loses its
architecture restrictions.
"""

from __future__ import annotations

import re
from collections.abc import Iterable

# Matches "deb [OPTIONS] URI SUITE COMPONENTS". The options and the components are optional.
LIST_ENTRY = re.compile(r"deb(?:-src)?\s+(?:\[([^\]]*)\]\s+)?(\S+)\s+(\S+)((?:\s+\S+)*)")
DROPPED_OPTIONS = ("arch", "lang", "target", "pdiffs", "by-hash")
DROPPED_FIELDS = ("architectures", "languages", "targets")
FALSE_VALUES = ("no", "false", "0", "off", "without", "disable")


def convert_sources(files: Iterable[tuple[str, str]], kind: str = "deb-src") -> tuple[str, str]:
    """Convert apt source files, given as (file name, text) pairs, to one entry type.

    Return the text of a `.list` file and the text of a deb822 file. Together they list the same
    archives as the input, with the type `kind` (`deb-src` or `deb`).
    """
    lines: dict[str, None] = {}
    stanzas: dict[str, None] = {}
    for name, text in files:
        if name.endswith(".sources"):
            stanzas.update(dict.fromkeys(convert_deb822_file(text, kind)))
        else:
            lines.update(dict.fromkeys(convert_list_file(text, kind)))
    return "".join(f"{line}\n" for line in lines), "\n".join(stanzas)


def convert_list_file(text: str, kind: str) -> list[str]:
    """Return the entries of a `.list` file, converted to the type `kind`."""
    entries = []
    for line in text.splitlines():
        match = LIST_ENTRY.fullmatch(line.partition("#")[0].strip())
        if match is None:
            continue
        options, uri, suite, components = match.groups()
        kept_options = [
            option
            for option in (options or "").split()
            if option.partition("=")[0].rstrip("+-") not in DROPPED_OPTIONS
        ]
        options_text = f"[{' '.join(kept_options)}] " if kept_options else ""
        entries.append(f"{kind} {options_text}{uri} {suite}{components}".rstrip())
    return entries


def convert_deb822_file(text: str, kind: str) -> list[str]:
    """Return the enabled stanzas of a deb822 file, converted to the type `kind`."""
    stanzas = []
    for block in re.split(r"\n[ \t]*\n", text.replace("\r\n", "\n")):
        kept_lines: list[str] = []
        is_enabled = True
        is_dropped = False  # Whether the current field is left out of the result.
        has_uris = False
        for line in block.splitlines():
            if line.startswith("#") or not line.strip():
                continue
            if line[0].isspace():  # The line continues the previous field.
                if not is_dropped:
                    kept_lines.append(line)
                continue
            field, _, value = line.partition(":")
            field = field.strip().lower()
            is_dropped = field in DROPPED_FIELDS or field in ("types", "enabled")
            has_uris = has_uris or field == "uris"
            if field == "enabled" and value.strip().lower() in FALSE_VALUES:
                is_enabled = False
            if not is_dropped:
                kept_lines.append(line)
        if is_enabled and has_uris:
            stanzas.append(f"Types: {kind}\n" + "".join(f"{line}\n" for line in kept_lines))
    return stanzas
