"""Format strings for plan.toml."""

from __future__ import annotations

import json
import re
from collections.abc import Mapping, Sequence


def quote_string(text: str) -> str:
    """Return the text as a TOML basic string, which accepts JSON's escape sequences."""
    return json.dumps(text, ensure_ascii=False).replace("\x7f", "\\u007f")


def quote_lines(lines: Sequence[str]) -> str:
    """Return the lines as a TOML string, using triple quotes if there are several."""
    text = "\n".join(lines)
    if "'''" in text:
        return quote_string(text)
    if len(lines) > 1 or "'" in text:
        return f"'''\n{text}\n'''"
    return f"'{text}'" if '"' in text or "\\" in text else f'"{text}"'


def render_entries(table: Mapping[str, object]) -> list[str]:
    def render(value: object) -> str:
        if isinstance(value, dict):
            return f"{{ {', '.join(render_entries(value))} }}"
        if isinstance(value, tuple):
            return f"[{', '.join(map(render, value))}]"
        return quote_string(value) if isinstance(value, str) else str(value).lower()

    return [
        f"{key if re.fullmatch('[A-Za-z0-9_-]+', key) else quote_string(key)} = {render(value)}"
        for key, value in table.items()
    ]
