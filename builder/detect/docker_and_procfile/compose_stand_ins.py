"""Replace the variables in the fields that Compose validates even when it does not interpolate.

Stead uses the value of none of these fields, so any valid one can stand in.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Final

import yaml

# Maps the path of a field, in which "*" is any key, to its stand-in.
STAND_INS: Final = {
    "*.*.pull_policy": "missing",
    "*.pull_policy": "missing",  # An extension field, which services merge.
    **{f"{kind}.*.external": "false" for kind in ("configs", "networks", "secrets", "volumes")},
    "*.*.ulimits.*": "1",
    "*.*.ulimits.*.*": "1",
}


def insert_stand_ins(text: str) -> str:
    if "$" not in text or not any(word in text for word in ("pull_policy", "external", "ulimits")):
        return text
    try:
        documents = list(yaml.compose_all(text.replace("\t", " "), yaml.SafeLoader))
    except (yaml.YAMLError, RecursionError):
        return text  # Compose reports the error.
    spans = {
        (node.start_mark.index, node.end_mark.index): value
        for path, value in STAND_INS.items()
        for document in documents
        for node in _iter_references(document, path.split("."))
    }
    for (start, end), value in sorted(spans.items(), reverse=True):
        text = text[:start] + value + text[end:]
    return text


def _iter_references(node: yaml.Node, path: Sequence[str]) -> Iterator[yaml.Node]:
    if not path:
        if isinstance(node, yaml.ScalarNode) and "$" in node.value:
            yield node
    elif isinstance(node, yaml.MappingNode):
        for key, value in node.value:
            if path[0] in ("*", key.value):
                yield from _iter_references(value, path[1:])
