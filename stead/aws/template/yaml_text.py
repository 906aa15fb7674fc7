"""Serialize dictionaries, lists, strings, numbers and booleans as readable YAML.

Key order is preserved. A string that could be parsed as another type gets JSON quoting, which every
YAML parser accepts. Multiline strings become literal blocks. CloudFormation functions use their
short form, such as `!Ref NAME`.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterator
from typing import Any, Final

# A string that needs no quotes, such as `t3.small` or `/dev/xvda`. It starts with a letter or a
# slash, does not end with a space or a colon, and is not a YAML boolean or null.
PLAIN_SCALAR: Final = re.compile(
    r"(?!(?:true|false|yes|no|on|off|null|y|n)$)[a-z/][\w ./:@()+*=,<>{}$%?-]*(?<![ :])",
    re.ASCII | re.IGNORECASE,
)


def render_yaml(data: Any) -> str:
    return "\n".join(render_lines(data)) + "\n"


def render_lines(data: Any) -> Iterator[str]:
    """Yield the YAML lines for a value.

    Unless the value is a collection, its first line belongs on the same line as its key.
    """
    if (short_form := find_short_form(data)) is not None:
        name, value = short_form
        first, *rest = render_lines(value)
        yield f"{name} {first}"
        yield from rest
    elif isinstance(data, dict) and data:
        for key, value in data.items():
            first, *rest = render_lines(value)
            if isinstance(value, (dict, list)) and value and find_short_form(value) is None:
                indent = "  " if isinstance(value, dict) else ""
                yield f"{render_scalar(key)}:"
                yield from (f"{indent}{line}" if line else "" for line in (first, *rest))
            else:
                yield f"{render_scalar(key)}: {first}"
                yield from (f"  {line}" if line else "" for line in rest)
    elif isinstance(data, list) and data:
        for value in data:
            first, *rest = render_lines(value)
            yield f"- {first}"
            yield from (f"  {line}" if line else "" for line in rest)
    elif isinstance(data, str) and can_use_literal_block(data):
        yield "|"
        yield from data.splitlines()
    else:
        yield render_scalar(data)


def find_short_form(data: Any) -> tuple[str, Any] | None:
    """Return the tag and string argument of a CloudFormation function, or None."""
    match data:
        case {"Ref": str(name), **rest} if not rest:
            return "!Ref", name
        case {"Fn::GetAtt": [str(logical_id), str(attribute)], **rest} if not rest:
            return "!GetAtt", f"{logical_id}.{attribute}"
        case {"Fn::Sub": str(text), **rest} if not rest:
            return "!Sub", text
    return None


def can_use_literal_block(text: str) -> bool:
    """Return whether the text is multiline and a literal block would preserve it."""
    lines = text.split("\n")
    if len(lines) < 3:
        return False
    ends_with_one_newline = text.endswith("\n") and not text.endswith("\n\n")
    starts_with_text = not text[0].isspace()
    return (
        ends_with_one_newline
        and starts_with_text
        and all(line.isprintable() and line == line.rstrip() for line in lines)
    )


def render_scalar(value: Any) -> str:
    if isinstance(value, str) and PLAIN_SCALAR.fullmatch(value) and ": " not in value:
        return value
    return json.dumps(value, ensure_ascii=False)
