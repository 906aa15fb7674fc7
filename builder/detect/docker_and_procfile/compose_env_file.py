"""Parse env files by the rules of Compose, which differ from those in hart/config/dotenv.py.

A name may have dots and dashes, only a space starts a comment, and backticks are ordinary text.
Compose itself would resolve the references, and so lose which values the user must supply.
"""

from __future__ import annotations

import codecs
import re
from collections.abc import Iterator
from typing import Final

from builder.detect.docker_and_procfile.interpolation import interpolate
from steadlib.text import BYTE_ORDER_MARK, normalize_newlines

STATEMENT: Final = re.compile(
    r"""^[^\S\n]*+(?:export[ \t]++)?(?P<name>[\w.\[\]-]++)[ \t]*+"""
    r"""(?:$|[=:][^\S\n]*+(?:"(?P<double>(?:[^"\\]|\\.)*+)"|'(?P<single>(?:[^'\\]|\\.)*+)'"""
    r"""|(?P<plain>[^\n]*+)))""",
    re.MULTILINE | re.DOTALL,
)
ESCAPE: Final = re.compile(r'\\(?:(?P<letter>[abfnrtv"\\])|0(?P<octal>[0-3][0-7]{2})|\$)')


def iter_templates(text: str, *, is_raw: bool = False) -> Iterator[tuple[str, str | None]]:
    """Yield each line's name and value, spelled as in a Compose file, with `$$` for `$`.

    A name without a value has None. Invalid lines are skipped.
    """
    text = normalize_newlines(text.removeprefix(BYTE_ORDER_MARK))
    if not is_raw:
        for match in STATEMENT.finditer(text):
            yield match["name"], _unquote(match)
        return
    for line in text.split("\n"):
        name, has_value, value = line.lstrip().partition("=")
        if name and not name.startswith("#"):
            yield name, value.replace("$", "$$") if has_value else None


def read_values(text: str) -> dict[str, str]:
    """Return a file's values. References to variables from elsewhere stay in them."""
    values: dict[str, str] = {}
    for name, template in iter_templates(text):
        if template is not None:
            try:
                values[name] = interpolate(template, values)
            except ValueError:  # The expansion is too long.
                values[name] = template
        elif name.isupper():  # Other words may be prose in an example file.
            values.setdefault(name, "")
    return values


def _unquote(statement: re.Match[str]) -> str | None:
    if statement["double"] is not None:
        return ESCAPE.sub(_unescape, statement["double"])
    if statement["single"] is not None:
        return statement["single"].replace("\\'", "'").replace("$", "$$")
    if statement["plain"] is not None:
        return statement["plain"].partition(" #")[0].rstrip()
    return None


def _unescape(escape: re.Match[str]) -> str:
    if escape["letter"]:
        return codecs.decode(escape[0], "unicode_escape")
    return chr(int(escape["octal"], 8)) if escape["octal"] else "$$"
