"""Rewrite the references to variables that Compose mishandles when it does not interpolate.

Compose validates some fields regardless. Stead uses the value of none of these, so any valid one
can stand in. Compose also drops a reference in the mode of a short mount, but not in a long one.
"""

from __future__ import annotations

import json
from collections.abc import Iterator, Sequence
from typing import Final

import yaml

from builder.detect.docker_and_procfile.interpolation import REFERENCE

# Maps the path of a field, in which "*" is any key, to its stand-in.
STAND_INS: Final = {
    "*.*.pull_policy": "missing",
    "*.pull_policy": "missing",  # An extension field, which services merge.
    **{f"{kind}.*.external": "false" for kind in ("configs", "networks", "secrets", "volumes")},
    "*.*.ulimits.*": "1",
    "*.*.ulimits.*.*": "1",
}
MOUNT_PATHS: Final = ("*.*.volumes.-", "*.volumes.-")  # Here, "-" is any entry of a list.
KEYWORDS: Final = ("external", "pull_policy", "ulimits", "volumes")


def insert_stand_ins(text: str) -> str:
    if "$" not in text or not any(word in text for word in KEYWORDS):
        return text
    try:
        documents = list(yaml.compose_all(text.replace("\t", " "), yaml.SafeLoader))
    except yaml.YAMLError, RecursionError:
        return text  # Compose reports the error.
    spans = {
        (node.start_mark.index, node.end_mark.index): value
        for path in (*STAND_INS, *MOUNT_PATHS)
        for document in documents
        for node in _iter_references(document, path.split("."))
        if (value := STAND_INS.get(path) or _render_long_mount(node.value))
    }
    for (start, end), value in sorted(spans.items(), reverse=True):
        text = text[:start] + value + text[end:]
    return text


def _render_long_mount(entry: str) -> str:
    """Return a mount with its whole mode in `read_only`, or "" if that mode has no reference."""
    masked = REFERENCE.sub(lambda match: "$" * len(match[0]), entry)
    colons = [index for index, character in enumerate(masked) if character == ":"]
    if len(colons) != 2:
        return ""
    first, second = colons
    source, target, mode = entry[:first], entry[first + 1 : second], entry[second + 1 :]
    if "$" not in mode:
        return ""
    kind = "bind" if source.startswith((".", "/", "~")) else "volume"
    mount = {"type": kind, "source": source, "target": target, "read_only": mode}
    return json.dumps(mount, ensure_ascii=False)


def _iter_references(node: yaml.Node, path: Sequence[str]) -> Iterator[yaml.Node]:
    if not path:
        if isinstance(node, yaml.ScalarNode) and "$" in node.value:
            yield node
    elif isinstance(node, yaml.MappingNode):
        for key, value in node.value:
            if path[0] in ("*", key.value):
                yield from _iter_references(value, path[1:])
    elif isinstance(node, yaml.SequenceNode) and path[0] == "-":
        for entry in node.value:
            yield from _iter_references(entry, path[1:])
